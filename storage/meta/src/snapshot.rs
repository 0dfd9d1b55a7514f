//! Snapshots: streams a Raft group's state as frames without building it in memory, and installs such a stream as a new
//! generation of keys, which one synced write activates.
//!
//! A frame holds at most about [`TARGET_FRAME_LEN`] bytes plus one record. The stream is a head, the records, and an end frame
//! that verifies completeness. The caller transports the frames and must not truncate, lose or duplicate any.

use bytes::Bytes;
use cairn_storage_base::types::GroupId;
use rocksdb::{WriteBatch, WriteOptions};
use serde::{Deserialize, Serialize};

use crate::error::MetaError;
use crate::overlay::{StateReader, cf_handle};
use crate::schema::{self, KEY_PREFIX_LEN, KeyBuilder, MetaCf, SCHEMA_VERSION};
use crate::store::{GroupStore, InMemoryState, sync_write_options};
use crate::stored::{self, AppliedMarker, GenerationPointer};
use crate::view::StateView;

/// A snapshot frame is full once it holds this many bytes of database records.
pub const TARGET_FRAME_LEN: usize = 256 << 10;

/// The format version, which is the first byte of each frame.
const FRAME_VERSION: u8 = 1;

/// One database record: its column family, its key without the group and generation prefix, and its value.
pub(crate) type SnapshotRecord = (u8, Bytes, Bytes);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotFrame {
    Head {
        schema: u32,
        group: GroupId,
    },
    Records(Vec<SnapshotRecord>),
    /// The last frame: the number of records, and the BLAKE3 hash of the frames that held them.
    End {
        records: u64,
        digest: [u8; 32],
    },
}

impl SnapshotFrame {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, MetaError> {
        postcard::to_extend(self, vec![FRAME_VERSION]).map_err(|_| MetaError::BadSnapshot("failed to encode a frame"))
    }

    /// The inverse of [`SnapshotFrame::encode`]. Rejects trailing bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MetaError> {
        match bytes.split_first() {
            Some((&FRAME_VERSION, rest)) => match postcard::take_from_bytes(rest) {
                Ok((frame, [])) => Ok(frame),
                Ok(_) => Err(MetaError::BadSnapshot("a frame has trailing bytes")),
                Err(_) => Err(MetaError::BadSnapshot("failed to decode a frame")),
            },
            _ => Err(MetaError::BadSnapshot("a frame has an unknown version")),
        }
    }
}

/// Yields a group's state at one point in time as frames. It holds a RocksDB snapshot: do not keep it for long.
pub struct SnapshotReader<'a> {
    view: StateView<'a>,
    group: GroupId,
    marker: Option<Vec<u8>>,
    stage: SnapshotStage,
    record_count: u64,
    digest: blake3::Hasher,
}

enum SnapshotStage {
    Head,
    /// The index of the column family, and the key to resume at.
    Records(usize, Vec<u8>),
    Done,
}

impl SnapshotReader<'_> {
    /// Returns the caller's log position marker, which the last apply or install stored with the state being read.
    pub fn marker(&self) -> Option<&[u8]> {
        self.marker.as_deref()
    }

    fn read_next_frame(&mut self) -> Result<Option<Vec<u8>>, MetaError> {
        match std::mem::replace(&mut self.stage, SnapshotStage::Done) {
            SnapshotStage::Head => {
                self.stage = SnapshotStage::Records(0, Vec::new());
                SnapshotFrame::Head { schema: SCHEMA_VERSION, group: self.group }.encode().map(Some)
            }
            SnapshotStage::Records(family_index, from) => self.read_records_frame(family_index, from).map(Some),
            SnapshotStage::Done => Ok(None),
        }
    }

    fn read_records_frame(&mut self, mut family_index: usize, mut from: Vec<u8>) -> Result<Vec<u8>, MetaError> {
        let mut records = Vec::new();
        let mut length = 0;
        while let Some(cf) = MetaCf::ALL.get(family_index).copied() {
            if let Some(next) = self.fill_frame_from(cf, std::mem::take(&mut from), &mut records, &mut length)? {
                self.stage = SnapshotStage::Records(family_index, next);
                return self.encode_records_frame(records);
            }
            family_index += 1;
        }
        if records.is_empty() {
            return SnapshotFrame::End { records: self.record_count, digest: *self.digest.finalize().as_bytes() }
                .encode();
        }
        self.stage = SnapshotStage::Records(family_index, Vec::new());
        self.encode_records_frame(records)
    }

    /// Adds the records of a column family, starting at `from`. Returns the key to resume at if the frame fills up.
    fn fill_frame_from(
        &self,
        cf: MetaCf,
        from: Vec<u8>,
        records: &mut Vec<SnapshotRecord>,
        length: &mut usize,
    ) -> Result<Option<Vec<u8>>, MetaError> {
        let mut iter = self.view.iter(&self.view.keys.whole_family_range(cf).starting_at(from))?;
        while let Some((key, value)) = iter.item() {
            if *length >= TARGET_FRAME_LEN {
                return Ok(Some(key.to_vec()));
            }
            let suffix = key.get(KEY_PREFIX_LEN..).unwrap_or_default();
            *length += suffix.len() + value.len() + 8;
            records.push((cf as u8, Bytes::copy_from_slice(suffix), Bytes::copy_from_slice(value)));
            iter.next();
        }
        iter.status()?;
        Ok(None)
    }

    fn encode_records_frame(&mut self, records: Vec<SnapshotRecord>) -> Result<Vec<u8>, MetaError> {
        self.record_count += records.len() as u64;
        let frame = SnapshotFrame::Records(records).encode()?;
        self.digest.update(&frame);
        Ok(frame)
    }
}

