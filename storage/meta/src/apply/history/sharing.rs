//! Reference counts of inline bodies and annotation sets, which rows, restored versions and forks share instead of
//! copying. One with a single holder has no count, so a group without history or forks stores none and looks none up.

use cairn_storage_api::meta::record::{AnnotationSet, StoredBody, VersionRecord};
use cairn_storage_base::types::VersionId;

use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{DbKey, KeyBuilder};
use crate::stored;
use crate::stored::history::HolderCount;

impl CommandApplier<'_> {
    /// Adds a reference to a version's body and annotations.
    pub(in crate::apply) fn add_content_reference(
        &mut self,
        body: &StoredBody,
        set: Option<AnnotationSet>,
    ) -> Result<(), MetaError> {
        if let Some(set) = set {
            self.add_holder(self.keys.annotation_holder_count_key(set.id))?;
        }
        match body {
            StoredBody::Empty | StoredBody::DeleteMarker => Ok(()),
            StoredBody::Inline(id) => self.add_holder(self.keys.body_holder_count_key(*id)),
            StoredBody::Manifest(id) => self.reference_or_copy_body(body, *id).map(drop),
        }
    }

    /// Releases a reference to a version's body and annotations.
    pub(in crate::apply) fn release_content_reference(
        &mut self,
        body: &StoredBody,
        set: Option<AnnotationSet>,
    ) -> Result<(), MetaError> {
        if let Some(set) = set
            && !self.remove_holder_if_shared(|keys| keys.annotation_holder_count_key(set.id))?
        {
            self.overlay.put(self.keys.dead_annotations(set.id), &set.id)?;
        }
        self.release_body(body)
    }

    /// Returns the id of a set with the annotations of `set` that the caller may change: `set` itself if the caller is
    /// its only holder, or else a copy, which replaces the caller's reference.
    pub(in crate::apply) fn copy_annotations_if_shared(&mut self, set: VersionId) -> Result<VersionId, MetaError> {
        if !self.remove_holder_if_shared(|keys| keys.annotation_holder_count_key(set))? {
            return Ok(set);
        }
        let range = self.keys.annotation_prefix_range(set, "");
        for (raw, value) in self.overlay.scan(&range, usize::MAX)? {
            let name = raw.get(range.from.len()..).and_then(|name| std::str::from_utf8(name).ok());
            let name = name.ok_or_else(|| MetaError::corrupt("annotation", &raw))?;
            let annotation: VersionRecord = stored::decode(&value, &raw)?;
            self.add_content_reference(&annotation.body, None)?;
            self.overlay.put(self.keys.annotation(self.log_position, name), &annotation)?;
        }
        Ok(self.log_position)
    }

    fn add_holder(&mut self, count_key: DbKey) -> Result<(), MetaError> {
        let holders = match self.overlay.load(&count_key)? {
            Some(HolderCount(holders)) => holders,
            None => {
                let shared = self.overlay.load(&self.keys.shared_count_key())?.map_or(0, |HolderCount(shared)| shared);
                self.overlay.put(self.keys.shared_count_key(), &HolderCount(shared.saturating_add(1)))?;
                1
            }
        };
        self.overlay.put(count_key, &HolderCount(holders.saturating_add(1)))
    }

    /// Removes a holder from the count at `count_key`, and returns whether another holder remains.
    pub(in crate::apply) fn remove_holder_if_shared(
        &mut self,
        count_key: impl FnOnce(&KeyBuilder) -> DbKey,
    ) -> Result<bool, MetaError> {
        let total_key = self.keys.shared_count_key();
        let Some(HolderCount(shared)) = self.overlay.load(&total_key)? else { return Ok(false) };
        let count_key = count_key(&self.keys);
        match self.overlay.load(&count_key)? {
            None => return Ok(false),
            Some(HolderCount(holders @ 3..)) => self.overlay.put(count_key, &HolderCount(holders - 1))?,
            Some(_) => {
                self.overlay.delete(count_key);
                match shared {
                    0 | 1 => self.overlay.delete(total_key),
                    _ => self.overlay.put(total_key, &HolderCount(shared - 1))?,
                }
            }
        }
        Ok(true)
    }
}
