//! Tests of the steps of an export on one group.

use cairn_storage_api::client::MetaService;

use super::*;
use crate::Settings;
use crate::testing::*;

/// The id of a backup, and the number of the toy operation that is its hold.
const BACKUP: u64 = 1;

async fn step(process: &Process, id: u64, attempt: u32, step: ExportStep) -> ExportAnswer {
    let query = Query::Export(Box::new(ExportRequest { id, attempt, step }));
    loop {
        match process.replicas.query(GROUP, query.clone()).await.unwrap() {
            Answer::Export(ExportAnswer::Pending) => {}
            Answer::Export(answer) => return answer,
            other => panic!("{other:?}"),
        }
    }
}

async fn paused(process: &Process, id: u64, attempt: u32, pause_ms: u32) -> PausedAt {
    match step(process, id, attempt, ExportStep::Pause { pause_ms }).await {
        ExportAnswer::Paused(paused) => paused,
        other => panic!("{other:?}"),
    }
}

async fn frame(process: &Process, at: PausedAt, number: u64) -> ExportAnswer {
    step(process, BACKUP, 0, ExportStep::Frame { replica: at.replica, disk: at.disk, number }).await
}

/// A group of three that has applied the operations 1 to 20, which make two frames.
async fn group() -> Process {
    let settings = Settings { election_min_ms: 1_500, election_max_ms: 2_000, ..settings() };
    let process = Process::formed(&[1, 2, 3], settings).await;
    futures::future::join_all((1..=20).map(|number| process.put(number))).await;
    process
}

async fn replace_leader(process: &Process, old: ReplicaId) {
    let leader = process.replicas.inner.find(GROUP, old).unwrap();
    leader.hand_over(|_| true).await;
    process.until("a new leader", |process| leader.leads().is_none() && process.leader() != Some(old.0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_state_at_its_pause_and_outlives_its_leader() {
    let mut process = group().await;
    let at = paused(&process, BACKUP, 0, 3_000).await;
    let open_twice = async {
        process.until("the commit", |process| process.status(at.replica.0).committed_index > Some(at.index)).await;
        assert_eq!(step(&process, 2, 0, ExportStep::Pause { pause_ms: 1 }).await, ExportAnswer::Interrupted);
        for _ in 0..2 {
            assert_eq!(step(&process, BACKUP, 0, ExportStep::Open(at)).await, ExportAnswer::Done);
        }
    };
    tokio::join!(process.put(21), open_twice);
    replace_leader(&process, at.replica).await;

    let operations = |numbers: std::ops::RangeInclusive<u64>| {
        ExportAnswer::Frame(numbers.flat_map(u64::to_be_bytes).collect::<Vec<_>>().into())
    };
    assert!(matches!(frame(&process, at, 1).await, ExportAnswer::Failed(_)));
    for (number, expected) in [(0, operations(1..=16)), (1, operations(17..=20)), (2, ExportAnswer::End)] {
        assert_eq!(frame(&process, at, number).await, expected);
        assert_eq!(frame(&process, at, number).await, expected, "a retry");
    }
    for number in [0, 3] {
        assert!(matches!(frame(&process, at, number).await, ExportAnswer::Failed(_)));
    }
    process.replicas.inner.find(GROUP, at.replica).unwrap().stop(|_| true).await;
    assert!(matches!(frame(&process, at, 2).await, ExportAnswer::Failed(_)));
    process.remove(at.replica.0).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_opened_after_a_lapsed_pause_without_a_hold_or_under_another_leader() {
    let process = group().await;
    let at = paused(&process, BACKUP, 0, 1).await;
    process.put(21).await;
    assert_eq!(step(&process, BACKUP, 0, ExportStep::Open(at)).await, ExportAnswer::Interrupted);
    assert!(matches!(frame(&process, at, 0).await, ExportAnswer::Failed(_)));

    let at = paused(&process, 404, 0, 3_000).await;
    assert!(matches!(step(&process, 404, 0, ExportStep::Open(at)).await, ExportAnswer::Failed(_)));

    let at = paused(&process, BACKUP, 1, 3_000).await;
    let earlier_term = PausedAt { term: at.term.wrapping_sub(1), ..at };
    assert_eq!(step(&process, BACKUP, 1, ExportStep::Open(earlier_term)).await, ExportAnswer::Interrupted);

    let at = paused(&process, BACKUP, 2, 3_000).await;
    replace_leader(&process, at.replica).await;
    assert_eq!(step(&process, BACKUP, 2, ExportStep::Open(at)).await, ExportAnswer::Interrupted);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_export_hits_damaged_metadata_hands_over() {
    let process = group().await;
    process.put(DAMAGES_EXPORTS).await;
    let at = paused(&process, BACKUP, 0, 3_000).await;
    assert_eq!(step(&process, BACKUP, 0, ExportStep::Open(at)).await, ExportAnswer::Done);
    let leader = process.replicas.inner.find(GROUP, at.replica).unwrap();
    assert!(matches!(frame(&process, at, 0).await, ExportAnswer::Failed(cause) if cause.contains("Corruption")));
    process.until("the handover", |_| leader.leads() != Some(at.term)).await;
    process.replicas.shutdown().await;
}
