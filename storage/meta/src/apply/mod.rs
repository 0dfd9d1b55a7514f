//! Applies commands, with one file per family of commands. A command makes all its checks before it writes, so a
//! rejected one changes nothing. Results depend only on the log and the state: no clock, randomness or hash map order.

mod annotations;
mod append;
mod backup;
mod bodies;
mod buckets;
mod copies;
mod counter;
mod events;
mod feeds;
mod garbage;
mod history;
mod identities;
mod imports;
mod ledger;
mod level;
mod lineage;
mod objects;
mod operations;
mod pending;
mod quota;
mod repair;
mod replication;
mod root;
mod rounds;
mod settings;
mod shares;
mod time;
mod uploads;
mod versions;

use cairn_storage_api::meta::command::{
    Command, CommandBatch, CommandEnvelope, CommandOutcome, MAX_AUTHORIZING_BUCKETS, Rejection,
};
use cairn_storage_api::meta::record::Versioning;
use cairn_storage_base::types::{BucketId, GroupId, ROOT_GROUP, UnixMillis, VersionId};

use self::counter::{add_saturating, subtract_saturating};
use self::versions::VersionToDelete;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::{StateReader, WriteOverlay};
use crate::schema::KeyBuilder;
use crate::stored::backup::GroupRestoreState;
use crate::stored::{GroupState, StoredBucket};

/// The longest object key, in bytes of UTF-8. Source: the S3 user guide, "Naming Amazon S3 objects".
const MAX_KEY_LEN: usize = 1024;

/// Why a command has no outcome.
enum ApplyFailure {
    /// A check failed, and the command changed nothing.
    Rejected(Rejection),
    /// The state machine itself failed; none of the entries in this call is written.
    Fatal(MetaError),
}

impl From<Rejection> for ApplyFailure {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<MetaError> for ApplyFailure {
    fn from(error: MetaError) -> Self {
        Self::Fatal(error)
    }
}

type ApplyResult<T> = Result<T, ApplyFailure>;

/// Applies the log entries of one `GroupStore::apply` call, in order.
pub(crate) struct CommandApplier<'a> {
    pub(crate) overlay: WriteOverlay<'a>,
    pub(crate) state: GroupState,
    pub(crate) restore_state: GroupRestoreState,
    /// Whether any bucket record was written, which invalidates the cached settings epochs.
    pub(crate) has_bucket_changes: bool,
    keys: KeyBuilder,
    group: GroupId,
    /// The log position of the command being applied, plus the version base of a restored group.
    pub(crate) log_position: VersionId,
    /// The positions of commands to reject without running them, because they read damaged records.
    pub(crate) skipped_positions: &'a [VersionId],
    /// The leader's clock when it created the log entry being applied.
    leader_time_ms: UnixMillis,
    /// The timestamp for records created now: the leader's timestamp, but no earlier than the times used for expiry.
    timestamp_ms: UnixMillis,
}

impl<'a> CommandApplier<'a> {
    pub(crate) fn new(overlay: WriteOverlay<'a>, keys: KeyBuilder, group: GroupId, state: GroupState) -> Self {
        Self {
            overlay,
            state,
            restore_state: GroupRestoreState::default(),
            has_bucket_changes: false,
            keys,
            group,
            log_position: VersionId::default(),
            skipped_positions: &[],
            leader_time_ms: 0,
            timestamp_ms: 0,
        }
    }

    /// Applies the entry at `log_index`, and returns the result of each of its commands.
    pub(crate) fn apply_entry(
        &mut self,
        log_index: u64,
        batch: &CommandBatch,
    ) -> Result<Vec<Result<CommandOutcome, Rejection>>, MetaError> {
        self.change_time_and_clamp_rounds(|applier| applier.update_time_from_log_stamp(batch.stamped_ms))?;
        self.delete_expired_results();
        let mut results = Vec::with_capacity(batch.envelopes.len());
        for (position, envelope) in (0..).zip(&batch.envelopes) {
            self.log_position =
                VersionId { log_index: log_index.saturating_add(self.restore_state.version_base), position };
            results.push(self.apply_once_and_store_result(envelope)?);
        }
        Ok(results)
    }

