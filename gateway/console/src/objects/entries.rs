//! The folders and objects of one page, as a table or as a grid with image previews.

use cairn_gateway_console_calls::listing::{Entry, Listed};
use cairn_gateway_protocol::auth::sign::uri_encode;
use maud::{Markup, html};

use super::{choice_buttons, named};
use crate::form::{self, hidden};
use crate::formatting::{size, time};
use crate::icons::{self, Icon};
use crate::language::{t, tf};
use crate::link;
use crate::menu::row_menu;
use crate::page::is_past;
use crate::transfer::{Kind, kind};

/// The size of the largest image that the grid shows, and of all images on one page, in bytes. The browser loads whole
/// objects, because the server creates no thumbnails.
const MAX_PREVIEW_LEN: u64 = 8 << 20;
const MAX_PREVIEWS_LEN: u64 = 96 << 20;

/// The id of the form that the menus of single entries submit, so that they ignore the checkboxes.
const ENTRY_FORM: &str = "entry";

/// The folder that a page shows, and how.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub bucket: &'a str,
    pub folder: &'a str,
    /// `grid`, or empty for the table.
    pub view: &'a str,
}

/// A folder or an object.
struct Item<'a> {
    /// The object key, or the folder's prefix.
    key: &'a str,
    object: Option<&'a Entry>,
    at: Location<'a>,
}

impl Item<'_> {
    /// The key relative to the folder of the page.
    fn relative_key(&self) -> &str {
        self.key.strip_prefix(self.at.folder).unwrap_or(self.key)
    }

    fn name(&self) -> &str {
        named(self.relative_key().trim_end_matches('/'))
    }

    /// The form field by which a `Selection` names this item.
    fn field(&self) -> &'static str {
        if self.object.is_some() { "key" } else { "prefix" }
    }

    fn checkbox(&self) -> Markup {
        let label = match self.object {
            Some(_) => tf("Select {name}", &[("name", &self.relative_key())]),
            None => tf("Select folder {name}", &[("name", &self.relative_key())]),
        };
        html! { input type="checkbox" name=(self.field()) value=(uri_encode(self.key)) aria-label=(label); }
    }

    fn icon(&self) -> Markup {
        self.object.map_or(icons::FOLDER, |_| Icon::for_key(self.key)).svg()
    }

    /// Renders the link that opens the item, with `picture` before its name.
    fn anchor(&self, picture: &Markup) -> Markup {
        let Location { bucket, view, .. } = self.at;
        let (class, url) = match self.object {
            Some(_) => ("object", link("object", &[("bucket", bucket), ("key", self.key)])),
            None => ("folder", link("objects", &[("bucket", bucket), ("folder", self.key), ("view", view)])),
        };
        html! { a class=(class) href=(url) { (picture) span { (self.name()) } } }
    }

    fn actions(&self) -> Markup {
        let place = [("bucket", self.at.bucket), (if self.object.is_some() { "key" } else { "folder" }, self.key)];
        let download = link(if self.object.is_some() { "download" } else { "zip" }, &place);
        let label = tf("Download {name}", &[("name", &self.name())]);
        let items = html! {
            @if self.object.is_some() { a href={ (link("object", &place)) "#share" } { (t("Share…")) } }
            @for (page, label) in [("copy", t("Copy…")), ("move", t("Rename or move…")), ("delete", t("Delete…"))] {
                @if page == "copy" || !is_past(self.at.bucket) {
                    button.destructive[page == "delete"] form=(ENTRY_FORM) formaction=(link(page, &[])) name=(self.field()) value=(uri_encode(self.key)) { (label) }
                }
            }
        };
        html! { a.tool href=(download) aria-label=(label) title=(t("Download")) { (icons::DOWNLOAD.svg()) } (row_menu(self.name(), &items)) }
    }
}

pub(super) fn show(at: Location<'_>, listed: &Listed) -> Markup {
    let folders = listed.folders.iter().map(|key| Item { key, object: None, at });
    let objects = listed.objects.iter().map(|object| Item { key: &object.key, object: Some(object), at });
    let items: Vec<_> = folders.chain(objects).collect();
    let fields =
        html! { (hidden("bucket", at.bucket)) (hidden("folder", &uri_encode(at.folder))) (hidden("view", at.view)) };
    html! {
        (form::post(&link("delete", &[]), "choice", html! {
            (fields)
            @if at.view.is_empty() { (table(&items)) } @else { (grid(&items)) }
            div.chosen {
                button formaction=(link("zip", &[])) { (t("Download")) }
                (choice_buttons(at.bucket))
                span id="count" data-text=(t("{count} selected")) aria-live="polite" {}
            }
        }))
        (form::detached(ENTRY_FORM, fields))
    }
}

fn table(items: &[Item<'_>]) -> Markup {
    html! {
        table.listing {
            thead {
                tr {
                    td.tick { input type="checkbox" id="all" aria-label=(t("Select all on this page")); }
                    th { (t("Name")) } th.number { (t("Size")) } th.wide { (t("Last modified")) }
                    th { span.unseen { (t("Actions")) } }
                }
            }
            tbody {
                @for item in items {
                    tr {
                        td.tick { (item.checkbox()) }
                        td.name { (item.anchor(&item.icon())) }
                        td.number { @if let Some(object) = item.object { (size(object.size)) } }
                        td.wide { @if let Some(object) = item.object { (time(&object.modified)) } }
                        td.tools { div { (item.actions()) } }
                    }
                }
            }
        }
    }
}

fn grid(items: &[Item<'_>]) -> Markup {
    let (mut budget, mut has_skipped) = (MAX_PREVIEWS_LEN, false);
    let mut tiles = Vec::new();
    for item in items {
        let mut source = None;
        if let Some(image) = item.object.filter(|object| object.size > 0 && kind("", item.key) == Some(Kind::Image)) {
            if image.size <= MAX_PREVIEW_LEN.min(budget) {
                budget -= image.size;
                // The ETag ensures that the browser gets the listed object, and not a larger replacement.
                let query =
                    [("bucket", item.at.bucket), ("key", item.key), ("etag", image.etag.as_str()), ("thumbnail", "1")];
                source = Some(link("preview", &query));
            } else {
                has_skipped = true;
            }
        }
        let picture = html! { span.thumbnail { (item.icon()) @if let Some(source) = source { img src=(source) alt="" loading="lazy" decoding="async"; } } };
        tiles.push(html! {
            li {
                (item.checkbox())
                (item.anchor(&picture))
                div.tools { span.hint { @if let Some(object) = item.object { (size(object.size)) } } (item.actions()) }
            }
        });
    }
    html! {
        label.check { input type="checkbox" id="all"; (t("Select all on this page")) }
        ul.grid { @for tile in tiles { (tile) } }
        @if has_skipped {
            p.hint { (tf("Previews are limited to {each} per image and {total} per page. Open an image to see it.", &[("each", &size(MAX_PREVIEW_LEN)), ("total", &size(MAX_PREVIEWS_LEN))])) }
        }
    }
}
