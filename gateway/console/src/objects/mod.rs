//! Object browser: shows a bucket as folders, split at the slashes in keys. Each page is one indexed listing, so a
//! million keys are no slower than ten.

mod deleted;
mod entries;

use cairn_gateway_console_calls::listing::list;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use maud::{Markup, html};

use self::entries::Location;
use super::exposure::public_notice;
use super::formatting::point_label;
use super::icons;
use super::language::{t, tf};
use super::page::is_past;
use super::{ConsoleRequest, HOME, Page, form, link};

/// The number of entries per page. It is small enough that selecting all of them fits into one form.
const ENTRIES: usize = 200;

/// The number of entries per page in the grid view.
const GRID_ENTRIES: usize = 60;

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (bucket, filter, is_deleted) = (visit.bucket()?, visit.param("filter"), visit.query.has("deleted"));
    let folder = match visit.param("new").trim_matches('/') {
        "" => visit.param("folder").to_owned(),
        new => format!("{}{new}/", visit.param("folder")),
    };
    // The size of the breadcrumb links grows quadratically with the folder's length.
    if folder.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    let folder = folder.as_str();
    let prefix = format!("{folder}{filter}");
    let (view, page_len) = if visit.param("view") == "grid" { ("grid", GRID_ENTRIES) } else { ("", ENTRIES) };
    let page = |view: &str, after: &str| {
        link("objects", &[("bucket", bucket), ("folder", folder), ("filter", filter), ("view", view), ("after", after)])
    };
    let list = if is_deleted {
        Box::pin(deleted::show(visit, bucket, folder, &prefix)).await?
    } else {
        let listed = list(visit, bucket, &prefix, (visit.param("after"), page_len, false)).await?;
        let is_empty = listed.folders.is_empty() && listed.objects.is_empty();
        html! {
            @if is_empty {
                div.empty {
                    @if !filter.is_empty() { p { (tf("No names start with “{filter}”.", &[("filter", &filter)])) } }
                    @else if !visit.param("after").is_empty() { p { (t("No more objects.")) } }
                    @else { p { (t("No objects yet.")) } @if !is_past(bucket) { p.hint { (t("Drop files or folders anywhere on this page.")) } } }
                }
            } @else {
                (entries::show(Location { bucket, folder, view }, &listed))
            }
            p.pages {
                @if !visit.param("after").is_empty() { a.button href=(page(view, "")) { (t("First page")) } " " }
                @if !listed.next.is_empty() { a.button href=(page(view, &listed.next)) { (t("Next page")) } }
            }
        }
    };
    let here = [("bucket", bucket), ("folder", folder)];
    let is_writable = !is_deleted && !is_past(bucket);
    let notice = public_notice(visit, bucket).await;
    let content = html! {
        (tabs(bucket, folder, if is_deleted { "deleted" } else { "objects" }))
        (notice)
        div.head {
            h1 { (folder.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(bucket)) }
            @if !is_deleted { a.button href=(link("zip", &here)) { (t("Download as zip")) } }
            @if is_writable {
                details.new {
                    summary.button { (t("New folder")) }
                    form.card method="get" action=(link("objects", &[])) {
                        @for (name, value) in here { (form::hidden(name, value)) }
                        (form::hidden("view", view))
                        label { (t("Folder name")) input name="new" required; }
                        p.hint { (t("A folder exists only while it contains at least one object.")) }
                        button { (t("Open")) }
                    }
                }
            }
        }
        @if is_writable { (uploads(visit, Location { bucket, folder, view })) }
        form.filter method="get" action=(link("objects", &[])) role="search" {
            @for (name, value) in here { input type="hidden" name=(name) value=(value); }
            @if is_deleted { input type="hidden" name="deleted" value="1"; } @else { (form::hidden("view", view)) }
            label.unseen for="filter" { (t("Filter by prefix")) }
            input id="filter" name="filter" type="search" value=(filter) placeholder=(t("Filter by prefix")) autocapitalize="none" spellcheck="false";
            button { (t("Filter")) }
            @if !is_deleted {
                div.views {
                    @for (name, label, icon) in [("", t("List view"), icons::LIST), ("grid", t("Grid view"), icons::GRID)] {
                        a.tool href=(page(name, visit.param("after"))) aria-label=(label) title=(label) aria-current=[(name == view).then_some("true")] { (icon.svg()) }
                    }
                }
            }
        }
        (list)
    };
    Ok(Page { title: format!("{bucket}/{folder}"), content })
}

