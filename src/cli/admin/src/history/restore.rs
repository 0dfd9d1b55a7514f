//! `cairn snapshot restore` and `cairn rewind`: repeat the server's bounded restore step until every key is done.

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::{self, RestoreAction, RestoreStep, RestoredKey};
use cairn_gateway_admin_types::routes;
use serde_json::{Value, json};

use super::api::BucketHistoryClient;
use super::arguments::RewindOptions;
use super::moment::{MomentArgument, ResolvedMoment};
use super::output::HistoryOutput;
use super::selection::RewindSelection;
use super::target::HistoryTarget;

#[derive(Default)]
struct RewindTotals {
    restored: u64,
    bytes: u64,
    deleted: u64,
    failed: u64,
    /// The snapshot of the state before the first attempt.
    undo_snapshot: Option<String>,
    /// The snapshot of the state before this attempt, if it is not the first.
    attempt_undo_snapshot: Option<String>,
}

impl RewindTotals {
    fn add(&mut self, step: &RestoreStep) {
        for change in &step.changes {
            if change.action == RestoreAction::Delete {
                self.deleted += 1;
            } else {
                self.restored += 1;
                self.bytes = self.bytes.saturating_add(change.size);
            }
        }
        self.attempt_undo_snapshot.clone_from(&step.undo_attempt);
        self.failed += step.failures.len() as u64;
    }

    fn is_empty(&self) -> bool {
        self.restored + self.deleted + self.failed == 0
    }

    fn describe(&self, dry_run: bool) -> String {
        let [restored, deleted, failed] =
            if dry_run { ["to restore", "to delete", "would fail"] } else { ["restored", "deleted", "failed"] };
        let failures =
            if self.failed == 0 { String::new() } else { format!(", {} {failed}", format_count(self.failed, "key")) };
        let objects = format_count(self.restored, "object");
        let deleted_objects = format_count(self.deleted, "object");
        format!("{objects} {restored} ({}), {deleted_objects} {deleted}{failures}", ByteSize(self.bytes))
    }
}

struct RewindRun<'a> {
    bucket: BucketHistoryClient<'a>,
    target: &'a RewindSelection,
    to: ResolvedMoment,
    missing_only: bool,
    output: HistoryOutput,
}

pub async fn run(
    endpoint: &AdminEndpoint,
    target: &HistoryTarget,
    to: &MomentArgument,
    options: RewindOptions,
) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: &target.bucket };
    // Resolve once, so that the preview and the restore use the same second.
    let to = bucket.resolve_moment(to).await?;
    let target = &RewindSelection::resolve(bucket, target, &to, options.matching).await?;
    let mut restore = RewindRun {
        bucket,
        target,
        to,
        missing_only: options.matching.missing_only,
        output: HistoryOutput::new(endpoint),
    };
    let needs_confirmation = needs_confirmation(options.consent.yes);
    let skip_failed = options.matching.skip_failed;
    let mut preview = RewindTotals::default();
    if !options.dry_run && (needs_confirmation || !skip_failed) {
        preview = restore.rewind_or_preview_all_keys(RewindOptions { dry_run: true, quiet: true, ..options }).await?;
    }
    if preview.failed > 0 && !skip_failed {
        let failed = format_count(preview.failed, "key");
        restore.output.print_text_or_json(
            &[],
            &restore.json_summary(&RewindTotals { failed: preview.failed, ..RewindTotals::default() }, false),
        )?;
        bail!(
            "{failed} could not be returned to {}, so nothing was changed; to change the other keys, add --skip-failed ({})",
            restore.to,
            preview.describe(true)
        );
    }
    if needs_confirmation && !options.dry_run {
        if preview.is_empty() {
            return restore.print_outcome_or_fail(&preview, false).await;
        }
        let undo = if options.no_undo { " No undo snapshot is taken." } else { "" };
        require_typed_yes(&format!("This returns {target} to {}: {}.{undo}", restore.to, preview.describe(true)))?;
    }
    let totals = restore.rewind_or_preview_all_keys(options).await?;
    restore.print_outcome_or_fail(&totals, options.dry_run).await
}

