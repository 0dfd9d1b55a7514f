//! `--import-minio`: a single server takes over the volumes of a stopped MinIO.
//!
//! Cairn's data directories are hidden in the volumes, and MinIO's files are only read. No client is served until the
//! import is recorded as complete, so an interrupted one can be repeated without overwriting anything of theirs.

mod repair;
mod space;
mod state;
mod watch;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::store::RemoteStore;
use cairn_cli_minio_disks::{DiskSurvey, MinioDisks, SYSTEM_DIRECTORY, activity_stamp};
use cairn_cli_tools::import::{InPlaceImport, InPlaceProgress};
use cairn_gateway::gateway::Gateway;
use cairn_gateway::server::StartupHandle;
use cairn_storage::cluster::RootCredentials;
use cairn_storage::cluster::identity::{HIDDEN_DATA_DIRECTORY, IDENTITY_FILE};
use cairn_storage::durable;
use cairn_storage::supervisor::tasks;
use tokio::task::spawn_blocking;

use self::repair::ImportRepair;
use self::state::{CompletedImport, ImportState, SharedImportState};
use self::watch::MinioFilesWatch;
use super::own_gateway;
use crate::directories::survey;
use crate::options::{MinioImportMode, ProcessSettings};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The reasons that clients get meanwhile; see [`StartupHandle`].
const IMPORTING_REASON: &str = "It is importing MinIO's data. Its log shows the progress.";
const INCOMPLETE_REASON: &str = "Some of MinIO's data could not be imported. Its log says how to go on.";

const START_AFRESH: &str = "no client has been served yet, so delete .cairn.sys in every directory, and start again";

/// A server whose data directories are hidden in MinIO's volumes.
pub struct MinioImport {
    volumes: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    state: ImportState,
    mode: MinioImportMode,
    /// Whether MinIO ran with `--no-compat`.
    has_random_etags: bool,
    /// Set by [`Self::survey_and_check_space`], unless the import is complete.
    source: Option<SurveyedDisks>,
}

#[derive(Clone)]
struct SurveyedDisks {
    disks: Arc<MinioDisks>,
    survey: DiskSurvey,
    /// From before the survey.
    activity_stamp: u64,
}

impl MinioImport {
    /// Returns the import that this start begins, continues or has behind it, and then points `directories` at the hidden
    /// ones. Changes no file.
    ///
    /// # Errors
    /// The record of an import is unreadable, or the settings do not allow an import.
    pub async fn detect(directories: &mut Vec<PathBuf>, settings: &mut ProcessSettings) -> Result<Option<Self>> {
        let mode = settings.startup.import_minio;
        let given = directories.clone();
        let Some(import) = spawn_blocking(move || Self::inspect(given, mode)).await?? else { return Ok(None) };
        if import.is_pending() {
            ensure!(settings.is_single_server(), "--import-minio needs a single server; add nodes after the import");
            settings.compatibility.replaces_minio = true;
        }
        directories.clone_from(&import.directories);
        Ok(Some(Self { has_random_etags: settings.startup.no_compat, ..import }))
    }

