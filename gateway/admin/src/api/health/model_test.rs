use std::sync::Arc;

use cairn_gateway_admin_types::status::{ClusterCondition, ConversionProgress};
use cairn_gateway_admin_types::usage::{SizeBound, SpaceKind};
use cairn_storage_api::cluster::report::{CommittedVoters, DiskReport, LaggingVoter};
use cairn_storage_api::cluster::space::DiskSpace;
use cairn_storage_api::meta::usage::{MeasuredBytes, SpaceUsage};
use cairn_storage_api::status::{DiskHeartbeatState, NodeHeartbeatState};
use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ChunkId, DataLayout, DiskEntry, GroupEntry, NodeId, ReplicaId};
use cairn_storage_testing::fixtures::{disk_id, erasure_coded_map};

use super::*;

const GIB: u64 = 1 << 30;

/// A healthy node with six disks at 4+2, which survives two failures.
fn healthy_observation() -> ClusterObservation {
    let mut map = erasure_coded_map();
    map.layout = DataLayout { failures: 2, redundancy: map.layout.redundancy, ..DataLayout::default() };
    map.groups =
        vec![GroupEntry::new(ROOT_GROUP, (0..5).map(|index| (ReplicaId(index.into()), disk_id(index))).collect())];
    let map = Arc::new(cairn_storage_balance::with_initial_tables(map));
    let capacity = 100 * GIB;
    let free = 50 * GIB;
    let heartbeat = |index| {
        let lives = Vec::new();
        let ended = Vec::new();
        DiskHeartbeatState {
            lives,
            ended,
            ..cairn_storage_testing::fixtures::disk_heartbeat_state(disk_id(index), capacity, free)
        }
    };
    let id = NodeId(1);
    let version = String::new();
    let disks = (0..6).map(heartbeat).collect();
    let node = NodeHeartbeatState { id, up: true, version, epoch: map.epoch, settled_per_minute: 0, disks };
    let report = |index: u8| {
        let space = DiskSpace { file_system: index.into(), capacity, free, reserve: GIB, ..DiskSpace::default() };
        DiskReport { disk: Some(disk_id(index)), space: Some(space), ..DiskReport::default() }
    };
    let condition =
        |index: u8| DiskCondition { file_system: index.into(), can_punch: true, ..DiskCondition::default() };
    ClusterObservation {
        reports: vec![NodeReport { node: id, disks: (0..6).map(report).collect(), ..NodeReport::default() }],
        statistics: HashMap::from([(ROOT_GROUP, GroupStatistics::default())]),
        disk_conditions: (0..6).map(|index| (disk_id(index), Some(condition(index)))).collect(),
        ..ClusterObservation::from_overview(ClusterOverview {
            map,
            nodes: vec![node],
            leaders: Vec::new(),
            refused: Vec::new(),
        })
    }
}

fn report_after(change: impl FnOnce(&mut ClusterObservation)) -> HealthReport {
    let mut observation = healthy_observation();
    change(&mut observation);
    observation.heartbeats = ClusterObservation::from_overview(observation.overview.clone()).heartbeats;
    model::compute_report(&observation)
}

fn problem_kinds(status: &HealthReport) -> Vec<&str> {
    status.problems.iter().map(|problem| problem.kind.as_str()).collect()
}

fn queue_repairs(observation: &mut ClusterObservation, chunks: u64) {
    observation.statistics.insert(ROOT_GROUP, GroupStatistics { queued_repairs: chunks, ..GroupStatistics::default() });
    observation.suspects.has_repairs = true;
}

fn set_free_space(observation: &mut ClusterObservation, index: usize, free: u64) {
    let report = &mut observation.reports[0].disks[index];
    report.space = report.space.map(|space| DiskSpace { free, ..space });
    report.full = report.space.is_some_and(|space| space.is_full());
}

