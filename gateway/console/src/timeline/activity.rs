//! The chart of a bucket's writes and deletes over time, and the search for the second before a burst of them.

use std::ops::Range;

use cairn_gateway_admin_types::history::{ActivityBin, ActivityReport};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_base::types::{ClusterLevel, now_ms};
use maud::{Markup, html};

use super::scope::RestoreScope;
use crate::formatting::{format_duration, format_time, render_time};
use crate::frame::error_notice;
use crate::language::{format_number, t, tf, tn};
use crate::{ConsoleRequest, console_url};

const SECOND_MS: u64 = 1_000;
/// The most bars in a chart.
const MAX_BARS: u64 = 60;
/// The number of bins in each request of a search, and the most requests in each of its two phases.
const SEARCH_BINS: u64 = 600;
const MAX_SEARCH_REQUESTS: usize = 12;
/// A second belongs to a burst if the burst's peak is at most this many times as high.
const PEAK_RATIO: u64 = 20;
/// The longest pause within a burst, such as a client's listing between two batches of deletes.
const MAX_PAUSE_MS: u64 = 3_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ActivitySeries {
    Writes,
    Deletes,
}

impl ActivitySeries {
    const ALL: [Self; 2] = [Self::Writes, Self::Deletes];

    /// Returns the name in URLs and style sheets.
    fn name(self) -> &'static str {
        if self == Self::Writes { "writes" } else { "deletes" }
    }

    fn count(self, bin: &ActivityBin) -> u64 {
        if self == Self::Writes { bin.writes } else { bin.deletes }
    }

    fn label(self, count: u64) -> String {
        match self {
            Self::Writes => tn("{count} write", "{count} writes", count),
            Self::Deletes => tn("{count} delete", "{count} deletes", count),
        }
    }
}

async fn fetch_activity(
    request: &ConsoleRequest,
    bucket: &str,
    range_ms: Range<u64>,
    bins: u64,
) -> Result<ActivityReport, S3Error> {
    request
        .call_api(
            routes::activity(bucket)
                .with_query("from-ms", range_ms.start)
                .with_query("to-ms", range_ms.end)
                .with_query("bins", bins),
        )
        .await
}

/// Renders the chart of the whole window, or of as many seconds as the query parameter `last` gives.
pub(super) async fn render_window_chart(request: &ConsoleRequest, bucket: &str) -> Markup {
    if request.gateway.cluster_level() < ClusterLevel::V5 {
        return html! {};
    }
    let last = request.query_param_or_empty("last").parse::<u64>().ok();
    let from_ms = last.map(|seconds| now_ms().saturating_sub(seconds.saturating_mul(SECOND_MS)));
    let activity = match request
        .call_api(routes::activity(bucket).with_query("bins", MAX_BARS).with_optional_query("from-ms", from_ms))
        .await
    {
        Ok(activity) => activity,
        Err(error) => return error_notice(&error),
    };
    let url = |series: ActivitySeries, start_ms: u64| {
        let [start, end] = [start_ms, start_ms + activity.step_ms].map(|ms| ms.to_string());
        console_url("history", &[("bucket", bucket), ("before", series.name()), ("start", &start), ("end", &end)])
    };
    html! {
        section.card {
            h2 { (t("Writes and deletes")) }
            nav.pills aria-label=(t("Time range")) {
                @for (seconds, label) in [("", t("Whole window")), ("86400", t("Last day")), ("3600", t("Last hour")), ("300", t("Last 5 minutes"))] {
                    a.button.compact href=(console_url("history", &[("bucket", bucket), ("last", seconds)])) aria-current=[(seconds == request.query_param_or_empty("last")).then_some("true")] { (label) }
                }
            }
            (render_chart(&activity, None, &url))
            p.hint { (t("Click a bar to go to the second before its largest burst began. You see the changes before anything is restored.")) }
        }
    }
}

/// Renders the minute around `at_ms`, in which a click picks exactly one second. The chart is optional on its page, so
/// it is omitted if it cannot be read.
pub(super) async fn render_chart_around(
    request: &ConsoleRequest,
    bucket: &str,
    scope: &RestoreScope,
    at_ms: u64,
) -> Markup {
    let half_ms = MAX_BARS / 2 * SECOND_MS;
    let Ok(activity) = fetch_activity(request, bucket, at_ms.saturating_sub(half_ms)..at_ms + half_ms, MAX_BARS).await
    else {
        return html! {};
    };
    html! {
        div.card {
            (render_chart(&activity, Some(at_ms), &|_, start_ms| scope.changes_url(bucket, &format_history_timestamp(start_ms))))
            p.hint { (t("The shaded part is after the chosen time. Click a bar to start at that second instead.")) }
        }
    }
}

