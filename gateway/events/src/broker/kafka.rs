//! Publishes events to Kafka. An event counts as delivered when all in-sync replicas have it (`acks=all`). The
//! partition is chosen by `BUCKET/KEY`.
//!
//! For ten minutes after partitions are added, a key's events can go to its old or its new partition. A producer quota
//! causes duplicates, because Kafka stores a throttled record and the client library sends it again.

use std::collections::hash_map::{Entry, HashMap};
use std::time::Duration;

use async_trait::async_trait;
use cairn_storage_base::types::now_ms;
use futures::future::select_ok;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;

use super::address::{BrokerAddress, BrokerUrl};
use super::{BrokerConnection, BrokerProtocol, Result};
use crate::message;
use crate::notification::EventNotification;

/// How long the Kafka client library retries internally before it reports an error.
const CLIENT_RETRY_TIMEOUT: Duration = Duration::from_millis(500);

type SaslMechanism = fn(Credentials) -> SaslConfig;

pub(super) struct KafkaTopic {
    name: String,
    /// Bootstrap brokers in addition to the URL's host.
    brokers: Vec<String>,
    mechanism: SaslMechanism,
}

impl KafkaTopic {
    pub(super) fn from_url(url: &mut BrokerUrl) -> Result<Self> {
        let is_valid = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        let mechanisms: [(_, SaslMechanism); 3] = [
            ("plain", SaslConfig::Plain),
            ("scram-sha-256", SaslConfig::ScramSha256),
            ("scram-sha-512", SaslConfig::ScramSha512),
        ];
        let brokers: Vec<_> = std::iter::from_fn(|| url.take_parameter("broker")).collect();
        if !brokers.iter().all(|broker| broker.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())) {
            return Err("a parameter `broker` is not HOST:PORT".into());
        }
        Ok(Self {
            name: url.take_required_parameter("topic", is_valid)?,
            brokers,
            mechanism: url.take_choice("sasl", mechanisms)?,
        })
    }

    fn client_builder(&self, broker: String, address: &BrokerAddress) -> ClientBuilder {
        let backoff = BackoffConfig { deadline: Some(CLIENT_RETRY_TIMEOUT), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(vec![broker]).client_id("cairn").backoff_config(backoff);
        if let Some(tls) = &address.tls {
            builder = builder.tls_config(tls.clone());
        }
        if let Some(password) = &address.password {
            builder = builder.sasl_config((self.mechanism)(Credentials::new(address.user.clone(), password.clone())));
        }
        builder
    }
}

#[async_trait]
impl BrokerProtocol for KafkaTopic {
    async fn connect(&self, address: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        // Try all brokers concurrently: the library tries them in turn, and waits forever on an unresponsive one.
        let brokers = self.brokers.iter().cloned().chain([address.authority()]);
        let attempts: Vec<_> = brokers.map(|broker| Box::pin(self.client_builder(broker, address).build())).collect();
        let client = select_ok(attempts).await?.0;
        let topic = client.list_topics().await?.into_iter().find(|topic| topic.name == self.name);
        let partition_count =
            topic.ok_or("there is no such topic; create the topic in Kafka")?.partitions.len().try_into()?;
        Ok(Box::new(KafkaProducer { client, topic: self.name.clone(), partition_count, partitions: HashMap::new() }))
    }

    fn is_refusal(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        use ProtocolError::{MessageTooLarge, RecordListTooLarge};
        matches!(
            error.downcast_ref(),
            Some(Error::ServerError { protocol_error: MessageTooLarge | RecordListTooLarge, .. })
        )
    }
}

/// Maximum number of partition clients per producer. The library opens a socket for each.
const MAX_OPEN_PARTITIONS: usize = 32;

struct KafkaProducer {
    client: Client,
    topic: String,
    /// Number of partitions in the topic.
    partition_count: i32,
    partitions: HashMap<i32, PartitionClient>,
}

#[async_trait]
impl BrokerConnection for KafkaProducer {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        let key = message::object_path(event);
        let number = partition_for_key(&key, self.partition_count).ok_or("the topic has no partitions")?;
        let is_full = self.partitions.len() >= MAX_OPEN_PARTITIONS && !self.partitions.contains_key(&number);
        if is_full && let Some(evicted) = self.partitions.keys().next().copied() {
            self.partitions.remove(&evicted);
        }
        let partition = match self.partitions.entry(number) {
            Entry::Occupied(occupied) => occupied.into_mut(),
            Entry::Vacant(slot) => {
                slot.insert(self.client.partition_client(&self.topic, number, UnknownTopicHandling::Error).await?)
            }
        };
        let record = Record {
            key: Some(key.into_bytes()),
            value: Some(message::encode_for_broker(event)),
            headers: [].into(),
            // Use the current time, not the event's. Otherwise the time that the event spent in Cairn's queue would
            // count against the topic's retention.
            timestamp: DateTime::from_timestamp_millis(now_ms().try_into()?).unwrap_or_default(),
        };
        partition.produce(vec![record], Compression::NoCompression).await?;
        Ok(())
    }
}

/// Picks the partition for `key` by its signed FNV-1a hash, like MinIO's Kafka client, so that each object keeps its
/// partition after a migration from MinIO.
fn partition_for_key(key: &str, partition_count: i32) -> Option<i32> {
    let hash = key.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash.cast_signed().checked_rem(partition_count).map(i32::abs)
}
