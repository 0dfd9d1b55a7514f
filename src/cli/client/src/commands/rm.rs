//! `cairn rm`: checks every path, asks on a terminal, removes the objects, and prints the undo.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use cairn_cli_client_arguments::Rm;
use cairn_cli_common::confirm::{confirm_async, count};
use futures::{StreamExt, TryStreamExt, future, stream};

use super::preview::Preview;
use super::recovery::{Attempt, Protection, undo_command};
use super::remove::{Guard, remove_all};
use crate::entry::Entry;
use crate::error::Missing;
use crate::filter::{Filter, Glob, is_within};
use crate::listing::{Entries, Query, Selection, Shape, select, unless_empty};
use crate::output::date;
use crate::place::Place;
use crate::s3::{Listed, Object};
use crate::session::Session;

/// Maximum number of paths that the question names.
const MAX_NAMED: usize = 5;

/// A resolved path argument.
struct Target {
    /// The argument, with a trailing slash if it is a folder.
    path: Object,
    /// The folder that the entries' names are relative to.
    folder: Object,
    shape: Shape,
}

struct Removal<'a> {
    session: &'a Session,
    args: &'a Rm,
    query: Query,
    now: SystemTime,
    /// By store and bucket.
    protections: HashMap<String, Protection>,
    attempts: Vec<Attempt>,
}

pub async fn run(session: &Session, args: Rm) -> Result<()> {
    let allowed = args.force || session.options.dry_run;
    ensure!(
        allowed || !args.which.versions,
        "--versions removes versions permanently; preview with --dry-run, then pass --force"
    );
    let listed = if args.version_id.is_some() { Listed::Versions } else { Listed::from(&args.which) };
    let (filter, version) = (Filter::new(&args.patterns)?, args.version_id.clone());
    let query = Query { deep: args.recursive, listed, filter, version, ..Query::default() };
    let mut objects = Vec::new();
    for path in &args.paths {
        let object = session.remote(path).await?;
        let all = (args.recursive && object.key.is_empty())
            || (!session.options.no_glob && takes_any_name(&object.key, args.recursive));
        ensure!(
            allowed || !all || args.which.incomplete,
            "not removing {path}, which is a whole bucket; preview with --dry-run, then pass --force"
        );
        objects.push(object);
    }
    let (protections, attempts) = (HashMap::new(), Vec::new());
    let mut removal = Removal { session, args: &args, query, now: SystemTime::now(), protections, attempts };
    if session.must_ask() {
        Box::pin(removal.ask_and_remove(&objects)).await?;
    } else {
        Box::pin(removal.check_and_remove(&objects)).await?;
    }
    if !session.out.has_failed() {
        removal.attempts.into_iter().for_each(Attempt::finish);
    }
    Ok(())
}

impl<'a> Removal<'a> {
    /// Resolves a path. A path that does not exist has nothing to remove, so it does not stop the others.
    async fn select(&self, path: &Object) -> Result<Option<(Target, Entries<'a>)>> {
        let (args, now) = (self.args, self.now);
        match select(self.session, &Place::Remote(path.clone()), &self.query).await {
            Ok(Selection { folder, shape, entries }) => {
                let folder = path.with_key(folder.path());
                let path = if shape == Shape::Folder { folder.clone() } else { path.clone() };
                let entries = entries.try_filter(move |entry| future::ready(is_within(&args.bounds, entry, now)));
                Ok(Some((Target { path, folder, shape }, entries.boxed_local())))
            }
            Err(error) if error.is::<Missing>() => {
                if args.force {
                    self.report_no_match(path);
                } else {
                    self.session.out.fail(&error);
                }
                Ok(None)
            }
            Err(error) if args.paths.len() > 1 => Err(error.context("stopped without removing the remaining paths")),
            Err(error) => Err(error),
        }
    }

    fn report_no_match(&self, path: &Object) {
        self.session.out.report_no_match(&format!("nothing matches at {path}, so nothing was removed there"));
    }

