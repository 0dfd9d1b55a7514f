//! Brings one site's objects to the other, and checks the result.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::outln;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_gateway_admin_types::replication::ComparisonStep;
use cairn_gateway_admin_types::routes;

use super::apply::SiteSyncOutcome;
use super::site::SiteConnection;
use crate::replication::resync;
use crate::replication::status::count_with_noun;
use crate::replication::verify::ReplicationScope;

/// Delays before a probe is repeated, in milliseconds. The target's other gateways may not know a new user yet.
const PROBE_DELAYS_MS: [u64; 3] = [200, 800, 2_000];

/// Checks that the sender's gateway reaches a bucket at `target` with its own URL, certificates and key.
pub(super) async fn probe_target_with_retries(sender: &SiteConnection, target: &str, bucket: &str) -> Result<()> {
    let step = ComparisonStep { target: target.to_owned(), destination: bucket.to_owned(), cursor: None };
    let attempt = || sender.endpoint.call(routes::verify_replication(bucket, &step).with_flag("dry-run", true));
    for delay in PROBE_DELAYS_MS {
        if attempt().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(delay)).await;
    }
    attempt().await.map(drop).with_context(|| {
        format!(
            "the settings were copied, but objects cannot be replicated; check the URL and the key of the target \
             {target}"
        )
    })
}

/// Sends `target` every version that `sender` has in `buckets`, and compares them. Returns a description of the
/// versions that `target` still lacks, if there are any.
pub(super) async fn resync_and_describe_shortfall(
    outcome: &mut SiteSyncOutcome,
    sender: &SiteConnection,
    target: &str,
    buckets: &BTreeSet<String>,
) -> Result<Option<String>> {
    // A bucket's other rules may be held, and must not stop a failover.
    let scope = ReplicationScope {
        buckets: buckets.iter().cloned().collect(),
        target: Some(target.to_owned()),
        same_name: true,
    };
    // The text of a resync would advise overwriting what only the target has. Here those are the clients' last writes.
    let mut quiet_endpoint = sender.endpoint.clone();
    let is_json = std::mem::replace(&mut quiet_endpoint.json, true);
    if !is_json {
        outln!("Sending to {target} what it lacks.");
    }
    let report = resync::resync(&quiet_endpoint, &scope, resync::ResyncOptions::default()).await;
    let report =
        report.with_context(|| format!("failed to bring the objects to {target}; the command can be repeated"))?;
    for bucket in report.buckets.iter().filter(|_| !is_json) {
        let compared = count_with_noun(bucket.compared, "version");
        let behind = bucket.missing + bucket.changed;
        let ahead = bucket.extra + bucket.newer;
        outln!(
            "{}: {compared} compared, {behind} missing or changed at the target, {ahead} extra or newer",
            bucket.name()
        );
        for note in &bucket.notes {
            outln!("  {}", escape_for_terminal(note));
        }
    }
    let lacking = report.missing_or_changed_count();
    let url = &sender.endpoint.url;
    outcome.objects.push(report);
    Ok((lacking > 0).then(|| {
        format!(
            "{target} still lacks {}, which `cairn replication verify` at {url} lists",
            count_with_noun(lacking, "version")
        )
    }))
}
