//! Counts the references that deleted multipart objects still hold on the manifests of their parts.

use std::collections::BTreeMap;

use cairn_storage_api::meta::record::Body;
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::schema::timed;
use crate::stored::{self, ManifestHeader, ManifestKind, PartPage};
use crate::view::View;

/// The most manifests whose counts are in memory. Lower in tests, so that they need several windows.
const WINDOW: usize = if cfg!(test) { 4 } else { 1 << 19 };

/// The counts for a window of manifest ids. Each window takes one scan of the garbage queue.
#[derive(Default)]
pub(super) struct DeadHolders {
    counts: BTreeMap<[u8; 16], u64>,
    /// The first id after the window; `None` if it has no end.
    end: Option<[u8; 16]>,
    is_filled: bool,
}

impl DeadHolders {
    /// Returns how many of a manifest's holders await garbage collection. Ids must be requested in ascending order.
    pub(super) fn of(&mut self, view: &View<'_>, id: ManifestId) -> Result<u64, MetaError> {
        if !self.is_filled || self.end.is_some_and(|end| id.0 >= end) {
            *self = Self { is_filled: true, ..Self::default() };
            self.fill(view, id)?;
        }
        Ok(self.counts.get(&id.0).copied().unwrap_or(0))
    }

    fn fill(&mut self, view: &View<'_>, start: ManifestId) -> Result<(), MetaError> {
        view.scan(&view.keys.garbage_before(0, UnixMillis::MAX), usize::MAX, |key, _| {
            let (_, id) = timed(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
            let header: ManifestHeader = view.expect(&view.keys.manifest(ManifestId(id)))?;
            if header.kind == ManifestKind::Chunks {
                return Ok(());
            }
            view.scan(&view.keys.pages(ManifestId(id)), usize::MAX, |key, value| {
                for part in stored::decode::<PartPage>(value, key)?.0 {
                    match part.body {
                        Body::Manifest(child) if child.0 >= start.0 => self.count(child),
                        _ => {}
                    }
                }
                Ok(())
            })
            .map(drop)
        })
        .map(drop)
    }

    fn count(&mut self, id: ManifestId) {
        if self.end.is_none_or(|end| id.0 < end) {
            *self.counts.entry(id.0).or_default() += 1;
        }
        if self.counts.len() > WINDOW {
            self.end = self.counts.pop_last().map(|(id, _)| id);
        }
    }
}
