//! The folders and objects of one page, as a table or as a grid with image previews.

use cairn_gateway_console_calls::listing::{ListedObject, ListedObjectsPage};
use cairn_gateway_protocol::auth::sign::uri_encode;
use maud::{Markup, html};

use super::query::{FolderQuery, SortColumn};
use super::{name_or_placeholder, selection_buttons};
use crate::console_url;
use crate::form::{self, hidden_input};
use crate::formatting::{format_size, render_time};
use crate::icons::{self, Icon};
use crate::language::{t, tf};
use crate::menu::row_menu;
use crate::page::is_history_view;
use crate::transfer::{PreviewKind, preview_kind};

/// The size of the largest image that the grid shows, and of all images on one page, in bytes. The browser loads whole
/// objects, because the server creates no thumbnails.
const MAX_PREVIEW_LEN: u64 = 8 << 20;
const MAX_TOTAL_PREVIEW_LEN: u64 = 96 << 20;

/// The id of the form that the menus of single entries submit, so that they ignore the checkboxes.
const ENTRY_FORM_ID: &str = "entry";

/// The folder that a page shows, and how.
#[derive(Clone, Copy)]
pub(super) struct FolderLocation<'a> {
    pub bucket: &'a str,
    pub folder: &'a str,
    /// `grid`, or empty for the table.
    pub view: &'a str,
}

/// A folder or an object.
struct FolderItem<'a> {
    /// The object key, or the folder's prefix.
    key: &'a str,
    object: Option<&'a ListedObject>,
    location: FolderLocation<'a>,
}

impl FolderItem<'_> {
    /// The key relative to the folder of the page.
    fn relative_key(&self) -> &str {
        self.key.strip_prefix(self.location.folder).unwrap_or(self.key)
    }

    fn name(&self) -> &str {
        name_or_placeholder(self.relative_key().trim_end_matches('/'))
    }

    /// The form field by which a `Selection` names this item.
    fn form_field_name(&self) -> &'static str {
        if self.object.is_some() { "key" } else { "prefix" }
    }

    fn checkbox(&self) -> Markup {
        let label = match self.object {
            Some(_) => tf("Select {name}", &[("name", &self.relative_key())]),
            None => tf("Select folder {name}", &[("name", &self.relative_key())]),
        };
        // After Back, a browser would restore the ticks by position, although the rows may have moved.
        html! { input type="checkbox" autocomplete="off" name=(self.form_field_name()) value=(uri_encode(self.key)) aria-label=(label); }
    }

    fn icon(&self) -> Markup {
        self.object.map_or(icons::FOLDER, |_| Icon::for_key(self.key)).svg()
    }

    /// Renders the link that opens the item, with `picture` before its name.
    fn render_link(&self, picture: &Markup) -> Markup {
        let FolderLocation { bucket, view, .. } = self.location;
        let (class, url) = match self.object {
            Some(_) => ("object", console_url("object", &[("bucket", bucket), ("key", self.key)])),
            None => ("folder", console_url("objects", &[("bucket", bucket), ("folder", self.key), ("view", view)])),
        };
        html! { a class=(class) href=(url) { (picture) span { (self.name()) } } }
    }

    fn render_actions(&self) -> Markup {
        let url_params =
            [("bucket", self.location.bucket), (if self.object.is_some() { "key" } else { "folder" }, self.key)];
        let download = console_url(if self.object.is_some() { "download" } else { "zip" }, &url_params);
        let label = tf("Download {name}", &[("name", &self.name())]);
        let items = html! {
            @if self.object.is_some() { a href={ (console_url("object", &url_params)) "#share" } { (t("Share…")) } }
            @for (page, label) in [("copy", t("Copy…")), ("move", t("Rename or move…")), ("delete", t("Delete…"))] {
                @if page == "copy" || !is_history_view(self.location.bucket) {
                    button.destructive[page == "delete"] form=(ENTRY_FORM_ID) formaction=(console_url(page, &[])) name=(self.form_field_name()) value=(uri_encode(self.key)) { (label) }
                }
            }
        };
        html! { a.tool href=(download) aria-label=(label) title=(t("Download")) { (icons::DOWNLOAD.svg()) } (row_menu(self.name(), &items)) }
    }
}

