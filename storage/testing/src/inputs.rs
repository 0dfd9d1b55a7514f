//! Generates fuzz inputs by mutating valid ones, repeatably from a seed. It is not coverage-guided, but needs no
//! fuzzer, so every test run tries some inputs.

use std::ffi::OsStr;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// How many inputs a target gets in the full suite. The default suite uses a tenth, and `CAIRN_FUZZ_INPUTS` overrides both.
const FULL_SUITE_INPUTS: u64 = 20_000;

/// Maximum length of a generated input, in bytes.
const MAX_INPUT_LEN: usize = 16 << 10;

/// How many inputs are kept for further mutation, besides the seeds.
const MAX_CORPUS_INPUTS: usize = 256;

/// A fuzz target: a function that parses bytes.
pub struct FuzzTarget {
    pub name: &'static str,
    /// Returns whether the input was valid. Panics if a property is violated.
    pub run: fn(&[u8]) -> bool,
    /// Returns valid inputs, from which the others are generated.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// A dictionary of meaningful input fragments.
    pub words: &'static [&'static str],
}

/// Runs a fuzz target on `CAIRN_FUZZ_INPUTS` inputs, generated from the random seed `CAIRN_FUZZ_SEED`. If
/// `CAIRN_FUZZ_CORPUS` names a directory, also writes the target's seed inputs there for a fuzzer.
///
/// # Panics
/// If the target panics (after printing the input), if all or almost no inputs are valid (the run would prove nothing),
/// or if one of the numeric environment variables is not a number.
pub fn run_fuzz_target(target: &FuzzTarget) {
    let variable = |name| std::env::var_os(name).map(|text| parse_env_number(name, &text));
    let inputs =
        variable("CAIRN_FUZZ_INPUTS").unwrap_or(crate::default_or_full(FULL_SUITE_INPUTS / 10, FULL_SUITE_INPUTS));
    if let Some(corpus) = std::env::var_os("CAIRN_FUZZ_CORPUS") {
        let written = write_seeds(target, &Path::new(&corpus).join(target.name));
        written.unwrap_or_else(|error| panic!("{}: {error}", corpus.display()));
    }
    run_with_seed(target, inputs, variable("CAIRN_FUZZ_SEED").unwrap_or_else(rand::random));
}

fn write_seeds(target: &FuzzTarget, directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mut seeds = (target.seeds)().into_iter().enumerate();
    seeds.try_for_each(|(number, seed)| std::fs::write(directory.join(format!("seed-{number}")), seed))
}

fn run_with_seed(target: &FuzzTarget, inputs: u64, seed: u64) {
    let started_at = std::time::Instant::now();
    let mut mutator = InputMutator::new((target.seeds)(), target.words, seed);
    let mut valid = 0;
    for number in 0..inputs {
        let input = mutator.next_input();
        match panic::catch_unwind(AssertUnwindSafe(|| (target.run)(&input))) {
            Ok(true) => {
                valid += 1;
                mutator.add_to_corpus(input);
            }
            Ok(false) => {}
            Err(cause) => {
                let name = target.name;
                let text = input.escape_ascii();
                eprintln!("{name}: CAIRN_FUZZ_SEED={seed}, input {number}: b\"{text}\"");
                panic::resume_unwind(cause);
            }
        }
    }
    let name = target.name;
    let seconds = started_at.elapsed().as_secs_f64();
    eprintln!("{name}: {inputs} inputs in {seconds:.1} s, {valid} of them valid, CAIRN_FUZZ_SEED={seed}");
    assert!(inputs < 1_000 || (inputs / 100..inputs).contains(&valid), "{name}: {valid} of {inputs} inputs are valid");
}

/// Parses an environment variable as a number. Panics rather than using a default, which would silently run different
/// inputs.
fn parse_env_number(name: &str, text: &OsStr) -> u64 {
    let number = text.to_str().and_then(|text| text.parse().ok());
    number.unwrap_or_else(|| panic!("{name}={} is not a number", text.display()))
}

