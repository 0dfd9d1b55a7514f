//! Streams a group's state at one moment as the frames of a backup.

use bytes::Bytes;
use cairn_storage_base::types::{GroupId, ManifestId};

use super::dead::DeadHolderCounts;
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::backup::belongs_in_backup;
use crate::schema::{KEY_PREFIX_LEN, MetaCf, SCHEMA_VERSION};
use crate::snapshot::TARGET_FRAME_LEN;
use crate::store::GroupStore;
use crate::stored::backup::{BackupFrame, BackupRecord, ExportEnd, FrameChain, FrameContent, VersionBase};
use crate::stored::{self, ChunkPage, GroupState, ManifestHeader, ManifestKind, PresenceFlag};
use crate::view::StateView;

/// The column families to scan. The records of `MetaCf::References` are derived from the pages that are exported.
const EXPORTED_FAMILIES: [MetaCf; 5] =
    [MetaCf::Current, MetaCf::Versions, MetaCf::Inline, MetaCf::Manifests, MetaCf::General];

/// A frame is shorter than this only at the end of a column family, or before a large record.
const MIN_FRAME_LEN: usize = 48 << 10;

/// Yields the frames of a group's export. It holds a RocksDB snapshot, which keeps overwritten records on disk.
pub struct ExportReader<'a> {
    view: StateView<'a>,
    group: GroupId,
    chain: FrameChain,
    /// The index in [`EXPORTED_FAMILIES`] of the family being read, and the key to resume at.
    family_index: usize,
    resume_key: Vec<u8>,
    manifests: ManifestExporter,
    has_ended: bool,
}

/// The records of the frame being filled.
#[derive(Default)]
struct FrameRecords {
    records: Vec<BackupRecord>,
    len: usize,
}

impl FrameRecords {
    fn push(&mut self, cf: MetaCf, key: &[u8], value: &[u8]) {
        let suffix = key.get(KEY_PREFIX_LEN..).unwrap_or_default();
        self.len += suffix.len() + value.len() + 8;
        self.records.push((cf as u8, Bytes::copy_from_slice(suffix), Bytes::copy_from_slice(value)));
    }

    /// Whether the frame ends before this record. The key's hash decides, so a changed record does not shift the later
    /// frames, and backups can share them. A large record gets a frame of its own, so that every frame fits in a command.
    fn should_end_before(&self, key: &[u8], value: &[u8]) -> bool {
        let is_boundary = || {
            let [low, high, ..] = *blake3::hash(key.get(KEY_PREFIX_LEN..).unwrap_or_default()).as_bytes();
            // On average, once in 64 KiB.
            usize::from(u16::from_le_bytes([low, high])) < key.len() + value.len()
        };
        !self.records.is_empty()
            && (self.len + value.len() > TARGET_FRAME_LEN || self.len >= MIN_FRAME_LEN && is_boundary())
    }
}

/// Exports the manifests that are in use, given the records of `MetaCf::Manifests` in order.
#[derive(Default)]
struct ManifestExporter {
    dead_holders: DeadHolderCounts,
    /// The manifest whose pages come next; `None` if it is omitted.
    current: Option<(ManifestId, ManifestHeader)>,
    count: u64,
}

impl ManifestExporter {
    fn export_row_if_live(
        &mut self,
        view: &StateView<'_>,
        key: &[u8],
        value: &[u8],
        out: &mut FrameRecords,
    ) -> Result<(), MetaError> {
        let parts = key.get(KEY_PREFIX_LEN..).and_then(<[u8]>::split_first_chunk::<16>);
        let (id, page_suffix) = parts.ok_or_else(|| MetaError::corrupt("manifest key", key))?;
        let id = ManifestId(*id);
        if page_suffix.is_empty() {
            let mut header: ManifestHeader = stored::decode(value, key)?;
            if header.holders > 0 {
                header.holders = header.holders.saturating_sub(self.dead_holders.count_for(view, id)?);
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
        out.push(MetaCf::Manifests, key, value);
        if header.kind == ManifestKind::Chunks {
            let flag = stored::encode(&PresenceFlag)?;
            for chunk in stored::decode::<ChunkPage>(value, key)?.0 {
                out.push(MetaCf::References, &view.keys.chunk_reference(&chunk.hash, id).bytes, &flag);
            }
        }
        Ok(())
    }

    fn push_header(&self, view: &StateView<'_>, out: &mut FrameRecords) -> Result<(), MetaError> {
        if let Some((id, header)) = &self.current {
            out.push(MetaCf::Manifests, &view.keys.manifest_header_key(*id).bytes, &stored::encode(header)?);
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
            chain: FrameChain::default(),
            family_index: 0,
            resume_key: Vec::new(),
            manifests: ManifestExporter::default(),
            has_ended: false,
        }
    }
}

impl ExportReader<'_> {
    fn read_next_frame(&mut self) -> Result<Vec<u8>, MetaError> {
        let mut out = FrameRecords::default();
        while let Some(cf) = EXPORTED_FAMILIES.get(self.family_index).filter(|_| out.records.is_empty()) {
            if self.fill_frame_from(*cf, &mut out)? {
                self.family_index += 1;
            }
        }
        self.has_ended = out.records.is_empty();
        let content = if self.has_ended {
            FrameContent::End(self.build_end_record()?)
        } else {
            FrameContent::Records(out.records)
        };
        let frame = BackupFrame { schema: SCHEMA_VERSION, group: self.group, after: self.chain, content }.encode()?;
        self.chain.advance_past_frame(&frame);
        Ok(frame)
    }

    /// Adds records of a column family until the frame is full. Returns whether the family is exhausted.
    fn fill_frame_from(&mut self, cf: MetaCf, out: &mut FrameRecords) -> Result<bool, MetaError> {
        let mut iter =
            self.view.iter(&self.view.keys.whole_family_range(cf).starting_at(std::mem::take(&mut self.resume_key)))?;
        while let Some((key, value)) = iter.item() {
            let is_exported = belongs_in_backup(cf, key.get(KEY_PREFIX_LEN..).unwrap_or_default());
            if is_exported && out.should_end_before(key, value) {
                self.resume_key = key.to_vec();
                return Ok(false);
            }
            if cf == MetaCf::Manifests {
                self.manifests.export_row_if_live(&self.view, key, value, out)?;
            } else if is_exported {
                out.push(cf, key, value);
            }
            iter.next();
        }
        iter.status()?;
        Ok(true)
    }

    fn build_end_record(&self) -> Result<ExportEnd, MetaError> {
        let mut state: GroupState = self.view.load(&self.view.keys.group_state())?.unwrap_or_default();
        state.statistics.manifests = self.manifests.count;
        state.statistics.garbage_manifests = 0;
        state.statistics.queued_repairs = 0;
        let VersionBase(version_base) = self.view.load(&self.view.keys.version_base())?.unwrap_or_default();
        Ok(ExportEnd { state: stored::encode(&state)?.into(), version_base })
    }
}

impl Iterator for ExportReader<'_> {
    type Item = Result<Vec<u8>, MetaError>;

    /// The next frame. After an error there are no more.
    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let frame = self.read_next_frame();
        self.has_ended |= frame.is_err();
        Some(frame)
    }
}
