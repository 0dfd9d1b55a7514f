//! The model of bucket history: a clone of the bucket's objects for each snapshot and for each second.

use std::collections::BTreeMap;

use cairn_storage_api::meta::command::{CommandOutcome, DeleteOutcome, DeleteTarget, Rejection, WriteCondition};
use cairn_storage_api::meta::history::{
    BucketSnapshot, CopyKey, HistoryCommand, HistoryError, HistoryOutcome, HistoryPoint, KeyCopyOutcome,
};
use cairn_storage_api::meta::record::{StoredBody, VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_base::types::{BucketId, ManifestId, UserId, VersionId};

use super::{ModelContent, ModelResult, ReferenceModel};

/// The current versions of a bucket at one moment.
pub(crate) type ModelObjects = BTreeMap<String, (VersionRecord, ModelContent)>;

#[derive(Debug, Default)]
pub(crate) struct ModelHistory {
    pub snapshots: BTreeMap<String, (BucketSnapshot, ModelObjects)>,
    /// The objects at the start of each second that had a log entry.
    pub seconds: BTreeMap<u64, ModelObjects>,
    window_ms: Option<u64>,
    /// The earliest second that could be read when a window last changed.
    since_s: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ModelHistories {
    pub buckets: BTreeMap<BucketId, ModelHistory>,
    default_window_ms: u64,
    /// Whether any history command was applied.
    is_used: bool,
}

impl ReferenceModel {
    pub(super) fn save_objects_for_this_second(&mut self) {
        for bucket in self.buckets.keys().copied().collect::<Vec<_>>() {
            let objects = self.current_objects(bucket);
            self.history.buckets.entry(bucket).or_default().seconds.entry(self.time_ms / 1000).or_insert(objects);
        }
    }

    fn current_objects(&self, bucket: BucketId) -> ModelObjects {
        let keys = self.versions.keys().filter(|(key_bucket, _)| *key_bucket == bucket);
        keys.filter_map(|object| Some((object.1.clone(), self.current_version(object)?.clone()))).collect()
    }

    /// Hides the id of a manifest once history is used: whether an append keeps the id then depends on how far garbage
    /// collection has come. The tests still compare the manifest's chunks. Also hides the lineage, which a version gets
    /// if its key was written in the same millisecond. `apply/replication/sites` models that.
    pub fn normalize_record(&self, record: &VersionRecord) -> VersionRecord {
        let mut record = record.clone();
        record.attributes.labels.retain(|(label, _)| *label != VersionLabel::Lineage);
        if matches!(record.body, StoredBody::Manifest(_)) && self.history.is_used {
            record.body = StoredBody::Manifest(ManifestId([0; 16]));
        }
        record
    }

    pub fn window_ms(&self, bucket: BucketId) -> u64 {
        let bucket_window_ms = self.history.buckets.get(&bucket).and_then(|history| history.window_ms);
        bucket_window_ms.unwrap_or(self.history.default_window_ms)
    }

    /// The second from which on every second must be readable; `None` without a window.
    pub fn oldest_s(&self, bucket: BucketId) -> Option<u64> {
        let window_ms = Some(self.window_ms(bucket)).filter(|window_ms| *window_ms > 0)?;
        let since_s = self.history.buckets.get(&bucket).map_or(0, |history| history.since_s);
        let created_s = self.buckets.get(&bucket)?.created_ms / 1000;
        // The second in which a bucket is created has no clone.
        Some(since_s.max(created_s + 1).max((self.time_ms - window_ms) / 1000))
    }

    /// Returns a bucket's objects at `point`. A time must be within the window.
    pub fn objects_at(&self, bucket: BucketId, point: &HistoryPoint) -> Result<ModelObjects, HistoryError> {
        let history = self.history.buckets.get(&bucket);
        Ok(match point {
            HistoryPoint::Now => self.current_objects(bucket),
            HistoryPoint::Snapshot(name) => {
                history.and_then(|history| history.snapshots.get(name)).ok_or(HistoryError::NoSuchSnapshot)?.1.clone()
            }
            HistoryPoint::Time(time_ms) => {
                match history.and_then(|history| history.seconds.range(time_ms / 1000..).next()) {
                    Some((_, objects)) => objects.clone(),
                    None => self.current_objects(bucket),
                }
            }
        })
    }

    pub(super) fn check_no_snapshots(&self, bucket: BucketId) -> Result<(), HistoryError> {
        match self.history.buckets.get(&bucket).map_or(0, |history| history.snapshots.len()) {
            0 => Ok(()),
            count => Err(HistoryError::HasSnapshots { count: count as u32 }),
        }
    }

    fn history_mut(&mut self, bucket: BucketId) -> Result<&mut ModelHistory, Rejection> {
        self.require_live_bucket(bucket)?;
        Ok(self.history.buckets.entry(bucket).or_default())
    }

    /// Keeps what can be read of a bucket before its window changes.
    fn pin_oldest_readable_second(&mut self, bucket: BucketId) {
        let since_s = self.oldest_s(bucket).unwrap_or(self.time_ms / 1000 + 1);
        self.history.buckets.entry(bucket).or_default().since_s = since_s;
    }

    pub(super) fn apply_history_command(&mut self, log_position: VersionId, command: HistoryCommand) -> ModelResult {
        self.history.is_used = true;
        match command {
            HistoryCommand::CreateSnapshot { bucket, name, at, kind, lifetime_ms: None } => {
                if self.history_mut(bucket)?.snapshots.contains_key(&name) {
                    return Err(Rejection::Exists);
                }
                let objects = self.objects_at(bucket, &at)?;
                let at_ms = match at {
                    HistoryPoint::Now => self.time_ms,
                    HistoryPoint::Time(time_ms) => time_ms / 1000 * 1000,
                    HistoryPoint::Snapshot(other) => self.history_mut(bucket)?.snapshots[&other].0.at_ms,
                };
                let snapshot = BucketSnapshot { name: name.clone(), at_ms, id: log_position, kind, expires_ms: None };
                self.history_mut(bucket)?.snapshots.insert(name, (snapshot.clone(), objects));
                return Ok(CommandOutcome::History(Box::new(HistoryOutcome::Snapshot(snapshot))));
            }
            HistoryCommand::DeleteSnapshot { bucket, name } => {
                self.history_mut(bucket)?.snapshots.remove(&name).ok_or(HistoryError::NoSuchSnapshot)?;
            }
            HistoryCommand::SetWindow { bucket, window_ms } => {
                self.require_live_bucket(bucket)?;
                self.pin_oldest_readable_second(bucket);
                self.history_mut(bucket)?.window_ms = window_ms;
            }
            HistoryCommand::SetDefaultWindow { window_ms } => {
                self.buckets
                    .keys()
                    .copied()
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|bucket| self.pin_oldest_readable_second(bucket));
                self.history.default_window_ms = window_ms;
            }
            HistoryCommand::Copy { source, at, bucket, owner, keys } => {
                self.require_live_bucket(source)?;
                self.require_live_bucket(bucket)?;
                let mut objects = self.objects_at(source, &at)?;
                let results = keys.into_iter().map(|copy| {
                    let from = objects.remove(&copy.key);
                    self.copy_key(log_position, bucket, owner, source != bucket, copy, from)
                });
                return Ok(CommandOutcome::History(Box::new(HistoryOutcome::Copied(results.collect()))));
            }
            HistoryCommand::Purge { bucket, key, .. } => {
                let ModelHistory { snapshots, seconds, .. } = self.history_mut(bucket)?;
                for objects in snapshots.values_mut().map(|(_, objects)| objects).chain(seconds.values_mut()) {
                    objects.remove(&key);
                }
                // The tests purge with a limit that is never reached.
                return Ok(CommandOutcome::Progress { taken: 0, more: false });
            }
            HistoryCommand::Undelete { bucket, incarnation, name, owner } => {
                return self.undelete(bucket, incarnation, name, owner);
            }
            HistoryCommand::DiscardDeleted { bucket, incarnation } => {
                self.check_retained(bucket, incarnation)?;
                self.forget_retention_and_quota(bucket);
            }
            other => panic!("{other:?}"),
        }
        Ok(CommandOutcome::Done)
    }

    fn copy_key(
        &mut self,
        log_position: VersionId,
        bucket: BucketId,
        owner: UserId,
        is_fork: bool,
        CopyKey { key, source, replaces }: CopyKey,
        from: Option<(VersionRecord, ModelContent)>,
    ) -> Result<KeyCopyOutcome, Rejection> {
        let object = (bucket, key);
        let old = self.current_version(&object).map(|(record, _)| record.version);
        if (from.as_ref().map(|(record, _)| record.version), old) != (source, replaces) {
            return Err(Rejection::SourceChanged);
        }
        let Some((mut record, content)) = from else {
            let target =
                DeleteTarget { key: object.1, condition: WriteCondition::Always, modified_ms: None, size: None };
            return Ok(KeyCopyOutcome::Deleted(match old {
                Some(_) => self.delete_version(log_position, bucket, owner, false, target, VersionSelector::Current)?,
                None => DeleteOutcome::Nothing,
            }));
        };
        record.version = log_position;
        record.attributes.set_label(VersionLabel::Lock, None);
        if is_fork {
            record.owner = owner;
            record.attributes.set_label(VersionLabel::Acl, None);
        } else {
            record.modified_ms = self.time_ms;
        }
        let VersionRecord { version, null, size, .. } = self.push_version(object, record, content);
        Ok(KeyCopyOutcome::Written { version, null, size })
    }
}
