//! Reference counts of inline bodies and annotation sets, which rows, restored versions and forks share instead of
//! copying. One with a single holder has no count, so a group without history or forks stores none and looks none up.

use cairn_storage_api::meta::record::{AnnotationSet, Body, VersionRecord};
use cairn_storage_base::types::VersionId;

use crate::apply::Applier;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{Key, Keys};
use crate::stored;
use crate::stored::history::Count;

impl Applier<'_> {
    /// Adds a reference to a version's body and annotations.
    pub(in crate::apply) fn hold_content(&mut self, body: &Body, set: Option<AnnotationSet>) -> Result<(), MetaError> {
        if let Some(set) = set {
            self.add_holder(self.keys.shared_set(set.id))?;
        }
        match body {
            Body::Empty | Body::DeleteMarker => Ok(()),
            Body::Inline(id) => self.add_holder(self.keys.shared_body(*id)),
            Body::Manifest(id) => self.share(body, *id).map(drop),
        }
    }

    /// Releases a reference to a version's body and annotations.
    pub(in crate::apply) fn release_content(
        &mut self,
        body: &Body,
        set: Option<AnnotationSet>,
    ) -> Result<(), MetaError> {
        if let Some(set) = set
            && !self.remove_holder(|keys| keys.shared_set(set.id))?
        {
            self.overlay.put(self.keys.dead_annotations(set.id), &set.id)?;
        }
        self.release(body)
    }

    /// Returns the id of a set with the annotations of `set` that the caller may change: `set` itself if the caller is
    /// its only holder, or else a copy, which replaces the caller's reference.
    pub(in crate::apply) fn unshare_annotations(&mut self, set: VersionId) -> Result<VersionId, MetaError> {
        if !self.remove_holder(|keys| keys.shared_set(set))? {
            return Ok(set);
        }
        let range = self.keys.annotations_of(set, "");
        for (raw, value) in self.overlay.scan(&range, usize::MAX)? {
            let name = raw.get(range.from.len()..).and_then(|name| std::str::from_utf8(name).ok());
            let name = name.ok_or_else(|| MetaError::corrupt("annotation", &raw))?;
            let annotation: VersionRecord = stored::decode(&value, &raw)?;
            self.hold_content(&annotation.body, None)?;
            self.overlay.put(self.keys.annotation(self.place, name), &annotation)?;
        }
        Ok(self.place)
    }

    fn add_holder(&mut self, slot: Key) -> Result<(), MetaError> {
        let holders = match self.overlay.load(&slot)? {
            Some(Count(holders)) => holders,
            None => {
                let shared = self.overlay.load(&self.keys.shared_count())?.map_or(0, |Count(shared)| shared);
                self.overlay.put(self.keys.shared_count(), &Count(shared.saturating_add(1)))?;
                1
            }
        };
        self.overlay.put(slot, &Count(holders.saturating_add(1)))
    }

    /// Removes a holder from the count at `slot`, and returns whether another holder remains.
    pub(in crate::apply) fn remove_holder(&mut self, slot: impl FnOnce(&Keys) -> Key) -> Result<bool, MetaError> {
        let total = self.keys.shared_count();
        let Some(Count(shared)) = self.overlay.load(&total)? else { return Ok(false) };
        let slot = slot(&self.keys);
        match self.overlay.load(&slot)? {
            None => return Ok(false),
            Some(Count(holders @ 3..)) => self.overlay.put(slot, &Count(holders - 1))?,
            Some(_) => {
                self.overlay.delete(slot);
                match shared {
                    0 | 1 => self.overlay.delete(total),
                    _ => self.overlay.put(total, &Count(shared - 1))?,
                }
            }
        }
        Ok(true)
    }
}
