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

use cairn_storage_api::meta::record::{AnnotationSet, Body, VersionRecord};
use cairn_storage_base::types::{BucketId, ManifestId};

use super::counter::less;
use super::objects::Place;
use super::{Applier, increase};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{Key, PagePlace};
use crate::stored::{LedgerEntry, ManifestKind, PartPage, VersionHead};

/// The content that a version or a history row references.
#[derive(Clone, Copy)]
pub(super) struct Holding<'a> {
    pub body: &'a Body,
    /// The size of the body, in bytes.
    pub size: u64,
    pub annotations: Option<AnnotationSet>,
    /// Whether the holder counts as an object. History rows and delete markers do not.
    pub is_object: bool,
}

impl<'a> Holding<'a> {
    pub fn version(head: &'a VersionHead) -> Self {
        Self { is_object: !head.is_delete_marker(), ..Self::row(head) }
    }

    pub fn row(head: &'a VersionHead) -> Self {
        Self { body: &head.body, size: head.size, annotations: head.annotations, is_object: false }
    }

    pub fn record(record: &'a VersionRecord) -> Self {
        let annotations = AnnotationSet::of(&record.attributes);
        Self { body: &record.body, size: record.size, annotations, is_object: !record.is_delete_marker() }
    }

    pub fn annotations(set: AnnotationSet) -> Self {
        Self { body: &Body::Empty, size: 0, annotations: Some(set), is_object: false }
    }

    pub fn bytes(&self) -> u64 {
        self.size.saturating_add(self.annotations.map_or(0, |set| set.bytes))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Hold,
    Release,
}

/// The effect of some changes on a ledger. Nothing is written yet, so a quota check can discard it.
#[derive(Default)]
pub(super) struct Posting {
    pub added_bytes: u64,
    pub freed_bytes: u64,
    entries: BTreeMap<Key, LedgerEntry>,
}

impl Posting {
    fn count(&mut self, change: Change, bytes: u64) {
        match change {
            Change::Hold => increase(&mut self.added_bytes, bytes),
            Change::Release => increase(&mut self.freed_bytes, bytes),
        }
    }
}

/// The manifest id and size of a part.
type Part = (ManifestId, u64);

impl Applier<'_> {
    pub(super) fn has_ledger(&self, bucket: BucketId) -> Result<bool, MetaError> {
        self.overlay.contains(&self.keys.has_ledger(bucket))
    }

