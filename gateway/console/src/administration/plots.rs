//! SVG plots of this gateway's traffic in the last hour. Labels are HTML, so that they keep their size on a phone.

use cairn_gateway_core::audit::host_name;
use cairn_gateway_core::traffic::{self, SAMPLE_INTERVAL, TrafficCounter, TrafficSample};
use maud::{Markup, html};

use crate::formatting::{format_duration, format_size};
use crate::language::{Language, format_number, t, tf};

/// The minimum number of points that the time axis spans, and the maximum number of points per line.
const POINT_COUNT_BOUNDS: (usize, usize) = (12, 120);

type PlotLine = (&'static str, fn(&TrafficSample) -> Option<f64>);

pub(super) fn render_traffic_plots() -> Markup {
    let samples = traffic::recent_samples();
    let samples_per_point = samples.len().div_ceil(POINT_COUNT_BOUNDS.1).max(1);
    let points: Vec<_> = samples.rchunks(samples_per_point).map(TrafficSample::merge).collect();
    let seconds = (points.len().max(POINT_COUNT_BOUNDS.0) * samples_per_point) as u64 * SAMPLE_INTERVAL.as_secs();
    let plot = |title, format_value: fn(f64) -> String, lines: &[PlotLine]| {
        render_plot(&points, seconds, title, format_value, lines)
    };
    html! {
        h2.part { (t("Traffic")) }
        p.hint { (tf("Requests to this gateway on {server}, for up to the last hour.", &[("server", &host_name())])) }
        div.plots {
            (plot(t("Throughput"), |bytes| format!("{}/s", format_size(bytes as u64)), &[
                (t("received"), |sample| Some(sample.per_second(TrafficCounter::ReceivedBytes))),
                (t("sent"), |sample| Some(sample.per_second(TrafficCounter::SentBytes))),
            ]))
            (plot(t("Requests"), format_rate, &[(t("completed"), |sample| Some(sample.requests_per_second()))]))
            (plot(t("Latency"), |seconds| format!("{} ms", format_decimal(seconds * 1e3)), &[
                (t("median"), |sample| sample.latency_quantile(0.5)),
                (t("99th percentile"), |sample| sample.latency_quantile(0.99)),
            ]))
            (plot(t("Errors"), format_rate, &[
                (t("client (4xx)"), |sample| Some(sample.per_second(TrafficCounter::ClientErrors))),
                (t("server (5xx)"), |sample| Some(sample.per_second(TrafficCounter::ServerErrors))),
            ]))
        }
    }
}

fn format_rate(value: f64) -> String {
    format!("{}/s", format_decimal(value))
}

fn format_decimal(value: f64) -> String {
    if value >= 10.0 {
        return format_number(value.round() as u64);
    }
    let text = ((value * 100.0).round() / 100.0).to_string();
    if Language::current() == Language::German { text.replace('.', ",") } else { text }
}

/// Renders one plot, scaled to its highest value. `points` are ordered newest first.
fn render_plot(
    points: &[TrafficSample],
    seconds: u64,
    title: &str,
    format_value: fn(f64) -> String,
    lines: &[PlotLine],
) -> Markup {
    let max_value = lines.iter().flat_map(|(_, value)| points.iter().filter_map(value)).fold(0.0, f64::max);
    let peak = tf("peak {value}", &[("value", &format_value(max_value))]);
    html! {
        figure.card.plot {
            figcaption { strong { (title) } span.hint { (peak) } }
            svg viewBox="0 0 600 100" preserveAspectRatio="none" role="img" aria-label={ (title) ", " (peak) } {
                path.rule d="M0 0H600M0 50H600M0 100H600" {}
                @for (index, (_, value)) in lines.iter().enumerate() { path.second[index > 0] d=(svg_path(points.iter().map(value), max_value)) {} }
            }
            div.axis.hint { span { "−" (format_duration(seconds)) } span { (t("now")) } }
            ul { @for (index, (name, value)) in lines.iter().enumerate() {
                li.second[index > 0] { (name) " " strong { (points.first().and_then(value).map_or("–".to_owned(), format_value)) } }
            } }
        }
    }
}

/// Builds an SVG path from right to left, with gaps for missing values. An isolated value becomes a short dash.
fn svg_path(values: impl ExactSizeIterator<Item = Option<f64>>, max_value: f64) -> String {
    let step = 600.0 / (values.len().max(POINT_COUNT_BOUNDS.0) - 1) as f64;
    let mut path = String::new();
    let mut is_drawing = false;
    for (index, value) in values.enumerate() {
        if let Some(value) = value {
            let x = 600.0 - index as f64 * step;
            let y = 100.0 - 100.0 * value / max_value.max(f64::MIN_POSITIVE);
            path += &if is_drawing { format!("L{x:.0} {y:.0}") } else { format!("M{x:.0} {y:.0}h-3") };
        }
        is_drawing = value.is_some();
    }
    path
}
