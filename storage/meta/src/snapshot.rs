//! Snapshots: streams a Raft group's state as frames without building it in memory, and installs such a stream as a new
//! generation of keys, which one synced write activates.
//!
//! A frame holds at most about [`FRAME_LEN`] bytes plus one record. The stream is a head, the records, and an end frame
//! that verifies completeness. The caller transports the frames and must not truncate, lose or duplicate any.

use bytes::Bytes;
use cairn_storage_base::types::GroupId;
use rocksdb::{WriteBatch, WriteOptions};
use serde::{Deserialize, Serialize};

use crate::error::MetaError;
use crate::overlay::{Read, handle};
use crate::schema::{self, Cf, Keys, PREFIX_LEN, SCHEMA};
use crate::store::{GroupStore, Live, synced};
use crate::stored::{self, Marker, Pointer};
use crate::view::View;

/// A snapshot frame is full once it holds this many bytes of database records.
pub const FRAME_LEN: usize = 256 << 10;

/// The format version, which is the first byte of each frame.
const FRAME_VERSION: u8 = 1;

/// One database record: its column family, its key without the group and generation prefix, and its value.
pub(crate) type Record = (u8, Bytes, Bytes);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    Head {
        schema: u32,
        group: GroupId,
    },
    Records(Vec<Record>),
    /// The last frame: the number of records, and the BLAKE3 hash of the frames that held them.
    End {
        records: u64,
        digest: [u8; 32],
    },
}

impl Frame {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, MetaError> {
        postcard::to_extend(self, vec![FRAME_VERSION]).map_err(|_| MetaError::BadSnapshot("failed to encode a frame"))
    }

    /// The inverse of [`Frame::encode`]. Rejects trailing bytes.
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
    view: View<'a>,
    group: GroupId,
    marker: Option<Vec<u8>>,
    stage: Stage,
    records: u64,
    digest: blake3::Hasher,
}

enum Stage {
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

    fn frame(&mut self) -> Result<Option<Vec<u8>>, MetaError> {
        match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Head => {
                self.stage = Stage::Records(0, Vec::new());
                Frame::Head { schema: SCHEMA, group: self.group }.encode().map(Some)
            }
            Stage::Records(place, from) => self.records(place, from).map(Some),
            Stage::Done => Ok(None),
        }
    }

    fn records(&mut self, mut place: usize, mut from: Vec<u8>) -> Result<Vec<u8>, MetaError> {
        let mut records = Vec::new();
        let mut length = 0;
        while let Some(cf) = Cf::ALL.get(place).copied() {
            if let Some(next) = self.gather(cf, std::mem::take(&mut from), &mut records, &mut length)? {
                self.stage = Stage::Records(place, next);
                return self.send(records);
            }
            place += 1;
        }
        if records.is_empty() {
            return Frame::End { records: self.records, digest: *self.digest.finalize().as_bytes() }.encode();
        }
        self.stage = Stage::Records(place, Vec::new());
        self.send(records)
    }

    /// Adds the records of a column family, starting at `from`. Returns the key to resume at if the frame fills up.
    fn gather(
        &self,
        cf: Cf,
        from: Vec<u8>,
        records: &mut Vec<Record>,
        length: &mut usize,
    ) -> Result<Option<Vec<u8>>, MetaError> {
        let mut iter = self.view.iter(&self.view.keys.all(cf).starting_at(from))?;
        while let Some((key, value)) = iter.item() {
            if *length >= FRAME_LEN {
                return Ok(Some(key.to_vec()));
            }
            let suffix = key.get(PREFIX_LEN..).unwrap_or_default();
            *length += suffix.len() + value.len() + 8;
            records.push((cf as u8, Bytes::copy_from_slice(suffix), Bytes::copy_from_slice(value)));
            iter.next();
        }
        iter.status()?;
        Ok(None)
    }

    fn send(&mut self, records: Vec<Record>) -> Result<Vec<u8>, MetaError> {
        self.records += records.len() as u64;
        let frame = Frame::Records(records).encode()?;
        self.digest.update(&frame);
        Ok(frame)
    }
}

