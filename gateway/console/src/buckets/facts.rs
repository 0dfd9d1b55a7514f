//! Collects the size, owner and settings of the buckets on one page. Each fact comes from the S3 operation that reports
//! it, so it is unknown to a user who may not call that operation.

use std::time::Duration;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::xml::XmlElement;
use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use crate::ConsoleRequest;
use crate::exposure::{BucketExposure, fetch_public_access_state, read_subresource};

/// Timeout for reading the settings, and again for counting. A metadata group that is down must not block the page.
const FACTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Each bucket gets one listing of 1,000 objects. The larger buckets of a page share this many further listings.
const EXTRA_LISTINGS: usize = 20;

/// The current objects of a bucket, as far as they were counted.
#[derive(Clone, Default)]
pub(super) struct ObjectCount {
    pub objects: u64,
    pub bytes: u64,
    /// The continuation token; empty once all objects are counted.
    next: String,
}

impl ObjectCount {
    pub fn is_partial(&self) -> bool {
        !self.next.is_empty()
    }
}

/// The facts about one bucket. `None` means unknown.
#[derive(Default)]
pub(super) struct BucketRowFacts {
    pub count: Option<ObjectCount>,
    pub owner: Option<String>,
    pub exposure: Option<BucketExposure>,
    pub is_versioned: Option<bool>,
    pub is_locked: Option<bool>,
    pub is_encrypted: Option<bool>,
}

/// Returns the facts about each of `buckets`, in the same order.
pub(super) async fn collect_bucket_facts(request: &ConsoleRequest, buckets: &[&str]) -> Vec<BucketRowFacts> {
    let reads: Vec<_> =
        buckets.iter().map(|bucket| timeout(FACTS_TIMEOUT, Box::pin(read_setting_facts(request, bucket)))).collect();
    let mut all_facts = Vec::<BucketRowFacts>::new();
    let mut pending = Vec::<usize>::new();
    for (index, facts) in join_all(reads).await.into_iter().enumerate() {
        pending.extend(facts.is_ok().then_some(index));
        all_facts.push(facts.unwrap_or_default());
    }
    // Listings run one at a time, because a request has only one memory reservation. An unfinished bucket goes to the
    // end of the queue.
    let deadline = Instant::now() + FACTS_TIMEOUT;
    for turn in 0..pending.len() + EXTRA_LISTINGS {
        let Some(&index) = pending.get(turn).filter(|_| Instant::now() < deadline) else { break };
        let (Some(bucket), Some(facts)) = (buckets.get(index), all_facts.get_mut(index)) else { break };
        let listing = Box::pin(list_next_page_into_count(request, bucket, facts.count.clone().unwrap_or_default()));
        if let Ok(Some(count)) = timeout_at(deadline, listing).await {
            pending.extend(count.is_partial().then_some(index));
            facts.count = Some(count);
        }
    }
    all_facts
}

/// Adds one page of a listing to `count`.
async fn list_next_page_into_count(
    request: &ConsoleRequest,
    bucket: &str,
    mut count: ObjectCount,
) -> Option<ObjectCount> {
    let call = S3Call::get(bucket, "").with_query("list-type", "2").with_query("encoding-type", "url");
    let call = if count.is_partial() { call.with_query("continuation-token", count.next) } else { call };
    let listing = request.call_s3_xml_unaudited(call).await.ok()?;
    for object in listing.children_named("Contents") {
        count.objects += 1;
        count.bytes = count.bytes.saturating_add(object.child_text("Size").parse().unwrap_or(0));
    }
    count.next = listing.child_text("NextContinuationToken").to_owned();
    Some(count)
}

async fn read_setting_facts(request: &ConsoleRequest, bucket: &str) -> BucketRowFacts {
    let acl = read_subresource(request, bucket, "acl").await;
    let owner = acl.as_ref().and_then(|acl| acl.child("Owner")).map(|owner| owner.child_text("DisplayName").to_owned());
    let has_default = |rule: &XmlElement| rule.child("ApplyServerSideEncryptionByDefault").is_some();
    BucketRowFacts {
        count: None,
        owner: owner.filter(|name| !name.is_empty()),
        exposure: fetch_public_access_state(request, bucket).await,
        is_versioned: read_subresource(request, bucket, "versioning")
            .await
            .map(|document| document.child_text("Status") == "Enabled"),
        is_locked: read_subresource(request, bucket, "object-lock")
            .await
            .map(|document| document.child_text("ObjectLockEnabled") == "Enabled"),
        is_encrypted: read_subresource(request, bucket, "encryption")
            .await
            .map(|document| document.children_named("Rule").any(has_default)),
    }
}
