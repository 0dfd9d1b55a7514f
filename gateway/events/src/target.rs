//! An event target: its name, and how one event is sent to it.

use std::io;

use cairn_gateway_outbound::{CallFailure, OutboundCertificates};
use cairn_storage_api::meta::record::{BucketEvent, EventKind};
use tokio::sync::SemaphorePermit;

use crate::broker::Broker;
use crate::notification::EventNotification;
use crate::webhook::Webhook;

/// Maximum length of a target's name.
const MAX_NAME_LEN: usize = 64;

/// A destination for events: a webhook, a message broker or a database.
pub struct EventTarget {
    /// The target's name and kind as `NAME:KIND`, which is also the name of its queue in each Raft group.
    pub(crate) name: String,
    sink: TargetSink,
}

enum TargetSink {
    Webhook(Webhook),
    Broker(Broker),
}

fn invalid_input(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
}

impl EventTarget {
    /// Creates a webhook target. `token` is the `Authorization` header; `Bearer` is prepended if it has no scheme.
    /// `trusted_pem` holds PEM certificates to trust instead of the system's.
    ///
    /// # Errors
    /// The name, the URL or the token is invalid. The message contains no secret.
    pub fn webhook(name: &str, url: &str, token: Option<&str>, trusted_pem: Option<&[u8]>) -> io::Result<Self> {
        Self::new(name, "webhook", TargetSink::Webhook(Webhook::new(url, token, trusted_pem)?))
    }

    /// Creates a message broker or database target, selected by the URL's scheme (see `docs/reference/events.md`). `password` is
    /// an alternative to a password in the URL. The target connects when the first event is sent.
    ///
    /// # Errors
    /// The name, the URL or a certificate is invalid. The message contains no secret.
    pub fn broker(name: &str, url: &str, password: Option<&str>, tls: OutboundCertificates<'_>) -> io::Result<Self> {
        let (kind, broker) = Broker::new(url, password, tls).map_err(|error| invalid_input(&error.to_string()))?;
        Self::new(name, kind, TargetSink::Broker(broker))
    }

    fn new(name: &str, kind: &str, sink: TargetSink) -> io::Result<Self> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if name.is_empty() || name.len() > MAX_NAME_LEN || !is_plain {
            return Err(invalid_input("an event target's name must consist of 1 to 64 letters, digits, '-' and '_'"));
        }
        Ok(Self { name: format!("{name}:{kind}"), sink })
    }

    /// Returns `NAME:KIND`, the last two components of the target's ARN.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether `event` is withheld from this target. Brokers get no test event, because MinIO sends none and
    /// consumers written for MinIO expect records in every message.
    pub(crate) fn should_skip(&self, event: &BucketEvent) -> bool {
        event.kind == EventKind::Test && matches!(self.sink, TargetSink::Broker(_))
    }

    /// Waits until the limit on concurrent sends to this target allows one more. The caller must hold the returned
    /// permit during `send`.
    pub(crate) async fn acquire_permit(&self) -> Option<SemaphorePermit<'_>> {
        match &self.sink {
            TargetSink::Broker(broker) => broker.acquire_permit().await,
            TargetSink::Webhook(_) => None,
        }
    }

    /// Sends one event, and returns once the target has acknowledged it.
    pub(crate) async fn send(&self, event: &EventNotification) -> Result<(), CallFailure> {
        match &self.sink {
            TargetSink::Broker(broker) => broker.publish_with_timeout(event).await,
            TargetSink::Webhook(webhook) => webhook.post_and_confirm_refusal(event).await,
        }
    }

    /// Exports this target's counters as zero, because Prometheus sees no increase in a series that starts at one.
    pub(crate) fn register_metrics(&self) {
        self.failure_counter().increment(0);
        self.refusal_counter().increment(0);
    }

    pub(crate) fn failure_counter(&self) -> metrics::Counter {
        metrics::counter!("cairn_events_failures_total", "target" => self.name.clone())
    }

    pub(crate) fn refusal_counter(&self) -> metrics::Counter {
        metrics::counter!("cairn_events_refused_total", "target" => self.name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_contain_no_target_secrets() {
        let problem = |name: &str, url: &str, token: Option<&str>| {
            EventTarget::webhook(name, url, token, None).err().expect("a problem").to_string()
        };
        for text in [
            problem("a:b", "http://s3cret@host/", None),
            problem("a", "s3cret", None),
            problem("a", "http://host/", Some("s3cret\n")),
        ] {
            assert!(!text.contains("s3cret"), "{text}");
        }
    }
}
