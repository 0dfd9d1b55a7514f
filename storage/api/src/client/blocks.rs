//! Reads a chunk block by block from several copies, none of which is intact.
//!
//! A chunk is readable, and is rebuilt and checked against its hash, while each of its blocks is good on some disk.

use std::ops::Range;

use bytes::Bytes;

use super::DiskError;

/// How many bytes of a chunk a disk verifies together.
pub const BLOCK_LEN: u32 = cairn_storage_base::layout::CHECKSUM_BLOCK_LEN as u32;

/// Whether every block is good in at least one copy, given each copy's mask of bad blocks.
pub fn can_rebuild(bad_blocks: impl IntoIterator<Item = u128>) -> bool {
    bad_blocks.into_iter().reduce(|everywhere, bad| everywhere & bad) == Some(0)
}

/// Reads `range` one block at a time, each from any of `sources` that serves it.
///
/// # Errors
/// If no source serves some block: the error of a source that may serve it later, or else `Corrupt`.
pub async fn read_blocks_from_any_source<S: Clone, F: Future<Output = Result<Vec<Bytes>, DiskError>>>(
    range: Range<u32>,
    mut sources: Vec<S>,
    read_range: impl Fn(S, Range<u32>) -> F,
) -> Result<Vec<Bytes>, DiskError> {
    let mut buffers = Vec::new();
    let mut start = range.start;
    'blocks: while start < range.end {
        let end = (start - start % BLOCK_LEN).saturating_add(BLOCK_LEN).min(range.end);
        let mut failure = DiskError::Corrupt;
        for _ in 0..sources.len() {
            match read_range(sources[0].clone(), start..end).await {
                Ok(block) => {
                    buffers.extend(block);
                    start = end;
                    continue 'blocks;
                }
                Err(DiskError::Corrupt | DiskError::NotFound) => {}
                Err(error) => failure = error,
            }
            // Damage tends to be contiguous, so the source that failed is tried last for the next block.
            sources.rotate_left(1);
        }
        return Err(failure);
    }
    Ok(buffers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_range_is_read_exactly_if_each_of_its_blocks_has_a_good_copy(
            masks in prop::collection::vec(0..16u128, 0..4), start in 0..2 * BLOCK_LEN, len in 1..2 * BLOCK_LEN,
        ) {
            let data: Bytes = (0..4 * BLOCK_LEN).map(|at| (at % 251) as u8).collect();
            let blocks = |range: &Range<u32>| {
                (range.start / BLOCK_LEN..range.end.div_ceil(BLOCK_LEN)).fold(0u128, |mask, block| mask | 1 << block)
            };
            let bytes = |range: Range<u32>| data.slice(range.start as usize..range.end as usize);
            let read_range = |bad: u128, range: Range<u32>| {
                std::future::ready(if bad & blocks(&range) == 0 { Ok(vec![bytes(range)]) } else { Err(DiskError::Corrupt) })
            };
            let range = start..start + len;
            let read = futures::FutureExt::now_or_never(read_blocks_from_any_source(range.clone(), masks.clone(), read_range)).unwrap();
            let expected = can_rebuild(masks.iter().map(|bad| bad & blocks(&range))).then(|| bytes(range).to_vec());
            prop_assert!(read.ok().map(|buffers| buffers.concat()) == expected);
        }
    }
}
