//! Publishes events over AMQP 0-9-1. Messages are persistent and mandatory. An event counts as delivered when the
//! broker confirms it without first returning it, which the broker does if no queue accepts the message.
//!
//! Source: RabbitMQ, "Consumer Acknowledgements and Publisher Confirms".

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments};
use amqprs::connection::OpenConnectionArguments;
use amqprs::tls::TlsAdaptor;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, Nack, Return};
use async_trait::async_trait;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result};
use crate::message;
use crate::notification::EventNotification;

pub(super) struct AmqpExchange {
    virtual_host: String,
    route: BasicPublishArguments,
}

impl AmqpExchange {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        let [exchange, key] = ["exchange", "routing_key"].map(|name| url.take_parameter(name).unwrap_or_default());
        if exchange.is_empty() && key.is_empty() {
            return Err("the URL needs the parameter `exchange` or `routing_key`".into());
        }
        let route = BasicPublishArguments::new(&exchange, &key).mandatory(true).finish();
        Ok(Self { virtual_host: url.take_path().unwrap_or_else(|| "/".to_owned()), route })
    }
}

#[async_trait]
impl BrokerProtocol for AmqpExchange {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        let password = address.password.as_deref().unwrap_or_default();
        let mut arguments = OpenConnectionArguments::new(&address.host, address.port, &address.user, password);
        arguments.virtual_host(&self.virtual_host).connection_name("cairn");
        if let Some(tls) = &address.tls {
            arguments.tls_adaptor(TlsAdaptor::new(tls.clone().into(), address.server_name().to_owned()));
        }
        let (confirm_sender, confirms) = mpsc::channel(1);
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("amqp").enable_all().build()?;
        let connect_task = runtime.spawn(async move {
            let connection = amqprs::connection::Connection::open(&arguments).await?;
            let channel = connection.open_channel(None).await?;
            channel.register_callback(ConfirmHandler(confirm_sender)).await?;
            channel.confirm_select(ConfirmSelectArguments::default()).await?;
            AmqpResult::Ok((connection, channel))
        });
        let connection_runtime = ConnectionRuntime { runtime: Some(runtime), connection: None };
        let mut publisher = AmqpPublisher { route: self.route.clone(), confirms, runtime: connection_runtime };
        publisher.runtime.connection = Some(connect_task.await??);
        Ok(Box::new(publisher))
    }
}

/// A connection with its own runtime. The library's tasks keep the socket until the broker agrees to close it, which a
/// broker that blocks publishers never does. Only shutting down their runtime stops them.
struct ConnectionRuntime {
    runtime: Option<Runtime>,
    connection: Option<(amqprs::connection::Connection, Channel)>,
}

impl Drop for ConnectionRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        // The destructors of the connection and the channel spawn tasks.
        let runtime_guard = runtime.enter();
        self.connection = None;
        drop(runtime_guard);
        runtime.shutdown_background();
    }
}

struct AmqpPublisher {
    route: BasicPublishArguments,
    confirms: mpsc::Receiver<Result<()>>,
    runtime: ConnectionRuntime,
}

#[async_trait]
impl BrokerConnection for AmqpPublisher {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        const CLOSED: &str = "the connection is closed";
        let (_, channel) =
            self.runtime.connection.as_ref().filter(|(connection, _)| connection.is_open()).ok_or(CLOSED)?;
        let mut headers = FieldTable::new();
        headers.insert("minio-bucket".try_into()?, event.bucket.as_str().into());
        headers.insert("minio-event".try_into()?, event.kind.name().into());
        let mut properties = BasicProperties::default();
        properties.with_content_type("application/json").with_persistence(true).with_headers(headers);
        channel.basic_publish(properties, message::encode_for_broker(event), self.route.clone()).await?;
        self.confirms.recv().await.ok_or(CLOSED)?
    }
}

/// Forwards the broker's responses to a published message. The first response decides the outcome.
struct ConfirmHandler(mpsc::Sender<Result<()>>);

impl ConfirmHandler {
    fn send_failure(&self, problem: String) {
        let _ = self.0.try_send(Err(problem.into()));
    }
}

type AmqpResult<T> = std::result::Result<T, amqprs::error::Error>;

#[async_trait]
impl ChannelCallback for ConfirmHandler {
    async fn publish_ack(&mut self, _: &Channel, _: Ack) {
        let _ = self.0.try_send(Ok(()));
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.send_failure("the broker rejected the message".to_owned());
    }

    async fn publish_return(&mut self, _: &Channel, returned: Return, _: BasicProperties, _: Vec<u8>) {
        self.send_failure(format!("the broker returned the message: {returned}"));
    }

    async fn close(&mut self, _: &Channel, close: CloseChannel) -> AmqpResult<()> {
        self.send_failure(format!("the broker closed the channel: {close}"));
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> AmqpResult<()> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> AmqpResult<bool> {
        Ok(active)
    }
}