impl RewindRun<'_> {
    /// Goes through all keys once, and prints the changes of each step.
    async fn rewind_or_preview_all_keys(&mut self, options: RewindOptions) -> Result<RewindTotals> {
        let RewindOptions { dry_run, no_undo, quiet, .. } = options;
        let mut request = history::HistoryRestoreRequest {
            to: self.to.to_api_string(),
            prefix: self.target.target.prefix.clone(),
            exact: self.target.exact,
            missing_only: self.missing_only,
            dry_run,
            no_undo,
            cursor: None,
        };
        // The first step is not retried: a second undo snapshot could already contain some of the changes.
        let mut step = self.bucket.endpoint.call(routes::restore(self.bucket.name, &request)).await?;
        let mut totals = RewindTotals::default();
        let mut has_warned = false;
        loop {
            totals.add(&step);
            if let (false, Some(warning)) = (has_warned, &step.warning) {
                self.output.print_to_stderr(warning);
                has_warned = true;
            }
            if let (None, Some(undo)) = (&totals.undo_snapshot, step.undo) {
                // Print this early, so that the user has it even after an interruption.
                if !self.bucket.endpoint.json {
                    self.output.print_to_stderr(&format!("Saved the previous state as snapshot {undo}."));
                }
                totals.undo_snapshot = Some(undo);
            }
            if !quiet {
                self.print_changes(&step.changes, dry_run)?;
            }
            self.output.print_failures(&step.failures)?;
            let Some(cursor) = step.cursor else { break };
            self.output.set_progress(totals.describe(dry_run));
            request.cursor = Some(cursor);
            let next = self.bucket.call_with_retries(routes::restore(self.bucket.name, &request)).await;
            step = if dry_run { next? } else { next.with_context(|| self.incomplete_advice(&totals))? };
        }
        self.output.end_progress();
        Ok(totals)
    }

    fn print_changes(&mut self, changes: &[RestoredKey], dry_run: bool) -> Result<()> {
        let line_prefix = if dry_run { "(dry run) " } else { "" };
        self.output.print_each(
            changes,
            |change| format!("{line_prefix}{}: {}", change.action, change.key),
            |change| json!({ "action": change.action, "key": change.key, "size": change.size, "dry_run": dry_run }),
        )
    }

    /// Prints the summary, and fails if any key failed.
    async fn print_outcome_or_fail(&mut self, totals: &RewindTotals, dry_run: bool) -> Result<()> {
        let target = self.target;
        let to = &self.to;
        // Not a failure: a restore that has removed a new folder may be repeated.
        if totals.is_empty() && self.bucket.query_matches_nothing(to, &target.target.prefix, target.exact).await {
            self.output.print_to_stderr(&format!("Nothing matches {target} at {to}; nothing was changed."));
            return self.output.print_text_or_json(&[], &self.json_summary(totals, dry_run));
        }
        let mut lines = vec![match (totals.is_empty(), dry_run) {
            (true, _) if self.missing_only => {
                format!("{target} still has every object that it had at {to}; nothing was changed.")
            }
            (true, _) => format!("{target} already matches {to}; nothing was changed."),
            (false, true) => format!("{}. This was a dry run; nothing was changed.", totals.describe(true)),
            (false, false) => format!("{}.", totals.describe(false)),
        }];
        if dry_run && !totals.is_empty() && matches!(to, ResolvedMoment::Time(_)) {
            lines.push(format!("To rewind to the same second: {}", self.command_line_for(to)));
        }
        lines.extend(
            totals
                .undo_snapshot
                .clone()
                .map(|undo| format!("To undo: {}", self.command_line_for(&ResolvedMoment::Snapshot(undo)))),
        );
        lines.extend(totals.attempt_undo_snapshot.clone().map(|undo| {
            format!(
                "That returns to before the first attempt. To undo only this one: {}",
                self.command_line_for(&ResolvedMoment::Snapshot(undo))
            )
        }));
        self.output.print_text_or_json(&lines, &self.json_summary(totals, dry_run))?;
        let outcome = if dry_run { "cannot" } else { "could not" };
        ensure!(totals.failed == 0, "{} {outcome} be returned to {to}", format_count(totals.failed, "key"));
        Ok(())
    }

    fn json_summary(&self, totals: &RewindTotals, dry_run: bool) -> Value {
        let RewindSelection { target, exact } = self.target;
        json!({
            "bucket": target.bucket, "prefix": target.prefix, "exact": exact, "to": self.to.to_string(),
            "dry_run": dry_run, "restored": totals.restored, "bytes": totals.bytes, "deleted": totals.deleted,
            "failed": totals.failed, "undo": totals.undo_snapshot, "undo_attempt": totals.attempt_undo_snapshot,
        })
    }

    /// Explains how to go on after a step has failed.
    fn incomplete_advice(&self, totals: &RewindTotals) -> String {
        let undo = totals
            .undo_snapshot
            .clone()
            .map(|undo| format!(", or undo it with `{}`", self.command_line_for(&ResolvedMoment::Snapshot(undo))));
        format!(
            "the restore is incomplete; finish it with `{}`{}",
            self.command_line_for(&self.to),
            undo.unwrap_or_default()
        )
    }

    /// Returns the command that returns the target to `point`.
    fn command_line_for(&self, point: &ResolvedMoment) -> String {
        let target = self.target.to_arguments();
        let missing_only_flag = if self.missing_only && *point == self.to { " --missing-only" } else { "" };
        let endpoint = self.bucket.endpoint.flags_for_suggested_command();
        match point {
            ResolvedMoment::Time(_) => format!("cairn rewind {target} --to {point}{missing_only_flag}{endpoint}"),
            _ => format!("cairn snapshot restore {target} {point}{missing_only_flag}{endpoint}"),
        }
    }
}
