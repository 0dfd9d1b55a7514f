//! The versions of one object: listing, comparing and restoring.

use std::collections::BTreeMap;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{Versions, versions};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::runtime;
use http::Method;
use maud::{Markup, html};

use super::{Shown, TEXT_LEN, copy, diff, folder_of};
use crate::form::{self, hidden};
use crate::formatting::{size, time, time_text};
use crate::language::{t, tf};
use crate::objects::crumbs;
use crate::{ConsoleRequest, Page, link};

/// Versions per page.
const VERSIONS: usize = 100;

/// Lists one page of an object's versions, starting after the version ID `after` unless that is empty.
pub(super) async fn of(visit: &ConsoleRequest, bucket: &str, key: &str, after: &str) -> Result<Versions, S3Error> {
    // The key itself sorts before all longer keys with that prefix.
    let from = (if after.is_empty() { "" } else { key }, after);
    let mut found = versions(visit, bucket, key, (from, VERSIONS, true)).await?;
    found.past.retain(|past| past.key == key);
    found.next = found.next.filter(|(next, _)| next == key);
    Ok(found)
}

/// Returns the warning that a write or delete replaces the null version, if versioning is suspended or the user may not
/// read its status.
pub(super) async fn loss_warning(visit: &ConsoleRequest, bucket: &str) -> Option<&'static str> {
    let found = Box::pin(visit.read(Call::get(bucket, "").with("versioning", ""))).await.ok();
    let warning = t(
        "While versioning is suspended, this destroys any version of the key that was written without versioning. It cannot be undone.",
    );
    found.is_none_or(|found| found.get("Status") == "Suspended").then_some(warning)
}

pub(super) fn table(bucket: &str, key: &str, found: &Versions, warning: Option<&str>) -> Markup {
    let here = [("bucket", bucket), ("key", key)];
    let objects: Vec<_> = found.past.iter().filter(|one| one.size.is_some()).map(|one| &one.version).collect();
    html! {
        section.card id="versions" {
            h2 { (t("Versions")) }
            table {
                thead { tr { th.tick { "A" } th.tick { "B" } th { (t("Last modified")) } th.number.wide { (t("Size")) } th { span.unseen { (t("Actions")) } } } }
                tbody {
                    @for one in &found.past {
                        tr {
                            @for (side, at) in [("a", 1), ("b", 0)] {
                                td.tick { @if one.size.is_some() {
                                    input type="radio" form="compare" name=(side) value=(one.version) checked[objects.get(at) == Some(&&one.version)] aria-label={ (side) ": " (time_text(&one.modified)) };
                                } }
                            }
                            td {
                                @if one.size.is_some() { a href=(link("object", &[here[0], here[1], ("version", &one.version)])) { (time(&one.modified)) } }
                                @else { (time(&one.modified)) " " span.badge.fair { (t("deleted")) } }
                                @if one.is_current { " " span.badge { (t("current")) } }
                            }
                            td.number.wide { @if let Some(bytes) = one.size { (size(bytes)) } }
                            td.end {
                                (form::post(&link("object", &here), "inline", html! {
                                    (hidden("version", &one.version))
                                    @if one.size.is_some() && !one.is_current {
                                        @if let Some(warning) = warning {
                                            details.inline { summary.button.quiet { (t("Restore")) "…" } p { (warning) } button.bad name="do" value="restore" { (t("Restore")) } }
                                        } @else { button.quiet name="do" value="restore" { (t("Restore")) } }
                                    }
                                    details.inline { summary.button.quiet { (t("Remove…")) } p { (t("This cannot be undone.")) } button.bad name="do" value="remove" { (t("Remove permanently")) } }
                                }))
                            }
                        }
                    }
                }
            }
            form.row id="compare" method="get" action=(link("compare", &[])) {
                @for (name, value) in here { (hidden(name, value)) }
                @if objects.len() > 1 { button { (t("Compare A with B")) } }
                @if let Some((_, after)) = &found.next { a.button href={ (link("object", &[here[0], here[1], ("after", after)])) "#versions" } { (t("Next page")) } }
            }
        }
    }
}

/// Restores a version by copying it onto the same object key, which makes the copy the current version.
pub(super) async fn restore(visit: &ConsoleRequest, bucket: &str, key: &str, version: &str) -> Result<(), S3Error> {
    copy_version(visit, Call::new(Method::PUT, bucket, key), (bucket, key, version)).await
}

pub(super) async fn copy_version(
    visit: &ConsoleRequest,
    put: Call,
    (bucket, key, version): (&str, &str, &str),
) -> Result<(), S3Error> {
    let head = visit.call(Call::new(Method::HEAD, bucket, key).of_version(version)).await?.into_parts().0.headers;
    visit.read(copy::from(put, (bucket, key, version), &head)?).await.map(drop)
}

pub(crate) async fn compare(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (bucket, key) = (visit.bucket()?, visit.key()?);
    let a = Shown::read(visit, bucket, key, visit.param("a")).await?;
    let b = Shown::read(visit, bucket, key, visit.param("b")).await?;
    let mut facts: BTreeMap<String, [String; 2]> = BTreeMap::new();
    for (side, shown) in [&a, &b].into_iter().enumerate() {
        for (name, value) in shown.facts() {
            facts.entry(name).or_default()[side] = value;
        }
    }
    let difference = match a.text.clone().zip(b.text.clone()) {
        Some((a, b)) if a == b => html! { p.notice { (t("The compared texts are the same.")) } },
        Some((a, b)) => runtime::spawn_blocking(move || diff::render(&a, &b)).await.map_err(|_| Code::InternalError)?,
        None => {
            html! { div.pair { @for (side, shown) in [("A", &a), ("B", &b)] { div { h2 { (side) } (shown.preview()) } } } }
        }
    };
    let title = t("Compare A with B");
    let content = html! {
        (crumbs(bucket, folder_of(key), Some(key)))
        div.head { h1 { (title) } a.button href={ (link("object", &[("bucket", bucket), ("key", key)])) "#versions" } { (t("Versions")) } }
        @if a.is_truncated() || b.is_truncated() { p.notice { (tf("Only the first {size} are compared.", &[("size", &size(TEXT_LEN as u64))])) } }
        (difference)
        table.compared {
            thead { tr { th { (t("Details")) } th { "A" } th { "B" } } }
            tbody { @for (name, [a, b]) in facts { tr { th scope="row" { (name) } td { (a) } td { @if a == b { (b) } @else { mark { (b) } } } } } }
        }
    };
    Ok(Page { title: title.to_owned(), content })
}
