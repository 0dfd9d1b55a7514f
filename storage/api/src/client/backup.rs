//! The cluster's side of a backup: holds garbage collection, and captures all groups at one moment.
//!
//! A capture pauses the state machine of every group's leader, and only then opens each paused state. A leader opens
//! its state only if it has applied nothing since its pause and has led without interruption. So at the moment of the
//! last pause, every change that any client had seen was in those states. And every change in them was committed
//! before that moment. A write that followed another is therefore never captured without it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{
    ClusterLevel, DiskId, GroupId, LevelTooLow, ROOT_GROUP, ReplicaId, UnixMillis, now_ms,
};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{Client, ServiceError};
use crate::meta::backup::{
    BackupCommand, BackupDestinationRecord, BackupStatus, ExportRequest, ExportResponse, ExportStep, MAX_BACKUP_HOLDS,
    PausePosition, UnfinishedRestore,
};
use crate::meta::{Command, Rejection, queries};

/// How long a backup holds the cluster without a renewal, in milliseconds.
pub const BACKUP_LEASE_MS: u64 = 5 * 60 * 1000;

/// When the pauses of a capture's first attempt expire, in milliseconds. Each further attempt doubles it, up to
/// [`MAX_PAUSE_MS`]. A pause normally ends much sooner, after two round trips.
const FIRST_PAUSE_MS: u32 = 250;
const MAX_PAUSE_MS: u32 = 2_000;
/// How long new attempts of a capture may begin. Longer than an election or the pause of a metadata repair.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long [`read_export_frame`] waits for a slow frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a step of a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Level(#[from] LevelTooLow),
    #[error("{MAX_BACKUP_HOLDS} backups are running, or were interrupted within the last five minutes")]
    TooMany,
    #[error("the backup has ended, or its hold on metadata group {0} has lapsed")]
    Lapsed(GroupId),
    #[error("the metadata groups could not all be paused at one moment")]
    Unsettled,
    #[error("metadata group {group} cannot be backed up: {cause}")]
    Failed { group: GroupId, cause: String },
    /// The step may be repeated.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

/// Where the export of a group is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExportSource {
    replica: ReplicaId,
    disk: DiskId,
    attempt: u32,
}

impl fmt::Display for ExportSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.replica, self.disk, self.attempt)
    }
}

impl FromStr for ExportSource {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (replica, rest) = text.split_once('.').ok_or(())?;
        let (disk, attempt) = rest.split_once('.').ok_or(())?;
        let replica = ReplicaId(replica.parse().map_err(drop)?);
        Ok(Self { replica, disk: disk.parse().map_err(drop)?, attempt: attempt.parse().map_err(drop)? })
    }
}

/// A running backup. Its exports stay open until [`end_backup`], or until it goes [`BACKUP_LEASE_MS`] without [`renew_backup`].
#[derive(Debug, Clone)]
pub struct BackupSession {
    pub id: u64,
    /// The captured moment, by this process's clock.
    pub time_ms: UnixMillis,
    /// Every group, the root group included.
    pub groups: Vec<(GroupId, ExportSource)>,
}

/// Holds all groups and opens their exports at one moment.
///
/// # Errors
/// See [`BackupError`]. The holds are then released, or lapse.
pub async fn begin_backup(client: &Client) -> Result<BackupSession, BackupError> {
    require_backup_level(client)?;
    let id = rand::random();
    let capture = async {
        set_backup_hold_on_all_groups(client, id, false).await?;
        open_exports_with_retries(client, id).await
    };
    let session = capture.await;
    if session.is_err() {
        release_all_groups(client, id).await.ok();
    }
    session
}

/// Extends the holds of a backup. Success proves that none of them has ever lapsed, so no chunk that the exports list
/// has been collected.
///
/// # Errors
/// [`BackupError::Lapsed`], [`BackupError::Service`].
pub async fn renew_backup(client: &Client, id: u64) -> Result<(), BackupError> {
    require_backup_level(client)?;
    set_backup_hold_on_all_groups(client, id, true).await
}

/// Ends a backup, and records it as the last completed one if `completed_name` gives its name. Can be repeated.
///
/// # Errors
/// [`BackupError::Lapsed`] if it cannot be recorded for that reason; [`BackupError::Service`].
pub async fn end_backup(client: &Client, id: u64, completed_name: Option<&str>) -> Result<(), BackupError> {
    require_backup_level(client)?;
    let record_result = match completed_name {
        Some(name) => {
            submit_backup_command(client, ROOT_GROUP, BackupCommand::Complete { id, name: name.to_owned() }).await
        }
        None => Ok(()),
    };
    // A retry needs the root group's hold.
    if !matches!(record_result, Err(BackupError::Service(_))) {
        release_all_groups(client, id).await?;
    }
    record_result
}

