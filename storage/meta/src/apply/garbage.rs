//! Metadata garbage collection. A chunk reference lasts from the creation of its manifest until that manifest,
//! unreferenced for the grace period, is removed here.

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_api::meta::record::{ChunkEntry, StoredBody};
use cairn_storage_base::types::{ManifestId, UnixMillis, UploadId};

use super::time::MAX_CLOCK_SKEW_MS;
use super::{ApplyResult, CommandApplier};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::paging::ManifestEntry;
use crate::schema::{DbKey, MetaCf, parse_time_and_id};
use crate::stored::garbage::ReadHold;
use crate::stored::{self, ChunkPage, KeySuffix, ManifestKind, PartEntry, PartPage, PresenceFlag, StoredValue};

/// How long a completed upload is remembered, in milliseconds.
const COMPLETED_RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// The number of entries read at a time from the queue of manifests that await garbage collection.
const SCAN_BATCH_LEN: usize = 64;

/// A manifest's page of chunks or of parts, for garbage collection.
trait ManifestPage: StoredValue {
    type Entry: ManifestEntry;

    fn entries_mut(&mut self) -> &mut Vec<Self::Entry>;
}

impl ManifestPage for ChunkPage {
    type Entry = ChunkEntry;

    fn entries_mut(&mut self) -> &mut Vec<ChunkEntry> {
        &mut self.0
    }
}

impl ManifestPage for PartPage {
    type Entry = PartEntry;

    fn entries_mut(&mut self) -> &mut Vec<PartEntry> {
        &mut self.0
    }
}

