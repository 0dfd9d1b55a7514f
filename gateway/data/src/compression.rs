//! The format of a compressed chunk. Pure.
//!
//! The chunk's data is split into frames of [`COMPRESSION_FRAME_LEN`] bytes, so that a range read decompresses only
//! what it needs. Each is stored as one zstd frame, or unchanged if that saves too little. The index follows: each
//! frame's stored length as a little-endian `u32`, then the byte [`FORMAT_VERSION`]. A frame is compressed exactly if
//! it is shorter than its data.
//!
//! A chunk's id is the hash of these stored bytes, and only its manifest entry says that they are compressed. Disks can
//! therefore verify and repair it like any other chunk, and another version of zstd can only produce another id.

use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::types::MAX_CHUNK_LEN;
use zstd::bulk::{Compressor, Decompressor};

use crate::error::ReadError;

/// The data in one frame, in bytes. It divides the length of an upload buffer.
pub(crate) const COMPRESSION_FRAME_LEN: usize = 128 << 10;
const FORMAT_VERSION: u8 = 1;
/// `.cargo/config.toml` leaves the algorithms of higher levels out of the build.
const ZSTD_LEVEL: i32 = 3;

/// The probe examines this many runs of [`PROBE_SAMPLE_LEN`] bytes, spread over a frame.
const PROBE_SAMPLES: usize = 32;
const PROBE_SAMPLE_LEN: usize = 64;

/// Returns the length of the index of a chunk with `len` bytes of data.
pub(crate) const fn frame_index_len(len: usize) -> usize {
    len.div_ceil(COMPRESSION_FRAME_LEN) * size_of::<u32>() + 1
}

/// Whether any frame of `data` is worth an attempt to compress it.
pub(crate) fn looks_compressible(data: &[u8]) -> bool {
    data.chunks(COMPRESSION_FRAME_LEN).any(frame_looks_compressible)
}

/// Tests whether a sample has clearly more pairs of equal bytes than random data. Compressed and encrypted data has
/// not.
fn frame_looks_compressible(frame: &[u8]) -> bool {
    let mut counts = [0u32; 256];
    let mut sampled = 0u32;
    let mut pairs = 0u32;
    for sample in frame.chunks((frame.len() / PROBE_SAMPLES).max(PROBE_SAMPLE_LEN)) {
        for byte in sample.iter().take(PROBE_SAMPLE_LEN) {
            pairs += counts[usize::from(*byte)];
            counts[usize::from(*byte)] += 1;
            sampled += 1;
        }
    }
    let expected = sampled * sampled / 512;
    pairs > expected + expected / 8
}

/// Builds one chunk, buffer by buffer. Every buffer but the last must hold whole frames.
#[derive(Default)]
pub(crate) struct ChunkCompressor {
    index: Vec<u8>,
    has_shrunk: bool,
}

impl ChunkCompressor {
    /// Adds `len` bytes that are stored unchanged.
    pub(crate) fn record_uncompressed_len(&mut self, len: usize) {
        (0..len)
            .step_by(COMPRESSION_FRAME_LEN)
            .for_each(|start| self.record_frame_len(COMPRESSION_FRAME_LEN.min(len - start)));
    }

    /// Compresses a buffer in place. Returns its new length.
    pub(crate) fn compress_in_place(&mut self, block: &mut [u8]) -> usize {
        let mut compressor = Compressor::new(ZSTD_LEVEL).ok();
        let mut buffer = vec![0; block.len().min(COMPRESSION_FRAME_LEN)];
        let mut end = 0;
        for start in (0..block.len()).step_by(COMPRESSION_FRAME_LEN) {
            let range = start..block.len().min(start + COMPRESSION_FRAME_LEN);
            // Any one compressed frame pays for the index, so a chunk never grows.
            let limit = range.len().saturating_sub((range.len() / 16).max(frame_index_len(MAX_CHUNK_LEN) + 1));
            let frame = &block[range.clone()];
            let output = &mut buffer[..limit];
            // zstd fails if the output does not fit. After any failure, the frame is stored unchanged.
            let compressor = compressor.as_mut().filter(|_| frame_looks_compressible(frame));
            let compressed = compressor.and_then(|compressor| compressor.compress_to_buffer(frame, output).ok());
            let len = compressed.unwrap_or(range.len());
            match compressed {
                Some(_) => block[end..end + len].copy_from_slice(&buffer[..len]),
                None => block.copy_within(range, end),
            }
            self.has_shrunk |= compressed.is_some();
            self.record_frame_len(len);
            end += len;
        }
        end
    }

