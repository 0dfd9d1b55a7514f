//! The first steps of every server process: signal handlers, the metrics recorder and the supervisor.

mod hangup;
mod task_faults;

use anyhow::{Context, Result};
use cairn_cli_common::shutdown::{self, ShutdownSignal};
use cairn_storage::supervisor;
use cairn_storage::types::{EARLIEST_SET_CLOCK_MS, now_ms};
use metrics_exporter_prometheus::PrometheusHandle;

/// The exit status after the panic of an essential task: `EX_SOFTWARE` of sysexits.h.
const PANIC_EXIT_STATUS: u8 = 70;

/// Starts what all roles need. Must be called once, within the runtime.
///
/// # Errors
/// A thread or a signal handler cannot be set up.
pub fn init_signals_metrics_watchdog() -> Result<(ShutdownSignal, PrometheusHandle)> {
    let shutdown = ShutdownSignal::listen()?;
    hangup::spawn_reload_on_sighup().context("failed to handle SIGHUP")?;
    let metrics_handle = crate::startup::metrics::install_recorder()?;
    supervisor::start_watchdog(|| shutdown::flush_and_exit(PANIC_EXIT_STATUS))
        .context("failed to start the supervisor")?;
    task_faults::start_if_configured();
    if now_ms() < EARLIEST_SET_CLOCK_MS {
        tracing::error!("the system clock is not set; writes and signed requests fail until it is");
    }
    Ok((shutdown, metrics_handle))
}
