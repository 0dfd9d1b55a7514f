//! Changes the directories of a [`TestServer`], and waits for its disks to settle.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::{TestServer, eventually};

impl TestServer {
    /// Adds a new directory to the next start, and returns its path.
    pub fn add_disk(&mut self, name: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::create_dir(&path).expect("a new directory");
        self.disks.push(path.clone());
        path
    }

    /// Deletes a directory of the stopped server, and omits it from the next start.
    pub fn destroy_disk(&mut self, path: &Path) {
        std::fs::remove_dir_all(path).expect("the directory is deleted");
        self.disks.retain(|disk| disk != path);
    }

    /// Waits until the status is healthy, no repair is queued, and the disks hold exactly `pieces` copies and shards.
    pub async fn wait_for_healthy_pieces(&self, pieces: u64, timeout: Duration) {
        eventually(&format!("healthy with {pieces} pieces"), timeout, || async {
            let response = self.s3().send("GET", "/_cairn/admin/v1/status", "", Vec::new()).await;
            let bytes = response.expect("a response").bytes().await.expect("a body");
            let status: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            status["health"] == "healthy"
                && status["queued_repairs"] == 0
                && self.sum_metric("cairn_chunk_chunks", "").await == pieces as f64
        })
        .await;
    }
}
