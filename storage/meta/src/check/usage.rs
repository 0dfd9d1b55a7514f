//! Counts the bytes of a bucket that has a quota ledger, without using the ledger.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::record::StoredBody;

use crate::stored::{ManifestHeader, ManifestKind, PartPage, VersionHead};
use crate::view::StateView;

/// Returns by how many bytes the sum over the holders exceeds their usage. A holder is a version with its object key,
/// or a history row without one.
pub(super) fn bytes_saved_by_sharing(view: &StateView<'_>, holders: &[(Option<&Vec<u8>>, &VersionHead)]) -> u64 {
    let mut sizes = BTreeMap::new();
    let mut sets = BTreeMap::new();
    let mut keys = BTreeMap::<_, BTreeSet<&Vec<u8>>>::new();
    for (key, head) in holders {
        sets.extend(head.annotations.map(|set| (set.id, set.bytes)));
        match head.body {
            StoredBody::Empty | StoredBody::DeleteMarker => {}
            StoredBody::Inline(id) => sizes.extend([(id, head.size)]),
            StoredBody::Manifest(id) => {
                keys.entry((id, head.size)).or_default().extend(*key);
                let header: ManifestHeader = view.load_required(&view.keys.manifest_header_key(id)).unwrap();
                let ManifestKind::Parts { index, .. } = header.kind else {
                    sizes.insert(id, head.size);
                    continue;
                };
                for (_, page_position) in index {
                    let PartPage(parts) = view.load_required(&view.keys.manifest_page(id, page_position)).unwrap();
                    for part in parts {
                        if let StoredBody::Manifest(id) = part.body {
                            sizes.insert(id, part.size);
                        }
                    }
                }
            }
        }
    }
    let copies = keys.iter().map(|((_, size), keys)| size * keys.len().saturating_sub(1) as u64);
    let usage: u64 = sizes.into_values().chain(sets.into_values()).chain(copies).sum();
    holders.iter().map(|(_, head)| super::history::size_with_annotations(head)).sum::<u64>() - usage
}