    fn apply_once_and_store_result(
        &mut self,
        envelope: &CommandEnvelope,
    ) -> Result<Result<CommandOutcome, Rejection>, MetaError> {
        if self.skipped_positions.contains(&self.log_position) {
            return Ok(Err(Rejection::Damaged));
        }
        if let Some(stored_result) = self.stored_result_or_too_old(envelope.operation)? {
            return Ok(stored_result);
        }
        let delete_run = self.plan_delete_run(&envelope.command)?;
        let epoch_check = self.check_settings_epochs(&envelope.judged);
        let result = match epoch_check.and_then(|()| self.apply_and_queue_replication(envelope)) {
            Ok(outcome) => {
                self.put_or_clear_delete_run(delete_run)?;
                if let Some(author) = &envelope.author {
                    self.emit_events(&envelope.command, &outcome, author)?;
                }
                Ok(outcome)
            }
            Err(ApplyFailure::Rejected(rejection)) => Err(rejection),
            Err(ApplyFailure::Fatal(error)) => return Err(error),
        };
        self.store_result(envelope.operation, result)
    }

    fn apply_command(&mut self, command: &Command) -> ApplyResult<CommandOutcome> {
        self.require_committed_level(command.required_level())?;
        self.reject_if_blocked_by_restore(command)?;
        let is_root_group = self.group == ROOT_GROUP;
        match command {
            Command::Nothing => Ok(CommandOutcome::Done),
            Command::ResetClock => {
                self.change_time_and_clamp_rounds(Self::reset_clock)?;
                Ok(CommandOutcome::Done)
            }
            Command::SetLevel { level } => self.raise_level(*level),
            Command::Backup(command) => self.apply_backup_command(command),
            Command::Root(command) if is_root_group => self.apply_root_command(command),
            Command::Iam { judged: authorized, command } if is_root_group => {
                self.apply_iam_command(authorized.as_deref(), command)
            }
            Command::Root(_) | Command::Iam { .. } => Err(Rejection::Invalid.into()),
            _ if is_root_group => Err(Rejection::Invalid.into()),
            Command::Garbage(command) => self.apply_garbage_command(command),
            Command::Pending(command) => self.apply_pending_command(command),
            Command::History(command) => self.apply_history_command(command),
            Command::Replication(command) => self.apply_replication_command(command),
            Command::CreateBucket { bucket } => self.create_bucket(bucket),
            Command::SealBucket { bucket } => self.begin_bucket_deletion(*bucket),
            Command::PurgeBucket { bucket, limit } => self.purge_bucket(*bucket, *limit),
            Command::CreateBucketWith { bucket, settings } => self.create_bucket_with_settings(bucket, settings),
            Command::PutObjectV1 { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                let attributes = attributes.clone().into();
                let size = *size;
                let etag = *etag;
                let owner = *owner;
                let content = objects::NewVersionFields { size, etag, checksum: checksum.clone(), owner, attributes };
                self.put_object(ObjectRef::new(*bucket, key), condition, content, body)
            }
            Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                let attributes = attributes.clone();
                let size = *size;
                let etag = *etag;
                let owner = *owner;
                let content = objects::NewVersionFields { size, etag, checksum: checksum.clone(), owner, attributes };
                self.put_object(ObjectRef::new(*bucket, key), condition, content, body)
            }
            Command::CopyObjectV1 {
                source_bucket,
                source_key,
                source_version,
                bucket,
                key,
                condition,
                owner,
                attributes,
                inline_id,
                checksum,
            } => {
                let source = objects::CopyObjectSource {
                    object: ObjectRef::new(*source_bucket, source_key),
                    version: *source_version,
                    attributes: attributes.clone().map(Into::into),
                    labels: &[],
                    checksum: checksum.as_ref(),
                };
                self.copy_object(source, ObjectRef::new(*bucket, key), condition, *owner, *inline_id)
            }
            Command::CopyObject {
                source_bucket,
                source_key,
                source_version,
                bucket,
                key,
                condition,
                owner,
                attributes,
                labels,
                inline_id,
                checksum,
            } => {
                let source = objects::CopyObjectSource {
                    object: ObjectRef::new(*source_bucket, source_key),
                    version: *source_version,
                    attributes: attributes.clone(),
                    labels,
                    checksum: checksum.as_ref(),
                };
                self.copy_object(source, ObjectRef::new(*bucket, key), condition, *owner, *inline_id)
            }
            Command::SetLabel { bucket, key, version, label, expected, value } => self.compare_and_set_label(
                ObjectRef::new(*bucket, key),
                *version,
                *label,
                expected.as_ref(),
                value.as_ref(),
            ),
            Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered } => self
                .rename_object(
                    ObjectRef::new(*bucket, source_key),
                    *source_version,
                    ObjectRef::new(*bucket, key),
                    *replaces,
                    *remembered,
                ),
            Command::SetAnnotation(command) => self.set_or_delete_annotation(command),
            Command::PutAnnotated(command) => self.put_annotated(command),
            Command::CopyChunks(command) => self.copy_chunks(command),
            Command::StorePart(command) => self.put_part_with_shared_chunks(command),
            Command::DeleteObjects { bucket, targets } => self.delete_objects(*bucket, targets),
            Command::DeleteVersions { bucket, owner, targets, bypass } => {
                let targets = targets.iter().map(|(target, selector)| VersionToDelete {
                    target,
                    selector: *selector,
                    expected_tags: None,
                });
                Ok(CommandOutcome::Deletions(self.delete_versions(*bucket, *owner, *bypass, targets)?))
            }
            Command::ExpireVersions { bucket, owner, targets } => {
                let targets = targets.iter().map(|(target, selector, tags)| VersionToDelete {
                    target,
                    selector: *selector,
                    expected_tags: Some(tags.as_ref()),
                });
                Ok(CommandOutcome::Deletions(self.delete_versions(*bucket, *owner, false, targets)?))
            }
            Command::SetLock { bucket, key, version, change, bypass } => {
                self.set_lock(ObjectRef::new(*bucket, key), *version, *change, *bypass)
            }
            Command::CreateUploadV1 { bucket, key, upload, owner, attributes, checksum } => self.create_upload(
                ObjectRef::new(*bucket, key),
                *upload,
                *owner,
                attributes.clone().into(),
                *checksum,
                0,
            ),
            Command::CreateUpload { bucket, key, upload, owner, attributes, checksum } => {
                self.create_upload(ObjectRef::new(*bucket, key), *upload, *owner, attributes.clone(), *checksum, 0)
            }
            Command::CreateUploadWithin { bucket, key, upload, owner, attributes, checksum, most } => {
                self.create_upload(ObjectRef::new(*bucket, key), *upload, *owner, attributes.clone(), *checksum, *most)
            }
            Command::CreateUploadBy { bucket, key, upload, owner, attributes, checksum, most, user, most_of_user } => {
                self.create_upload_within_user_limit(*bucket, *upload, *user, *most_of_user, |applier| {
                    applier.create_upload(
                        ObjectRef::new(*bucket, key),
                        *upload,
                        *owner,
                        attributes.clone(),
                        *checksum,
                        *most,
                    )
                })
            }
            Command::PutPart { bucket, key, upload, number, id, size, md5, checksum, body } => {
                let part = uploads::PutPartArgs { number: *number, id: *id, size: *size, md5: *md5, checksum, body };
                self.put_part(ObjectRef::new(*bucket, key), *upload, part)
            }
            Command::CompleteUpload {
                bucket,
                key,
                upload,
                condition,
                parts,
                manifest,
                size,
                etag,
                checksum,
                request_digest,
            } => {
                let complete = uploads::CompleteUploadArgs {
                    upload: *upload,
                    parts,
                    manifest: *manifest,
                    size: *size,
                    etag: *etag,
                    checksum: checksum.as_ref(),
                    request_digest: *request_digest,
                    has_foreign_etag: false,
                    replacement: None,
                };
                self.complete_upload(ObjectRef::new(*bucket, key), condition, complete)
            }
            Command::CompleteImport(import) => self.complete_import(import),
            Command::AbortUpload { bucket, key, upload } => self.abort_upload(ObjectRef::new(*bucket, key), *upload),
            Command::CollectGarbage { limit, grace_ms } => self.run_gc_and_upkeep_step(*limit, *grace_ms),
            Command::QueueRepair { hashes, known } => self.queue_repairs(hashes, known),
            Command::FinishRepair { done } => self.dequeue_repairs_unless_requeued(done),
            Command::SetGrace { grace_ms } => {
                self.set_grace(*grace_ms);
                Ok(CommandOutcome::Done)
            }
            Command::SetBookmark { bucket, bookmark } => {
                self.require_live_bucket(*bucket)?;
                self.overlay.put(self.keys.lifecycle_bookmark(*bucket), bookmark)?;
                Ok(CommandOutcome::Done)
            }
            Command::Share { user, change } => self.change_quota_share(*user, *change),
            Command::SetQuota { bucket, quota } => self.set_or_remove_bucket_quota(*bucket, *quota),
            Command::SetBucketSetting { bucket, setting, value } => {
                self.set_or_remove_bucket_setting(*bucket, *setting, value.as_ref())
            }
            Command::Listen { buckets } => self.lease_feeds(buckets),
            Command::RemoveEvents(removal) => self.lease_queue_and_remove_events(removal),
            Command::ServeEvents { target, server, delivered } => {
                self.lease_and_trim_events(target, *server, *delivered)
            }
            Command::AppendObject {
                bucket,
                key,
                condition,
                version,
                moved,
                size,
                part_checksum,
                body,
                manifest,
                etag,
                checksum,
            } => {
                let append = append::AppendArgs {
                    version: *version,
                    rechunked_body: moved.as_ref(),
                    size: *size,
                    part_checksum: part_checksum.as_ref(),
                    body,
                    manifest: *manifest,
                    etag: *etag,
                    checksum: checksum.as_ref(),
                };
                self.append_object(ObjectRef::new(*bucket, key), condition, append)
            }
        }
    }

    /// Checks that the bucket exists and is not deleted, and returns its versioning state.
    fn require_live_bucket(&self, bucket: BucketId) -> ApplyResult<Versioning> {
        match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Present { record, versioning, .. }) if !record.sealed => Ok(versioning),
            _ => Err(Rejection::UnknownBucket.into()),
        }
    }

    /// Checks that these buckets' settings are unchanged since authorization. The command itself checks that the
    /// buckets exist.
    fn check_settings_epochs(&self, settings_epochs: &[(BucketId, u64)]) -> ApplyResult<()> {
        require_valid(settings_epochs.len() <= MAX_AUTHORIZING_BUCKETS)?;
        for (bucket, expected) in settings_epochs {
            match self.overlay.load(&self.keys.bucket(*bucket))? {
                Some(StoredBucket::Present { record, epoch, .. }) if !record.sealed && epoch != *expected => {
                    return Err(Rejection::SettingsChanged.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns `Err(Rejection::Invalid)` unless `condition`.
fn require_valid(condition: bool) -> Result<(), Rejection> {
    if condition { Ok(()) } else { Err(Rejection::Invalid) }
}

fn check_object_key(key: &str) -> Result<(), Rejection> {
    require_valid(!key.is_empty() && key.len() <= MAX_KEY_LEN)
}
