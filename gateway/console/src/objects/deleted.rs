//! The Deleted tab: objects behind a delete marker, and objects that only the bucket's history still holds. The two
//! lists are paged separately.

use cairn_gateway_admin_types::history::DeletedKeys;
use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{Versions, versions};
use cairn_gateway_protocol::bucket_name::of_view;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{ENTRIES, named, undelete_button};
use crate::formatting::{point_label, size, time};
use crate::icons::{self, Icon};
use crate::language::{t, tf};
use crate::{ConsoleRequest, form, link};

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str, folder: &str, prefix: &str) -> Result<Markup, S3Error> {
    let marked = Box::pin(behind_markers(visit, bucket, prefix)).await;
    let held = Box::pin(in_history(visit, bucket, prefix)).await;
    let (marked, mut held, problem) = match (marked, held) {
        (Ok(marked), Ok(held)) => (marked, held, None),
        (Err(error), Ok(held)) => (no_versions(), held, Some(error)),
        // The user may not read the history, or the cluster's level is too low.
        (Ok(marked), Err(error)) if matches!(error.code, Code::AccessDenied | Code::InvalidRequest) => {
            (marked, no_keys(), Some(error))
        }
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    held.keys.retain(|one| marked.past.iter().all(|marker| marker.key != one.key));
    held.prefixes.retain(|prefix| !marked.folders.contains(prefix));

    let short = |key: &str| named(key.strip_prefix(folder).unwrap_or(key).trim_end_matches('/')).to_owned();
    let name = |bucket: &str, key: &str| {
        html! {
            td.name { a.object href=(link("object", &[("bucket", bucket), ("key", key)])) { (Icon::for_key(key).svg()) span { (short(key)) } } }
        }
    };
    let here = [("bucket", bucket), ("deleted", "1"), ("folder", folder), ("filter", visit.param("filter"))];
    let next = |position: &[(&str, &str)]| link("objects", &[&here[..], position].concat());
    Ok(html! {
        @if let Some(error) = problem { p.notice.caution { (tf("This list may be incomplete: {reason}", &[("reason", &error.message())])) } }
        @if marked.past.is_empty() && marked.folders.is_empty() && held.keys.is_empty() && held.prefixes.is_empty() {
            div.empty { p { (t("No deleted objects on this page.")) } p.hint { (t("Deleted objects can be restored from earlier versions, a snapshot or a history window.")) } }
        } @else {
            table {
                thead { tr { th { (t("Name")) } th.number.wide { (t("Size")) } th.wide { (t("Deleted")) } th { span.unseen { (t("Actions")) } } } }
                tbody {
                    @for folder in marked.folders.iter().chain(&held.prefixes) {
                        tr { td.name colspan="4" { a.folder href=(link("objects", &[here[0], here[1], ("folder", folder)])) { (icons::FOLDER.svg()) span { (short(folder)) } } } }
                    }
                    @for marker in &marked.past {
                        tr { (name(bucket, &marker.key)) td.wide {} td.wide { (time(&marker.modified)) } td.end { (undelete_button(bucket, &marker.key)) } }
                    }
                    @for one in &held.keys {
                        tr {
                            (name(&of_view(bucket, &one.point), &one.key))
                            td.number.wide { (size(one.object.size)) }
                            td.wide { @if let Some(deleted) = &one.deleted { (time(deleted)) } @else { (tf("after {point}", &[("point", &point_label(&one.point))])) } }
                            td.end {
                                (form::post(&link("history", &[here[0], ("key", &one.key)]), "", html! {
                                    (form::hidden("point", &one.point)) button name="do" value="undelete" { (t("Undelete")) }
                                }))
                            }
                        }
                    }
                }
            }
        }
        p.pages {
            @if let Some((key, version)) = &marked.next { a.button href=(next(&[("key", key), ("version", version)])) { (t("Next page")) } " " }
            @if let Some(start) = &held.next {
                a.button href=(next(&[("start", start)])) { @if marked.next.is_some() { (t("More from history")) } @else { (t("Next page")) } }
            }
        }
    })
}

fn no_versions() -> Versions {
    Versions { folders: Vec::new(), past: Vec::new(), next: None }
}

fn no_keys() -> DeletedKeys {
    DeletedKeys { keys: Vec::new(), prefixes: Vec::new(), next: None }
}

/// Lists current delete markers, and the folders that may contain more. They are filtered from a listing of all
/// versions, so a page may be empty.
async fn behind_markers(visit: &ConsoleRequest, bucket: &str, prefix: &str) -> Result<Versions, S3Error> {
    let versioning = visit.read_unrecorded(Call::get(bucket, "").with("versioning", "")).await;
    if visit.query.has("start") || versioning.is_ok_and(|found| found.get("Status").is_empty()) {
        return Ok(no_versions());
    }
    let mut found =
        versions(visit, bucket, prefix, ((visit.param("key"), visit.param("version")), 1_000, false)).await?;
    found.past.retain(|past| past.is_current && past.size.is_none());
    Ok(found)
}

/// Lists the deleted keys that history holds.
async fn in_history(visit: &ConsoleRequest, bucket: &str, prefix: &str) -> Result<DeletedKeys, S3Error> {
    if visit.query.has("key") {
        return Ok(no_keys());
    }
    let call = routes::deleted_keys(bucket).with("prefix", prefix).with("delimiter", "/").with("limit", ENTRIES);
    visit.api(call.with("start", visit.param("start"))).await
}
