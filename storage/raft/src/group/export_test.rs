//! Tests of the steps of an export on one group.

use cairn_storage_api::client::MetaService;

use super::*;
use crate::RaftSettings;
use crate::testing::*;

/// The id of a backup, and the number of the toy operation that is its hold.
const BACKUP: u64 = 1;

async fn run_export_step(process: &RaftTestProcess, id: u64, attempt: u32, step: ExportStep) -> ExportResponse {
    let query = Query::Export(Box::new(ExportRequest { id, attempt, step }));
    loop {
        match process.replicas.query(GROUP, query.clone()).await.unwrap() {
            QueryResponse::Export(ExportResponse::Pending) => {}
            QueryResponse::Export(answer) => return answer,
            other => panic!("{other:?}"),
        }
    }
}

async fn pause_export(process: &RaftTestProcess, id: u64, attempt: u32, pause_ms: u32) -> PausePosition {
    match run_export_step(process, id, attempt, ExportStep::Pause { pause_ms }).await {
        ExportResponse::Paused(paused) => paused,
        other => panic!("{other:?}"),
    }
}

async fn fetch_frame(process: &RaftTestProcess, paused_at: PausePosition, number: u64) -> ExportResponse {
    run_export_step(process, BACKUP, 0, ExportStep::Frame { replica: paused_at.replica, disk: paused_at.disk, number })
        .await
}

/// A group of three that has applied the operations 1 to 20, which make two frames.
async fn populated_group() -> RaftTestProcess {
    let settings = RaftSettings { election_min_ms: 1_500, election_max_ms: 2_000, ..test_settings() };
    let process = RaftTestProcess::with_group(&[1, 2, 3], settings).await;
    futures::future::join_all((1..=20).map(|number| process.submit_operation(number))).await;
    process
}

async fn replace_leader(process: &RaftTestProcess, old: ReplicaId) {
    let leader = process.replicas.registry.find_replica(GROUP, old).unwrap();
    leader.transfer_leadership_if_leader(|_| true).await;
    process
        .wait_until("a new leader", |process| leader.term_if_leader().is_none() && process.leader() != Some(old.0))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_state_at_its_pause_and_outlives_its_leader() {
    let mut process = populated_group().await;
    let paused_at = pause_export(&process, BACKUP, 0, 3_000).await;
    let open_twice = async {
        process
            .wait_until("the commit", |process| {
                process.status(paused_at.replica.0).committed_index > Some(paused_at.index)
            })
            .await;
        assert_eq!(
            run_export_step(&process, 2, 0, ExportStep::Pause { pause_ms: 1 }).await,
            ExportResponse::Interrupted
        );
        for _ in 0..2 {
            assert_eq!(run_export_step(&process, BACKUP, 0, ExportStep::Open(paused_at)).await, ExportResponse::Done);
        }
    };
    tokio::join!(process.submit_operation(21), open_twice);
    replace_leader(&process, paused_at.replica).await;

    let operations = |numbers: std::ops::RangeInclusive<u64>| {
        ExportResponse::Frame(numbers.flat_map(u64::to_be_bytes).collect::<Vec<_>>().into())
    };
    assert!(matches!(fetch_frame(&process, paused_at, 1).await, ExportResponse::Failed(_)));
    for (number, expected) in [(0, operations(1..=16)), (1, operations(17..=20)), (2, ExportResponse::End)] {
        assert_eq!(fetch_frame(&process, paused_at, number).await, expected);
        assert_eq!(fetch_frame(&process, paused_at, number).await, expected, "a retry");
    }
    for number in [0, 3] {
        assert!(matches!(fetch_frame(&process, paused_at, number).await, ExportResponse::Failed(_)));
    }
    process
        .replicas
        .registry
        .find_replica(GROUP, paused_at.replica)
        .unwrap()
        .hand_off_leadership_and_stop(|_| true)
        .await;
    assert!(matches!(fetch_frame(&process, paused_at, 2).await, ExportResponse::Failed(_)));
    process.remove_disk(paused_at.replica.0).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_opened_after_a_lapsed_pause_without_a_hold_or_under_another_leader() {
    let process = populated_group().await;
    let paused_at = pause_export(&process, BACKUP, 0, 1).await;
    process.submit_operation(21).await;
    assert_eq!(run_export_step(&process, BACKUP, 0, ExportStep::Open(paused_at)).await, ExportResponse::Interrupted);
    assert!(matches!(fetch_frame(&process, paused_at, 0).await, ExportResponse::Failed(_)));

    let paused_at = pause_export(&process, 404, 0, 3_000).await;
    assert!(matches!(run_export_step(&process, 404, 0, ExportStep::Open(paused_at)).await, ExportResponse::Failed(_)));

    let paused_at = pause_export(&process, BACKUP, 1, 3_000).await;
    let earlier_term = PausePosition { term: paused_at.term.wrapping_sub(1), ..paused_at };
    assert_eq!(run_export_step(&process, BACKUP, 1, ExportStep::Open(earlier_term)).await, ExportResponse::Interrupted);

    let paused_at = pause_export(&process, BACKUP, 2, 3_000).await;
    replace_leader(&process, paused_at.replica).await;
    assert_eq!(run_export_step(&process, BACKUP, 2, ExportStep::Open(paused_at)).await, ExportResponse::Interrupted);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_export_hits_damaged_metadata_hands_over() {
    let process = populated_group().await;
    process.submit_operation(EXPORT_DAMAGING_OPERATION).await;
    let paused_at = pause_export(&process, BACKUP, 0, 3_000).await;
    assert_eq!(run_export_step(&process, BACKUP, 0, ExportStep::Open(paused_at)).await, ExportResponse::Done);
    let leader = process.replicas.registry.find_replica(GROUP, paused_at.replica).unwrap();
    assert!(
        matches!(fetch_frame(&process, paused_at, 0).await, ExportResponse::Failed(cause) if cause.contains("Corruption"))
    );
    process.wait_until("the handover", |_| leader.term_if_leader() != Some(paused_at.term)).await;
    process.replicas.shutdown().await;
}
