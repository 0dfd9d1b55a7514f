use std::sync::Arc;

use cairn_storage_api::cluster::diagnosis::*;
use cairn_storage_api::cluster::failure::DiskFailureKind;
use cairn_storage_api::cluster::report::{AddressConflict, DiskReport, NodeReport, UnreachablePeer};
use cairn_storage_api::status::{ClusterOverview, StoppedReplicaReport};
use cairn_storage_base::types::{ClusterId, ClusterMap, DiskState, GroupId, NodeId, ReplicaId};
use cairn_storage_testing::fixtures::{disk_id, healthy_cluster};

fn join_problems(problems: impl IntoIterator<Item = impl ToString>) -> String {
    problems.into_iter().map(|problem| problem.to_string()).collect::<Vec<_>>().join(", ")
}

/// Five nodes, numbered from 1, whose disks are at `/d1` to `/d5`.
struct DiagnosisFixture {
    overview: ClusterOverview,
    reports: Vec<NodeReport>,
    unavailable: Vec<GroupId>,
}

impl DiagnosisFixture {
    fn new() -> Self {
        let report = |number: u8| NodeReport {
            node: NodeId(number.into()),
            disks: vec![DiskReport {
                disk: Some(disk_id(number)),
                path: format!("/d{number}"),
                ..DiskReport::default()
            }],
            ..NodeReport::default()
        };
        Self { overview: healthy_cluster(5), reports: (1..=5).map(report).collect(), unavailable: Vec::new() }
    }

    fn map(&mut self) -> &mut ClusterMap {
        Arc::make_mut(&mut self.overview.map)
    }

    fn kill_node(&mut self, node: usize) -> &mut Self {
        self.overview.nodes[node - 1].up = false;
        self
    }

    fn make_unreachable(&mut self, node: usize, failure: UnreachablePeer) {
        self.kill_node(node).reports[0].unreachable.push(UnreachablePeer { address: format!("n{node}"), ..failure });
    }

    fn fail_disk(&mut self, node: usize, reason: &str) -> &mut Self {
        self.overview.nodes[node - 1].disks.clear();
        self.reports[node - 1].disks[0].down = Some(reason.to_owned());
        self
    }

    fn stop_voters(&mut self, node: usize, broken: bool) -> &mut Self {
        let replica = ReplicaId(node as u64);
        let stopped =
            |group| StoppedReplicaReport { group: GroupId(group), replica, broken, why: "no record".to_owned() };
        self.overview.nodes[node - 1].disks[0].ended = vec![stopped(0), stopped(1)];
        self.reports[node - 1].lost_replicas = Some(vec![(GroupId(0), replica), (GroupId(1), replica)]);
        self
    }

    fn stall_leader(&mut self) {
        self.unavailable = vec![GroupId(0), GroupId(1)];
    }

    fn problems(&self) -> Vec<ClusterProblem> {
        ClusterFacts { overview: &self.overview, reports: &self.reports, unavailable: &self.unavailable }.problems()
    }
}

const DAMAGED_REASON: &str = "the metadata at /d/meta cannot be opened: Corruption: bad block";

