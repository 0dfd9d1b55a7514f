//! A bucket, folder by folder: what is between two slashes of a key. Pages go by the index, so that a million keys are no
//! slower than ten.

use maud::{Markup, html};

use super::listing::{Entry, list, versions};
use super::words::{size, time};
use super::{HOME, Page, Visit, form, link};
use crate::auth::sign::uri_encode;
use crate::error::{Code, S3Error};

/// How many entries a page has. All of them fit into one form.
const ENTRIES: usize = 200;

pub(super) async fn show(visit: &Visit<'_>) -> Result<Page, S3Error> {
    let (bucket, folder, filter) = (visit.param("bucket"), visit.param("folder"), visit.param("filter"));
    if bucket.is_empty() {
        return Err(Code::InvalidBucketName.into());
    }
    let prefix = format!("{folder}{filter}");
    let list = if visit.query.has("deleted") {
        deleted(visit, bucket, folder, &prefix).await?
    } else {
        let listed = list(visit, bucket, &prefix, (visit.param("after"), ENTRIES, false)).await?;
        let is_empty = listed.folders.is_empty() && listed.objects.is_empty();
        html! {
            @if is_empty {
                div.empty {
                    @if !filter.is_empty() { p { "Nothing here begins with “" (filter) "”." } }
                    @else if !visit.param("after").is_empty() { p { "There is nothing more." } }
                    @else { p { "Nothing is here yet." } p.hint { "Drop files or folders anywhere on this page." } }
                }
            } @else {
                (table(bucket, folder, &listed.folders, &listed.objects))
            }
            @if !listed.next.is_empty() {
                p.pages { a.button href=(link("objects", &[("bucket", bucket), ("folder", folder), ("filter", filter), ("after", &listed.next)])) { "Next page" } }
            }
        }
    };
    let here = [("bucket", bucket), ("folder", folder)];
    let content = html! {
        (crumbs(bucket, folder, None))
        div.head {
            h1 { (folder.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(bucket)) }
            div.actions {
                a.button.quiet href=(link("settings", &[("bucket", bucket)])) { "Settings" }
                @if visit.query.has("deleted") { a.button.quiet href=(link("objects", &here)) { "What is there" } }
                @else { a.button.quiet href=(link("objects", &[here[0], here[1], ("deleted", "1")])) { "Deleted" } }
            }
        }
        @if !visit.query.has("deleted") {
            section.upload id="upload" aria-label="Upload" data-bucket=(bucket) data-folder=(folder) data-to=(link("upload", &[])) {
                div.row {
                    label.button.main { "Upload files" input.unseen type="file" id="files" multiple; }
                    label.button { "Upload a folder" input.unseen type="file" id="folders" webkitdirectory; }
                    span.hint { "or drop them anywhere on this page" }
                }
                div id="transfers" aria-live="polite" {}
                noscript { p.notice.bad { "Uploading from here needs JavaScript. Everything else works without it." } }
            }
        }
        form.filter method="get" action=(link("objects", &[])) role="search" {
            @for (name, value) in here { input type="hidden" name=(name) value=(value); }
            @if visit.query.has("deleted") { input type="hidden" name="deleted" value="1"; }
            label.unseen for="filter" { "Show what begins with" }
            input id="filter" name="filter" type="search" value=(filter) placeholder="Show what begins with…" autocapitalize="none" spellcheck="false";
            button { "Show" }
        }
        (list)
    };
    Ok(Page { title: format!("{bucket}/{folder}"), content })
}

/// The way back up. Of an object its key is the end of it.
pub(super) fn crumbs(bucket: &str, folder: &str, key: Option<&str>) -> Markup {
    let ends = folder.match_indices('/').map(|(at, _)| at + 1);
    let starts = std::iter::once(0).chain(ends.clone());
    let parts: Vec<(&str, &str)> = starts
        .zip(ends)
        .filter_map(|(start, end)| Some((folder.get(start..end)?.trim_end_matches('/'), folder.get(..end)?)))
        .collect();
    html! {
        nav.crumbs aria-label="Where you are" {
            a href=(HOME) { "Buckets" }
            a href=(link("objects", &[("bucket", bucket)])) { (bucket) }
            @for (name, folder) in parts {
                a href=(link("objects", &[("bucket", bucket), ("folder", folder)])) { (named(name)) }
            }
            @if let Some(key) = key { span aria-current="page" { (named(key.strip_prefix(folder).unwrap_or(key))) } }
        }
    }
}

