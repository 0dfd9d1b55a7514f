//! Annotation commands. Annotations count toward the bucket's quota as bytes of their version. Deleting a version
//! leaves its annotations to garbage collection, so the cost of a delete does not depend on their number.
//!
//! Annotations are never stored in plain text. A copy of an object appears with all of them or not at all.

use std::collections::BTreeSet;

use cairn_storage_api::meta::command::{CommandOutcome, NewBody, NewContent, PutAnnotated, Rejection, SetAnnotation};
use cairn_storage_api::meta::record::{
    AnnotationSet, MAX_ANNOTATION_LEN, MAX_ANNOTATION_NAME_LEN, MAX_ANNOTATIONS, VersionLabel, VersionLock,
    VersionRecord,
};
use cairn_storage_base::types::{UserId, VersionId};

use super::counter::subtract_or_report_underflow;
use super::ledger::{HeldContent, HoldChange};
use super::objects::NewVersionFields;
use super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{DbKey, MetaCf};
use crate::stored::{self, VersionHead};

impl CommandApplier<'_> {
    /// Applies `Command::SetAnnotation`: sets or deletes one annotation of a version.
    pub(super) fn set_or_delete_annotation(&mut self, command: &SetAnnotation) -> ApplyResult<CommandOutcome> {
        let SetAnnotation { bucket, key, version, while_current, name, content, bypass } = command;
        let object = ObjectRef::new(*bucket, key.as_str());
        self.require_live_bucket(*bucket)?;
        let loaded = self
            .load_non_marker_version(object, *version)?
            .filter(|(db_key, _)| db_key.cf == MetaCf::Current || !while_current);
        let (db_key, mut record) = loaded.ok_or(Rejection::SourceChanged)?;
        let mut set = AnnotationSet::from_attributes(&record.attributes).unwrap_or(self.new_annotation_set());
        let old: Option<VersionHead> = self.overlay.load(&self.keys.annotation(set.id, name))?;
        let lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        if old.is_some() && !lock.allows_delete(self.state.expiry_time_ms(), *bypass) {
            return Err(Rejection::Locked.into());
        }
        if let Some(content) = content {
            self.check_annotation(name, content)?;
            if old.is_none() && set.count >= MAX_ANNOTATIONS {
                return Err(Rejection::LimitExceeded.into());
            }
            let mut added = content.size;
            if self.is_in_ledger(object)? {
                // A set that has another holder is copied, and both count.
                let is_saved = db_key.cf == MetaCf::Current && self.would_save_to_history(object)?;
                let freed = self.bytes_freed_if_released(object, HeldContent::for_annotations(set), is_saved)?;
                add_saturating(&mut added, set.bytes.saturating_sub(freed));
            }
            self.check_quota_for_byte_change(*bucket, added, old.as_ref().map_or(0, |old| old.size))?;
        }

        self.save_history_before_change(object, &db_key)?;
        self.adjust_usage_and_ledger(object, HoldChange::Release, HeldContent::for_annotations(set))?;
        set.id = self.copy_annotations_if_shared(set.id)?;
        if let Some(old) = old {
            self.overlay.delete(self.keys.annotation(set.id, name));
            self.release_body(&old.body)?;
            set.count = subtract_or_report_underflow(set.count, 1);
            subtract_saturating(&mut set.bytes, old.size);
        }
        if let Some(content) = content {
            self.add_annotation(&mut set, record.owner, name, content)?;
        }
        self.adjust_usage_and_ledger(object, HoldChange::Hold, HeldContent::for_annotations(set))?;
        record
            .attributes
            .set_label(VersionLabel::Annotations, AnnotationSet { changed: self.log_position, ..set }.encode());
        self.overlay.put(db_key, &record)?;
        Ok(CommandOutcome::Version(Box::new(record)))
    }

    /// Applies `Command::PutAnnotated`: creates an object together with its annotations.
    pub(super) fn put_annotated(&mut self, command: &PutAnnotated) -> ApplyResult<CommandOutcome> {
        let PutAnnotated { bucket, key, condition, owner, object, read, annotations } = command;
        let target = ObjectRef::new(*bucket, key.as_str());
        require_valid(annotations.len() <= MAX_ANNOTATIONS as usize)?;
        require_valid(annotations.is_sorted_by(|(one, _), (next, _)| one < next))?;
        annotations.iter().try_for_each(|(name, content)| self.check_annotation(name, content))?;
        let all_contents = || annotations.iter().map(|(_, content)| content).chain([object]);
        let mut ids = BTreeSet::new();
        require_valid(all_contents().all(|content| match &content.body {
            NewBody::Empty => true,
            NewBody::Inline { id, .. } | NewBody::Chunks { id, .. } => ids.insert(id),
        }))?;
        let bytes = all_contents().fold(0, |bytes, content| content.size.saturating_add(bytes));
        let versioning = self.require_live_bucket(*bucket)?;
        let old = self.load_current_head(target)?;
        if read.is_some_and(|read| read != old.as_ref().and_then(|old| old.annotations)) {
            return Err(Rejection::SourceChanged.into());
        }
        self.check_quota_for_version(target, versioning, old.as_ref(), bytes, 0)?;

        let NewContent { size, etag, checksum, mut attributes, body } = object.clone();
        attributes.clear_replication();
        let content = NewVersionFields { size, etag, checksum, owner: *owner, attributes };
        let mut outcome = self.put_object(target, condition, content, &body)?;
        if let CommandOutcome::Version(record) = &mut outcome {
            let mut set = self.new_annotation_set();
            for (name, content) in annotations {
                self.add_annotation(&mut set, *owner, name, content)?;
            }
            self.adjust_usage_and_ledger(target, HoldChange::Hold, HeldContent::for_annotations(set))?;
            record.attributes.set_label(VersionLabel::Annotations, set.encode());
            self.overlay.put(self.current_version_key(target), &**record)?;
        }
        Ok(outcome)
    }

    /// Removes at most `remaining` annotations of deleted versions, and returns whether more remain. The delay before their
    /// manifests are garbage-collected starts now.
    pub(super) fn purge_dead_annotations(&mut self, remaining: &mut u32) -> Result<bool, MetaError> {
        let dead_sets = self.keys.all_dead_annotations();
        for (key, value) in self.overlay.scan(&dead_sets, *remaining as usize)? {
            let set: VersionId = stored::decode(&value, &key)?;
            let set_range = self.keys.annotation_prefix_range(set, "");
            for (key, value) in self.overlay.scan(&set_range, *remaining as usize)? {
                let annotation: VersionHead = stored::decode(&value, &key)?;
                self.release_body(&annotation.body)?;
                self.overlay.delete(DbKey { cf: set_range.cf, bytes: key });
                *remaining = remaining.saturating_sub(1);
            }
            if !self.overlay.is_range_empty(&set_range)? {
                return Ok(true);
            }
            self.overlay.delete(self.keys.dead_annotations(set));
        }
        Ok(!self.overlay.is_range_empty(&dead_sets)?)
    }

    fn new_annotation_set(&self) -> AnnotationSet {
        AnnotationSet { id: self.log_position, changed: self.log_position, count: 0, bytes: 0 }
    }

    fn check_annotation(&self, name: &str, content: &NewContent) -> ApplyResult<()> {
        require_valid((1..=MAX_ANNOTATION_NAME_LEN).contains(&name.len()))?;
        require_valid(content.size <= MAX_ANNOTATION_LEN as u64 && content.attributes.has_valid_labels())?;
        self.check_body(&content.body, content.size)?;
        self.check_chunks_recently_touched(&content.body)
    }

    /// Writes an annotation that has been validated and whose name is unused.
    fn add_annotation(
        &mut self,
        set: &mut AnnotationSet,
        owner: UserId,
        name: &str,
        content: &NewContent,
    ) -> Result<(), MetaError> {
        let NewContent { size, etag, checksum, attributes, body } = content.clone();
        let version = self.log_position;
        let modified_ms = self.timestamp_ms;
        let body = self.write_body(&body, size)?;
        let record = VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null: true };
        self.overlay.put(self.keys.annotation(set.id, name), &record)?;
        set.count = set.count.saturating_add(1);
        add_saturating(&mut set.bytes, size);
        Ok(())
    }
}

#[cfg(test)]
#[path = "annotations_test.rs"]
mod tests;