fn stop_disks(observation: &mut ClusterObservation, disks: &[usize]) {
    disks.iter().for_each(|index| observation.overview.nodes[0].disks[*index].up = false);
}

#[test]
fn a_complete_cluster_is_healthy_and_has_the_tolerance_of_its_layout() {
    let status = report_after(|_| {});
    assert_eq!((status.health, status.condition, status.tolerance.disks), (Health::Healthy, ClusterCondition::Good, 2));
    assert_eq!((problem_kinds(&status), status.disks[0].used), (vec![], Some(50 * GIB)));
    assert_eq!(report_after(|observation| observation.statistics.clear()).health, Health::Unavailable);
    assert_eq!(report_after(|observation| observation.level = ClusterLevel::V6).health, Health::Healthy);
}

#[test]
fn the_tolerance_is_that_of_the_weakest_chunk_disk_or_voter() {
    let changes: [fn(&mut ClusterObservation); 5] = [
        |observation| {
            queue_repairs(observation, 20);
            observation.suspects.weakest = Some(FailureTolerance { disks: 1, ..FailureTolerance::default() });
        },
        |observation| {
            observation.disk_conditions.get_mut(&disk_id(5)).unwrap().as_mut().unwrap().has_unqueued_loss = true
        },
        |observation| {
            observation.reports[0].disks[5].work.is_refilling = true;
            observation.overview.nodes[0].disks[5].settled = false;
        },
        |observation| {
            observation.reports[0].lagging.push(LaggingVoter {
                group: ROOT_GROUP,
                replica: ReplicaId(1),
                entries: 9,
                seconds: 5,
            })
        },
        |observation| stop_disks(observation, &[5]),
    ];
    for change in changes {
        let status = report_after(change);
        assert_eq!((status.health, status.tolerance.disks), (Health::Degraded, 1), "{:?}", problem_kinds(&status));
    }
    assert_eq!(report_after(|observation| stop_disks(observation, &[4, 5])).condition, ClusterCondition::NoTolerance);
}

#[test]
fn a_voter_counts_only_once_its_group_has_committed_it() {
    let with_leaders = |leaders: &[(u64, u64)]| {
        let voters =
            |&(term, count)| CommittedVoters { group: ROOT_GROUP, term, replicas: (0..count).map(ReplicaId).collect() };
        let status = report_after(|observation| observation.reports[0].voters = leaders.iter().map(voters).collect());
        (status.groups[0].changing, problem_kinds(&status).contains(&"voters-moving"), status.tolerance.disks)
    };
    assert_eq!(with_leaders(&[(2, 1)]), (true, true, 0));
    assert_eq!(with_leaders(&[(2, 5)]), (false, false, 2));
    assert_eq!(with_leaders(&[(1, 1), (2, 5), (1, 1)]), (false, false, 2), "a deposed leader is ignored");
}

#[test]
fn an_unknown_tolerance_is_not_healthy() {
    let changes: [fn(&mut ClusterObservation); 5] = [
        |observation| (observation.level, observation.reports) = (ClusterLevel::V6, Vec::new()),
        |observation| observation.suspects.skipped = 1,
        |observation| observation.suspects.unexplained = 1,
        |observation| observation.reports[0].disks[0].work.incomplete = 1,
        |observation| drop(observation.disk_conditions.remove(&disk_id(0))),
    ];
    for change in changes {
        let HealthReport { health, condition, tolerance, .. } = report_after(change);
        assert_eq!((health, condition, tolerance.disks), (Health::Degraded, ClusterCondition::ToleranceUnknown, 0));
        assert!(tolerance.unknown && tolerance.text.starts_with("unknown"), "{tolerance:?}");
    }
}

#[test]
fn the_health_is_unknown_until_recovered_metadata_has_been_audited() {
    let status = report_after(|observation| observation.reports[0].is_audit_due = true);
    assert_eq!((status.health, status.condition), (Health::Degraded, ClusterCondition::ToleranceUnknown));
    assert!(status.tolerance.unknown && problem_kinds(&status) == ["audit-running"], "{status:?}");
}

