//! Records the process's metrics and serves them, without authentication, at the `--metrics` address.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use axum::routing::get;
use cairn_cli_common::log_output;
use cairn_storage::scrape;
use cairn_storage::supervisor::tasks;
use http::header;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tower::limit::GlobalConcurrencyLimitLayer;

/// Interval at which recorded samples are folded into their histograms, so that they do not pile up between scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of scrapes served concurrently.
const MAX_CONCURRENT_SCRAPES: usize = 4;

/// Upper bounds of the buckets of the duration histograms, in seconds.
const DURATION_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// Installs the global metrics recorder.
///
/// # Errors
/// A recorder is already installed.
pub fn install_recorder() -> Result<PrometheusHandle> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), DURATION_BUCKETS)?
        .install_recorder()?;
    register_help_texts();
    tasks::METRICS_UPKEEP.spawn(handle.clone(), |upkeep| async move {
        loop {
            publish_dropped_lines();
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            upkeep.run_upkeep();
        }
    });
    Ok(handle)
}

/// The log keeps its own count, because it starts before the recorder.
fn publish_dropped_lines() {
    metrics::counter!("cairn_log_lines_dropped_total").absolute(log_output::dropped_lines());
}

/// Registers the help text of each metric in `metrics.txt`.
fn register_help_texts() {
    for line in include_str!("metrics.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut fields = line.splitn(3, ' ');
        let (Some(kind), Some(series), Some(help)) = (fields.next(), fields.next(), fields.next()) else { continue };
        let name = series.split_once('{').map_or(series, |(name, _labels)| name);
        match kind {
            "counter" => metrics::describe_counter!(name, help),
            "gauge" => {
                metrics::describe_gauge!(name, help);
                scrape::describe_gauge(name, help);
            }
            _ => metrics::describe_histogram!(name, help),
        }
    }
}

/// Serves `/metrics` at `address` for as long as the process lives.
///
/// # Errors
/// The port is in use.
pub async fn spawn_server_if_configured(address: Option<SocketAddr>, handle: PrometheusHandle) -> Result<()> {
    let Some(address) = address else { return Ok(()) };
    let listener = tokio::net::TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot serve metrics at {address}"))?;
    let render = move || {
        publish_dropped_lines();
        let handle = handle.clone();
        async move {
            let text =
                tokio::task::spawn_blocking(move || scrape::render_metrics(handle.render())).await.unwrap_or_default();
            ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
        }
    };
    let router =
        Router::new().route("/metrics", get(render)).layer(GlobalConcurrencyLimitLayer::new(MAX_CONCURRENT_SCRAPES));
    tasks::METRICS_LISTENER.spawn(cairn_gateway::server::serve_auxiliary(listener, router));
    Ok(())
}