    fn record_frame_len(&mut self, stored_len: usize) {
        self.index.extend_from_slice(&(stored_len as u32).to_le_bytes());
    }

    /// Ends the chunk, and returns the index to append to it. `None` if no frame shrank: the chunk is then unchanged.
    pub(crate) fn finish_index(&mut self) -> Option<Bytes> {
        let Self { mut index, has_shrunk } = std::mem::take(self);
        index.push(FORMAT_VERSION);
        has_shrunk.then(|| index.into())
    }
}

/// The validated index of a compressed chunk.
pub(crate) struct FrameIndex(Vec<FrameExtent>);

/// The position of a frame in the chunk's data and in its stored bytes.
pub(crate) struct FrameExtent {
    pub data: Range<usize>,
    pub stored: Range<usize>,
}

impl FrameIndex {
    /// Parses the index at the end of `tail`, the last bytes of a chunk with these lengths.
    pub(crate) fn parse(tail: &[u8], len: usize, stored_len: usize) -> Result<Self, ReadError> {
        let index = tail.len().checked_sub(frame_index_len(len)).and_then(|start| tail.get(start..));
        let Some((&FORMAT_VERSION, lengths)) = index.and_then(<[u8]>::split_last) else {
            return Err(ReadError::Compressed);
        };
        let mut frames = Vec::new();
        let mut end = 0;
        for (length, start) in lengths.as_chunks().0.iter().zip((0..len).step_by(COMPRESSION_FRAME_LEN)) {
            let data = start..len.min(start + COMPRESSION_FRAME_LEN);
            let length = u32::from_le_bytes(*length) as usize;
            if !(1..=data.len()).contains(&length) {
                return Err(ReadError::Compressed);
            }
            frames.push(FrameExtent { data, stored: end..end + length });
            end += length;
        }
        if end + frame_index_len(len) == stored_len { Ok(Self(frames)) } else { Err(ReadError::Compressed) }
    }

    /// Returns the frames that hold a range of the data.
    pub(crate) fn frames_covering(&self, range: &Range<usize>) -> &[FrameExtent] {
        self.0.get(range.start / COMPRESSION_FRAME_LEN..range.end.div_ceil(COMPRESSION_FRAME_LEN)).unwrap_or_default()
    }
}

/// Decompresses frames.
pub(crate) struct FrameDecompressor(Decompressor<'static>);

impl FrameDecompressor {
    pub(crate) fn new() -> Result<Self, ReadError> {
        Decompressor::new().map(Self).map_err(|_| ReadError::Busy)
    }

    /// Returns the part of a frame's data that lies in the range `requested_range` of the chunk. The output is limited
    /// to the frame's recorded length, whatever `stored` claims.
    pub(crate) fn decompress_frame_range(
        &mut self,
        frame: &FrameExtent,
        stored: &[u8],
        requested_range: &Range<usize>,
    ) -> Result<Bytes, ReadError> {
        let len = frame.data.len();
        let [start, end] =
            [requested_range.start, requested_range.end].map(|at| at.saturating_sub(frame.data.start).min(len));
        if stored.len() == len {
            return Ok(Bytes::copy_from_slice(&stored[start..end]));
        }
        let mut data = vec![0; len];
        if self.0.decompress_to_buffer(stored, data.as_mut_slice()).ok() != Some(len) {
            return Err(ReadError::Compressed);
        }
        // Copy a part, so that it does not keep the whole frame alive.
        Ok(if end - start == len { data.into() } else { Bytes::copy_from_slice(&data[start..end]) })
    }
}
