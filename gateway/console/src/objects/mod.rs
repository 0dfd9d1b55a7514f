//! Object browser: shows a bucket as folders, split at the slashes in keys. Unless it is searched or sorted, each page
//! is one indexed listing, so a million keys are no slower than ten.

mod deleted;
mod entries;
mod query;
mod sorted_page;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use maud::{Markup, html};

use self::entries::FolderLocation;
use self::query::FolderQuery;
use self::sorted_page::{FolderPage, MAX_SCANNED_ENTRIES};
use super::exposure::render_public_notice;
use super::formatting::point_label;
use super::icons;
use super::language::{format_number, t, tf};
use super::page::is_history_view;
use super::{CONSOLE_ROOT, ConsolePage, ConsoleRequest, console_url, form};

/// The number of entries per page. It is small enough that selecting all of them fits into one form.
const ENTRIES_PER_PAGE: usize = 200;

/// The number of entries per page in the grid view.
const GRID_ENTRIES_PER_PAGE: usize = 60;

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let is_deleted = request.query.has("deleted");
    let folder = match request.query_param_or_empty("new").trim_matches('/') {
        "" => request.query_param_or_empty("folder").to_owned(),
        new => format!("{}{new}/", request.query_param_or_empty("folder")),
    };
    // The size of the breadcrumb links grows quadratically with the folder's length.
    if folder.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    let folder = folder.as_str();
    let query = FolderQuery::from_request(request, bucket, folder);
    let view = query.location.view;
    let list = if is_deleted {
        Box::pin(deleted::render_deleted_tab(request, bucket, folder, &format!("{folder}{}", query.prefix))).await?
    } else {
        let page_len = if view.is_empty() { ENTRIES_PER_PAGE } else { GRID_ENTRIES_PER_PAGE };
        render_folder_page(query, &Box::pin(sorted_page::list_folder_page(request, query, page_len)).await?)
    };
    let folder_params = [("bucket", bucket), ("folder", folder)];
    let is_writable = !is_deleted && !is_history_view(bucket);
    let notice = render_public_notice(request, bucket).await;
    let content = html! {
        (render_bucket_tabs(bucket, folder, if is_deleted { "deleted" } else { "objects" }))
        (notice)
        div.head {
            h1 { (folder.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(bucket)) }
            @if !is_deleted { a.button href=(console_url("zip", &folder_params)) { (t("Download as zip")) } }
            @if is_writable {
                details.new {
                    summary.button { (t("New folder")) }
                    form.card method="get" action=(console_url("objects", &[])) {
                        @for (name, value) in folder_params { (form::hidden_input(name, value)) }
                        (form::hidden_input("view", view))
                        label { (t("Folder name")) input name="new" required; }
                        p.hint { (t("A folder exists only while it contains at least one object.")) }
                        button { (t("Open")) }
                    }
                }
            }
        }
        @if is_writable { (render_upload_section(request, FolderLocation { bucket, folder, view })) }
        (render_filter_form(query, is_deleted))
        div id="entries" data-results { (list) }
    };
    Ok(ConsolePage { title: format!("{bucket}/{folder}"), content })
}

fn render_folder_page(query: FolderQuery<'_>, page: &FolderPage) -> Markup {
    let FolderPage { listing, is_search_by_prefix, is_unsorted } = page;
    let limit = format_number(MAX_SCANNED_ENTRIES as u64);
    let shown_query = if *is_unsorted { query.in_key_order() } else { query };
    html! {
        @if *is_search_by_prefix {
            p.notice.caution { (tf("This folder has more than {limit} entries, so only names that start with “{text}” are shown. Upper and lower case must match.", &[("limit", &limit), ("text", &query.search)])) }
        }
        @if *is_unsorted {
            p.notice.caution { (tf("More than {limit} entries cannot be sorted, so they are shown by name. To sort some of them, enter the start of their names.", &[("limit", &limit)])) }
        }
        @if listing.folders.is_empty() && listing.objects.is_empty() {
            div.empty {
                @if !query.prefix.is_empty() || *is_search_by_prefix {
                    p { (tf("No names start with “{filter}”.", &[("filter", &[query.prefix, query.search].concat())])) }
                }
                @else if !query.search.is_empty() { p { (tf("No name in this folder contains “{text}”.", &[("text", &query.search)])) } }
                @else if !query.after.is_empty() { p { (t("No more objects.")) } }
                @else {
                    p { (t("No objects yet.")) }
                    @if !is_history_view(query.location.bucket) { p.hint { (t("Drop files or folders anywhere on this page.")) } }
                }
            }
        } @else {
            (entries::render_entries(shown_query, listing))
        }
        p.pages {
            @if !query.after.is_empty() { a.button href=(query.page_url("")) { (t("First page")) } " " }
            @if !listing.next.is_empty() { a.button href=(query.page_url(&listing.next)) { (t("Next page")) } }
        }
    }
}

