//! Publishes events to NATS. JetStream acknowledges a message once a stream has stored it. Core NATS has no
//! acknowledgements, so the connection subscribes to the subject and waits for the server to echo the event.

use async_nats::{Client, ConnectOptions, HeaderMap, header, jetstream};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::mpsc;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result};
use crate::limits::RESPONSE_TIMEOUT;
use crate::message;
use crate::notification::EventNotification;

pub(super) struct NatsSubject {
    name: String,
    jetstream: bool,
}

impl NatsSubject {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        let is_token = |token: &str| !matches!(token, "" | "*" | ">") && !token.contains(char::is_whitespace);
        let name = url.take_required_parameter("subject", |name| name.split('.').all(is_token))?;
        Ok(Self { name, jetstream: url.take_choice("jetstream", [("off", false), ("on", true)])? })
    }
}

#[async_trait]
impl BrokerProtocol for NatsSubject {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        let (failure_sender, failures) = mpsc::channel(1);
        let mut options = ConnectOptions::new().name("cairn").connection_timeout(RESPONSE_TIMEOUT).max_reconnects(1);
        options = options.ignore_discovered_servers().event_callback(move |event| {
            if matches!(event, async_nats::Event::Disconnected | async_nats::Event::ServerError(_)) {
                let _ = failure_sender.try_send(event.to_string());
            }
            std::future::ready(())
        });
        options = match (address.user.clone(), address.password.clone()) {
            (user, None) if user.is_empty() => options,
            (user, Some(token)) if user.is_empty() => options.token(token),
            (token, None) => options.token(token),
            (user, Some(password)) => options.user_and_password(user, password),
        };
        if let Some(tls) = &address.tls {
            options = options.require_tls(true).tls_client_config((**tls).clone());
        }
        let client = Box::pin(options.connect(address.authority())).await?;
        let jetstream = self.jetstream.then(|| {
            let mut context = jetstream::new(client.clone());
            context.set_timeout(RESPONSE_TIMEOUT);
            context
        });
        Ok(Box::new(NatsPublisher { subject: self.name.clone(), client, jetstream, failures }))
    }

    fn is_refusal(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        use async_nats::client;
        use jetstream::{ErrorCode, context};
        let core = error.downcast_ref().map(client::PublishError::kind);
        let stream = error.downcast_ref().map(context::PublishError::kind);
        let code = error.downcast_ref().map(jetstream::Error::error_code);
        core == Some(client::PublishErrorKind::MaxPayloadExceeded)
            || stream == Some(context::PublishErrorKind::MaxPayloadExceeded)
            || code == Some(ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM)
    }
}

struct NatsPublisher {
    subject: String,
    client: Client,
    jetstream: Option<jetstream::Context>,
    failures: mpsc::Receiver<String>,
}

#[async_trait]
impl BrokerConnection for NatsPublisher {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        let subject = self.subject.clone();
        let payload = Bytes::from(message::encode_for_broker(event));
        let acknowledged = async {
            match &self.jetstream {
                Some(jetstream) => publish_to_jetstream(jetstream, subject, payload).await,
                None => publish_and_await_echo(&self.client, subject, payload).await,
            }
        };
        tokio::select! {
            biased;
            Some(failure) = self.failures.recv() => Err(failure.into()),
            result = acknowledged => result,
        }
    }
}

async fn publish_to_jetstream(jetstream: &jetstream::Context, subject: String, payload: Bytes) -> Result<()> {
    // The stream uses the message id to deduplicate redelivered events.
    let mut headers = HeaderMap::new();
    headers.insert(header::NATS_MESSAGE_ID, blake3::hash(&payload).to_hex().as_str());
    jetstream.publish_with_headers(subject, headers, payload).await?.await?;
    Ok(())
}

async fn publish_and_await_echo(client: &Client, subject: String, payload: Bytes) -> Result<()> {
    let mut messages = client.subscribe(subject.clone()).await?;
    client.publish(subject, payload.clone()).await?;
    while messages.next().await.ok_or("the connection is closed")?.payload != payload {}
    Ok(())
}
