//! Model test of the grace time against a group's real state machine: however it is changed, no commit of a deleted
//! chunk is accepted, and no committed chunk is deleted.

use std::sync::Arc;

use cairn_storage_api::meta::command::{DeleteTarget, NewBody, WriteCondition};
use cairn_storage_api::meta::record::{BucketRecord, ChunkEntry};
use cairn_storage_api::meta::{
    Command, CommandBatch, CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection,
};
use cairn_storage_base::types::{
    BucketId, ClusterSettings, GcGrace, GroupId, ManifestId, OperationId, SpacePressure, UserId,
};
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
enum GcModelStep {
    Pass(u64),
    SetGrace(u64),
    /// The gateway puts or touches the chunk.
    Touch,
    /// The disk scan queries the group and reaches a verdict.
    QueryGroup,
    /// Like `QueryGroup`, but repeats the query after a barrier before a deletion.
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

fn any_step() -> impl Strategy<Value = GcModelStep> {
    let pass = prop_oneof![0..2_000u64, 10_000..200_000u64, 200_000..4_000_000u64];
    prop_oneof![
        4 => pass.prop_map(GcModelStep::Pass),
        2 => prop::sample::select(&GRACES[..]).prop_map(GcModelStep::SetGrace),
        2 => Just(GcModelStep::Touch),
        4 => Just(GcModelStep::Look),
        4 => Just(GcModelStep::Act),
        2 => Just(GcModelStep::Commit),
    ]
}

/// Any grace time that a node may derive from the default settings and an arbitrary pressure state.
fn any_grace() -> impl Strategy<Value = GcGrace> {
    (prop::bool::weighted(0.8), 0..90 * MINUTE).prop_map(|(active, grace_ms)| {
        GcGrace::effective(&ClusterSettings::default(), &SpacePressure { percent: Some(90), grace_ms, active })
    })
}

/// Some steps come in runs, so that chunks are dropped often, and commits race with that.
fn steps_under_pressure() -> impl Strategy<Value = Vec<GcModelStep>> {
    use GcModelStep::*;
    let pass = || (0..17 * MINUTE).prop_map(Pass);
    let send = || (0..6 * MINUTE).prop_map(Send);
    let run = prop_oneof![
        4 => prop::sample::select(vec![Touch, Look, Act, Commit, Arrive, Delete]).prop_map(|step| vec![step]),
        1 => send().prop_map(|send| vec![send]),
        2 => any_grace().prop_map(|grace| vec![SetGrace(grace.chunk_grace_ms())]),
        2 => (pass(), any_grace()).prop_map(|(pass, grace)| vec![Delete, pass, Collect(grace.manifest_grace_ms())]),
        6 => pass().prop_map(|pass| vec![pass, Look, Act]),
        2 => (pass(), send(), pass()).prop_map(|(slow, send, late)| worst_race(slow, send, late).into()),
    ];
    prop::collection::vec(run, 1..40).prop_map(|runs| runs.concat())
}

/// The chunk is marked right after its touch, and the disk checks again right before the commit arrives.
fn worst_race(before_sending: GcModelStep, send: GcModelStep, in_transit: GcModelStep) -> [GcModelStep; 10] {
    use GcModelStep::*;
    [Pass(17 * MINUTE), Look, Touch, Act, before_sending, send, in_transit, Look, Act, Arrive]
}

struct GcModel {
    store: GroupStore,
    index: u64,
    log: Vec<(u64, CommandBatch)>,
    now: UnixMillis,
    /// The chunk's state on the disk.
    info: Option<ChunkStat>,
    touched_ms: UnixMillis,
    pending_verdict: Option<(GcVerdict, u64)>,
    committed: bool,
    /// The commit in flight, and when it was issued.
    commit_in_flight: Option<(UnixMillis, Command)>,
    deleted_ms: UnixMillis,
    _directory: tempfile::TempDir,
}

impl GcModel {
    fn new(grace_ms: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let families = column_families(&Cache::new_lru_cache(1 << 20));
        let db = Arc::new(DB::open_cf_with_opts(&options, dir.path(), families).unwrap());
        let store = GroupStore::open(db, GroupId(1)).unwrap();
        let now = 1_700_000_000_000;
        let mut model = GcModel {
            store,
            index: 0,
            log: Vec::new(),
            now,
            info: None,
            touched_ms: now,
            pending_verdict: None,
            committed: false,
            commit_in_flight: None,
            deleted_ms: 0,
            _directory: dir,
        };
        let bucket = BucketRecord { created_ms: now, ..BucketRecord::new(BUCKET, "b", UserId([9; 16])) };
        model.apply(Command::CreateBucket { bucket }).unwrap();
        model.apply(Command::SetGrace { grace_ms }).unwrap();
        model.apply_step(GcModelStep::Touch);
        model
    }