#[test]
fn chunks_that_a_disk_names_as_incomplete_are_looked_up_instead_of_being_unknown() {
    let mut observation = healthy_observation();
    let chunk = ChunkId { group: GroupId(1), hash: [7; 32] };
    let work = &mut observation.reports[0].disks[0].work;
    (work.incomplete, work.incomplete_chunks) = (1, vec![chunk]);
    assert_eq!(
        (observation.unchecked_reason(), observation.reported_suspect_chunks(chunk.group)),
        (None, [chunk].into())
    );
    assert!(observation.reported_suspect_chunks(GroupId(2)).is_empty());
}

#[test]
fn unreadable_data_makes_the_cluster_unavailable_and_no_removal_is_offered() {
    let status = report_after(|observation| stop_disks(observation, &[3, 4, 5]));
    assert_eq!((status.health, status.condition), (Health::Unavailable, ClusterCondition::DataUnavailable));
    assert!(!offers_removal(&status), "{:?}", status.problems);
    assert!(offers_removal(&report_after(|observation| stop_disks(observation, &[5]))));
}

fn offers_removal(status: &HealthReport) -> bool {
    status.problems.iter().any(|problem| problem.action.contains("--force"))
}

/// Changes the state of disks, and takes the balancer's next step. No disk has reported on its new slots yet.
fn set_disk_state(observation: &mut ClusterObservation, disks: &[usize], state: DiskState) {
    let map = Arc::make_mut(&mut observation.overview.map);
    disks.iter().for_each(|index| map.disks[*index].state = state);
    if let Some(next) = cairn_storage_balance::plan_placement_step(map, &[]) {
        *map = next;
    }
}

/// Stops disks, adds an empty one for each, and gives their slots away.
fn replace_disks(observation: &mut ClusterObservation, dead: &[usize]) {
    let map = Arc::make_mut(&mut observation.overview.map);
    let heartbeat = &mut observation.overview.nodes[0].disks;
    for id in (6..).map(disk_id).take(dead.len()) {
        map.disks.push(DiskEntry { id, node: NodeId(1), weight: 1, state: DiskState::Active });
        heartbeat.push(DiskHeartbeatState { id, chunks: 0, settled: false, ..heartbeat[0].clone() });
        observation.disk_conditions.insert(id, None);
    }
    stop_disks(observation, dead);
    set_disk_state(observation, dead, DiskState::Out);
}

#[test]
fn data_stays_unavailable_when_empty_disks_take_the_slots_of_dead_ones() {
    let layouts: [fn(&mut DataLayout); 2] = [
        |layout| *layout = DataLayout { copies: erasure_coded_map().layout.copies, ..DataLayout::default() },
        |layout| {
            *layout = erasure_coded_map().layout;
            // A copy survives, so that only the shards decide.
            Arc::make_mut(layout.copies.as_mut().unwrap()).rows_mut()[0].slots[0].disk = disk_id(5);
        },
    ];
    for set_layout in layouts {
        let report_replacing = |dead: &[usize]| {
            let status = report_after(|observation| {
                set_layout(&mut Arc::make_mut(&mut observation.overview.map).layout);
                replace_disks(observation, dead);
            });
            assert!(
                status.rows_filling > 0 && !problem_kinds(&status).contains(&"data-unchecked"),
                "{:?}",
                problem_kinds(&status)
            );
            (status.health, offers_removal(&status))
        };
        assert_eq!(report_replacing(&[0, 1, 2]), (Health::Unavailable, false));
        assert_eq!(report_replacing(&[0, 1]), (Health::Degraded, true));
    }
}

