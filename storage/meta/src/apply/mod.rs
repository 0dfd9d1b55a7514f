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

use cairn_storage_api::meta::command::{Batch, Command, Envelope, MAX_AUTHORIZING_BUCKETS, Outcome, Rejection};
use cairn_storage_api::meta::record::Versioning;
use cairn_storage_base::types::{BucketId, GroupId, ROOT_GROUP, UnixMillis, VersionId};

use self::counter::{decrease, increase};
use crate::error::MetaError;
use crate::overlay::{Overlay, Read};
use crate::schema::Keys;
use crate::stored::backup::Origin;
use crate::stored::{GroupState, StoredBucket};

/// The longest object key, in bytes of UTF-8. Source: the S3 user guide, "Naming Amazon S3 objects".
const MAX_KEY_LEN: usize = 1024;

/// Why a command has no outcome.
enum Failure {
    /// A check failed, and the command changed nothing.
    Rejected(Rejection),
    /// The state machine itself failed; none of the entries in this call is written.
    Broken(MetaError),
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<MetaError> for Failure {
    fn from(error: MetaError) -> Self {
        Self::Broken(error)
    }
}

type Applied<T> = Result<T, Failure>;

/// Applies the log entries of one `GroupStore::apply` call, in order.
pub(crate) struct Applier<'a> {
    pub(crate) overlay: Overlay<'a>,
    pub(crate) state: GroupState,
    pub(crate) origin: Origin,
    /// Whether any bucket record was written, which invalidates the cached settings epochs.
    pub(crate) changes_buckets: bool,
    keys: Keys,
    group: GroupId,
    /// The log position of the command being applied, plus the version base of a restored group.
    pub(crate) place: VersionId,
    /// The positions of commands to reject without running them, because they read damaged records.
    pub(crate) skipped: &'a [VersionId],
    /// The leader's clock when it created the log entry being applied.
    stamped_ms: UnixMillis,
    /// The timestamp for records created now: the leader's timestamp, but no earlier than the times used for expiry.
    timestamp_ms: UnixMillis,
}

impl<'a> Applier<'a> {
    pub(crate) fn new(overlay: Overlay<'a>, keys: Keys, group: GroupId, state: GroupState) -> Self {
        Self {
            overlay,
            state,
            origin: Origin::default(),
            changes_buckets: false,
            keys,
            group,
            place: VersionId::default(),
            skipped: &[],
            stamped_ms: 0,
            timestamp_ms: 0,
        }
    }

    /// Applies the entry at `log_index`, and returns the result of each of its commands.
    pub(crate) fn entry(
        &mut self,
        log_index: u64,
        batch: &Batch,
    ) -> Result<Vec<Result<Outcome, Rejection>>, MetaError> {
        self.change_time(|applier| applier.advance_time(batch.stamped_ms))?;
        self.expire_operations();
        let mut results = Vec::with_capacity(batch.envelopes.len());
        for (position, envelope) in (0..).zip(&batch.envelopes) {
            self.place = VersionId { log_index: log_index.saturating_add(self.origin.version_base), position };
            results.push(self.envelope(envelope)?);
        }
        Ok(results)
    }

    fn envelope(&mut self, envelope: &Envelope) -> Result<Result<Outcome, Rejection>, MetaError> {
        if self.skipped.contains(&self.place) {
            return Ok(Err(Rejection::Damaged));
        }
        if let Some(known) = self.known_result(envelope.operation)? {
            return Ok(known);
        }
        let delete_run = self.plan_delete_run(&envelope.command)?;
        let checked = self.check_settings_epochs(&envelope.judged);
        let result = match checked.and_then(|()| self.command_with_replication(envelope)) {
            Ok(outcome) => {
                self.change_delete_run(delete_run)?;
                if let Some(author) = &envelope.author {
                    self.emit_events(&envelope.command, &outcome, author)?;
                }
                Ok(outcome)
            }
            Err(Failure::Rejected(rejection)) => Err(rejection),
            Err(Failure::Broken(error)) => return Err(error),
        };
        self.store_result(envelope.operation, result)
    }

