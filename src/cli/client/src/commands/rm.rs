//! `cairn rm`: checks every path, asks on a terminal, removes the objects, and prints the undo.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use cairn_cli_common::confirm::{format_count, require_typed_yes_async};
use futures::{StreamExt, TryStreamExt, future, stream};

use super::preview::RemovalPreview;
use super::recovery::{RemovalAttempt, RemovalProtection, undo_command_line};
use super::remove::{RemovalGuard, remove_and_report_entries};
use crate::arguments::RmArgs;
use crate::entry::ListedEntry;
use crate::error::NotFoundError;
use crate::filter::{NameFilter, PathGlob, is_within_bounds};
use crate::listing::{EntrySelection, EntryStream, SelectionQuery, SelectionShape, none_if_empty, select_entries};
use crate::output::format_time;
use crate::place::ClientPath;
use crate::s3::{ListKind, RemoteObject};
use crate::session::ClientSession;

/// Maximum number of paths that the question names.
const MAX_PROMPT_PATHS: usize = 5;

/// A resolved path argument.
struct RmTarget {
    /// The argument, with a trailing slash if it is a folder.
    path: RemoteObject,
    /// The folder that the entries' names are relative to.
    folder: RemoteObject,
    shape: SelectionShape,
}

struct RmRun<'a> {
    session: &'a ClientSession,
    args: &'a RmArgs,
    query: SelectionQuery,
    now: SystemTime,
    /// By store and bucket.
    protections: HashMap<String, RemovalProtection>,
    attempts: Vec<RemovalAttempt>,
}

pub async fn run(session: &ClientSession, args: RmArgs) -> Result<()> {
    let is_forced_or_dry_run = args.force || session.options.dry_run;
    ensure!(
        is_forced_or_dry_run || !args.listing_kind.versions,
        "--versions removes versions permanently; preview with --dry-run, then pass --force"
    );
    let list_kind = if args.version_id.is_some() { ListKind::Versions } else { ListKind::from(&args.listing_kind) };
    let filter = NameFilter::new(&args.patterns)?;
    let version = args.version_id.clone();
    let query = SelectionQuery { recursive: args.recursive, list_kind, filter, version, ..SelectionQuery::default() };
    let mut objects = Vec::new();
    for path in &args.paths {
        let object = session.resolve_remote(path).await?;
        let is_whole_bucket = (args.recursive && object.key.is_empty())
            || (!session.options.no_glob && glob_matches_everything(&object.key, args.recursive));
        ensure!(
            is_forced_or_dry_run || !is_whole_bucket || args.listing_kind.incomplete,
            "not removing {path}, which is a whole bucket; preview with --dry-run, then pass --force"
        );
        objects.push(object);
    }
    let protections = HashMap::new();
    let attempts = Vec::new();
    let mut removal = RmRun { session, args: &args, query, now: SystemTime::now(), protections, attempts };
    if session.needs_confirmation() {
        Box::pin(removal.confirm_and_remove(&objects)).await?;
    } else {
        Box::pin(removal.remove_without_confirmation(&objects)).await?;
    }
    if !session.out.has_failed() {
        removal.attempts.into_iter().for_each(RemovalAttempt::delete_record);
    }
    Ok(())
}

impl<'a> RmRun<'a> {
    /// Resolves a path. A path that does not exist has nothing to remove, so it does not stop the others.
    async fn select_entries_to_remove(&self, path: &RemoteObject) -> Result<Option<(RmTarget, EntryStream<'a>)>> {
        let args = self.args;
        let now = self.now;
        match select_entries(self.session, &ClientPath::Remote(path.clone()), &self.query).await {
            Ok(EntrySelection { folder, shape, entries }) => {
                let folder = path.with_key(folder.path());
                let path = if shape == SelectionShape::Folder { folder.clone() } else { path.clone() };
                let entries =
                    entries.try_filter(move |entry| future::ready(is_within_bounds(&args.bounds, entry, now)));
                Ok(Some((RmTarget { path, folder, shape }, entries.boxed_local())))
            }
            Err(error) if error.is::<NotFoundError>() => {
                if args.force {
                    self.report_no_match(path);
                } else {
                    self.session.out.print_error_and_set_status(&error);
                }
                Ok(None)
            }
            Err(error) if args.paths.len() > 1 => Err(error.context("stopped without removing the remaining paths")),
            Err(error) => Err(error),
        }
    }

    fn report_no_match(&self, path: &RemoteObject) {
        self.session.out.report_no_match(&format!("nothing matches at {path}, so nothing was removed there"));
    }