impl CommandApplier<'_> {
    /// Applies `Command::SetGrace`. The change is dated by the leader's timestamp if the group's time lags, because the
    /// group's time will jump forward.
    pub(super) fn set_grace(&mut self, grace_ms: u64) {
        if grace_ms != self.state.grace_ms {
            self.state.grace_before_ms = self.state.effective_grace_ms().min(grace_ms);
            self.state.grace_set_ms = self.timestamp_ms;
            self.state.grace_ms = grace_ms;
        }
    }

    /// Applies `Command::CollectGarbage`: removes up to `limit` expired records, and continues counting the contents of
    /// buckets that have a new quota.
    pub(super) fn run_gc_and_upkeep_step(&mut self, limit: u32, grace_ms: u64) -> ApplyResult<CommandOutcome> {
        let limit = limit.max(1);
        let mut remaining = limit;
        let more_history =
            self.expire_retained_buckets(&mut remaining)? | self.run_schedules_and_prune_history(&mut remaining)?;
        let is_held = self.prune_holds_and_check_any_active()?;
        let more_annotations = self.purge_dead_annotations(&mut remaining)?;
        let more_manifests = match self.state.time_ms.checked_sub(grace_ms) {
            Some(horizon) if !is_held && self.state.redated_ms <= horizon => {
                self.remove_garbage_manifests(horizon, &mut remaining)?
            }
            _ => false,
        };
        let more_redating = self.redate_future_garbage()?;
        let more_completed = match self.state.time_ms.checked_sub(COMPLETED_RETENTION_MS) {
            Some(horizon) => self.expire_completed_uploads(horizon, &mut remaining)?,
            None => false,
        };
        let more_feeds = self.remove_expired_feeds(&mut remaining)?;
        let more_counting = self.continue_counting_usage(limit)?;
        let more = more_history
            || more_annotations
            || more_manifests
            || more_redating
            || more_completed
            || more_feeds
            || more_counting;
        Ok(CommandOutcome::Progress { taken: limit - remaining, more })
    }

    /// Removes manifests that lost their last reference from a version or part no later than `horizon`. Returns whether
    /// more remain.
    pub(super) fn remove_garbage_manifests(
        &mut self,
        horizon: UnixMillis,
        remaining: &mut u32,
    ) -> Result<bool, MetaError> {
        let mut has_postponed = false;
        let mut has_removed = false;
        loop {
            let due_range = self.keys.garbage_between(self.state.garbage_from_ms, horizon.saturating_add(1));
            let dead_entries = self.overlay.scan(&due_range, SCAN_BATCH_LEN)?;
            if dead_entries.is_empty() {
                return Ok(false);
            }
            for (key, _) in dead_entries {
                if *remaining == 0 {
                    return Ok(true);
                }
                let (since_ms, id) =
                    parse_time_and_id(&key).ok_or_else(|| MetaError::corrupt("garbage entry", &key))?;
                // A postponed manifest may now precede the rest of `dead_entries`, and later scans must find it.
                if !has_postponed {
                    self.state.garbage_from_ms = since_ms;
                }
                if self.consume_read_hold_and_postpone(since_ms, ManifestId(id))? {
                    (has_postponed, *remaining) = (true, *remaining - 1);
                    continue;
                }
                // The order of the queue has changed, so the disks may not have been told of the next chunks.
                if has_postponed {
                    return Ok(true);
                }
                if !std::mem::replace(&mut has_removed, true) {
                    self.record_upcoming_sweep()?;
                }
                if self.remove_garbage_manifest(since_ms, ManifestId(id), remaining)? {
                    // Its part manifests were queued with the same time, so they sort before the rest of `dead_entries`.
                    break;
                }
            }
        }
    }

    /// Moves a queued manifest to the time of its last hold, if that is later than `since_ms`. Returns whether it did.
    fn consume_read_hold_and_postpone(&mut self, since_ms: UnixMillis, id: ManifestId) -> Result<bool, MetaError> {
        let Some(ReadHold(held_ms)) = self.overlay.load(&self.keys.read_hold_key(id))? else { return Ok(false) };
        self.overlay.delete(self.keys.read_hold_key(id));
        let held_ms = held_ms.min(self.state.time_ms);
        if held_ms > since_ms {
            self.overlay.delete(self.keys.garbage_entry(since_ms, id));
            self.overlay.put(self.keys.garbage_entry(held_ms, id), &PresenceFlag)?;
        }
        Ok(held_ms > since_ms)
    }

    /// Re-dates to now any garbage queued further in the future than clock skew allows. Either a fast clock was set
    /// back, or the time lags and will jump, in which case the grace period restarts at the jump (see the `time`
    /// module). Returns whether more such garbage remains.
    pub(super) fn redate_future_garbage(&mut self) -> Result<bool, MetaError> {
        let now = self.state.time_ms;
        let future_range = self.keys.garbage_between(now.saturating_add(MAX_CLOCK_SKEW_MS), UnixMillis::MAX);
        for (key, _) in self.overlay.scan(&future_range, SCAN_BATCH_LEN)? {
            let (since_ms, id) = parse_time_and_id(&key).ok_or_else(|| MetaError::corrupt("garbage entry", &key))?;
            self.overlay.delete(self.keys.garbage_entry(since_ms, ManifestId(id)));
            self.overlay.put(self.keys.garbage_entry(now, ManifestId(id)), &PresenceFlag)?;
            self.state.redated_ms = now;
        }
        Ok(!self.overlay.is_range_empty(&future_range)?)
    }

    /// Removes one manifest that nothing references, or as many of its entries as `remaining` allows. Returns whether it is
    /// a parts manifest.
    fn remove_garbage_manifest(
        &mut self,
        since_ms: UnixMillis,
        id: ManifestId,
        remaining: &mut u32,
    ) -> Result<bool, MetaError> {
        let kind = self.load_manifest_header(id)?.kind;
        let is_gone = match &kind {
            ManifestKind::Chunks => self.remove_manifest_pages::<ChunkPage>(id, remaining, |applier, chunk| {
                applier.overlay.delete(applier.keys.chunk_reference(&chunk.hash, id));
                Ok(())
            })?,
            // Its parts have been unreachable for as long as the manifest itself.
            ManifestKind::Parts { .. } => {
                self.remove_manifest_pages::<PartPage>(id, remaining, |applier, part| match part.body {
                    StoredBody::Manifest(child) => applier.release_manifest(child, since_ms),
                    other => applier.release_body(&other),
                })?
            }
        };
        if is_gone {
            self.overlay.delete(self.keys.manifest_header_key(id));
            self.overlay.delete(self.keys.garbage_entry(since_ms, id));
            self.decrement_manifest_statistics();
        }
        Ok(matches!(kind, ManifestKind::Parts { .. }))
    }

    /// Removes at most `remaining` entries from a manifest's pages, and returns whether all pages are gone. A page shrinks
    /// from its end, so that the remaining entries keep their offsets.
    fn remove_manifest_pages<P: ManifestPage>(
        &mut self,
        id: ManifestId,
        remaining: &mut u32,
        mut collect: impl FnMut(&mut Self, P::Entry) -> Result<(), MetaError>,
    ) -> Result<bool, MetaError> {
        loop {
            let Some((key, value)) = self.overlay.scan(&self.keys.manifest_pages(id), 1)?.pop() else {
                return Ok(true);
            };
            if *remaining == 0 {
                return Ok(false);
            }
            let mut page: P = stored::decode(&value, &key)?;
            let keep_len = page.entries_mut().len().saturating_sub(*remaining as usize);
            for entry in page.entries_mut().split_off(keep_len) {
                collect(self, entry)?;
                *remaining = remaining.saturating_sub(1);
            }
            let key = DbKey { cf: MetaCf::Manifests, bytes: key };
            if keep_len == 0 {
                self.overlay.delete(key);
            } else {
                self.overlay.put(key, &page)?;
            }
        }
    }

    /// Removes the records of uploads completed no later than `horizon`. Returns whether more remain.
    fn expire_completed_uploads(&mut self, horizon: UnixMillis, remaining: &mut u32) -> Result<bool, MetaError> {
        let due_range = self.keys.completed_between(self.state.completed_from_ms, horizon.saturating_add(1));
        for (key, value) in self.overlay.scan(&due_range, *remaining as usize)? {
            let (time, upload) = parse_time_and_id(&key).ok_or_else(|| MetaError::corrupt("completed upload", &key))?;
            let record: KeySuffix = stored::decode(&value, &key)?;
            self.overlay.delete(self.keys.with_suffix(MetaCf::General, &record.0));
            self.overlay.delete(self.keys.completed_order(time, UploadId(upload)));
            self.state.completed_from_ms = time;
            *remaining = remaining.saturating_sub(1);
        }
        Ok(!self.overlay.is_range_empty(&due_range)?)
    }
}

#[cfg(test)]
#[path = "garbage_test.rs"]
mod tests;