    fn command(&mut self, command: &Command) -> Applied<Outcome> {
        self.check_level(command.level())?;
        self.check_not_loading(command)?;
        let root = self.group == ROOT_GROUP;
        match command {
            Command::Nothing => Ok(Outcome::Done),
            Command::ResetClock => {
                self.change_time(Self::reset_clock)?;
                Ok(Outcome::Done)
            }
            Command::SetLevel { level } => self.set_level(*level),
            Command::Backup(command) => self.backup(command),
            Command::Root(command) if root => self.root(command),
            Command::Iam { judged, command } if root => self.iam(judged.as_deref(), command),
            Command::Root(_) | Command::Iam { .. } => Err(Rejection::Invalid.into()),
            _ if root => Err(Rejection::Invalid.into()),
            Command::Garbage(command) => self.garbage(command),
            Command::Pending(command) => self.resolve_pending(command),
            Command::History(command) => self.history(command),
            Command::Replication(command) => self.replication(command),
            Command::CreateBucket { bucket } => self.create_bucket(bucket),
            Command::SealBucket { bucket } => self.seal_bucket(*bucket),
            Command::PurgeBucket { bucket, limit } => self.purge_bucket(*bucket, *limit),
            Command::CreateBucketWith { bucket, settings } => self.create_bucket_with(bucket, settings),
            Command::PutObjectV1 { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                let attributes = attributes.clone().into();
                let (size, etag, owner) = (*size, *etag, *owner);
                let content = objects::Content { size, etag, checksum: checksum.clone(), owner, attributes };
                self.put_object((*bucket, key), condition, content, body)
            }
            Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                let attributes = attributes.clone();
                let (size, etag, owner) = (*size, *etag, *owner);
                let content = objects::Content { size, etag, checksum: checksum.clone(), owner, attributes };
                self.put_object((*bucket, key), condition, content, body)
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
                let source = objects::Source {
                    place: (*source_bucket, source_key),
                    version: *source_version,
                    attributes: attributes.clone().map(Into::into),
                    labels: &[],
                    checksum: checksum.as_ref(),
                };
                self.copy_object(source, (*bucket, key), condition, *owner, *inline_id)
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
                let source = objects::Source {
                    place: (*source_bucket, source_key),
                    version: *source_version,
                    attributes: attributes.clone(),
                    labels,
                    checksum: checksum.as_ref(),
                };
                self.copy_object(source, (*bucket, key), condition, *owner, *inline_id)
            }
            Command::SetLabel { bucket, key, version, label, expected, value } => {
                self.set_label((*bucket, key), *version, *label, (expected.as_ref(), value.as_ref()))
            }
            Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered } => {
                self.rename_object((*bucket, source_key), *source_version, (*bucket, key), *replaces, *remembered)
            }
            Command::SetAnnotation(command) => self.set_annotation(command),
            Command::PutAnnotated(command) => self.put_annotated(command),
            Command::CopyChunks(command) => self.copy_chunks(command),
            Command::StorePart(command) => self.store_part(command),
            Command::DeleteObjects { bucket, targets } => self.delete_objects(*bucket, targets),
            Command::DeleteVersions { bucket, owner, targets, bypass } => {
                let targets = targets.iter().map(|(target, which)| (target, *which, None));
                Ok(Outcome::Deletions(self.delete_versions(*bucket, (*owner, *bypass), targets)?))
            }
            Command::ExpireVersions { bucket, owner, targets } => {
                let targets = targets.iter().map(|(target, which, tags)| (target, *which, Some(tags.as_ref())));
                Ok(Outcome::Deletions(self.delete_versions(*bucket, (*owner, false), targets)?))
            }
            Command::SetLock { bucket, key, version, change, bypass } => {
                self.set_lock((*bucket, key), *version, *change, *bypass)
            }
            Command::CreateUploadV1 { bucket, key, upload, owner, attributes, checksum } => {
                self.create_upload((*bucket, key), *upload, *owner, attributes.clone().into(), *checksum, 0)
            }
            Command::CreateUpload { bucket, key, upload, owner, attributes, checksum } => {
                self.create_upload((*bucket, key), *upload, *owner, attributes.clone(), *checksum, 0)
            }
            Command::CreateUploadWithin { bucket, key, upload, owner, attributes, checksum, most } => {
                self.create_upload((*bucket, key), *upload, *owner, attributes.clone(), *checksum, *most)
            }
            Command::CreateUploadBy { bucket, key, upload, owner, attributes, checksum, most, user, most_of_user } => {
                self.count_upload(*bucket, *upload, (*user, *most_of_user), |applier| {
                    applier.create_upload((*bucket, key), *upload, *owner, attributes.clone(), *checksum, *most)
                })
            }
            Command::PutPart { bucket, key, upload, number, id, size, md5, checksum, body } => {
                let part = uploads::NewPart { number: *number, id: *id, size: *size, md5: *md5, checksum, body };
                self.put_part((*bucket, key), *upload, part)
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
                let complete = uploads::Complete {
                    upload: *upload,
                    parts,
                    manifest: *manifest,
                    size: *size,
                    etag: *etag,
                    checksum: checksum.as_ref(),
                    request_digest: *request_digest,
                };
                self.complete_upload((*bucket, key), condition, complete)
            }
            Command::AbortUpload { bucket, key, upload } => self.abort_upload((*bucket, key), *upload),
            Command::CollectGarbage { limit, grace_ms } => self.collect_garbage(*limit, *grace_ms),
            Command::QueueRepair { hashes, known } => self.queue_repairs(hashes, known),
            Command::FinishRepair { done } => self.finish_repairs(done),
            Command::SetGrace { grace_ms } => {
                self.set_grace(*grace_ms);
                Ok(Outcome::Done)
            }
            Command::SetBookmark { bucket, bookmark } => {
                self.check_bucket(*bucket)?;
                self.overlay.put(self.keys.bookmark(*bucket), bookmark)?;
                Ok(Outcome::Done)
            }
            Command::Share { user, change } => self.change_share(*user, *change),
            Command::SetQuota { bucket, quota } => self.set_quota(*bucket, *quota),
            Command::SetBucketSetting { bucket, setting, value } => {
                self.set_bucket_setting(*bucket, *setting, value.as_ref())
            }
            Command::Listen { buckets } => self.listen(buckets),
            Command::RemoveEvents(removal) => self.remove_events(removal),
            Command::ServeEvents { target, server, delivered } => self.serve_events(target, *server, *delivered),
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
                let append = append::Append {
                    version: *version,
                    moved: moved.as_ref(),
                    size: *size,
                    part_checksum: part_checksum.as_ref(),
                    body,
                    manifest: *manifest,
                    etag: *etag,
                    checksum: checksum.as_ref(),
                };
                self.append_object((*bucket, key), condition, append)
            }
        }
    }

    /// Checks that the bucket exists and is not sealed (deleted), and returns its versioning state.
    fn check_bucket(&self, bucket: BucketId) -> Applied<Versioning> {
        match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Kept { record, versioning, .. }) if !record.sealed => Ok(versioning),
            _ => Err(Rejection::UnknownBucket.into()),
        }
    }

    /// Checks that these buckets' settings are unchanged since authorization. The command itself checks that the
    /// buckets exist.
    fn check_settings_epochs(&self, judged: &[(BucketId, u64)]) -> Applied<()> {
        require(judged.len() <= MAX_AUTHORIZING_BUCKETS)?;
        for (bucket, expected) in judged {
            match self.overlay.load(&self.keys.bucket(*bucket))? {
                Some(StoredBucket::Kept { record, epoch, .. }) if !record.sealed && epoch != *expected => {
                    return Err(Rejection::SettingsChanged.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns `Err(Rejection::Invalid)` unless `holds`.
fn require(holds: bool) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(Rejection::Invalid) }
}

fn check_key(key: &str) -> Result<(), Rejection> {
    require(!key.is_empty() && key.len() <= MAX_KEY_LEN)
}
