//! Has each group take apart what nothing holds any more, and shows the group's figures. For the node that leads the
//! group; done twice it does no harm.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::World;
use super::pressure::grace;
use crate::client::ServiceError;
use crate::meta::{Answer, Command, Outcome, Query};
use crate::types::{Grace, GroupId};

/// How many references or records one command takes apart.
const STEP: u32 = 1000;
/// The rest between two steps.
const PAUSE: Duration = Duration::from_millis(20);
/// After how many steps the next group has its turn, and the next bucket.
const MAX_STEPS: usize = 300;

pub async fn run(world: Arc<dyn World>) {
    // Of each group and target, how many events were lost when it was last said.
    let mut lost = HashMap::new();
    let mut is_behind = false;
    loop {
        let rest = match is_behind {
            true => PAUSE,
            false => grace(&*world).collect_every(),
        };
        tokio::time::sleep(rest).await;
        is_behind = false;
        let map = world.client().map();
        for group in map.metadata_groups() {
            if !world.leads(group) {
                continue;
            }
            match collect(&*world, group, grace(&*world)).await {
                Ok(more) => is_behind |= more,
                Err(error) => tracing::debug!(%group, %error, "collection of garbage waits"),
            }
            if let Err(error) = count_events(&*world, group, &mut lost).await {
                tracing::debug!(%group, %error, "events are not counted");
            }
        }
    }
}

/// Answers whether there is more to do at once.
async fn collect(world: &dyn World, group: GroupId, grace: Grace) -> Result<bool, ServiceError> {
    let grace_ms = grace.chunks_ms();
    // Whoever changed it may not have reached the group.
    if let Answer::Clock { grace_ms: known, .. } = world.client().query(group, Query::Clock).await?
        && known != grace_ms
    {
        tracing::info!(%group, grace_ms, "the grace time of a group changes");
        drop(world.client().command(group, Command::SetGrace { grace_ms }).await?);
    }
    let step = || Command::CollectGarbage { limit: STEP, grace_ms: grace.manifests_ms() };
    let mut more = take_apart(world, group, step).await?;
    if let Answer::SealedBuckets(buckets) = world.client().query(group, Query::SealedBuckets).await? {
        for bucket in buckets {
            more |= take_apart(world, group, || Command::PurgeBucket { bucket, limit: STEP }).await?;
        }
    }
    if let Answer::Statistics(statistics) = world.client().query(group, Query::Statistics).await? {
        for (name, value) in [
            ("cairn_buckets", statistics.buckets),
            ("cairn_objects", statistics.objects),
            ("cairn_object_bytes", statistics.object_bytes),
            ("cairn_open_uploads", statistics.open_uploads),
            ("cairn_manifests", statistics.manifests),
            ("cairn_garbage_manifests", statistics.garbage_manifests),
            ("cairn_repair_queue", statistics.queued_repairs),
        ] {
            metrics::gauge!(name, "group" => group.to_string()).set(value as f64);
        }
    }
    Ok(more)
}

/// Shows how many events wait, and says it where some were lost.
async fn count_events(
    world: &dyn World,
    group: GroupId,
    known: &mut HashMap<(GroupId, String), u64>,
) -> Result<(), ServiceError> {
    let Answer::EventQueues(queues) = world.client().query(group, Query::EventQueues).await? else { return Ok(()) };
    for (target, queue) in queues {
        let labels = [("group", group.to_string()), ("target", target.clone())];
        metrics::gauge!("cairn_events_waiting", &labels).set(queue.waiting() as f64);
        metrics::gauge!("cairn_events_lost", &labels).set(queue.lost as f64);
        let before = known.insert((group, target.clone()), queue.lost);
        // What was lost before this process knew of it was said then.
        if before.is_some_and(|before| queue.lost > before) {
            tracing::error!(%group, target, lost = queue.lost, "events are not taken fast enough: the oldest are lost");
        }
    }
    Ok(())
}

/// Repeats a command until it says that there is nothing left for now, or [`MAX_STEPS`] times; answers whether there is
/// more.
async fn take_apart(world: &dyn World, group: GroupId, command: impl Fn() -> Command) -> Result<bool, ServiceError> {
    for _ in 0..MAX_STEPS {
        match world.client().command(group, command()).await? {
            Ok(Outcome::Progress { taken, more }) => {
                metrics::counter!("cairn_garbage_collected_total", "group" => group.to_string())
                    .increment(u64::from(taken));
                if !more {
                    return Ok(false);
                }
            }
            Ok(_) => return Ok(false),
            Err(rejection) => {
                tracing::debug!(%group, %rejection, "a group refused to collect");
                return Ok(false);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(true)
}