/// The change, the kind of the first problem, parts of its text, and parts that no problem may have.
type DiagnosisCase = (fn(&mut DiagnosisFixture), &'static str, &'static [&'static str], &'static [&'static str]);

const CASES: &[DiagnosisCase] = &[
    (|it| _ = it.kill_node(2), "node-down", &["n2 (/d2)", "`cairn node remove 2 --force`"], &["recover"]),
    (
        |it| it.kill_node(2).map().disks[1].state = DiskState::Out,
        "node-down",
        &["`cairn node remove 2 --force`"],
        &["remove 2`"],
    ),
    (
        |it| {
            it.make_unreachable(
                2,
                UnreachablePeer { why: "clocks differ".to_owned(), unauthorized: true, ..Default::default() },
            )
        },
        "node-refused",
        &["/d2", "clocks differ", "CAIRN_CLUSTER_SECRET"],
        &[],
    ),
    (
        |it| it.make_unreachable(2, UnreachablePeer { other_cluster: true, ..Default::default() }),
        "wrong-cluster",
        &["/d2", "`--join n1`", "`cairn node remove 2 --force`"],
        &[],
    ),
    (
        |it| {
            let conflict =
                AddressConflict { cluster: ClusterId([1; 16]), caller: "old".to_owned(), expected: NodeId(9) };
            it.reports[0].conflict = Some(conflict);
        },
        "wrong-cluster",
        &["n1", "`--join old`", "`cairn node remove 9 --force`"],
        &[],
    ),
    (
        |it| it.kill_node(2).map().nodes[4].address = "n2".to_owned(),
        "node-replaced",
        &["/d2", "mount", "`cairn node remove 2 --force`"],
        &[],
    ),
    (
        |it| _ = it.fail_disk(2, "it is empty; is it mounted?"),
        "disk-down",
        &["/d2 on n2", "it is empty", "Mount its volume", "`cairn disk remove 0202"],
        &[],
    ),
    (
        |it| _ = it.fail_disk(2, "Input/output error"),
        "disk-down",
        &["/d2 on n2", "Input/output", "restart the node"],
        &[],
    ),
    (|it| _ = it.fail_disk(2, "it is full: 0 bytes are free"), "disk-down", &["/d2 on n2", "Free space"], &["remove"]),
    (
        |it| _ = it.fail_disk(2, DAMAGED_REASON),
        "disk-down",
        &["/d2 on n2", "Corruption", "rebuilt automatically"],
        &["remove"],
    ),
    (
        |it| it.fail_disk(2, "its directory now holds disk 9").reports[1].disks[0].replaced_by = Some(disk_id(9)),
        "disk-replaced",
        &["/d2 on n2", "mount it", "removed automatically"],
        &[],
    ),
    (|it| it.reports[1].disks[0].full = true, "disk-full", &["/d2 on n2", "free space"], &["gc run"]),
    (|it| it.map().disks[4].state = DiskState::Removed, "directory-unused", &["/d5 on n5", "undrain"], &["empty it"]),
    (|it| _ = it.stop_voters(2, false), "voter-lost", &["/d2 on n2", "groups 0, 1", "No action"], &[]),
    (
        |it| it.stop_voters(1, true).stop_voters(2, true).stall_leader(),
        "broken-group",
        &["/d1 on n1", "report"],
        &["recover"],
    ),
    (
        |it| {
            it.stop_voters(1, false).stop_voters(2, false).stop_voters(3, false).stall_leader();
            it.reports.iter_mut().for_each(|report| report.lost_replicas = Some(Vec::new()));
        },
        "no-majority",
        &["voters have stopped", "Restart"],
        &["backup", "recover"],
    ),
    (
        |it| it.fail_disk(2, DAMAGED_REASON).reports[1].disks[0].down_kind = Some(DiskFailureKind::Full),
        "disk-down",
        &["Free space"],
        &["rebuilt"],
    ),
    (
        |it| it.reports[0].unreached_by = vec![NodeId(2), NodeId(3)],
        "node-unreachable",
        &["at n1", "from n2, n3", "firewall"],
        &["remove"],
    ),
    (|it| it.stall_leader(), "no-leader", &["groups 0, 1", "`cairn status`"], &["recover"]),
    (
        |it| it.kill_node(1).kill_node(3).stall_leader(),
        "no-majority",
        &["/d1 on n1", "/d3 on n3", "Bring", "node at n2, run `cairn recover /d2`"],
        &["remove"],
    ),
    (
        |it| it.stop_voters(1, false).fail_disk(2, DAMAGED_REASON).stall_leader(),
        "no-majority",
        &["/d1 on n1", "/d2 on n2", "node at n3, run `cairn recover /d3`"],
        &["Bring", "No action"],
    ),
    (
        |it| {
            it.map().groups[1].replicas[2].1 = disk_id(4);
            it.reports[3].disks[0].path = "/my disk".to_owned();
            it.kill_node(1).kill_node(2).stall_leader();
        },
        "no-majority",
        &["n3, run `cairn recover /d3` there, and start it; then stop the node at n4, run `cairn recover '/my disk'`"],
        &[],
    ),
    (
        |it| {
            it.map().groups.iter_mut().for_each(|group| group.replicas.push((ReplicaId(4), disk_id(4))));
            it.kill_node(1).kill_node(2).stall_leader();
        },
        "no-majority",
        &["`cairn recover /d3`", "`cairn recover /d4`", "most complete log", "loses no acknowledged metadata"],
        &["latest writes"],
    ),
    (
        |it| it.kill_node(1).kill_node(2).kill_node(3).stall_leader(),
        "no-majority",
        &["/d3 on n3", "backup"],
        &["cairn recover"],
    ),
    (
        |it| it.stop_voters(1, false).stop_voters(2, false).stop_voters(3, false).stall_leader(),
        "metadata-lost",
        &["/d1 on n1", "/d3 on n3", "backup"],
        &["cairn recover"],
    ),
    (
        |it| it.map().disks[0].state = DiskState::Draining,
        "disk-draining",
        &["/d1 on n1", "2 metadata replicas", "`cairn disk undrain"],
        &["remove"],
    ),
    (|it| it.map().disks[4].state = DiskState::Draining, "disk-drained", &["/d5", "`cairn node remove 5`"], &[]),
    (|it| it.map().disks.truncate(2), "low-redundancy", &["Only 2", "--join"], &[]),
];

#[test]
fn each_failure_is_named_with_its_cause_its_path_and_a_step_that_works() {
    assert_eq!(DiagnosisFixture::new().problems(), []);
    for (number, (change, kind, named, never)) in CASES.iter().enumerate() {
        let mut state = DiagnosisFixture::new();
        change(&mut state);
        let problems = state.problems();
        assert_eq!(problems.first().map(|problem| problem.kind), Some(*kind), "case {number}: {problems:#?}");
        for part in *named {
            assert!(problems[0].to_string().contains(part), "case {number} lacks {part:?}: {problems:#?}");
        }
        for part in *never {
            assert!(!join_problems(&problems).contains(part), "case {number} has {part:?}: {problems:#?}");
        }
    }
}

#[test]
fn nodes_of_a_release_without_reports_are_diagnosed_without_paths() {
    let mut state = DiagnosisFixture::new();
    state.fail_disk(1, "unknown").kill_node(3).stall_leader();
    state.reports.clear();
    let text = join_problems(state.problems());
    assert!(text.contains("n2, run `cairn recover DIR...`") && text.contains("the node's log"), "{text}");
}
