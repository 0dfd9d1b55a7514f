//! Counts the references that deleted multipart objects still hold on the manifests of their parts.

use std::collections::BTreeMap;

use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::schema::parse_time_and_id;
use crate::stored::{self, ManifestHeader, ManifestKind, PartPage};
use crate::view::StateView;

/// The most manifests whose counts are in memory. Lower in tests, so that they need several windows.
const MAX_WINDOW_MANIFESTS: usize = if cfg!(test) { 4 } else { 1 << 19 };

/// The counts for a window of manifest ids. Each window takes one scan of the garbage queue.
#[derive(Default)]
pub(super) struct DeadHolderCounts {
    counts: BTreeMap<[u8; 16], u64>,
    /// The first id after the window; `None` if it has no end.
    end: Option<[u8; 16]>,
    is_filled: bool,
}

impl DeadHolderCounts {
    /// Returns how many of a manifest's holders await garbage collection. Ids must be requested in ascending order.
    pub(super) fn count_for(&mut self, view: &StateView<'_>, id: ManifestId) -> Result<u64, MetaError> {
        if !self.is_filled || self.end.is_some_and(|end| id.0 >= end) {
            *self = Self { is_filled: true, ..Self::default() };
            self.count_dead_holders_from(view, id)?;
        }
        Ok(self.counts.get(&id.0).copied().unwrap_or(0))
    }

    fn count_dead_holders_from(&mut self, view: &StateView<'_>, start: ManifestId) -> Result<(), MetaError> {
        view.scan(&view.keys.garbage_between(0, UnixMillis::MAX), usize::MAX, |key, _| {
            let (_, id) = parse_time_and_id(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
            let header: ManifestHeader = view.load_required(&view.keys.manifest_header_key(ManifestId(id)))?;
            if header.kind == ManifestKind::Chunks {
                return Ok(());
            }
            view.scan(&view.keys.manifest_pages(ManifestId(id)), usize::MAX, |key, value| {
                for part in stored::decode::<PartPage>(value, key)?.0 {
                    match part.body {
                        StoredBody::Manifest(child) if child.0 >= start.0 => self.add_dead_holder(child),
                        _ => {}
                    }
                }
                Ok(())
            })
            .map(drop)
        })
        .map(drop)
    }

    fn add_dead_holder(&mut self, id: ManifestId) {
        if self.end.is_none_or(|end| id.0 < end) {
            *self.counts.entry(id.0).or_default() += 1;
        }
        if self.counts.len() > MAX_WINDOW_MANIFESTS {
            self.end = self.counts.pop_last().map(|(id, _)| id);
        }
    }
}
