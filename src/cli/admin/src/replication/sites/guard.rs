//! Keeps `cairn replication resync --overwrite-target` from reverting the writes of the site that serves the clients.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::AdminEndpoint;

use super::OtherSiteArgs;
use super::rules::SiteRole;
use super::site::SiteConnection;
use crate::replication::verify::ReplicationScope;

/// Fails if a selected target is the other site of a pair and may have the newer data, or if that cannot be checked.
pub async fn refuse_overwriting_newer_site(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    options: &OtherSiteArgs,
) -> Result<()> {
    let local = SiteConnection::connect_and_read_state(endpoint).await?;
    let mut standbys = BTreeSet::new();
    for queue in scope.fetch_state(endpoint).await?.buckets {
        let bucket = &queue.bucket;
        let target = &queue.target;
        let role = local.state.role(bucket, target);
        ensure!(
            role != Some(SiteRole::Standby),
            "this site is the standby for {bucket}, so it may not overwrite {target}"
        );
        ensure!(
            !local.state.is_primary_from_other_cluster(bucket, target),
            "this site was restored, so {target} has newer data; run `cairn replication failover` and then `failback` \
             there"
        );
        standbys.extend((role == Some(SiteRole::Primary)).then_some(queue.target));
    }
    for target in standbys {
        let remote = local
            .connect_to_target(&target, options)
            .await
            .with_context(|| format!("cannot check whether {target} has taken over"))?;
        ensure!(
            remote.state.failed_over_bucket().is_none(),
            "{target} has taken over, so its writes are the newer ones; run `cairn replication failback` there"
        );
    }
    Ok(())
}
