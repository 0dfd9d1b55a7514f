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
use cairn_gateway_outbound::{CallFailure, Certificates, FailureKind, with_causes};
use cairn_storage_api::meta::record::EventKind;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use self::address::{Address, Options};

use crate::limits::RESPONSE_TIMEOUT;
use crate::notice::Notification;

/// Maximum number of connections from one process to one target.
const MAX_CONNECTIONS: usize = 8;

/// Maximum age of a connection. Reconnecting picks up new addresses and partitions.
const CONNECTION_LIFE: Duration = Duration::from_secs(10 * 60);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The protocol-specific settings from a broker's URL. Opens connections with those settings.
#[async_trait]
trait Protocol: Send + Sync {
    async fn connect(&self, address: &Address) -> Result<Box<dyn Connection>>;

    /// Returns whether an error from publishing, or one of its causes, means that the server will never accept this
    /// event. An error that could also concern other events is not a refusal.
    fn is_refusal(&self, _: &(dyn Error + 'static)) -> bool {
        false
    }
}

/// An open connection, closed on drop.
#[async_trait]
trait Connection: Send {
    /// Publishes one event. Returns `Ok` only after the server has acknowledged the event.
    async fn publish(&mut self, event: &Notification) -> Result<()>;
}

pub(crate) struct Broker {
    address: Address,
    protocol: Box<dyn Protocol>,
    turns: Semaphore,
    /// Idle connections, each with its creation time.
    idle: Mutex<Vec<(Instant, Box<dyn Connection>)>>,
}

impl Broker {
    /// Parses a URL and returns the target's kind, as used in ARNs, and the broker. Does not connect yet.
    ///
    /// # Errors
    /// The URL or the certificates are invalid. The message contains no part of the URL.
    pub(super) fn new(url: &str, password: Option<&str>, tls: Certificates<'_>) -> Result<(&'static str, Self)> {
        let mut options = Options::parse(url)?;
        let (kind, ports, protocol): (_, _, Box<dyn Protocol>) = match options.scheme().0 {
            "amqp" => ("amqp", (5672, 5671), Box::new(amqp::Exchange::new(&mut options)?)),
            "kafka" => ("kafka", (9092, 9093), Box::new(kafka::Topic::new(&mut options)?)),
            "mqtt" => ("mqtt", (1883, 8883), Box::new(mqtt::Topic::new(&mut options)?)),
            "nats" => ("nats", (4222, 4222), Box::new(nats::Subject::new(&mut options)?)),
            "postgres" | "postgresql" => ("postgresql", (5432, 5432), Box::new(postgresql::Table::new(&mut options)?)),
            "redis" => ("redis", (6379, 6379), Box::new(redis::Key::new(&mut options)?)),
            _ => return Err("the scheme must be one of amqp, kafka, mqtt, nats, postgresql and redis".into()),
        };
        let address = options.finish(ports, password, tls)?;
        let needs_user = match kind {
            "amqp" | "postgresql" => true,
            "kafka" | "mqtt" => address.password.is_some(),
            _ => false,
        };
        if needs_user && address.user.is_empty() {
            return Err("the URL needs a user, as in SCHEME://USER@HOST".into());
        }
        Ok((kind, Self { address, protocol, turns: Semaphore::new(MAX_CONNECTIONS), idle: Mutex::default() }))
    }

    /// Waits for a permit to use one of the target's connections, which the caller must hold during `send`.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.acquire().await.ok()
    }

    /// Publishes one event.
    ///
    /// # Errors
    /// The event was not acknowledged within [`RESPONSE_TIMEOUT`]. The message never contains the password.
    pub(super) async fn send(&self, event: &Notification) -> std::result::Result<(), CallFailure> {
        let mut is_connecting = false;
        let publish = AssertUnwindSafe(self.publish(event, &mut is_connecting)).catch_unwind();
        let mut kind = FailureKind::Temporary;
        let outcome = timeout(RESPONSE_TIMEOUT, publish).await;
        let problem = match outcome {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(error))) => {
                let mut causes = std::iter::successors(Some(&*error as &dyn Error), |&cause| cause.source());
                if !is_connecting && causes.any(|cause| self.protocol.is_refusal(cause)) {
                    kind = FailureKind::Refused;
                }
                self.address.without_password(with_causes(&*error))
            }
            Ok(Err(_)) => "the client library panicked".to_owned(),
            Err(_) => "the target did not acknowledge the event in time".to_owned(),
        };
        // Close the idle connections, because they may hang as this one did. Keep them if only connecting failed, which
        // says nothing about them.
        if !is_connecting {
            self.idle.lock().clear();
        }
        Err(CallFailure::new(kind, problem))
    }

    async fn publish(&self, event: &Notification, is_connecting: &mut bool) -> Result<()> {
        let idle = self.idle.lock().pop().filter(|(made, _)| made.elapsed() < CONNECTION_LIFE);
        // The server may have closed an idle connection long ago, so only a failure on a new connection counts.
        if let Some((made, mut connection)) = idle
            && connection.publish(event).await.is_ok()
        {
            self.idle.lock().push((made, connection));
            return Ok(());
        }
        *is_connecting = true;
        let mut connection = self.protocol.connect(&self.address).await?;
        *is_connecting = false;
        connection.publish(event).await?;
        self.idle.lock().push((Instant::now(), connection));
        Ok(())
    }
}

/// How a database stores events, using MinIO's format names.
#[derive(Clone, Copy)]
enum Format {
    /// Keeps only the latest event of each object key. A removal event deletes the entry.
    Namespace,
    /// Keeps every event.
    Access,
}

impl Format {
    fn new(options: &mut Options) -> Result<Self> {
        options.choice("format", [("namespace", Self::Namespace), ("access", Self::Access)])
    }
}

fn is_removal(event: &Notification) -> bool {
    matches!(event.kind, EventKind::Delete | EventKind::Mark | EventKind::ExpireDelete | EventKind::ExpireMark)
}

#[cfg(test)]
#[path = "broker_test.rs"]
mod tests;
