//! Counts the bytes of a bucket that has a quota ledger, without using the ledger.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::record::Body;

use crate::stored::{ManifestHeader, ManifestKind, PartPage, VersionHead};
use crate::view::View;

/// Returns by how many bytes the sum over the holders exceeds their usage. A holder is a version with its object key,
/// or a history row without one.
pub(super) fn shared_bytes(view: &View<'_>, holders: &[(Option<&Vec<u8>>, &VersionHead)]) -> u64 {
    let (mut pieces, mut sets, mut keys) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::<_, BTreeSet<&Vec<u8>>>::new());
    for (key, head) in holders {
        sets.extend(head.annotations.map(|set| (set.id, set.bytes)));
        match head.body {
            Body::Empty | Body::DeleteMarker => {}
            Body::Inline(id) => pieces.extend([(id, head.size)]),
            Body::Manifest(id) => {
                keys.entry((id, head.size)).or_default().extend(*key);
                let header: ManifestHeader = view.expect(&view.keys.manifest(id)).unwrap();
                let ManifestKind::Parts { index, .. } = header.kind else {
                    pieces.insert(id, head.size);
                    continue;
                };
                for (_, place) in index {
                    let PartPage(parts) = view.expect(&view.keys.page(id, place)).unwrap();
                    for part in parts {
                        if let Body::Manifest(id) = part.body {
                            pieces.insert(id, part.size);
                        }
                    }
                }
            }
        }
    }
    let copies = keys.iter().map(|((_, size), keys)| size * keys.len().saturating_sub(1) as u64);
    let usage: u64 = pieces.into_values().chain(sets.into_values()).chain(copies).sum();
    holders.iter().map(|(_, head)| super::history::size(head)).sum::<u64>() - usage
}
