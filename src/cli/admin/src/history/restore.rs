//! `cairn snapshot restore` and `cairn rewind`: repeat the server's bounded restore step until every key is done.

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{confirm, count, must_ask};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::{self, Action, RestoreStep, Restored};
use cairn_gateway_admin_types::routes;
use serde_json::{Value, json};

use super::api::Bucket;
use super::arguments::RestoreOptions;
use super::moment::{Moment, Point};
use super::output::Output;
use super::selection::Selection;
use super::target::Target;

#[derive(Default)]
struct Totals {
    restored: u64,
    bytes: u64,
    deleted: u64,
    failed: u64,
    /// The snapshot of the state before the first attempt.
    undo: Option<String>,
    /// The snapshot of the state before this attempt, if it is not the first.
    undo_attempt: Option<String>,
}

impl Totals {
    fn add(&mut self, step: &RestoreStep) {
        for change in &step.changes {
            if change.action == Action::Delete {
                self.deleted += 1;
            } else {
                self.restored += 1;
                self.bytes = self.bytes.saturating_add(change.size);
            }
        }
        self.undo_attempt.clone_from(&step.undo_attempt);
        self.failed += step.failures.len() as u64;
    }

    fn is_empty(&self) -> bool {
        self.restored + self.deleted + self.failed == 0
    }

    fn describe(&self, dry_run: bool) -> String {
        let [restored, deleted, failed] =
            if dry_run { ["to restore", "to delete", "would fail"] } else { ["restored", "deleted", "failed"] };
        let failures =
            if self.failed == 0 { String::new() } else { format!(", {} {failed}", count(self.failed, "key")) };
        let (objects, others) = (count(self.restored, "object"), count(self.deleted, "object"));
        format!("{objects} {restored} ({}), {others} {deleted}{failures}", ByteSize(self.bytes))
    }
}

struct Restore<'a> {
    bucket: Bucket<'a>,
    target: &'a Selection,
    to: Point,
    missing_only: bool,
    output: Output,
}

pub async fn run(endpoint: &Endpoint, target: &Target, to: &Moment, options: RestoreOptions) -> Result<()> {
    let bucket = Bucket { endpoint, name: &target.bucket };
    // Resolve once, so that the preview and the restore use the same second.
    let to = bucket.resolve(to).await?;
    let target = &Selection::resolve(bucket, target, &to, options.matching).await?;
    let mut restore =
        Restore { bucket, target, to, missing_only: options.matching.missing_only, output: Output::new(endpoint) };
    let (asks, skip_failed) = (must_ask(options.consent.yes), options.matching.skip_failed);
    let mut preview = Totals::default();
    if !options.dry_run && (asks || !skip_failed) {
        preview = restore.pass(RestoreOptions { dry_run: true, quiet: true, ..options }).await?;
    }
    if preview.failed > 0 && !skip_failed {
        let failed = count(preview.failed, "key");
        restore.output.result(&[], &restore.summary(&Totals { failed: preview.failed, ..Totals::default() }, false))?;
        bail!(
            "{failed} could not be returned to {}, so nothing was changed; to change the other keys, add --skip-failed ({})",
            restore.to,
            preview.describe(true)
        );
    }
    if asks && !options.dry_run {
        if preview.is_empty() {
            return restore.finish(&preview, false).await;
        }
        let undo = if options.no_undo { " No undo snapshot is taken." } else { "" };
        confirm(&format!("This returns {target} to {}: {}.{undo}", restore.to, preview.describe(true)))?;
    }
    let totals = restore.pass(options).await?;
    restore.finish(&totals, options.dry_run).await
}

