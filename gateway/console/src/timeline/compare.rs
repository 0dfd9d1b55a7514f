//! Lists what has changed in a bucket since a snapshot or a time, and offers to restore or fork that point.

use cairn_gateway_admin_types::history::{ChangeKind, Difference, Object};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::bucket_name::of_view;
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use crate::form::{self, hidden};
use crate::formatting::size;
use crate::language::{t, tf};
use crate::objects::tabs;
use crate::{ConsoleRequest, Page, link};

/// The number of changes per page.
const ROWS: &str = "200";

pub(super) async fn show(visit: &ConsoleRequest<'_>, bucket: &str, point: &str) -> Result<Page, S3Error> {
    let (prefix, after) = (visit.param("prefix"), visit.param("after"));
    let call = routes::diff(bucket).with("from", point).with("to", "now").with("prefix", prefix).with("limit", ROWS);
    let diff = visit.api(if after.is_empty() { call } else { call.with("after", after) }).await?;
    let (changes, next) = (&diff.changes, diff.next.as_deref());
    let view = of_view(bucket, point);
    let here = [("bucket", bucket), ("from", point), ("prefix", prefix)];
    let is_unchanged = changes.is_empty() && next.is_none() && after.is_empty();
    let title = tf("Changes since {point}", &[("point", &point)]);
    let content = html! {
        (tabs(bucket, "", "history"))
        div.head { h1 { (title) } a.button href=(link("objects", &[("bucket", &view)])) { (t("Browse")) } }
        form.filter method="get" action=(link("history", &[])) role="search" {
            (hidden("bucket", bucket)) (hidden("from", point))
            label.unseen for="filter" { (t("Filter by prefix")) }
            input id="filter" name="prefix" type="search" value=(prefix) placeholder=(t("Filter by prefix")) autocapitalize="none" spellcheck="false";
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
            p.pages { a.button href=(link("history", &[here[0], here[1], here[2], ("after", next)])) { (t("Next page")) } }
        }
        @if !is_unchanged {
            details.card {
                summary { (t("Undo these changes…")) }
                p {
                    @if prefix.is_empty() { (t("This applies to the whole bucket.")) } @else { (tf("This applies to all keys that start with “{prefix}”.", &[("prefix", &prefix)])) }
                    " " (t("Changed and removed objects are restored, and added ones are deleted. A snapshot is taken first, so that you can undo this too."))
                }
                (form::post(&link("history", &here), "", html! { button.bad name="do" value="restore" { (t("Restore")) } }))
            }
        }
        details.card open[visit.field("do") == "fork"] {
            summary { (t("Fork into a new bucket…")) }
            p { (t("The new bucket gets all objects as they were then, without copying their data. Both buckets can then change independently.")) }
            (form::post(&link("history", &here), "controls", html! {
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
