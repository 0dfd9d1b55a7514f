//! Compares the guard with a model that forgets nothing, under seeded clock steps.

use std::ops::RangeInclusive;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::*;

const START_MS: UnixMillis = 1_700_000_000_000;
const MINUTE_MS: u64 = 60_000;
const SKEW_MS: i64 = MAX_CLOCK_SKEW_MS as i64;

/// A guard, its clock, and every request that it has ever accepted.
struct GuardModel {
    guard: ReplayGuard,
    now: UnixMillis,
    /// The challenge and time of each request. Its position serves as its signature.
    accepted: Vec<(AuthChallenge, UnixMillis)>,
    replaced_challenges: usize,
    rejected_replays: usize,
}

impl GuardModel {
    fn new(generation_capacity: usize) -> Self {
        let guard = ReplayGuard { generation_capacity, ..ReplayGuard::new([7; 16]) };
        Self { guard, now: START_MS, accepted: Vec::new(), replaced_challenges: 0, rejected_replays: 0 }
    }

    fn admit(&mut self, challenge: AuthChallenge, signature: usize, signed_ms: UnixMillis) -> ReplayVerdict {
        let verdict = self.guard.admit(challenge, signature as u64, signed_ms, self.now);
        self.replaced_challenges += usize::from(verdict == ReplayVerdict::ChallengeReplaced);
        let ReplayGuard { young, old, generation_capacity, .. } = &self.guard;
        assert!(young.signature_prefixes.len().max(old.signature_prefixes.len()) <= *generation_capacity);
        verdict
    }

    /// Sends a new request from a caller whose clock is ahead by `skew_ms`. It must succeed after one reconnection.
    fn send_new(&mut self, skew_ms: i64) {
        let signed_ms = self.now.saturating_add_signed(skew_ms);
        let mut verdict = self.admit(self.guard.challenge(), self.accepted.len(), signed_ms);
        if verdict == ReplayVerdict::ChallengeReplaced {
            verdict = self.admit(self.guard.challenge(), self.accepted.len(), signed_ms);
        }
        assert_eq!(verdict, ReplayVerdict::New, "request {}", self.accepted.len());
        self.accepted.push((self.guard.challenge(), signed_ms));
    }

    /// Replays every request whose time the verifier would accept now.
    fn replay_all(&mut self) {
        for (signature, (challenge, signed_ms)) in self.accepted.clone().into_iter().enumerate() {
            if signed_ms.abs_diff(self.now) <= MAX_CLOCK_SKEW_MS {
                assert_ne!(self.admit(challenge, signature, signed_ms), ReplayVerdict::New, "replay {signature}");
                self.rejected_replays += 1;
            }
        }
    }

    fn run_minutes(&mut self, minutes: u64) {
        for _ in 0..minutes {
            self.now += MINUTE_MS;
            self.send_new(0);
            self.replay_all();
        }
    }
}

/// Runs random histories, in which the clock is wrong by one of `errors_ms` and callers differ from it by `skews_ms`.
/// Returns how many challenges were replaced.
fn run_seeds(capacity: usize, errors_ms: &[i64], skews_ms: RangeInclusive<i64>) -> usize {
    let mut replaced_challenges = 0;
    for seed in 0..cairn_storage_testing::default_or_full(100, 3000) {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut model = GuardModel::new(capacity);
        let max_pause_ms = *[3_000, 30_000, 200_000].choose(&mut rng).unwrap();
        let mut true_ms = START_MS;
        let mut error_ms = 0;
        for _ in 0..300 {
            true_ms += rng.random_range(2_000..max_pause_ms);
            if rng.random_ratio(1, 20) {
                error_ms = *errors_ms.choose(&mut rng).unwrap() * rng.random_range(-1..=1);
            }
            model.now = true_ms.saturating_add_signed(error_ms);
            model.send_new(rng.random_range(skews_ms.clone()));
            if rng.random_ratio(1, 4) {
                model.replay_all();
            }
        }
        assert!(model.rejected_replays > 0);
        replaced_challenges += model.replaced_challenges;
    }
    replaced_challenges
}

const CLOCK_ERRORS_MS: [i64; 7] = [300, 5_000, 120_000, 290_000, 900_000, 7_200_000, 86_400_000];

#[test]
fn whatever_the_clock_does_each_request_is_accepted_exactly_once() {
    assert!(run_seeds(GENERATION_CAPACITY, &CLOCK_ERRORS_MS, -SKEW_MS + 1000..=SKEW_MS) > 0);
}

#[test]
fn with_full_memory_each_request_of_a_synchronized_caller_is_accepted_exactly_once() {
    assert!(run_seeds(4, &CLOCK_ERRORS_MS, -500..=0) > 0);
}

#[test]
fn a_steady_clock_keeps_the_challenge_and_so_do_small_steps_under_a_light_load() {
    assert_eq!(run_seeds(4, &[0], -500..=0), 0);
    assert_eq!(run_seeds(GENERATION_CAPACITY, &[300, 5_000, 120_000], -SKEW_MS..=SKEW_MS), 0);
}

#[test]
fn requests_from_the_time_of_a_wrong_clock_stay_invalid_when_that_time_comes() {
    for error_ms in [7_200_000, -7_200_000] {
        let mut model = GuardModel::new(GENERATION_CAPACITY);
        model.run_minutes(180);
        model.now = model.now.saturating_add_signed(error_ms);
        model.run_minutes(40);
        model.now = model.now.saturating_add_signed(-error_ms);
        model.run_minutes(180);
        assert_eq!(model.replaced_challenges, 1);
    }
}

#[test]
fn with_full_memory_a_caller_whose_clock_is_ahead_locks_nobody_out() {
    let mut model = GuardModel::new(4);
    for skew_ms in [1, SKEW_MS].repeat(20) {
        model.now += 10;
        model.send_new(skew_ms);
    }
    assert_eq!(model.replaced_challenges, 0);
}
