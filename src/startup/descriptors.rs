//! Raises the open file limit, and installs the descriptor budget of a server process.

use anyhow::{Result, ensure};
use cairn_storage::descriptors::Budget;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::memory::Process;

const REMEDY: &str = "raise `ulimit -n`, or LimitNOFILE of a systemd service, to 65536 or more";

/// Raises the open file limit to its maximum. Each connection, segment and index table uses a file descriptor.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, the budget follows the lower limit, and `install` warns.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Installs the budget, and warns if it lowers a limit. `wanted_connections` is the limit that the settings give the S3
/// port. Must run before any port or disk is opened.
///
/// # Errors
/// A budget is already installed.
pub fn install(Process { serves_s3, disks }: Process, wanted_connections: usize) -> Result<()> {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
    let (budget, unlimited) = (Budget::plan(limit, disks, serves_s3), Budget::plan(usize::MAX, disks, serves_s3));
    if !budget.covers_disks {
        tracing::warn!(limit, disks, "the open file limit is too low for this many disks; {REMEDY}");
    }
    if serves_s3 && budget.client_connections < wanted_connections {
        let connections = budget.client_connections;
        tracing::warn!(limit, connections, "the open file limit lowers --connections; {REMEDY}");
    }
    if budget.internal_connections < unlimited.internal_connections {
        let connections = budget.internal_connections;
        tracing::warn!(limit, connections, "the open file limit lowers the number of internal connections; {REMEDY}");
    }
    ensure!(budget.install(), "the descriptor budget is already set");
    Ok(())
}
