//! The versions of one object: listing, comparing and restoring.

use std::collections::BTreeMap;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListedVersionsPage, ListingDepth, list_versions_page};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::runtime;
use http::Method;
use maud::{Markup, html};

use super::copy::ObjectAddress;
use super::{MAX_PREVIEW_TEXT_LEN, ObjectPageContent, copy, diff, folder_of};
use crate::form::{self, hidden_input};
use crate::formatting::{format_size, format_time, render_time};
use crate::language::{t, tf};
use crate::objects::render_folder_breadcrumbs;
use crate::{ConsolePage, ConsoleRequest, console_url};

/// Versions per page.
const VERSIONS_PER_PAGE: usize = 100;

/// Lists one page of an object's versions, starting after the version ID `after` unless that is empty.
pub(super) async fn list_object_versions(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
    after: &str,
) -> Result<ListedVersionsPage, S3Error> {
    // The key itself sorts before all longer keys with that prefix.
    let marker = (if after.is_empty() { "" } else { key }, after);
    let mut page = list_versions_page(request, bucket, key, marker, VERSIONS_PER_PAGE, ListingDepth::Recursive).await?;
    page.versions.retain(|entry| entry.key == key);
    page.next = page.next.filter(|(next, _)| next == key);
    Ok(page)
}

/// Returns the warning that a write or delete replaces the null version, if versioning is suspended or the user may not
/// read its status.
pub(super) async fn null_version_warning(request: &ConsoleRequest, bucket: &str) -> Option<&'static str> {
    let versioning = Box::pin(request.call_s3_xml(S3Call::get(bucket, "").with_query("versioning", ""))).await.ok();
    let warning = t(
        "While versioning is suspended, this destroys any version of the key that was written without versioning. It cannot be undone.",
    );
    versioning.is_none_or(|versioning| versioning.child_text("Status") == "Suspended").then_some(warning)
}

pub(super) fn render_versions_table(
    bucket: &str,
    key: &str,
    page: &ListedVersionsPage,
    warning: Option<&str>,
) -> Markup {
    let object_params = [("bucket", bucket), ("key", key)];
    let objects: Vec<_> =
        page.versions.iter().filter(|entry| entry.size.is_some()).map(|entry| &entry.version).collect();
    html! {
        section.card id="versions" {
            h2 { (t("Versions")) }
            table {
                thead { tr { th.tick { "A" } th.tick { "B" } th { (t("Last modified")) } th.number.wide { (t("Size")) } th { span.unseen { (t("Actions")) } } } }
                tbody {
                    @for entry in &page.versions {
                        tr {
                            @for (side, index) in [("a", 1), ("b", 0)] {
                                td.tick { @if entry.size.is_some() {
                                    input type="radio" form="compare" name=(side) value=(entry.version) checked[objects.get(index) == Some(&&entry.version)] aria-label={ (side) ": " (format_time(&entry.modified)) };
                                } }
                            }
                            td {
                                @if entry.size.is_some() { a href=(console_url("object", &[object_params[0], object_params[1], ("version", &entry.version)])) { (render_time(&entry.modified)) } }
                                @else { (render_time(&entry.modified)) " " span.badge.fair { (t("deleted")) } }
                                @if entry.is_current { " " span.badge { (t("current")) } }
                            }
                            td.number.wide { @if let Some(bytes) = entry.size { (format_size(bytes)) } }
                            td.end {
                                (form::render_post_form(&console_url("object", &object_params), "inline", html! {
                                    (hidden_input("version", &entry.version))
                                    @if entry.size.is_some() && !entry.is_current {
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
            form.row id="compare" method="get" action=(console_url("compare", &[])) {
                @for (name, value) in object_params { (hidden_input(name, value)) }
                @if objects.len() > 1 { button { (t("Compare A with B")) } }
                @if let Some((_, after)) = &page.next { a.button href={ (console_url("object", &[object_params[0], object_params[1], ("after", after)])) "#versions" } { (t("Next page")) } }
            }
        }
    }
}

/// Restores a version by copying it onto the same object key, which makes the copy the current version.
pub(super) async fn restore_version(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
    version: &str,
) -> Result<(), S3Error> {
    copy_version(request, S3Call::new(Method::PUT, bucket, key), bucket, key, version).await
}

pub(super) async fn copy_version(
    request: &ConsoleRequest,
    put: S3Call,
    bucket: &str,
    key: &str,
    version: &str,
) -> Result<(), S3Error> {
    let head =
        request.call_s3(S3Call::new(Method::HEAD, bucket, key).with_version(version)).await?.into_parts().0.headers;
    request.call_s3_xml(copy::build_copy_call(put, ObjectAddress { bucket, key }, version, &head)?).await.map(drop)
}

pub(crate) async fn render_compare_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let key = request.require_key_param()?;
    let a = ObjectPageContent::load(request, bucket, key, request.query_param_or_empty("a")).await?;
    let b = ObjectPageContent::load(request, bucket, key, request.query_param_or_empty("b")).await?;
    let mut facts: BTreeMap<String, [String; 2]> = BTreeMap::new();
    for (side, details) in [&a, &b].into_iter().enumerate() {
        for (name, value) in details.detail_rows() {
            facts.entry(name).or_default()[side] = value;
        }
    }
    let difference = match a.text.clone().zip(b.text.clone()) {
        Some((a, b)) if a == b => html! { p.notice { (t("The compared texts are the same.")) } },
        Some((a, b)) => {
            runtime::spawn_blocking(move || diff::render_diff(&a, &b)).await.map_err(|_| Code::InternalError)?
        }
        None => {
            html! { div.pair { @for (side, details) in [("A", &a), ("B", &b)] { div { h2 { (side) } (details.render_preview()) } } } }
        }
    };
    let title = t("Compare A with B");
    let content = html! {
        (render_folder_breadcrumbs(bucket, folder_of(key), Some(key)))
        div.head { h1 { (title) } a.button href={ (console_url("object", &[("bucket", bucket), ("key", key)])) "#versions" } { (t("Versions")) } }
        @if a.is_preview_truncated() || b.is_preview_truncated() { p.notice { (tf("Only the first {size} are compared.", &[("size", &format_size(MAX_PREVIEW_TEXT_LEN as u64))])) } }
        (difference)
        table.compared {
            thead { tr { th { (t("Details")) } th { "A" } th { "B" } } }
            tbody { @for (name, [a, b]) in facts { tr { th scope="row" { (name) } td { (a) } td { @if a == b { (b) } @else { mark { (b) } } } } } }
        }
    };
    Ok(ConsolePage { title: title.to_owned(), content })
}
