//! Backup and replication page: the last completed backup, and the backlog of each replicated bucket.

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};
use serde_json::Value;

use super::{SERVER_INFO, admit, crumbs, items, number, text};
use crate::formatting::{duration, size, time};
use crate::language::{grouped, t, tf};
use crate::{ConsoleRequest, Page, frame, link};

pub(super) async fn show(visit: &ConsoleRequest<'_>) -> Result<Page, S3Error> {
    admit(visit, SERVER_INFO)?;
    let backup = visit.admin(Call::get("", "backup")).await;
    let replication = visit.admin(Call::get("", "replication")).await;
    let title = t("Backup and replication");
    let content = html! {
        (crumbs(&link("cluster", &[]), t("Cluster"), title))
        h1 { (title) }
        section.card { h2 { (t("Backup")) } (backup.as_ref().map_or_else(frame::error_notice, backup_state)) }
        section.card { h2 { (t("Replication")) } (replication.as_ref().map_or_else(frame::error_notice, backlogs)) }
    };
    Ok(Page { title: title.to_owned(), content })
}

fn backup_state(backup: &Value) -> Markup {
    let last = &backup["last_completed"];
    html! {
        @if backup["running"] == true { p.notice.good { (t("A backup is running.")) } }
        @if last.is_object() {
            p { (t("Last completed backup:")) " " strong { (text(last, "name")) } ", " (time(text(last, "time"))) }
        } @else {
            p.notice.caution { (t("No backup of this cluster has completed.")) }
        }
        p.hint.long { (t("Backups run from the command line, because their key stays outside the cluster:")) " " code { "cairn backup DEST --key-file FILE" } }
    }
}

fn backlogs(replication: &Value) -> Markup {
    let (targets, buckets) = (items(&replication["targets"]), items(&replication["buckets"]));
    html! {
        @if replication["complete"] == false { p.notice.caution { (t("Some metadata groups did not respond, so buckets may be missing here.")) } }
        @if targets.is_empty() { p { (t("This server's settings name no replication target.")) } }
        @else { ul.plain { @for target in targets { li { strong { (text(target, "name")) } " " code { (text(target, "endpoint")) } } } } }
        @if buckets.is_empty() { p.hint { (t("No bucket is replicated. Add rules in a bucket's settings.")) } }
        @else { ul.entries { @for backlog in buckets { (backlog_row(backlog)) } } }
    }
}

fn backlog_row(backlog: &Value) -> Markup {
    let (bucket, entries, failed) = (text(backlog, "bucket"), number(backlog, "entries"), number(backlog, "failed"));
    let (bytes, lag) = (size(number(backlog, "bytes")), duration(number(backlog, "lag_ms") / 1000));
    html! {
        li {
            span {
                a href=(link("settings", &[("bucket", bucket), ("of", "replication")])) { (bucket) }
                " → " (text(backlog, "target")) "/" (text(backlog, "destination"))
            }
            span {
                @if entries > 0 { (tf("{count} waiting ({size}), {lag} behind", &[("count", &grouped(entries)), ("size", &bytes), ("lag", &lag)])) " " }
                @if failed > 0 { span.badge.bad { (tf("{count} failing", &[("count", &grouped(failed))])) } }
                @else if backlog["scanning"] == true { span.badge { (t("adding existing objects")) } }
                @else if entries == 0 { span.badge.good { (t("up to date")) } }
            }
            @if let Some(error) = backlog["last_error"].as_str() { span.hint lang="en" { (error) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bucket_is_up_to_date_only_without_backlog_and_scan() {
        for (entries, scanning, expected) in [(0, false, true), (1, false, false), (0, true, false)] {
            let row = backlog_row(&json!({ "bucket": "b", "entries": entries, "scanning": scanning })).into_string();
            assert_eq!(row.contains("up to date"), expected, "{row}");
        }
    }
}
