//! Bucket usage page. It counts by listing, in batches; the form carries the running totals.

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListingDepth, list_versions_page, percent_decode};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::form::{self, hidden_input};
use super::formatting::format_size;
use super::language::{t, tf};
use super::objects::render_bucket_tabs;
use super::settings::quota;
use super::{ConsolePage, ConsoleRequest, console_url, param_values};
use crate::language::format_number;

/// How many pages of 1,000 versions one request lists.
const LISTINGS_PER_REQUEST: usize = 20;

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let mut sums = [0_u64; 5];
    for (sum, posted) in sums.iter_mut().zip(param_values(&request.form, "sum")) {
        *sum = posted.parse().unwrap_or(0);
    }
    let mut next =
        Some((percent_decode(request.form_field_or_empty("key")), request.form_field_or_empty("version").to_owned()));
    for _ in 0..LISTINGS_PER_REQUEST {
        let Some((key, version)) = &next else { break };
        let page = list_versions_page(request, bucket, "", (key, version), 1_000, ListingDepth::Recursive).await?;
        for entry in &page.versions {
            let increment = match entry.size {
                Some(bytes) if entry.is_current => [1, bytes, 0, 0, 0],
                Some(bytes) => [0, 0, 1, bytes, 0],
                None => [0, 0, 0, 0, 1],
            };
            sums.iter_mut().zip(increment).for_each(|(sum, increment)| *sum = sum.saturating_add(increment));
        }
        next = page.next;
    }
    let [objects, bytes, earlier, earlier_bytes, markers] = sums;
    let uploads =
        request.call_s3_xml(S3Call::get(bucket, "").with_query("uploads", "").with_query("encoding-type", "url")).await;
    let quota = quota::load_usage_if_quota_is_set(request, bucket).await.ok().flatten();
    // Absent without `s3:ListSnapshots`, and below cluster level 4.
    let history = request.history_overview_unaudited(bucket).await.ok();
    let history_usage = history.map(|history| (history.usage.objects, history.usage.bytes));
    let total_card = |name: &str, count: u64, bytes: Option<u64>, is_partial: bool| {
        html! { div.card { dt { (name) } dd { strong { @if is_partial { "≥ " } (format_number(count)) } @if let Some(bytes) = bytes { " " (format_size(bytes)) } } } }
    };
    let content = html! {
        (render_bucket_tabs(bucket, "", "usage"))
        h1 { (t("Usage")) }
        dl.sums {
            (total_card(t("Objects"), objects, Some(bytes), next.is_some()))
            (total_card(t("Earlier versions"), earlier, Some(earlier_bytes), next.is_some()))
            (total_card(t("Delete markers"), markers, None, next.is_some()))
            @if let Some((count @ 1.., bytes)) = history_usage { (total_card(t("Kept by history"), count, Some(bytes), false)) }
            @if let Ok(list) = uploads { (total_card(t("Unfinished uploads"), list.children_named("Upload").count() as u64, None, list.child_text("IsTruncated") == "true")) }
        }
        @if earlier > 0 {
            p.hint { a href=(console_url("settings", &[("bucket", bucket), ("of", "lifecycle")])) { (t("Remove earlier versions with a lifecycle rule")) } }
        }
        @if let Some((key, version)) = &next {
            (form::render_post_form(&console_url("usage", &[("bucket", bucket)]), if request.form.has("sum") { "card continue" } else { "card" }, html! {
                (hidden_input("key", &uri_encode(key))) (hidden_input("version", version))
                @for sum in sums { (hidden_input("sum", &sum.to_string())) }
                p { (t("This bucket is large, and only part of it has been counted so far.")) }
                button { (t("Count the rest")) }
            }))
        }
        @if let Some(usage) = quota {
            section.card {
                h2 { (t("Quota")) @if usage.counts_from.is_some() { " " span.badge.fair { (t("still counting")) } } }
                (render_quota_bar(t("Size"), usage.bytes, usage.quota.bytes, format_size))
                (render_quota_bar(t("Objects"), usage.objects, usage.quota.objects, format_number))
            }
        }
    };
    Ok(ConsolePage { title: format!("{} · {bucket}", t("Usage")), content })
}

fn render_quota_bar(name: &str, used: u64, limit: Option<u64>, format_value: fn(u64) -> String) -> Markup {
    html! {
        @if let Some(limit) = limit {
            label { (name) ": " (tf("{used} of {limit}", &[("used", &format_value(used)), ("limit", &format_value(limit))])) progress value=(used) max=(limit.max(1)) {} }
        }
    }
}
