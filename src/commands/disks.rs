//! Offline commands on data directories: `cairn rebuild-index`, `cairn move-metadata`, `cairn recover` and `cairn restore`.

use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, require_typed_yes};
use cairn_cli_common::outln;
use cairn_cli_restore::{NewNodeSettings, OperatorKeys, RestoreArgs};
use cairn_storage::node::{
    MetadataMove, MetadataMoveKind, PlannedRecovery, PlannedSalvage, RecoveryPlan, SalvageReport,
};
use cairn_storage::types::{UnixMillis, now_ms};

use crate::arguments::MoveMetadataArgs;
use crate::secrets::{credentials, kms, master_key};
use crate::{directories, logging};

/// Runs `cairn restore`. A new cluster takes its secrets from the environment, as a server does.
///
/// # Errors
/// See [`cairn_cli_restore::restore_new_cluster`] and [`cairn_cli_restore::restore_online`].
pub async fn run_restore(arguments: RestoreArgs) -> Result<()> {
    let master_keys = master_key::MasterKeySource {
        file: arguments.master_key_file.clone(),
        command: arguments.master_key_command.clone(),
    };
    if arguments.objects.is_requested() {
        let kms = kms::KmsSettings { key_file: arguments.objects.kms_key_file.clone(), ..kms::KmsSettings::default() };
        let keys = OperatorKeys { master: master_keys.load().await?, kms: kms.load()? };
        return cairn_cli_restore::restore_objects(&arguments, keys).await;
    }
    if arguments.directories.is_empty() {
        return cairn_cli_restore::restore_online(&arguments).await;
    }
    logging::start_for_warnings();
    let node = NewNodeSettings {
        directories: directories::expand_ranges(&arguments.directories)?,
        master_keys: master_keys.load().await?,
        secret: credentials::cluster_secret_from_env()?,
        has_root_keys: credentials::root_keys_from_env()?.is_some(),
    };
    cairn_cli_restore::restore_new_cluster(&arguments, node).await
}

/// Rebuilds a disk's chunk index from its segments.
///
/// # Errors
/// The directory is in use, is not a Cairn data directory, or cannot be read or written.
pub fn rebuild_index(directory: &Path) -> Result<()> {
    let found = directories::find_data_directories(&[directory.to_owned()])?;
    let [directory] = &found[..] else { bail!("name one data directory, not a range") };
    let report = cairn_storage::node::rebuild_index(directory)?;
    outln!(
        "{}: {} ({} bytes in total) found in {}; {} skipped",
        directory.display(),
        format_count(report.records, "chunk"),
        report.bytes,
        format_count(report.segments, "segment file"),
        format_count(report.torn, "partly written record")
    );
    for segment in &report.unreadable_segments {
        outln!("segment {segment} cannot be read: its header is damaged, so its chunks are lost");
    }
    Ok(())
}

/// Moves the metadata of a stopped node's disks, or replaces their lost metadata directories after a confirmation.
///
/// # Errors
/// See [`MetadataMove::plan`] and [`MetadataMove::run`].
pub fn move_metadata(arguments: &MoveMetadataArgs) -> Result<()> {
    let directories = directories::find_data_directories(&arguments.directories)?;
    for directory in &directories {
        let identity = directory.join(cairn_storage::cluster::identity::IDENTITY_FILE);
        ensure!(
            !identity.metadata().is_ok_and(|file| file.uid() != rustix::process::geteuid().as_raw()),
            "{} belongs to another user, who could not read the moved files; run this command as that user",
            directory.display()
        );
    }
    let moves = MetadataMove::plan(&directories, &arguments.to, arguments.lost)?;
    for planned_move in &moves {
        let directory = planned_move.directory().display();
        match planned_move.kind() {
            MetadataMoveKind::Copy { bytes } => outln!("{directory}: {} to move", ByteSize(*bytes)),
            MetadataMoveKind::Adopt if planned_move.is_relink() => {
                outln!("{directory}: the link to its metadata directory is missing, but the directory was found")
            }
            MetadataMoveKind::Adopt => outln!("{directory}: nothing to copy"),
            MetadataMoveKind::Replace { why: reason } => outln!("{directory}: {reason}"),
        }
    }
    if moves.iter().any(|planned_move| matches!(planned_move.kind(), MetadataMoveKind::Replace { .. })) {
        outln!(
            "These metadata directories will never be used again. The disks keep their chunks, rebuild their indexes, and\n\
             get their metadata from the other voters. A group that is left without a majority needs `cairn recover`."
        );
        confirm_or_abort(arguments.yes)?;
    }
    if moves.iter().any(MetadataMove::is_relink) {
        outln!(
            "Continue only if that is the volume which the node last used. A restored copy would lose acknowledged writes."
        );
        confirm_or_abort(arguments.yes)?;
    }
    for planned_move in moves {
        let directory = planned_move.directory().display().to_string();
        let path = planned_move
            .run()
            .with_context(|| format!("the move of {directory} is unfinished, and can be repeated"))?;
        outln!("{directory}: its metadata directory is {}", path.display());
    }
    outln!("Done. Start the node, and run `cairn status`.");
    Ok(())
}

