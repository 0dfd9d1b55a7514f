//! Publishes events over MQTT 3.1.1 with QoS 1. An event counts as delivered when its PUBACK arrives.

use async_trait::async_trait;
use rumqttc::{AsyncClient, MqttOptions, PublishOptions, TlsConfiguration, Transport};
use tokio_util::task::AbortOnDropHandle;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result};
use crate::message;
use crate::notification::EventNotification;

/// Maximum packet size in bytes. The MQTT library's default is too small for an event with a long, fully escaped object
/// key.
const MAX_PACKET_LEN: usize = 64 << 10;

pub(super) struct MqttTopic(String);

impl MqttTopic {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        url.take_required_parameter("topic", |name| !name.contains(['+', '#', '\0'])).map(Self)
    }
}

#[async_trait]
impl BrokerProtocol for MqttTopic {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        // Use a random client id, because a broker closes the older of two connections with the same id.
        let id = format!("cairn{:016x}", rand::random::<u64>());
        let mut options = MqttOptions::new(id, (address.server_name(), address.port));
        options.set_max_packet_size(MAX_PACKET_LEN, MAX_PACKET_LEN);
        if let Some(password) = &address.password {
            options.set_credentials(&address.user, password.clone());
        } else if !address.user.is_empty() {
            options.set_username(&address.user);
        }
        if let Some(tls) = &address.tls {
            options.set_transport(Transport::tls_with_config(TlsConfiguration::Rustls(tls.clone())));
        }
        let (client, mut events) = AsyncClient::builder(options).try_build()?;
        // The first poll connects. Polling after an error would reconnect, so the driver stops there.
        Box::pin(events.poll()).await?;
        let driver = tokio::spawn(async move { while Box::pin(events.poll()).await.is_ok() {} });
        Ok(Box::new(MqttPublisher { topic: self.0.clone(), client, driver: AbortOnDropHandle::new(driver) }))
    }
}

struct MqttPublisher {
    topic: String,
    client: AsyncClient,
    driver: AbortOnDropHandle<()>,
}

#[async_trait]
impl BrokerConnection for MqttPublisher {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        let topic = self.topic.clone();
        let payload = message::encode_for_broker(event);
        let notice = self.client.publish_tracked(topic, payload, PublishOptions::at_least_once()).await?;
        tokio::select! {
            acknowledged = notice.wait_completion_async() => Ok(acknowledged?),
            _ = &mut self.driver => Err("the connection is closed".into()),
        }
    }
}
