//! Raises the open file limit, and installs the descriptor budget of a server process.

use anyhow::{Result, ensure};
use cairn_storage::descriptors::DescriptorLimits;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::memory::ProcessRoles;

const RAISE_LIMIT_ADVICE: &str = "raise `ulimit -n`, or LimitNOFILE of a systemd service, to 65536 or more";

/// Raises the open file limit to its maximum. Each connection, segment and index table uses a file descriptor.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, the budget follows the lower limit, and `install` warns.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Installs the budget, and warns if it lowers a limit. `max_connections` is the limit that the settings give the S3
/// port. Must run before any port or disk is opened.
///
/// # Errors
/// A budget is already installed.
pub fn install_budget(ProcessRoles { serves_s3, disks, .. }: ProcessRoles, max_connections: usize) -> Result<()> {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
    let budget = DescriptorLimits::from_open_file_limit(limit, disks, serves_s3);
    let unlimited = DescriptorLimits::from_open_file_limit(usize::MAX, disks, serves_s3);
    if !budget.covers_disks {
        tracing::warn!(limit, disks, "the open file limit is too low for this many disks; {RAISE_LIMIT_ADVICE}");
    }
    if serves_s3 && budget.client_connections < max_connections {
        let connections = budget.client_connections;
        tracing::warn!(limit, connections, "the open file limit lowers --connections; {RAISE_LIMIT_ADVICE}");
    }
    if budget.internal_connections < unlimited.internal_connections {
        let connections = budget.internal_connections;
        tracing::warn!(
            limit,
            connections,
            "the open file limit lowers the number of internal connections; {RAISE_LIMIT_ADVICE}"
        );
    }
    ensure!(budget.install(), "the descriptor budget is already set");
    Ok(())
}
