//! The text output of `verify` and `resync`.

use cairn_cli_common::terminal::printable;
use cairn_gateway_admin_types::replication::ReplicaDifference;

use super::report::BucketReport;
use super::status::count;

pub(super) fn difference(
    bucket: &str,
    ReplicaDifference { kind, key, version, detail, .. }: &ReplicaDifference,
) -> String {
    let version = version.as_ref().map(|version| format!(" ({version})")).unwrap_or_default();
    printable(&format!("{kind:<8} {bucket}/{key}{version}: {detail}")) + "\n"
}

pub(super) fn summary(report: &BucketReport) -> String {
    let BucketReport { missing, changed, extra, newer, in_flight, .. } = report;
    let mut text = format!("{}: {} compared, ", report.name(), count(report.compared, "version"));
    text += &match report.total() {
        0 => "no differences\n".to_owned(),
        _ => format!("{missing} missing, {changed} changed, {extra} extra, {newer} newer\n"),
    };
    if *in_flight > 0 {
        text += &format!("  Not counted: {} made during the comparison.\n", count(*in_flight, "change"));
    }
    text.extend(report.notes.iter().map(|note| format!("  {}\n", printable(note))));
    text
}

pub(super) fn advice(report: &BucketReport, flags: &str) -> String {
    let (bucket, versions) = (&report.bucket, count(report.to_send, "version"));
    let send = (report.to_send > 0)
        .then(|| format!("  To send {versions}, run `cairn replication resync {bucket}{flags}`.\n"));
    send.unwrap_or_default() + &ahead(report, false, flags)
}

pub(super) fn plan(report: &BucketReport, overwrite: bool, flags: &str) -> String {
    format!("  To send: {}.\n{}", count(report.to_send, "version"), ahead(report, overwrite, flags))
}

pub(super) fn queued(report: &BucketReport) -> String {
    format!("{}: queued {}\n", report.name(), count(report.queued, "version"))
}

/// Describes what becomes of the changes that only the target has.
fn ahead(report: &BucketReport, overwrite: bool, flags: &str) -> String {
    let (bucket, changes) = (&report.bucket, count(report.to_overwrite, "change"));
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