    /// Computes the effect of `changes`, in order. Without a ledger, every holder counts in full.
    pub(super) fn plan_posting(
        &self,
        place: Place<'_>,
        has_ledger: bool,
        changes: &[(Change, Holding<'_>)],
    ) -> Result<Posting, MetaError> {
        let mut ledger = Ledger { applier: self, place, posting: Posting::default() };
        for (change, holding) in changes {
            match has_ledger {
                true => ledger.change(*change, holding)?,
                false => ledger.posting.count(*change, holding.bytes()),
            }
        }
        Ok(ledger.posting)
    }

    pub(super) fn write_posting(&mut self, posting: Posting) -> Result<(), MetaError> {
        for (slot, entry) in posting.entries {
            match entry.holders {
                0 => self.overlay.delete(slot),
                _ => self.overlay.put(slot, &entry)?,
            }
        }
        Ok(())
    }

    /// Records a part that was appended in place to a nonempty manifest with one holder. That holder's reference to the
    /// previous part passes to the new one.
    pub(super) fn extend_ledger(&mut self, bucket: BucketId, id: ManifestId, part: &Body) -> Result<(), MetaError> {
        let (Body::Manifest(part), Some((first, _))) = (part, self.parts_in(id, false)?.next().transpose()?) else {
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
    fn parts_in(
        &self,
        id: ManifestId,
        is_reversed: bool,
    ) -> Result<impl Iterator<Item = Result<Part, MetaError>>, MetaError> {
        let header = self.manifest(id)?;
        let (only, mut index) = match header.kind {
            ManifestKind::Chunks => (Some(Ok((id, header.size))), Vec::new()),
            ManifestKind::Parts { index, .. } => (None, index),
        };
        if is_reversed {
            index.reverse();
        }
        let parts = index.into_iter().flat_map(move |(_, place)| match self.parts_on_page(id, place) {
            Ok(parts) if is_reversed => parts.into_iter().rev().map(Ok).collect(),
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        Ok(only.into_iter().chain(parts))
    }

    fn parts_on_page(&self, id: ManifestId, place: PagePlace) -> Result<Vec<Part>, MetaError> {
        let slot = self.keys.page(id, place);
        let PartPage(entries) =
            self.overlay.load(&slot)?.ok_or_else(|| MetaError::corrupt("page of parts", &slot.bytes))?;
        let parts = entries.into_iter().filter_map(|entry| match entry.body {
            Body::Manifest(part) => Some((part, entry.size)),
            _ => None,
        });
        Ok(parts.collect())
    }
}

/// A bucket's ledger with the pending changes of one object key.
struct Ledger<'a, 'db> {
    applier: &'a Applier<'db>,
    place: Place<'a>,
    posting: Posting,
}

impl Ledger<'_, '_> {
    fn change(&mut self, change: Change, holding: &Holding<'_>) -> Result<(), MetaError> {
        let (keys, (bucket, key)) = (self.applier.keys, self.place);
        if let Some(set) = holding.annotations.filter(|set| set.bytes > 0)
            && self.step(keys.ledger_set(bucket, set.id), change)?
        {
            self.posting.count(change, set.bytes);
        }
        let counts_in_full = match *holding.body {
            Body::Inline(id) => self.step(keys.ledger_inline(bucket, id), change)?,
            Body::Manifest(id) if holding.size > 0 => {
                self.change_parts(change, id, holding.size)?;
                // A copy: this is the key's only version of the manifest, and another key has one too.
                holding.is_object
                    && self.step(keys.ledger_versions(bucket, id, key), change)?
                    && !self.step(keys.ledger_keys(bucket, id), change)?
            }
            Body::Manifest(_) | Body::Empty | Body::DeleteMarker => false,
        };
        if counts_in_full {
            self.posting.count(change, holding.size);
        }
        Ok(())
    }

    fn change_parts(&mut self, change: Change, id: ManifestId, size: u64) -> Result<(), MetaError> {
        let applier = self.applier;
        let Some((first, _)) = applier.parts_in(id, false)?.next().transpose()? else { return Ok(()) };
        let root = self.entry(self.slot(first))?;
        if root.holders == 0 || root.whole == Some(id) {
            root.whole = Some(id);
            if self.step(self.slot(first), change)? {
                self.posting.count(change, size);
            }
            return Ok(());
        }
        if let LedgerEntry { mut holders, whole: Some(other) } = *root {
            for part in applier.parts_in(other, true)? {
                self.posting.entries.insert(self.slot(part?.0), LedgerEntry { holders, whole: None });
                holders = 1;
            }
        }
        for part in applier.parts_in(id, true)? {
            let (part, size) = part?;
            if !self.step(self.slot(part), change)? {
                break;
            }
            self.posting.count(change, size);
        }
        Ok(())
    }

    fn slot(&self, part: ManifestId) -> Key {
        self.applier.keys.ledger_part(self.place.0, part)
    }

    /// Adds or removes a holder, and returns whether it was the first or the last.
    fn step(&mut self, slot: Key, change: Change) -> Result<bool, MetaError> {
        let entry = self.entry(slot)?;
        let before = entry.holders;
        entry.holders = match change {
            Change::Hold => before.saturating_add(1),
            Change::Release => less(before, 1),
        };
        Ok(before == 0 || entry.holders == 0)
    }

    fn entry(&mut self, slot: Key) -> Result<&mut LedgerEntry, MetaError> {
        let stored = if self.posting.entries.contains_key(&slot) { None } else { self.applier.overlay.load(&slot)? };
        Ok(self.posting.entries.entry(slot).or_insert_with(|| stored.unwrap_or_default()))
    }
}