#[test]
fn no_removal_is_offered_once_a_lookup_has_found_an_unreadable_chunk() {
    let status = report_after(|observation| {
        stop_disks(observation, &[4, 5]);
        observation.suspects.unreachable = 1;
    });
    assert_eq!((status.health, offers_removal(&status)), (Health::Unavailable, false));
}

#[test]
fn data_that_may_need_the_disks_that_are_down_is_unchecked_and_no_removal_is_offered() {
    let changes: [fn(&mut ClusterObservation); 3] = [
        |observation| observation.reports[0].disks[3].work.is_refilling = true,
        // A disk has returned, and may have missed writes.
        |observation| {
            Arc::make_mut(&mut observation.overview.map).layout = erasure_coded_map().layout;
            set_disk_state(observation, &[3], DiskState::Out);
            Arc::make_mut(&mut observation.overview.map).disks[3].state = DiskState::Active;
        },
        // Rendezvous hashing.
        |observation| {
            Arc::make_mut(&mut observation.overview.map).layout = DataLayout::default();
            replace_disks(observation, &[3, 4, 5]);
        },
    ];
    for change in changes {
        let status = report_after(|observation| {
            change(observation);
            stop_disks(observation, &[4, 5]);
        });
        assert!(
            problem_kinds(&status).contains(&"data-unchecked") && !offers_removal(&status),
            "{:?}",
            status.problems
        );
        assert_eq!((status.health, status.condition), (Health::Degraded, ClusterCondition::ToleranceUnknown));
    }
}

#[test]
fn work_has_its_time_left_or_the_reason_why_it_is_stuck() {
    let work_problem = |per_minute: u64, change: fn(&mut ClusterObservation)| {
        let status = report_after(|observation| {
            queue_repairs(observation, 9);
            observation.overview.nodes[0].settled_per_minute = per_minute;
            change(observation);
        });
        let work = status.problems.iter().find(|problem| problem.kind.starts_with("work-")).unwrap();
        (work.kind.clone(), status.seconds_left, work.cause.contains(&disk_id(5).to_string()))
    };
    assert_eq!(work_problem(6, |_| {}), ("work-running".to_owned(), Some(90), false));
    assert_eq!(work_problem(0, |_| {}), ("work-stalled".to_owned(), None, false));
    assert_eq!(
        work_problem(6, |observation| set_free_space(observation, 5, 3 * GIB)),
        ("work-blocked".to_owned(), None, true)
    );
    assert_eq!(work_problem(6, |observation| stop_disks(observation, &[5])), ("work-blocked".to_owned(), None, true));
}

#[test]
fn a_drain_that_would_leave_too_few_copies_waits_for_the_disks_that_are_out() {
    let drain_problem = |out: &[usize], state: DiskState| {
        let status = report_after(|observation| {
            let map = Arc::make_mut(&mut observation.overview.map);
            map.layout = DataLayout::default();
            map.disks[4..].iter_mut().for_each(|disk| disk.state = DiskState::Removed);
            map.disks[0].state = state;
            out.iter().for_each(|index| map.disks[*index].state = DiskState::Out);
            stop_disks(observation, out);
            observation.overview.nodes[0].disks[0].misplaced = 7;
        });
        status.problems.into_iter().find(|problem| problem.kind == "work-blocked")
    };
    let problem = drain_problem(&[3], DiskState::Draining).unwrap();
    assert!(problem.cause.contains(&format!("The drain waits for disks that are out: {} ", disk_id(3))), "{problem:?}");
    assert_eq!(problem.action, "Bring them back, or add a disk.");
    assert_eq!(drain_problem(&[], DiskState::Draining), None);
    assert_eq!(drain_problem(&[2, 3], DiskState::Active), None);
}

#[test]
fn only_pieces_of_another_form_are_called_a_conversion() {
    let misplaced = |converting| {
        let status = report_after(|observation| {
            observation.overview.nodes[0].disks[0].misplaced = 7;
            observation.reports[0].disks[0].work.converting = converting;
        });
        status.conversion
    };
    assert_eq!(misplaced(0), None);
    assert_eq!(misplaced(4), Some(ConversionProgress { to: "4+2".to_owned(), retiring: Vec::new(), pieces_left: 4 }));
}

