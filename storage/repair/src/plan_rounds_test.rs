//! Extends the model to early collection: whatever the clocks, the pauses and `cairn recover` do, a visible object has its
//! chunk. Each guard of the protocol is necessary.

use cairn_storage_api::meta::garbage::{
    GarbageCommand, GarbageQuery, GarbageRounds, MAX_COMMIT_AGE_ROUNDS, REMOVAL_DELAY_ROUNDS,
};
use cairn_storage_base::types::ClusterLevel;

use self::RoundsEvent::*;
use super::*;

#[derive(Debug, Clone, Copy)]
enum RoundsEvent {
    /// The gateway's steps. Its clock stands still, so it reports its chunk as just written.
    LearnRound,
    Write,
    Commit,
    Delete,
    /// The disk's steps, which do nothing out of order.
    Note,
    RequestRounds,
    CheckAgain,
    Sweep,
    RestartDisk,
    /// The leader's steps.
    NextRounds(u64),
    Collect,
    StepClock(i64),
    /// One voter's disk fills up, or gets space again, so that the voter catches up.
    FillVoter,
    FreeVoter,
    /// The full voter's state is deleted. A replacement becomes a voter only once it has caught up.
    DropVoterState,
    /// The group continues from the full voter, unless `cairn recover` refuses that.
    RecoverFromFullVoter,
    /// The group continues from a voter that lacks up to this many entries.
    Recover(u64),
}

#[derive(Clone, Copy, PartialEq)]
enum RoundsGuard {
    Fence,
    SecondCheck,
    TouchWithdraws,
    AllVoters,
    RecoveryMargin,
    RecoveryFloor,
}

/// A voter that stores no further entries.
#[derive(Clone, Copy)]
struct FullVoter {
    /// The index of its last entry, or `None` without its state.
    last: Option<u64>,
    floor: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum SweepCandidate {
    Noted,
    DueIn(u64),
    Checked,
}

struct RoundsModel {
    group: GcModel,
    removed_guard: Option<RoundsGuard>,
    /// The index up to which every voter with space has the log.
    stored_index: u64,
    full_voter: Option<FullVoter>,
    known_round: u64,
    written_round: u64,
    has_piece: bool,
    candidate: Option<SweepCandidate>,
}

impl RoundsModel {
    fn replay(removed_guard: Option<RoundsGuard>, events: &[RoundsEvent]) -> Self {
        let mut group = GcModel::new(GRACES[3]);
        group.apply(Command::SetLevel { level: ClusterLevel::V6 }).unwrap();
        let stored = group.index;
        let mut cluster = Self {
            group,
            removed_guard,
            stored_index: stored,
            full_voter: None,
            known_round: 0,
            written_round: 0,
            has_piece: true,
            candidate: None,
        };
        for event in events {
            cluster.apply_event(*event);
            assert!(cluster.has_piece || !cluster.has_object(), "an object has lost its chunk");
        }
        cluster
    }

    fn rounds(&self) -> GarbageRounds {
        let response = self.group.store.query(&Query::Garbage(GarbageQuery::State { manifests: Vec::new() }));
        let Ok(QueryResponse::Garbage(state)) = response else { panic!("{response:?}") };
        state.rounds
    }

    fn has_object(&self) -> bool {
        matches!(self.group.store.query(&Query::Statistics).unwrap(), QueryResponse::Statistics(all) if all.objects > 0)
    }

    fn is_referenced(&self) -> bool {
        self.group.store.query(&Query::Referenced { hashes: vec![HASH] }).unwrap()
            == QueryResponse::Referenced(vec![true])
    }

    fn submit(&mut self, command: GarbageCommand) {
        self.group.apply(Command::Garbage(command)).unwrap();
    }

