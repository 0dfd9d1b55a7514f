//! Runs admin commands against a [`TestServer`].

use std::time::{Duration, Instant};

use serde_json::Value;

use super::{TestServer, cairn_command};

const STATUS_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the binary, and returns its exit code and all its output.
pub async fn run_cli(arguments: &[&str]) -> (i32, String) {
    let output = tokio::process::Command::from(cairn_command()).args(arguments).output().await.expect("it runs");
    (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

impl TestServer {
    /// Runs an admin command, and returns its exit code and all its output.
    pub async fn run_cli(&self, arguments: &[&str]) -> (i32, String) {
        run_cli(&[arguments, &["--endpoint", &self.url()]].concat()).await
    }

    /// Runs an admin command, and returns its output or its error.
    pub async fn try_cli(&self, arguments: &[&str]) -> Result<String, String> {
        let (code, text) = self.run_cli(arguments).await;
        if code == 0 { Ok(text) } else { Err(text) }
    }

    pub async fn status(&self) -> Value {
        let response = self.s3().send("GET", "/_cairn/admin/v1/status", "", Vec::new()).await.expect("a response");
        serde_json::from_slice(&response.bytes().await.expect("a body")).unwrap_or_default()
    }

    /// Returns the first status for which `condition` is true.
    pub async fn wait_for_status(&self, description: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + STATUS_TIMEOUT;
        loop {
            let status = self.status().await;
            if condition(&status) {
                return status;
            }
            if Instant::now() > deadline {
                panic!(
                    "{description}: not within {STATUS_TIMEOUT:?}\n{}",
                    self.try_cli(&["status"]).await.unwrap_or_else(|error| error)
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the cluster is healthy, no repair is queued, and every disk that is up has checked its pieces.
    ///
    /// An empty cluster is healthy before its new disks have finished their first check. If it stores a chunk in that
    /// time, the status cannot count on those disks, and reports a lower tolerance until they finish.
    pub async fn wait_until_settled(&self) -> Value {
        let is_checking = |disk: &Value| disk["state"] != "removed" && disk["up"] == true && disk["checked"] == false;
        let is_settled = |status: &Value| {
            status["health"] == "healthy"
                && status["queued_repairs"] == 0
                && !status["disks"].as_array().into_iter().flatten().any(is_checking)
        };
        self.wait_for_status("healthy and checked", is_settled).await
    }

    /// Returns the id of the disk in the directory at `index`.
    pub fn disk_id(&self, index: usize) -> String {
        let identity = std::fs::read(self.disks[index].join("cairn.json")).expect("an identity");
        let identity: Value = serde_json::from_slice(&identity).expect("JSON");
        identity["disk"].as_str().expect("an id").to_owned()
    }
}
