//! Seeded simulation of a leader's leases and a gateway's cache, with drifting or stopped clocks and message delays.

use cairn_storage_api::client::cache::{ReadCacheGenerations, ReadCacheLookup};
use cairn_storage_api::meta::QueryResponse;
use cairn_storage_testing::fixtures::object_query;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

const MS: Duration = Duration::from_millis(1);
const KEYS: usize = 3;
/// The scope of the bucket; that of a key is its number.
const BUCKET: u64 = KEYS as u64;

struct DriftingClock {
    now: DualClockInstant,
    /// How far the monotonic and the wall clock go in a millisecond.
    rates: [Duration; 2],
}

impl DriftingClock {
    /// One of the two may stand still.
    fn drift(&mut self, random: &mut StdRng, drift: u32) {
        let rate = if random.random() { MS } else { MS * drift };
        self.rates =
            [[rate, rate], [rate, rate], [rate, Duration::ZERO], [Duration::ZERO, rate]][random.random_range(0..4)];
    }

    fn tick(&mut self, random: &mut StdRng, drift: u32) {
        // Only the rate changes: clocks that stop in turns are equivalent to both stopping.
        if random.random_ratio(1, 500) {
            let rate = if random.random() { MS } else { MS * drift };
            self.rates = self.rates.map(|old| if old.is_zero() { old } else { rate });
        }
        self.now =
            DualClockInstant { monotonic: self.now.monotonic + self.rates[0], wall: self.now.wall + self.rates[1] };
    }
}

enum LeaseEvent {
    Heartbeat(ReadRoundStart),
    Confirmation(ReadRoundStart),
    Query(usize, DualClockInstant),
    Reply(usize, u64, DualClockInstant, Duration),
    Apply(u64, Option<Instant>),
    /// The leader's own vote for another, or its transfer.
    Abdication(Option<Instant>),
}

/// Simulates one term. Returns how many reads the leader lease and the cache served, or which served a stale one.
fn simulate_term(seed: u64, drift: u32) -> Result<[u32; 2], &'static str> {
    let mut random = StdRng::seed_from_u64(seed);
    let start = DualClockInstant::now();
    let mut clocks = [(); 3].map(|()| DriftingClock { now: start, rates: [MS; 2] });
    clocks.iter_mut().for_each(|clock| clock.drift(&mut random, drift));
    let mut ledger = LeaseLedger::default();
    let mut cache = ReadCacheGenerations::new(1 << 20, start);
    let mut values = [0; KEYS];
    let mut served = [0; 2];
    let mut events = Vec::new();
    let mut promised = start.monotonic + LEADER_LEASE;
    let mut is_deposed = false;
    let mut abdicates = false;
    let end = random.random_range(200..1000);
    let longest_delay = [2, 20, 200][random.random_range(0..3)];
    for ms in 0..end + 500 {
        clocks.iter_mut().for_each(|clock| clock.tick(&mut random, drift));
        let [leader, follower, gateway] = [0, 1, 2].map(|holder| clocks[holder].now);
        let mut sent = Vec::new();
        if ms == end {
            match random.random_range(0..3) {
                0 => sent.push(LeaseEvent::Abdication(ledger.relinquish_for_vote(true))),
                // The leader restarts, and votes for another.
                1 => {
                    let surrenders = ledger.surrenders + 1;
                    ledger = LeaseLedger { stopped_by: Some(leader.monotonic), surrenders, ..LeaseLedger::default() };
                    events.retain(|(_, event)| !matches!(event, LeaseEvent::Apply(..)));
                    sent.push(LeaseEvent::Abdication(ledger.relinquish_for_vote(true)));
                }
                _ => {}
            }
            abdicates = !sent.is_empty();
        }
        if ms < end && random.random_ratio(1, 30) {
            sent.push(LeaseEvent::Heartbeat(ledger.capture_round_start(leader)));
        }
        if !abdicates && random.random_ratio(1, 400) {
            let scope = random.random_range(0..=BUCKET);
            sent.push(LeaseEvent::Apply(scope, ledger.begin_write(&[scope])));
        }
        is_deposed |= follower.monotonic >= promised;
        let is_due = |(at, event): &mut (u32, LeaseEvent)| {
            *at <= ms
                && !matches!(event, LeaseEvent::Apply(_, until) | LeaseEvent::Abdication(until) if *until > Some(leader.monotonic))
        };
        for (_, event) in events.extract_if(.., is_due) {
            match event {
                LeaseEvent::Heartbeat(_) if is_deposed => {}
                LeaseEvent::Heartbeat(round) => {
                    promised = follower.monotonic + LEADER_LEASE;
                    sent.push(LeaseEvent::Confirmation(round));
                }
                LeaseEvent::Confirmation(round) => ledger.renew_lease_from_round(round),
                LeaseEvent::Query(number, asked) => {
                    let lease = ledger.grant_key_lease([BUCKET, number as u64], leader);
                    sent.extend(lease.map(|lease| LeaseEvent::Reply(number, values[number], asked, lease)));
                }
                LeaseEvent::Reply(number, value, asked, lease) => {
                    cache.insert_if_fits(&object_query(number), object_result(value), asked, lease)
                }
                LeaseEvent::Apply(scope, _) => {
                    (0..KEYS).filter(|at| [BUCKET, *at as u64].contains(&scope)).for_each(|at| values[at] += 1);
                    ledger.end_write(&[scope], leader.monotonic);
                }
                LeaseEvent::Abdication(_) => is_deposed = true,
            }
        }
        // The next leader overwrites everything at once.
        match ledger.leader_lease_remaining(leader) {
            Some(_) if is_deposed => return Err("leader"),
            left => served[0] += u32::from(left.is_some()),
        }
        let number = random.random_range(0..KEYS);
        match cache.lookup_and_count_miss(&object_query(number), gateway) {
            ReadCacheLookup::Hit(hit) if is_deposed || *hit != object_result(values[number]) => return Err("cache"),
            ReadCacheLookup::Hit(_) => served[1] += 1,
            ReadCacheLookup::Hot => sent.push(LeaseEvent::Query(number, gateway)),
            ReadCacheLookup::Cold => {}
        }
        events.extend(sent.into_iter().map(|event| (ms + random.random_range(0..longest_delay), event)));
    }
    Ok(served)
}

