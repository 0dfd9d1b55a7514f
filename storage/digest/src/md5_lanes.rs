//! MD5's compression function (RFC 1321) for several bodies at once, one in each SIMD lane.

use std::hint::black_box;

use fearless_simd::prelude::*;
use fearless_simd::{Level, Simd, dispatch, u32x8, u32x16};
use md5::block_api::compress;

pub const MAX_LANES: usize = 16;

pub type Md5Block = [u8; 64];
pub type Md5State = [u32; 4];

/// The input of one SIMD lane: a body's MD5 state, and the blocks that are to be added to it.
pub type SimdLane<'a> = (&'a mut Md5State, &'a [Md5Block]);

/// Adds the blocks of each of at most [`MAX_LANES`] lanes to its state.
#[inline(never)]
pub fn hash_lanes(mut lanes: Vec<SimdLane<'_>>) {
    while lanes.len() > 1 {
        let count = lanes.iter().map(|(_, blocks)| blocks.len()).min().unwrap_or(0);
        dispatch!(Level::new(), simd => compress_all(simd, &mut lanes, count));
        lanes.iter_mut().for_each(|(_, blocks)| *blocks = &blocks[count..]);
        lanes.retain(|(_, blocks)| !blocks.is_empty());
    }
    lanes.into_iter().for_each(|(state, blocks)| compress(state, blocks));
}

/// Compresses the first `count` blocks of each lane. Uses 16 SIMD lanes only for more than 8 bodies and with registers
/// of at least 256 bits, because a 16-lane pass is slower than an 8-lane one.
#[inline(always)]
fn compress_all<S: Simd>(simd: S, lanes: &mut [SimdLane<'_>], count: usize) {
    if lanes.len() > 8 && size_of::<S::u32s>() >= size_of::<[u32; 8]>() {
        return compress_lanes::<S, u32x16<S>, 16>(simd, lanes, count);
    }
    for lanes in lanes.chunks_mut(8) {
        compress_lanes::<S, u32x8<S>, 8>(simd, lanes, count);
    }
}

/// MD5's step constants (RFC 1321, 3.4): the integer parts of 2^32 times the absolute sines of 1 to 64.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// Adds the first `count` blocks of each of 1 to `N` bodies to that body's MD5 state. `V` is a vector of `N` lanes, 8
/// or 16.
#[inline(always)]
fn compress_lanes<S: Simd, V: SimdInt<S, Element = u32>, const N: usize>(
    simd: S,
    bodies: &mut [SimdLane<'_>],
    count: usize,
) {
    // Unused lanes hash the last body again; their result is discarded.
    let body = |lane: usize| &bodies[lane.min(bodies.len() - 1)];
    let lanes: [&[Md5Block]; N] = std::array::from_fn(|lane| &body(lane).1[..count]);
    let mut state = [0, 1, 2, 3].map(|word| V::from_fn(simd, |lane| body(lane).0[word]));
    // The compiler would add a known constant last in each step, which puts it on the critical path.
    let sines = black_box(&SINES);
    for at in 0..count {
        let words = &transpose_block(simd, &lanes, at);
        let mut next = state;
        run_round(&mut next, words, &sines[..16], |step| step, [7, 12, 17, 22], |b, c, d| d ^ (b & (c ^ d)));
        run_round(&mut next, words, &sines[16..32], |step| 5 * step + 1, [5, 9, 14, 20], |b, c, d| c ^ (d & (b ^ c)));
        run_round(&mut next, words, &sines[32..48], |step| 3 * step + 5, [4, 11, 16, 23], |b, c, d| b ^ c ^ d);
        run_round(&mut next, words, &sines[48..], |step| 7 * step, [6, 10, 15, 21], |b, c, d| c ^ (b | !d));
        for (word, next) in state.iter_mut().zip(next) {
            *word += next;
        }
    }
    for (lane, (lane_state, _)) in bodies.iter_mut().enumerate() {
        **lane_state = state.map(|words| words[lane]);
    }
}

/// Returns the sixteen words of block `at`, each gathered from all lanes. A square of `N` rows is transposed by
/// interleaving its upper half with its lower half log2(`N`) times.
#[inline(always)]
fn transpose_block<S: Simd, V: SimdInt<S, Element = u32>, const N: usize>(
    simd: S,
    lanes: &[&[Md5Block]; N],
    at: usize,
) -> [V; 16] {
    let mut words = [V::splat(simd, 0); 16];
    for (square, rows) in words.as_chunks_mut::<N>().0.iter_mut().enumerate() {
        for (row, blocks) in rows.iter_mut().zip(lanes) {
            let mut numbers = [0; N];
            for (number, word_bytes) in numbers.iter_mut().zip(&blocks[at].as_chunks().0[square * N..]) {
                *number = u32::from_le_bytes(*word_bytes);
            }
            *row = V::from_slice(simd, &numbers);
        }
        for _ in 0..N.ilog2() {
            let before = *rows;
            for row in 0..N / 2 {
                (rows[2 * row], rows[2 * row + 1]) = before[row].interleave(before[row + N / 2]);
            }
        }
    }
    words
}

/// Runs one of MD5's four rounds. `word` selects each step's input word, `shifts` gives the rotations, and `mix`
/// combines three words of the state.
#[inline(always)]
fn run_round<S: Simd, V: SimdInt<S, Element = u32>>(
    state: &mut [V; 4],
    words: &[V; 16],
    sines: &[u32],
    word: impl Fn(usize) -> usize,
    shifts: [u32; 4],
    mix: impl Fn(V, V, V) -> V,
) {
    let [mut a, mut b, mut c, mut d] = *state;
    // Unrolled, so that every index and shift is a compile-time constant.
    macro_rules! step {
        ($a:ident, $b:ident, $c:ident, $d:ident, $step:expr) => {
            let sum = $a + (words[word($step) % 16] + sines[$step]) + mix($b, $c, $d);
            $a = $b + ((sum << shifts[$step % 4]) | (sum >> (32 - shifts[$step % 4])));
        };
    }
    macro_rules! four_steps {
        ($first:expr) => {
            step!(a, b, c, d, $first);
            step!(d, a, b, c, $first + 1);
            step!(c, d, a, b, $first + 2);
            step!(b, c, d, a, $first + 3);
        };
    }
    four_steps!(0);
    four_steps!(4);
    four_steps!(8);
    four_steps!(12);
    *state = [a, b, c, d];
}
