//! Distinguishes chunks that an object or upload needs from chunks that only deleted manifests still reference.

use std::collections::HashMap;

use cairn_storage_api::meta::query::QueryResponse;
use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{parse_referring_manifest, parse_time_and_id};
use crate::stored::{self, GroupState, ManifestHeader, ManifestKind, PartPage};
use crate::view::StateView;

/// The most chunk hashes in one query.
const MAX_HASHES: usize = 10_000;
/// The most chunk references that one query examines, and separately the most deleted manifests and pages.
const MAX_RECORDS_EXAMINED: usize = 20_000;

/// Evaluates `Query::Needed`. A chunk whose examination exceeds the budget counts as needed.
pub(crate) fn query_needed_chunks(view: &StateView<'_>, hashes: &[[u8; 32]]) -> Result<QueryResponse, MetaError> {
    if hashes.len() > MAX_HASHES {
        return Ok(QueryResponse::Invalid);
    }
    Ok(QueryResponse::Referenced(flag_chunks_still_needed(view, hashes)?.is_needed))
}

pub(crate) struct ChunkNeeds {
    /// For each chunk, whether an object or an upload needs it.
    pub is_needed: Vec<bool>,
    /// Whether a budget ran out, so that further chunks may count as needed.
    pub is_partial: bool,
}

pub(crate) fn flag_chunks_still_needed(view: &StateView<'_>, hashes: &[[u8; 32]]) -> Result<ChunkNeeds, MetaError> {
    // The holder count of each referring manifest that has any holders.
    let mut holders: HashMap<ManifestId, u64> = HashMap::new();
    let mut referrers = Vec::with_capacity(hashes.len());
    let mut reads_left = MAX_RECORDS_EXAMINED;
    for hash in hashes {
        let mut manifests = Vec::new();
        let has_more = view.scan(&view.keys.references_to(hash), reads_left, |key, _| {
            let id = parse_referring_manifest(key).ok_or_else(|| MetaError::corrupt("reference", key))?;
            let header: ManifestHeader = view.load_required(&view.keys.manifest_header_key(id))?;
            if header.holders > 0 {
                holders.insert(id, header.holders);
            }
            manifests.push(id);
            Ok(())
        })?;
        reads_left -= manifests.len();
        referrers.push((manifests, has_more));
    }
    let is_complete = holders.is_empty() || subtract_deleted_holders(view, &mut holders)?;
    let is_partial = !is_complete || referrers.iter().any(|(_, has_more)| *has_more);
    let is_needed = |(manifests, has_more): (Vec<ManifestId>, bool)| {
        has_more || manifests.iter().any(|id| holders.contains_key(id))
    };
    Ok(ChunkNeeds { is_needed: referrers.into_iter().map(is_needed).collect(), is_partial })
}

/// Subtracts from `holders` the references held by deleted multipart objects, whose manifests reference those of their
/// parts until collected. Takes the most recently deleted first, and removes manifests whose count reaches zero. Returns
/// whether the budget sufficed.
fn subtract_deleted_holders(view: &StateView<'_>, holders: &mut HashMap<ManifestId, u64>) -> Result<bool, MetaError> {
    let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
    let range = view.keys.garbage_between(state.garbage_from_ms, UnixMillis::MAX);
    let mut reads_left = MAX_RECORDS_EXAMINED;
    view.scan_back(&range, |key, _| {
        reads_left -= 1;
        let (_, id) = parse_time_and_id(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
        let header: ManifestHeader = view.load_required(&view.keys.manifest_header_key(ManifestId(id)))?;
        if matches!(header.kind, ManifestKind::Parts { .. }) {
            view.scan(&view.keys.manifest_pages(ManifestId(id)), reads_left, |key, value| {
                reads_left -= 1;
                for part in stored::decode::<PartPage>(value, key)?.0 {
                    let StoredBody::Manifest(child) = part.body else { continue };
                    if let Some(count) = holders.remove(&child).filter(|count| *count > 1) {
                        holders.insert(child, count - 1);
                    }
                }
                Ok(())
            })?;
        }
        Ok(reads_left > 0 && !holders.is_empty())
    })?;
    Ok(reads_left > 0 || holders.is_empty())
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::query::Query;

    use super::*;
    use crate::testing::{GroupRig, chunk_hash};

    #[test]
    fn a_chunk_is_needed_until_its_object_is_deleted_although_its_reference_stays() {
        let mut rig = GroupRig::with_bucket();
        let plain = rig.put_chunked_object("plain", &[5]);
        let upload = rig.start_upload("parts");
        let open = rig.start_upload("open");
        let part = rig.upload_part("parts", upload, 1, &[7]);
        let pending = rig.upload_part("open", open, 1, &[7]);
        let hashes = vec![chunk_hash(plain, 0), chunk_hash(part.id, 0), chunk_hash(pending.id, 0), [0; 32]];
        rig.complete_upload("parts", upload, vec![part], 7).unwrap();
        let check = |rig: &GroupRig, expected: [bool; 4]| {
            assert_eq!(
                rig.query(Query::Needed { hashes: hashes.clone() }),
                QueryResponse::Referenced(expected.to_vec())
            );
        };
        check(&rig, [true, true, true, false]);
        rig.delete_object("parts").unwrap();
        check(&rig, [true, false, true, false]);
        rig.delete_object("plain").unwrap();
        check(&rig, [false, false, true, false]);
        let referenced = rig.query(Query::Referenced { hashes: hashes.clone() });
        assert_eq!(referenced, QueryResponse::Referenced(vec![true, true, true, false]));
    }
}