/// Draws writes upwards and deletes downwards. Each has its own scale, so that heavy writing hides no mass delete.
fn render_chart(
    activity: &ActivityReport,
    chosen_ms: Option<u64>,
    url: &dyn Fn(ActivitySeries, u64) -> String,
) -> Markup {
    html! {
        @for series in ActivitySeries::ALL {
            @let peak = activity.bins.iter().map(|bin| series.count(bin)).max().unwrap_or(0);
            div class={ "activity " (series.name()) } {
                p {
                    strong { (series.label(activity.bins.iter().map(|bin| series.count(bin)).sum())) } " "
                    span.hint { (tf("up to {count} in {period}", &[("count", &format_number(peak)), ("period", &format_duration(activity.step_ms / SECOND_MS))])) }
                }
                div {
                    @for bin in &activity.bins {
                        @let count = series.count(bin);
                         @let is_after = chosen_ms.is_some_and(|ms| bin.start_ms >= ms);
                        @if count == 0 { span.after[is_after] {} } @else {
                            @let label = format!("{}, {}", series.label(count), format_time(&format_iso_8601(bin.start_ms)));
                            a.after[is_after] href=(url(series, bin.start_ms)) title=(label) aria-label=(label) {
                                svg viewBox="0 0 10 100" preserveAspectRatio="none" aria-hidden="true" {
                                    rect x="1" width="8" height=((count.saturating_mul(100) / peak).max(3)) {}
                                }
                            }
                        }
                    }
                }
            }
        }
        p.range.hint { (render_time(&format_iso_8601(activity.from_ms))) (render_time(&format_iso_8601(activity.to_ms))) }
        @if let Some(from_ms) = activity.counted_from_ms {
            p.notice.caution { (t("There are too many changes to draw. The chart omits those before:")) " " (render_time(&format_iso_8601(from_ms))) }
        }
    }
}

/// Returns the point before the largest burst in the clicked bar. A bar can span hours and hold unrelated changes, and
/// a burst can span several bars. So this finds the bar's busiest second, and follows the burst back from there.
pub(super) async fn find_point_before_burst(request: &ConsoleRequest, bucket: &str) -> Result<String, S3Error> {
    let series = ActivitySeries::ALL
        .into_iter()
        .find(|series| series.name() == request.query_param_or_empty("before"))
        .ok_or(Code::InvalidArgument)?;
    let number = |name: &str| request.query_param_or_empty(name).parse::<u64>().map_err(|_| Code::InvalidArgument);
    let mut range_ms = number("start")?..number("end")?;
    let mut peak = 0;
    for _ in 0..MAX_SEARCH_REQUESTS {
        let activity = fetch_activity(request, bucket, range_ms, SEARCH_BINS).await?;
        let busiest =
            activity.bins.iter().rev().max_by_key(|bin| series.count(bin)).filter(|bin| series.count(bin) > 0);
        let busiest = busiest.ok_or(Code::OutsideHistoryWindow)?;
        (range_ms, peak) = (busiest.start_ms..busiest.start_ms + activity.step_ms, series.count(busiest));
        if activity.step_ms <= SECOND_MS {
            break;
        }
    }
    let mut start_ms = range_ms.start;
    for _ in 0..MAX_SEARCH_REQUESTS {
        let from_ms = start_ms.saturating_sub(SEARCH_BINS * SECOND_MS);
        let earlier = fetch_activity(request, bucket, from_ms..start_ms, SEARCH_BINS).await?;
        start_ms = burst_start(&earlier.bins, series, start_ms, peak);
        if start_ms > from_ms + MAX_PAUSE_MS {
            break;
        }
    }
    Ok(format_history_timestamp(start_ms))
}

/// Extends a burst from `start_ms` back through the `earlier` seconds, and returns its new start.
fn burst_start(earlier: &[ActivityBin], series: ActivitySeries, mut start_ms: u64, peak: u64) -> u64 {
    for bin in earlier.iter().rev().filter(|bin| series.count(bin).saturating_mul(PEAK_RATIO) >= peak) {
        if bin.start_ms + SECOND_MS + MAX_PAUSE_MS >= start_ms {
            start_ms = bin.start_ms;
        }
    }
    // A burst that begins late in a second has few changes in it.
    let first = earlier.iter().find(|bin| bin.start_ms + SECOND_MS == start_ms && series.count(bin) > 0);
    first.map_or(start_ms, |bin| bin.start_ms)
}

/// Formats a time as the history API takes it: `20261227T101500Z`.
fn format_history_timestamp(at_ms: u64) -> String {
    format_iso_8601(at_ms).replace(".000", "").replace(['-', ':'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_includes_its_pauses_and_its_first_second_but_no_unrelated_deletes() {
        for (deletes, expected) in [
            (&[][..], 0),
            (&[0, 900, 0, 0, 0], 1),
            (&[900, 0, 0, 0, 0], 5),
            (&[1, 0, 2, 900], 2),
            (&[3, 3, 3, 3, 900], 3),
        ] {
            let bin = |(second, deletes): (u64, &u64)| ActivityBin {
                start_ms: second * SECOND_MS,
                writes: 7,
                deletes: *deletes,
                first_delete_ms: None,
            };
            let bins: Vec<_> = (0..).zip(deletes).map(bin).collect();
            let start_ms = burst_start(&bins, ActivitySeries::Deletes, bins.len() as u64 * SECOND_MS, 1_000);
            assert_eq!(start_ms, expected * SECOND_MS, "{deletes:?}");
        }
    }
}
