//! Reads a range of a compressed chunk: its index, then only the frames that hold the range.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use tokio::sync::OnceCell;

use super::{ChunkFetcher, ChunkRange, LastSeenForm};
use crate::cipher::take_front_bytes;
use crate::compression::{FrameDecompressor, FrameIndex, frame_index_len};
use crate::error::ReadError;

/// A compressed chunk that a stream is reading. All reads of its ranges share the index.
pub(super) struct CompressedChunk {
    stored_len: u32,
    index: OnceCell<FrameIndex>,
}

impl CompressedChunk {
    pub(super) fn new(stored_len: u32) -> Self {
        Self { stored_len, index: OnceCell::new() }
    }

    /// Reads the range of `chunk_range`, which refers to the uncompressed data.
    pub(super) async fn read_range(
        &self,
        reader: &ChunkFetcher,
        chunk_range: &ChunkRange,
        last_form: &LastSeenForm,
    ) -> Result<Vec<Bytes>, ReadError> {
        self.read_frames(reader, chunk_range, last_form).await.inspect_err(|error| {
            if matches!(error, ReadError::Compressed) {
                tracing::error!(chunk = %chunk_range.id, "failed to decompress a chunk");
            }
        })
    }

    async fn read_frames(
        &self,
        reader: &ChunkFetcher,
        chunk_range: &ChunkRange,
        last_form: &LastSeenForm,
    ) -> Result<Vec<Bytes>, ReadError> {
        let len = chunk_range.chunk_len as usize;
        let stored_len = self.stored_len as usize;
        let fetch = |range: Range<usize>| async move {
            let chunk_range = ChunkRange {
                id: chunk_range.id,
                range: range.start as u32..range.end as u32,
                chunk_len: self.stored_len,
            };
            reader.fetch_stored_range(&chunk_range, last_form).await.map(VecDeque::from)
        };
        let requested_range = chunk_range.range.start as usize..chunk_range.range.end as usize;
        // One request is enough if the whole chunk is wanted, or is no longer than the block that a disk reads anyway.
        let whole_chunk = if requested_range.len() == len || stored_len <= CHECKSUM_BLOCK_LEN {
            Some(fetch(0..stored_len).await?)
        } else {
            None
        };
        let load_index = || async {
            let start = stored_len.saturating_sub(frame_index_len(len));
            let mut tail = match &whole_chunk {
                Some(whole_chunk) => skip_bytes(whole_chunk.clone(), start),
                None => fetch(start..stored_len).await?,
            };
            FrameIndex::parse(&tail.make_contiguous().concat(), len, stored_len)
        };
        let frames = self.index.get_or_try_init(load_index).await?.frames_covering(&requested_range);
        let (first, last) = frames.first().zip(frames.last()).ok_or(ReadError::Compressed)?;
        let mut stored = match whole_chunk {
            Some(whole_chunk) => skip_bytes(whole_chunk, first.stored.start),
            None => fetch(first.stored.start..last.stored.end).await?,
        };
        let mut decompressor = FrameDecompressor::new()?;
        let mut buffers = Vec::with_capacity(frames.len());
        for frame in frames {
            if !buffers.is_empty() {
                // A frame takes about 0.1 ms, so other requests are not kept waiting for longer.
                tokio::task::yield_now().await;
            }
            let bytes = take_front_bytes(&mut stored, frame.stored.len()).ok_or(ReadError::Compressed)?;
            buffers.push(decompressor.decompress_frame_range(frame, &bytes, &requested_range)?);
        }
        Ok(buffers)
    }
}

/// Removes the first `len` bytes.
fn skip_bytes(mut buffers: VecDeque<Bytes>, mut len: usize) -> VecDeque<Bytes> {
    for buffer in &mut buffers {
        len -= buffer.split_to(len.min(buffer.len())).len();
    }
    buffers
}