    /// Removes entries as they are listed, which needs no temporary file.
    async fn check_and_remove(&mut self, paths: &[Object]) -> Result<()> {
        let mut checked = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            // The loop below resolves the first path before any change.
            if index == 0 || self.select(path).await?.is_some() {
                checked.push(path);
            }
        }
        for path in checked {
            if let Some((target, entries)) = self.select(path).await? {
                self.remove(&target, entries).await?;
            }
        }
        Ok(())
    }

    /// Lists everything first, and removes only the entries that the question has counted.
    async fn ask_and_remove(&mut self, paths: &[Object]) -> Result<()> {
        let (mut preview, mut targets, mut seen) = (Preview::new()?, Vec::new(), HashSet::new());
        for path in paths {
            let Some((target, entries)) = self.select(path).await? else { continue };
            let Some(entries) = unless_empty(entries).await? else {
                self.report_no_match(path);
                continue;
            };
            // Paths may overlap, and each entry must be counted and removed once.
            let id = |entry: &Entry| blake3::hash(format!("{:?}{}", entry.id, entry.object(&target.folder)).as_bytes());
            let entries = entries.try_filter(|entry| future::ready(paths.len() == 1 || seen.insert(id(entry))));
            let len = preview.add(entries.boxed_local()).await?;
            targets.extend((len > 0).then_some((target, len)));
        }
        let (spool, totals) = preview.finish()?;
        if targets.iter().any(|(target, _)| target.shape != Shape::One || self.args.which.versions) {
            let mut outlooks = BTreeSet::new();
            for (target, _) in &targets {
                outlooks.insert(match self.query.listed {
                    Listed::Objects => self.protection(target).await.describe(),
                    Listed::Versions | Listed::Uploads => "They are removed permanently.",
                });
            }
            let outlook =
                outlooks.pop_first().filter(|_| outlooks.is_empty()).unwrap_or(Protection::Unknown.describe());
            let names = match targets.len() {
                ..=MAX_NAMED => {
                    targets.iter().map(|(target, _)| target.path.to_string()).collect::<Vec<_>>().join(", ")
                }
                many => count(many as u64, "path"),
            };
            confirm_async(format!("This removes {totals} from {names}. {outlook}")).await?;
            // Their times are from before the question.
            self.protections.clear();
        }
        let mut entries = spool.entries()?;
        for (target, len) in targets {
            self.remove(&target, entries.by_ref().take(len).boxed_local()).await?;
        }
        Ok(())
    }

    async fn protection(&mut self, target: &Target) -> Protection {
        let bucket = target.folder.with_key("").to_string();
        if let Some(known) = self.protections.get(&bucket) {
            return *known;
        }
        let protection = Protection::of(&target.folder).await;
        self.protections.insert(bucket, protection);
        protection
    }

    async fn remove(&mut self, target: &Target, mut entries: Entries<'_>) -> Result<()> {
        let Some(first) = entries.try_next().await? else {
            self.report_no_match(&target.path);
            return Ok(());
        };
        let (session, bounds) = (self.session, &self.args.bounds);
        let is_filtered = bounds.older_than.is_some() || bounds.larger.or(bounds.smaller).is_some();
        let guard = if is_filtered { Guard::Unchanged } else { Guard::None };
        let promises_undo = self.query.listed == Listed::Objects && (session.out.shows_notes() || session.must_ask());
        if promises_undo && let Some(undo) = self.prepare_undo(target, &first).await {
            session.out.note(&undo);
        }
        let entries = stream::iter([Ok(first)]).chain(entries).boxed_local();
        Box::pin(remove_all(session, &target.folder, entries, guard, "remove")).await
    }

    /// Returns the line that tells how to restore the target. Waits for the [next second](super::recovery::NextSecond)
    /// if that line depends on it.
    async fn prepare_undo(&mut self, target: &Target, first: &Entry) -> Option<String> {
        let (protection, is_one) = (self.protection(target).await, target.shape == Shape::One);
        let now = match protection {
            Protection::None | Protection::Unknown => return None,
            Protection::Snapshots | Protection::Versioning(None) => None,
            Protection::Versioning(_) if is_one => None,
            Protection::Versioning(Some(next)) | Protection::Window(next) => {
                if !is_one || first.modified >= next.time - Duration::from_secs(1) {
                    next.wait().await;
                }
                Some(next.time)
            }
        };
        let mut command = undo_command(self.session, &target.path);
        if !is_one && self.args.recursive {
            command += " -r";
        }
        if let Some(now) = now.filter(|_| !is_one) {
            let attempt = Attempt::begin(&target.path, now);
            let since = attempt.as_ref().map_or(now, |attempt| attempt.began);
            command += &format!(" --since {}", date(since));
            self.attempts.extend(attempt);
        }
        Some(match protection {
            Protection::Snapshots => format!("To restore the removed objects that snapshots hold: {command}"),
            _ if now.is_none() && !is_one => format!("To undo this and all earlier removals: {command}"),
            _ => format!("To undo: {command}"),
        })
    }
}

/// Returns whether `key` is a recursive glob that matches every object. Such a glob can be written in many ways, so it
/// is tested against a path that nobody would match on purpose.
fn takes_any_name(key: &str, recursive: bool) -> bool {
    let deep = recursive || key.contains('/') || key.contains("**");
    let unmeant = ("\u{1}".repeat(32) + "/").repeat(16);
    deep && key.contains('*') && Glob::new(key).is_ok_and(|glob| glob.covers(&unmeant))
}