#[test]
fn full_disks_are_reported_by_their_effect_on_writes() {
    let report_with_free = |disks: usize, free: u64| {
        let status =
            report_after(|observation| (0..disks).for_each(|index| set_free_space(observation, 5 - index, free)));
        (status.health, status.condition)
    };
    assert_eq!(report_with_free(1, 3 * GIB), (Health::Healthy, ClusterCondition::NearlyFull));
    assert_eq!(report_with_free(1, GIB), (Health::Degraded, ClusterCondition::NearlyFull));
    assert_eq!(report_with_free(6, GIB), (Health::Degraded, ClusterCondition::WritesFail));
}

/// Returns the status at cluster level 6 when disk 5 is full of chunks, and disks 0 to 4 vote in a group of buckets.
fn report_with_full_disk(usage: SpaceUsage, change: impl FnOnce(&mut ClusterObservation)) -> HealthReport {
    report_after(|observation| {
        let groups = &mut Arc::make_mut(&mut observation.overview.map).groups;
        groups.push(GroupEntry::new(GroupId(1), groups[0].replicas.clone()));
        observation.statistics.insert(GroupId(1), GroupStatistics::default());
        set_free_space(observation, 5, GIB);
        disk_space(observation, 5).chunk_bytes = 99 * GIB;
        (observation.level, observation.space) =
            (ClusterLevel::V6, Some(SpaceMeasurement { usage, ..SpaceMeasurement::default() }));
        change(observation);
    })
}

fn disk_space(observation: &mut ClusterObservation, index: usize) -> &mut DiskSpace {
    observation.reports[0].disks[index].space.as_mut().unwrap()
}

#[track_caller]
fn assert_reports(status: &HealthReport, kind: &str, text: &str) {
    let mut problems = status.problems.iter().filter(|problem| problem.kind == kind);
    assert!(problems.any(|it| it.cause.contains(text) || it.action.contains(text)), "{:?}", status.problems);
}

fn space_held_by(status: &HealthReport, kind: SpaceKind) -> (u64, SizeBound) {
    status.space_holders.iter().find(|holder| holder.kind == kind).map(|holder| (holder.bytes, holder.bound)).unwrap()
}

#[test]
fn a_full_disk_names_the_largest_holders_and_other_files_only_if_they_are_on_it() {
    let [all_versions, history, uploads] = [GIB, 30 * GIB, 60 * GIB].map(MeasuredBytes::exact);
    let usage = SpaceUsage { all_versions, history, uploads, ..SpaceUsage::default() };
    for (chunks, holders) in [
        (99, "unfinished uploads and history. Abort"),
        (70, "unfinished uploads, history and other files. Abort"),
        (40, "other files, unfinished uploads and history. Remove"),
        (1, "other files. Remove"),
    ] {
        let status = report_with_full_disk(usage, |observation| {
            disk_space(observation, 4).chunk_bytes = 50 * GIB;
            disk_space(observation, 5).chunk_bytes = chunks * GIB;
        });
        assert_reports(&status, "disk-full", &format!("mostly held by {holders}"));
    }
    let shared = report_with_full_disk(usage, |observation| {
        for index in 0..5 {
            let space = disk_space(observation, index);
            (space.file_system, space.chunk_bytes, space.metadata_bytes) = (0, 7 * GIB, GIB);
        }
    });
    assert_eq!(space_held_by(&shared, SpaceKind::OtherFiles), (10 * GIB, SizeBound::AtMost));
}

