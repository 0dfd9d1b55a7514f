//! Leases: while a leader may answer reads without a round, and a gateway without the leader. [`Ledger`] decides, from
//! the times that it is given; [`Leases`] reads the clocks and waits. Nothing is persisted, and nobody is called back.
//!
//! **What is assumed.** No monotonic clock runs more than [`MAX_DRIFT`] times as fast as the time of a holder, which is
//! the faster of its two clocks ([`Moment`]). A process may pause anywhere: a lease counts from before it was asked for,
//! and is checked after the read has arrived. No lease survives a machine on which both clocks stop and then go on from
//! where they were, nor a monotonic clock that leaps ahead.
//!
//! **The leader lease** (Raft dissertation, 6.4.1) begins before a ReadIndex round is sent, and is used for
//! `LEADER_LEASE / MAX_DRIFT`. Take the first later leader to be elected. As for ReadIndex itself, one of its voters had
//! confirmed that round. That voter did not vote while the lease was in use:
//!
//! 1. A follower refuses votes for `election_max_ms` after an append, and does not stand for longer. `Replicas::new` refuses
//!    election timeouts below [`LEADER_LEASE`], so nodes may differ in them. We never trigger an election.
//! 2. openraft forgets that promise at a restart. So a restarted voter saves no vote for another candidate for a full lease
//!    ([`Leases::before_vote`]); no vote counts before it is saved. It stands after `election_min_ms` at the earliest.
//! 3. The leader is part of its own majority, and openraft lets it adopt any higher vote that it sees in a reply. So it
//!    *surrenders* before it saves a vote: it ends its lease, voids the round under way, and waits for key leases to end.
//! 4. A transfer of leadership releases followers from their promise. The leader surrenders before that message leaves
//!    (`network`), and openraft begins no round for it afterwards. A late candidate of an earlier transfer loses by its
//!    log, for there is no lease before an entry of the leader's own term is committed.
//! 5. A sole voter elects itself at once. So the leader surrenders before a membership enters its log, and takes no lease
//!    under one that is joint or lacks it (`read`). A sole voter that restarts can only have left key leases of its own:
//!    writes and changes of membership wait for those.
//! 6. `cairn recover` waits for a full lease before it makes a sole voter.
//!
//! **A key lease** lets a gateway repeat an answer about one key. It is no longer than what is left of the leader lease,
//! so no other leader commits while it lasts. This leader does not change the answer either. A command is registered under
//! its [`Scope`]s from before it is proposed until it is applied or the lead is lost, whether or not its sender still waits.
//! If it was registered before the request for a lease, there is no grant, or it is applied and the answer, which is read
//! after the grant, shows it. If later, it waits until `MAX_DRIFT` times the lease have passed since the grant.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::meta::{Command, Scope};
use crate::types::{BucketId, KEY_LEASE, LEADER_LEASE, MAX_DRIFT, Moment};

/// After a write a scope that was leased gets no lease for so long: who writes often waits only once.
const QUIET: Duration = Duration::from_secs(2);

/// No new scope is leased while a group tracks so many.
const MAX_SCOPES: usize = 16_384;

/// The beginning of a round.
#[derive(Clone, Copy)]
pub(super) struct Round {
    began: Moment,
    surrenders: u64,
}

#[derive(Default)]
struct Tracked {
    /// Commands that are registered.
    writers: usize,
    /// By then its leases have ended at every gateway.
    leased_until: Option<Instant>,
    written: Option<Instant>,
}

/// What one replica holds and has promised. Methods that return an `Instant` say until when the caller must wait.
#[derive(Default)]
struct Ledger {
    restarted: Option<Instant>,
    /// When the last confirmed round began.
    confirmed: Option<Moment>,
    is_renewing: bool,
    surrenders: u64,
    /// By the hash of the scope: a collision only makes somebody wait.
    scopes: HashMap<u64, Tracked>,
    /// The latest of all scopes.
    leased_until: Option<Instant>,
    swept: Option<Instant>,
}

fn is_recent(then: Option<Instant>, now: Instant) -> bool {
    then.is_some_and(|then| now < then + QUIET)
}

impl Ledger {
    fn begin_round(&self, now: Moment) -> Round {
        Round { began: now, surrenders: self.surrenders }
    }

    fn confirm(&mut self, round: Round) {
        if round.surrenders == self.surrenders {
            (self.confirmed, self.is_renewing) = (Some(round.began), false);
        }
    }

    /// What is left of the leader lease.
    fn left(&self, now: Moment) -> Option<Duration> {
        (LEADER_LEASE / MAX_DRIFT).checked_sub(now.since(self.confirmed?)).filter(|left| !left.is_zero())
    }

    fn surrender(&mut self) -> Option<Instant> {
        self.confirmed = None;
        self.surrenders += 1;
        self.leased_until
    }

    fn vote(&mut self, elects_another: bool) -> Option<Instant> {
        self.surrender().max(self.restarted.filter(|_| elects_another).map(|at| at + LEADER_LEASE))
    }

