//! Writes events to a Redis hash or list, in MinIO's layout. An event is delivered once its command succeeds.

use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;
use tokio_util::task::AbortOnDropHandle;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result, TableFormat, is_removal};
use crate::message;
use crate::notification::EventNotification;

#[derive(Clone)]
pub(super) struct RedisKey {
    database: u16,
    name: String,
    format: TableFormat,
}

impl RedisKey {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        let database = url.take_path().map_or(Ok(0), |path| path.parse());
        let database = database.map_err(|_| "the URL's path must be a database number")?;
        Ok(Self { database, name: url.take_required_parameter("key", |_| true)?, format: TableFormat::from_url(url)? })
    }
}

#[async_trait]
impl BrokerProtocol for RedisKey {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        let mut login = RedisConnectionInfo::default().set_db(self.database.into()).set_skip_set_lib_name();
        if !address.user.is_empty() {
            login = login.set_username(&address.user);
        }
        if let Some(password) = &address.password {
            login = login.set_password(password);
        }
        let stream = TcpStream::connect(address.authority()).await?;
        stream.set_nodelay(true)?;
        let stream = match &address.tls {
            None => Either::Left(stream),
            Some(tls) => {
                let name = address.server_name().to_owned().try_into()?;
                Either::Right(Box::new(TlsConnector::from(tls.clone()).connect(name, stream).await?))
            }
        };
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (connection, driver) = MultiplexedConnection::new_with_config(&login, stream, config).await?;
        Ok(Box::new(RedisWriter {
            key: self.clone(),
            connection,
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
        }))
    }
}

struct RedisWriter {
    key: RedisKey,
    connection: MultiplexedConnection,
    _driver: AbortOnDropHandle<()>,
}

#[async_trait]
impl BrokerConnection for RedisWriter {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        let key = &self.key.name;
        let field = message::object_path(event);
        let record = message::minio_record(event);
        let command = match self.key.format {
            TableFormat::Namespace if is_removal(event) => Cmd::hdel(key, field),
            TableFormat::Namespace => Cmd::hset(key, field, json!({ "Records": [record] }).to_string()),
            TableFormat::Access => {
                Cmd::rpush(key, json!([{ "Event": [record], "EventTime": record["eventTime"] }]).to_string())
            }
        };
        command.query_async::<u64>(&mut self.connection).await?;
        Ok(())
    }
}
