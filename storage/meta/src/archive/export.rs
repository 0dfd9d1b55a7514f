//! Streams a group's state at one moment as the frames of a backup.

use bytes::Bytes;
use cairn_storage_base::types::{GroupId, ManifestId};

use super::dead::DeadHolders;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::backup::is_portable;
use crate::schema::{Cf, PREFIX_LEN, SCHEMA};
use crate::snapshot::FRAME_LEN;
use crate::store::GroupStore;
use crate::stored::backup::{Chain, Content, End, Frame, Record, VersionBase};
use crate::stored::{self, ChunkPage, Flag, GroupState, ManifestHeader, ManifestKind};
use crate::view::View;

/// The column families to scan. The records of `Cf::References` are derived from the pages that are exported.
const SCANNED: [Cf; 5] = [Cf::Current, Cf::Versions, Cf::Inline, Cf::Manifests, Cf::General];

/// A frame is shorter than this only at the end of a column family, or before a large record.
const MIN_FRAME_LEN: usize = 48 << 10;

/// Yields the frames of a group's export. It holds a RocksDB snapshot, which keeps overwritten records on disk.
pub struct ExportReader<'a> {
    view: View<'a>,
    group: GroupId,
    chain: Chain,
    /// The index in [`SCANNED`] of the family being read, and the key to resume at.
    family: usize,
    from: Vec<u8>,
    manifests: Manifests,
    has_ended: bool,
}

/// The records of the frame being filled.
#[derive(Default)]
struct Records {
    records: Vec<Record>,
    len: usize,
}

impl Records {
    fn push(&mut self, cf: Cf, key: &[u8], value: &[u8]) {
        let suffix = key.get(PREFIX_LEN..).unwrap_or_default();
        self.len += suffix.len() + value.len() + 8;
        self.records.push((cf as u8, Bytes::copy_from_slice(suffix), Bytes::copy_from_slice(value)));
    }

    /// Whether the frame ends before this record. The key's hash decides, so a changed record does not shift the later
    /// frames, and backups can share them. A large record gets a frame of its own, so that every frame fits in a command.
    fn ends_before(&self, key: &[u8], value: &[u8]) -> bool {
        let is_boundary = || {
            let [low, high, ..] = *blake3::hash(key.get(PREFIX_LEN..).unwrap_or_default()).as_bytes();
            // On average, once in 64 KiB.
            usize::from(u16::from_le_bytes([low, high])) < key.len() + value.len()
        };
        !self.records.is_empty() && (self.len + value.len() > FRAME_LEN || self.len >= MIN_FRAME_LEN && is_boundary())
    }
}

/// Exports the manifests that are in use, given the records of `Cf::Manifests` in order.
#[derive(Default)]
struct Manifests {
    dead: DeadHolders,
    /// The manifest whose pages come next; `None` if it is omitted.
    current: Option<(ManifestId, ManifestHeader)>,
    count: u64,
}

impl Manifests {
    fn push(&mut self, view: &View<'_>, key: &[u8], value: &[u8], out: &mut Records) -> Result<(), MetaError> {
        let parts = key.get(PREFIX_LEN..).and_then(<[u8]>::split_first_chunk::<16>);
        let (id, place) = parts.ok_or_else(|| MetaError::corrupt("manifest key", key))?;
        let id = ManifestId(*id);
        if place.is_empty() {
            let mut header: ManifestHeader = stored::decode(value, key)?;
            if header.holders > 0 {
                header.holders = header.holders.saturating_sub(self.dead.of(view, id)?);
            }
            self.current = (header.holders > 0).then_some((id, header));
            self.count += u64::from(self.current.is_some());
            return self.push_header(view, out);
        }
        let Some((_, header)) = self.current.as_ref().filter(|(current, _)| *current == id) else { return Ok(()) };
        if out.records.is_empty() {
            // The reader of a single frame needs the header to decode the page.
            self.push_header(view, out)?;
        }
        out.push(Cf::Manifests, key, value);
        if header.kind == ManifestKind::Chunks {
            let flag = stored::encode(&Flag)?;
            for chunk in stored::decode::<ChunkPage>(value, key)?.0 {
                out.push(Cf::References, &view.keys.reference(&chunk.hash, id).bytes, &flag);
            }
        }
        Ok(())
    }

    fn push_header(&self, view: &View<'_>, out: &mut Records) -> Result<(), MetaError> {
        if let Some((id, header)) = &self.current {
            out.push(Cf::Manifests, &view.keys.manifest(*id).bytes, &stored::encode(header)?);
        }
        Ok(())
    }
}

impl GroupStore {
    /// Returns a reader of the current state for a backup. Reading each frame blocks on the database.
    pub fn export_reader(&self) -> ExportReader<'_> {
        ExportReader {
            view: self.view(),
            group: self.group,
            chain: Chain::default(),
            family: 0,
            from: Vec::new(),
            manifests: Manifests::default(),
            has_ended: false,
        }
    }
}

impl ExportReader<'_> {
    fn frame(&mut self) -> Result<Vec<u8>, MetaError> {
        let mut out = Records::default();
        while let Some(cf) = SCANNED.get(self.family).filter(|_| out.records.is_empty()) {
            if self.gather(*cf, &mut out)? {
                self.family += 1;
            }
        }
        self.has_ended = out.records.is_empty();
        let content = if self.has_ended { Content::End(self.end()?) } else { Content::Records(out.records) };
        let frame = Frame { schema: SCHEMA, group: self.group, after: self.chain, content }.encode()?;
        self.chain.push(&frame);
        Ok(frame)
    }

    /// Adds records of a column family until the frame is full. Returns whether the family is exhausted.
    fn gather(&mut self, cf: Cf, out: &mut Records) -> Result<bool, MetaError> {
        let mut iter = self.view.iter(&self.view.keys.all(cf).starting_at(std::mem::take(&mut self.from)))?;
        while let Some((key, value)) = iter.item() {
            let is_exported = is_portable(cf, key.get(PREFIX_LEN..).unwrap_or_default());
            if is_exported && out.ends_before(key, value) {
                self.from = key.to_vec();
                return Ok(false);
            }
            if cf == Cf::Manifests {
                self.manifests.push(&self.view, key, value, out)?;
            } else if is_exported {
                out.push(cf, key, value);
            }
            iter.next();
        }
        iter.status()?;
        Ok(true)
    }

    fn end(&self) -> Result<End, MetaError> {
        let mut state: GroupState = self.view.load(&self.view.keys.state())?.unwrap_or_default();
        state.statistics.manifests = self.manifests.count;
        state.statistics.garbage_manifests = 0;
        state.statistics.queued_repairs = 0;
        let VersionBase(version_base) = self.view.load(&self.view.keys.version_base())?.unwrap_or_default();
        Ok(End { state: stored::encode(&state)?.into(), version_base })
    }
}

impl Iterator for ExportReader<'_> {
    type Item = Result<Vec<u8>, MetaError>;

    /// The next frame. After an error there are no more.
    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let frame = self.frame();
        self.has_ended |= frame.is_err();
        Some(frame)
    }
}