/// Renders the upload section that `upload.js` drives, including its texts.
fn uploads(visit: &ConsoleRequest, Location { bucket, folder, view }: Location<'_>) -> Markup {
    html! {
        section.upload id="upload" aria-label=(t("Upload")) data-bucket=(bucket) data-folder=(folder) data-view=(view) data-to=(link("upload", &[]))
            data-who=(visit.caller.arn()) data-pause=(t("Pause")) data-resume=(t("Resume")) data-paused=(t("Paused"))
            data-cancel=(t("Cancel")) data-done=(t("Uploaded.")) data-broken=(t("The connection was lost."))
            data-interrupted=(t("Interrupted. Choose the file again to resume.")) {
            div.row {
                label.button.main { (t("Upload files")) input.unseen type="file" id="files" multiple; }
                label.button { (t("Upload a folder")) input.unseen type="file" id="folders" webkitdirectory; }
                span.hint.wide { (t("or drop them anywhere on this page")) }
            }
            div id="total" hidden data-amount=(t("Files: {done} of {count} · {sent} of {size}")) data-rate=(t("{speed}/s · {time} left")) {
                div.row { span {} span.hint {} }
                progress aria-label=(t("Total progress")) {}
            }
            div id="transfers" {}
            (crate::overwrite::dialog())
            noscript { p.notice.bad { (t("Uploading from here needs JavaScript. Everything else works without it.")) } }
        }
    }
}

/// Renders the copy, move and delete buttons for a form that holds a `Selection` and posts to `delete` by default.
/// A view of the past can only be copied from.
pub(crate) fn choice_buttons(bucket: &str) -> Markup {
    html! {
        button formaction=(link("copy", &[])) { (t("Copy…")) }
        @if !is_past(bucket) {
            button formaction=(link("move", &[])) { (t("Rename or move…")) }
            button.bad { (t("Delete…")) }
        }
    }
}

pub(crate) fn undelete_button(bucket: &str, key: &str) -> Markup {
    let button = html! { button name="do" value="undelete" { (t("Undelete")) } };
    form::post(&link("object", &[("bucket", bucket), ("key", key)]), "", button)
}

/// Renders the breadcrumbs and tabs of a bucket's pages. `at` is the current tab.
pub(crate) fn tabs(bucket: &str, folder: &str, at: &str) -> Markup {
    if is_past(bucket) {
        return crumbs(bucket, folder, None);
    }
    let here = [("bucket", bucket), ("folder", folder), ("deleted", "1")];
    let tabs = [
        ("objects", t("Objects"), link("objects", &here[..2])),
        ("deleted", t("Deleted"), link("objects", &here)),
        ("history", t("History"), link("history", &here[..1])),
        ("usage", t("Usage"), link("usage", &here[..1])),
        ("settings", t("Settings"), link("settings", &here[..1])),
    ];
    html! {
        (crumbs(bucket, folder, None))
        nav.bucket-tabs aria-label=(t("Bucket")) { @for (tab, name, to) in tabs { a href=(to) aria-current=[(tab == at).then_some("true")] { (name) } } }
    }
}

/// Renders the breadcrumbs. On an object's page, they end with its key. A snapshot's are followed by a notice.
pub(crate) fn crumbs(bucket: &str, folder: &str, key: Option<&str>) -> Markup {
    let ends = folder.match_indices('/').map(|(at, _)| at + 1);
    let starts = std::iter::once(0).chain(ends.clone());
    let parts: Vec<(&str, &str)> = starts
        .zip(ends)
        .filter_map(|(start, end)| Some((folder.get(start..end)?.trim_end_matches('/'), folder.get(..end)?)))
        .collect();
    html! {
        nav.crumbs aria-label=(t("Breadcrumb")) {
            a href=(HOME) { (t("Buckets")) }
            a href=(link("objects", &[("bucket", bucket)])) { (bucket) }
            @for (name, folder) in parts {
                a href=(link("objects", &[("bucket", bucket), ("folder", folder)])) { (named(name)) }
            }
            @if let Some(key) = key { span aria-current="page" { (named(key.strip_prefix(folder).unwrap_or(key))) } }
        }
        @if let Some((real, point)) = bucket.split_once("_at_").filter(|_| is_past(bucket)) {
            p.notice.caution {
                (tf("This is a read-only view of {bucket} at {point}.", &[("bucket", &real), ("point", &point_label(point))])) " "
                a href=(link("history", &[("bucket", real)])) { (t("History")) }
            }
        }
    }
}

/// Substitutes a label for an empty name. Keys may end with a slash or have consecutive slashes.
fn named(name: &str) -> &str {
    if name.is_empty() { t("(no name)") } else { name }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn breadcrumbs_list_each_folder_once_including_unnamed_ones() {
        let shown = crumbs("b", "a//c/", Some("a//c/<d>")).into_string();
        for part in ["folder=a%2F\">a<", "folder=a%2F%2F\">(no name)<", "folder=a%2F%2Fc%2F\">c<", ">&lt;d&gt;<"] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
        assert_eq!(shown.matches("<a ").count(), 5);
    }
}
