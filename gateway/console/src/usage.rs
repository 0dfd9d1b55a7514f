//! Bucket usage page. It counts by listing, in batches; the form carries the running totals.

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{decoded, versions};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::form::{self, hidden};
use super::formatting::size;
use super::language::{t, tf};
use super::objects::tabs;
use super::settings::quota;
use super::{ConsoleRequest, Page, link, values};
use crate::language::grouped;

/// How many pages of 1,000 versions one request lists.
const PAGES: usize = 20;

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let bucket = visit.bucket()?;
    let mut sums = [0_u64; 5];
    for (sum, posted) in sums.iter_mut().zip(values(&visit.form, "sum")) {
        *sum = posted.parse().unwrap_or(0);
    }
    let mut next = Some((decoded(visit.field("key")), visit.field("version").to_owned()));
    for _ in 0..PAGES {
        let Some((key, version)) = &next else { break };
        let found = versions(visit, bucket, "", ((key, version), 1_000, true)).await?;
        for past in &found.past {
            let more = match past.size {
                Some(bytes) if past.is_current => [1, bytes, 0, 0, 0],
                Some(bytes) => [0, 0, 1, bytes, 0],
                None => [0, 0, 0, 0, 1],
            };
            sums.iter_mut().zip(more).for_each(|(sum, more)| *sum = sum.saturating_add(more));
        }
        next = found.next;
    }
    let [objects, bytes, earlier, earlier_bytes, markers] = sums;
    let uploads = visit.read(Call::get(bucket, "").with("uploads", "").with("encoding-type", "url")).await;
    let quota = quota::get(visit, bucket).await.ok().flatten();
    // Absent without `s3:ListSnapshots`, and below cluster level 4.
    let history = visit.history_unrecorded(bucket).await.ok();
    let held = history.map(|history| (history.usage.objects, history.usage.bytes));
    let figure = |name: &str, count: u64, bytes: Option<u64>, is_partial: bool| {
        html! { div.card { dt { (name) } dd { strong { @if is_partial { "≥ " } (grouped(count)) } @if let Some(bytes) = bytes { " " (size(bytes)) } } } }
    };
    let content = html! {
        (tabs(bucket, "", "usage"))
        h1 { (t("Usage")) }
        dl.sums {
            (figure(t("Objects"), objects, Some(bytes), next.is_some()))
            (figure(t("Earlier versions"), earlier, Some(earlier_bytes), next.is_some()))
            (figure(t("Delete markers"), markers, None, next.is_some()))
            @if let Some((count @ 1.., bytes)) = held { (figure(t("Kept by history"), count, Some(bytes), false)) }
            @if let Ok(list) = uploads { (figure(t("Unfinished uploads"), list.all("Upload").count() as u64, None, list.get("IsTruncated") == "true")) }
        }
        @if let Some((key, version)) = &next {
            (form::post(&link("usage", &[("bucket", bucket)]), if visit.form.has("sum") { "card continue" } else { "card" }, html! {
                (hidden("key", &uri_encode(key))) (hidden("version", version))
                @for sum in sums { (hidden("sum", &sum.to_string())) }
                p { (t("This bucket is large, and only part of it has been counted so far.")) }
                button { (t("Count the rest")) }
            }))
        }
        @if let Some(usage) = quota {
            section.card {
                h2 { (t("Quota")) @if usage.counts_from.is_some() { " " span.badge.fair { (t("still counting")) } } }
                (fill(t("Size"), usage.bytes, usage.quota.bytes, size))
                (fill(t("Objects"), usage.objects, usage.quota.objects, grouped))
            }
        }
    };
    Ok(Page { title: format!("{} · {bucket}", t("Usage")), content })
}

fn fill(name: &str, used: u64, limit: Option<u64>, words: fn(u64) -> String) -> Markup {
    html! {
        @if let Some(limit) = limit {
            label { (name) ": " (tf("{used} of {limit}", &[("used", &words(used)), ("limit", &words(limit))])) progress value=(used) max=(limit.max(1)) {} }
        }
    }
}