impl Restore<'_> {
    /// Goes through all keys once, and prints the changes of each step.
    async fn pass(&mut self, options: RestoreOptions) -> Result<Totals> {
        let RestoreOptions { dry_run, no_undo, quiet, .. } = options;
        let mut request = history::Restore {
            to: self.to.encoded(),
            prefix: self.target.target.prefix.clone(),
            exact: self.target.exact,
            missing_only: self.missing_only,
            dry_run,
            no_undo,
            cursor: None,
        };
        // The first step is not retried: a second undo snapshot could already contain some of the changes.
        let mut step = self.bucket.endpoint.call(routes::restore(self.bucket.name, &request)).await?;
        let (mut totals, mut has_warned) = (Totals::default(), false);
        loop {
            totals.add(&step);
            if let (false, Some(warning)) = (has_warned, &step.warning) {
                self.output.note(warning);
                has_warned = true;
            }
            if let (None, Some(undo)) = (&totals.undo, step.undo) {
                // Print this early, so that the user has it even after an interruption.
                if !self.bucket.endpoint.json {
                    self.output.note(&format!("Saved the previous state as snapshot {undo}."));
                }
                totals.undo = Some(undo);
            }
            if !quiet {
                self.print_changes(&step.changes, dry_run)?;
            }
            self.output.failures(&step.failures)?;
            let Some(cursor) = step.cursor else { break };
            self.output.progress(totals.describe(dry_run));
            request.cursor = Some(cursor);
            let next = self.bucket.step(routes::restore(self.bucket.name, &request)).await;
            step = if dry_run { next? } else { next.with_context(|| self.incomplete(&totals))? };
        }
        self.output.end_progress();
        Ok(totals)
    }

    fn print_changes(&mut self, changes: &[Restored], dry_run: bool) -> Result<()> {
        let mark = if dry_run { "(dry run) " } else { "" };
        self.output.each(
            changes,
            |change| format!("{mark}{}: {}", change.action, change.key),
            |change| json!({ "action": change.action, "key": change.key, "size": change.size, "dry_run": dry_run }),
        )
    }

    /// Prints the summary, and fails if any key failed.
    async fn finish(&mut self, totals: &Totals, dry_run: bool) -> Result<()> {
        let (target, to) = (self.target, &self.to);
        // Not a failure: a restore that has removed a new folder may be repeated.
        if totals.is_empty() && self.bucket.matches_nothing(to, &target.target.prefix, target.exact).await {
            self.output.note(&format!("Nothing matches {target} at {to}; nothing was changed."));
            return self.output.result(&[], &self.summary(totals, dry_run));
        }
        let mut lines = vec![match (totals.is_empty(), dry_run) {
            (true, _) if self.missing_only => format!("{target} lacks no object of {to}; nothing was changed."),
            (true, _) => format!("{target} already matches {to}; nothing was changed."),
            (false, true) => format!("{}. This was a dry run; nothing was changed.", totals.describe(true)),
            (false, false) => format!("{}.", totals.describe(false)),
        }];
        if dry_run && !totals.is_empty() && matches!(to, Point::Time(_)) {
            lines.push(format!("To rewind to the same second: {}", self.command(to)));
        }
        lines.extend(totals.undo.clone().map(|undo| format!("To undo: {}", self.command(&Point::Snapshot(undo)))));
        lines.extend(totals.undo_attempt.clone().map(|undo| {
            format!(
                "That returns to before the first attempt. To undo only this one: {}",
                self.command(&Point::Snapshot(undo))
            )
        }));
        self.output.result(&lines, &self.summary(totals, dry_run))?;
        let outcome = if dry_run { "cannot" } else { "could not" };
        ensure!(totals.failed == 0, "{} {outcome} be returned to {to}", count(totals.failed, "key"));
        Ok(())
    }

    fn summary(&self, totals: &Totals, dry_run: bool) -> Value {
        let Selection { target, exact } = self.target;
        json!({
            "bucket": target.bucket, "prefix": target.prefix, "exact": exact, "to": self.to.to_string(),
            "dry_run": dry_run, "restored": totals.restored, "bytes": totals.bytes, "deleted": totals.deleted,
            "failed": totals.failed, "undo": totals.undo, "undo_attempt": totals.undo_attempt,
        })
    }

    /// Explains how to go on after a step has failed.
    fn incomplete(&self, totals: &Totals) -> String {
        let undo =
            totals.undo.clone().map(|undo| format!(", or undo it with `{}`", self.command(&Point::Snapshot(undo))));
        format!("the restore is incomplete; finish it with `{}`{}", self.command(&self.to), undo.unwrap_or_default())
    }

    /// Returns the command that returns the target to `point`.
    fn command(&self, point: &Point) -> String {
        let target = self.target.arguments();
        let only = if self.missing_only && *point == self.to { " --missing-only" } else { "" };
        let endpoint = self.bucket.endpoint.flags();
        match point {
            Point::Time(_) => format!("cairn rewind {target} --to {point}{only}{endpoint}"),
            _ => format!("cairn snapshot restore {target} {point}{only}{endpoint}"),
        }
    }
}
