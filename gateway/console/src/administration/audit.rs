//! Audit log page: searches this gateway's audit log.
//!
//! With `--audit-file`, it reads that file and its rotated predecessors, at most 16 MiB per request. With only a
//! webhook, syslog or a pipe, it reads the last 4 MiB of lines, which are kept in memory.

use cairn_gateway_core::audit::{Subject, server_name};
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};
use serde_json::Value;

use super::{AUDIT_LOG, admit};
use crate::formatting::time;
use crate::language::{msg, t, tf, tn};
use crate::{ConsoleRequest, Page, link};

const ROWS: usize = 100;

/// The text filters of the search form. Each has a query parameter, a label, and the log fields that it searches.
const FILTERS: [(&str, &str, &[&str]); 5] = [
    (
        "who",
        msg("User or access key"),
        &["user", "arn", "access_key", "target_user", "target_role", "target_access_key"],
    ),
    ("operation", msg("Operation"), &["operation"]),
    ("bucket", msg("Bucket"), &["bucket"]),
    ("key", msg("Object key"), &["key"]),
    ("from", msg("Address or request ID"), &["address", "request_id"]),
];

const KINDS: [(&str, &str); 5] = [
    ("", msg("API calls, logins and errors")),
    ("changes", msg("Changes")),
    ("denied", msg("Denied requests")),
    ("failed", msg("Errors")),
    ("all", msg("Everything")),
];

/// Builds the predicate on log entries from the query parameters.
fn filter(visit: &ConsoleRequest) -> impl Fn(&Value) -> bool + use<> {
    let texts = FILTERS.map(|(name, _, fields)| (visit.param(name).trim().to_lowercase(), fields));
    let [kind, since, until] = ["kind", "since", "until"].map(|name| visit.param(name).to_owned());
    move |line| {
        let is_read = matches!(text(line, "method"), "GET" | "HEAD" | "OPTIONS" | "")
            || ["Get", "List"].iter().any(|verb| text(line, "operation").starts_with(verb));
        let has_failed = number(line, "status") >= 400 || line["error"].is_string();
        let is_of_kind = match kind.as_str() {
            "all" => true,
            "changes" => !is_read && !has_failed,
            "denied" => line["status"] == 403,
            "failed" => has_failed,
            _ => has_failed || line["operation"] != "Console",
        };
        // RFC 3339 timestamps in UTC sort lexicographically.
        let time = text(line, "time");
        let is_in_time = time >= since.as_str() && (time <= until.as_str() || time.starts_with(&until));
        let has = |(part, fields): &(String, &[&str])| {
            part.is_empty() || fields.iter().any(|field| text(line, field).to_lowercase().contains(part))
        };
        is_of_kind && is_in_time && texts.iter().all(has)
    }
}

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (pass, audit, title) = (admit(visit, AUDIT_LOG)?, &visit.gateway.settings().audit, t("Audit log").to_owned());
    let Some(has_files) = audit.has_files() else {
        let content = html! {
            h1 { (title) }
            div.empty { p { (t("This gateway has no audit log. To enable it, start the gateway with:")) } p { code { "--audit-file FILE" } } }
        };
        return Ok(Page { title, content });
    };
    let before =
        visit.param("before").split_once('-').and_then(|(file, offset)| file.parse().ok().zip(offset.parse().ok()));
    let found = visit.gateway.query_audit_log(pass, before, ROWS, filter(visit)).await.map_err(|error| {
        tracing::warn!(%error, "failed to read the audit log");
        Code::InternalError
    })?;
    let kept: Vec<_> = visit
        .query
        .0
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| *name != "before")
        .collect();
    let content = html! {
        h1 { (title) }
        p.hint {
            (tf("Requests from all users to this gateway on {server}. Each gateway has its own log.", &[("server", &server_name())]))
            @if !has_files { " " (t("This gateway writes no audit file, so only the last 4 MiB of entries are available.")) }
        }
        form.card.controls role="search" {
            @for (name, label, _) in FILTERS { label { (t(label)) input name=(name) value=(visit.param(name)) spellcheck="false"; } }
            @for (name, label) in [("since", t("From (UTC)")), ("until", t("To (UTC)"))] {
                label { (label) input type="datetime-local" name=(name) value=(visit.param(name)); }
            }
            label { (t("Type")) select name="kind" { @for (kind, label) in KINDS { option value=(kind) selected[kind == visit.param("kind")] { (t(label)) } } } }
            button.main { (t("Search")) }
        }
        p.hint role="status" {
            (tn("{count} match", "{count} matches", found.lines.len() as u64)) " · "
            (tn("{count} entry searched", "{count} entries searched", found.searched)) " · "
            (t("newest first"))
        }
        @if !found.lines.is_empty() { ol.card.log { @for line in &found.lines { (row(line)) } } }
        @if let Some((file, offset)) = found.next {
            p.pages { a.button href=(link("audit", &[&kept[..], &[("before", &format!("{file}-{offset}"))]].concat())) { (t("Search older entries")) } }
        }
    };
    Ok(Page { title, content })
}

fn row(line: &Value) -> Markup {
    let who = ["user", "arn", "access_key", "address"].iter().find_map(|field| line[*field].as_str());
    let subjects: Vec<_> = Subject::ALL.iter().filter_map(|subject| line[subject.field()].as_str()).collect();
    html! {
        li { details {
            summary {
                span.hint { (time(text(line, "time"))) }
                span { (who.unwrap_or_default()) }
                strong { (text(line, "operation")) }
                @if subjects.is_empty() { code { (text(line, "bucket")) @if let Some(key) = line["key"].as_str() { "/" (key) } } }
                @else { code { (subjects.join(" ")) } }
                @if let Some(error) = line["error"].as_str() { span.badge.bad { (error) } }
                @else if let Some(status) = line["status"].as_u64() { span.badge.bad[status >= 400] { (status) } }
            }
            pre { (format!("{line:#}")) }
        } }
    }
}

fn number(one: &Value, name: &str) -> u64 {
    one[name].as_u64().unwrap_or(0)
}

fn text<'a>(one: &'a Value, name: &str) -> &'a str {
    one[name].as_str().unwrap_or_default()
}
