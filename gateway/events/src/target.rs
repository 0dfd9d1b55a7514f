//! An event target: its name, and how one event is sent to it.

use std::io;

use cairn_storage_api::meta::record::{Event, EventKind};
use http::{HeaderMap, HeaderValue, header};
use tokio::sync::SemaphorePermit;

use crate::broker::{Broker, Certificates};
use crate::limits::RESPONSE_TIMEOUT;
use crate::message;
use crate::notice::Notification;
use crate::webhook::{Webhook, is_refusal};

/// Maximum length of a target's name.
const MAX_NAME_LEN: usize = 64;

/// A destination for events: a webhook, a message broker or a database.
pub struct Target {
    /// The target's name and kind as `NAME:KIND`, which is also the name of its queue in each Raft group.
    pub(crate) name: String,
    sink: Sink,
}

enum Sink {
    Webhook(Webhook, HeaderMap),
    Broker(Broker),
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
}

impl Target {
    /// Creates a webhook target. `token` is the `Authorization` header; `Bearer` is prepended if it has no scheme.
    /// `trusted` holds PEM certificates to trust instead of the system's.
    ///
    /// # Errors
    /// The name, the URL or the token is invalid. The message contains no secret.
    pub fn webhook(name: &str, url: &str, token: Option<&str>, trusted: Option<&[u8]>) -> io::Result<Self> {
        let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(token) = token {
            let value = if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") };
            let mut value = HeaderValue::from_str(&value).map_err(|_| {
                invalid("the token is not a valid HTTP header value; check CAIRN_EVENT_TOKENS or event_token_file")
            })?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        Self::new(name, "webhook", Sink::Webhook(Webhook::new(url, RESPONSE_TIMEOUT, trusted)?, headers))
    }

    /// Creates a message broker or database target, selected by the URL's scheme (see `docs/reference/events.md`). `password` is
    /// an alternative to a password in the URL. The target connects when the first event is sent.
    ///
    /// # Errors
    /// The name, the URL or a certificate is invalid. The message contains no secret.
    pub fn broker(name: &str, url: &str, password: Option<&str>, tls: Certificates<'_>) -> io::Result<Self> {
        let (kind, broker) = Broker::new(url, password, tls).map_err(|error| invalid(&error.to_string()))?;
        Self::new(name, kind, Sink::Broker(broker))
    }

    fn new(name: &str, kind: &str, sink: Sink) -> io::Result<Self> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if name.is_empty() || name.len() > MAX_NAME_LEN || !is_plain {
            return Err(invalid("an event target's name must consist of 1 to 64 letters, digits, '-' and '_'"));
        }
        Ok(Self { name: format!("{name}:{kind}"), sink })
    }

    /// Returns `NAME:KIND`, the last two components of the target's ARN.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether `event` is withheld from this target. Brokers get no test event, because MinIO sends none and
    /// consumers written for MinIO expect records in every message.
    pub(crate) fn skips(&self, event: &Event) -> bool {
        event.kind == EventKind::Test && matches!(self.sink, Sink::Broker(_))
    }

    /// Waits until the limit on concurrent sends to this target allows one more. The caller must hold the returned
    /// permit during `send`.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        match &self.sink {
            Sink::Broker(broker) => broker.turn().await,
            Sink::Webhook(..) => None,
        }
    }

    /// Sends one event. If a webhook rejects the event permanently, drops the event and returns `Ok`.
    ///
    /// # Errors
    /// Delivery failed and must be retried.
    pub(crate) async fn send(&self, event: &Notification) -> io::Result<()> {
        let status = match &self.sink {
            Sink::Broker(broker) => return broker.send(event).await,
            Sink::Webhook(webhook, headers) => webhook.post(headers.clone(), message::write(event)).await?,
        };
        match status {
            status if status.is_success() => Ok(()),
            status if is_refusal(status) => {
                self.give_up(&event.bucket, &event.key, &status.to_string());
                Ok(())
            }
            status => Err(io::Error::other(format!("the target responded with {status}"))),
        }
    }

    /// Logs and counts an event that is dropped because retrying it would block all later events forever.
    pub(crate) fn give_up(&self, bucket: &str, key: &str, why: &str) {
        metrics::counter!("cairn_events_refused_total", "target" => self.name.clone()).increment(1);
        tracing::error!(target = self.name, bucket, key, why, "dropped an event that the target rejects");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_debug_output_contain_no_target_secrets() {
        let problem = |name: &str, url: &str, token: Option<&str>| {
            Target::webhook(name, url, token, None).err().expect("a problem").to_string()
        };
        for text in [
            problem("a:b", "http://s3cret@host/", None),
            problem("a", "s3cret", None),
            problem("a", "http://host/", Some("s3cret\n")),
        ] {
            assert!(!text.contains("s3cret"), "{text}");
        }
        let target = Target::webhook("a", "http://host/", Some("s3cret"), None).unwrap();
        let Sink::Webhook(_, headers) = target.sink else { panic!("a webhook") };
        assert_eq!(headers[header::AUTHORIZATION], "Bearer s3cret");
        assert!(!format!("{:?}", headers).contains("s3cret"));
    }
}
