//! `cairn mirror`: a `sync` followed by removals, once or repeatedly.

use std::cell::RefCell;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Error, Result, bail, ensure};
use cairn_cli_common::confirm::{format_count, prompt_line, require_typed_yes_async};
use futures::{StreamExt, TryStreamExt, future};

use super::preview::{EntrySpool, RemovalPreview};
use super::sync::{FolderComparison, TargetOnlyPolicy};
use crate::arguments::MirrorArgs;
use crate::error::{StoreErrorResponse, StoreUnreachable};
use crate::listing::EntryPair;
use crate::output::escape_for_terminal;
use crate::session::ClientSession;
use crate::watch::{AbsenceTracker, MirroredEntries, MountTracker};

/// Maximum number of names that `--interactive` shows.
const MAX_PROMPT_NAMES: usize = 50;

pub async fn run(session: &ClientSession, args: MirrorArgs) -> Result<()> {
    ensure!(
        !args.sync.write_options.no_clobber,
        "mirror removes files, so it does not accept --no-clobber; use `cairn sync`, or --dry-run to change nothing"
    );
    let comparison = FolderComparison::for_copying(session, &args.sync).await?;
    let confirms_first = session.needs_confirmation() && !args.interactive;
    let confirmed_spool =
        if confirms_first { Some(Box::pin(confirm_removals_before_copying(&comparison, &args)).await?) } else { None };
    if args.watch {
        return mirror_continuously(session, &comparison, &args).await;
    }
    let Some(target_only) =
        comparison.copy_changed_and_spool_extras(&args.sync.folders, TargetOnlyPolicy::Remove, None).await?
    else {
        return Ok(());
    };
    if let Some(confirmed_spool) = confirmed_spool {
        return comparison.remove_unchanged_from_target(comparison.recheck_removable(&confirmed_spool)?).await;
    }
    if !args.interactive || session.options.dry_run {
        return comparison.remove_unchanged_from_target(comparison.removable_entries(&target_only)?).await;
    }
    let Some(confirmed_spool) = confirm_removals(session, &comparison, &target_only).await? else { return Ok(()) };
    comparison.remove_unchanged_from_target(comparison.recheck_removable(&confirmed_spool)?).await
}

/// Asks before the first copy if anything would be removed. Returns the entries that may be removed.
async fn confirm_removals_before_copying(comparison: &FolderComparison<'_>, args: &MirrorArgs) -> Result<EntrySpool> {
    let mut preview = RemovalPreview::new()?;
    let mut new_count = 0_u64;
    let mut common_count = 0_u64;
    let target_only = comparison.list_and_pair_entries(&args.sync.folders).await?.try_filter_map(|pair| {
        match pair {
            EntryPair::TargetOnly(entry) => {
                return future::ok(comparison.is_absent_if_source_is_local(&entry.name).then_some(entry));
            }
            EntryPair::SourceOnly(_) => new_count += 1,
            EntryPair::Both(..) => common_count += 1,
        }
        future::ok(None)
    });
    preview.add_entries(target_only.boxed_local()).await?;
    let (spool, totals) = preview.finish()?;
    if !totals.is_empty() {
        ensure!(
            new_count + common_count > 0 || args.watch,
            "{} is empty, so nothing was removed; to empty the target, use rm",
            comparison.source
        );
        let target = &comparison.target;
        let new_count = format_count(new_count, "object");
        let common_count = format_count(common_count, "object");
        require_typed_yes_async(format!(
            "This removes {totals} from {target}, adds {new_count}, and overwrites up to {common_count}."
        ))
        .await?;
    }
    Ok(spool)
}

/// Shows what would be removed, and returns exactly those entries if the user agrees.
async fn confirm_removals(
    session: &ClientSession,
    comparison: &FolderComparison<'_>,
    target_only: &EntrySpool,
) -> Result<Option<EntrySpool>> {
    let mut offered_spool = BufWriter::new(EntrySpool::create_temp_file()?);
    let mut entries = comparison.removable_entries(target_only)?;
    let mut count = 0;
    let mut prompt = String::new();
    while let Some(entry) = entries.try_next().await? {
        serde_json::to_writer(&mut offered_spool, &entry)?;
        count += 1;
        if count <= MAX_PROMPT_NAMES {
            prompt += &format!("  {}\n", escape_for_terminal(&comparison.target.join(&entry.name).to_string()));
        }
    }
    if count == 0 {
        return Ok(None);
    }
    let offered_spool = EntrySpool(offered_spool.into_inner()?);
    if count > MAX_PROMPT_NAMES {
        prompt += &format!("  and {} more; --dry-run lists them all\n", count - MAX_PROMPT_NAMES);
    }
    let kind = if comparison.target.as_remote().is_some() { "object" } else { "file" };
    prompt +=
        &format!("Remove {count} {kind}{} that the source does not have? [y/N] ", if count == 1 { "" } else { "s" });
    session.out.hide_progress();
    // Read on another thread, so that signals are handled.
    let reply = tokio::task::spawn_blocking(move || prompt_line(&prompt));
    let reply = reply.await?.context("nothing was removed, because the reply to --interactive cannot be read")?;
    ensure!(!reply.is_empty(), "nothing was removed, because --interactive got no reply on standard input");
    let is_confirmed = matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    if !is_confirmed {
        session.out.warn(&format!("nothing was removed from {}", comparison.target));
    }
    Ok(is_confirmed.then_some(offered_spool))
}

