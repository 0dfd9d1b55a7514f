use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_storage_api::meta::record::{Event, EventKind};
use futures::future::join_all;

use super::*;
use crate::message::tests::event;

fn new(url: &str) -> Result<Broker> {
    Broker::new(url, None, Certificates::default()).map(|(_, broker)| broker)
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
        let problem = new(url).err().expect(url).to_string();
        assert!(!problem.contains("s3cret"), "{problem}");
    }
    let address = new("redis://a%40b:c%2Fd@[::1]/2?key=k").unwrap().address;
    assert_eq!((address.name(), &*address.authority()), ("::1", "[::1]:6379"));
    assert_eq!((&*address.user, address.password.as_deref()), ("a@b", Some("c/d")));
}

/// A fake protocol that counts its connections and behaves as each event's key dictates.
#[derive(Clone, Default)]
struct Scripted(Arc<AtomicUsize>);

#[async_trait]
impl Protocol for Scripted {
    async fn connect(&self, _: &Address) -> Result<Box<dyn Connection>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Connection for Scripted {
    async fn publish(&mut self, event: &Notification) -> Result<()> {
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
    let script = Scripted::default();
    let made = || script.0.swap(0, Ordering::Relaxed);
    let broker = Broker { protocol: Box::new(script.clone()), ..new("redis://:s3cret@host?key=k").unwrap() };
    let send = async |key: &str| {
        let _turn = broker.turn().await;
        broker.send(&Event { key: key.to_owned(), ..event(EventKind::Put, 1, 0) }.into()).await
    };
    assert_eq!(made(), 0);
    assert!(join_all((0..100).map(|_| send("good"))).await.iter().all(|result| result.is_ok()));
    assert_eq!(made(), MAX_CONNECTIONS);
    for (key, problem) in [("panic", "panicked"), ("hang", "in time"), ("quote", "AUTH ***")] {
        assert!(send(key).await.unwrap_err().to_string().ends_with(problem), "{key}");
        made();
        send("good").await.unwrap();
        assert_eq!(made(), 1, "{key}");
    }
}

struct Unreachable;

#[async_trait]
impl Protocol for Unreachable {
    async fn connect(&self, _: &Address) -> Result<Box<dyn Connection>> {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_kept_when_another_cannot_be_made() {
    let broker = Broker { protocol: Box::new(Unreachable), ..new("redis://host?key=k").unwrap() };
    broker.idle.lock().push((Instant::now(), Box::new(Scripted::default())));
    let event = Notification::from(event(EventKind::Put, 1, 0));
    let (one, other) = tokio::join!(broker.send(&event), broker.send(&event));
    assert_ne!(one.is_ok(), other.is_ok());
    broker.send(&event).await.unwrap();
}
