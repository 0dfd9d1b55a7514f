//! The Deleted tab: objects behind a delete marker, and objects that only the bucket's history still holds. The two
//! lists are paged separately.

use cairn_gateway_admin_types::history::DeletedKeys;
use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListedVersionsPage, ListingDepth, list_versions_page};
use cairn_gateway_protocol::bucket_name::history_view_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{ENTRIES_PER_PAGE, name_or_placeholder, undelete_button};
use crate::formatting::{format_size, point_label, render_time};
use crate::icons::{self, Icon};
use crate::language::{t, tf};
use crate::{ConsoleRequest, console_url, form};

pub(super) async fn render_deleted_tab(
    request: &ConsoleRequest,
    bucket: &str,
    folder: &str,
    prefix: &str,
) -> Result<Markup, S3Error> {
    let markers = Box::pin(list_current_delete_markers(request, bucket, prefix)).await;
    let history = Box::pin(list_deleted_in_history(request, bucket, prefix)).await;
    let (markers, mut history, partial_error) = match (markers, history) {
        (Ok(markers), Ok(history)) => (markers, history, None),
        (Err(error), Ok(history)) => (empty_versions_page(), history, Some(error)),
        // The user may not read the history, or the cluster's level is too low.
        (Ok(markers), Err(error)) if matches!(error.code, Code::AccessDenied | Code::InvalidRequest) => {
            (markers, empty_deleted_keys(), Some(error))
        }
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    history.keys.retain(|entry| markers.versions.iter().all(|marker| marker.key != entry.key));
    history.prefixes.retain(|prefix| !markers.folders.contains(prefix));

    let display_name =
        |key: &str| name_or_placeholder(key.strip_prefix(folder).unwrap_or(key).trim_end_matches('/')).to_owned();
    let name = |bucket: &str, key: &str| {
        html! {
            td.name { a.object href=(console_url("object", &[("bucket", bucket), ("key", key)])) { (Icon::for_key(key).svg()) span { (display_name(key)) } } }
        }
    };
    let tab_params =
        [("bucket", bucket), ("deleted", "1"), ("folder", folder), ("filter", request.query_param_or_empty("filter"))];
    let next = |position: &[(&str, &str)]| console_url("objects", &[&tab_params[..], position].concat());
    Ok(html! {
        @if let Some(error) = partial_error { p.notice.caution { (tf("This list may be incomplete: {reason}", &[("reason", &error.message())])) } }
        @if markers.versions.is_empty() && markers.folders.is_empty() && history.keys.is_empty() && history.prefixes.is_empty() {
            div.empty { p { (t("No deleted objects on this page.")) } p.hint { (t("Deleted objects can be restored from earlier versions, a snapshot or a history window.")) } }
        } @else {
            p.hint {
                @if let Some(first) = history.keys.iter().min_by_key(|entry| &entry.deleted) {
                    a href=(console_url("history", &[tab_params[0], ("prefix", folder), ("from", &first.point)])) { (t("Restore several of these at once…")) }
                } @else if !history.prefixes.is_empty() {
                    a href=(console_url("history", &tab_params[..1])) { (t("To restore a whole folder, open History and choose a time before the delete.")) }
                } @else {
                    (t("To restore a whole folder, run:")) " " code.long { "cairn undo -r s3://BUCKET/FOLDER/" }
                }
            }
            table {
                thead { tr { th { (t("Name")) } th.number.wide { (t("Size")) } th.wide { (t("Deleted")) } th { span.unseen { (t("Actions")) } } } }
                tbody {
                    @for folder in markers.folders.iter().chain(&history.prefixes) {
                        tr { td.name colspan="4" { a.folder href=(console_url("objects", &[tab_params[0], tab_params[1], ("folder", folder)])) { (icons::FOLDER.svg()) span { (display_name(folder)) } } } }
                    }
                    @for marker in &markers.versions {
                        tr { (name(bucket, &marker.key)) td.wide {} td.wide { (render_time(&marker.modified)) } td.end { (undelete_button(bucket, &marker.key)) } }
                    }
                    @for entry in &history.keys {
                        tr {
                            (name(&history_view_name(bucket, &entry.point), &entry.key))
                            td.number.wide { (format_size(entry.object.size)) }
                            td.wide { @if let Some(deleted) = &entry.deleted { (render_time(deleted)) } @else { (tf("after {point}", &[("point", &point_label(&entry.point))])) } }
                            td.end {
                                (form::render_post_form(&console_url("history", &[tab_params[0], ("key", &entry.key)]), "", html! {
                                    (form::hidden_input("point", &entry.point)) button name="do" value="undelete" { (t("Undelete")) }
                                }))
                            }
                        }
                    }
                }
            }
        }
        p.pages {
            @if let Some((key, version)) = &markers.next { a.button href=(next(&[("key", key), ("version", version)])) { (t("Next page")) } " " }
            @if let Some(start) = &history.next {
                a.button href=(next(&[("start", start)])) { @if markers.next.is_some() { (t("More from history")) } @else { (t("Next page")) } }
            }
        }
    })
}

fn empty_versions_page() -> ListedVersionsPage {
    ListedVersionsPage { folders: Vec::new(), versions: Vec::new(), next: None }
}

fn empty_deleted_keys() -> DeletedKeys {
    DeletedKeys { keys: Vec::new(), prefixes: Vec::new(), next: None }
}

/// Lists current delete markers, and the folders that may contain more. They are filtered from a listing of all
/// versions, so a page may be empty.
async fn list_current_delete_markers(
    request: &ConsoleRequest,
    bucket: &str,
    prefix: &str,
) -> Result<ListedVersionsPage, S3Error> {
    let versioning = request.call_s3_xml_unaudited(S3Call::get(bucket, "").with_query("versioning", "")).await;
    if request.query.has("start") || versioning.is_ok_and(|page| page.child_text("Status").is_empty()) {
        return Ok(empty_versions_page());
    }
    let mut page = list_versions_page(
        request,
        bucket,
        prefix,
        (request.query_param_or_empty("key"), request.query_param_or_empty("version")),
        1_000,
        ListingDepth::OneLevel,
    )
    .await?;
    page.versions.retain(|entry| entry.is_current && entry.size.is_none());
    Ok(page)
}

/// Lists the deleted keys that history holds.
async fn list_deleted_in_history(request: &ConsoleRequest, bucket: &str, prefix: &str) -> Result<DeletedKeys, S3Error> {
    if request.query.has("key") {
        return Ok(empty_deleted_keys());
    }
    let call = routes::deleted_keys(bucket)
        .with_query("prefix", prefix)
        .with_query("delimiter", "/")
        .with_query("limit", ENTRIES_PER_PAGE);
    request.call_api(call.with_query("start", request.query_param_or_empty("start"))).await
}
