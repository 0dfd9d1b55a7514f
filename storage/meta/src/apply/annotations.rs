//! Annotation commands. Annotations count toward the bucket's quota as bytes of their version. Deleting a version
//! leaves its annotations to garbage collection, so the cost of a delete does not depend on their number.
//!
//! Annotations are never stored in plain text. A copy of an object appears with all of them or not at all.

use std::collections::BTreeSet;

use cairn_storage_api::meta::command::{NewBody, NewContent, Outcome, PutAnnotated, Rejection, SetAnnotation};
use cairn_storage_api::meta::record::{
    AnnotationSet, Label, Lock, MAX_ANNOTATION_LEN, MAX_ANNOTATION_NAME_LEN, MAX_ANNOTATIONS, VersionRecord,
};
use cairn_storage_base::types::{UserId, VersionId};

use super::counter::less;
use super::ledger::{Change, Holding};
use super::objects::Content;
use super::{Applied, Applier, decrease, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{Cf, Key};
use crate::stored::{self, VersionHead};

impl Applier<'_> {
    /// Applies `Command::SetAnnotation`: sets or deletes one annotation of a version.
    pub(super) fn set_annotation(&mut self, command: &SetAnnotation) -> Applied<Outcome> {
        let SetAnnotation { bucket, key, version, while_current, name, content, bypass } = command;
        let place = (*bucket, key.as_str());
        self.check_bucket(*bucket)?;
        let seen = self.load_version(place, *version)?.filter(|(slot, _)| slot.cf == Cf::Current || !while_current);
        let (slot, mut record) = seen.ok_or(Rejection::SourceChanged)?;
        let mut set = AnnotationSet::of(&record.attributes).unwrap_or(self.new_set());
        let old: Option<VersionHead> = self.overlay.load(&self.keys.annotation(set.id, name))?;
        let lock = Lock::decode(record.attributes.label(Label::Lock));
        if old.is_some() && !lock.lets_delete(self.state.expiry_time_ms(), *bypass) {
            return Err(Rejection::Locked.into());
        }
        if let Some(content) = content {
            self.check_annotation(name, content)?;
            if old.is_none() && set.count >= MAX_ANNOTATIONS {
                return Err(Rejection::LimitExceeded.into());
            }
            let mut added = content.size;
            if self.is_in_ledger(place)? {
                // A set that has another holder is copied, and both count.
                let is_saved = slot.cf == Cf::Current && self.would_save(place)?;
                let freed = self.bytes_freed_by(place, Holding::annotations(set), is_saved)?;
                increase(&mut added, set.bytes.saturating_sub(freed));
            }
            self.check_quota_for_part(*bucket, added, old.as_ref().map_or(0, |old| old.size))?;
        }

        self.save_before_change(place, &slot)?;
        self.count_holding(place, Change::Release, Holding::annotations(set))?;
        set.id = self.unshare_annotations(set.id)?;
        if let Some(old) = old {
            self.overlay.delete(self.keys.annotation(set.id, name));
            self.release(&old.body)?;
            set.count = less(set.count, 1);
            decrease(&mut set.bytes, old.size);
        }
        if let Some(content) = content {
            self.add_annotation((&mut set, record.owner), name, content)?;
        }
        self.count_holding(place, Change::Hold, Holding::annotations(set))?;
        record.attributes.set_label(Label::Annotations, AnnotationSet { changed: self.place, ..set }.encode());
        self.overlay.put(slot, &record)?;
        Ok(Outcome::Version(Box::new(record)))
    }

    /// Applies `Command::PutAnnotated`: creates an object together with its annotations.
    pub(super) fn put_annotated(&mut self, command: &PutAnnotated) -> Applied<Outcome> {
        let PutAnnotated { bucket, key, condition, owner, object, read, annotations } = command;
        let place = (*bucket, key.as_str());
        require(annotations.len() <= MAX_ANNOTATIONS as usize)?;
        require(annotations.is_sorted_by(|(one, _), (next, _)| one < next))?;
        annotations.iter().try_for_each(|(name, content)| self.check_annotation(name, content))?;
        let all = || annotations.iter().map(|(_, content)| content).chain([object]);
        let mut ids = BTreeSet::new();
        require(all().all(|content| match &content.body {
            NewBody::Empty => true,
            NewBody::Inline { id, .. } | NewBody::Chunks { id, .. } => ids.insert(id),
        }))?;
        let bytes = all().fold(0, |bytes, content| content.size.saturating_add(bytes));
        let versioning = self.check_bucket(*bucket)?;
        let old = self.current(place)?;
        if read.is_some_and(|read| read != old.as_ref().and_then(|old| old.annotations)) {
            return Err(Rejection::SourceChanged.into());
        }
        self.check_quota_for_version(place, versioning, old.as_ref(), (bytes, 0))?;

        let NewContent { size, etag, checksum, mut attributes, body } = object.clone();
        attributes.clear_replication();
        let content = Content { size, etag, checksum, owner: *owner, attributes };
        let mut outcome = self.put_object(place, condition, content, &body)?;
        if let Outcome::Version(record) = &mut outcome {
            let mut set = self.new_set();
            for (name, content) in annotations {
                self.add_annotation((&mut set, *owner), name, content)?;
            }
            self.count_holding(place, Change::Hold, Holding::annotations(set))?;
            record.attributes.set_label(Label::Annotations, set.encode());
            self.overlay.put(self.key_of(place), &**record)?;
        }
        Ok(outcome)
    }

    /// Removes at most `left` annotations of deleted versions, and returns whether more remain. The delay before their
    /// manifests are garbage-collected starts now.
    pub(super) fn collect_annotations(&mut self, left: &mut u32) -> Result<bool, MetaError> {
        let dead = self.keys.all_dead_annotations();
        for (key, value) in self.overlay.scan(&dead, *left as usize)? {
            let set: VersionId = stored::decode(&value, &key)?;
            let rest = self.keys.annotations_of(set, "");
            for (key, value) in self.overlay.scan(&rest, *left as usize)? {
                let annotation: VersionHead = stored::decode(&value, &key)?;
                self.release(&annotation.body)?;
                self.overlay.delete(Key { cf: rest.cf, bytes: key });
                *left = left.saturating_sub(1);
            }
            if !self.overlay.is_empty(&rest)? {
                return Ok(true);
            }
            self.overlay.delete(self.keys.dead_annotations(set));
        }
        Ok(!self.overlay.is_empty(&dead)?)
    }

    fn new_set(&self) -> AnnotationSet {
        AnnotationSet { id: self.place, changed: self.place, count: 0, bytes: 0 }
    }

    fn check_annotation(&self, name: &str, content: &NewContent) -> Applied<()> {
        require((1..=MAX_ANNOTATION_NAME_LEN).contains(&name.len()))?;
        require(content.size <= MAX_ANNOTATION_LEN as u64 && content.attributes.has_good_labels())?;
        self.check_body(&content.body, content.size)?;
        self.check_touch(&content.body)
    }

    /// Writes an annotation that has been validated and whose name is unused.
    fn add_annotation(
        &mut self,
        (set, owner): (&mut AnnotationSet, UserId),
        name: &str,
        content: &NewContent,
    ) -> Result<(), MetaError> {
        let NewContent { size, etag, checksum, attributes, body } = content.clone();
        let (version, modified_ms, body) = (self.place, self.timestamp_ms, self.write_body(&body, size)?);
        let record = VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null: true };
        self.overlay.put(self.keys.annotation(set.id, name), &record)?;
        set.count = set.count.saturating_add(1);
        increase(&mut set.bytes, size);
        Ok(())
    }
}

#[cfg(test)]
#[path = "annotations_test.rs"]
mod tests;