/// Mirrors until the future is dropped. Fails only at the start, for a mistake such as a wrong path or wrong keys.
async fn mirror_continuously(
    session: &ClientSession,
    comparison: &FolderComparison<'_>,
    args: &MirrorArgs,
) -> Result<()> {
    ensure!(!args.interval.is_zero(), "--interval must be longer than 0s");
    let out = &session.out;
    out.hide_progress();
    out.reset_for_next_pass();
    let mut watcher = MirrorWatcher {
        session,
        comparison,
        args,
        mirrored: RefCell::default(),
        absences: AbsenceTracker::default(),
        mounts: MountTracker::default(),
    };
    match async { comparison.list_and_pair_entries(&args.sync.folders).await?.try_next().await }.await {
        Err(error) if !is_transient(&error) => return Err(error),
        _ => {}
    }
    let mut was_failing = false;
    loop {
        out.reset_for_next_pass();
        watcher.mirrored.get_mut().begin_pass();
        watcher.absences.begin_pass();
        session.names.reset_foreign_name_flag();
        if let Err(error) = watcher.run_pass().await {
            out.print_error_and_set_status(&error);
        }
        if out.has_failed() {
            watcher.mirrored.get_mut().carry_over_previous_pass();
        }
        session.abort_uploads_and_warn_of_skips().await;
        match (std::mem::replace(&mut was_failing, out.has_failed()), out.has_failed()) {
            (false, true) => out.warn(&format!("still watching; trying again every {}", args.interval)),
            (true, false) => out.warn("mirroring works again"),
            _ => {}
        }
        tokio::time::sleep(*args.interval).await;
    }
}

fn is_transient(error: &Error) -> bool {
    let status = error.downcast_ref::<StoreErrorResponse>().map(|response| response.status);
    error.is::<StoreUnreachable>() || matches!(status, Some(408 | 429 | 500..))
}

struct MirrorWatcher<'a> {
    session: &'a ClientSession,
    comparison: &'a FolderComparison<'a>,
    args: &'a MirrorArgs,
    mirrored: RefCell<MirroredEntries>,
    absences: AbsenceTracker,
    mounts: MountTracker,
}

impl MirrorWatcher<'_> {
    /// Copies what has changed, and removes what has been absent for long enough. A pass that fails records no absence,
    /// so the wait starts again.
    async fn run_pass(&mut self) -> Result<()> {
        let comparison = self.comparison;
        let started_at = Instant::now();
        let delay = *self.args.remove_after;
        let mut unmounted = self.find_and_warn_unmounted()?;
        let target_only = comparison
            .copy_changed_and_spool_extras(&self.args.sync.folders, TargetOnlyPolicy::Remove, Some(&self.mirrored))
            .await?;
        unmounted.extend(self.find_and_warn_unmounted()?);
        let Some(target_only) = target_only else { return Ok(()) };
        let due = comparison.removable_entries(&target_only)?.try_filter(|entry| {
            let is_hidden = unmounted.iter().any(|folder| Path::new(&entry.name).starts_with(folder));
            future::ready(!is_hidden && self.absences.record_and_check_due(&entry.name, started_at, delay))
        });
        comparison.remove_unchanged_from_target(due.boxed_local()).await
    }

    /// Returns the folders of a local source that are no longer mounted.
    ///
    /// # Errors
    /// The source as a whole is no longer mounted.
    fn find_and_warn_unmounted(&mut self) -> Result<Vec<PathBuf>> {
        let mut folders = Vec::new();
        if self.comparison.source.as_remote().is_some() {
            return Ok(folders);
        }
        for (mount_point, folder) in self.mounts.refresh_and_find_unmounted(&self.comparison.source.local_path()) {
            let problem = format!("{} is no longer mounted", mount_point.display());
            if folder.as_os_str().is_empty() {
                bail!("{problem}, so nothing is copied or removed; mount it, or restart the command");
            }
            self.session
                .out
                .warn(&format!("{problem}, so its files are not removed; mount it, or restart the command"));
            folders.push(folder);
        }
        Ok(folders)
    }
}
