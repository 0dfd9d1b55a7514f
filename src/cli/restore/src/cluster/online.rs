//! `cairn restore --chunks`: stores the chunks of a running cluster that was formed with `--metadata-only`.
//!
//! The root group records the unfinished restore. Meanwhile the cluster is degraded and refuses backups, and the
//! repository holds the backup. The record is removed only after a check of all chunks has found each one complete or
//! has queued it for repair, which keeps the cluster degraded in turn. The hold is released after that.

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_backup::contents::BackupDamage;
use cairn_cli_backup::repository::Repository;
use cairn_cli_common::confirm::{format_count, format_count_as, needs_confirmation, require_typed_yes_async};
use cairn_cli_common::{errln, json::print_json_or_text, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::HealthReport;
use cairn_storage::types::StorageForm;
use serde_json::json;

use super::chunks::{ChunkRestoreTarget, ChunkRestoreTotals};
use super::{warn_if_hold_release_failed, warn_or_fail_on_losses};
use crate::api;
use crate::arguments::RestoreArgs;

pub async fn restore(repository: &Repository, arguments: &RestoreArgs) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let status = endpoint.call(routes::status()).await?;
    let backup = require_awaited_or_release_hold(arguments, &status).await?;
    ensure!(
        arguments.backup.is_some() || repository.list_backup_names().await?.contains(&backup),
        "the cluster awaits the chunks of backup {backup}, which is not in {repository}; to take them from there \
         anyway, name one of its backups with --backup"
    );
    let index = repository.read_index_or_newest(Some(arguments.backup.as_deref().unwrap_or(&backup))).await?;
    if index.name != backup {
        errln!("warning: the cluster keeps the objects of backup {backup}; only their data is taken from {repository}");
    }
    // The first step may have used another repository, other credentials or an older release.
    repository.hold_backup_or_warn(&index.name, &status.cluster).await?;
    let groups = api::require_metadata_groups(endpoint, &status)?;
    ensure!(
        arguments.redundancy.is_none_or(|form| form.to_string() == status.redundancy)
            && arguments.failures.is_none_or(|failures| failures == status.failures),
        "--chunks cannot change the cluster's redundancy ({}) or failures ({}); use `cairn config set`, or omit \
         --redundancy and --failures and their variables",
        status.redundancy,
        status.failures
    );
    ensure_chunks_fit(&status, index.chunk_bytes, &endpoint.flags_for_suggested_command())?;

    let workers = arguments.worker_count(status.disks.len());
    let mut damage = BackupDamage::default();
    let ChunkRestoreTotals { complete, stored, bytes, needs_audit } = Box::pin(
        ChunkRestoreTarget::Remote(endpoint).restore_chunks(&groups, repository, &index, workers, &mut damage),
    )
    .await?;
    warn_or_fail_on_losses(repository, &index, &damage, arguments).await?;
    let lost = ChunkRestoreTarget::Remote(endpoint)
        .queue_repairs_and_end_restore(&groups, damage.is_empty() && !needs_audit, !damage.is_empty())
        .await?;
    warn_if_hold_release_failed(repository.release_holds(&status.cluster).await, &status.cluster);
    let report =
        json!({ "backup": backup, "chunks": complete, "restored": stored, "bytes": bytes, "lost_chunks": lost });
    print_json_or_text(endpoint, &report, || {
        outln!("Restored {} ({}) of backup {backup}.", format_count(stored, "chunk"), ByteSize(bytes));
        match lost {
            0 => outln!("No chunk is missing: {} on the disks.", format_count_as(complete, "is", "are")),
            lost => outln!("The restore is partial: it lacks {}.", format_count(lost, "chunk")),
        }
    });
    Ok(())
}

/// Ends the restore, even if the repository is gone. Deletes nothing, so `--damaged` can still supply the chunks.
pub async fn abandon(arguments: &RestoreArgs) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let status = endpoint.call(routes::status()).await?;
    let backup = require_awaited_or_release_hold(arguments, &status).await?;
    if needs_confirmation(arguments.objects.yes) {
        require_typed_yes_async(format!(
            "This ends the restore of backup {backup} for good. Missing chunks count as lost."
        ))
        .await?;
    }
    let groups = api::require_metadata_groups(endpoint, &status)?;
    let is_complete = false;
    let accepts_loss = true;
    let lost =
        ChunkRestoreTarget::Remote(endpoint).queue_repairs_and_end_restore(&groups, is_complete, accepts_loss).await?;
    print_json_or_text(endpoint, &json!({ "backup": backup, "lost_chunks": lost }), || {
        outln!("Abandoned the restore of backup {backup}, with {} missing.", format_count(lost, "chunk"));
        outln!(
            "`cairn fsck{}` names their objects. Delete those, or heal them with --damaged.",
            endpoint.flags_for_suggested_command()
        );
    });
    release_backup_hold_or_warn(arguments, &status).await;
    Ok(())
}

