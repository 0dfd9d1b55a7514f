//! Reads an S2 stream, which has Snappy's framing around larger blocks.
//!
//! `minlz` decodes the blocks. Its own stream reader allocates before it checks a block's length, and recurses for
//! every frame that it skips.

use std::io::{self, Read};

use anyhow::{Context, Result, anyhow, bail, ensure};
use crc_fast::CrcAlgorithm;

const MAX_BLOCK_LEN: usize = 4 << 20;
const COMPRESSED_FRAME: u8 = 0;
const UNCOMPRESSED_FRAME: u8 = 1;
/// Frames from this type on hold no data: the stream's identifier, an index or padding.
const FIRST_SKIPPABLE_FRAME: u8 = 0x80;
/// Snappy adds this to a CRC-32C, after rotating it.
const CHECKSUM_MASK: u32 = 0xa282_ead8;

/// Returns the next decompressed block.
///
/// # Errors
/// The stream has ended, or is damaged.
pub fn read_next_block(stream: &mut dyn Read) -> Result<Vec<u8>> {
    loop {
        let mut header = [0; 4];
        stream.read_exact(&mut header)?;
        let len = u32::from_le_bytes(header) >> 8;
        if header[0] >= FIRST_SKIPPABLE_FRAME {
            io::copy(&mut stream.take(len.into()), &mut io::sink())?;
            continue;
        }
        ensure!(len as usize <= 2 * MAX_BLOCK_LEN, "a compressed frame is too long");
        let mut frame = vec![0; len as usize];
        stream.read_exact(&mut frame)?;
        let (checksum, payload) = frame.split_first_chunk().context("a compressed frame is too short")?;
        let block = match header[0] {
            COMPRESSED_FRAME => decompress(payload)?,
            UNCOMPRESSED_FRAME => payload.to_vec(),
            other => bail!("a compressed frame has the unknown type {other}"),
        };
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &block) as u32;
        ensure!(
            crc.rotate_right(15).wrapping_add(CHECKSUM_MASK) == u32::from_le_bytes(*checksum),
            "a decompressed block has a wrong checksum"
        );
        return Ok(block);
    }
}

fn decompress(payload: &[u8]) -> Result<Vec<u8>> {
    let invalid = |error| anyhow!("a compressed block is invalid: {error}");
    ensure!(minlz::s2::decode_len(payload).map_err(invalid)?.0 <= MAX_BLOCK_LEN, "a compressed block is too long");
    minlz::s2::decode(payload).map_err(invalid)
}