#[test]
fn the_chunks_of_failed_uploads_are_not_blamed_on_objects() {
    let status =
        report_with_full_disk(SpaceUsage { all_versions: MeasuredBytes::exact(GIB), ..SpaceUsage::default() }, |_| {});
    let (bytes, bound) = space_held_by(&status, SpaceKind::UnreferencedChunks);
    assert!(bound == SizeBound::AtLeast && (16 * GIB..=65 * GIB).contains(&bytes), "{bytes}");
    assert_reports(&status, "disk-full", "mostly held by recent garbage or uploads in progress. Garbage");
}

#[test]
fn old_versions_that_share_their_chunks_do_not_hide_the_objects() {
    let [all_versions, old_versions] = [666 * GIB, 600 * GIB].map(MeasuredBytes::exact);
    let status = report_with_full_disk(SpaceUsage { all_versions, old_versions, ..SpaceUsage::default() }, |_| {});
    assert_reports(&status, "disk-full", "held by objects, and possibly by old versions.");
}

#[test]
fn sizes_that_were_not_fully_measured_are_bounds_or_unknown() {
    let all_versions = MeasuredBytes::exact(90 * GIB);
    let old_versions = MeasuredBytes { bytes: GIB, is_partial: true };
    let usage = SpaceUsage { all_versions, old_versions, garbage: MeasuredBytes::UNKNOWN, ..SpaceUsage::default() };
    let status = report_with_full_disk(usage, |observation| observation.level = ClusterLevel::V5);
    assert_eq!(
        [SpaceKind::Objects, SpaceKind::OldVersions, SpaceKind::Garbage].map(|kind| space_held_by(&status, kind)),
        [(89 * GIB, SizeBound::AtMost), (GIB, SizeBound::AtLeast), (0, SizeBound::Unknown)]
    );
    assert_reports(&status, "disk-full", "may be held by objects, old versions or garbage.");
    assert_reports(&status, "disk-full", "`cairn upgrade finish`");
    assert_eq!(
        space_held_by(&report_with_full_disk(usage + SpaceUsage::UNKNOWN, |_| {}), SpaceKind::Objects),
        (0, SizeBound::Unknown)
    );
}

#[test]
fn a_backup_or_a_late_voter_blocks_collection_when_space_is_needed() {
    let usage = SpaceUsage { garbage: MeasuredBytes::exact(90 * GIB), ..SpaceUsage::default() };
    let lag = LaggingVoter { group: GroupId(1), replica: ReplicaId(1), entries: 9, seconds: 5 };
    let check = |block: &dyn Fn(&mut ClusterObservation), cause: &str, advice: &str| {
        let status = report_with_full_disk(usage, block);
        assert_reports(&status, "collection-blocked", cause);
        assert_reports(&status, "disk-full", advice);
        let with_space = report_with_full_disk(usage, |observation| {
            block(observation);
            set_free_space(observation, 5, 50 * GIB);
        });
        assert!(!problem_kinds(&with_space).contains(&"collection-blocked"));
    };
    check(
        &|observation| observation.backup = Some(ReportedBackup { running: true, ..ReportedBackup::default() }),
        "backup",
        "A running backup",
    );
    check(&|observation| stop_disks(observation, &[2]), &disk_id(2).to_string(), "not freed early");
    check(&|observation| observation.reports[0].lagging.push(lag), &disk_id(1).to_string(), "not freed early");
    let status = report_with_full_disk(usage, |_| {});
    assert!(!problem_kinds(&status).contains(&"collection-blocked"));
    assert_reports(&status, "disk-full", "`cairn gc run --now`");
}

#[test]
fn failing_replication_is_a_problem_of_a_healthy_cluster() {
    let status = report_after(|observation| {
        observation.replication.push(ReplicationQueue { failed: 1, ..ReplicationQueue::default() })
    });
    assert_eq!((status.health, status.condition), (Health::Healthy, ClusterCondition::NeedsAttention));
    assert_eq!(problem_kinds(&status), ["replication-failing"]);
}

