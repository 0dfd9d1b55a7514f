//! Confirmation of an import that deletes or overwrites.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::Result;
use cairn_cli_common::confirm::{format_count, require_typed_yes};

use super::ImportTotals;

/// Shows the totals of a dry run, and asks unless the import would destroy nothing.
pub(super) fn confirm_if_destructive(preview: &ImportTotals, target: &str, overwrite: bool) -> Result<()> {
    let has_changes = preview.dry_run_plan.as_ref().is_some_and(|planned| !planned.lines().is_empty());
    let failed = preview.failed.load(Relaxed);
    if preview.deleted.load(Relaxed) == 0 && failed == 0 && !(overwrite && has_changes) {
        return Ok(());
    }
    let total = |number: &AtomicU64, noun| format_count(number.load(Relaxed), noun);
    let mut warning = format!(
        "In {} at {target}, this deletes {}, copies {} and updates {}.",
        total(&preview.buckets, "bucket"),
        total(&preview.deleted, "object"),
        total(&preview.copied, "version"),
        total(&preview.updated, "version"),
    );
    if overwrite {
        warning += " It replaces newer objects, and the settings and identities that differ.";
    }
    if failed > 0 {
        warning += &format!(" The totals may be too low, because of {}.", format_count(failed, "error"));
    }
    require_typed_yes(&(warning + " --dry-run lists the changes."))
}
