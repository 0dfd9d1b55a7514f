//! Lists what has changed in a bucket since a snapshot or a time, and offers to restore or fork that point.

use cairn_gateway_admin_types::history::{ChangeKind, Difference, Object};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::bucket_name::{of_view, parse_point};
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::history::Point;
use maud::{Markup, html};

use super::activity;
use super::mode::Mode;
use super::scope::Scope;
use crate::form::{self, hidden};
use crate::formatting::{point_label, size};
use crate::language::{t, tf};
use crate::objects::tabs;
use crate::{ConsoleRequest, Page, link};

/// The number of changes per page.
const ROWS: &str = "200";

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str, point: &str) -> Result<Page, S3Error> {
    let title = tf("Changes since {point}", &[("point", &point_label(point))]);
    let Some(scope) = Scope::resolve(visit, bucket, point).await? else {
        let content = html! {
            (tabs(bucket, "", "history"))
            h1 { (title) }
            p.notice.caution role="alert" { (t("This name is both an object and a folder. Choose one.")) }
            ul.plain { @for scope in Scope::candidates(visit.param("prefix")) { li { a href=(scope.url(bucket, point)) { (scope.label()) } } } }
        };
        return Ok(Page { title, content });
    };
    let chart = match parse_point(point) {
        Some(Point::Time(at_ms)) => Box::pin(activity::around(visit, bucket, &scope, at_ms)).await,
        _ => html! {},
    };
    let (prefix, after) = (scope.path.as_str(), visit.param("after"));
    let call = routes::diff(bucket).with("from", point).with("to", "now").with("prefix", prefix).with("limit", ROWS);
    let mut diff = visit.api(if after.is_empty() { call } else { call.with("after", after) }).await?;
    if scope.is_exact {
        // The key sorts before all longer keys with that prefix, so it is on the first page.
        diff.changes.retain(|change| change.key == prefix);
        diff.next = None;
    }
    let (changes, next) = (&diff.changes, diff.next.as_deref());
    let view = of_view(bucket, point);
    let here = scope.url(bucket, point);
    let is_unchanged = changes.is_empty() && next.is_none() && after.is_empty();
    let content = html! {
        (tabs(bucket, "", "history"))
        div.head {
            h1 { (title) }
            (form::post(&here, "row", html! {
                a.button href=(link("objects", &[("bucket", &view)])) { (t("Browse")) }
                @if !is_unchanged { (Mode::MissingOnly.plan_button()) (Mode::Everything.plan_button()) }
            }))
        }
        p.lead.long { (scope.label()) @if next.is_some() { ". " (t("The list continues on the next page.")) } }
        (chart)
        form.filter method="get" action=(link("history", &[])) role="search" {
            (hidden("bucket", bucket)) (hidden("from", point))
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
                tbody { @for change in changes { (row(bucket, &view, change)) } }
            }
        }
        @if let Some(next) = next {
            p.pages { a.button href=(scope.url_with(bucket, &[("from", point), ("after", next)])) { (t("Next page")) } }
        }
        details.card open[visit.field("do") == "fork"] {
            summary { (t("Fork into a new bucket…")) }
            p { (t("The new bucket gets all objects as they were then, without copying their data. Both buckets can then change independently.")) }
            (form::post(&here, "controls", html! {
                label { (t("Name of the new bucket")) input name="name" value=(visit.field("name")) required autocapitalize="none" spellcheck="false" autocomplete="off"; }
                button.main name="do" value="fork" { (t("Fork")) }
            }))
        }
    };
    Ok(Page { title, content })
}

fn row(bucket: &str, view: &str, change: &Difference) -> Markup {
    let key = change.key.as_str();
    let state = |bucket: &str, object: &Option<Object>| {
        html! { td.number { @if let Some(object) = object { a href=(link("object", &[("bucket", bucket), ("key", key)])) { (size(object.size)) } } } }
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
            (state(view, &change.from)) (state(bucket, &change.to))
        }
    }
}