    /// The step, and then the command that each group gets every minute.
    fn apply_step_and_tick(&mut self, step: GcModelStep) {
        self.apply_step(step);
        self.apply(Command::Nothing).unwrap();
    }

    fn apply(&mut self, command: Command) -> Result<CommandOutcome, Rejection> {
        self.apply_issued(self.now, command)
    }

    fn apply_issued(&mut self, issued_ms: UnixMillis, command: Command) -> Result<CommandOutcome, Rejection> {
        self.index += 1;
        let operation = OperationId { issued_ms, random: self.index };
        let batch = CommandBatch {
            stamped_ms: self.now,
            envelopes: vec![CommandEnvelope { operation, command, judged: Vec::new(), author: None }],
        };
        self.log.push((self.index, batch.clone()));
        let results = self.store.apply(&[(self.index, batch)], b"marker").unwrap();
        results[0][0].clone()
    }

    fn commit_command(&self) -> Command {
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
        cairn_storage_testing::fixtures::put_command(BUCKET, "k", 5, body)
    }

    fn apply_step(&mut self, step: GcModelStep) {
        match step {
            GcModelStep::Pass(ms) => self.now += ms,
            GcModelStep::SetGrace(grace_ms) => drop(self.apply(Command::SetGrace { grace_ms }).unwrap()),
            GcModelStep::Collect(grace_ms) => {
                drop(self.apply(Command::CollectGarbage { limit: 100, grace_ms }).unwrap())
            }
            GcModelStep::Delete => {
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
            GcModelStep::Touch => {
                self.touched_ms = self.now;
                self.info = Some(ChunkStat { len: 5, stored_ms: self.now, touched_ms: self.now, condemned_ms: None });
            }
            GcModelStep::Look => {
                self.apply_step(GcModelStep::QueryGroup);
                if matches!(self.pending_verdict, Some((GcVerdict::Sweep, _))) {
                    self.apply(Command::Nothing).unwrap();
                    self.apply_step(GcModelStep::QueryGroup);
                }
            }
            GcModelStep::QueryGroup => {
                let response = self.store.query(&Query::Collectable { hashes: vec![HASH] }).unwrap();
                let QueryResponse::Collectable { referenced, grace_ms } = response else { panic!("{response:?}") };
                self.pending_verdict =
                    self.info.as_ref().map(|info| (gc_verdict(info, referenced[0], self.now, grace_ms), grace_ms));
            }
            GcModelStep::Act => match (self.pending_verdict.take(), &mut self.info) {
                (Some((GcVerdict::Mark, _)), Some(info)) => info.condemned_ms = info.condemned_ms.or(Some(self.now)),
                (Some((GcVerdict::Touch, _)), Some(info)) => (info.touched_ms, info.condemned_ms) = (self.now, None),
                // The store rechecks the mark.
                (Some((GcVerdict::Sweep, grace_ms)), Some(info))
                    if info.condemned_ms.is_some_and(|since| self.now - since >= grace_ms) =>
                {
                    assert!(!self.committed, "a live chunk is dropped");
                    self.info = None;
                }
                _ => {}
            },
            GcModelStep::Commit => {
                [GcModelStep::Send(0), GcModelStep::Arrive].into_iter().for_each(|step| self.apply_step(step))
            }
            GcModelStep::Send(ahead_ms) => self.commit_in_flight = Some((self.now + ahead_ms, self.commit_command())),
            GcModelStep::Arrive => {
                if self
                    .commit_in_flight
                    .take()
                    .is_some_and(|(issued_ms, command)| self.apply_issued(issued_ms, command).is_ok())
                {
                    assert!(self.info.is_some(), "a dropped chunk is committed");
                    self.committed = true;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(64, 256)))]

    #[test]
    fn no_live_chunk_is_swept_under_any_grace_time(steps in prop::collection::vec(any_step(), 1..60)) {
        let mut model = GcModel::new(GRACES[0]);
        for step in steps {
            model.apply_step(step);
        }
    }

    #[test]
    fn as_pressure_comes_and_goes_commits_and_downloads_in_flight_keep_their_chunks(steps in steps_under_pressure()) {
        let mut model = GcModel::new(GcGrace::FLOOR.chunk_grace_ms());
        for step in steps {
            model.apply_step_and_tick(step);
            if model.committed || model.now - model.deleted_ms < 18 * MINUTE {
                let referenced = model.store.query(&Query::Referenced { hashes: vec![HASH] }).unwrap();
                prop_assert!(model.info.is_some() && referenced == QueryResponse::Referenced(vec![true]));
            }
        }
    }
}

/// Whether a commit is accepted at the maximum chunk age and the maximum clock skew of its gateway.
fn is_the_latest_commit_accepted(grace_ms: u64, transit_ms: u64) -> bool {
    let mut model = GcModel::new(grace_ms);
    for step in
        worst_race(GcModelStep::Pass(grace_ms / 2), GcModelStep::Send(6 * MINUTE - 1), GcModelStep::Pass(transit_ms))
    {
        model.apply_step_and_tick(step);
    }
    model.committed
}

#[test]
fn at_the_floor_a_commit_is_too_old_before_its_chunk_is_swept() {
    assert!(is_the_latest_commit_accepted(GcGrace::FLOOR.chunk_grace_ms(), 16 * MINUTE - 1));
    assert!(!is_the_latest_commit_accepted(GcGrace::FLOOR.chunk_grace_ms(), 16 * MINUTE));
}

#[test]
#[should_panic(expected = "a dropped chunk is committed")]
fn a_second_below_the_floor_the_model_finds_the_loss() {
    is_the_latest_commit_accepted(GcGrace::FLOOR.chunk_grace_ms() - 1000, 16 * MINUTE - 1);
}

/// A group that was down for hours responds to the disk twice before its log gets an entry, while a commit is delayed.
fn is_committed_after_an_outage(query_step: GcModelStep) -> bool {
    use GcModelStep::*;
    let mut model = GcModel::new(GcGrace::FLOOR.chunk_grace_ms());
    // In its first hour a group follows any clock at once.
    for _ in 0..61 {
        model.apply_step_and_tick(Pass(MINUTE));
    }
    for step in
        [Pass(180 * MINUTE), Touch, Send(0), Pass(17 * MINUTE), Look, Act, Pass(32 * MINUTE), query_step, Act, Arrive]
    {
        model.apply_step(step);
    }
    model.committed
}

#[test]
fn a_commit_that_is_held_up_over_an_outage_keeps_its_chunk() {
    assert!(is_committed_after_an_outage(GcModelStep::Look));
}

#[test]
#[should_panic(expected = "a dropped chunk is committed")]
fn without_the_barrier_the_model_finds_the_loss() {
    is_committed_after_an_outage(GcModelStep::QueryGroup);
}