    /// When the key leases of the run before this one have ended.
    fn inherited(&self) -> Option<Instant> {
        self.restarted.map(|at| at + KEY_LEASE * MAX_DRIFT)
    }

    fn grant(&mut self, scopes: [u64; 2], now: Moment) -> Option<Duration> {
        let (lease, now) = (self.left(now)?.min(KEY_LEASE), now.monotonic);
        let is_written = |scope: &Tracked| scope.writers > 0 || is_recent(scope.written, now);
        if !is_recent(self.swept, now) {
            self.scopes.retain(|_, scope| is_written(scope) || is_recent(scope.leased_until, now));
            self.swept = Some(now);
        }
        let is_full = self.scopes.len() >= MAX_SCOPES;
        if scopes.iter().any(|scope| self.scopes.get(scope).map_or(is_full, is_written)) {
            return None;
        }
        let until = Some(now + lease * MAX_DRIFT);
        for scope in scopes {
            let scope = self.scopes.entry(scope).or_default();
            scope.leased_until = scope.leased_until.max(until);
        }
        self.leased_until = self.leased_until.max(until);
        Some(lease)
    }

    fn begin_write(&mut self, scopes: &[u64]) -> Option<Instant> {
        let mut until = self.inherited().filter(|_| !scopes.is_empty());
        for scope in scopes {
            let scope = self.scopes.entry(*scope).or_default();
            scope.writers += 1;
            until = until.max(scope.leased_until);
        }
        until
    }

    fn end_write(&mut self, scopes: &[u64], now: Instant) {
        for scope in scopes {
            let Entry::Occupied(mut entry) = self.scopes.entry(*scope) else { continue };
            let scope = entry.get_mut();
            (scope.writers, scope.written) = (scope.writers - 1, Some(now));
            if scope.writers == 0 && scope.leased_until.is_none() {
                entry.remove();
            }
        }
    }
}

/// The leases of one replica.
#[derive(Default)]
pub(super) struct Leases {
    ledger: Mutex<Ledger>,
    hasher: RandomState,
}

/// A registered command: its scopes get no lease until this is dropped.
pub(super) struct Writing {
    leases: Arc<Leases>,
    scopes: Vec<u64>,
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.leases.ledger.lock().end_write(&self.scopes, Instant::now());
    }
}

/// Whether there was anything to wait for.
async fn wait(until: Option<Instant>) -> bool {
    let Some(until) = until.filter(|until| *until > Instant::now()) else { return false };
    tokio::time::sleep_until(until.into()).await;
    true
}

impl Leases {
    /// The replica has run before, and does not know what it promised then.
    pub(super) fn note_restart(&self) {
        self.ledger.lock().restarted = Some(Instant::now());
    }

    pub(super) fn begin_round(&self) -> Round {
        self.ledger.lock().begin_round(Moment::now())
    }

    /// A majority has confirmed the leader since the round began.
    pub(super) fn confirm(&self, round: Round) {
        self.ledger.lock().confirm(round);
    }

    /// Whether the leader lease holds. Calls `renew` the first time that half of it is found used.
    pub(super) fn holds(&self, renew: impl FnOnce()) -> bool {
        let mut ledger = self.ledger.lock();
        let Some(left) = ledger.left(Moment::now()) else { return false };
        if left < LEADER_LEASE / MAX_DRIFT / 2 && !std::mem::replace(&mut ledger.is_renewing, true) {
            renew();
        }
        true
    }

    /// Ends the leader lease, and waits until all key leases have ended.
    pub(super) async fn surrender(&self) {
        let until = {
            let mut ledger = self.ledger.lock();
            ledger.surrender().max(ledger.inherited())
        };
        wait(until).await;
    }

    /// Surrenders, and waits until a new vote breaks no promise.
    pub(super) async fn before_vote(&self, elects_another: bool) {
        let until = self.ledger.lock().vote(elects_another);
        wait(until).await;
    }

    /// A lease on an answer about the key that is read after this call.
    pub(super) fn grant(&self, bucket: BucketId, key: &str) -> Option<Duration> {
        let scopes = [Scope::Bucket(bucket), Scope::Key(bucket, key)].map(|scope| self.hasher.hash_one(scope));
        self.ledger.lock().grant(scopes, Moment::now())
    }

    /// Registers a command, and waits until no gateway uses an answer that it may change.
    pub(super) async fn before_write(self: &Arc<Self>, command: &Command) -> Writing {
        let scopes: Vec<_> = command.scopes().into_iter().map(|scope| self.hasher.hash_one(scope)).collect();
        let until = self.ledger.lock().begin_write(&scopes);
        let writing = Writing { leases: self.clone(), scopes };
        if wait(until).await {
            metrics::counter!("cairn_raft_lease_waits_total").increment(1);
        }
        writing
    }
}

#[cfg(test)]
#[path = "lease_test.rs"]
mod tests;
