//! Creates and deletes snapshots.

use cairn_gateway_admin_types::call::Empty;
use cairn_gateway_admin_types::history::{self as shown, NamedPoint};
use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gate::{Access, Pass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::bucket_name::{of_view, parse_point};
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::rfc_3339;
use cairn_storage_api::meta::history::{
    HistoryCommand, HistoryError, MAX_SNAPSHOT_NAME_LEN, MAX_SNAPSHOTS, Point, Snapshot, SnapshotKind, is_valid_name,
};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{BucketId, GroupId};

use super::input;
use super::step::{rejected, send};

/// How long the snapshot of a restore or fork lasts if that is never finished: seven days.
const JOB_LIFETIME_MS: u64 = 7 * 24 * 60 * 60 * 1000;

pub async fn create(gateway: &Gateway, mut request: Request) -> Result<shown::Snapshot, S3Error> {
    let access = history::admit(gateway, &request, Action::CreateSnapshot).await?;
    let NamedPoint { name, at } = input::body(gateway, &mut request, r#"{"name", "at"}"#).await?;
    request.trail.subject(Subject::Snapshot, &name);
    // A name that reads as another point could never be used.
    if !matches!(parse_point(&name), Some(Point::Snapshot(_))) {
        return Err(invalid_argument(format!(
            "A snapshot's name has up to {MAX_SNAPSHOT_NAME_LEN} lowercase letters, digits and hyphens, with no hyphen \
             at either end. It cannot be `now` or a time."
        )));
    }
    let at = input::point(&request, "at", at.as_deref().unwrap_or("now"))?;
    Ok(render(access.bucket(), take(&access, &name, &at, SnapshotKind::Manual, None).await?))
}

pub async fn delete(gateway: &Gateway, request: Request, name: &str) -> Result<Empty, S3Error> {
    request.trail.subject(Subject::Snapshot, name);
    let access = history::admit(gateway, &request, Action::DeleteSnapshot).await?;
    if !is_valid_name(name) {
        return Err(Code::NoSuchSnapshot.into());
    }
    let sent = send(&access, |bucket| HistoryCommand::DeleteSnapshot { bucket, name: name.to_owned() }).await?;
    sent.map(|_| Empty {}).map_err(rejected)
}

/// Creates a snapshot of the moment `at`.
///
/// # Errors
/// `SnapshotAlreadyExists`, `LimitExceeded`, `NoSuchSnapshot`, `OutsideHistoryWindow`.
pub async fn take(
    access: &Access,
    name: &str,
    at: &Point,
    kind: SnapshotKind,
    lifetime_ms: Option<u64>,
) -> Result<Snapshot, S3Error> {
    let command = |bucket| {
        let (name, at, kind) = (name.to_owned(), at.clone(), kind.clone());
        commands::CreateSnapshot { bucket, name, at, kind, lifetime_ms }
    };
    match send(access, command).await? {
        Ok(snapshot) => Ok(snapshot),
        Err(Rejection::Exists) => {
            Err(S3Error::with(Code::SnapshotAlreadyExists, format!("The snapshot {name} already exists.")))
        }
        Err(Rejection::LimitExceeded) => {
            let problem = format!("A bucket can have at most {MAX_SNAPSHOTS} snapshots. Delete one first.");
            Err(S3Error::with(Code::LimitExceeded, problem))
        }
        Err(rejection) => Err(rejected(rejection)),
    }
}

/// Keeps the moment `at` readable for a restore or a fork, and returns the name of the snapshot that does so.
pub async fn pin(access: &Access, job: &str, at: &Point) -> Result<String, S3Error> {
    let name = format!("{job}-{:016x}", rand::random::<u64>());
    Ok(take(access, &name, at, SnapshotKind::Job, Some(JOB_LIFETIME_MS)).await?.name)
}

/// Deletes a snapshot that [`pin`] created. A failure is only logged, because the snapshot expires.
pub async fn unpin(gateway: &Gateway, pass: Pass, (group, bucket): (GroupId, BucketId), name: &str) {
    let command = HistoryCommand::DeleteSnapshot { bucket, name: name.to_owned() };
    let error = match gateway.client(pass).submit(group, command).await {
        Ok(Ok(_) | Err(Rejection::UnknownBucket | Rejection::History(HistoryError::NoSuchSnapshot))) => return,
        Ok(Err(rejection)) => rejection.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(%bucket, snapshot = name, error, "failed to delete a job snapshot; it will expire");
}

pub fn render(bucket: &str, Snapshot { name, at_ms, kind, expires_ms, .. }: Snapshot) -> shown::Snapshot {
    let (kind, schedule) = match kind {
        SnapshotKind::Manual => (shown::SnapshotKind::Manual, None),
        SnapshotKind::Scheduled(schedule) => (shown::SnapshotKind::Scheduled, Some(schedule)),
        SnapshotKind::Undo => (shown::SnapshotKind::Undo, None),
        SnapshotKind::Job => (shown::SnapshotKind::Job, None),
    };
    let bucket = of_view(bucket, &name);
    shown::Snapshot { name, time: rfc_3339(at_ms), kind, schedule, expires: expires_ms.map(rfc_3339), bucket }
}
