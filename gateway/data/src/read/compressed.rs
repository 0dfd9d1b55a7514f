//! Reads a range of a compressed chunk: its index, then only the frames that hold the range.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::layout::BLOCK;
use tokio::sync::OnceCell;

use super::{LastForm, Reader, Unit};
use crate::cipher::take;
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
            reader.fetch(&unit, last_form).await.map(VecDeque::from)
        };
        let wanted = unit.range.start as usize..unit.range.end as usize;
        // One request is enough if the whole chunk is wanted, or is no longer than the block that a disk reads anyway.
        let whole = if wanted.len() == len || stored_len <= BLOCK { Some(fetch(0..stored_len).await?) } else { None };
        let load = || async {
            let start = stored_len.saturating_sub(index_len(len));
            let mut tail = match &whole {
                Some(whole) => skip(whole.clone(), start),
                None => fetch(start..stored_len).await?,
            };
            Index::parse(&tail.make_contiguous().concat(), len, stored_len)
        };
        let frames = self.index.get_or_try_init(load).await?.frames(&wanted);
        let (first, last) = frames.first().zip(frames.last()).ok_or(ReadError::Compressed)?;
        let mut stored = match whole {
            Some(whole) => skip(whole, first.stored.start),
            None => fetch(first.stored.start..last.stored.end).await?,
        };
        let (mut unpacker, mut pieces) = (Unpacker::new()?, Vec::with_capacity(frames.len()));
        for frame in frames {
            if !pieces.is_empty() {
                // A frame takes about 0.1 ms, so other requests are not kept waiting for longer.
                tokio::task::yield_now().await;
            }
            let bytes = take(&mut stored, frame.stored.len()).ok_or(ReadError::Compressed)?;
            pieces.push(unpacker.unpack(frame, &bytes, &wanted)?);
        }
        Ok(pieces)
    }
}

/// Removes the first `len` bytes.
fn skip(mut pieces: VecDeque<Bytes>, mut len: usize) -> VecDeque<Bytes> {
    for piece in &mut pieces {
        len -= piece.split_to(len.min(piece.len())).len();
    }
    pieces
}
