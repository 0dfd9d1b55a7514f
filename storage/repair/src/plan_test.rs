//! Model test of the grace time against a group's real state machine: however it is changed, no commit of a deleted
//! chunk is accepted, and no committed chunk is deleted.

use std::sync::Arc;

use cairn_storage_api::meta::command::{DeleteTarget, NewBody, WriteCondition};
use cairn_storage_api::meta::record::{BucketRecord, ChunkEntry};
use cairn_storage_api::meta::{Answer, Batch, Command, Envelope, Outcome, Query, Rejection};
use cairn_storage_base::types::{BucketId, ClusterSettings, Grace, GroupId, ManifestId, OperationId, Pressure, UserId};
use cairn_storage_meta::{GroupStore, column_families};
use proptest::prelude::*;
use rocksdb::{Cache, DB, Options};

use super::*;

#[path = "plan_rounds_test.rs"]
mod rounds;

const BUCKET: BucketId = BucketId(7);
const HASH: [u8; 32] = [9; 32];
const GRACES: [u64; 4] = [60_000, 300_000, 3_600_000, 24 * 3_600_000];
const MINUTE: u64 = 60_000;

#[derive(Debug, Clone)]
enum Step {
    Pass(u64),
    SetGrace(u64),
    /// The gateway puts or touches the chunk.
    Touch,
    /// The disk scan queries the group and reaches a verdict.
    Ask,
    /// Like `Ask`, but repeats the query after a barrier before a deletion.
    Look,
    /// The disk executes its verdict.
    Act,
    /// The gateway commits an object of the chunk.
    Commit,
    /// The first half of a commit, by a gateway whose clock is this many milliseconds ahead.
    Send(u64),
    Arrive,
    Delete,
    /// The group collects manifests that have been dead for this many milliseconds.
    Collect(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let pass = prop_oneof![0..2_000u64, 10_000..200_000u64, 200_000..4_000_000u64];
    prop_oneof![
        4 => pass.prop_map(Step::Pass),
        2 => prop::sample::select(&GRACES[..]).prop_map(Step::SetGrace),
        2 => Just(Step::Touch),
        4 => Just(Step::Look),
        4 => Just(Step::Act),
        2 => Just(Step::Commit),
    ]
}

/// Any grace time that a node may derive from the default settings and an arbitrary pressure state.
fn grace() -> impl Strategy<Value = Grace> {
    (prop::bool::weighted(0.8), 0..90 * MINUTE).prop_map(|(active, grace_ms)| {
        Grace::of(&ClusterSettings::default(), &Pressure { percent: Some(90), grace_ms, active })
    })
}

/// Some steps come in runs, so that chunks are dropped often, and commits race with that.
fn steps_under_pressure() -> impl Strategy<Value = Vec<Step>> {
    use Step::*;
    let pass = || (0..17 * MINUTE).prop_map(Pass);
    let send = || (0..6 * MINUTE).prop_map(Send);
    let run = prop_oneof![
        4 => prop::sample::select(vec![Touch, Look, Act, Commit, Arrive, Delete]).prop_map(|step| vec![step]),
        1 => send().prop_map(|send| vec![send]),
        2 => grace().prop_map(|grace| vec![SetGrace(grace.chunks_ms())]),
        2 => (pass(), grace()).prop_map(|(pass, grace)| vec![Delete, pass, Collect(grace.manifests_ms())]),
        6 => pass().prop_map(|pass| vec![pass, Look, Act]),
        2 => (pass(), send(), pass()).prop_map(|(slow, send, late)| worst_race(slow, send, late).into()),
    ];
    prop::collection::vec(run, 1..40).prop_map(|runs| runs.concat())
}

/// The chunk is marked right after its touch, and the disk checks again right before the commit arrives.
fn worst_race(before_sending: Step, send: Step, in_transit: Step) -> [Step; 10] {
    use Step::*;
    [Pass(17 * MINUTE), Look, Touch, Act, before_sending, send, in_transit, Look, Act, Arrive]
}

struct Model {
    store: GroupStore,
    index: u64,
    log: Vec<(u64, Batch)>,
    now: UnixMillis,
    /// The chunk's state on the disk.
    info: Option<ChunkInfo>,
    touched_ms: UnixMillis,
    found: Option<(Verdict, u64)>,
    committed: bool,
    /// The commit in flight, and when it was issued.
    sent: Option<(UnixMillis, Command)>,
    deleted_ms: UnixMillis,
    _directory: tempfile::TempDir,
}

impl Model {
    fn new(grace_ms: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let families = column_families(&Cache::new_lru_cache(1 << 20));
        let db = Arc::new(DB::open_cf_with_opts(&options, dir.path(), families).unwrap());
        let store = GroupStore::open(db, GroupId(1)).unwrap();
        let now = 1_700_000_000_000;
        let mut model = Model {
            store,
            index: 0,
            log: Vec::new(),
            now,
            info: None,
            touched_ms: now,
            found: None,
            committed: false,
            sent: None,
            deleted_ms: 0,
            _directory: dir,
        };
        let bucket = BucketRecord { created_ms: now, ..BucketRecord::new(BUCKET, "b", UserId([9; 16])) };
        model.apply(Command::CreateBucket { bucket }).unwrap();
        model.apply(Command::SetGrace { grace_ms }).unwrap();
        model.step(Step::Touch);
        model
    }

