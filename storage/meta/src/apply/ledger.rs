//! The quota ledger of a bucket: reference counts that make shared bytes count once. From cluster level 5, every bucket
//! whose usage is tracked has one.
//!
//! - Each inline body, annotation set and part counts once, however many versions and history rows hold it. A body of
//!   chunks is a single part.
//! - Quotas limit logical sizes, so a manifest counts again for each further key that has a version of it (a copy).
//!
//! Only an append shares parts between manifests, so the shared parts are always a prefix. A holder therefore
//! references the last part of its manifest, and each part the one before it. Until a second manifest begins with the
//! same part, the first part's entry stands for all, so the cost of a multipart object does not grow with its parts.

use std::collections::BTreeMap;

use cairn_storage_api::meta::record::{AnnotationSet, StoredBody, VersionRecord};
use cairn_storage_base::types::{BucketId, ManifestId};

use super::counter::subtract_or_report_underflow;
use super::{CommandApplier, add_saturating};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{DbKey, PagePosition};
use crate::stored::{LedgerEntry, ManifestKind, PartPage, VersionHead};

/// The content that a version or a history row references.
#[derive(Clone, Copy)]
pub(super) struct HeldContent<'a> {
    pub body: &'a StoredBody,
    /// The size of the body, in bytes.
    pub size: u64,
    pub annotations: Option<AnnotationSet>,
    /// Whether the holder counts as an object. History rows and delete markers do not.
    pub is_object: bool,
}

impl<'a> HeldContent<'a> {
    pub fn for_version(head: &'a VersionHead) -> Self {
        Self { is_object: !head.is_delete_marker(), ..Self::for_history_row(head) }
    }

    pub fn for_history_row(head: &'a VersionHead) -> Self {
        Self { body: &head.body, size: head.size, annotations: head.annotations, is_object: false }
    }

    pub fn for_record(record: &'a VersionRecord) -> Self {
        let annotations = AnnotationSet::from_attributes(&record.attributes);
        Self { body: &record.body, size: record.size, annotations, is_object: !record.is_delete_marker() }
    }

    pub fn for_annotations(set: AnnotationSet) -> Self {
        Self { body: &StoredBody::Empty, size: 0, annotations: Some(set), is_object: false }
    }