/// Applies up to eight edits from `script` to `bytes`. Each edit takes five script bytes.
pub fn apply_edit_script(bytes: &mut Vec<u8>, script: &[u8]) {
    for step in script.as_chunks::<5>().0.iter().take(8) {
        let [operation, high, low, value, len] = *step;
        let at = usize::from(u16::from_be_bytes([high, low])) % (bytes.len() + 1);
        let end = (at + usize::from(len % 8)).min(bytes.len());
        match (operation % 7, bytes.get(at).copied()) {
            (0, Some(_)) => bytes[at] = value,
            (1, Some(_)) => bytes[at] ^= 1 << (value % 8),
            (2, _) => bytes.insert(at, value),
            (3, _) => drop(bytes.drain(at..end)),
            (4, Some(old)) => drop(bytes.splice(at..=at, format!("%{old:02x}").into_bytes())),
            (5, _) => {
                let piece = bytes[at..end].to_vec();
                let to = usize::from(value) % (bytes.len() + 1);
                bytes.splice(to..to, piece);
            }
            _ => bytes.truncate(at),
        }
    }
}

/// Returns a random number below `end`, or 0 if `end` is 0.
fn random_below(rng: &mut StdRng, end: usize) -> usize {
    rng.random_range(0..end.max(1))
}

/// Boundary values that tend to break arithmetic.
const BOUNDARY_VALUES: &[u64] = &[
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0xffff,
    1 << 20,
    8 << 20,
    (8 << 20) + 1,
    i32::MAX as u64,
    u32::MAX as u64,
    i64::MAX as u64,
    u64::MAX - 1,
    u64::MAX,
];

struct InputMutator {
    rng: StdRng,
    seeds: Vec<Vec<u8>>,
    corpus: Vec<Vec<u8>>,
    words: &'static [&'static str],
}