    fn inspect(given: Vec<PathBuf>, mode: MinioImportMode) -> Result<Option<Self>> {
        let is_hidden = given.iter().any(|path| path.ends_with(HIDDEN_DATA_DIRECTORY));
        if !is_hidden && mode == MinioImportMode::Off {
            return Ok(None);
        }
        let to_volume = |path: &PathBuf| match path.parent().filter(|_| path.ends_with(HIDDEN_DATA_DIRECTORY)) {
            Some(volume) => Path::new(".").join(volume).components().collect(),
            None => path.clone(),
        };
        let volumes: Vec<PathBuf> = given.iter().map(to_volume).collect();
        let any_has = |paths: &[PathBuf], name: &'static str| {
            survey::map_with_timeout(paths, move |path| path.join(name).exists()).contains(&Some(true))
        };
        let state = if is_hidden { ImportState::load(&given)? } else { None };
        if state.is_none() {
            // Without a record, data of Cairn's own is never imported over.
            match (any_has(&given, IDENTITY_FILE), any_has(&volumes, SYSTEM_DIRECTORY)) {
                (false, true) => {}
                (true, false) => return Ok(None),
                (true, true) => {
                    tracing::warn!(
                        "not importing MinIO's files, because Cairn has data here; use `cairn import minio`"
                    );
                    return Ok(None);
                }
                (false, false) => {
                    tracing::warn!("--import-minio: the directories hold no data of MinIO, so the server starts empty");
                    return Ok(None);
                }
            }
            ensure!(mode != MinioImportMode::Off, "MinIO's data has not been imported; set --import-minio on");
        }
        let directories =
            if is_hidden { given } else { Vec::from_iter(given.iter().map(|path| path.join(HIDDEN_DATA_DIRECTORY))) };
        Ok(Some(Self {
            volumes,
            directories,
            state: state.unwrap_or_default(),
            mode,
            has_random_etags: false,
            source: None,
        }))
    }

    /// Keeps a storage node from offering half of an import to gateways.
    ///
    /// # Errors
    /// The directories have an unfinished import.
    pub async fn refuse_unfinished(directories: Vec<PathBuf>) -> Result<()> {
        match spawn_blocking(move || Self::inspect(directories, MinioImportMode::Off)).await?? {
            Some(import) if import.is_pending() => {
                bail!("the import from MinIO is unfinished; run `cairn server` first")
            }
            _ => Ok(()),
        }
    }

    /// Whether clients must still be kept away.
    pub fn is_pending(&self) -> bool {
        self.state.completed.is_none()
    }

    /// Reads MinIO's metadata, and creates the hidden directories if the copy fits. Call it before the node starts.
    ///
    /// # Errors
    /// MinIO's drives cannot be opened, or the volumes lack space or cannot be written.
    pub async fn survey_and_check_space(&mut self, settings: &ProcessSettings, startup: &StartupHandle) -> Result<()> {
        if !self.is_pending() {
            return Ok(());
        }
        startup.report_blocked_and_shorten_hold(IMPORTING_REASON);
        tracing::info!("measuring MinIO's data before the import");
        let volumes = self.volumes.clone();
        let directories = self.directories.clone();
        let has_random_etags = self.has_random_etags;
        let space_check = space::SpaceCheck::new(settings);
        let prepare = move || {
            // The files of a sort have no names, so they leave the volume as it is.
            let temporary = volumes.iter().find(|volume| volume.join(SYSTEM_DIRECTORY).is_dir());
            let disks = Arc::new(MinioDisks::open(&volumes, temporary.cloned().unwrap_or_default(), has_random_etags)?);
            let activity_stamp = activity_stamp(&volumes);
            let survey = DiskSurvey::take(&disks)?;
            let earlier = ImportState::load(&directories)?;
            // Going on would keep users, policies and versions that have been deleted in MinIO since.
            ensure!(
                earlier
                    .as_ref()
                    .is_none_or(|state| state.completed.is_some() || state.fingerprint == survey.fingerprint),
                "MinIO's data differs from what the unfinished import began with; {START_AFRESH}"
            );
            space_check.ensure_copy_fits(&directories, &survey)?;
            if earlier.is_none() {
                for directory in &directories {
                    durable::create_dir(directory).with_context(|| format!("cannot create {}", directory.display()))?;
                }
                ImportState::new(survey.fingerprint).save(&directories)?;
            }
            anyhow::Ok(SurveyedDisks { disks, survey, activity_stamp })
        };
        self.source = Some(spawn_blocking(prepare).await?.context("--import-minio")?);
        Ok(())
    }

    /// Imports, unless that is done, and starts to watch MinIO's files and to repair an earlier import. Never returns if the operator must first accept
    /// failures.
    ///
    /// # Errors
    /// MinIO has written meanwhile, or the import cannot be recorded.
    pub async fn complete(
        mut self,
        gateway: &Gateway,
        root: Option<&RootCredentials>,
        startup: &StartupHandle,
    ) -> Result<()> {
        if self.is_pending() {
            // Only now does the node's lock keep out another process, which may have completed the import and served.
            let directories = self.directories.clone();
            self.state = spawn_blocking(move || ImportState::load(&directories)).await??.unwrap_or_default();
        }
        if let Some(source) = self.source.take().filter(|_| self.is_pending()) {
            startup.report_blocked_and_shorten_hold(IMPORTING_REASON);
            let target = own_gateway::connect_as_root(gateway, root, "--import-minio needs")?;
            let (failures, failure_digest) = import_and_log(&source, target).await.context("--import-minio")?;
            self.state.fingerprint = source.survey.fingerprint;
            self.ensure_source_unchanged(source).await?;
            let is_accepted =
                self.mode == MinioImportMode::AcceptFailures && failure_digest == self.state.failure_digest;
            self.state.failure_digest = failure_digest;
            let import = CompletedImport { accepted_failures: failures, last_check: None };
            self.state.completed = (failures == 0 || is_accepted).then_some(import);
            let state = self.state.clone();
            let directories = self.directories.clone();
            spawn_blocking(move || state.save(&directories)).await??;
            if self.is_pending() {
                startup.report_blocked_and_shorten_hold(INCOMPLETE_REASON);
                tracing::error!(
                    failures,
                    "not serving, because the import has failures; remove their causes and restart, or restart with \
                     --import-minio accept-failures (CAIRN_IMPORT_MINIO) to serve without the items that failed"
                );
                return std::future::pending().await;
            }
            tracing::info!(accepted_failures = failures, "the import from MinIO is complete");
        }
        if let Some(import) = self.state.completed {
            let Self { volumes, directories, state, has_random_etags, .. } = self;
            let (gateway, state) = (gateway.clone(), SharedImportState::new(directories, state));
            let watch = MinioFilesWatch {
                gateway: gateway.clone(),
                volumes: volumes.clone(),
                state: state.clone(),
                has_random_etags,
                import,
            };
            let repair = ImportRepair { gateway, root: root.cloned(), volumes, state, has_random_etags };
            tasks::MINIO_FILES.spawn((watch, repair), |(watch, repair)| async move {
                tokio::join!(watch.run(), repair.run());
            });
        }
        Ok(())
    }

    async fn ensure_source_unchanged(&self, source: SurveyedDisks) -> Result<()> {
        let volumes = self.volumes.clone();
        let is_unchanged = move || {
            anyhow::Ok(
                activity_stamp(&volumes) == source.activity_stamp
                    || DiskSurvey::take(&source.disks)?.fingerprint == source.survey.fingerprint,
            )
        };
        ensure!(
            spawn_blocking(is_unchanged).await??,
            "--import-minio: MinIO's data changed during the import; stop MinIO; {START_AFRESH}"
        );
        Ok(())
    }
}

/// Returns the number of failures, and their digest.
async fn import_and_log(
    SurveyedDisks { disks, survey, .. }: &SurveyedDisks,
    target: RemoteStore,
) -> Result<(u64, u64)> {
    let import = InPlaceImport::new(Box::new(|failure| tracing::error!(failure, "failed to import")));
    let mut copying = import.run(disks.clone(), target);
    let mut progress_timer = tokio::time::interval(PROGRESS_INTERVAL);
    loop {
        tokio::select! {
            result = &mut copying => break result?,
            _ = progress_timer.tick() => {
                let InPlaceProgress { keys, copied_bytes, failures } = import.progress();
                tracing::info!(
                    keys,
                    total_keys = survey.keys,
                    copied = %ByteSize(copied_bytes),
                    total = %ByteSize(survey.bytes),
                    failures,
                    "importing MinIO's data"
                );
            }
        }
    }
    import.describe_unverified().inspect(|note| tracing::warn!(note, "a note on the import"));
    import.problems().iter().for_each(|note| tracing::warn!(note, "a note on the import"));
    import.omissions().iter().for_each(|omission| tracing::info!(omission, "not copied by the import"));
    Ok((import.progress().failures, import.failure_digest()))
}