    pub fn total_bytes(&self) -> u64 {
        self.size.saturating_add(self.annotations.map_or(0, |set| set.bytes))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HoldChange {
    Hold,
    Release,
}

/// The effect of some changes on a ledger. Nothing is written yet, so a quota check can discard it.
#[derive(Default)]
pub(super) struct LedgerDelta {
    pub added_bytes: u64,
    pub freed_bytes: u64,
    entries: BTreeMap<DbKey, LedgerEntry>,
}

impl LedgerDelta {
    fn count_bytes(&mut self, change: HoldChange, bytes: u64) {
        match change {
            HoldChange::Hold => add_saturating(&mut self.added_bytes, bytes),
            HoldChange::Release => add_saturating(&mut self.freed_bytes, bytes),
        }
    }
}

/// The manifest id and size of a part.
type LedgerPart = (ManifestId, u64);

impl CommandApplier<'_> {
    pub(super) fn has_ledger(&self, bucket: BucketId) -> Result<bool, MetaError> {
        self.overlay.contains(&self.keys.ledger_flag(bucket))
    }

    /// Computes the effect of `changes`, in order. Without a ledger, every holder counts in full.
    pub(super) fn plan_ledger_delta(
        &self,
        object: ObjectRef<'_>,
        has_ledger: bool,
        changes: &[(HoldChange, HeldContent<'_>)],
    ) -> Result<LedgerDelta, MetaError> {
        let mut ledger = LedgerPlanner { applier: self, object, delta: LedgerDelta::default() };
        for (change, content) in changes {
            match has_ledger {
                true => ledger.plan_hold_change(*change, content)?,
                false => ledger.delta.count_bytes(*change, content.total_bytes()),
            }
        }
        Ok(ledger.delta)
    }

    pub(super) fn write_ledger_delta(&mut self, delta: LedgerDelta) -> Result<(), MetaError> {
        for (db_key, entry) in delta.entries {
            match entry.holders {
                0 => self.overlay.delete(db_key),
                _ => self.overlay.put(db_key, &entry)?,
            }
        }
        Ok(())
    }

    /// Records a part that was appended in place to a nonempty manifest with one holder. That holder's reference to the
    /// previous part passes to the new one.
    pub(super) fn extend_ledger(
        &mut self,
        bucket: BucketId,
        id: ManifestId,
        part: &StoredBody,
    ) -> Result<(), MetaError> {
        let (StoredBody::Manifest(part), Some((first, _))) =
            (part, self.iter_manifest_parts(id, false)?.next().transpose()?)
        else {
            return Ok(());
        };
        match self.overlay.load(&self.keys.ledger_part(bucket, first))? {
            Some(LedgerEntry { whole: None, .. }) => {
                self.overlay.put(self.keys.ledger_part(bucket, *part), &LedgerEntry { holders: 1, whole: None })
            }
            _ => Ok(()),
        }
    }

    /// Iterates over the nonempty parts of a manifest, reading each page only when it is reached.
    fn iter_manifest_parts(
        &self,
        id: ManifestId,
        is_reversed: bool,
    ) -> Result<impl Iterator<Item = Result<LedgerPart, MetaError>>, MetaError> {
        let header = self.load_manifest_header(id)?;
        let (single_part, mut index) = match header.kind {
            ManifestKind::Chunks => (Some(Ok((id, header.size))), Vec::new()),
            ManifestKind::Parts { index, .. } => (None, index),
        };
        if is_reversed {
            index.reverse();
        }
        let parts =
            index.into_iter().flat_map(move |(_, page_position)| match self.load_page_parts(id, page_position) {
                Ok(parts) if is_reversed => parts.into_iter().rev().map(Ok).collect(),
                Ok(parts) => parts.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            });
        Ok(single_part.into_iter().chain(parts))
    }

    fn load_page_parts(&self, id: ManifestId, page_position: PagePosition) -> Result<Vec<LedgerPart>, MetaError> {
        let db_key = self.keys.manifest_page(id, page_position);
        let PartPage(entries) =
            self.overlay.load(&db_key)?.ok_or_else(|| MetaError::corrupt("page of parts", &db_key.bytes))?;
        let parts = entries.into_iter().filter_map(|entry| match entry.body {
            StoredBody::Manifest(part) => Some((part, entry.size)),
            _ => None,
        });
        Ok(parts.collect())
    }
}

/// A bucket's ledger with the pending changes of one object key.
struct LedgerPlanner<'a, 'db> {
    applier: &'a CommandApplier<'db>,
    object: ObjectRef<'a>,
    delta: LedgerDelta,
}

impl LedgerPlanner<'_, '_> {
    fn plan_hold_change(&mut self, change: HoldChange, content: &HeldContent<'_>) -> Result<(), MetaError> {
        let keys = self.applier.keys;
        let ObjectRef { bucket, key } = self.object;
        if let Some(set) = content.annotations.filter(|set| set.bytes > 0)
            && self.adjust_holders(keys.ledger_annotation_set_key(bucket, set.id), change)?
        {
            self.delta.count_bytes(change, set.bytes);
        }
        let counts_in_full = match *content.body {
            StoredBody::Inline(id) => self.adjust_holders(keys.ledger_inline(bucket, id), change)?,
            StoredBody::Manifest(id) if content.size > 0 => {
                self.plan_hold_change_for_parts(change, id, content.size)?;
                // A copy: this is the key's only version of the manifest, and another key has one too.
                content.is_object
                    && self.adjust_holders(keys.ledger_version_count_key(bucket, id, key), change)?
                    && !self.adjust_holders(keys.ledger_key_count_db_key(bucket, id), change)?
            }
            StoredBody::Manifest(_) | StoredBody::Empty | StoredBody::DeleteMarker => false,
        };
        if counts_in_full {
            self.delta.count_bytes(change, content.size);
        }
        Ok(())
    }

    fn plan_hold_change_for_parts(&mut self, change: HoldChange, id: ManifestId, size: u64) -> Result<(), MetaError> {
        let applier = self.applier;
        let Some((first, _)) = applier.iter_manifest_parts(id, false)?.next().transpose()? else { return Ok(()) };
        let root = self.entry_mut(self.part_key(first))?;
        if root.holders == 0 || root.whole == Some(id) {
            root.whole = Some(id);
            if self.adjust_holders(self.part_key(first), change)? {
                self.delta.count_bytes(change, size);
            }
            return Ok(());
        }
        if let LedgerEntry { mut holders, whole: Some(other) } = *root {
            for part in applier.iter_manifest_parts(other, true)? {
                self.delta.entries.insert(self.part_key(part?.0), LedgerEntry { holders, whole: None });
                holders = 1;
            }
        }
        for part in applier.iter_manifest_parts(id, true)? {
            let (part, size) = part?;
            if !self.adjust_holders(self.part_key(part), change)? {
                break;
            }
            self.delta.count_bytes(change, size);
        }
        Ok(())
    }

    fn part_key(&self, part: ManifestId) -> DbKey {
        self.applier.keys.ledger_part(self.object.bucket, part)
    }

    /// Adds or removes a holder, and returns whether it was the first or the last.
    fn adjust_holders(&mut self, db_key: DbKey, change: HoldChange) -> Result<bool, MetaError> {
        let entry = self.entry_mut(db_key)?;
        let before = entry.holders;
        entry.holders = match change {
            HoldChange::Hold => before.saturating_add(1),
            HoldChange::Release => subtract_or_report_underflow(before, 1),
        };
        Ok(before == 0 || entry.holders == 0)
    }

    fn entry_mut(&mut self, db_key: DbKey) -> Result<&mut LedgerEntry, MetaError> {
        let stored =
            if self.delta.entries.contains_key(&db_key) { None } else { self.applier.overlay.load(&db_key)? };
        Ok(self.delta.entries.entry(db_key).or_insert_with(|| stored.unwrap_or_default()))
    }
}