impl InputMutator {
    fn new(seeds: Vec<Vec<u8>>, words: &'static [&'static str], seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), seeds, corpus: Vec::new(), words }
    }

    fn next_input(&mut self) -> Vec<u8> {
        let mut input = self.pick_base_input();
        // Use few mutations, or most inputs would be rejected before the interesting code.
        let changes = self.random_below(12).saturating_sub(self.random_below(8));
        for _ in 0..changes {
            self.mutate(&mut input);
        }
        input.truncate(MAX_INPUT_LEN);
        input
    }

    /// Keeps a valid input for further mutation.
    fn add_to_corpus(&mut self, input: Vec<u8>) {
        if self.corpus.len() < MAX_CORPUS_INPUTS {
            self.corpus.push(input);
        } else if self.random_below(16) == 0 {
            let index = self.random_below(MAX_CORPUS_INPUTS);
            self.corpus[index] = input;
        }
    }

    fn random_below(&mut self, end: usize) -> usize {
        random_below(&mut self.rng, end)
    }

    fn pick_base_input(&mut self) -> Vec<u8> {
        let use_corpus = !self.corpus.is_empty() && self.random_below(2) == 0;
        let from = if use_corpus { &self.corpus } else { &self.seeds };
        let index = random_below(&mut self.rng, from.len());
        from.get(index).cloned().unwrap_or_default()
    }

    fn mutate(&mut self, input: &mut Vec<u8>) {
        let at = self.random_below(input.len() + 1);
        let end = at + self.random_below((input.len() - at).min(32) + 1);
        match self.random_below(11) {
            0 | 1 => self.mutate_byte(input, at, |rng, byte| byte ^ 1 << random_below(rng, 8)),
            2 => self.mutate_byte(input, at, |rng, _| rng.random()),
            3 => self.mutate_byte(input, at, |rng, byte| byte.wrapping_add_signed(rng.random_range(-4..=4))),
            4 => {
                let number = self.random_boundary_value_bytes();
                let end = (at + number.len()).min(input.len());
                input.splice(at..end, number);
            }
            5 => drop(input.drain(at..end)),
            6 => {
                let piece = input[at..end].to_vec();
                let to = self.random_below(input.len() + 1);
                input.splice(to..to, piece);
            }
            7 => {
                let piece: Vec<u8> = (0..self.random_below(9)).map(|_| self.rng.random()).collect();
                input.splice(at..at, piece);
            }
            8 if !self.words.is_empty() => {
                let index = self.random_below(self.words.len());
                let word = self.words[index];
                let end = if self.random_below(2) == 0 { at } else { end };
                input.splice(at..end, word.bytes());
            }
            9 => {
                let other = self.pick_base_input();
                input.truncate(at);
                let from = if self.random_below(2) == 0 { at } else { self.random_below(other.len() + 1) };
                input.extend_from_slice(other.get(from..).unwrap_or_default());
            }
            _ if self.random_below(4) == 0 => input.truncate(at),
            _ => {
                let other = self.pick_base_input();
                let from = self.random_below(other.len() + 1);
                let len = self.random_below((other.len() - from).min(64) + 1);
                input.splice(at..end, other[from..from + len].iter().copied());
            }
        }
    }

    fn mutate_byte(&mut self, input: &mut [u8], at: usize, change: impl FnOnce(&mut StdRng, u8) -> u8) {
        if let Some(byte) = input.get_mut(at) {
            *byte = change(&mut self.rng, *byte);
        }
    }

    /// Returns a boundary value, encoded in 1 to 8 bytes, as a varint, or as digits.
    fn random_boundary_value_bytes(&mut self) -> Vec<u8> {
        let number = BOUNDARY_VALUES[self.random_below(BOUNDARY_VALUES.len())];
        let width = 1 << self.random_below(4);
        match self.random_below(5) {
            0 => number.to_string().into_bytes(),
            1 => format!("{number:x}").into_bytes(),
            2 => number.to_be_bytes()[8 - width..].to_vec(),
            3 => number.to_le_bytes()[..width].to_vec(),
            _ => {
                let mut left = number;
                let mut out = Vec::new();
                while left >= 0x80 {
                    out.push(left.to_le_bytes()[0] | 0x80);
                    left >>= 7;
                }
                out.push(left.to_le_bytes()[0]);
                out
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generate_inputs(seed: u64) -> Vec<Vec<u8>> {
        let mut mutator = InputMutator::new(vec![b"a seed".to_vec(), b"another seed".to_vec()], &["word"], seed);
        (0..1_000).map(|_| mutator.next_input()).collect()
    }

    #[test]
    fn the_seed_determines_the_inputs() {
        assert_eq!(generate_inputs(7), generate_inputs(7));
        assert_ne!(generate_inputs(7), generate_inputs(8));
    }

    #[test]
    fn inputs_are_varied_and_include_an_unchanged_seed() {
        let mut generated = generate_inputs(7);
        assert!(generated.contains(&b"a seed".to_vec()));
        generated.sort();
        generated.dedup();
        assert!(generated.len() > 500, "{}", generated.len());
    }

    #[test]
    #[should_panic(expected = "CAIRN_FUZZ_SEED=7x is not a number")]
    fn a_seed_that_is_mistyped_is_refused() {
        assert_eq!(parse_env_number("CAIRN_FUZZ_SEED", OsStr::new("7")), 7);
        parse_env_number("CAIRN_FUZZ_SEED", OsStr::new("7x"));
    }

    #[test]
    fn any_edit_script_can_be_applied() {
        let mut rng = StdRng::seed_from_u64(7);
        for _ in 0..10_000 {
            let script: Vec<u8> = (0..random_below(&mut rng, 50)).map(|_| rng.random()).collect();
            apply_edit_script(&mut vec![b'x'; random_below(&mut rng, 20)], &script);
        }
        let mut bytes = b"abc".to_vec();
        apply_edit_script(&mut bytes, &[4, 0, 1, 0, 0]);
        assert_eq!(bytes, b"a%62c");
    }

    #[test]
    #[should_panic(expected = "broken")]
    fn a_property_violation_is_found() {
        let run = |input: &[u8]| {
            assert!(!input.ends_with(b"word"), "broken");
            input.len() > 6
        };
        let target = FuzzTarget { name: "test", run, seeds: || vec![b"a seed".to_vec()], words: &["word"] };
        run_with_seed(&target, FULL_SUITE_INPUTS, 7);
    }

    #[test]
    #[should_panic(expected = "inputs are valid")]
    fn a_run_without_valid_inputs_fails() {
        run_with_seed(&FuzzTarget { name: "test", run: |_| false, seeds: Vec::new, words: &[] }, FULL_SUITE_INPUTS, 7);
    }
}
