//! Collects the size, owner and settings of the buckets on one page. Each fact comes from the S3 operation that reports
//! it, so it is unknown to a user who may not call that operation.

use std::time::Duration;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::xml::Element;
use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use crate::ConsoleRequest;
use crate::exposure::{Exposure, exposure, setting};

/// Timeout for reading the settings, and again for counting. A metadata group that is down must not block the page.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Each bucket gets one listing of 1,000 objects. The larger buckets of a page share this many further listings.
const EXTRA_LISTINGS: usize = 20;

/// The current objects of a bucket, as far as they were counted.
#[derive(Clone, Default)]
pub(super) struct Count {
    pub objects: u64,
    pub bytes: u64,
    /// The continuation token; empty once all objects are counted.
    next: String,
}

impl Count {
    pub fn is_partial(&self) -> bool {
        !self.next.is_empty()
    }
}

/// The facts about one bucket. `None` means unknown.
#[derive(Default)]
pub(super) struct Facts {
    pub count: Option<Count>,
    pub owner: Option<String>,
    pub exposure: Option<Exposure>,
    pub is_versioned: Option<bool>,
    pub is_locked: Option<bool>,
    pub is_encrypted: Option<bool>,
}

/// Returns the facts about each of `buckets`, in the same order.
pub(super) async fn collect(visit: &ConsoleRequest, buckets: &[&str]) -> Vec<Facts> {
    let reads: Vec<_> = buckets.iter().map(|bucket| timeout(TIMEOUT, Box::pin(settings(visit, bucket)))).collect();
    let (mut all, mut pending) = (Vec::<Facts>::new(), Vec::<usize>::new());
    for (index, facts) in join_all(reads).await.into_iter().enumerate() {
        pending.extend(facts.is_ok().then_some(index));
        all.push(facts.unwrap_or_default());
    }
    // Listings run one at a time, because a request has only one memory reservation. An unfinished bucket goes to the
    // end of the queue.
    let deadline = Instant::now() + TIMEOUT;
    for turn in 0..pending.len() + EXTRA_LISTINGS {
        let Some(&index) = pending.get(turn).filter(|_| Instant::now() < deadline) else { break };
        let (Some(bucket), Some(facts)) = (buckets.get(index), all.get_mut(index)) else { break };
        let listing = Box::pin(count_more(visit, bucket, facts.count.clone().unwrap_or_default()));
        if let Ok(Some(count)) = timeout_at(deadline, listing).await {
            pending.extend(count.is_partial().then_some(index));
            facts.count = Some(count);
        }
    }
    all
}

/// Adds one page of a listing to `count`.
async fn count_more(visit: &ConsoleRequest, bucket: &str, mut count: Count) -> Option<Count> {
    let call = Call::get(bucket, "").with("list-type", "2").with("encoding-type", "url");
    let call = if count.is_partial() { call.with("continuation-token", count.next) } else { call };
    let listing = visit.read_unrecorded(call).await.ok()?;
    for object in listing.all("Contents") {
        count.objects += 1;
        count.bytes = count.bytes.saturating_add(object.get("Size").parse().unwrap_or(0));
    }
    count.next = listing.get("NextContinuationToken").to_owned();
    Some(count)
}

async fn settings(visit: &ConsoleRequest, bucket: &str) -> Facts {
    let acl = setting(visit, bucket, "acl").await;
    let owner = acl.as_ref().and_then(|acl| acl.find("Owner")).map(|owner| owner.get("DisplayName").to_owned());
    let has_default = |rule: &Element| rule.find("ApplyServerSideEncryptionByDefault").is_some();
    Facts {
        count: None,
        owner: owner.filter(|name| !name.is_empty()),
        exposure: exposure(visit, bucket).await,
        is_versioned: setting(visit, bucket, "versioning").await.map(|found| found.get("Status") == "Enabled"),
        is_locked: setting(visit, bucket, "object-lock").await.map(|found| found.get("ObjectLockEnabled") == "Enabled"),
        is_encrypted: setting(visit, bucket, "encryption").await.map(|found| found.all("Rule").any(has_default)),
    }
}