impl Iterator for SnapshotReader<'_> {
    type Item = Result<Vec<u8>, MetaError>;

    /// The next frame. After an error there are no more.
    fn next(&mut self) -> Option<Self::Item> {
        self.frame().transpose()
    }
}

impl GroupStore {
    /// Returns a reader of the current state. Reading each frame blocks on the database.
    pub fn snapshot_reader(&self) -> Result<SnapshotReader<'_>, MetaError> {
        let view = self.view();
        let marker: Option<Marker> = view.load(&view.keys.marker())?;
        Ok(SnapshotReader {
            view,
            group: self.group,
            marker: marker.map(|marker| marker.0.into()),
            stage: Stage::Head,
            records: 0,
            digest: blake3::Hasher::new(),
        })
    }

    /// Durably replaces the state with the snapshot in `frames`, and stores `marker`, the caller's log position. Until
    /// all frames are received and verified, queries see the old state and applies wait.
    ///
    /// # Errors
    /// [`MetaError::BadSnapshot`], [`MetaError::Transfer`], [`MetaError::NewerSchema`]: the old state stays.
    pub fn install(
        &self,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
        marker: &[u8],
    ) -> Result<(), MetaError> {
        let mut live = self.live.lock();
        let old = *self.generation.read();
        self.clear_after(old)?;
        let new = old.checked_add(1).ok_or(MetaError::BadSnapshot("the generation counter overflowed"))?;
        let keys = Keys::new(self.group, new);
        if let Err(error) = self.receive(frames, keys) {
            self.clear_after(old)?;
            return Err(error);
        }

        let mut batch = WriteBatch::default();
        let general = handle(&self.db, Cf::General)?;
        let pointer = Pointer { schema: SCHEMA, generation: new };
        batch.put_cf(&general, schema::pointer(self.group).bytes, stored::encode(&pointer)?);
        batch.put_cf(&general, keys.marker().bytes, stored::encode(&Marker(Bytes::copy_from_slice(marker)))?);
        self.drop_generations(&mut batch, 1, Some(new))?;
        let mut generation = self.generation.write();
        self.write_buckets(batch, &synced())?;
        *generation = new;
        drop(generation);
        *live = Live::load(&self.db, keys, true)?;
        Ok(())
    }

    /// Writes the records of `frames` under `keys`, unsynced: the synced write that follows makes them durable.
    fn receive(&self, frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>, keys: Keys) -> Result<(), MetaError> {
        let mut frames = frames.into_iter();
        let first = frames.next().ok_or(MetaError::BadSnapshot("it has no frames"))??;
        match Frame::decode(&first)? {
            Frame::Head { schema, .. } if schema > SCHEMA => {
                return Err(MetaError::NewerSchema { found: schema, known: SCHEMA });
            }
            Frame::Head { group, .. } if group == self.group => {}
            Frame::Head { .. } => return Err(MetaError::BadSnapshot("the snapshot belongs to another Raft group")),
            _ => return Err(MetaError::BadSnapshot("the head frame is missing")),
        }
        let mut count = 0;
        let mut hasher = blake3::Hasher::new();
        for bytes in frames {
            let bytes = bytes?;
            match Frame::decode(&bytes)? {
                Frame::Head { .. } => return Err(MetaError::BadSnapshot("it has a second head frame")),
                Frame::Records(records) => {
                    hasher.update(&bytes);
                    count += records.len() as u64;
                    let mut batch = WriteBatch::default();
                    for (tag, suffix, value) in records {
                        let cf =
                            Cf::from_tag(tag).ok_or(MetaError::BadSnapshot("a record has an unknown column family"))?;
                        batch.put_cf(&handle(&self.db, cf)?, keys.with_suffix(cf, &suffix).bytes, &value);
                    }
                    self.db.write_opt(batch, &WriteOptions::default())?;
                }
                Frame::End { records, digest } => {
                    let whole = records == count && hasher.finalize() == blake3::Hash::from_bytes(digest);
                    return if whole { Ok(()) } else { Err(MetaError::BadSnapshot("record count or digest mismatch")) };
                }
            }
        }
        Err(MetaError::BadSnapshot("it is truncated"))
    }
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod tests;
