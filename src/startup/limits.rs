//! Derives the limits on memory, file descriptors and HTTP connections from the settings.

use anyhow::Result;
use cairn_gateway::server::{ConnectionOptions, ServerLimits};
use cairn_storage::descriptors;

use crate::memory::ProcessRoles;
use crate::options::ProcessSettings;

/// Installs the budgets for memory and file descriptors.
pub(super) fn install_budgets(settings: &ProcessSettings, process: ProcessRoles) -> Result<()> {
    crate::memory::install_budget(&settings.memory, process)?;
    // A default that is lowered, but still allows thousands of connections, needs no warning.
    let default_connections = crate::memory::max_connections(&settings.memory).min(ServerLimits::default().connections);
    crate::startup::descriptors::install_budget(process, settings.memory.connections.unwrap_or(default_connections))
}

pub(super) fn http_limits(settings: &ProcessSettings) -> ServerLimits {
    let budget = descriptors::installed_limits();
    let connections = crate::memory::max_connections(&settings.memory).min(budget.client_connections);
    // Leave an eighth of the connections to other addresses, except of a small number that the operator chose.
    let mut per_address = connections / 8 * 7;
    if settings.memory.connections == Some(connections) {
        per_address = per_address.max(ServerLimits::default().connections_per_address);
    }
    ServerLimits {
        connections,
        connections_per_address: settings.connections_per_address.unwrap_or(per_address),
        lane: budget.overflow_connections,
        min_rate: settings.min_rate,
        ..settings.limits.server
    }
}

pub(super) fn connection_options(settings: &ProcessSettings) -> ConnectionOptions {
    let mut options = ConnectionOptions::new(settings.limits.idle_timeout);
    options.header_case = settings.compatibility.header_case;
    options
}