    /// The step, and then the command that each group gets every minute.
    fn step_in_time(&mut self, step: Step) {
        self.step(step);
        self.apply(Command::Nothing).unwrap();
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        self.apply_issued(self.now, command)
    }

    fn apply_issued(&mut self, issued_ms: UnixMillis, command: Command) -> Result<Outcome, Rejection> {
        self.index += 1;
        let operation = OperationId { issued_ms, random: self.index };
        let batch = Batch {
            stamped_ms: self.now,
            envelopes: vec![Envelope { operation, command, judged: Vec::new(), author: None }],
        };
        self.log.push((self.index, batch.clone()));
        let results = self.store.apply(&[(self.index, batch)], b"marker").unwrap();
        results[0][0].clone()
    }

    fn commit(&self) -> Command {
        let body = NewBody::Chunks {
            id: ManifestId(u128::from(self.index).to_be_bytes()),
            chunks: vec![ChunkEntry::new(HASH, 5)],
            disks: vec![DiskId([1; 16])],
            acknowledged: vec![1],
            homes: vec![1],
            oldest_touch_age_ms: self.now - self.touched_ms,
            round: 0,
            is_pending: false,
        };
        cairn_storage_testing::fixtures::put(BUCKET, "k", 5, body)
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Pass(ms) => self.now += ms,
            Step::SetGrace(grace_ms) => drop(self.apply(Command::SetGrace { grace_ms }).unwrap()),
            Step::Collect(grace_ms) => drop(self.apply(Command::CollectGarbage { limit: 100, grace_ms }).unwrap()),
            Step::Delete => {
                let target = DeleteTarget {
                    key: "k".to_owned(),
                    condition: WriteCondition::Always,
                    modified_ms: None,
                    size: None,
                };
                self.apply(Command::DeleteObjects { bucket: BUCKET, targets: vec![target] }).unwrap();
                if std::mem::take(&mut self.committed) {
                    self.deleted_ms = self.now;
                }
            }
            Step::Touch => {
                self.touched_ms = self.now;
                self.info = Some(ChunkInfo { len: 5, stored_ms: self.now, touched_ms: self.now, condemned_ms: None });
            }
            Step::Look => {
                self.step(Step::Ask);
                if matches!(self.found, Some((Verdict::Drop, _))) {
                    self.apply(Command::Nothing).unwrap();
                    self.step(Step::Ask);
                }
            }
            Step::Ask => {
                let asked = self.store.query(&Query::Collectable { hashes: vec![HASH] }).unwrap();
                let Answer::Collectable { referenced, grace_ms } = asked else { panic!("{asked:?}") };
                self.found =
                    self.info.as_ref().map(|info| (gc_verdict(info, referenced[0], self.now, grace_ms), grace_ms));
            }
            Step::Act => match (self.found.take(), &mut self.info) {
                (Some((Verdict::Condemn, _)), Some(info)) => info.condemned_ms = info.condemned_ms.or(Some(self.now)),
                (Some((Verdict::Touch, _)), Some(info)) => (info.touched_ms, info.condemned_ms) = (self.now, None),
                // The store rechecks the mark.
                (Some((Verdict::Drop, grace_ms)), Some(info))
                    if info.condemned_ms.is_some_and(|since| self.now - since >= grace_ms) =>
                {
                    assert!(!self.committed, "a live chunk is dropped");
                    self.info = None;
                }
                _ => {}
            },
            Step::Commit => [Step::Send(0), Step::Arrive].into_iter().for_each(|step| self.step(step)),
            Step::Send(ahead_ms) => self.sent = Some((self.now + ahead_ms, self.commit())),
            Step::Arrive => {
                if self.sent.take().is_some_and(|(issued_ms, command)| self.apply_issued(issued_ms, command).is_ok()) {
                    assert!(self.info.is_some(), "a dropped chunk is committed");
                    self.committed = true;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::scaled(64, 256)))]