/// Returns frame `number` of a group's export, or `None` after the last. Frames must be requested in order from 0, and
/// the last request may be repeated.
///
/// # Errors
/// [`BackupError::Failed`] if the export is gone or unreadable; [`BackupError::Service`].
pub async fn read_export_frame(
    client: &Client,
    id: u64,
    (group, source): (GroupId, ExportSource),
    number: u64,
) -> Result<Option<Bytes>, BackupError> {
    require_backup_level(client)?;
    let ExportSource { replica, disk, attempt } = source;
    let deadline = Instant::now() + FRAME_TIMEOUT;
    while Instant::now() < deadline {
        match run_export_step(client, group, id, attempt, ExportStep::Frame { replica, disk, number }).await? {
            ExportResponse::Frame(frame) => return Ok(Some(frame)),
            ExportResponse::End => return Ok(None),
            ExportResponse::Pending => {}
            _ => return Err(unexpected_response(group)),
        }
    }
    Err(ServiceError::Busy.into())
}

/// Returns the running backups and the last completed one. Below cluster level 4 there are none.
///
/// # Errors
/// The root group does not respond.
pub async fn fetch_backup_status(client: &Client) -> Result<BackupStatus, BackupError> {
    if client.level() < ClusterLevel::V4 {
        return Ok(BackupStatus::default());
    }
    let mut status = client.read(ROOT_GROUP, queries::Backup {}).await?;
    status.holds.retain(|hold| hold.until_ms > now_ms());
    Ok(status)
}

/// Records the newest backup in the repository at `location`. Does nothing below cluster level 5.
///
/// # Errors
/// The root group does not respond.
pub async fn record_latest_backup_at(
    client: &Client,
    location: [u8; 32],
    name: &str,
    lost_chunks: u64,
) -> Result<(), BackupError> {
    if client.level() < ClusterLevel::V5 {
        return Ok(());
    }
    submit_backup_command(
        client,
        ROOT_GROUP,
        BackupCommand::RecordDestination { location, name: name.to_owned(), lost_chunks },
    )
    .await
}

/// The root group's records of backups.
#[derive(Debug, Clone)]
pub struct BackupOverview {
    pub status: BackupStatus,
    /// Least recently used first. Empty below cluster level 5.
    pub destinations: Vec<BackupDestinationRecord>,
}

impl BackupOverview {
    /// Returns the cluster's newest backup if that is partial.
    pub fn newest_partial_backup(&self) -> Option<&BackupDestinationRecord> {
        // An older `cairn backup` records its completion, but no destination.
        let completed_ms = self.status.last_completed.as_ref().map_or(0, |last| last.time_ms);
        self.destinations.last().filter(|newest| newest.lost_chunks > 0 && newest.time_ms >= completed_ms)
    }
}

/// Like [`fetch_backup_status`], with the destinations.
///
/// # Errors
/// The root group does not respond.
pub async fn fetch_backup_overview(client: &Client) -> Result<BackupOverview, BackupError> {
    let mut overview = BackupOverview { status: fetch_backup_status(client).await?, destinations: Vec::new() };
    if client.level() >= ClusterLevel::V5 {
        overview.destinations = client.read(ROOT_GROUP, queries::BackupDestinations {}).await?;
    }
    Ok(overview)
}

/// Returns the restore whose chunks the cluster still awaits. Below cluster level 6 there is none.
///
/// # Errors
/// The root group does not respond.
pub async fn fetch_unfinished_restore(client: &Client) -> Result<Option<UnfinishedRestore>, ServiceError> {
    if client.level() < ClusterLevel::V6 {
        return Ok(None);
    }
    client.read(ROOT_GROUP, queries::UnfinishedRestore {}).await
}

fn require_backup_level(client: &Client) -> Result<(), LevelTooLow> {
    client.level().require(ClusterLevel::V4, "Online backup")
}

fn all_groups(client: &Client) -> Vec<GroupId> {
    std::iter::once(ROOT_GROUP).chain(client.map().metadata_groups()).collect()
}

async fn set_backup_hold_on_all_groups(client: &Client, id: u64, renew: bool) -> Result<(), BackupError> {
    submit_to_all_groups(client, BackupCommand::Hold { id, lease_ms: BACKUP_LEASE_MS, renew }).await
}