    fn apply_event(&mut self, event: RoundsEvent) {
        let current = self.rounds().current;
        let removed_guard = self.removed_guard;
        let has_guard = |guard| removed_guard != Some(guard);
        match (event, self.candidate) {
            (LearnRound, _) => self.known_round = current,
            (Write, _) => {
                (self.has_piece, self.written_round) = (true, self.known_round);
                self.candidate.take_if(|_| has_guard(RoundsGuard::TouchWithdraws));
            }
            (Commit, _) => {
                self.group.touched_ms = self.group.now;
                let mut command = self.group.commit_command();
                if let [NewBody::Chunks { round, .. }] = &mut command.bodies_mut()[..] {
                    *round = if has_guard(RoundsGuard::Fence) { self.written_round } else { current };
                }
                assert!(matches!(self.group.apply(command), Ok(_) | Err(Rejection::TouchTooOld)));
            }
            (Delete, _) => self.group.apply_step(GcModelStep::Delete),
            (Note, None) if self.has_piece && !self.is_referenced() => self.candidate = Some(SweepCandidate::Noted),
            (RequestRounds, Some(SweepCandidate::Noted)) => {
                self.submit(GarbageCommand::RequestRounds);
                self.candidate = Some(SweepCandidate::DueIn(
                    current + REMOVAL_DELAY_ROUNDS - u64::from(!has_guard(RoundsGuard::RecoveryMargin)),
                ));
            }
            (CheckAgain, Some(SweepCandidate::DueIn(round))) if current >= round => {
                self.candidate =
                    (!self.is_referenced() || !has_guard(RoundsGuard::SecondCheck)).then_some(SweepCandidate::Checked);
            }
            (Sweep, Some(SweepCandidate::Checked)) => (self.has_piece, self.candidate) = (false, None),
            (Note | RequestRounds | CheckAgain | Sweep, _) => {}
            (RestartDisk, _) => self.candidate = None,
            (NextRounds(count), _) => {
                for current in current..current + count {
                    if has_guard(RoundsGuard::AllVoters) {
                        self.stored_index = self.stored_index.max(self.rounds().log_index);
                    }
                    let round_index = self.rounds().log_index;
                    if let Some(voter) = self.full_voter.as_mut().filter(|_| has_guard(RoundsGuard::RecoveryFloor)) {
                        voter.floor = voter.floor.max(round_index);
                    }
                    self.submit(GarbageCommand::NextRound { current });
                }
            }
            (Collect, _) => self.submit(GarbageCommand::Collect { before_ms: u64::MAX, limit: 100 }),
            (StepClock(minutes), _) => self.group.now = self.group.now.saturating_add_signed(minutes * 60_000),
            (FillVoter, _) => _ = self.full_voter.get_or_insert(FullVoter { last: Some(self.stored_index), floor: 0 }),
            (FreeVoter, _) => self.full_voter = None,
            (DropVoterState, _) => self.full_voter.iter_mut().for_each(|voter| voter.last = None),
            (RecoverFromFullVoter, _) => {
                if let Some(last) = self.full_voter.and_then(|voter| voter.last.filter(|last| *last >= voter.floor)) {
                    self.continue_from(last);
                }
            }
            (Recover(lost), _) => self.continue_from(self.group.index.saturating_sub(lost).max(self.stored_index)),
        }
    }