/// Renders the form that `filter.js` submits as the user types. Deleted objects can be filtered only by prefix.
fn render_filter_form(query: FolderQuery<'_>, is_deleted: bool) -> Markup {
    let FolderLocation { bucket, folder, view } = query.location;
    let (name, text, label) = if is_deleted || !query.prefix.is_empty() {
        ("filter", query.prefix, t("Filter by prefix"))
    } else {
        ("search", query.search, t("Filter by name"))
    };
    let [sort, order] = query.order.query_params();
    html! {
        form.filter method="get" action=(console_url("objects", &[])) role="search" data-as-you-type {
            (form::hidden_input("bucket", bucket)) (form::hidden_input("folder", folder))
            @if is_deleted { (form::hidden_input("deleted", "1")) }
            @else { @for (name, value) in [("view", view), sort, order] { (form::hidden_input(name, value)) } }
            label.unseen for="filter" { (label) }
            input id="filter" name=(name) type="search" value=(text) placeholder=(label) autocapitalize="none" autocomplete="off" spellcheck="false";
            button { (t("Filter")) }
            @if !is_deleted {
                div.views id="views" data-results {
                    @for (name, label, icon) in [("", t("List view"), icons::LIST), ("grid", t("Grid view"), icons::GRID)] {
                        a.tool href=(query.with_view(name).page_url(query.after)) aria-label=(label) title=(label) aria-current=[(name == view).then_some("true")] { (icon.svg()) }
                    }
                }
            }
        }
    }
}

/// Renders the upload section that `upload.js` drives, including its texts.
fn render_upload_section(
    request: &ConsoleRequest,
    FolderLocation { bucket, folder, view }: FolderLocation<'_>,
) -> Markup {
    html! {
        section.upload id="upload" aria-label=(t("Upload")) data-bucket=(bucket) data-folder=(folder) data-view=(view) data-to=(console_url("upload", &[]))
            data-who=(request.caller.arn()) data-pause=(t("Pause")) data-resume=(t("Resume")) data-paused=(t("Paused"))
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
            (crate::overwrite::render_overwrite_dialog())
            noscript { p.notice.bad { (t("Uploading from here needs JavaScript. Everything else works without it.")) } }
        }
    }
}

/// Renders the copy, move and delete buttons for a form that holds a selection and posts to `delete` by default.
/// A view of the past can only be copied from.
pub(crate) fn selection_buttons(bucket: &str) -> Markup {
    html! {
        button formaction=(console_url("copy", &[])) { (t("Copy…")) }
        @if !is_history_view(bucket) {
            button formaction=(console_url("move", &[])) { (t("Rename or move…")) }
            button.bad { (t("Delete…")) }
        }
    }
}

pub(crate) fn undelete_button(bucket: &str, key: &str) -> Markup {
    let button = html! { button name="do" value="undelete" { (t("Undelete")) } };
    form::render_post_form(&console_url("object", &[("bucket", bucket), ("key", key)]), "", button)
}

/// Renders the breadcrumbs and tabs of a bucket's pages.
pub(crate) fn render_bucket_tabs(bucket: &str, folder: &str, current_tab: &str) -> Markup {
    if is_history_view(bucket) {
        return render_folder_breadcrumbs(bucket, folder, None);
    }
    let folder_params = [("bucket", bucket), ("folder", folder), ("deleted", "1")];
    let tabs = [
        ("objects", t("Objects"), console_url("objects", &folder_params[..2])),
        ("deleted", t("Deleted"), console_url("objects", &folder_params)),
        ("history", t("History"), console_url("history", &folder_params[..1])),
        ("usage", t("Usage"), console_url("usage", &folder_params[..1])),
        ("settings", t("Settings"), console_url("settings", &folder_params[..1])),
    ];
    html! {
        (render_folder_breadcrumbs(bucket, folder, None))
        nav.bucket-tabs aria-label=(t("Bucket")) { @for (tab, name, url) in tabs { a href=(url) aria-current=[(tab == current_tab).then_some("true")] { (name) } } }
    }
}

/// Renders the breadcrumbs. On an object's page, they end with its key. A snapshot's are followed by a notice.
pub(crate) fn render_folder_breadcrumbs(bucket: &str, folder: &str, key: Option<&str>) -> Markup {
    let ends = folder.match_indices('/').map(|(at, _)| at + 1);
    let starts = std::iter::once(0).chain(ends.clone());
    let parts: Vec<(&str, &str)> = starts
        .zip(ends)
        .filter_map(|(start, end)| Some((folder.get(start..end)?.trim_end_matches('/'), folder.get(..end)?)))
        .collect();
    html! {
        nav.crumbs aria-label=(t("Breadcrumb")) {
            a href=(CONSOLE_ROOT) { (t("Buckets")) }
            a href=(console_url("objects", &[("bucket", bucket)])) { (bucket) }
            @for (name, folder) in parts {
                a href=(console_url("objects", &[("bucket", bucket), ("folder", folder)])) { (name_or_placeholder(name)) }
            }
            @if let Some(key) = key { span aria-current="page" { (name_or_placeholder(key.strip_prefix(folder).unwrap_or(key))) } }
        }
        @if let Some((real_bucket, point)) = bucket.split_once("_at_").filter(|_| is_history_view(bucket)) {
            p.notice.caution {
                (tf("This is a read-only view of {bucket} at {point}.", &[("bucket", &real_bucket), ("point", &point_label(point))])) " "
                a href=(console_url("history", &[("bucket", real_bucket)])) { (t("History")) }
            }
        }
    }
}

/// Substitutes a label for an empty name. Keys may end with a slash or have consecutive slashes.
fn name_or_placeholder(name: &str) -> &str {
    if name.is_empty() { t("(no name)") } else { name }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn breadcrumbs_list_each_folder_once_including_unnamed_ones() {
        let html = render_folder_breadcrumbs("b", "a//c/", Some("a//c/<d>")).into_string();
        for part in ["folder=a%2F\">a<", "folder=a%2F%2F\">(no name)<", "folder=a%2F%2Fc%2F\">c<", ">&lt;d&gt;<"] {
            assert!(html.contains(part), "{part} in {html}");
        }
        assert_eq!(html.matches("<a ").count(), 5);
    }
}
