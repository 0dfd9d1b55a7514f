//! Backup and replication page: the last completed backup, and the backlog of each replicated bucket.

use cairn_gateway_admin_types::backup::{BackupsResponse, ReplicationReport};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::ReplicationQueue;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::format_rfc_3339;
use maud::{Markup, html};

use super::{SERVER_INFO, authorize_admin_action, render_breadcrumbs};
use crate::formatting::{format_duration, format_size, render_time};
use crate::language::{format_number, t, tf};
use crate::{ConsolePage, ConsoleRequest, console_url, frame};

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    authorize_admin_action(request, SERVER_INFO)?;
    let backup = request.call_api(routes::backups()).await;
    let replication = request.call_api(routes::replication()).await;
    let title = t("Backup and replication");
    let content = html! {
        (render_breadcrumbs(&console_url("cluster", &[]), t("Cluster"), title))
        h1 { (title) }
        section.card { h2 { (t("Backup")) } (backup.as_ref().map_or_else(frame::error_notice, render_backup_state)) }
        section.card { h2 { (t("Replication")) } (replication.as_ref().map_or_else(frame::error_notice, render_backlogs)) }
    };
    Ok(ConsolePage { title: title.to_owned(), content })
}

fn render_backup_state(backup: &BackupsResponse) -> Markup {
    html! {
        @if backup.running { p.notice.good { (t("A backup is running.")) } }
        @if let Some(partial) = &backup.last_partial {
            p.notice.bad {
                (t("The newest backup is partial:")) " " strong { (partial.name) } ", " (render_time(&partial.time)) ". "
                (tf("Missing chunks: {count}. To list the affected objects, run:", &[("count", &format_number(partial.lost_chunks))]))
                " " code { "cairn backup ls DEST --damaged --key-file FILE" }
            }
        }
        @if let Some(last) = &backup.last_completed {
            p { (t("Last completed backup:")) " " strong { (last.name) } ", " (render_time(&last.time)) }
        } @else {
            p.notice.caution { (t("No backup of this cluster has completed.")) }
        }
        p.hint.long { (t("Backups run from the command line, because their key stays outside the cluster:")) " " code { "cairn backup DEST --key-file FILE" } }
    }
}

fn render_backlogs(ReplicationReport { targets, buckets, complete }: &ReplicationReport) -> Markup {
    html! {
        @if !complete { p.notice.caution { (t("Some metadata groups did not respond, so buckets may be missing here.")) } }
        @if targets.is_empty() { p { (t("This server's settings name no replication target.")) } }
        @else { ul.plain { @for target in targets { li { strong { (target.name) } " " code { (target.endpoint) } } } } }
        @if buckets.is_empty() { p.hint { (t("No bucket is replicated. Add rules in a bucket's settings.")) } }
        @else { ul.entries { @for backlog in buckets { (render_backlog_row(backlog)) } } }
    }
}

fn render_backlog_row(backlog: &ReplicationQueue) -> Markup {
    let bucket = backlog.bucket.as_str();
    let entries = backlog.entries;
    let failed = backlog.failed;
    let bytes = format_size(backlog.bytes);
    let lag = format_duration(backlog.lag_ms / 1000);
    let skipped = backlog.skipped.map_or("?".to_owned(), format_number);
    html! {
        li {
            span {
                a href=(console_url("settings", &[("bucket", bucket), ("of", "replication")])) { (bucket) }
                " → " (backlog.target) "/" (backlog.destination)
            }
            span {
                @if entries > 0 { (tf("{count} waiting ({size}), {lag} behind", &[("count", &format_number(entries)), ("size", &bytes), ("lag", &lag)])) " " }
                @if failed > 0 { span.badge.bad { (tf("{count} failing", &[("count", &format_number(failed))])) } }
                @else if backlog.scanning { span.badge { (t("adding existing objects")) } }
                @else if backlog.is_up_to_date() { span.badge.good { (t("up to date")) } }
                @else if backlog.needs_resync { span.badge.bad { (t("needs a resync")) } }
            }
            span.hint {
                (tf("{queued} queued, {skipped} skipped, {failed} failed.", &[("queued", &format_number(entries)), ("skipped", &skipped), ("failed", &format_number(failed))])) " "
                @if let Some(at_ms) = backlog.verified_ms { (t("Last verified:")) " " (render_time(&format_rfc_3339(at_ms))) }
                @else { (t("Never verified.")) }
            }
            @if !backlog.reasons.is_empty() {
                span.hint lang="en" { strong { (backlog.reasons.join(", ")) } ". " (backlog.action.as_deref().unwrap_or_default()) }
            }
            @if let Some(error) = &backlog.last_error { span.hint lang="en" { (error) } }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_partial_backup_is_not_shown_as_completed() {
        let json = r#"{"running": false, "last_partial": {"name": "monday", "time": "", "lost_chunks": 3}}"#;
        let html = render_backup_state(&serde_json::from_str(json).unwrap()).into_string();
        for part in ["is partial", "monday", "Missing chunks: 3.", "No backup of this cluster has completed."] {
            assert!(html.contains(part), "{html}");
        }
    }

    #[test]
    fn a_bucket_is_up_to_date_only_without_backlog_and_scan() {
        for (entries, scanning, expected) in [(0, false, true), (1, false, false), (0, true, false)] {
            let row = render_backlog_row(&ReplicationQueue { entries, scanning, ..ReplicationQueue::default() })
                .into_string();
            assert_eq!(row.contains("up to date"), expected, "{row}");
        }
    }

    #[test]
    fn an_empty_queue_with_a_reason_shows_that_instead() {
        let reasons = vec!["rule disabled".to_owned()];
        let row = render_backlog_row(&ReplicationQueue { reasons, ..ReplicationQueue::default() }).into_string();
        assert!(row.contains("rule disabled") && !row.contains("up to date"), "{row}");
    }
}