impl Iterator for SnapshotReader<'_> {
    type Item = Result<Vec<u8>, MetaError>;

    /// The next frame. After an error there are no more.
    fn next(&mut self) -> Option<Self::Item> {
        self.read_next_frame().transpose()
    }
}

impl GroupStore {
    /// Returns a reader of the current state. Reading each frame blocks on the database.
    pub fn snapshot_reader(&self) -> Result<SnapshotReader<'_>, MetaError> {
        let view = self.view();
        let marker: Option<AppliedMarker> = view.load(&view.keys.applied_marker())?;
        Ok(SnapshotReader {
            view,
            group: self.group,
            marker: marker.map(|marker| marker.0.into()),
            stage: SnapshotStage::Head,
            record_count: 0,
            digest: blake3::Hasher::new(),
        })
    }

    /// Durably replaces the state with the snapshot in `frames`, and stores `marker`, the caller's log position. Until
    /// all frames are received and verified, queries see the old state and applies wait.
    ///
    /// # Errors
    /// [`MetaError::BadSnapshot`], [`MetaError::Transfer`], [`MetaError::NewerSchema`]: the old state stays.
    pub fn install_snapshot(
        &self,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
        marker: &[u8],
    ) -> Result<(), MetaError> {
        let mut live = self.in_memory.lock();
        let old_generation = *self.generation.read();
        self.delete_generations_after(old_generation)?;
        let new_generation =
            old_generation.checked_add(1).ok_or(MetaError::BadSnapshot("the generation counter overflowed"))?;
        let keys = KeyBuilder::new(self.group, new_generation);
        if let Err(error) = self.write_snapshot_records(frames, keys) {
            self.delete_generations_after(old_generation)?;
            return Err(error);
        }

        let mut batch = WriteBatch::default();
        let general = cf_handle(&self.db, MetaCf::General)?;
        let pointer = GenerationPointer { schema: SCHEMA_VERSION, generation: new_generation };
        batch.put_cf(&general, schema::generation_pointer_key(self.group).bytes, stored::encode(&pointer)?);
        batch.put_cf(
            &general,
            keys.applied_marker().bytes,
            stored::encode(&AppliedMarker(Bytes::copy_from_slice(marker)))?,
        );
        self.add_generation_deletes(&mut batch, 1, Some(new_generation))?;
        let mut generation = self.generation.write();
        self.write_batch_and_reset_epoch_cache(batch, &sync_write_options())?;
        *generation = new_generation;
        drop(generation);
        *live = InMemoryState::load(&self.db, keys, true)?;
        Ok(())
    }

    /// Writes the records of `frames` under `keys`, unsynced: the synced write that follows makes them durable.
    fn write_snapshot_records(
        &self,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
        keys: KeyBuilder,
    ) -> Result<(), MetaError> {
        let mut frames = frames.into_iter();
        let first = frames.next().ok_or(MetaError::BadSnapshot("it has no frames"))??;
        match SnapshotFrame::decode(&first)? {
            SnapshotFrame::Head { schema, .. } if schema > SCHEMA_VERSION => {
                return Err(MetaError::NewerSchema { found: schema, known: SCHEMA_VERSION });
            }
            SnapshotFrame::Head { group, .. } if group == self.group => {}
            SnapshotFrame::Head { .. } => {
                return Err(MetaError::BadSnapshot("the snapshot belongs to another Raft group"));
            }
            _ => return Err(MetaError::BadSnapshot("the head frame is missing")),
        }
        let mut count = 0;
        let mut hasher = blake3::Hasher::new();
        for bytes in frames {
            let bytes = bytes?;
            match SnapshotFrame::decode(&bytes)? {
                SnapshotFrame::Head { .. } => return Err(MetaError::BadSnapshot("it has a second head frame")),
                SnapshotFrame::Records(records) => {
                    hasher.update(&bytes);
                    count += records.len() as u64;
                    let mut batch = WriteBatch::default();
                    for (tag, suffix, value) in records {
                        let cf = MetaCf::from_tag(tag)
                            .ok_or(MetaError::BadSnapshot("a record has an unknown column family"))?;
                        batch.put_cf(&cf_handle(&self.db, cf)?, keys.with_suffix(cf, &suffix).bytes, &value);
                    }
                    self.db.write_opt(batch, &WriteOptions::default())?;
                }
                SnapshotFrame::End { records, digest } => {
                    let is_complete = records == count && hasher.finalize() == blake3::Hash::from_bytes(digest);
                    return if is_complete {
                        Ok(())
                    } else {
                        Err(MetaError::BadSnapshot("record count or digest mismatch"))
                    };
                }
            }
        }
        Err(MetaError::BadSnapshot("it is truncated"))
    }
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod tests;
