//! Reads a range of a compressed chunk: its index, then only the frames that hold the range.

use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::layout::BLOCK;
use tokio::sync::OnceCell;

use super::{LastForm, Reader, Unit};
use crate::compression::{Index, Unpacker, index_len};
use crate::error::ReadError;

/// A compressed chunk that a stream is reading. All reads of its ranges share the index.
pub(super) struct CompressedChunk {
    stored_len: u32,
    index: OnceCell<Index>,
}

impl CompressedChunk {
    pub(super) fn new(stored_len: u32) -> Self {
        Self { stored_len, index: OnceCell::new() }
    }

    /// Reads the range of `unit`, which refers to the uncompressed data.
    pub(super) async fn read(
        &self,
        reader: &Reader,
        unit: &Unit,
        last_form: &LastForm,
    ) -> Result<Vec<Bytes>, ReadError> {
        self.read_frames(reader, unit, last_form).await.inspect_err(|error| {
            if matches!(error, ReadError::Compressed) {
                tracing::error!(chunk = %unit.id, "failed to decompress a chunk");
            }
        })
    }

    async fn read_frames(&self, reader: &Reader, unit: &Unit, last_form: &LastForm) -> Result<Vec<Bytes>, ReadError> {
        let (len, stored_len) = (unit.len as usize, self.stored_len as usize);
        let fetch = |range: Range<usize>| async move {
            let unit = Unit { id: unit.id, range: range.start as u32..range.end as u32, len: self.stored_len };
            reader.fetch(&unit, last_form).await.map(joined)
        };
        let wanted = unit.range.start as usize..unit.range.end as usize;
        // One request is enough if the whole chunk is wanted, or is no longer than the block that a disk reads anyway.
        let whole = if wanted.len() == len || stored_len <= BLOCK { Some(fetch(0..stored_len).await?) } else { None };
        let load = || async {
            let tail = match &whole {
                Some(whole) => whole.clone(),
                None => fetch(stored_len.saturating_sub(index_len(len))..stored_len).await?,
            };
            Index::parse(&tail, len, stored_len)
        };
        let frames = self.index.get_or_try_init(load).await?.frames(&wanted);
        let (first, last) = frames.first().zip(frames.last()).ok_or(ReadError::Compressed)?;
        let (offset, stored) = match whole {
            Some(whole) => (0, whole),
            None => (first.stored.start, fetch(first.stored.start..last.stored.end).await?),
        };
        let (mut unpacker, mut pieces) = (Unpacker::new()?, Vec::with_capacity(frames.len()));
        for frame in frames {
            if !pieces.is_empty() {
                // A frame takes about 0.1 ms, so other requests are not kept waiting for longer.
                tokio::task::yield_now().await;
            }
            let bytes = stored.get(frame.stored.start - offset..frame.stored.end - offset);
            pieces.push(unpacker.unpack(frame, bytes.ok_or(ReadError::Compressed)?, &wanted)?);
        }
        Ok(pieces)
    }
}

fn joined(pieces: Vec<Bytes>) -> Bytes {
    match pieces.as_slice() {
        [only] => only.clone(),
        pieces => pieces.concat().into(),
    }
}
