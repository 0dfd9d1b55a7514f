//! Keeps `cairn replication resync --overwrite-target` from reverting the writes of the site that serves the clients.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::Endpoint;

use super::OtherSite;
use super::rules::Role;
use super::site::Site;
use crate::replication::verify::Scope;

/// Fails if a selected target is the other site of a pair and may have the newer data, or if that cannot be checked.
pub async fn check_overwrite(endpoint: &Endpoint, scope: &Scope, options: &OtherSite) -> Result<()> {
    let (own, mut standbys) = (Site::open(endpoint).await?, BTreeSet::new());
    for queue in scope.state(endpoint).await?.buckets {
        let (bucket, target) = (&queue.bucket, &queue.target);
        let role = own.state.role(bucket, target);
        ensure!(role != Some(Role::Standby), "this site is the standby for {bucket}, so it may not overwrite {target}");
        ensure!(
            !own.state.is_restored(bucket, target),
            "this site was restored, so {target} has newer data; fail over and back there"
        );
        standbys.extend((role == Some(Role::Primary)).then_some(queue.target));
    }
    for target in standbys {
        let other = own
            .open_target(&target, options)
            .await
            .with_context(|| format!("cannot check whether {target} has taken over"))?;
        ensure!(
            other.state.failed_over_bucket().is_none(),
            "{target} has taken over, so its writes are the newer ones; run `cairn replication failback` there"
        );
    }
    Ok(())
}
