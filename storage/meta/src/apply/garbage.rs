//! Metadata garbage collection. A chunk reference lasts from the creation of its manifest until that manifest,
//! unreferenced for the grace period, is removed here.

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_api::meta::record::{Body, ChunkEntry};
use cairn_storage_base::types::{ManifestId, UnixMillis, UploadId};

use super::time::SKEW_MS;
use super::{Applied, Applier};
use crate::error::MetaError;
use crate::manifest::Entry;
use crate::overlay::Read;
use crate::schema::{Cf, Key, timed};
use crate::stored::garbage::ReadHold;
use crate::stored::{self, ChunkPage, Flag, KeySuffix, ManifestKind, PartEntry, PartPage, Stored};

/// How long a completed upload is remembered, in milliseconds.
const COMPLETED_MS: u64 = 24 * 60 * 60 * 1000;

/// The number of entries read at a time from the queue of manifests that await garbage collection.
const SCAN: usize = 64;

/// A manifest's page of chunks or of parts, for garbage collection.
trait Page: Stored {
    type Entry: Entry;

    fn entries(&mut self) -> &mut Vec<Self::Entry>;
}

impl Page for ChunkPage {
    type Entry = ChunkEntry;

    fn entries(&mut self) -> &mut Vec<ChunkEntry> {
        &mut self.0
    }
}

impl Page for PartPage {
    type Entry = PartEntry;

    fn entries(&mut self) -> &mut Vec<PartEntry> {
        &mut self.0
    }
}

