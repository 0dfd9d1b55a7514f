//! Links the attempts of one restore, so that its undo returns to the state before the first of them.
//!
//! Before its first change, a restore creates a *marker*: a job snapshot of the same moment as its undo snapshot, whose
//! name identifies the keys, the source and the undo snapshot. The marker stays until every key is restored, another
//! restore of the same keys ends, or it expires.

use cairn_gateway_admin_types::history::Restore;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::history::{Point, Snapshot, SnapshotKind};

use super::{overview, snapshots};

/// For how long a repeated restore counts as another attempt: 24 hours, the shortest life of an undo snapshot.
const MARKER_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;

/// The beginnings of the names of markers.
pub struct Attempts {
    /// Common to all restores of the same keys.
    of_keys: String,
    /// Followed by the name of the undo snapshot.
    of_restore: String,
}

impl Attempts {
    pub fn of(request: &Restore, to: &Point) -> Self {
        let digest = |text: &str| blake3::hash(text.as_bytes()).to_hex().chars().take(12).collect::<String>();
        // All times count as one source, because repeating a rewind to "10 minutes ago" names another second.
        let source = if matches!(to, Point::Time(_)) { "" } else { request.to.as_str() };
        let of_keys = format!("unfinished-{}", digest(&format!("{} {}", request.exact, request.prefix)));
        Self { of_restore: format!("{of_keys}{}-", digest(source)), of_keys }
    }

    /// Returns the undo snapshot of an unfinished first attempt.
    pub async fn first_undo(&self, access: &Access) -> Result<Option<String>, S3Error> {
        let all = overview::load(access).await?.snapshots;
        let exists = |name: &&str| all.iter().any(|other| other.kind == SnapshotKind::Undo && other.name == *name);
        Ok(jobs(&all).filter_map(|name| name.strip_prefix(&self.of_restore)).find(exists).map(str::to_owned))
    }

    /// Creates the marker of a first attempt.
    pub async fn begin(&self, access: &Access, undo: &str) -> Result<(), S3Error> {
        let (name, at) = (format!("{}{undo}", self.of_restore), Point::Snapshot(undo.to_owned()));
        match snapshots::take(access, &name, &at, SnapshotKind::Job, Some(MARKER_LIFETIME_MS)).await {
            // Below level 5, a bucket may have no place left for the marker. That must not block the restore.
            Err(error) if !matches!(error.code, Code::LimitExceeded | Code::SnapshotAlreadyExists) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the markers of these keys, except this restore's own if it `has_failures`. An error is only logged,
    /// because markers expire.
    pub async fn end(&self, access: &Access, has_failures: bool) {
        let all = match overview::load(access).await {
            Ok(overview) => overview.snapshots,
            Err(error) => {
                tracing::warn!(bucket = access.bucket(), %error, "failed to find a restore's marker; it will expire");
                return;
            }
        };
        let entry = access.found().entry.clone();
        for Snapshot { name, kind, .. } in all {
            let is_kept = has_failures && name.starts_with(&self.of_restore);
            if kind == SnapshotKind::Job && name.starts_with(&self.of_keys) && !is_kept {
                snapshots::unpin(access.gateway(), access.pass(), (entry.group, entry.id), &name).await;
            }
        }
    }
}

fn jobs(all: &[Snapshot]) -> impl Iterator<Item = &str> {
    all.iter().filter(|snapshot| snapshot.kind == SnapshotKind::Job).map(|snapshot| snapshot.name.as_str())
}
