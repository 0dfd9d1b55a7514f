//! Detects replayed internal requests in bounded memory, whatever the wall clock does.
//!
//! A signature covers the receiver's challenge, so it is invalid on another node and after a restart. Under one
//! challenge, the receiver remembers recent requests, and rejects all that are no newer than those it has forgotten.
//!
//! That floor cannot follow a clock that is set back: new requests then carry the same times as forgotten ones, at once
//! or when the clock reaches those times again. So the receiver replaces its challenge instead. Every earlier signature
//! is then invalid for good, and nothing about it needs to be remembered.
//!
//! The bound on memory matters only if it is reached in less time than two clocks differ by. Valid requests from a
//! caller whose clock is behind can then be rejected, and without TLS a recorded request from a caller whose clock is
//! ahead can be replayed.

use std::collections::HashSet;

use cairn_storage_base::types::UnixMillis;

/// Maximum clock skew between sender and receiver, including transit time, in milliseconds.
pub const MAX_CLOCK_SKEW_MS: u64 = 5 * 60 * 1000;
/// A step back of up to this many milliseconds is waited out, because a new challenge makes every caller reconnect.
const TOLERATED_STEP_MS: u64 = 1000;
/// Capacity of each of the two generations of remembered requests. An entry takes about 16 bytes.
const GENERATION_CAPACITY: usize = 512 << 10;

/// A public random value of a receiver. It binds a signature to the one record of requests that can detect its replay.
pub type AuthChallenge = [u8; 16];

/// The decision about a request with a valid signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayVerdict {
    New,
    /// The request was accepted before, or is no newer than a forgotten one.
    Replayed,
    OtherChallenge,
    /// The clock was set back, and this call has replaced the challenge.
    ChallengeReplaced,
}

/// A receiver's challenge, and the requests that it has accepted under it.
pub(super) struct ReplayGuard {
    challenge: AuthChallenge,
    generation_capacity: usize,
    young: RequestGeneration,
    old: RequestGeneration,
    /// Requests signed up to this time may have been forgotten.
    floor_ms: UnixMillis,
    /// The highest reading of the receiver's clock.
    latest_clock_ms: UnixMillis,
}

/// Requests that are forgotten together.
#[derive(Default)]
struct RequestGeneration {
    signature_prefixes: HashSet<u64>,
    newest_ms: UnixMillis,
}

impl ReplayGuard {
    pub(super) fn new(challenge: AuthChallenge) -> Self {
        Self {
            challenge,
            generation_capacity: GENERATION_CAPACITY,
            young: RequestGeneration::default(),
            old: RequestGeneration::default(),
            floor_ms: 0,
            latest_clock_ms: 0,
        }
    }

    pub(super) fn challenge(&self) -> AuthChallenge {
        self.challenge
    }

    /// Decides whether a request is new, and remembers it if so. The caller has checked `signed_ms` against
    /// [`MAX_CLOCK_SKEW_MS`].
    pub(super) fn admit(
        &mut self,
        challenge: AuthChallenge,
        signature_prefix: u64,
        signed_ms: UnixMillis,
        now: UnixMillis,
    ) -> ReplayVerdict {
        self.latest_clock_ms = self.latest_clock_ms.max(now);
        self.forget_old_generation_if_due(now);
        if self.needs_new_challenge(now) {
            *self = Self { generation_capacity: self.generation_capacity, ..Self::new(rand::random()) };
            return ReplayVerdict::ChallengeReplaced;
        }
        if challenge != self.challenge {
            return ReplayVerdict::OtherChallenge;
        }
        if signed_ms <= self.floor_ms
            || self.old.signature_prefixes.contains(&signature_prefix)
            || !self.young.signature_prefixes.insert(signature_prefix)
        {
            return ReplayVerdict::Replayed;
        }
        self.young.newest_ms = self.young.newest_ms.max(signed_ms);
        ReplayVerdict::New
    }

    fn forget_old_generation_if_due(&mut self, now: UnixMillis) {
        // Twice the skew, so that a small step back does not reach the floor.
        let has_expired = now.saturating_sub(self.old.newest_ms) > 2 * MAX_CLOCK_SKEW_MS;
        if has_expired || self.young.signature_prefixes.len() >= self.generation_capacity {
            // One caller whose clock is ahead must not lock out the others.
            self.floor_ms = self.floor_ms.max(self.old.newest_ms.min(self.latest_clock_ms));
            self.old = std::mem::take(&mut self.young);
        }
    }

    /// Whether the clock has gone back so far that the floor rejects new requests, or will once it has risen.
    fn needs_new_challenge(&self, now: UnixMillis) -> bool {
        let is_near_floor = now.saturating_sub(self.floor_ms) <= MAX_CLOCK_SKEW_MS;
        self.latest_clock_ms - now > if is_near_floor { TOLERATED_STEP_MS } else { MAX_CLOCK_SKEW_MS }
    }
}

#[cfg(test)]
#[path = "replay_test.rs"]
mod tests;
