//! The table of the largest buckets on the overview. Buckets have no stored size, so it lists their versions, within a
//! budget that keeps the page fast.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::percent_decode;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};
use tokio::time::{Instant, timeout_at};

use super::cluster::render_backticks_as_code;
use crate::formatting::format_size;
use crate::language::t;
use crate::{ConsoleRequest, console_url};

const MAX_SHOWN_BUCKETS: usize = 5;
const MAX_COUNTED_BUCKETS: &str = "1000";
/// Each bucket gets one listing of 1,000 versions. The larger buckets share this many further listings.
const EXTRA_LISTINGS: usize = 50;
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct BucketSize {
    name: String,
    /// Includes `earlier_bytes`.
    bytes: u64,
    earlier_bytes: u64,
    key_marker: String,
    version_marker: String,
    is_complete: bool,
}

pub(super) async fn render_table(request: &ConsoleRequest) -> Markup {
    let deadline = Instant::now() + COUNT_TIMEOUT;
    let list_buckets =
        request.call_s3_xml_unaudited(S3Call::get("", "").with_query("max-buckets", MAX_COUNTED_BUCKETS));
    let list = match timeout_at(deadline, Box::pin(list_buckets)).await {
        Ok(Ok(list)) => list,
        Ok(Err(error)) if error.code == Code::AccessDenied => return html! {},
        Ok(Err(_)) | Err(_) => return render_sizes(request, &[], false),
    };
    let names = list.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket"));
    let buckets =
        names.map(|bucket| BucketSize { name: bucket.child_text("Name").to_owned(), ..BucketSize::default() });
    let buckets: VecDeque<_> = buckets.collect();
    let mut sizes = count_in_turns(request, buckets, deadline).await;
    let is_complete = list.child_text("ContinuationToken").is_empty() && sizes.iter().all(|size| size.is_complete);
    sizes.retain(|size| size.bytes > 0);
    sizes.sort_by_key(|size| Reverse(size.bytes));
    render_sizes(request, &sizes, is_complete)
}

fn render_sizes(request: &ConsoleRequest, sizes: &[BucketSize], is_complete: bool) -> Markup {
    html! {
        @if !sizes.is_empty() || !is_complete { h2.part { (t("Largest buckets")) } }
        @if !sizes.is_empty() {
            table id="largest-buckets" {
                thead { tr { th { (t("Bucket")) } th.number { (t("Total size")) } th.number { (t("Earlier versions")) } } }
                tbody { @for size in sizes.iter().take(MAX_SHOWN_BUCKETS) { tr {
                    td.long { a href=(console_url("usage", &[("bucket", &size.name)])) { (size.name) } }
                    @for bytes in [size.bytes, size.earlier_bytes] {
                        td.number { @if !size.is_complete { "≥ " } (format_size(bytes)) }
                    }
                } } }
            }
        }
        @if !sizes.is_empty() && !request.caller.is_root() { p.hint { (t("Only the buckets that you can list are counted.")) } }
        @if !is_complete {
            p.hint { (render_backticks_as_code(t("Not everything was counted, so other buckets may be larger. Open a bucket to count all of it, or run `cairn du --versions s3://`."))) }
        }
    }
}

/// Counts the buckets one listing at a time, because a request has only one memory reservation. An unfinished bucket
/// goes to the end of the queue.
async fn count_in_turns(
    request: &ConsoleRequest,
    mut queue: VecDeque<BucketSize>,
    deadline: Instant,
) -> Vec<BucketSize> {
    let mut finished = Vec::new();
    for _ in 0..queue.len() + EXTRA_LISTINGS {
        let Some(mut size) = queue.pop_front_if(|_| Instant::now() < deadline) else { break };
        match timeout_at(deadline, Box::pin(count_next_page(request, &mut size))).await {
            Ok(Ok(())) if !size.is_complete => queue.push_back(size),
            _ => finished.push(size),
        }
    }
    finished.extend(queue);
    finished
}

async fn count_next_page(request: &ConsoleRequest, size: &mut BucketSize) -> Result<(), S3Error> {
    let mut call = S3Call::get(&size.name, "").with_query("versions", "").with_query("encoding-type", "url");
    for (name, marker) in [("key-marker", &size.key_marker), ("version-id-marker", &size.version_marker)] {
        if !marker.is_empty() {
            call = call.with_query(name, marker);
        }
    }
    let listing = request.call_s3_xml_unaudited(call).await?;
    for version in listing.children_named("Version") {
        let bytes = version.child_text("Size").parse().unwrap_or(0);
        size.bytes = size.bytes.saturating_add(bytes);
        if version.child_text("IsLatest") != "true" {
            size.earlier_bytes = size.earlier_bytes.saturating_add(bytes);
        }
    }
    size.is_complete = listing.child_text("IsTruncated") != "true";
    size.key_marker = percent_decode(listing.child_text("NextKeyMarker"));
    listing.child_text("NextVersionIdMarker").clone_into(&mut size.version_marker);
    Ok(())
}