#[test]
fn file_systems_that_are_shared_or_cannot_punch_holes_give_warnings() {
    let status = report_after(|observation| {
        let condition = DiskCondition { path: "/d".to_owned(), file_system: 0, ..DiskCondition::default() };
        observation.disk_conditions.insert(disk_id(1), Some(condition));
    });
    let [holes, shared] = &status.warnings[..] else { panic!("{:?}", status.warnings) };
    assert!(holes.contains("/d on node 1 cannot punch holes") && shared.contains("/d of node 1 share one file system"));
}

#[test]
fn a_memory_shortage_names_the_process_and_its_settings_and_leaves_the_cluster_healthy() {
    let shortage = |address: Option<&str>, part: &str| memory::MemoryShortage {
        node_address: address.map(str::to_owned),
        budget_names: vec![part.to_owned()],
    };
    let status = report_after(|observation| {
        observation.memory_shortages = vec![shortage(None, "uploads"), shortage(Some("b:9100"), "peer_chunks")]
    });
    assert_eq!((status.health, status.condition), (Health::Healthy, ClusterCondition::NeedsAttention));
    assert_eq!(problem_kinds(&status), ["memory-short"; 2]);
    let gateway = &status.problems[0];
    let node = &status.problems[1];
    assert!(gateway.cause.contains("this gateway") && gateway.action.contains("`--body-pool`"));
    assert!(node.cause.contains("node b:9100") && node.cause.contains("peer_chunks"));
    assert!(node.action.contains("`--memory`") && !node.action.contains("--body-pool"));
}

#[test]
fn a_voter_without_space_is_named_and_blocks_collection_only_below_level_7() {
    use cairn_storage_api::cluster::report::{SnapshotShortage, SpaceShortage};

    let status_at = |level| {
        report_with_full_disk(SpaceUsage::default(), |observation| {
            observation.level = level;
            let lag = LaggingVoter { group: GroupId(1), replica: ReplicaId(1), entries: 9, seconds: 5 };
            let snapshot = Some(SnapshotShortage { bytes: GIB, missing_bytes: 5 << 20, fits_without_state: false });
            let shortage = SpaceShortage { group: lag.group, replica: lag.replica, disk: disk_id(1), snapshot };
            observation.reports[0].lagging.push(lag);
            observation.reports[0].space_shortages.push(shortage);
        })
    };
    let status = status_at(ClusterLevel::V7);
    assert_reports(&status, "voter-needs-space", "A snapshot of 1024 MiB needs 5 MiB more.");
    assert!(
        !problem_kinds(&status).contains(&"collection-blocked") && !problem_kinds(&status).contains(&"voter-lagging")
    );
    let status = status_at(ClusterLevel::V6);
    assert_reports(&status, "collection-blocked", "`cairn upgrade finish`");
    assert!(status.problems.iter().all(|problem| !problem.action.contains("Bring")), "every disk is up");
}

#[test]
fn a_voter_without_space_counts_neither_toward_the_tolerance_nor_toward_a_majority() {
    use cairn_storage_api::cluster::report::SpaceShortage;

    let fill_first_voter = |observation: &mut ClusterObservation| {
        let shortage = SpaceShortage { group: ROOT_GROUP, replica: ReplicaId(0), disk: disk_id(0), snapshot: None };
        observation.reports[0].space_shortages.push(shortage);
    };
    assert_eq!(report_after(fill_first_voter).tolerance.disks, 1);
    for does_respond in [true, false] {
        let status = report_after(|observation| {
            fill_first_voter(observation);
            stop_disks(observation, &[3, 4]);
            observation.statistics.retain(|_, _| does_respond);
        });
        assert_eq!(status.health, Health::Unavailable);
        assert_reports(&status, "no-majority", "too full to vote");
        assert_reports(&status, "no-majority", "cairn recover");
        assert!(status.problems.iter().all(|problem| !problem.action.contains("gc run")), "{:?}", status.problems);
    }
}
