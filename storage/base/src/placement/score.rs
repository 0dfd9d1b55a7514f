//! The score of one disk for one chunk, in integers.

use crate::types::{ChunkId, DiskId};

/// The number of fractional bits in the result of [`negative_log2`].
const FRACTION_BITS: u32 = 32;
/// The number of intervals in the table of logarithms.
const STEPS: usize = 1 << STEP_BITS;
const STEP_BITS: u32 = 10;

/// Returns a disk's score for a chunk, where lower is better: `-log2(u) / weight` for a `u` in (0, 1) drawn from the
/// two ids. `weight` is above zero.
pub fn rendezvous_score(chunk: &ChunkId, disk: DiskId, weight: u32) -> u64 {
    // At most 38 bits, so the shift loses none and preserves precision when dividing by a large weight.
    (negative_log2(hash_chunk_and_disk(chunk, disk)) << 25) / u64::from(weight.max(1))
}

/// Returns 64 pseudo-random bits from both ids. The chunk id is a hash and the disk id is random, so mixing is enough.
fn hash_chunk_and_disk(chunk: &ChunkId, disk: DiskId) -> u64 {
    let c0 = read_u64_le(&chunk.hash[..8]);
    let c1 = read_u64_le(&chunk.hash[8..16]);
    let d0 = read_u64_le(&disk.0[..8]);
    let d1 = read_u64_le(&disk.0[8..]);
    let first_mix = splitmix64_finalize(c0 ^ d0 ^ u64::from(chunk.group.0).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    splitmix64_finalize(first_mix.rotate_left(32) ^ c1 ^ d1.wrapping_mul(0xd6e8_feb8_6659_fd93))
}

/// Decodes eight little-endian bytes.
fn read_u64_le(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// The finalizer of splitmix64: a bijection in which each bit of the input moves half of the output's.
fn splitmix64_finalize(mut x: u64) -> u64 {
    x ^= x >> 30;
    x = x.wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x ^= x >> 27;
    x = x.wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Returns `-log2((bits + 0.5) / 2^64)` with 32 bits after the point, never increasing in `bits`. It interpolates
/// linearly between the table's steps, which is off by less than 2^-22.
fn negative_log2(bits: u64) -> u64 {
    let bits = bits | 1;
    let zeros = bits.leading_zeros();
    // The fraction of the mantissa, which lies in [1, 2), as 63 bits.
    let fraction = (bits << zeros) & (u64::MAX >> 1);
    let step = (fraction >> (63 - STEP_BITS)) as usize;
    let within = (fraction >> (63 - STEP_BITS - 32)) & u64::from(u32::MAX);
    let low = LOG2_TABLE[step];
    let high = LOG2_TABLE[step + 1];
    let log2 = low + (((high - low) * within) >> 32);
    ((u64::from(zeros) + 1) << FRACTION_BITS) - log2
}

/// A table of `log2(1 + step / STEPS)` with 32 bits after the point.
static LOG2_TABLE: [u64; STEPS + 1] = {
    let mut table = [0u64; STEPS + 1];
    let mut step = 0;
    while step < STEPS {
        table[step] = log2_of_mantissa((1 << 31) + ((step as u64) << (31 - STEP_BITS)));
        step += 1;
    }
    table[STEPS] = 1 << FRACTION_BITS;
    table
};

/// Computes the logarithm of a number in [1, 2) that has 31 bits after the point, bit by bit. Squaring doubles the
/// logarithm, so the next bit is 1 if the square reaches 2.
const fn log2_of_mantissa(mut x: u64) -> u64 {
    let mut log2 = 0;
    let mut bit = 0;
    while bit < FRACTION_BITS {
        x = (x * x) >> 31;
        log2 <<= 1;
        if x >= 1 << 32 {
            log2 |= 1;
            x >>= 1;
        }
        bit += 1;
    }
    log2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_matches_floating_point_and_never_rises() {
        let mut last = u64::MAX;
        for step in 1..=4096u64 {
            let bits = (step << 52).wrapping_sub(1);
            let actual = negative_log2(bits) as f64 / 2f64.powi(32);
            let exact = -(bits as f64 / 2f64.powi(64)).log2();
            assert!((actual - exact).abs() < 1e-6, "{bits}: {actual} is not {exact}");
            assert!(negative_log2(bits) <= last, "{bits}");
            last = negative_log2(bits);
        }
    }

    #[test]
    fn extreme_draws_and_weights_do_not_overflow() {
        assert!(negative_log2(0) <= 64 << FRACTION_BITS);
        assert!(negative_log2(u64::MAX) < 1 << 24);
        let chunk = ChunkId::from_content(crate::types::GroupId(1), b"x");
        assert!(rendezvous_score(&chunk, DiskId([1; 16]), 1) > rendezvous_score(&chunk, DiskId([1; 16]), u32::MAX));
    }
}
