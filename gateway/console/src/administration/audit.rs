//! Audit log page: searches this gateway's audit log.
//!
//! With `--audit-file`, it reads that file and its rotated predecessors, at most 16 MiB per request. With only a
//! webhook, syslog or a pipe, it reads the last 4 MiB of lines, which are kept in memory.

use cairn_gateway_core::audit::{AuditSubject, host_name};
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};
use serde_json::Value;

use super::{AUDIT_LOG, authorize_admin_action};
use crate::formatting::render_time;
use crate::language::{msg, t, tf, tn};
use crate::{ConsolePage, ConsoleRequest, console_url};

const PAGE_ROWS: usize = 100;

/// The text filters of the search form. Each has a query parameter, a label, and the log fields that it searches.
const TEXT_FILTERS: [(&str, &str, &[&str]); 5] = [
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

const ENTRY_KINDS: [(&str, &str); 5] = [
    ("", msg("API calls, logins and errors")),
    ("changes", msg("Changes")),
    ("denied", msg("Denied requests")),
    ("failed", msg("Errors")),
    ("all", msg("Everything")),
];

/// Builds the predicate on log entries from the query parameters.
fn build_entry_filter(request: &ConsoleRequest) -> impl Fn(&Value) -> bool + use<> {
    let texts =
        TEXT_FILTERS.map(|(name, _, fields)| (request.query_param_or_empty(name).trim().to_lowercase(), fields));
    let [kind, since, until] = ["kind", "since", "until"].map(|name| request.query_param_or_empty(name).to_owned());
    move |line| {
        let is_read = matches!(text_field(line, "method"), "GET" | "HEAD" | "OPTIONS" | "")
            || ["Get", "List"].iter().any(|verb| text_field(line, "operation").starts_with(verb));
        let has_failed = number_field(line, "status") >= 400 || line["error"].is_string();
        let matches_kind = match kind.as_str() {
            "all" => true,
            "changes" => !is_read && !has_failed,
            "denied" => line["status"] == 403,
            "failed" => has_failed,
            _ => has_failed || line["operation"] != "Console",
        };
        // RFC 3339 timestamps in UTC sort lexicographically.
        let time = text_field(line, "time");
        let is_in_range = time >= since.as_str() && (time <= until.as_str() || time.starts_with(&until));
        let matches_text = |(part, fields): &(String, &[&str])| {
            part.is_empty() || fields.iter().any(|field| text_field(line, field).to_lowercase().contains(part))
        };
        matches_kind && is_in_range && texts.iter().all(matches_text)
    }
}

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let pass = authorize_admin_action(request, AUDIT_LOG)?;
    let audit = &request.gateway.settings().audit;
    let title = t("Audit log").to_owned();
    let Some(has_files) = audit.has_files() else {
        let content = html! {
            h1 { (title) }
            div.empty { p { (t("This gateway has no audit log. To enable it, start the gateway with:")) } p { code { "--audit-file FILE" } } }
        };
        return Ok(ConsolePage { title, content });
    };
    let before = request
        .query_param_or_empty("before")
        .split_once('-')
        .and_then(|(file, offset)| file.parse().ok().zip(offset.parse().ok()));
    let results = request.gateway.query_audit_log(pass, before, PAGE_ROWS, build_entry_filter(request)).await.map_err(
        |error| {
            tracing::warn!(%error, "failed to read the audit log");
            Code::InternalError
        },
    )?;
    let search_params: Vec<_> = request
        .query
        .0
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| *name != "before")
        .collect();
    let content = html! {
        h1 { (title) }
        p.hint {
            (tf("Requests from all users to this gateway on {server}. Each gateway has its own log.", &[("server", &host_name())]))
            @if !has_files { " " (t("This gateway writes no audit file, so only the last 4 MiB of entries are available.")) }
        }
        form.card.controls role="search" {
            @for (name, label, _) in TEXT_FILTERS { label { (t(label)) input name=(name) value=(request.query_param_or_empty(name)) spellcheck="false"; } }
            @for (name, label) in [("since", t("From (UTC)")), ("until", t("To (UTC)"))] {
                label { (label) input type="datetime-local" name=(name) value=(request.query_param_or_empty(name)); }
            }
            label { (t("Type")) select name="kind" { @for (kind, label) in ENTRY_KINDS { option value=(kind) selected[kind == request.query_param_or_empty("kind")] { (t(label)) } } } }
            button.main { (t("Search")) }
        }
        p.hint role="status" {
            (tn("{count} match", "{count} matches", results.lines.len() as u64)) " · "
            (tn("{count} entry searched", "{count} entries searched", results.searched)) " · "
            (t("newest first"))
        }
        @if !results.lines.is_empty() { ol.card.log { @for line in &results.lines { (render_entry(line)) } } }
        @if let Some((file, offset)) = results.next {
            p.pages { a.button href=(console_url("audit", &[&search_params[..], &[("before", &format!("{file}-{offset}"))]].concat())) { (t("Search older entries")) } }
        }
    };
    Ok(ConsolePage { title, content })
}

fn render_entry(line: &Value) -> Markup {
    let caller = ["user", "arn", "access_key", "address"].iter().find_map(|field| line[*field].as_str());
    let subjects: Vec<_> = AuditSubject::ALL.iter().filter_map(|subject| line[subject.field_name()].as_str()).collect();
    html! {
        li { details {
            summary {
                span.hint { (render_time(text_field(line, "time"))) }
                span { (caller.unwrap_or_default()) }
                strong { (text_field(line, "operation")) }
                @if subjects.is_empty() { code { (text_field(line, "bucket")) @if let Some(key) = line["key"].as_str() { "/" (key) } } }
                @else { code { (subjects.join(" ")) } }
                @if let Some(error) = line["error"].as_str() { span.badge.bad { (error) } }
                @else if let Some(status) = line["status"].as_u64() { span.badge.bad[status >= 400] { (status) } }
            }
            pre { (format!("{line:#}")) }
        } }
    }
}

fn number_field(entry: &Value, name: &str) -> u64 {
    entry[name].as_u64().unwrap_or(0)
}

fn text_field<'a>(entry: &'a Value, name: &str) -> &'a str {
    entry[name].as_str().unwrap_or_default()
}
