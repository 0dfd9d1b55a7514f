use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_storage_api::meta::record::{BucketEvent, EventKind};
use futures::future::join_all;

use super::*;
use crate::message::tests::sample_event;

fn parse_broker(url: &str) -> Result<Broker> {
    Broker::new(url, None, OutboundCertificates::default()).map(|(_, broker)| broker)
}

#[test]
fn a_wrong_url_is_refused_and_not_quoted() {
    for url in [
        "s3cret",
        "s3cret://host",
        "amqp://u:s3cret@host",
        "amqp://u:12/s3cret@host?exchange=e",
        "amqp://:s3cret@host?exchange=e",
        "kafka://host?topic=t&sasl=s3cret",
        "kafka://host?topic=t&broker=s3cret",
        "mqtt://host/s3cret?topic=t",
        "mqtt://host?topic=s3cret/%23",
        "nats://host?subject=s3cret.*",
        "nats://host?subject=s&s3cret",
        "postgresql://u@host/d?table=s3cret;drop",
        "postgresql://u:s3cret@host/d?table=t&sslmode=require",
        "redis://host/s3cret?key=k",
        "redis://host?key=k&key=s3cret",
    ] {
        let problem = parse_broker(url).err().expect(url).to_string();
        assert!(!problem.contains("s3cret"), "{problem}");
    }
    let address = parse_broker("redis://a%40b:c%2Fd@[::1]/2?key=k").unwrap().address;
    assert_eq!((address.server_name(), &*address.authority()), ("::1", "[::1]:6379"));
    assert_eq!((&*address.user, address.password.as_deref()), ("a@b", Some("c/d")));
}

/// A fake protocol that counts its connections and behaves as each event's key dictates.
#[derive(Clone, Default)]
struct ScriptedProtocol(Arc<AtomicUsize>);

#[async_trait]
impl BrokerProtocol for ScriptedProtocol {
    async fn connect(&self, _: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl BrokerConnection for ScriptedProtocol {
    async fn publish(&mut self, event: &EventNotification) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        match event.key.as_str() {
            "panic" => panic!("in a library"),
            "hang" => std::future::pending().await,
            "quote" => Err("unknown command AUTH s3cret".into()),
            _ => Ok(()),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn connections_are_lazy_bounded_and_replaced_after_any_failure() {
    let script = ScriptedProtocol::default();
    let take_connect_count = || script.0.swap(0, Ordering::Relaxed);
    let broker = Broker { protocol: Box::new(script.clone()), ..parse_broker("redis://:s3cret@host?key=k").unwrap() };
    let send = async |key: &str| {
        let _permit = broker.acquire_permit().await;
        broker
            .publish_with_timeout(&BucketEvent { key: key.to_owned(), ..sample_event(EventKind::Put, 1, 0) }.into())
            .await
    };
    assert_eq!(take_connect_count(), 0);
    assert!(join_all((0..100).map(|_| send("good"))).await.iter().all(|result| result.is_ok()));
    assert_eq!(take_connect_count(), MAX_CONNECTIONS);
    for (key, problem) in [("panic", "panicked"), ("hang", "in time"), ("quote", "AUTH ***")] {
        assert!(send(key).await.unwrap_err().to_string().ends_with(problem), "{key}");
        take_connect_count();
        send("good").await.unwrap();
        assert_eq!(take_connect_count(), 1, "{key}");
    }
}

struct UnreachableProtocol;

#[async_trait]
impl BrokerProtocol for UnreachableProtocol {
    async fn connect(&self, _: &BrokerAddress) -> Result<Box<dyn BrokerConnection>> {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_kept_when_another_cannot_be_made() {
    let broker = Broker { protocol: Box::new(UnreachableProtocol), ..parse_broker("redis://host?key=k").unwrap() };
    broker.idle_connections.lock().push((Instant::now(), Box::new(ScriptedProtocol::default())));
    let event = EventNotification::from(sample_event(EventKind::Put, 1, 0));
    let (one, other) = tokio::join!(broker.publish_with_timeout(&event), broker.publish_with_timeout(&event));
    assert_ne!(one.is_ok(), other.is_ok());
    broker.publish_with_timeout(&event).await.unwrap();
}