    #[test]
    fn whatever_the_grace_time_is_set_to_no_live_chunk_is_dropped(steps in prop::collection::vec(step(), 1..60)) {
        let mut model = Model::new(GRACES[0]);
        for step in steps {
            model.step(step);
        }
    }

    #[test]
    fn as_pressure_comes_and_goes_commits_and_downloads_in_flight_keep_their_chunks(steps in steps_under_pressure()) {
        let mut model = Model::new(Grace::FLOOR.chunks_ms());
        for step in steps {
            model.step_in_time(step);
            if model.committed || model.now - model.deleted_ms < 18 * MINUTE {
                let referenced = model.store.query(&Query::Referenced { hashes: vec![HASH] }).unwrap();
                prop_assert!(model.info.is_some() && referenced == Answer::Referenced(vec![true]));
            }
        }
    }
}

/// Whether a commit is accepted at the maximum chunk age and the maximum clock skew of its gateway.
fn is_the_latest_commit_accepted(grace_ms: u64, transit_ms: u64) -> bool {
    let mut model = Model::new(grace_ms);
    for step in worst_race(Step::Pass(grace_ms / 2), Step::Send(6 * MINUTE - 1), Step::Pass(transit_ms)) {
        model.step_in_time(step);
    }
    model.committed
}

#[test]
fn at_the_floor_a_commit_is_too_old_before_its_chunk_is_dropped() {
    assert!(is_the_latest_commit_accepted(Grace::FLOOR.chunks_ms(), 16 * MINUTE - 1));
    assert!(!is_the_latest_commit_accepted(Grace::FLOOR.chunks_ms(), 16 * MINUTE));
}

#[test]
#[should_panic(expected = "a dropped chunk is committed")]
fn a_second_below_the_floor_the_model_finds_the_loss() {
    is_the_latest_commit_accepted(Grace::FLOOR.chunks_ms() - 1000, 16 * MINUTE - 1);
}

/// A group that was down for hours responds to the disk twice before its log gets an entry, while a commit is delayed.
fn is_committed_after_an_outage(look: Step) -> bool {
    use Step::*;
    let mut model = Model::new(Grace::FLOOR.chunks_ms());
    // In its first hour a group follows any clock at once.
    for _ in 0..61 {
        model.step_in_time(Pass(MINUTE));
    }
    for step in [Pass(180 * MINUTE), Touch, Send(0), Pass(17 * MINUTE), Look, Act, Pass(32 * MINUTE), look, Act, Arrive]
    {
        model.step(step);
    }
    model.committed
}

#[test]
fn a_commit_that_is_held_up_over_an_outage_keeps_its_chunk() {
    assert!(is_committed_after_an_outage(Step::Look));
}

#[test]
#[should_panic(expected = "a dropped chunk is committed")]
fn without_the_barrier_the_model_finds_the_loss() {
    is_committed_after_an_outage(Step::Ask);
}
