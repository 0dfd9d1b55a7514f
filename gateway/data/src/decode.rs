//! Decrypts or decompresses a whole chunk that was read from a backup. No I/O.

use bytes::Bytes;
use cairn_storage_api::meta::record::ChunkEntry;

use crate::cipher::DataKey;
use crate::compression::{FrameDecompressor, FrameIndex};
use crate::error::ReadError;

/// Returns the object's bytes that a chunk holds. `key` is the data key of an encrypted object, which is never
/// compressed.
///
/// # Errors
/// `stored` does not decode to `entry.len` bytes.
pub fn decode_chunk(entry: &ChunkEntry, stored: Bytes, key: Option<&DataKey>) -> Result<Vec<Bytes>, ReadError> {
    let full_range = 0..entry.len as usize;
    let buffers = match (key, entry.compressed_len) {
        (Some(key), _) => key.decrypt_segments(0, vec![stored])?,
        (None, None) => vec![stored],
        (None, Some(_)) => {
            let index = FrameIndex::parse(&stored, full_range.len(), stored.len())?;
            let mut decompressor = FrameDecompressor::new()?;
            let frames = index.frames_covering(&full_range).iter().map(|frame| {
                decompressor.decompress_frame_range(
                    frame,
                    stored.get(frame.stored.clone()).ok_or(ReadError::Compressed)?,
                    &full_range,
                )
            });
            frames.collect::<Result<_, _>>()?
        }
    };
    if buffers.iter().map(Bytes::len).sum::<usize>() == full_range.len() {
        Ok(buffers)
    } else {
        Err(ReadError::Manifest)
    }
}