async fn release_all_groups(client: &Client, id: u64) -> Result<(), BackupError> {
    submit_to_all_groups(client, BackupCommand::Release { id }).await
}

async fn submit_to_all_groups(client: &Client, command: BackupCommand) -> Result<(), BackupError> {
    join_all(all_groups(client).into_iter().map(|group| submit_backup_command(client, group, command.clone())))
        .await
        .into_iter()
        .collect()
}

async fn submit_backup_command(client: &Client, group: GroupId, command: BackupCommand) -> Result<(), BackupError> {
    match client.submit(group, Command::Backup(Box::new(command))).await? {
        Ok(_) => Ok(()),
        Err(Rejection::PreconditionFailed) => Err(BackupError::Lapsed(group)),
        Err(Rejection::LimitExceeded) => Err(BackupError::TooMany),
        Err(rejection) => Err(BackupError::Failed { group, cause: rejection.to_string() }),
    }
}

async fn open_exports_with_retries(client: &Client, id: u64) -> Result<BackupSession, BackupError> {
    let groups = all_groups(client);
    let deadline = Instant::now() + CAPTURE_TIMEOUT;
    let mut attempt = 0;
    let mut pause_ms = FIRST_PAUSE_MS;
    loop {
        let failure = match pause_and_open_exports(client, &groups, id, attempt, pause_ms).await {
            Err(failure @ (BackupError::Unsettled | BackupError::Service(_))) => failure,
            result => return result,
        };
        let resumes = groups.iter().map(|group| run_export_step(client, *group, id, attempt, ExportStep::Resume));
        // A pause that is not ended here expires.
        drop(timeout(Duration::from_millis(pause_ms.into()), join_all(resumes)).await);
        if Instant::now() >= deadline {
            return Err(failure);
        }
        // Let writes catch up. The random part separates two backups that interrupt each other.
        sleep(Duration::from_millis(rand::random_range(pause_ms / 2..=pause_ms).into())).await;
        (attempt, pause_ms) = (attempt + 1, MAX_PAUSE_MS.min(pause_ms * 2));
    }
}

async fn pause_and_open_exports(
    client: &Client,
    groups: &[GroupId],
    id: u64,
    attempt: u32,
    pause_ms: u32,
) -> Result<BackupSession, BackupError> {
    // Find every leader first, so that no group is paused while another holds an election.
    for response in join_all(groups.iter().map(|group| client.read(*group, queries::Level {}))).await {
        response?;
    }
    let pauses = join_all(groups.iter().map(|group| pause_group(client, *group, id, attempt, pause_ms)));
    let paused = timeout(Duration::from_millis(pause_ms.into()), pauses).await.map_err(|_| BackupError::Unsettled)?;
    let paused = paused.into_iter().collect::<Result<Vec<_>, _>>()?;
    let time_ms = now_ms();
    let opens = groups.iter().zip(paused).map(|(group, paused)| open_export(client, *group, id, attempt, paused));
    Ok(BackupSession { id, time_ms, groups: join_all(opens).await.into_iter().collect::<Result<_, _>>()? })
}

async fn pause_group(
    client: &Client,
    group: GroupId,
    id: u64,
    attempt: u32,
    pause_ms: u32,
) -> Result<PausePosition, BackupError> {
    match run_export_step(client, group, id, attempt, ExportStep::Pause { pause_ms }).await? {
        ExportResponse::Paused(paused) => Ok(paused),
        _ => Err(unexpected_response(group)),
    }
}

async fn open_export(
    client: &Client,
    group: GroupId,
    id: u64,
    attempt: u32,
    paused_at: PausePosition,
) -> Result<(GroupId, ExportSource), BackupError> {
    match run_export_step(client, group, id, attempt, ExportStep::Open(paused_at)).await? {
        ExportResponse::Done => Ok((group, ExportSource { replica: paused_at.replica, disk: paused_at.disk, attempt })),
        _ => Err(unexpected_response(group)),
    }
}

/// Runs a step of an export, and converts the responses that report a failure into errors.
async fn run_export_step(
    client: &Client,
    group: GroupId,
    id: u64,
    attempt: u32,
    step: ExportStep,
) -> Result<ExportResponse, BackupError> {
    match client.read(group, ExportRequest { id, attempt, step }).await? {
        ExportResponse::Interrupted => Err(BackupError::Unsettled),
        ExportResponse::Failed(cause) => Err(BackupError::Failed { group, cause }),
        response => Ok(response),
    }
}

fn unexpected_response(group: GroupId) -> BackupError {
    BackupError::Failed { group, cause: "its leader gave an unexpected response".to_owned() }
}