impl Applier<'_> {
    /// Applies `Command::SetGrace`. The change is dated by the leader's timestamp if the group's time lags, because the
    /// group's time will jump forward.
    pub(super) fn set_grace(&mut self, grace_ms: u64) {
        if grace_ms != self.state.grace_ms {
            self.state.grace_before_ms = self.state.grace_now().min(grace_ms);
            self.state.grace_set_ms = self.timestamp_ms;
            self.state.grace_ms = grace_ms;
        }
    }

    /// Applies `Command::CollectGarbage`: removes up to `limit` expired records, and continues counting the contents of
    /// buckets that have a new quota.
    pub(super) fn collect_garbage(&mut self, limit: u32, grace_ms: u64) -> Applied<Outcome> {
        let limit = limit.max(1);
        let mut left = limit;
        let history = self.expire_retained(&mut left)? | self.collect_history(&mut left)?;
        let is_held = self.is_held_for_backup()?;
        let annotations = self.collect_annotations(&mut left)?;
        let garbage = match self.state.time_ms.checked_sub(grace_ms) {
            Some(horizon) if !is_held && self.state.brought_ms <= horizon => {
                self.collect_manifests(horizon, &mut left)?
            }
            _ => false,
        };
        let late = self.redate_future_garbage()?;
        let completed = match self.state.time_ms.checked_sub(COMPLETED_MS) {
            Some(horizon) => self.forget_completed(horizon, &mut left)?,
            None => false,
        };
        let feeds = self.collect_feeds(&mut left)?;
        let uncounted = self.count_usage(limit)?;
        let more = history || annotations || garbage || late || completed || feeds || uncounted;
        Ok(Outcome::Progress { taken: limit - left, more })
    }

    /// Removes manifests that lost their last reference from a version or part no later than `horizon`. Returns whether
    /// more remain.
    pub(super) fn collect_manifests(&mut self, horizon: UnixMillis, left: &mut u32) -> Result<bool, MetaError> {
        let (mut has_postponed, mut has_removed) = (false, false);
        loop {
            let due = self.keys.garbage_before(self.state.garbage_from_ms, horizon.saturating_add(1));
            let dead = self.overlay.scan(&due, SCAN)?;
            if dead.is_empty() {
                return Ok(false);
            }
            for (key, _) in dead {
                if *left == 0 {
                    return Ok(true);
                }
                let (since, id) = timed(&key).ok_or_else(|| MetaError::corrupt("garbage entry", &key))?;
                // A postponed manifest may now precede the rest of `dead`, and later scans must find it.
                if !has_postponed {
                    self.state.garbage_from_ms = since;
                }
                if self.postpone_if_held(since, ManifestId(id))? {
                    (has_postponed, *left) = (true, *left - 1);
                    continue;
                }
                // The order of the queue has changed, so the disks may not have been told of the next chunks.
                if has_postponed {
                    return Ok(true);
                }
                if !std::mem::replace(&mut has_removed, true) {
                    self.expect_sweep()?;
                }
                if self.collect_manifest(since, ManifestId(id), left)? {
                    // Its part manifests were queued with the same time, so they sort before the rest of `dead`.
                    break;
                }
            }
        }
    }

    /// Moves a queued manifest to the time of its last hold, if that is later than `since`. Returns whether it did.
    fn postpone_if_held(&mut self, since: UnixMillis, id: ManifestId) -> Result<bool, MetaError> {
        let Some(ReadHold(held_ms)) = self.overlay.load(&self.keys.read_hold(id))? else { return Ok(false) };
        self.overlay.delete(self.keys.read_hold(id));
        let held_ms = held_ms.min(self.state.time_ms);
        if held_ms > since {
            self.overlay.delete(self.keys.garbage(since, id));
            self.overlay.put(self.keys.garbage(held_ms, id), &Flag)?;
        }
        Ok(held_ms > since)
    }

    /// Re-dates to now any garbage queued further in the future than clock skew allows. Either a fast clock was set
    /// back, or the time lags and will jump, in which case the grace period restarts at the jump (see the `time`
    /// module). Returns whether more such garbage remains.
    pub(super) fn redate_future_garbage(&mut self) -> Result<bool, MetaError> {
        let now = self.state.time_ms;
        let late = self.keys.garbage_before(now.saturating_add(SKEW_MS), UnixMillis::MAX);
        for (key, _) in self.overlay.scan(&late, SCAN)? {
            let (since, id) = timed(&key).ok_or_else(|| MetaError::corrupt("garbage entry", &key))?;
            self.overlay.delete(self.keys.garbage(since, ManifestId(id)));
            self.overlay.put(self.keys.garbage(now, ManifestId(id)), &Flag)?;
            self.state.brought_ms = now;
        }
        Ok(!self.overlay.is_empty(&late)?)
    }

    /// Removes one manifest that nothing references, or as many of its entries as `left` allows. Returns whether it is
    /// a parts manifest.
    fn collect_manifest(&mut self, since: UnixMillis, id: ManifestId, left: &mut u32) -> Result<bool, MetaError> {
        let kind = self.manifest(id)?.kind;
        let gone = match &kind {
            ManifestKind::Chunks => self.collect_pages::<ChunkPage>(id, left, |applier, chunk| {
                applier.overlay.delete(applier.keys.reference(&chunk.hash, id));
                Ok(())
            })?,
            // Its parts have been unreachable for as long as the manifest itself.
            ManifestKind::Parts { .. } => {
                self.collect_pages::<PartPage>(id, left, |applier, part| match part.body {
                    Body::Manifest(child) => applier.release_manifest(child, since),
                    other => applier.release(&other),
                })?
            }
        };
        if gone {
            self.overlay.delete(self.keys.manifest(id));
            self.overlay.delete(self.keys.garbage(since, id));
            self.forget_manifest();
        }
        Ok(matches!(kind, ManifestKind::Parts { .. }))
    }

    /// Removes at most `left` entries from a manifest's pages, and returns whether all pages are gone. A page shrinks
    /// from its end, so that the remaining entries keep their offsets.
    fn collect_pages<P: Page>(
        &mut self,
        id: ManifestId,
        left: &mut u32,
        mut collect: impl FnMut(&mut Self, P::Entry) -> Result<(), MetaError>,
    ) -> Result<bool, MetaError> {
        loop {
            let Some((key, value)) = self.overlay.scan(&self.keys.pages(id), 1)?.pop() else { return Ok(true) };
            if *left == 0 {
                return Ok(false);
            }
            let mut page: P = stored::decode(&value, &key)?;
            let keep = page.entries().len().saturating_sub(*left as usize);
            for entry in page.entries().split_off(keep) {
                collect(self, entry)?;
                *left = left.saturating_sub(1);
            }
            let key = Key { cf: Cf::Manifests, bytes: key };
            if keep == 0 {
                self.overlay.delete(key);
            } else {
                self.overlay.put(key, &page)?;
            }
        }
    }

    /// Removes the records of uploads completed no later than `horizon`. Returns whether more remain.
    fn forget_completed(&mut self, horizon: UnixMillis, left: &mut u32) -> Result<bool, MetaError> {
        let due = self.keys.completed_before(self.state.completed_from_ms, horizon.saturating_add(1));
        for (key, value) in self.overlay.scan(&due, *left as usize)? {
            let (time, upload) = timed(&key).ok_or_else(|| MetaError::corrupt("completed upload", &key))?;
            let record: KeySuffix = stored::decode(&value, &key)?;
            self.overlay.delete(self.keys.with_suffix(Cf::General, &record.0));
            self.overlay.delete(self.keys.completed_order(time, UploadId(upload)));
            self.state.completed_from_ms = time;
            *left = left.saturating_sub(1);
        }
        Ok(!self.overlay.is_empty(&due)?)
    }
}

#[cfg(test)]
#[path = "garbage_test.rs"]
mod tests;
