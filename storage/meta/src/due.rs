//! Lists the chunks whose references the next garbage collection command removes, so that their disks can be told.
//! It follows the order of `apply::garbage`.
//!
//! A group's leader sends hints before it removes references, and a hinted piece stays listed while only deleted
//! objects reference it.

use cairn_storage_api::meta::query::QueryResponse;
use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::parse_time_and_id;
use crate::stored::{self, ChunkPage, GroupState, ManifestHeader, ManifestKind, PartPage};
use crate::view::StateView;

/// Evaluates `Query::DueGarbage`. Reads about `limit` manifests and entries, and at most a few pages more.
pub(crate) fn list_due_chunks(
    view: &StateView<'_>,
    now_ms: UnixMillis,
    grace_ms: u64,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
    let until = state.time_ms.max(now_ms).checked_sub(grace_ms).map_or(0, |horizon| horizon.saturating_add(1));
    list_chunks_due_before(view, until, limit)
}

/// Like [`list_due_chunks`], for the manifests that are dated before `until`.
pub(crate) fn list_chunks_due_before(
    view: &StateView<'_>,
    until: UnixMillis,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
    let mut lister = DueChunkLister { view, hashes: Vec::new(), reads_left: limit, safe_steps: 0, part_steps: 0 };
    let mut is_complete = true;
    let mut previous = None;
    if until > state.garbage_from_ms {
        let mut iter = view.iter(&view.keys.garbage_between(state.garbage_from_ms, until))?;
        while let Some(key) = iter.key() {
            let (since, id) = parse_time_and_id(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
            if previous.replace(since) != Some(since) {
                lister.safe_steps += std::mem::take(&mut lister.part_steps);
            }
            is_complete = lister.reads_left > 0 && lister.add_manifest(ManifestId(id))?;
            if !is_complete {
                break;
            }
            iter.next();
        }
        iter.status()?;
    }
    let limit = if is_complete { limit } else { lister.safe_steps.min(limit) };
    Ok(QueryResponse::DueGarbage { hashes: lister.hashes, limit: u32::try_from(limit).unwrap_or(u32::MAX) })
}

struct DueChunkLister<'a, 'v> {
    view: &'a StateView<'v>,
    hashes: Vec<[u8; 32]>,
    /// How many more manifests and entries may be read.
    reads_left: usize,
    /// A lower bound of the entries that a command removes before it reaches a chunk that is not listed.
    safe_steps: usize,
    /// The chunks of parts that are not in `safe_steps` yet. A part joins the queue with its object's time, so it is certain
    /// to be collected only before manifests with later times.
    part_steps: usize,
}

impl DueChunkLister<'_, '_> {
    /// Lists the chunks of a queued manifest, and returns whether all fit the budget.
    fn add_manifest(&mut self, id: ManifestId) -> Result<bool, MetaError> {
        let header: ManifestHeader = self.view.load_required(&self.view.keys.manifest_header_key(id))?;
        if matches!(header.kind, ManifestKind::Parts { .. }) {
            return self.add_parts(id);
        }
        let (chunks, is_whole) = self.add_chunks(id)?;
        self.safe_steps += chunks;
        Ok(is_whole)
    }

    /// Lists whole pages of a chunk manifest: the first, and more while the budget lasts. Returns the number of their
    /// chunks, and whether those are all.
    fn add_chunks(&mut self, id: ManifestId) -> Result<(usize, bool), MetaError> {
        let mut count = 0;
        let mut iter = self.view.iter(&self.view.keys.manifest_pages(id))?;
        while let Some((key, value)) = iter.item() {
            if count >= self.reads_left.max(1) {
                self.reads_left = 0;
                return Ok((count, false));
            }
            let ChunkPage(chunks) = stored::decode(value, key)?;
            count += chunks.len();
            self.hashes.extend(chunks.iter().map(|chunk| chunk.hash));
            iter.next();
        }
        iter.status()?;
        self.reads_left = self.reads_left.saturating_sub(count.max(1));
        Ok((count, true))
    }

    /// Lists the chunks of the parts of a parts manifest, and returns whether all fit the budget. Removing a part only
    /// queues its manifest, so the parts that do not fit are listed by a later query.
    fn add_parts(&mut self, id: ManifestId) -> Result<bool, MetaError> {
        let view = self.view;
        let mut iter = view.iter(&view.keys.manifest_pages(id))?;
        while let Some((key, value)) = iter.item() {
            let PartPage(parts) = stored::decode(value, key)?;
            self.safe_steps += parts.len();
            for part in parts {
                if self.reads_left == 0 {
                    return Ok(false);
                }
                self.reads_left -= 1;
                let StoredBody::Manifest(child) = part.body else { continue };
                let header: ManifestHeader = view.load_required(&view.keys.manifest_header_key(child))?;
                if matches!(header.kind, ManifestKind::Parts { .. }) {
                    return Ok(false);
                }
                let (chunks, true) = self.add_chunks(child)? else { return Ok(false) };
                self.part_steps += if header.holders == 1 { chunks } else { 0 };
            }
            iter.next();
        }
        iter.status()?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cairn_storage_api::meta::command::{Command, CommandOutcome};
    use cairn_storage_api::meta::query::Query;

    use super::*;
    use crate::testing::GroupRig;

    fn query_referenced_hashes(rig: &GroupRig) -> BTreeSet<[u8; 32]> {
        let QueryResponse::References(hashes) = rig.query(Query::References { after: None, limit: 10_000 }) else {
            panic!()
        };
        hashes.into_iter().collect()
    }

    fn query_due(rig: &GroupRig, grace_ms: u64, limit: u32) -> (Vec<[u8; 32]>, u32) {
        match rig.query(Query::DueGarbage { now_ms: 0, grace_ms, limit }) {
            QueryResponse::DueGarbage { hashes, limit } => (hashes, limit),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_reference_that_a_command_removes_was_listed_before_it() {
        for step in [1, 3, 7, 40, 1000] {
            let mut rig = GroupRig::with_bucket();
            rig.put_chunked_object("kept", &[5]);
            for (key, parts) in [("a", 1), ("b", 9), ("c", 2)] {
                let upload = rig.start_upload(key);
                let part_refs = (1..=parts).map(|number| rig.upload_part(key, upload, number, &[2 << 20; 3])).collect();
                rig.complete_upload(key, upload, part_refs, u64::from(parts) * (6 << 20)).unwrap();
                rig.put_chunked_object("plain", &vec![5; usize::from(parts) * 30]);
                rig.delete_object(key).unwrap();
            }
            rig.delete_object("plain").unwrap();
            assert_eq!(query_due(&rig, 3_600_000, step), (Vec::new(), step), "nothing is due yet");
            loop {
                let before = query_referenced_hashes(&rig);
                let (hashes, limit) = query_due(&rig, 0, step);
                assert!((1..=step).contains(&limit) && hashes.len() <= step as usize + 256);
                let outcome = rig.apply_command(Command::CollectGarbage { limit, grace_ms: 0 }).unwrap();
                assert!(
                    before.difference(&query_referenced_hashes(&rig)).all(|hash| hashes.contains(hash)),
                    "step {step}"
                );
                if matches!(outcome, CommandOutcome::Progress { more: false, .. }) {
                    break;
                }
            }
            assert_eq!(query_referenced_hashes(&rig).len(), 1);
        }
    }
}
