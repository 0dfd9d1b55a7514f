//! An in-memory reference model of the bucket and object commands, which tests compare the state machine with. It
//! tracks only which bytes are where, without manifests or reference counts.

mod copies;
mod history;
mod imports;
mod quota;
mod undelete;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    Command, CommandEnvelope, CommandOutcome, DeleteOutcome, DeleteTarget, LockChange, NewBody, Rejection,
    RenameOverwrite, ReplacedVersion, WriteCondition,
};
use cairn_storage_api::meta::record::{
    BucketRecord, BucketSetting, ETag, ObjectAttributes, PartRecord, Quota, StoredBody, VersionLabel, VersionLock,
    VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_base::types::{BucketId, ClusterLevel, OperationId, UnixMillis, UploadId, UserId, VersionId};

type ModelResult = Result<CommandOutcome, Rejection>;

/// The bytes of a body, as far as the state machine knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ModelContent {
    pub inline: Bytes,
    pub chunks: Vec<([u8; 32], u32)>,
}

#[derive(Debug, Clone)]
pub(crate) struct ModelUpload {
    pub parts: BTreeMap<u16, (PartRecord, ModelContent)>,
    pub replaces: Option<ReplacedVersion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ModelSettings {
    pub epoch: u64,
    pub values: BTreeMap<BucketSetting, Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct ReferenceModel {
    pub time_ms: UnixMillis,
    pub level: Option<ClusterLevel>,
    pub buckets: BTreeMap<BucketId, BucketRecord>,
    pub purged: Vec<BucketId>,
    pub settings: BTreeMap<BucketId, ModelSettings>,
    /// The versions of each key, newest first, including delete markers.
    pub versions: BTreeMap<(BucketId, String), Vec<(VersionRecord, ModelContent)>>,
    pub uploads: BTreeMap<(BucketId, String, UploadId), ModelUpload>,
    pub quotas: BTreeMap<BucketId, Quota>,
    pub history: history::ModelHistories,
    pub deletions: undelete::ModelDeletions,
    /// Bodies with a parts manifest. An append keeps such a manifest unless it is shared.
    multipart_bodies: Vec<StoredBody>,
    results: HashMap<OperationId, ModelResult>,
}

impl ReferenceModel {
    pub fn begin_entry(&mut self, stamped_ms: UnixMillis) {
        self.time_ms = self.time_ms.max(stamped_ms);
        self.save_objects_for_this_second();
    }

    /// Returns a bucket's settings epoch.
    pub fn settings_epoch(&self, bucket: BucketId) -> u64 {
        self.settings.get(&bucket).map_or(0, |settings| settings.epoch)
    }

    /// Returns the result that the state machine must produce. The counts in `CommandOutcome::Progress` are not modeled.
    pub fn apply(&mut self, log_position: VersionId, envelope: &CommandEnvelope) -> ModelResult {
        if envelope.operation.issued_ms + 600_000 < self.time_ms {
            return Err(Rejection::OperationTooOld);
        }
        if let Some(stored_result) = self.results.get(&envelope.operation) {
            return stored_result.clone();
        }
        let is_stale = |(bucket, epoch): &(BucketId, u64)| {
            self.require_live_bucket(*bucket).is_ok() && *epoch != self.settings_epoch(*bucket)
        };
        let result = match envelope.judged.iter().any(is_stale) {
            true => Err(Rejection::SettingsChanged),
            false => self.apply_or_roll_back_over_quota(log_position, &envelope.command),
        };
        if result.is_ok() {
            self.track_delete_runs_and_expiry(&envelope.command);
        }
        self.results.insert(envelope.operation, result.clone());
        result
    }

    fn require_live_bucket(&self, bucket: BucketId) -> Result<(), Rejection> {
        let live = self.buckets.get(&bucket).is_some_and(|record| !record.sealed);
        live.then_some(()).ok_or(Rejection::UnknownBucket)
    }

    pub fn versioning(&self, bucket: BucketId) -> Versioning {
        let value = self.settings.get(&bucket).and_then(|settings| settings.values.get(&BucketSetting::Versioning));
        value.and_then(|value| Versioning::from_setting(value)).unwrap_or_default()
    }

    /// Returns the newest version, unless it is a delete marker.
    pub fn current_version(&self, object: &(BucketId, String)) -> Option<&(VersionRecord, ModelContent)> {
        self.versions.get(object)?.first().filter(|(record, _)| !record.is_delete_marker())
    }

    pub fn find_version(
        &self,
        object: &(BucketId, String),
        selector: VersionSelector,
    ) -> Option<&(VersionRecord, ModelContent)> {
        match selector {
            VersionSelector::Current => self.current_version(object),
            VersionSelector::Null => self.versions.get(object)?.iter().find(|(record, _)| record.null),
            VersionSelector::Id(version) => {
                self.versions.get(object)?.iter().find(|(record, _)| record.version == version)
            }
            VersionSelector::Noncurrent(version) => {
                let is_current = self.current_version(object).is_some_and(|(record, _)| record.version == version);
                self.find_version(object, VersionSelector::Id(version)).filter(|_| !is_current)
            }
        }
    }

    /// Makes a version the newest one.
    fn push_version(
        &mut self,
        object: (BucketId, String),
        record: VersionRecord,
        content: ModelContent,
    ) -> VersionRecord {
        let record = VersionRecord { null: self.versioning(object.0) != Versioning::Enabled, ..record };
        let versions = self.versions.entry(object).or_default();
        versions.retain(|(old, _)| !record.null || !old.null);
        versions.insert(0, (record.clone(), content));
        record
    }

    fn delete_version(
        &mut self,
        log_position: VersionId,
        bucket: BucketId,
        owner: UserId,
        bypass: bool,
        target: DeleteTarget,
        selector: VersionSelector,
    ) -> Result<DeleteOutcome, Rejection> {
        let at = (bucket, target.key);
        let existing = self.find_version(&at, selector).map(|(record, _)| record.clone());
        let object = existing.as_ref().filter(|record| !record.is_delete_marker());
        let has_versions =
            selector == VersionSelector::Current && self.versions.get(&at).is_some_and(|all| !all.is_empty());
        check_condition(object.map(|record| record.etag), &target.condition)
            .map_err(|rejection| if has_versions { Rejection::PreconditionFailed } else { rejection })?;
        if selector == VersionSelector::Current && self.versioning(bucket) != Versioning::Unversioned {
            let marker = VersionRecord {
                version: log_position,
                modified_ms: self.time_ms,
                size: 0,
                etag: ETag { md5: [0; 16], parts: None },
                checksum: None,
                owner,
                attributes: ObjectAttributes::default(),
                body: StoredBody::DeleteMarker,
                null: false,
            };
            // Deleting a key twice in one command creates one marker.
            self.versions.entry(at.clone()).or_default().retain(|(old, _)| old.version != log_position);
            let VersionRecord { version, null, .. } = self.push_version(at, marker, ModelContent::default());
            return Ok(DeleteOutcome::Marked { version, null });
        }
        let Some(existing) = existing else { return Ok(DeleteOutcome::Nothing) };
        if !VersionLock::decode_or_lock_forever(existing.attributes.label(VersionLabel::Lock))
            .allows_delete(self.time_ms, bypass)
        {
            return Err(Rejection::Locked);
        }
        let version = existing.version;
        let null = existing.null;
        let marker = existing.is_delete_marker();
        self.versions.entry(at).or_default().retain(|(old, _)| old.version != version);
        Ok(DeleteOutcome::Removed { version, null, marker })
    }

    fn check_condition(&self, bucket: BucketId, key: &str, condition: &WriteCondition) -> Result<(), Rejection> {
        check_condition(self.current_version(&(bucket, key.to_owned())).map(|(record, _)| record.etag), condition)
    }

    fn apply_command(&mut self, log_position: VersionId, command: &Command) -> ModelResult {
        match command.clone() {
            Command::CreateBucket { bucket } => {
                if let Some(record) = self.buckets.get(&bucket.id).filter(|record| !record.sealed) {
                    return Ok(CommandOutcome::Bucket(record.clone()));
                }
                if self.buckets.contains_key(&bucket.id) || self.purged.contains(&bucket.id) {
                    return Err(Rejection::UnknownBucket);
                }
                let record = BucketRecord { created_ms: self.time_ms, ..bucket };
                self.buckets.insert(record.id, record.clone());
                Ok(CommandOutcome::Bucket(record))
            }
            Command::SealBucket { bucket } => {
                self.require_live_bucket(bucket)?;
                self.check_no_snapshots(bucket)?;
                if self.versions.iter().any(|((at, _), versions)| *at == bucket && !versions.is_empty()) {
                    return Err(Rejection::BucketNotEmpty);
                }
                self.retain_or_discard(log_position, bucket);
                let record = self.buckets.get_mut(&bucket).ok_or(Rejection::UnknownBucket)?;
                record.sealed = true;
                Ok(CommandOutcome::Bucket(record.clone()))
            }
            Command::PurgeBucket { bucket, .. } => match self.buckets.get(&bucket) {
                None => Err(Rejection::UnknownBucket),
                Some(record) if !record.sealed || self.deletions.retained.contains_key(&bucket) => {
                    Err(Rejection::Invalid)
                }
                Some(_) => {
                    // The tests purge with a limit that is never reached.
                    self.buckets.remove(&bucket);
                    self.purged.push(bucket);
                    self.uploads.retain(|(at, _, _), _| *at != bucket);
                    self.settings.remove(&bucket);
                    Ok(CommandOutcome::Progress { taken: 0, more: false })
                }
            },
            Command::CollectGarbage { .. } => Ok(CommandOutcome::Progress { taken: 0, more: false }),
            Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                self.require_live_bucket(bucket)?;
                self.check_condition(bucket, &key, &condition)?;
                let (body, content) = model_body(&body);
                let modified_ms = self.time_ms;
                let version = log_position;
                let null = false;
                let record =
                    VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null };
                Ok(CommandOutcome::Version(Box::new(self.push_version((bucket, key), record, content))))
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
                self.require_live_bucket(source_bucket)?;
                self.require_live_bucket(bucket)?;
                let source =
                    self.find_version(&(source_bucket, source_key), VersionSelector::Id(source_version)).cloned();
                let source = source.filter(|(record, _)| !record.is_delete_marker());
                let (from, content) = source.ok_or(Rejection::SourceChanged)?;
                self.check_condition(bucket, &key, &condition)?;
                let record = VersionRecord {
                    version: log_position,
                    modified_ms: self.time_ms,
                    owner,
                    attributes: attributes.unwrap_or(ObjectAttributes { labels, ..from.attributes }),
                    checksum: checksum.or(from.checksum),
                    body: if let StoredBody::Inline(_) = from.body { StoredBody::Inline(inline_id) } else { from.body },
                    ..from
                };
                Ok(CommandOutcome::Version(Box::new(self.push_version((bucket, key), record, content))))
            }
            Command::RenameObject { bucket, source_key, source_version, key, replaces, .. } => {
                self.require_live_bucket(bucket)?;
                if self.versioning(bucket) != Versioning::Unversioned || source_key == key {
                    return Err(Rejection::Invalid);
                }
                let from = (bucket, source_key);
                let to = (bucket, key);
                let source =
                    self.current_version(&from).filter(|(record, _)| record.version == source_version).cloned();
                let (record, content) = source.ok_or(Rejection::SourceChanged)?;
                let expected = match replaces {
                    RenameOverwrite::Anything => self.current_version(&to).map(|(record, _)| record.version),
                    RenameOverwrite::Nothing => None,
                    RenameOverwrite::Version(version) => Some(version),
                };
                if expected != self.current_version(&to).map(|(record, _)| record.version) {
                    return Err(Rejection::SourceChanged);
                }
                self.versions.entry(from).or_default().clear();
                let record = VersionRecord { version: log_position, ..record };
                Ok(CommandOutcome::Version(Box::new(self.push_version(to, record, content))))
            }
            Command::SetLabel { bucket, key, version, label, expected, value } => {
                self.require_live_bucket(bucket)?;
                if label == VersionLabel::Lock {
                    return Err(Rejection::Invalid);
                }
                let at = (bucket, key);
                let rejection =
                    if self.current_version(&at).is_some() { Rejection::SourceChanged } else { Rejection::NoSuchKey };
                let versions = self.versions.entry(at).or_default().iter_mut();
                let mut matching =
                    versions.filter(|(record, _)| record.version == version && !record.is_delete_marker());
                let (record, _) = matching.next().ok_or(rejection)?;
                if record.attributes.label(label) != expected.as_ref() {
                    return Err(Rejection::SourceChanged);
                }
                let lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
                if label == VersionLabel::Encryption && !lock.allows_delete(self.time_ms, false) {
                    return Err(Rejection::Locked);
                }
                record.attributes.set_label(label, value);
                Ok(CommandOutcome::Done)
            }
            Command::DeleteVersions { bucket, owner, targets, bypass } => {
                self.require_live_bucket(bucket)?;
                let deletions = targets.into_iter().map(|(target, selector)| {
                    self.delete_version(log_position, bucket, owner, bypass, target, selector)
                });
                Ok(CommandOutcome::Deletions(deletions.collect()))
            }
            Command::SetLock { bucket, key, version, change, bypass } => {
                self.require_live_bucket(bucket)?;
                let now = self.time_ms;
                let settings = self.settings.get(&bucket).map(|settings| &settings.values);
                if !settings.is_some_and(|values| values.contains_key(&BucketSetting::ObjectLock)) {
                    return Err(Rejection::Invalid);
                }
                let mut versions = self.versions.entry((bucket, key)).or_default().iter_mut();
                let matching = versions.find(|(record, _)| record.version == version && !record.is_delete_marker());
                let (record, _) = matching.ok_or(Rejection::SourceChanged)?;
                let mut lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
                match change {
                    LockChange::LegalHold(hold) => lock.legal_hold = Some(hold),
                    LockChange::Retention(new) => match lock.retention {
                        Some(old) if !old.allows_change_to(new, now, bypass) => return Err(Rejection::Locked),
                        _ => lock.retention = new,
                    },
                }
                record.attributes.set_label(VersionLabel::Lock, lock.encode());
                Ok(CommandOutcome::Done)
            }
            Command::CreateUploadBy { bucket, key, upload, attributes, most, .. } => {
                self.require_live_bucket(bucket)?;
                let open = self.uploads.keys().filter(|(upload_bucket, ..)| *upload_bucket == bucket).count();
                if most > 0 && open >= most as usize {
                    return Err(Rejection::LimitExceeded);
                }
                let replaces = ReplacedVersion::from_upload_attributes(&attributes);
                self.uploads.insert((bucket, key, upload), ModelUpload { parts: BTreeMap::new(), replaces });
                Ok(CommandOutcome::Done)
            }
            Command::PutPart { bucket, key, upload, number, id, size, md5, checksum, body } => {
                self.require_live_bucket(bucket)?;
                let upload = self.uploads.get_mut(&(bucket, key, upload)).ok_or(Rejection::NoSuchUpload)?;
                let (body, content) = model_body(&body);
                let record = PartRecord { number, id, modified_ms: self.time_ms, size, md5, checksum, body };
                upload.parts.insert(number, (record.clone(), content));
                Ok(CommandOutcome::Part(Box::new(record)))
            }
            Command::CompleteUpload {
                bucket, key, upload, condition, parts, manifest, size, etag, checksum, ..
            } => {
                self.require_live_bucket(bucket)?;
                let at = (bucket, key.clone(), upload);
                let open = self.uploads.get(&at).ok_or(Rejection::NoSuchUpload)?;
                let mut content = ModelContent::default();
                for part in parts {
                    let existing = open.parts.get(&part.number).filter(|(record, _)| record.id == part.id);
                    content.chunks.extend(existing.ok_or(Rejection::UploadChanged)?.1.chunks.iter().copied());
                }
                self.check_condition(bucket, &key, &condition)?;
                self.uploads.remove(&at);
                self.multipart_bodies.push(StoredBody::Manifest(manifest));
                let record = VersionRecord {
                    version: log_position,
                    modified_ms: self.time_ms,
                    size,
                    etag,
                    checksum,
                    owner: cairn_storage_base::types::UserId([9; 16]),
                    attributes: Default::default(),
                    body: StoredBody::Manifest(manifest),
                    null: false,
                };
                Ok(CommandOutcome::Version(Box::new(self.push_version((bucket, key), record, content))))
            }
            Command::AppendObject { bucket, key, condition, version, moved, size, body, manifest, etag, .. } => {
                self.require_live_bucket(bucket)?;
                if self.versioning(bucket) != Versioning::Unversioned {
                    return Err(Rejection::Invalid);
                }
                self.check_condition(bucket, &key, &condition)?;
                let at = (bucket, key);
                let matching = self.current_version(&at).filter(|(record, _)| record.version == version).cloned();
                let (old, mut content) = matching.ok_or(Rejection::SourceChanged)?;
                if let Some(moved) = &moved {
                    content = model_body(moved).1;
                }
                content.chunks.extend(model_body(&body).1.chunks);
                let holders = self.versions.values().flatten().filter(|(record, _)| record.body == old.body).count();
                let body = if holders == 1 && self.multipart_bodies.contains(&old.body) {
                    old.body.clone()
                } else {
                    StoredBody::Manifest(manifest)
                };
                self.multipart_bodies.push(body.clone());
                let size = old.size + size;
                let modified_ms = self.time_ms;
                let record =
                    VersionRecord { version: log_position, modified_ms, size, etag, checksum: None, body, ..old };
                Ok(CommandOutcome::Version(Box::new(self.push_version(at, record, content))))
            }
            Command::SetQuota { bucket, quota } => {
                self.require_live_bucket(bucket)?;
                match quota {
                    Some(quota) => self.quotas.insert(bucket, quota),
                    None => self.quotas.remove(&bucket),
                };
                Ok(CommandOutcome::Done)
            }
            Command::AbortUpload { bucket, key, upload } => {
                self.require_live_bucket(bucket)?;
                self.uploads.remove(&(bucket, key, upload)).ok_or(Rejection::NoSuchUpload)?;
                Ok(CommandOutcome::Done)
            }
            Command::SetBucketSetting { bucket, setting, value } => {
                self.require_live_bucket(bucket)?;
                if setting == BucketSetting::Versioning
                    && value.as_ref().and_then(|value| Versioning::from_setting(value)).is_none()
                {
                    return Err(Rejection::Invalid);
                }
                let enabled = value.as_deref() == Some(b"Enabled");
                let has_lock =
                    self.settings.get(&bucket).is_some_and(|all| all.values.contains_key(&BucketSetting::ObjectLock));
                match setting {
                    BucketSetting::Versioning if has_lock && !enabled => return Err(Rejection::Invalid),
                    BucketSetting::ObjectLock if value.is_none() || self.versioning(bucket) != Versioning::Enabled => {
                        return Err(Rejection::Invalid);
                    }
                    _ => {}
                }
                let settings = self.settings.entry(bucket).or_default();
                let before = settings.values.clone();
                match value {
                    Some(value) => settings.values.insert(setting, value),
                    None => settings.values.remove(&setting),
                };
                settings.epoch += u64::from(settings.values != before);
                Ok(CommandOutcome::Settings(settings.epoch))
            }
            Command::SetLevel { level } => {
                self.level = self.level.max(Some(level));
                Ok(CommandOutcome::Done)
            }
            Command::CopyChunks(command) => self.copy_chunks(log_position, *command),
            Command::CompleteImport(import) => self.replace_content(*import),
            Command::StorePart(command) => self.store_part(log_position, *command),
            Command::History(command) => self.apply_history_command(log_position, *command),
            other => panic!("{other:?}"),
        }
    }
}

