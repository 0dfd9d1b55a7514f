//! Lists what has changed in a bucket since a snapshot or a time, and offers to restore or fork that point.

use cairn_gateway_admin_types::history::{ChangeKind, KeyDifference, ObjectSummary};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::bucket_name::{history_view_name, parse_history_point};
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::history::HistoryPoint;
use maud::{Markup, html};

use super::activity;
use super::mode::RestoreMode;
use super::scope::RestoreScope;
use crate::form::{self, hidden_input};
use crate::formatting::{format_size, point_label};
use crate::language::{t, tf};
use crate::objects::render_bucket_tabs;
use crate::{ConsolePage, ConsoleRequest, console_url};

/// The number of changes per page.
const PAGE_ROWS: &str = "200";

pub(super) async fn render_changes_page(
    request: &ConsoleRequest,
    bucket: &str,
    point: &str,
) -> Result<ConsolePage, S3Error> {
    let title = tf("Changes since {point}", &[("point", &point_label(point))]);
    let Some(scope) = RestoreScope::resolve_unless_ambiguous(request, bucket, point).await? else {
        let content = html! {
            (render_bucket_tabs(bucket, "", "history"))
            h1 { (title) }
            p.notice.caution role="alert" { (t("This name is both an object and a folder. Choose one.")) }
            ul.plain { @for scope in RestoreScope::candidates_for_path(request.query_param_or_empty("prefix")) { li { a href=(scope.changes_url(bucket, point)) { (scope.label()) } } } }
        };
        return Ok(ConsolePage { title, content });
    };
    let chart = match parse_history_point(point) {
        Some(HistoryPoint::Time(at_ms)) => {
            Box::pin(activity::render_chart_around(request, bucket, &scope, at_ms)).await
        }
        _ => html! {},
    };
    let prefix = scope.path.as_str();
    let after = request.query_param_or_empty("after");
    let call = routes::diff(bucket)
        .with_query("from", point)
        .with_query("to", "now")
        .with_query("prefix", prefix)
        .with_query("limit", PAGE_ROWS);
    let mut diff = request.call_api(if after.is_empty() { call } else { call.with_query("after", after) }).await?;
    if scope.is_exact {
        // The key sorts before all longer keys with that prefix, so it is on the first page.
        diff.changes.retain(|change| change.key == prefix);
        diff.next = None;
    }
    let changes = &diff.changes;
    let next = diff.next.as_deref();
    let view = history_view_name(bucket, point);
    let page_url = scope.changes_url(bucket, point);
    let is_unchanged = changes.is_empty() && next.is_none() && after.is_empty();
    let content = html! {
        (render_bucket_tabs(bucket, "", "history"))
        div.head {
            h1 { (title) }
            (form::render_post_form(&page_url, "row", html! {
                a.button href=(console_url("objects", &[("bucket", &view)])) { (t("Browse")) }
                @if !is_unchanged { (RestoreMode::MissingOnly.plan_button()) (RestoreMode::Everything.plan_button()) }
            }))
        }
        p.lead.long { (scope.label()) @if next.is_some() { ". " (t("The list continues on the next page.")) } }
        (chart)
        form.filter method="get" action=(console_url("history", &[])) role="search" {
            (hidden_input("bucket", bucket)) (hidden_input("from", point))
            label.unseen for="filter" { (t("Folder or object")) }
            input id="filter" name="prefix" type="search" value=(prefix) placeholder=(t("Folder or object")) autocapitalize="none" spellcheck="false";
            button { (t("Filter")) }
        }
        @if is_unchanged {
            div.empty { p { (t("Nothing has changed.")) } }
        } @else if changes.is_empty() {
            div.empty { p { (t("No changes on this page.")) } }
        } @else {
            table {
                thead { tr { th { (t("Name")) } th { (t("Change")) } th.number { (t("Then")) } th.number { (t("Now")) } } }
                tbody { @for change in changes { (render_change_row(bucket, &view, change)) } }
            }
        }
        @if let Some(next) = next {
            p.pages { a.button href=(scope.changes_url_with(bucket, &[("from", point), ("after", next)])) { (t("Next page")) } }
        }
        details.card open[request.form_field_or_empty("do") == "fork"] {
            summary { (t("Fork into a new bucket…")) }
            p { (t("The new bucket gets all objects as they were then, without copying their data. Both buckets can then change independently.")) }
            (form::render_post_form(&page_url, "controls", html! {
                label { (t("Name of the new bucket")) input name="name" value=(request.form_field_or_empty("name")) required autocapitalize="none" spellcheck="false" autocomplete="off"; }
                button.main name="do" value="fork" { (t("Fork")) }
            }))
        }
    };
    Ok(ConsolePage { title, content })
}

fn render_change_row(bucket: &str, view: &str, change: &KeyDifference) -> Markup {
    let key = change.key.as_str();
    let size_cell = |bucket: &str, object: &Option<ObjectSummary>| {
        html! { td.number { @if let Some(object) = object { a href=(console_url("object", &[("bucket", bucket), ("key", key)])) { (format_size(object.size)) } } } }
    };
    html! {
        tr {
            td.name { (key) }
            td {
                @match change.change {
                    ChangeKind::Added => span.badge.good { (t("added")) },
                    ChangeKind::Removed => span.badge.bad { (t("deleted")) },
                    ChangeKind::Modified => span.badge.fair { (t("changed")) },
                }
            }
            (size_cell(view, &change.from)) (size_cell(bucket, &change.to))
        }
    }
}