pub(super) fn render_entries(query: FolderQuery<'_>, page: &ListedObjectsPage) -> Markup {
    let location = query.location;
    let folders = page.folders.iter().map(|key| FolderItem { key, object: None, location });
    let objects = page.objects.iter().map(|object| FolderItem { key: &object.key, object: Some(object), location });
    let items: Vec<_> = folders.chain(objects).collect();
    let fields = html! { (hidden_input("bucket", location.bucket)) (hidden_input("folder", &uri_encode(location.folder))) (hidden_input("view", location.view)) };
    html! {
        (form::render_post_form(&console_url("delete", &[]), "choice", html! {
            (fields)
            // The grid has no column headings, and a phone has no room for all of them.
            p.hint.sort-links.phone-only[location.view.is_empty()] {
                (t("Sort by:"))
                @for column in SortColumn::ALL {
                    " " a href=(query.sorted_by(column).page_url("")) aria-current=[(column == query.order.column).then_some("true")] { (column.label()) }
                }
            }
            @if location.view.is_empty() { (render_table(query, &items)) } @else { (render_grid(&items)) }
            div.chosen {
                button formaction=(console_url("zip", &[])) { (t("Download")) }
                (selection_buttons(location.bucket))
                span id="count" data-text=(t("{count} selected")) aria-live="polite" {}
            }
        }))
        (form::detached_form(ENTRY_FORM_ID, fields))
    }
}

fn render_table(query: FolderQuery<'_>, items: &[FolderItem<'_>]) -> Markup {
    let heading = |column: SortColumn, class: &str| {
        let direction = if query.order.is_descending { "descending" } else { "ascending" };
        let state = (column == query.order.column).then_some(direction);
        html! { th class=(class) aria-sort=[state] { a href=(query.sorted_by(column).page_url("")) { (column.label()) } } }
    };
    html! {
        table.listing {
            thead {
                tr {
                    td.tick { input type="checkbox" autocomplete="off" id="all" aria-label=(t("Select all on this page")); }
                    (heading(SortColumn::Name, "")) (heading(SortColumn::Size, "number")) (heading(SortColumn::Modified, "wide"))
                    th { span.unseen { (t("Actions")) } }
                }
            }
            tbody {
                @for item in items {
                    tr {
                        td.tick { (item.checkbox()) }
                        td.name { (item.render_link(&item.icon())) }
                        td.number { @if let Some(object) = item.object { (format_size(object.size)) } }
                        td.wide { @if let Some(object) = item.object { (render_time(&object.modified)) } }
                        td.tools { div { (item.render_actions()) } }
                    }
                }
            }
        }
    }
}

fn render_grid(items: &[FolderItem<'_>]) -> Markup {
    let mut remaining_bytes = MAX_TOTAL_PREVIEW_LEN;
    let mut has_skipped = false;
    let mut tiles = Vec::new();
    for item in items {
        let mut source = None;
        if let Some(image) =
            item.object.filter(|object| object.size > 0 && preview_kind("", item.key) == Some(PreviewKind::Image))
        {
            if image.size <= MAX_PREVIEW_LEN.min(remaining_bytes) {
                remaining_bytes -= image.size;
                // The ETag ensures that the browser gets the listed object, and not a larger replacement.
                let query = [
                    ("bucket", item.location.bucket),
                    ("key", item.key),
                    ("etag", image.etag.as_str()),
                    ("thumbnail", "1"),
                ];
                source = Some(console_url("preview", &query));
            } else {
                has_skipped = true;
            }
        }
        let picture = html! { span.thumbnail { (item.icon()) @if let Some(source) = source { img src=(source) alt="" loading="lazy" decoding="async"; } } };
        tiles.push(html! {
            li {
                (item.checkbox())
                (item.render_link(&picture))
                div.tools { span.hint { @if let Some(object) = item.object { (format_size(object.size)) } } (item.render_actions()) }
            }
        });
    }
    html! {
        label.check { input type="checkbox" autocomplete="off" id="all"; (t("Select all on this page")) }
        ul.grid { @for tile in tiles { (tile) } }
        @if has_skipped {
            p.hint { (tf("Previews are limited to {each} per image and {total} per page. Open an image to see it.", &[("each", &format_size(MAX_PREVIEW_LEN)), ("total", &format_size(MAX_TOTAL_PREVIEW_LEN))])) }
        }
    }
}