fn check_condition(current: Option<ETag>, condition: &WriteCondition) -> Result<(), Rejection> {
    match (condition, current) {
        (WriteCondition::Always, _) | (WriteCondition::Absent, None) | (WriteCondition::Exists, Some(_)) => Ok(()),
        (WriteCondition::Exists | WriteCondition::ETag(_), None) => Err(Rejection::NoSuchKey),
        (WriteCondition::ETag(etag), Some(current)) if *etag == current => Ok(()),
        (WriteCondition::NotETag(etag), current) if Some(*etag) != current => Ok(()),
        _ => Err(Rejection::PreconditionFailed),
    }
}

fn model_body(body: &NewBody) -> (StoredBody, ModelContent) {
    match body {
        NewBody::Empty => (StoredBody::Empty, ModelContent::default()),
        NewBody::Inline { id, bytes } => {
            (StoredBody::Inline(*id), ModelContent { inline: bytes.clone(), chunks: Vec::new() })
        }
        NewBody::Chunks { id, chunks, .. } => {
            let chunks = chunks.iter().map(|chunk| (chunk.hash, chunk.len)).collect();
            (StoredBody::Manifest(*id), ModelContent { inline: Bytes::new(), chunks })
        }
    }
}

#[path = "model_test.rs"]
mod tests;
