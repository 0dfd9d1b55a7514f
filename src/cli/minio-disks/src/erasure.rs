//! Reconstructs a shard of MinIO's Reed-Solomon code, which differs from Cairn's.
//!
//! The code's generator is a systematic Vandermonde matrix over GF(2^8). That is the same as saying that byte `n` of
//! shard `i` is `P(i)` for a polynomial `P` of a degree below the number of data shards. So Lagrange interpolation
//! yields any shard from that many others.

/// The low bits of the field's polynomial, x^8 + x^4 + x^3 + x^2 + 1.
const FIELD_POLYNOMIAL: u8 = 0x1d;

fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        product ^= left * (right >> bit & 1);
        left = (left << 1) ^ ((left >> 7) * FIELD_POLYNOMIAL);
    }
    product
}

/// Returns `value` to the power of 254, which is its inverse.
fn invert(value: u8) -> u8 {
    let mut square = value;
    let mut inverse = 1;
    for _ in 1..8 {
        square = multiply(square, square);
        inverse = multiply(inverse, square);
    }
    inverse
}

/// Computes the shard `index` from as many `known` shards as there are data shards. Each comes with its index.
pub fn reconstruct_shard(index: u8, known: &[(u8, &[u8])]) -> Vec<u8> {
    let mut shard = vec![0; known.first().map_or(0, |(_, bytes)| bytes.len())];
    for (known_index, bytes) in known {
        let others = known.iter().filter(|(other, _)| other != known_index);
        let weight =
            others.fold(1, |weight, (other, _)| multiply(weight, multiply(index ^ other, invert(known_index ^ other))));
        // Without a table or a branch, so that the loop is vectorized.
        shard.iter_mut().zip(*bytes).for_each(|(sum, byte)| *sum ^= multiply(weight, *byte));
    }
    shard
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::index::sample;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn any_sufficient_shards_yield_the_others() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            let width = rng.random_range(2..=16);
            let data_shards = rng.random_range(width / 2..width);
            let coefficients: Vec<u8> = (0..data_shards).map(|_| rng.random()).collect();
            let evaluate = |at| coefficients.iter().fold(0, |sum, coefficient| multiply(sum, at) ^ coefficient);
            let shards: Vec<[u8; 1]> = (0..width as u8).map(|index| [evaluate(index)]).collect();
            let known = sample(&mut rng, width, data_shards);
            let known: Vec<_> = known.iter().map(|index| (index as u8, &shards[index][..])).collect();
            for (index, shard) in (0..).zip(&shards) {
                assert_eq!(reconstruct_shard(index, &known), shard);
            }
        }
    }
}
