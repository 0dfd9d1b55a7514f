//! What a restored cluster holds, and what the operator must know before starting it.

use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_cli_backup::repository::BackupIndex;
use cairn_cli_common::confirm::{format_count, format_count_as, shell_quote};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{json::print_json_or_text, outln};
use cairn_storage::cluster::secret::{ROOT_CREDENTIALS_FILE, SECRET_FILE};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The most bucket names in one line of text. The JSON has all.
const MAX_LISTED_BUCKETS: usize = 20;

/// Also the output of `--json`, and stored in the markers of an unfinished restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRestoreSummary {
    pub users: u64,
    pub buckets: u64,
    pub versions: u64,
    pub bytes: u64,
    pub chunks: u64,
    /// Whether the chunks were left out.
    #[serde(default)]
    pub metadata_only: bool,
    /// Whether the repository keeps the backup from being pruned until the chunks are restored.
    #[serde(default)]
    pub is_backup_held: bool,
    /// The number of objects, versions and buckets whose data the repository lacks.
    #[serde(default)]
    pub not_restored: u64,
    /// The buckets whose rules were disabled.
    pub lifecycle_disabled: Vec<String>,
    pub replication_disabled: Vec<String>,
    /// The number of entries that were removed from replication queues.
    pub replication_dropped: u64,
    pub queued_events: u64,
    /// The number of secret keys and bucket keys that cannot be decrypted.
    pub locked_keys: u64,
    pub root_access_key: String,
    /// Whether root's keys in the backup cannot be decrypted, and are replaced.
    pub is_root_new: bool,
    /// Whether root's keys were written to the directories.
    pub is_root_saved: bool,
}

impl ClusterRestoreSummary {
    pub fn print(&self, endpoint: &AdminEndpoint, index: &BackupIndex, directories: &[PathBuf], has_secret: bool) {
        let mut report = json!(self);
        (report["backup"], report["time"]) = (json!(index.name), json!(index.formatted_time()));
        if !self.is_root_saved {
            // The server will give root the keys in the environment.
            report["root_access_key"] = json!(null);
        }
        print_json_or_text(endpoint, &report, || {
            let Self { users, buckets, versions, bytes, chunks, .. } = self;
            outln!(
                "Restored {}backup {} of {}: {}, {}, {} ({}).",
                if self.metadata_only { "the metadata of " } else { "" },
                index.name,
                index.formatted_time(),
                format_count(*users, "user"),
                format_count(*buckets, "bucket"),
                format_count(*versions, "object version"),
                ByteSize(*bytes)
            );
            match self.not_restored {
                0 if self.metadata_only => {}
                0 => outln!("No chunk is missing: {} on the disks.", format_count_as(*chunks, "is", "are")),
                lost => outln!("The restore is partial: {lost} of the backup's objects or buckets are missing."),
            }
            self.print_warnings();
            self.print_next_steps(directories, has_secret);
        });
    }

    fn print_warnings(&self) {
        outln!("Cluster settings such as out-after and gc-grace were reset. Review them with `cairn config show`.");
        if !self.lifecycle_disabled.is_empty() {
            let buckets = format_bucket_list(&self.lifecycle_disabled);
            outln!("Lifecycle rules were disabled, so that nothing expires before you enable them, in: {buckets}");
        }
        if !self.replication_disabled.is_empty() {
            let buckets = format_bucket_list(&self.replication_disabled);
            let dropped = format_count_as(self.replication_dropped, "queued entry was", "queued entries were");
            outln!("Replication rules were disabled, and {dropped} dropped, in: {buckets}");
        }
        if self.queued_events > 0 {
            outln!(
                "{} queued. A server with the same event targets delivers queued events, possibly for the second time.",
                format_count_as(self.queued_events, "event is", "events are")
            );
        }
        if self.locked_keys > 0 {
            outln!(
                "{} cannot be decrypted. `cairn key rotate` shows which.",
                format_count_as(self.locked_keys, "secret key or bucket key", "secret keys or bucket keys")
            );
        }
    }

    fn print_next_steps(&self, directories: &[PathBuf], has_secret: bool) {
        let file = |name| directories.first().map(|first| first.join(name).display().to_string()).unwrap_or_default();
        match (self.is_root_saved, self.is_root_new) {
            (true, false) => outln!("Root has its old keys, which are in {}.", file(ROOT_CREDENTIALS_FILE)),
            (true, true) => outln!("Root has new keys, which are in {}.", file(ROOT_CREDENTIALS_FILE)),
            (false, false) => outln!("Root has its old keys, until a server starts with others in its environment."),
            (false, true) => outln!("Root's old keys cannot be decrypted. Start the server with a new access key."),
        }
        match has_secret {
            true => outln!("Start the cluster with the same CAIRN_CLUSTER_SECRET and master keys:"),
            false => outln!(
                "The new cluster secret is in {}. Start the cluster without another one, and with the same master keys \
                 if you gave any:",
                file(SECRET_FILE)
            ),
        }
        let directories: Vec<String> = directories.iter().map(|path| shell_quote(&path.to_string_lossy())).collect();
        outln!("  cairn server {}", directories.join(" "));
        if self.metadata_only {
            outln!("Then start the other nodes with empty directories. Once all have joined, restore the chunks:");
            outln!("  cairn restore REPOSITORY --key-file FILE --chunks");
            match self.is_backup_held {
                true => outln!("Until then, `cairn backup prune` keeps this backup."),
                false => outln!("Do not prune the repository until then: nothing keeps this backup."),
            }
        }
    }
}

fn format_bucket_list(buckets: &[String]) -> String {
    match buckets.split_at_checked(MAX_LISTED_BUCKETS) {
        Some((listed, rest)) if !rest.is_empty() => {
            format!("{} and {} more with such rules", listed.join(", "), rest.len())
        }
        _ => buckets.join(", "),
    }
}
