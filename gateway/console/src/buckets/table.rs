//! The table of buckets: search, sorting and pagination.

use std::cmp::Ordering;

use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};

use super::facts::{self, BucketRowFacts, ObjectCount};
use crate::exposure::exposure_badge;
use crate::formatting::{format_size, render_time};
use crate::language::{format_number, t, tf, tn};
use crate::menu::row_menu;
use crate::{ConsoleRequest, console_url, form, icons};

/// Buckets per page. This bounds the S3 calls that a page makes.
const PAGE_LEN: usize = 50;

/// The sort order, from the query parameters `sort` and `order`.
#[derive(Clone, Copy)]
struct BucketSortOrder<'a> {
    column: &'a str,
    is_descending: bool,
}

impl<'a> BucketSortOrder<'a> {
    fn from_request(request: &'a ConsoleRequest) -> Self {
        let column = Some(request.query_param_or_empty("sort"))
            .filter(|name| ["size", "objects", "owner", "created"].contains(name));
        Self { column: column.unwrap_or("name"), is_descending: request.query_param_or_empty("order") == "desc" }
    }

    fn direction(self) -> &'static str {
        if self.is_descending { "desc" } else { "asc" }
    }

    /// Compares two values of the column. Unknown values come last in both directions.
    fn compare<T: Ord>(self, left: Option<T>, right: Option<T>) -> Ordering {
        match (left, right) {
            (Some(left), Some(right)) if self.is_descending => right.cmp(&left),
            (Some(left), Some(right)) => left.cmp(&right),
            (left, right) => left.is_none().cmp(&right.is_none()),
        }
    }

    /// Whether ListBuckets reports the column. Other columns are known only for the buckets on the page.
    fn covers_all_pages(self) -> bool {
        matches!(self.column, "name" | "created")
    }
}

/// Renders one page of the buckets in `list`, a ListBuckets response.
pub(super) async fn render_bucket_table(request: &ConsoleRequest, list: XmlElement) -> Markup {
    let next = &list.child_text("ContinuationToken").to_owned();
    let mut buckets: Vec<_> =
        list.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket")).collect();
    let search = request.query_param_or_empty("search").trim();
    let after = request.query_param_or_empty("after");
    let order = BucketSortOrder::from_request(request);
    let listed_count = buckets.len();
    let needle = search.to_lowercase();
    buckets.retain(|bucket| bucket.child_text("Name").contains(&needle));
    if order.covers_all_pages() {
        let field = if order.column == "name" { "Name" } else { "CreationDate" };
        buckets.sort_by(|left, right| order.compare(Some(left.child_text(field)), Some(right.child_text(field))));
    }
    let matching = buckets.len();
    let pages = matching.div_ceil(PAGE_LEN).max(1);
    let page = request.query_param_or_empty("page").parse().unwrap_or(1_usize).clamp(1, pages);
    let page_buckets: Vec<XmlElement> =
        buckets.into_iter().skip((page - 1) * PAGE_LEN).take(PAGE_LEN).cloned().collect();
    // Counting takes over the request's memory reservation, which has covered the list until now.
    drop(list);
    let names: Vec<&str> = page_buckets.iter().map(|bucket| bucket.child_text("Name")).collect();
    let facts = facts::collect_bucket_facts(request, &names).await;
    let mut rows: Vec<(&XmlElement, BucketRowFacts)> = page_buckets.iter().zip(facts).collect();
    rows.sort_by(|(_, left), (_, right)| {
        let compare_by = |value_of: fn(&ObjectCount) -> u64| {
            order.compare(left.count.as_ref().map(value_of), right.count.as_ref().map(value_of))
        };
        match order.column {
            "size" => compare_by(|count| count.bytes),
            "objects" => compare_by(|count| count.objects),
            "owner" => order.compare(left.owner.as_ref(), right.owner.as_ref()),
            _ => Ordering::Equal,
        }
    });

    let url = |order: BucketSortOrder<'_>, after: &str, page: usize| {
        let page = page.to_string();
        let sort = order.column;
        let direction = order.direction();
        console_url(
            "buckets",
            &[("search", search), ("sort", sort), ("order", direction), ("after", after), ("page", &page)],
        )
    };
    let heading = |column: &'static str, class: &str, label: &str| {
        let is_current = column == order.column;
        let starts_descending = matches!(column, "size" | "objects" | "created");
        let new_order = BucketSortOrder {
            column,
            is_descending: if is_current { !order.is_descending } else { starts_descending },
        };
        let state = is_current.then_some(if order.is_descending { "descending" } else { "ascending" });
        let page = if new_order.covers_all_pages() || order.column == "created" { 1 } else { page };
        html! { th class=(class) aria-sort=[state] { a href=(url(new_order, after, page)) { (label) } } }
    };
    html! {
        form.filter method="get" action=(console_url("buckets", &[])) role="search" {
            (form::hidden_input("sort", order.column)) (form::hidden_input("order", order.direction())) (form::hidden_input("after", after))
            input name="search" type="search" value=(search) aria-label=(t("Search buckets")) placeholder=(t("Search buckets")) autocapitalize="none" spellcheck="false";
            button { (t("Search")) }
        }
        @if rows.is_empty() {
            div.empty { p { (tf("No bucket name contains “{text}”.", &[("text", &search)])) } }
        } @else {
            table.listing.buckets {
                thead { tr {
                    (heading("name", "", t("Name")))
                    (heading("size", "number", t("Size")))
                    (heading("objects", "number wide", t("Objects")))
                    (heading("owner", "wide", t("Owner")))
                    (heading("created", "wide wider", t("Created")))
                    th { span.unseen { (t("Actions")) } }
                } }
                tbody { @for (bucket, facts) in &rows { (render_row(bucket, facts)) } }
            }
            p.hint {
                (tn("{count} bucket", "{count} buckets", matching as u64)) ". "
                (t("Sizes cover current objects, without earlier versions."))
                @if rows.iter().any(|(_, facts)| facts.count.as_ref().is_some_and(ObjectCount::is_partial)) {
                    " " (t("≥ marks a partial count. Click it to count the whole bucket."))
                }
                @if pages > 1 && !order.covers_all_pages() { " " (t("This column sorts only the buckets on this page.")) }
            }
        }
        @if !next.is_empty() || !after.is_empty() {
            p.hint { (tf("Search and sorting cover {count} buckets at a time. Other pages have more.", &[("count", &format_number(listed_count as u64))])) }
        }
        p.pages {
            @if page > 1 { a.button href=(url(order, after, page - 1)) { (t("Previous page")) } " " }
            @else if !after.is_empty() { a.button href=(url(order, "", 1)) { (t("First page")) } " " }
            @if page < pages { a.button href=(url(order, after, page + 1)) { (t("Next page")) } }
            @else if !next.is_empty() { a.button href=(url(order, next, 1)) { (t("Next page")) } }
        }
    }
}