    /// Removes entries as they are listed, which needs no temporary file.
    async fn remove_without_confirmation(&mut self, paths: &[RemoteObject]) -> Result<()> {
        let mut existing_paths = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            // The loop below resolves the first path before any change.
            if index == 0 || self.select_entries_to_remove(path).await?.is_some() {
                existing_paths.push(path);
            }
        }
        for path in existing_paths {
            if let Some((target, entries)) = self.select_entries_to_remove(path).await? {
                self.remove_entries_with_undo_note(&target, entries).await?;
            }
        }
        Ok(())
    }

    /// Lists everything first, and removes only the entries that the question has counted.
    async fn confirm_and_remove(&mut self, paths: &[RemoteObject]) -> Result<()> {
        let mut preview = RemovalPreview::new()?;
        let mut targets = Vec::new();
        let mut seen = HashSet::new();
        for path in paths {
            let Some((target, entries)) = self.select_entries_to_remove(path).await? else { continue };
            let Some(entries) = none_if_empty(entries).await? else {
                self.report_no_match(path);
                continue;
            };
            // Paths may overlap, and each entry must be counted and removed once.
            let id = |entry: &ListedEntry| {
                blake3::hash(format!("{:?}{}", entry.id, entry.to_object_in(&target.folder)).as_bytes())
            };
            let entries = entries.try_filter(|entry| future::ready(paths.len() == 1 || seen.insert(id(entry))));
            let len = preview.add_entries(entries.boxed_local()).await?;
            targets.extend((len > 0).then_some((target, len)));
        }
        let (spool, totals) = preview.finish()?;
        if targets
            .iter()
            .any(|(target, _)| target.shape != SelectionShape::SingleObject || self.args.listing_kind.versions)
        {
            let mut undo_notes = BTreeSet::new();
            for (target, _) in &targets {
                undo_notes.insert(match self.query.list_kind {
                    ListKind::Objects => self.get_or_detect_protection(target).await.undo_advice(),
                    ListKind::Versions | ListKind::Uploads => "They are removed permanently.",
                });
            }
            let undo_note = undo_notes
                .pop_first()
                .filter(|_| undo_notes.is_empty())
                .unwrap_or(RemovalProtection::Unknown.undo_advice());
            let names = match targets.len() {
                ..=MAX_PROMPT_PATHS => {
                    targets.iter().map(|(target, _)| target.path.to_string()).collect::<Vec<_>>().join(", ")
                }
                path_count => format_count(path_count as u64, "path"),
            };
            require_typed_yes_async(format!("This removes {totals} from {names}. {undo_note}")).await?;
            // Their times are from before the question.
            self.protections.clear();
        }
        let mut entries = spool.stream_entries()?;
        for (target, len) in targets {
            self.remove_entries_with_undo_note(&target, entries.by_ref().take(len).boxed_local()).await?;
        }
        Ok(())
    }

    async fn get_or_detect_protection(&mut self, target: &RmTarget) -> RemovalProtection {
        let bucket = target.folder.with_key("").to_string();
        if let Some(cached) = self.protections.get(&bucket) {
            return *cached;
        }
        let protection = RemovalProtection::detect(&target.folder).await;
        self.protections.insert(bucket, protection);
        protection
    }

    async fn remove_entries_with_undo_note(&mut self, target: &RmTarget, mut entries: EntryStream<'_>) -> Result<()> {
        let Some(first) = entries.try_next().await? else {
            self.report_no_match(&target.path);
            return Ok(());
        };
        let session = self.session;
        let bounds = &self.args.bounds;
        let is_filtered = bounds.older_than.is_some() || bounds.larger.or(bounds.smaller).is_some();
        let guard = if is_filtered { RemovalGuard::OnlyIfUnchanged } else { RemovalGuard::None };
        let promises_undo =
            self.query.list_kind == ListKind::Objects && (session.out.shows_notes() || session.needs_confirmation());
        if promises_undo && let Some(undo) = self.record_attempt_and_build_undo_note(target, &first).await {
            session.out.add_exit_note(&undo);
        }
        let entries = stream::iter([Ok(first)]).chain(entries).boxed_local();
        Box::pin(remove_and_report_entries(session, &target.folder, entries, guard, "remove")).await
    }

    /// Returns the line that tells how to restore the target. Waits for the [next second](super::recovery::NextServerSecond)
    /// if that line depends on it.
    async fn record_attempt_and_build_undo_note(&mut self, target: &RmTarget, first: &ListedEntry) -> Option<String> {
        let protection = self.get_or_detect_protection(target).await;
        let is_single_object = target.shape == SelectionShape::SingleObject;
        let now = match protection {
            RemovalProtection::None | RemovalProtection::Unknown => return None,
            RemovalProtection::Snapshots | RemovalProtection::Versioning(None) => None,
            RemovalProtection::Versioning(_) if is_single_object => None,
            RemovalProtection::Versioning(Some(next)) | RemovalProtection::HistoryWindow(next) => {
                if !is_single_object || first.modified >= next.time - Duration::from_secs(1) {
                    next.wait().await;
                }
                Some(next.time)
            }
        };
        let mut command = undo_command_line(self.session, &target.path);
        if !is_single_object && self.args.recursive {
            command += " -r";
        }
        if let Some(now) = now.filter(|_| !is_single_object) {
            let attempt = RemovalAttempt::record_or_resume(&target.path, now);
            let since = attempt.as_ref().map_or(now, |attempt| attempt.started_at);
            command += &format!(" --since {}", format_time(since));
            self.attempts.extend(attempt);
        }
        Some(match protection {
            RemovalProtection::Snapshots => format!("To restore the removed objects that snapshots hold: {command}"),
            _ if now.is_none() && !is_single_object => format!("To undo this and all earlier removals: {command}"),
            _ => format!("To undo: {command}"),
        })
    }
}

/// Returns whether `key` is a recursive glob that matches every object. Such a glob can be written in many ways, so it
/// is tested against a path that nobody would match on purpose.
fn glob_matches_everything(key: &str, recursive: bool) -> bool {
    let is_deep = recursive || key.contains('/') || key.contains("**");
    let improbable_path = ("\u{1}".repeat(32) + "/").repeat(16);
    is_deep && key.contains('*') && PathGlob::new(key).is_ok_and(|glob| glob.matches_name_or_parent(&improbable_path))
}
