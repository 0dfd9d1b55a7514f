//! Delivers bucket event notifications to the targets that the operator has configured.
//!
//! Events are queued in their bucket's Raft group, atomically with the change they describe. Any gateway can deliver
//! them, one gateway at a time per group and target, and removes them after delivery. Delivery is therefore at least
//! once, and ordered per object key. An event is dropped only if its target refuses it, or if its queue overflows.

mod broker;
mod deprecated;
mod failures;
mod limits;
pub mod message;
pub mod notification;
mod round;
pub mod route;
mod target;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

pub use cairn_gateway_outbound::OutboundCertificates;
use cairn_storage_api::client::Client;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::GroupId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::route::EventRoute;
pub use self::target::EventTarget;

/// How often to check the cluster map for new Raft groups.
const GROUP_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The configured targets. Delivery runs as long as this value lives. Cheap to clone; the default has no targets.
#[derive(Clone, Default)]
pub struct EventTargets(Option<Arc<DeliveryState>>);

struct DeliveryState {
    targets: Vec<Arc<EventTarget>>,
    /// Wakes the delivery tasks after a metadata command that may have queued events.
    events_available: watch::Sender<()>,
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for EventTargets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let targets = self.0.iter().flat_map(|delivery| &delivery.targets).map(|target| &target.name);
        f.debug_list().entries(targets).finish()
    }
}

impl EventTargets {
    pub fn new(targets: Vec<EventTarget>) -> Self {
        let targets: Vec<_> = targets.into_iter().map(Arc::new).collect();
        Self((!targets.is_empty()).then(|| {
            Arc::new(DeliveryState { targets, events_available: watch::Sender::default(), tasks: Mutex::default() })
        }))
    }

    /// Starts delivery. Must be called inside a Tokio runtime if there are any targets.
    pub fn start_delivery(&self, client: &Client) {
        if let Some(delivery) = &self.0 {
            delivery.targets.iter().for_each(|target| target.register_metrics());
            let state = (client.clone(), delivery.targets.clone(), delivery.events_available.subscribe());
            let start =
                |(client, targets, events_available)| run_delivery_tasks_forever(client, targets, events_available);
            delivery.tasks.lock().spawn(tasks::EVENT_GROUPS.run(state, start));
        }
    }

    /// Resolves an ARN, `arn:cairn:sqs:REGION:NAME:KIND` or MinIO's equivalent, to the name of a target.
    ///
    /// # Errors
    /// S3's error message for a malformed ARN or an unknown destination.
    pub fn target_name_for_arn(&self, arn: &str) -> Result<String, &'static str> {
        let parts: Vec<&str> = arn.split(':').collect();
        let ["arn", "cairn" | "minio", "sqs" | "sns" | "lambda", _, name, kind] = parts[..] else {
            return Err("The ARN is not well formed");
        };
        let name = format!("{name}:{kind}");
        let is_configured = self.0.iter().flat_map(|delivery| &delivery.targets).any(|target| target.name == name);
        if is_configured { Ok(name) } else { Err("Unable to validate the following destination configurations") }
    }

    /// Wakes the delivery tasks because events may have been queued.
    pub fn wake_delivery(&self) {
        if let Some(delivery) = &self.0 {
            delivery.events_available.send_replace(());
        }
    }
}

/// Starts a delivery task for every pair of Raft group and target, including groups that are added later.
async fn run_delivery_tasks_forever(
    client: Client,
    targets: Vec<Arc<EventTarget>>,
    events_available: watch::Receiver<()>,
) {
    let holder_id = rand::random();
    let mut routes = JoinSet::new();
    let mut known_groups: Vec<GroupId> = Vec::new();
    loop {
        for group in client.map().metadata_groups() {
            if known_groups.contains(&group) {
                continue;
            }
            known_groups.push(group);
            for target in &targets {
                let state = (client.clone(), target.clone(), events_available.clone());
                let deliver = move |(client, target, events_available)| {
                    EventRoute::new(client, group, target, holder_id).run_delivery_loop(events_available)
                };
                routes.spawn(tasks::EVENT_DELIVERY.run(state, deliver));
            }
        }
        tokio::time::sleep(GROUP_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_arn_resolves_to_its_target() {
        let events =
            EventTargets::new(vec![EventTarget::webhook("primary", "http://127.0.0.1:1/", None, None).unwrap()]);
        for arn in [
            "arn:cairn:sqs:us-east-1:primary:webhook",
            "arn:minio:sqs::primary:webhook",
            "arn:cairn:lambda::primary:webhook",
        ] {
            assert_eq!(events.target_name_for_arn(arn).as_deref(), Ok("primary:webhook"), "{arn}");
        }
        for arn in ["arn:cairn:sqs::other:webhook", "arn:cairn:sqs::primary:kafka"] {
            assert!(events.target_name_for_arn(arn).unwrap_err().starts_with("Unable"), "{arn}");
        }
        for arn in ["", "arn:aws:sqs:us-east-1:1:primary", "arn:cairn:sqs::primary:webhook:more"] {
            assert!(events.target_name_for_arn(arn).unwrap_err().ends_with("not well formed"), "{arn}");
        }
        assert!(EventTargets::default().target_name_for_arn("arn:cairn:sqs::primary:webhook").is_err());
    }
}
