//! Writes events to a PostgreSQL table with MinIO's columns, created if missing. An event is delivered once committed.

use async_trait::async_trait;
use cairn_gateway_protocol::xml::format_rfc_3339;
use futures::FutureExt;
use serde_json::json;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result, TableFormat, is_removal};
use crate::limits::RESPONSE_TIMEOUT;
use crate::message;
use crate::notification::EventNotification;

#[derive(Clone)]
pub(super) struct PostgresTable {
    database: String,
    /// The table's name, quoted for SQL, with its schema if the URL names one.
    name: String,
    format: TableFormat,
}

impl PostgresTable {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        let is_identifier = |word: &str| {
            (1..64).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let name = url.take_required_parameter("table", |name| name.splitn(2, '.').all(is_identifier))?;
        // Fold to lower case, as SQL does for unquoted names.
        let name = format!("\"{}\"", name.to_ascii_lowercase().replace('.', "\".\""));
        let database = url.take_path().ok_or("the URL needs a database as its path")?;
        Ok(Self { database, name, format: TableFormat::from_url(url)? })
    }
}

#[async_trait]
impl BrokerProtocol for PostgresTable {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        let mut config = Config::new();
        config.host(address.server_name()).port(address.port).user(&address.user).dbname(&self.database);
        config.application_name("cairn");
        if let Some(password) = &address.password {
            config.password(password);
        }
        let (client, driver) = match &address.tls {
            None => config.connect(NoTls).await.map(|(client, driver)| (client, driver.boxed()))?,
            Some(tls) => {
                let connecting = config.ssl_mode(SslMode::Require).connect(MakeRustlsConnect::new((**tls).clone()));
                Box::pin(connecting).await.map(|(client, driver)| (client, driver.boxed()))?
            }
        };
        let _driver = AbortOnDropHandle::new(tokio::spawn(driver.map(drop)));
        let writer = PostgresWriter { table: self.clone(), client, _driver };
        writer.create_table_if_missing().await?;
        Ok(Box::new(writer))
    }

    /// Recognizes a value that is too long for its column, or that the database's encoding cannot hold.
    fn is_refusal(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let refusals = [
            SqlState::STRING_DATA_RIGHT_TRUNCATION,
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            SqlState::UNTRANSLATABLE_CHARACTER,
        ];
        error.downcast_ref().and_then(tokio_postgres::Error::code).is_some_and(|code| refusals.contains(code))
    }
}

struct PostgresWriter {
    table: PostgresTable,
    client: Client,
    _driver: AbortOnDropHandle<()>,
}

impl PostgresWriter {
    async fn create_table_if_missing(&self) -> Result<()> {
        let name = &self.table.name;
        let exists =
            async || self.execute_and_check_for_rows("SELECT 1 WHERE to_regclass($1) IS NOT NULL", &[name]).await;
        // Check for the table first, because even CREATE TABLE IF NOT EXISTS needs the right to create tables.
        if exists().await? {
            return Ok(());
        }
        let columns = match self.table.format {
            TableFormat::Namespace => "key varchar PRIMARY KEY, value jsonb",
            TableFormat::Access => "event_time timestamptz NOT NULL, event_data jsonb",
        };
        let created = self.execute_and_check_for_rows(&format!("CREATE TABLE {name} ({columns})"), &[]).await;
        // Another connection may have created it first.
        if exists().await? { Ok(()) } else { created.map(drop) }
    }

    /// Runs a statement in a transaction with a timeout, and returns whether it produced rows. Without the transaction
    /// and the timeout, a statement that still waits for a lock when its connection is abandoned could apply after
    /// later events, or keep a server process busy.
    async fn execute_and_check_for_rows(&self, statement: &str, values: &[&String]) -> Result<bool> {
        let begin = format!("BEGIN; SET LOCAL statement_timeout = {}", RESPONSE_TIMEOUT.as_millis());
        self.client.batch_execute(&begin).await?;
        let values: Vec<_> = values.iter().map(|value| (*value as &(dyn ToSql + Sync), Type::TEXT)).collect();
        let rows = self.client.query_typed(statement, &values).await;
        self.client.batch_execute(if rows.is_ok() { "COMMIT" } else { "ROLLBACK" }).await?;
        Ok(!rows?.is_empty())
    }
}

#[async_trait]
impl BrokerConnection for PostgresWriter {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        // PostgreSQL's text cannot hold a NUL.
        let key = message::object_path(event).replace('\0', "\u{fffd}");
        let time = format_rfc_3339(event.at_ms);
        let table = &self.table.name;
        let value = json!({ "Records": [message::minio_record(event)] }).to_string();
        let (statement, values): (_, &[_]) = match self.table.format {
            TableFormat::Namespace if is_removal(event) => (format!("DELETE FROM {table} WHERE key = $1"), &[&key]),
            TableFormat::Namespace => {
                let replace = "ON CONFLICT (key) DO UPDATE SET value = excluded.value";
                (format!("INSERT INTO {table} (key, value) VALUES ($1, $2::jsonb) {replace}"), &[&key, &value])
            }
            TableFormat::Access => {
                let row = "(event_time, event_data) VALUES ($1::timestamptz, $2::jsonb)";
                (format!("INSERT INTO {table} {row}"), &[&time, &value])
            }
        };
        self.execute_and_check_for_rows(&statement, values).await.map(drop)
    }
}
