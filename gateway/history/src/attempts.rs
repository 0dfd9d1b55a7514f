//! Links the attempts of one restore, so that its undo returns to the state before the first of them.
//!
//! Before its first change, a restore creates a *marker*: a job snapshot of the same moment as its undo snapshot, whose
//! name identifies the keys, the source and the undo snapshot. The marker stays until every key is restored, another
//! restore of the same keys ends, or it expires.

use cairn_gateway_admin_types::history::HistoryRestoreRequest;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::history::{BucketSnapshot, HistoryPoint, SnapshotKind};

use super::{overview, snapshots};

/// For how long a repeated restore counts as another attempt: 24 hours, the shortest life of an undo snapshot.
const MARKER_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;

/// The beginnings of the names of markers.
pub struct RestoreMarkers {
    /// Common to all restores of the same keys.
    keys_prefix: String,
    /// Followed by the name of the undo snapshot.
    restore_prefix: String,
}

impl RestoreMarkers {
    pub fn for_request(request: &HistoryRestoreRequest, to: &HistoryPoint) -> Self {
        let digest = |text: &str| blake3::hash(text.as_bytes()).to_hex().chars().take(12).collect::<String>();
        // All times count as one source, because repeating a rewind to "10 minutes ago" names another second.
        let source = if matches!(to, HistoryPoint::Time(_)) { "" } else { request.to.as_str() };
        let keys_prefix = format!("unfinished-{}", digest(&format!("{} {}", request.exact, request.prefix)));
        Self { restore_prefix: format!("{keys_prefix}{}-", digest(source)), keys_prefix }
    }

    /// Returns the undo snapshot of an unfinished first attempt.
    pub async fn fetch_earlier_attempt_undo_name(&self, access: &BucketAccess) -> Result<Option<String>, S3Error> {
        let all_snapshots = overview::load_overview(access).await?.snapshots;
        let exists =
            |name: &&str| all_snapshots.iter().any(|other| other.kind == SnapshotKind::Undo && other.name == *name);
        Ok(job_snapshot_names(&all_snapshots)
            .filter_map(|name| name.strip_prefix(&self.restore_prefix))
            .find(exists)
            .map(str::to_owned))
    }

    /// Creates the marker of a first attempt.
    pub async fn create_marker(&self, access: &BucketAccess, undo: &str) -> Result<(), S3Error> {
        let name = format!("{}{undo}", self.restore_prefix);
        let at = HistoryPoint::Snapshot(undo.to_owned());
        match snapshots::take_snapshot(access, &name, &at, SnapshotKind::Job, Some(MARKER_LIFETIME_MS)).await {
            // Below level 5, a bucket may have no place left for the marker. That must not block the restore.
            Err(error) if !matches!(error.code, Code::LimitExceeded | Code::SnapshotAlreadyExists) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the markers of these keys, except this restore's own if it `has_failures`. An error is only logged,
    /// because markers expire.
    pub async fn delete_obsolete_restore_markers(&self, access: &BucketAccess, has_failures: bool) {
        let all_snapshots = match overview::load_overview(access).await {
            Ok(overview) => overview.snapshots,
            Err(error) => {
                tracing::warn!(bucket = access.bucket_name(), %error, "failed to find a restore's marker; it will expire");
                return;
            }
        };
        let entry = access.loaded_bucket().entry.clone();
        for BucketSnapshot { name, kind, .. } in all_snapshots {
            let is_kept = has_failures && name.starts_with(&self.restore_prefix);
            if kind == SnapshotKind::Job && name.starts_with(&self.keys_prefix) && !is_kept {
                snapshots::delete_pin_best_effort(
                    access.gateway(),
                    access.authorized_pass(),
                    entry.group,
                    entry.id,
                    &name,
                )
                .await;
            }
        }
    }
}

fn job_snapshot_names(all_snapshots: &[BucketSnapshot]) -> impl Iterator<Item = &str> {
    all_snapshots.iter().filter(|snapshot| snapshot.kind == SnapshotKind::Job).map(|snapshot| snapshot.name.as_str())
}