    /// Makes a voter whose log ends at `index` the only one.
    fn continue_from(&mut self, index: u64) {
        self.full_voter = None;
        self.stored_index = self.stored_index.min(index);
        self.group.index = index;
        self.group.log.truncate(index as usize);
        self.group.store.wipe().unwrap();
        self.group.store.apply(&self.group.log, b"marker").unwrap();
    }
}

const WAIT: RoundsEvent = NextRounds(REMOVAL_DELAY_ROUNDS);

/// For each guard, a history that loses the chunk without it.
const RACES: [(RoundsGuard, &[RoundsEvent]); 6] = [
    (RoundsGuard::Fence, &[LearnRound, Write, Note, RequestRounds, WAIT, CheckAgain, Sweep, Commit]),
    (RoundsGuard::SecondCheck, &[LearnRound, Write, Note, RequestRounds, Commit, WAIT, CheckAgain, Sweep]),
    (RoundsGuard::TouchWithdraws, &[Note, RequestRounds, WAIT, CheckAgain, LearnRound, Write, Sweep, Commit]),
    (
        RoundsGuard::AllVoters,
        &[Commit, Delete, WAIT, Collect, Note, RequestRounds, WAIT, CheckAgain, Sweep, Recover(13)],
    ),
    (
        RoundsGuard::RecoveryFloor,
        &[
            Commit,
            NextRounds(2),
            FillVoter,
            Delete,
            WAIT,
            Collect,
            Note,
            RequestRounds,
            WAIT,
            CheckAgain,
            Sweep,
            RecoverFromFullVoter,
        ],
    ),
    (
        RoundsGuard::RecoveryMargin,
        &[
            NextRounds(1),
            LearnRound,
            Write,
            Recover(1),
            Note,
            RequestRounds,
            NextRounds(REMOVAL_DELAY_ROUNDS - 1),
            CheckAgain,
            Sweep,
            Recover(1),
            Commit,
        ],
    ),
];

#[test]
fn removing_any_guard_loses_a_chunk() {
    for (guard, events) in RACES {
        RoundsModel::replay(None, events);
        let panic = std::panic::catch_unwind(|| drop(RoundsModel::replay(Some(guard), events))).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"an object has lost its chunk"), "{events:?}");
    }
}

#[test]
fn while_the_clocks_stand_still_commits_succeed_and_deleted_chunks_are_swept() {
    let upload = [WAIT, LearnRound, Write, NextRounds(MAX_COMMIT_AGE_ROUNDS), Commit];
    assert!(RoundsModel::replay(None, &upload).has_object());
    let removal = [Delete, WAIT, Collect, Note, RequestRounds, WAIT, CheckAgain, Sweep];
    assert!(!RoundsModel::replay(None, &[&upload[..], &removal].concat()).has_piece);
}

#[test]
fn deleted_chunks_are_swept_beside_a_full_voter_which_stays_usable_until_then() {
    let deletion = [Commit, NextRounds(2), FillVoter, Delete];
    let sweep = [WAIT, Collect, Note, RequestRounds, WAIT, CheckAgain, Sweep];
    assert!(!RoundsModel::replay(None, &[&deletion[..], &sweep].concat()).has_piece);
    assert!(RoundsModel::replay(None, &[&deletion[..], &[RecoverFromFullVoter]].concat()).has_object());
}

/// The races with other events in between, so that sweeps are frequent.
fn histories() -> impl Strategy<Value = Vec<RoundsEvent>> {
    let event = prop_oneof![
        8 => prop::sample::select(vec![LearnRound, Write, Commit, Delete, Note, RequestRounds, CheckAgain, Sweep, RestartDisk, Collect]),
        3 => (1..=REMOVAL_DELAY_ROUNDS).prop_map(NextRounds),
        1 => prop::sample::select(vec![-600, -7, 3, 1500]).prop_map(StepClock),
        1 => (1..20u64).prop_map(Recover),
        3 => prop::sample::select(vec![FillVoter, FillVoter, FreeVoter, DropVoterState, RecoverFromFullVoter]),
    ];
    let race = (0..RACES.len(), prop::collection::vec((0..16usize, event), 0..8)).prop_map(|(race, others)| {
        let mut events = [RACES[race].1, &[Delete, WAIT, Collect]].concat();
        others.into_iter().for_each(|(at, event)| events.insert(at.min(events.len()), event));
        events
    });
    prop::collection::vec(race, 1..6).prop_map(|races| races.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(32, 1024)))]

    #[test]
    fn no_history_of_early_collection_loses_a_chunk(events in histories()) {
        RoundsModel::replay(None, &events);
    }
}