/// Keys may end with a slash, and have several in a row.
fn named(name: &str) -> &str {
    if name.is_empty() { "(no name)" } else { name }
}

fn table(bucket: &str, folder: &str, folders: &[String], objects: &[Entry]) -> Markup {
    let short = |key: &str| key.strip_prefix(folder).unwrap_or(key).to_owned();
    html! {
        (form::post(&link("delete", &[]), "choice", html! {
            input type="hidden" name="bucket" value=(bucket);
            input type="hidden" name="folder" value=(uri_encode(folder));
            table {
                thead {
                    tr {
                        th.tick { input type="checkbox" id="all" aria-label="Choose all on this page"; }
                        th { "Name" } th.number { "Size" } th.wide { "Changed" }
                    }
                }
                tbody {
                    @for folder in folders {
                        @let name = short(folder);
                        tr {
                            td.tick { input type="checkbox" name="prefix" value=(uri_encode(folder)) aria-label={ "Choose the folder " (name) }; }
                            td.name colspan="3" { a.folder href=(link("objects", &[("bucket", bucket), ("folder", folder)])) { (named(name.trim_end_matches('/'))) } }
                        }
                    }
                    @for object in objects {
                        @let name = short(&object.key);
                        tr {
                            td.tick { input type="checkbox" name="key" value=(uri_encode(&object.key)) aria-label={ "Choose " (name) }; }
                            td.name { a.object href=(link("object", &[("bucket", bucket), ("key", &object.key)])) { (named(&name)) } }
                            td.number { (size(object.size)) }
                            td.wide { (time(&object.modified)) }
                        }
                    }
                }
            }
            div.chosen { button.bad { "Delete…" } span id="count" aria-live="polite" {} }
        }))
    }
}

/// What was deleted and has earlier versions, and the folders in which there may be more of it. It is among all others, so
/// that a page may have none.
async fn deleted(visit: &Visit<'_>, bucket: &str, folder: &str, prefix: &str) -> Result<Markup, S3Error> {
    let after = (visit.param("key"), visit.param("version"));
    let found = versions(visit, bucket, prefix, (after, 1_000, false)).await?;
    let gone: Vec<_> = found.past.iter().filter(|past| past.is_current && past.size.is_none()).collect();
    let short = |key: &str| named(key.strip_prefix(folder).unwrap_or(key).trim_end_matches('/')).to_owned();
    let here = [("bucket", bucket), ("deleted", "1")];
    Ok(html! {
        @if gone.is_empty() && found.folders.is_empty() {
            div.empty { p { "Nothing deleted is to be seen" @if found.next.is_some() { " on this page" } "." } p.hint { "Only where a bucket keeps earlier versions can deleted objects be restored." } }
        } @else {
            table {
                thead { tr { th { "Name" } th.wide { "Deleted" } } }
                tbody {
                    @for folder in &found.folders {
                        tr { td.name colspan="2" { a.folder href=(link("objects", &[here[0], here[1], ("folder", folder)])) { (short(folder)) } } }
                    }
                    @for past in gone {
                        tr {
                            td.name { a.object href=(link("object", &[("bucket", bucket), ("key", &past.key)])) { (short(&past.key)) } }
                            td.wide { (time(&past.modified)) }
                        }
                    }
                }
            }
        }
        @if let Some((key, version)) = &found.next {
            p.pages { a.button href=(link("objects", &[here[0], here[1], ("folder", folder), ("filter", visit.param("filter")), ("key", key), ("version", version)])) { "Next page" } }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_back_up_has_every_folder_once_also_those_without_a_name() {
        let shown = crumbs("b", "a//c/", Some("a//c/<d>")).into_string();
        for part in ["folder=a%2F\">a<", "folder=a%2F%2F\">(no name)<", "folder=a%2F%2Fc%2F\">c<", ">&lt;d&gt;<"] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
        assert_eq!(shown.matches("<a ").count(), 5);
    }
}
