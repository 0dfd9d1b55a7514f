//! Decrypts or decompresses a whole chunk that was read from a backup. No I/O.

use bytes::Bytes;
use cairn_storage_api::meta::record::ChunkEntry;

use crate::cipher::DataKey;
use crate::compression::{Index, Unpacker};
use crate::error::ReadError;

/// Returns the object's bytes that a chunk holds. `key` is the data key of an encrypted object, which is never
/// compressed.
///
/// # Errors
/// `stored` does not decode to `entry.len` bytes.
pub fn decode_chunk(entry: &ChunkEntry, stored: Bytes, key: Option<&DataKey>) -> Result<Vec<Bytes>, ReadError> {
    let whole = 0..entry.len as usize;
    let pieces = match (key, entry.compressed_len) {
        (Some(key), _) => key.open_segments(0, vec![stored])?,
        (None, None) => vec![stored],
        (None, Some(_)) => {
            let (index, mut unpacker) = (Index::parse(&stored, whole.len(), stored.len())?, Unpacker::new()?);
            let frames = index.frames(&whole).iter().map(|frame| {
                unpacker.unpack(frame, stored.get(frame.stored.clone()).ok_or(ReadError::Compressed)?, &whole)
            });
            frames.collect::<Result<_, _>>()?
        }
    };
    if pieces.iter().map(Bytes::len).sum::<usize>() == whole.len() { Ok(pieces) } else { Err(ReadError::Manifest) }
}