/// Recovers the metadata groups that have lost a majority of their voters, using the surviving replicas in
/// `directories`, or first salvages their damaged metadata. Shows the consequences and asks for confirmation first.
///
/// # Errors
/// A directory is in use or is not a Cairn data directory, the user declines, or recovery is unnecessary or unsafe.
pub async fn recover(directories: Vec<PathBuf>, yes: bool, accepts_data_loss: bool) -> Result<()> {
    logging::start_for_warnings();
    if let Some(salvage_plan) = PlannedSalvage::prepare_salvaged_copies(directories.clone()).await? {
        salvage_plan.reports().for_each(print_salvage_plan);
        confirm_or_abort(yes)?;
        for kept_path in salvage_plan.replace_originals()? {
            outln!("The damaged metadata is kept in {}.", kept_path.display());
        }
        outln!(
            "Done. Start the node with these directories, and run `cairn fsck --verify`. If `cairn status` then reports a\n\
             lost majority, follow its advice."
        );
        return Ok(());
    }
    let mut recovery = PlannedRecovery::plan_with_secret(directories, credentials::cluster_secret_from_env()?).await?;
    if accepts_data_loss {
        recovery.accept_data_loss();
    }
    print_recovery_plan(recovery.changes());
    for group in recovery.groups_behind_collection() {
        outln!(
            "Objects of group {group} that were deleted or overwritten after its last write may come back unreadable."
        );
    }
    if let Err(error) = recovery.reject_unaccepted_data_loss().map_err(Into::into).and_then(|()| confirm_or_abort(yes))
    {
        recovery.close_disks().await;
        return Err(error);
    }
    recovery.execute().await?;
    outln!(
        "Done. Start the node with these directories; empty directories and new nodes can then join it. Once it is up,\n\
         run `cairn fsck` to find the chunks that have no copy left and the objects that they belong to."
    );
    Ok(())
}

fn print_salvage_plan(salvage: &SalvageReport) {
    outln!("{} can be salvaged. The damage: {}", salvage.directory.display(), salvage.damage);
    for (file, offset) in &salvage.corrected {
        outln!("  Its checksum corrects the byte at offset {offset} of {}.", file.display());
    }
    match salvage.lost_records {
        0 => outln!("  No acknowledged write is lost."),
        lost => outln!(
            "  The last {lost} records cannot be read (one write is about eight records). What remains: {}.\n  \
             Later uploads are lost, and later deletes and changes are undone.\n  \
             An object that comes back is unreadable if its space was already freed; `cairn fsck` names those.",
            describe_last_write(salvage.last_write_ms, now_ms())
        ),
    }
}

fn print_recovery_plan(plan: &RecoveryPlan) {
    outln!("These metadata groups have lost a majority of their voters; each will continue with a single voter:");
    let mut may_lose_writes = false;
    for sole_voter in &plan.alone {
        may_lose_writes |= sole_voter.voters > 2
            && !plan.survivors.get(&sole_voter.group).is_some_and(|survivor| survivor.is_complete);
        outln!("  group {} on disk {}, of {} voters", sole_voter.group, sole_voter.disk, sole_voter.voters);
        if let Some(survivor) = plan.survivors.get(&sole_voter.group) {
            outln!("    {}: {}", survivor.path.display(), describe_last_write(survivor.last_write_ms, now_ms()));
        }
    }
    outln!(
        "Whatever a group stored after the time above is lost. Groups other than 0 write about once a minute even when\n\
         idle, so a time long before the failure means that this voter had fallen behind."
    );
    for damage in &plan.damaged {
        outln!("Not counted, because this metadata is unreadable (it is rebuilt afterwards): {damage}");
    }
    for group in &plan.unrecovered {
        outln!(
            "Group {group} has no majority and no replica in these directories. Afterwards `cairn status` says \
             where to recover it."
        );
    }
    for (group, node) in &plan.newer_elsewhere {
        outln!(
            "Group {group} has a more complete log on the node at {}. Start this node, then recover that one.",
            node.address
        );
    }
    let removes_members = !(plan.lost_nodes.is_empty() && plan.lost_disks.is_empty() && plan.left_out.is_empty());
    outln!("{}", if removes_members { "Permanently removed from the cluster:" } else { "All nodes and disks stay." });
    for (disk, node) in &plan.lost_disks {
        outln!("  disk {disk}, which is down on the node at {}", node.address);
    }
    for node in &plan.lost_nodes {
        outln!("  node {} at {}, with all its disks", node.id, node.address);
    }
    for sibling in &plan.left_out {
        outln!("  disk {}, last at {}", sibling.disk, sibling.path.display());
    }
    outln!("What this loses:");
    if may_lose_writes {
        outln!(
            "  - in groups that lost most of their voters, acknowledged writes that only the lost voters had received:\n    \
             usually those made just before the failure;"
        );
    } else {
        outln!(
            "  - no metadata: half of each group's voters survive, and the chosen one has every acknowledged write;"
        );
    }
    if removes_members {
        outln!(
            "  - chunks that have no copy and too few shards without the removed nodes and disks.\n\
             Never start the removed nodes or disks with their old data again: they would act as the same cluster."
        );
    }
}

fn describe_last_write(last_write_ms: Option<UnixMillis>, now_ms: UnixMillis) -> String {
    // RFC 3339 ends with the year 9999.
    let Some(seconds) = last_write_ms.map(|ms| ms / 1000).filter(|seconds| *seconds < 253_402_300_800) else {
        return "the time of its last write is unknown".to_owned();
    };
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds));
    let age = humantime::format_duration(Duration::from_secs((now_ms / 1000).saturating_sub(seconds)));
    format!("last write at {time}, {age} ago")
}

fn confirm_or_abort(yes: bool) -> Result<()> {
    if yes {
        return Ok(());
    }
    ensure!(std::io::stdin().is_terminal(), "cannot ask for confirmation without a terminal; pass --yes to proceed");
    require_typed_yes("")
}
