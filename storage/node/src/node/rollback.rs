//! Remembers that `cairn recover` may have rolled back metadata, until an audit has checked its references.
//!
//! Older metadata can name chunks that garbage collection has since deleted. No disk misses those, so only a pass over
//! the references finds them. An empty file in each data directory records that this pass is due.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::{durable, runtime};

use super::state::NodeContext;

const AUDIT_MARKER_FILE: &str = "audit-due";
/// A status reads the repair queues and the nodes' reports concurrently. This outlasts the difference, so that it cannot
/// combine the queues from before the audit with a report from after it.
const STATUS_OVERLAP_DELAY: Duration = Duration::from_secs(3);

/// Records that an audit is due. Call it before the metadata changes. Blocks the thread.
pub fn mark_audit_due(directory: &Path) -> Result<(), StartError> {
    let marker = directory.join(AUDIT_MARKER_FILE);
    durable::write_atomic(&marker, &[], durable::PRIVATE_MODE).map_err(|error| StartError::from_io(marker, &error))
}

/// Blocks the thread.
pub fn is_audit_due(directories: &[PathBuf]) -> bool {
    directories.iter().any(|directory| directory.join(AUDIT_MARKER_FILE).exists())
}

/// Runs the audit if one is due. After a restart, it begins again.
pub async fn audit_if_due(context: Arc<NodeContext>) {
    if !context.state.is_audit_due.load(Ordering::Acquire) {
        return;
    }
    tracing::info!("checking that the chunks of the recovered metadata exist");
    let chunks = cairn_storage_repair::queue_all_incomplete_chunks(&context.client).await;
    if chunks == 0 {
        tracing::info!("all chunks of the recovered metadata exist");
    } else {
        tracing::warn!(chunks, "queued chunks of the recovered metadata for repair; `cairn status` reports any loss");
        tokio::time::sleep(STATUS_OVERLAP_DELAY).await;
    }
    context.state.is_audit_due.store(false, Ordering::Release);
    let directories = context.state.options.directories.clone();
    // A marker that stays only causes another audit.
    let remove =
        move || directories.iter().for_each(|path| drop(durable::remove_if_exists(&path.join(AUDIT_MARKER_FILE))));
    let _ = runtime::spawn_blocking(remove).await;
}
