//! An in-memory reference model of the bucket and object commands, which tests compare the state machine with. It
//! tracks only which bytes are where, without manifests or reference counts.

mod copies;
mod history;
mod quota;
mod undelete;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    Command, DeleteTarget, Deletion, Envelope, LockChange, NewBody, Outcome, Rejection, Replaces, WriteCondition,
};
use cairn_storage_api::meta::record::{
    Attributes, Body, BucketRecord, ETag, Label, Lock, PartRecord, Quota, Setting, VersionRecord, VersionSelector,
    Versioning,
};
use cairn_storage_base::types::{BucketId, Level, OperationId, UnixMillis, UploadId, UserId, VersionId};

type Answer = Result<Outcome, Rejection>;

/// The bytes of a body, as far as the state machine knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Content {
    pub inline: Bytes,
    pub chunks: Vec<([u8; 32], u32)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Upload {
    pub parts: BTreeMap<u16, (PartRecord, Content)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Settings {
    pub epoch: u64,
    pub values: BTreeMap<Setting, Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub time_ms: UnixMillis,
    pub level: Option<Level>,
    pub buckets: BTreeMap<BucketId, BucketRecord>,
    pub purged: Vec<BucketId>,
    pub settings: BTreeMap<BucketId, Settings>,
    /// The versions of each key, newest first, including delete markers.
    pub versions: BTreeMap<(BucketId, String), Vec<(VersionRecord, Content)>>,
    pub uploads: BTreeMap<(BucketId, String, UploadId), Upload>,
    pub quotas: BTreeMap<BucketId, Quota>,
    pub history: history::Histories,
    pub deletions: undelete::Deletions,
    /// Bodies with a parts manifest. An append keeps such a manifest unless it is shared.
    of_parts: Vec<Body>,
    results: HashMap<OperationId, Answer>,
}

impl Model {
    pub fn entry(&mut self, stamped_ms: UnixMillis) {
        self.time_ms = self.time_ms.max(stamped_ms);
        self.begin_second();
    }

    /// Returns a bucket's settings epoch.
    pub fn epoch(&self, bucket: BucketId) -> u64 {
        self.settings.get(&bucket).map_or(0, |settings| settings.epoch)
    }

    /// Returns the result that the state machine must produce. The counts in `Outcome::Progress` are not modeled.
    pub fn apply(&mut self, place: VersionId, envelope: &Envelope) -> Answer {
        if envelope.operation.issued_ms + 600_000 < self.time_ms {
            return Err(Rejection::OperationTooOld);
        }
        if let Some(known) = self.results.get(&envelope.operation) {
            return known.clone();
        }
        let is_other = |(bucket, epoch): &(BucketId, u64)| self.live(*bucket).is_ok() && *epoch != self.epoch(*bucket);
        let answer = match envelope.judged.iter().any(is_other) {
            true => Err(Rejection::SettingsChanged),
            false => self.within_quotas(place, &envelope.command),
        };
        if answer.is_ok() {
            self.track_deletions(&envelope.command);
        }
        self.results.insert(envelope.operation, answer.clone());
        answer
    }

    fn live(&self, bucket: BucketId) -> Result<(), Rejection> {
        let live = self.buckets.get(&bucket).is_some_and(|record| !record.sealed);
        live.then_some(()).ok_or(Rejection::UnknownBucket)
    }

    pub fn versioning(&self, bucket: BucketId) -> Versioning {
        let value = self.settings.get(&bucket).and_then(|settings| settings.values.get(&Setting::Versioning));
        value.and_then(|value| Versioning::named(value)).unwrap_or_default()
    }

    /// Returns the newest version, unless it is a delete marker.
    pub fn current(&self, at: &(BucketId, String)) -> Option<&(VersionRecord, Content)> {
        self.versions.get(at)?.first().filter(|(record, _)| !record.is_delete_marker())
    }

    pub fn find(&self, at: &(BucketId, String), which: VersionSelector) -> Option<&(VersionRecord, Content)> {
        match which {
            VersionSelector::Current => self.current(at),
            VersionSelector::Null => self.versions.get(at)?.iter().find(|(record, _)| record.null),
            VersionSelector::Id(version) => self.versions.get(at)?.iter().find(|(record, _)| record.version == version),
            VersionSelector::Noncurrent(version) => {
                let is_current = self.current(at).is_some_and(|(record, _)| record.version == version);
                self.find(at, VersionSelector::Id(version)).filter(|_| !is_current)
            }
        }
    }

    /// Makes a version the newest one.
    fn write(&mut self, at: (BucketId, String), record: VersionRecord, content: Content) -> VersionRecord {
        let record = VersionRecord { null: self.versioning(at.0) != Versioning::Enabled, ..record };
        let versions = self.versions.entry(at).or_default();
        versions.retain(|(old, _)| !record.null || !old.null);
        versions.insert(0, (record.clone(), content));
        record
    }

    fn delete(
        &mut self,
        place: VersionId,
        (bucket, owner, bypass): (BucketId, UserId, bool),
        (target, which): (DeleteTarget, VersionSelector),
    ) -> Result<Deletion, Rejection> {
        let at = (bucket, target.key);
        let found = self.find(&at, which).map(|(record, _)| record.clone());
        let object = found.as_ref().filter(|record| !record.is_delete_marker());
        let has_versions =
            which == VersionSelector::Current && self.versions.get(&at).is_some_and(|all| !all.is_empty());
        check_condition(object.map(|record| record.etag), &target.condition)
            .map_err(|rejection| if has_versions { Rejection::PreconditionFailed } else { rejection })?;
        if which == VersionSelector::Current && self.versioning(bucket) != Versioning::Unversioned {
            let marker = VersionRecord {
                version: place,
                modified_ms: self.time_ms,
                size: 0,
                etag: ETag { md5: [0; 16], parts: None },
                checksum: None,
                owner,
                attributes: Attributes::default(),
                body: Body::DeleteMarker,
                null: false,
            };
            // Deleting a key twice in one command creates one marker.
            self.versions.entry(at.clone()).or_default().retain(|(old, _)| old.version != place);
            let VersionRecord { version, null, .. } = self.write(at, marker, Content::default());
            return Ok(Deletion::Marked { version, null });
        }
        let Some(found) = found else { return Ok(Deletion::Nothing) };
        if !Lock::decode(found.attributes.label(Label::Lock)).lets_delete(self.time_ms, bypass) {
            return Err(Rejection::Locked);
        }
        let (version, null, marker) = (found.version, found.null, found.is_delete_marker());
        self.versions.entry(at).or_default().retain(|(old, _)| old.version != version);
        Ok(Deletion::Removed { version, null, marker })
    }

    fn check_condition(&self, bucket: BucketId, key: &str, condition: &WriteCondition) -> Result<(), Rejection> {
        check_condition(self.current(&(bucket, key.to_owned())).map(|(record, _)| record.etag), condition)
    }

    fn command(&mut self, place: VersionId, command: &Command) -> Answer {
        match command.clone() {
            Command::CreateBucket { bucket } => {
                if let Some(record) = self.buckets.get(&bucket.id).filter(|record| !record.sealed) {
                    return Ok(Outcome::Bucket(record.clone()));
                }
                if self.buckets.contains_key(&bucket.id) || self.purged.contains(&bucket.id) {
                    return Err(Rejection::UnknownBucket);
                }
                let record = BucketRecord { created_ms: self.time_ms, ..bucket };
                self.buckets.insert(record.id, record.clone());
                Ok(Outcome::Bucket(record))
            }
            Command::SealBucket { bucket } => {
                self.live(bucket)?;
                self.check_no_snapshots(bucket)?;
                if self.versions.iter().any(|((at, _), versions)| *at == bucket && !versions.is_empty()) {
                    return Err(Rejection::BucketNotEmpty);
                }
                self.retain(place, bucket);
                let record = self.buckets.get_mut(&bucket).ok_or(Rejection::UnknownBucket)?;
                record.sealed = true;
                Ok(Outcome::Bucket(record.clone()))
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
                    Ok(Outcome::Progress { taken: 0, more: false })
                }
            },
            Command::CollectGarbage { .. } => Ok(Outcome::Progress { taken: 0, more: false }),
            Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body } => {
                self.live(bucket)?;
                self.check_condition(bucket, &key, &condition)?;
                let (body, content) = content_of(&body);
                let modified_ms = self.time_ms;
                let (version, null) = (place, false);
                let record =
                    VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null };
                Ok(Outcome::Version(Box::new(self.write((bucket, key), record, content))))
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
                self.live(source_bucket)?;
                self.live(bucket)?;
                let source = self.find(&(source_bucket, source_key), VersionSelector::Id(source_version)).cloned();
                let source = source.filter(|(record, _)| !record.is_delete_marker());
                let (from, content) = source.ok_or(Rejection::SourceChanged)?;
                self.check_condition(bucket, &key, &condition)?;
                let record = VersionRecord {
                    version: place,
                    modified_ms: self.time_ms,
                    owner,
                    attributes: attributes.unwrap_or(Attributes { labels, ..from.attributes }),
                    checksum: checksum.or(from.checksum),
                    body: if let Body::Inline(_) = from.body { Body::Inline(inline_id) } else { from.body },
                    ..from
                };
                Ok(Outcome::Version(Box::new(self.write((bucket, key), record, content))))
            }
            Command::RenameObject { bucket, source_key, source_version, key, replaces, .. } => {
                self.live(bucket)?;
                if self.versioning(bucket) != Versioning::Unversioned || source_key == key {
                    return Err(Rejection::Invalid);
                }
                let (from, to) = ((bucket, source_key), (bucket, key));
                let source = self.current(&from).filter(|(record, _)| record.version == source_version).cloned();
                let (record, content) = source.ok_or(Rejection::SourceChanged)?;
                let expected = match replaces {
                    Replaces::Anything => self.current(&to).map(|(record, _)| record.version),
                    Replaces::Nothing => None,
                    Replaces::Version(version) => Some(version),
                };
                if expected != self.current(&to).map(|(record, _)| record.version) {
                    return Err(Rejection::SourceChanged);
                }
                self.versions.entry(from).or_default().clear();
                let record = VersionRecord { version: place, ..record };
                Ok(Outcome::Version(Box::new(self.write(to, record, content))))
            }
            Command::SetLabel { bucket, key, version, label, expected, value } => {
                self.live(bucket)?;
                if label == Label::Lock {
                    return Err(Rejection::Invalid);
                }
                let at = (bucket, key);
                let gone = if self.current(&at).is_some() { Rejection::SourceChanged } else { Rejection::NoSuchKey };
                let versions = self.versions.entry(at).or_default().iter_mut();
                let mut seen = versions.filter(|(record, _)| record.version == version && !record.is_delete_marker());
                let (record, _) = seen.next().ok_or(gone)?;
                if record.attributes.label(label) != expected.as_ref() {
                    return Err(Rejection::SourceChanged);
                }
                let lock = Lock::decode(record.attributes.label(Label::Lock));
                if label == Label::Encryption && !lock.lets_delete(self.time_ms, false) {
                    return Err(Rejection::Locked);
                }
                record.attributes.set_label(label, value);
                Ok(Outcome::Done)
            }
            Command::DeleteVersions { bucket, owner, targets, bypass } => {
                self.live(bucket)?;
                let deletions = targets.into_iter().map(|target| self.delete(place, (bucket, owner, bypass), target));
                Ok(Outcome::Deletions(deletions.collect()))
            }
            Command::SetLock { bucket, key, version, change, bypass } => {
                self.live(bucket)?;
                let now = self.time_ms;
                let settings = self.settings.get(&bucket).map(|settings| &settings.values);
                if !settings.is_some_and(|values| values.contains_key(&Setting::ObjectLock)) {
                    return Err(Rejection::Invalid);
                }
                let mut versions = self.versions.entry((bucket, key)).or_default().iter_mut();
                let seen = versions.find(|(record, _)| record.version == version && !record.is_delete_marker());
                let (record, _) = seen.ok_or(Rejection::SourceChanged)?;
                let mut lock = Lock::decode(record.attributes.label(Label::Lock));
                match change {
                    LockChange::LegalHold(hold) => lock.legal_hold = Some(hold),
                    LockChange::Retention(new) => match lock.retention {
                        Some(old) if !old.lets_change(new, now, bypass) => return Err(Rejection::Locked),
                        _ => lock.retention = new,
                    },
                }
                record.attributes.set_label(Label::Lock, lock.encode());
                Ok(Outcome::Done)
            }
            Command::CreateUploadBy { bucket, key, upload, most, .. } => {
                self.live(bucket)?;
                let open = self.uploads.keys().filter(|(of, ..)| *of == bucket).count();
                if most > 0 && open >= most as usize {
                    return Err(Rejection::LimitExceeded);
                }
                self.uploads.insert((bucket, key, upload), Upload { parts: BTreeMap::new() });
                Ok(Outcome::Done)
            }
            Command::PutPart { bucket, key, upload, number, id, size, md5, checksum, body } => {
                self.live(bucket)?;
                let upload = self.uploads.get_mut(&(bucket, key, upload)).ok_or(Rejection::NoSuchUpload)?;
                let (body, content) = content_of(&body);
                let record = PartRecord { number, id, modified_ms: self.time_ms, size, md5, checksum, body };
                upload.parts.insert(number, (record.clone(), content));
                Ok(Outcome::Part(Box::new(record)))
            }
            Command::CompleteUpload {
                bucket, key, upload, condition, parts, manifest, size, etag, checksum, ..
            } => {
                self.live(bucket)?;
                let at = (bucket, key.clone(), upload);
                let open = self.uploads.get(&at).ok_or(Rejection::NoSuchUpload)?;
                let mut content = Content::default();
                for part in parts {
                    let found = open.parts.get(&part.number).filter(|(record, _)| record.id == part.id);
                    content.chunks.extend(found.ok_or(Rejection::UploadChanged)?.1.chunks.iter().copied());
                }
                self.check_condition(bucket, &key, &condition)?;
                self.uploads.remove(&at);
                self.of_parts.push(Body::Manifest(manifest));
                let record = VersionRecord {
                    version: place,
                    modified_ms: self.time_ms,
                    size,
                    etag,
                    checksum,
                    owner: cairn_storage_base::types::UserId([9; 16]),
                    attributes: Default::default(),
                    body: Body::Manifest(manifest),
                    null: false,
                };
                Ok(Outcome::Version(Box::new(self.write((bucket, key), record, content))))
            }
            Command::AppendObject { bucket, key, condition, version, moved, size, body, manifest, etag, .. } => {
                self.live(bucket)?;
                if self.versioning(bucket) != Versioning::Unversioned {
                    return Err(Rejection::Invalid);
                }
                self.check_condition(bucket, &key, &condition)?;
                let at = (bucket, key);
                let seen = self.current(&at).filter(|(record, _)| record.version == version).cloned();
                let (old, mut content) = seen.ok_or(Rejection::SourceChanged)?;
                if let Some(moved) = &moved {
                    content = content_of(moved).1;
                }
                content.chunks.extend(content_of(&body).1.chunks);
                let holders = self.versions.values().flatten().filter(|(record, _)| record.body == old.body).count();
                let body = if holders == 1 && self.of_parts.contains(&old.body) {
                    old.body.clone()
                } else {
                    Body::Manifest(manifest)
                };
                self.of_parts.push(body.clone());
                let (size, modified_ms) = (old.size + size, self.time_ms);
                let record = VersionRecord { version: place, modified_ms, size, etag, checksum: None, body, ..old };
                Ok(Outcome::Version(Box::new(self.write(at, record, content))))
            }
            Command::SetQuota { bucket, quota } => {
                self.live(bucket)?;
                match quota {
                    Some(quota) => self.quotas.insert(bucket, quota),
                    None => self.quotas.remove(&bucket),
                };
                Ok(Outcome::Done)
            }
            Command::AbortUpload { bucket, key, upload } => {
                self.live(bucket)?;
                self.uploads.remove(&(bucket, key, upload)).ok_or(Rejection::NoSuchUpload)?;
                Ok(Outcome::Done)
            }
            Command::SetBucketSetting { bucket, setting, value } => {
                self.live(bucket)?;
                if setting == Setting::Versioning && value.as_ref().and_then(|value| Versioning::named(value)).is_none()
                {
                    return Err(Rejection::Invalid);
                }
                let enabled = value.as_deref() == Some(b"Enabled");
                let has_lock =
                    self.settings.get(&bucket).is_some_and(|all| all.values.contains_key(&Setting::ObjectLock));
                match setting {
                    Setting::Versioning if has_lock && !enabled => return Err(Rejection::Invalid),
                    Setting::ObjectLock if value.is_none() || self.versioning(bucket) != Versioning::Enabled => {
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
                Ok(Outcome::Settings(settings.epoch))
            }
            Command::SetLevel { level } => {
                self.level = self.level.max(Some(level));
                Ok(Outcome::Done)
            }
            Command::CopyChunks(command) => self.copy_chunks(place, *command),
            Command::StorePart(command) => self.store_part(place, *command),
            Command::History(command) => self.history_command(place, *command),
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

fn content_of(body: &NewBody) -> (Body, Content) {
    match body {
        NewBody::Empty => (Body::Empty, Content::default()),
        NewBody::Inline { id, bytes } => (Body::Inline(*id), Content { inline: bytes.clone(), chunks: Vec::new() }),
        NewBody::Chunks { id, chunks, .. } => {
            let chunks = chunks.iter().map(|chunk| (chunk.hash, chunk.len)).collect();
            (Body::Manifest(*id), Content { inline: Bytes::new(), chunks })
        }
    }
}

#[path = "model_test.rs"]
mod tests;
