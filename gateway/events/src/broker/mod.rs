//! Event targets with persistent connections: message brokers and databases, one file per protocol. A connection
//! carries one event at a time, so every server response refers to that event. A failed connection is never reused.
//!
//! An event for a broker stays queued until the broker acknowledges it or refuses that very event.

mod address;
mod amqp;
mod kafka;
mod mqtt;
mod nats;
mod postgresql;
mod redis;

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use async_trait::async_trait;
use cairn_gateway_outbound::{CallFailure, CallFailureKind, OutboundCertificates, format_with_causes};
use cairn_storage_api::meta::record::EventKind;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use self::address::{BrokerAddress, BrokerUrl, DefaultPorts};

use crate::limits::RESPONSE_TIMEOUT;
use crate::notification::EventNotification;

/// Maximum number of connections from one process to one target.
const MAX_CONNECTIONS: usize = 8;

/// Maximum age of a connection. Reconnecting picks up new addresses and partitions.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(10 * 60);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The protocol-specific settings from a broker's URL. Opens connections with those settings.
#[async_trait]
trait BrokerProtocol: Send + Sync {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>>;

    /// Returns whether an error from publishing, or one of its causes, means that the server will never accept this
    /// event. An error that could also concern other events is not a refusal.
    fn is_refusal(&self, _: &(dyn Error + 'static)) -> bool {
        false
    }
}

/// An open connection, closed on drop.
#[async_trait]
trait BrokerConnection: Send {
    /// Publishes one event. Returns `Ok` only after the server has acknowledged the event.
    async fn publish(&mut self, event: &EventNotification) -> Result<()>;
}

pub(crate) struct Broker {
    address: BrokerAddress,
    protocol: Box<dyn BrokerProtocol>,
    permits: Semaphore,
    /// Idle connections, each with its creation time.
    idle_connections: Mutex<Vec<(Instant, Box<dyn BrokerConnection>)>>,
}

impl Broker {
    /// Parses a URL and returns the target's kind, as used in ARNs, and the broker. Does not connect yet.
    ///
    /// # Errors
    /// The URL or the certificates are invalid. The message contains no part of the URL.
    pub(super) fn new(
        url: &str,
        password: Option<&str>,
        tls: OutboundCertificates<'_>,
    ) -> Result<(&'static str, Self)> {
        let mut options = BrokerUrl::parse(url)?;
        let (scheme, _) = options.protocol_and_tls();
        let (kind, default_ports, protocol): (_, _, Box<dyn BrokerProtocol>) = match scheme {
            "amqp" => {
                ("amqp", DefaultPorts { plain: 5672, tls: 5671 }, Box::new(amqp::AmqpExchange::from_url(&mut options)?))
            }
            "kafka" => {
                ("kafka", DefaultPorts { plain: 9092, tls: 9093 }, Box::new(kafka::KafkaTopic::from_url(&mut options)?))
            }
            "mqtt" => {
                ("mqtt", DefaultPorts { plain: 1883, tls: 8883 }, Box::new(mqtt::MqttTopic::from_url(&mut options)?))
            }
            "nats" => {
                ("nats", DefaultPorts { plain: 4222, tls: 4222 }, Box::new(nats::NatsSubject::from_url(&mut options)?))
            }
            "postgres" | "postgresql" => (
                "postgresql",
                DefaultPorts { plain: 5432, tls: 5432 },
                Box::new(postgresql::PostgresTable::from_url(&mut options)?),
            ),
            "redis" => {
                ("redis", DefaultPorts { plain: 6379, tls: 6379 }, Box::new(redis::RedisKey::from_url(&mut options)?))
            }
            _ => return Err("the scheme must be one of amqp, kafka, mqtt, nats, postgresql and redis".into()),
        };
        let address = options.into_address(default_ports, password, tls)?;
        let needs_user = match kind {
            "amqp" | "postgresql" => true,
            "kafka" | "mqtt" => address.password.is_some(),
            _ => false,
        };
        if needs_user && address.user.is_empty() {
            return Err("the URL needs a user, as in SCHEME://USER@HOST".into());
        }
        Ok((
            kind,
            Self { address, protocol, permits: Semaphore::new(MAX_CONNECTIONS), idle_connections: Mutex::default() },
        ))
    }

    /// Waits for a permit to use one of the target's connections, which the caller must hold during `send`.
    pub(super) async fn acquire_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.permits.acquire().await.ok()
    }

    /// Publishes one event.
    ///
    /// # Errors
    /// The event was not acknowledged within [`RESPONSE_TIMEOUT`]. The message never contains the password.
    pub(super) async fn publish_with_timeout(&self, event: &EventNotification) -> std::result::Result<(), CallFailure> {
        let mut is_connecting = false;
        let publish = AssertUnwindSafe(self.publish_reconnecting(event, &mut is_connecting)).catch_unwind();
        let mut kind = CallFailureKind::Temporary;
        let outcome = timeout(RESPONSE_TIMEOUT, publish).await;
        let problem = match outcome {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(error))) => {
                let mut causes = std::iter::successors(Some(&*error as &dyn Error), |&cause| cause.source());
                if !is_connecting && causes.any(|cause| self.protocol.is_refusal(cause)) {
                    kind = CallFailureKind::Refused;
                }
                self.address.mask_password(format_with_causes(&*error))
            }
            Ok(Err(_)) => "the client library panicked".to_owned(),
            Err(_) => "the target did not acknowledge the event in time".to_owned(),
        };
        // Close the idle connections, because they may hang as this one did. Keep them if only connecting failed, which
        // says nothing about them.
        if !is_connecting {
            self.idle_connections.lock().clear();
        }
        Err(CallFailure::new(kind, problem))
    }

    async fn publish_reconnecting(&self, event: &EventNotification, is_connecting: &mut bool) -> Result<()> {
        let idle =
            self.idle_connections.lock().pop().filter(|(created_at, _)| created_at.elapsed() < MAX_CONNECTION_AGE);
        // The server may have closed an idle connection long ago, so only a failure on a new connection counts.
        if let Some((created_at, mut connection)) = idle
            && connection.publish(event).await.is_ok()
        {
            self.idle_connections.lock().push((created_at, connection));
            return Ok(());
        }
        *is_connecting = true;
        let mut connection = self.protocol.connect(&self.address).await?;
        *is_connecting = false;
        connection.publish(event).await?;
        self.idle_connections.lock().push((Instant::now(), connection));
        Ok(())
    }
}

/// How a database stores events, using MinIO's format names.
#[derive(Clone, Copy)]
enum TableFormat {
    /// Keeps only the latest event of each object key. A removal event deletes the entry.
    Namespace,
    /// Keeps every event.
    Access,
}

impl TableFormat {
    fn from_url(options: &mut BrokerUrl) -> Result<Self> {
        options.take_choice("format", [("namespace", Self::Namespace), ("access", Self::Access)])
    }
}

fn is_removal(event: &EventNotification) -> bool {
    matches!(event.kind, EventKind::Delete | EventKind::Mark | EventKind::ExpireDelete | EventKind::ExpireMark)
}

#[cfg(test)]
#[path = "broker_test.rs"]
mod tests;
