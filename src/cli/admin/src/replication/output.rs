//! The text output of `verify` and `resync`.

use cairn_cli_common::terminal::escape_for_terminal;
use cairn_gateway_admin_types::replication::ReplicaDifference;

use super::report::BucketComparison;
use super::status::count_with_noun;

pub(super) fn render_difference(
    bucket: &str,
    ReplicaDifference { kind, key, version, detail, .. }: &ReplicaDifference,
) -> String {
    let version = version.as_ref().map(|version| format!(" ({version})")).unwrap_or_default();
    escape_for_terminal(&format!("{kind:<8} {bucket}/{key}{version}: {detail}")) + "\n"
}

pub(super) fn render_summary(report: &BucketComparison) -> String {
    let BucketComparison { missing, changed, extra, newer, in_flight, .. } = report;
    let mut text = format!("{}: {} compared, ", report.name(), count_with_noun(report.compared, "version"));
    text += &match report.difference_count() {
        0 => "no differences\n".to_owned(),
        _ => format!("{missing} missing, {changed} changed, {extra} extra, {newer} newer\n"),
    };
    if *in_flight > 0 {
        text += &format!("  Not counted: {} made during the comparison.\n", count_with_noun(*in_flight, "change"));
    }
    text.extend(report.notes.iter().map(|note| format!("  {}\n", escape_for_terminal(note))));
    text
}

pub(super) fn render_advice(report: &BucketComparison, flags: &str) -> String {
    let bucket = &report.bucket;
    let versions = count_with_noun(report.to_send, "version");
    let send = (report.to_send > 0)
        .then(|| format!("  To send {versions}, run `cairn replication resync {bucket}{flags}`.\n"));
    send.unwrap_or_default() + &render_target_only_changes(report, false, flags)
}

pub(super) fn render_plan(report: &BucketComparison, overwrite: bool, flags: &str) -> String {
    format!(
        "  To send: {}.\n{}",
        count_with_noun(report.to_send, "version"),
        render_target_only_changes(report, overwrite, flags)
    )
}

pub(super) fn render_queued(report: &BucketComparison) -> String {
    format!("{}: queued {}\n", report.name(), count_with_noun(report.queued, "version"))
}

/// Describes what becomes of the changes that only the target has.
fn render_target_only_changes(report: &BucketComparison, overwrite: bool, flags: &str) -> String {
    let bucket = &report.bucket;
    let changes = count_with_noun(report.to_overwrite, "change");
    let effect = match report.versioned {
        true => "The target keeps replaced objects as noncurrent versions.",
        false => "This destroys data: the target does not report versioning, so it loses those objects for good.",
    };
    match (report.to_overwrite, overwrite) {
        (0, _) => String::new(),
        (_, true) => format!("  To overwrite at the target: {changes}. {effect}\n"),
        (_, false) => format!(
            "  A resync leaves {changes} at the target, which may have the only copy. Copy back what you need, then run\n  \
             `cairn replication resync {bucket} --overwrite-target{flags}`. {effect}\n"
        ),
    }
}