/// Lets the repository prune the backup that the cluster has awaited. A failure is only a warning.
async fn release_backup_hold_or_warn(arguments: &RestoreArgs, status: &HealthReport) {
    let release = async {
        Repository::open(&arguments.source, &arguments.repository).await?.release_holds(&status.cluster).await
    };
    warn_if_hold_release_failed(Box::pin(release).await, &status.cluster);
}

/// Returns the name of the backup that the cluster awaits. If there is none, releases the hold that an interrupted run
/// may have left, and fails.
async fn require_awaited_or_release_hold(arguments: &RestoreArgs, status: &HealthReport) -> Result<String> {
    let endpoint = &arguments.endpoint;
    let backup = endpoint.call(routes::backups()).await?.restoring;
    if backup.is_none() {
        release_backup_hold_or_warn(arguments, status).await;
    }
    backup.with_context(|| {
        format!(
            "the cluster at {} awaits no chunks: its restore has ended, or it was not formed with --metadata-only; to \
             put back lost chunks, use --damaged",
            endpoint.url
        )
    })
}

/// Refuses a cluster that evidently lacks some of its nodes, or its redundancy setting.
fn ensure_chunks_fit(status: &HealthReport, chunk_bytes: u64, flags: &str) -> Result<()> {
    let advice = format!("add nodes, or change the scheme with `cairn config set redundancy SCHEME{flags}`");
    let redundancy = &status.redundancy;
    ensure!(
        *redundancy == status.redundancy_in_effect,
        "the cluster has too few disks for {redundancy} so far; {advice}"
    );
    // While too few disks are up for the scheme, chunks are stored as copies.
    let up = || status.disks.iter().filter(|disk| disk.up);
    let (stored, data) = match redundancy.parse() {
        Ok(StorageForm::Shards(scheme)) if up().count() >= scheme.width() => {
            (scheme.width() as u64, scheme.data_shards() as u64)
        }
        _ => (status.copies, 1),
    };
    // Objects may have been deleted to make the rest fit.
    let needed = chunk_bytes.min(status.space.logical_bytes.unwrap_or(u64::MAX)).saturating_mul(stored) / data;
    let capacity = up().map(|disk| disk.capacity.unwrap_or(u64::MAX)).fold(0, u64::saturating_add);
    let needed = ByteSize(needed);
    let capacity = ByteSize(capacity);
    ensure!(
        needed <= capacity || up().count() == status.disks.len(),
        "the chunks need {needed} on the disks that are up, which hold {capacity}; start the other nodes, or {advice}"
    );
    ensure!(needed <= capacity, "the chunks need {needed} as {redundancy}, and the disks hold {capacity}; {advice}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use cairn_gateway_admin_types::status::ReportedDisk;

    use super::*;

    #[test]
    fn the_disks_must_hold_the_remaining_objects_with_their_redundancy() {
        let fits = |redundancy: &str, up, chunk_bytes, logical_bytes| {
            let disks =
                (0..6).map(|at| ReportedDisk { capacity: Some(100), up: at < up, ..ReportedDisk::default() }).collect();
            let redundancy = redundancy.to_owned();
            let redundancy_in_effect = redundancy.clone();
            let mut status =
                HealthReport { copies: 3, redundancy, redundancy_in_effect, disks, ..HealthReport::default() };
            status.space.logical_bytes = logical_bytes;
            ensure_chunks_fit(&status, chunk_bytes, "").is_ok()
        };
        assert!(fits("4+2", 6, 400, None) && !fits("4+2", 6, 401, None));
        assert!(fits("copies", 6, 400, Some(200)) && !fits("copies", 6, 400, Some(201)));
        assert!(fits("4+2", 4, 133, None) && !fits("4+2", 4, 134, None));
    }
}