fn render_row(bucket: &XmlElement, facts: &BucketRowFacts) -> Markup {
    let name = bucket.child_text("Name");
    let bucket_params = [("bucket", name)];
    let unknown = html! { span.unknown title=(t("You lack the permission to read this, or it is not available right now.")) { (t("unknown")) } };
    let count_cell = |text: fn(&ObjectCount) -> String| match &facts.count {
        Some(count) if count.is_partial() => {
            html! { a href=(console_url("usage", &bucket_params)) { "≥ " (text(count)) } }
        }
        Some(count) => html! { (text(count)) },
        None => unknown.clone(),
    };
    // A phone has no room for these two columns.
    let objects = facts.count.as_ref().map(|count| {
        let bound = if count.is_partial() { "≥ " } else { "" };
        format!("{bound}{}", tn("{count} object", "{count} objects", count.objects))
    });
    let summary: Vec<String> = objects.into_iter().chain(facts.owner.clone()).collect();
    let actions = html! {
        a href=(console_url("settings", &[bucket_params[0], ("of", "public")])) { (t("Public read access")) }
        a href=(console_url("usage", &bucket_params)) { (t("Usage")) }
        a href=(console_url("settings", &bucket_params)) { (t("Settings")) }
    };
    html! {
        tr {
            td.name { div.labelled {
                a.bucket href=(console_url("objects", &bucket_params)) { (icons::BUCKET.svg()) span { (name) } }
                span.badges { (exposure_badge(facts.exposure)) (setting_badges(facts)) }
            } span.hint.phone-only { (summary.join(" · ")) } }
            td.number { (count_cell(|count| format_size(count.bytes))) }
            td.number.wide { (count_cell(|count| format_number(count.objects))) }
            td.wide.owner { @if let Some(owner) = &facts.owner { (owner) } @else { (unknown) } }
            td.wide.wider { (render_time(bucket.child_text("CreationDate"))) }
            td.tools { div { (row_menu(name, &actions)) } }
        }
    }
}

fn setting_badges(facts: &BucketRowFacts) -> Markup {
    let settings = [
        (facts.is_versioned, t("versioned"), t("Versioning")),
        (facts.is_locked, t("locked"), t("Object Lock")),
        (facts.is_encrypted, t("encrypted"), t("Encryption")),
    ];
    let unknown: Vec<_> = settings.iter().filter(|(state, ..)| state.is_none()).map(|(.., name)| *name).collect();
    html! {
        @for (state, badge, _) in settings { @if state == Some(true) { span.badge { (badge) } } }
        @if !unknown.is_empty() { span.badge.unknown title=(unknown.join(", ")) { (t("settings unknown")) } }
    }
}