fn object_result(value: u64) -> QueryResponse {
    QueryResponse::Object { settings: Some(value), object: None, marker: None }
}

#[test]
fn no_read_is_stale_while_clocks_drift_within_the_bound() {
    let run = |seed| {
        simulate_term(seed, MAX_CLOCK_DRIFT)
            .unwrap_or_else(|holder| panic!("seed {seed}: a stale read at the {holder}"))
    };
    let terms = cairn_storage_testing::default_or_full(250, 1000);
    let served = (0..terms).map(run).fold([0; 2], |sum, served| [sum[0] + served[0], sum[1] + served[1]]);
    assert!(served.iter().all(|reads| u64::from(*reads) > 100 * terms), "{served:?}");
}

#[test]
fn past_the_bound_the_model_finds_stale_reads_of_both_kinds() {
    for holder in ["leader", "cache"] {
        assert!((0..1000).any(|seed| simulate_term(seed, MAX_CLOCK_DRIFT + 1) == Err(holder)), "{holder}");
    }
}

fn try_grant(ledger: &mut LeaseLedger, scope: u64, now: DualClockInstant) -> bool {
    ledger.renew_lease_from_round(ledger.capture_round_start(now));
    ledger.grant_key_lease([u64::MAX, scope], now).is_some()
}

#[test]
fn a_write_waits_only_for_its_own_scopes_and_blocks_new_leases_for_a_while() {
    let mut ledger = LeaseLedger::default();
    let now = DualClockInstant::now();
    assert!(try_grant(&mut ledger, 1, now));
    assert_eq!(ledger.begin_write(&[2, 2]), None);
    ledger.end_write(&[2, 2], now.monotonic);
    assert!(!ledger.scopes.contains_key(&2));
    assert_eq!(ledger.begin_write(&[1]), Some(now.monotonic + 2 * KEY_LEASE_DURATION));
    let now = now.advanced_by(10 * WRITE_COOLDOWN);
    assert!(!try_grant(&mut ledger, 1, now) && try_grant(&mut ledger, 2, now));
    ledger.end_write(&[1], now.monotonic);
    assert!(!try_grant(&mut ledger, 1, now.advanced_by(WRITE_COOLDOWN / 2)));
    assert!(try_grant(&mut ledger, 1, now.advanced_by(WRITE_COOLDOWN)));
}

#[test]
fn leased_scopes_are_bounded_and_forgotten() {
    let mut ledger = LeaseLedger::default();
    let now = DualClockInstant::now();
    assert_eq!((0..20_000).filter(|scope| try_grant(&mut ledger, *scope, now)).count(), MAX_SCOPES - 1);
    assert!(try_grant(&mut ledger, 20_000, now.advanced_by(2 * WRITE_COOLDOWN)));
    assert_eq!(ledger.scopes.len(), 2);
}

#[test]
fn a_sole_voter_is_elected_at_once_after_a_restart_but_its_writes_wait() {
    let now = Instant::now();
    let mut ledger = LeaseLedger { stopped_by: Some(now), ..LeaseLedger::default() };
    assert_eq!((ledger.relinquish_for_vote(false), ledger.begin_write(&[])), (None, None));
    assert_eq!(ledger.begin_write(&[1]), Some(now + 2 * KEY_LEASE_DURATION));
}

#[test]
fn after_a_group_restart_writes_wait_for_the_last_member_to_stop() {
    let first = Instant::now();
    let last = Instant::now() + 50 * MS;
    let members = [first, last, first].map(|stopped_by| {
        let leases = ReadLeases::default();
        leases.record_restart(stopped_by);
        leases
    });
    ReadLeases::record_group_restart(&members.each_ref());
    for member in &members {
        assert_eq!(member.ledger.lock().begin_write(&[1]), Some(last + 2 * KEY_LEASE_DURATION));
    }
}

#[test]
fn a_wall_clock_that_is_set_back_ends_the_lease() {
    let mut ledger = LeaseLedger::default();
    let now = DualClockInstant::now();
    assert!(try_grant(&mut ledger, 1, now));
    assert_eq!(ledger.leader_lease_remaining(DualClockInstant { wall: now.wall - MS, ..now }), None);
}
