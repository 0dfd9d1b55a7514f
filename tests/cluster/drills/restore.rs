//! The steps and checks of a drill whose cluster was formed with `cairn restore --metadata-only`.
//!
//! The backup's objects arrive one at a time, and count as acknowledged from then on. The others must be reported as
//! awaited, never as lost, and no prune may delete their backup.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

use rand::seq::IteratorRandom;
use serde_json::Value;
use tempfile::TempDir;

use super::site::CHUNK_LEN;
use super::{BUCKET, INLINE_LEN, OBJECT_SIZES, OperatorDrill};
use crate::harness::{TestServer, cairn_command, seeded_body};

const BACKED_UP_OBJECTS: u64 = 60;
/// Above the keys of the drill's own writes, so that it does not delete the restored objects as its oldest.
const FIRST_KEY: u64 = 1 << 32;

/// A repository whose newest backup is empty, so that only the restore needs the one before it.
pub struct PendingRestore {
    directory: TempDir,
    backup_name: String,
    /// The length of each object whose chunks have not arrived, by its key.
    awaited_objects: BTreeMap<u64, usize>,
}

impl PendingRestore {
    pub async fn with_new_backup() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let key_file = directory.path().join("key");
        fs::write(&key_file, "the key of this drill's backup, which is long enough").expect("a key file");
        fs::set_permissions(&key_file, fs::Permissions::from_mode(0o600)).expect("a private file");
        let sizes = OBJECT_SIZES.into_iter().filter(|len| *len > INLINE_LEN).cycle();
        let awaited = (FIRST_KEY..FIRST_KEY + BACKED_UP_OBJECTS).zip(sizes).collect();
        let mut restore = Self { directory, backup_name: String::new(), awaited_objects: awaited };

        let server = TestServer::start(1, &["--metadata-groups", "1", "--chunk-size", &CHUNK_LEN.to_string()]).await;
        let s3 = server.s3();
        s3.create_bucket(BUCKET).await;
        for (key, len) in &restore.awaited_objects {
            s3.put(BUCKET, &key.to_string(), seeded_body(*key, *len)).await;
        }
        restore.run_on_repository(&["backup"], &["--endpoint", &server.url()]).await;
        restore.backup_name = restore.list_backups().remove(0);
        for key in restore.awaited_objects.keys() {
            s3.delete(BUCKET, &key.to_string()).await;
        }
        restore.run_on_repository(&["backup"], &["--endpoint", &server.url()]).await;
        restore
    }

    /// Restores the metadata into the data directory of a cluster's first node.
    pub async fn restore_metadata(&self, directory: &Path, settings: &[&str]) {
        let directory = directory.to_str().expect("a path in UTF-8");
        self.run_on_repository(
            &["restore"],
            &[&[directory, "--metadata-only", "--backup", &self.backup_name], settings].concat(),
        )
        .await;
    }

    /// Runs `command` on the repository, and requires that it succeeds.
    async fn run_on_repository(&self, command: &[&str], arguments: &[&str]) {
        let mut process = cairn_command();
        process.args(command).arg(self.directory.path().join("repository")).args(arguments);
        process.args([OsStr::new("--key-file"), self.directory.path().join("key").as_os_str()]);
        let Output { status, stderr, .. } =
            tokio::task::spawn_blocking(move || process.output()).await.expect("it ends").expect("it runs");
        assert!(status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&stderr));
    }

    fn list_backups(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.path().join("repository/backups")).expect("a repository");
        entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("a name")).collect()
    }

    /// Prunes all but the newest backup, and returns whether the restored one is left.
    async fn backup_survives_prune(&self) -> bool {
        self.run_on_repository(&["backup", "prune"], &["--keep-last", "1"]).await;
        self.list_backups().contains(&self.backup_name)
    }

    /// Requires that the status reports the restore, and no loss.
    pub fn assert_reported_in_status(&self, status: &Value) {
        let has_problem =
            |kind: &str| status["problems"].as_array().into_iter().flatten().any(|problem| problem["kind"] == kind);
        // The root group may be electing a leader.
        assert!(has_problem("restore-unfinished") || status["health"] != "healthy", "{status:#}");
        assert!(!has_problem("data-lost") && status["lost_chunks"] == 0, "{status:#}");
    }
}

impl OperatorDrill {
    /// Stores the chunks of a few objects, with the request that `cairn restore --chunks` sends.
    pub(super) async fn restore_some_objects(&mut self) {
        for _ in 0..3 {
            let awaited = &mut self.restore.as_mut().expect("a restore").awaited_objects;
            // The last object stays for the end of the drill.
            let Some(key) = awaited.keys().skip(1).copied().choose(&mut self.rng) else { return };
            let len = awaited.remove(&key).expect("an awaited object");
            for chunk in seeded_body(key, len).chunks(CHUNK_LEN) {
                let path = format!("/_cairn/admin/v1/restore/chunks/1/{}", blake3::hash(chunk).to_hex());
                self.assert_succeeds("restore", key, async || self.try_put(&path, chunk.to_vec()).await).await;
            }
            self.objects.insert(key, len);
        }
    }

    /// Runs a prune, a read and fsck, and compares them with the objects that have not arrived.
    pub(super) async fn inspect_restore(&self) {
        let restore = self.restore.as_ref().expect("a restore");
        assert!(restore.backup_survives_prune().await, "a prune has deleted the awaited backup");
        let key = *restore.awaited_objects.keys().next().expect("an awaited object");
        self.assert_succeeds("GET", key, async || {
            let response = self.s3.send("GET", &format!("/{BUCKET}/{key}"), "", Vec::new()).await;
            let text = response.map_err(|error| error.to_string())?.text().await.unwrap_or_default();
            if text.contains("has not been restored") { Ok(()) } else { Err(text) }
        })
        .await;
        let awaited: usize = restore.awaited_objects.values().map(|len| len.div_ceil(CHUNK_LEN)).sum();
        self.assert_succeeds("fsck", key, async || {
            let (_, output) = self.site.cluster.run_cli(&["fsck", "--repair", "--json"]).await;
            let report = output.lines().find_map(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
            let is_expected = report["awaited_chunks"] == awaited && report["problems"]["lost"].is_null();
            if is_expected { Ok(()) } else { Err(format!("{awaited} chunks are awaited, but fsck reports {output}")) }
        })
        .await;
    }

    /// Ends the restore, if there is one. The cluster must have recovered from its faults.
    pub(super) async fn finish_restore(&mut self) {
        let Some(mut restore) = self.restore.take() else { return };
        // The command refuses a scheme for which the cluster has too few disks.
        self.site.cluster.try_cli(&["config", "set", "redundancy", "copies"]).await.expect("the scheme is set");
        restore.run_on_repository(&["restore"], &["--chunks", "--endpoint", &self.site.cluster.url()]).await;
        self.objects.append(&mut restore.awaited_objects);
        assert!(!restore.backup_survives_prune().await, "the backup is kept after its restore has ended");
        self.follow_advice_until_healthy().await;
    }
}
