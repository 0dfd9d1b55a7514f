use cairn_storage_base::types::{ClusterId, NodeEntry};
use cairn_storage_testing::fixtures::disk_id;

use super::*;

/// The incarnations of a disk that was started `count` times.
fn incarnations(count: u64) -> Vec<Incarnation> {
    (1..=count).map(|incarnation| Incarnation { incarnation, instance: incarnation + 100 }).collect()
}

fn heartbeat(node: u64, session: u64, disks: &[(u8, u64)]) -> FullHeartbeat {
    FullHeartbeat {
        cluster: ClusterId([1; 16]),
        node: NodeEntry { id: NodeId(node), address: format!("node{node}:{session}"), rack: String::new() },
        session,
        version: "1".to_owned(),
        generation: Default::default(),
        epoch: Epoch(1),
        disks: disks
            .iter()
            .map(|(number, incarnation)| DiskHeartbeatState {
                lives: incarnations(*incarnation),
                chunks: 0,
                ..cairn_storage_testing::fixtures::disk_heartbeat_state(disk_id(*number), 1, 1)
            })
            .collect(),
        old_copies: Vec::new(),
        places: Vec::new(),
        settled_per_minute: 0,
        leads: Vec::new(),
    }
}

#[test]
fn a_disk_that_moved_is_found_where_it_started_last() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), true).unwrap();
    peers.update_peer_from_heartbeat(&heartbeat(3, 1, &[(7, 4)]), true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "node3:1");
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "node3:1");
    assert!(peers.refused_nodes()[0].why.contains("older copy"));
}

#[test]
fn the_most_recently_elected_of_two_claimed_leaders_wins() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    let group = GroupId(1);
    for (replica, term, believed) in [(2, 5, 2), (3, 6, 3), (2, 5, 3), (2, 7, 2), (3, 6, 2), (3, 7, 3), (2, 7, 3)] {
        let lead = LeaderClaim { group, term, replica: ReplicaId(replica), disk: disk_id(replica as u8) };
        peers
            .update_peer_from_heartbeat(&FullHeartbeat { leads: vec![lead], ..heartbeat(10 - replica, 1, &[]) }, true)
            .unwrap();
        assert_eq!(peers.reported_leader(group), Some((ReplicaId(believed), disk_id(believed as u8))));
    }
    assert_eq!(peers.reported_leader(GroupId(2)), None);
}

#[test]
fn a_copy_of_a_disk_and_a_node_that_runs_twice_are_refused() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), true).unwrap();
    let mut copy = heartbeat(3, 1, &[(7, 3)]);
    copy.disks[0].lives[2].instance = 5;
    peers.update_peer_from_heartbeat(&copy, true).unwrap();
    assert_eq!((peers.remote_disk_addresses()[&disk_id(7)].as_str(), peers.refused_nodes().len()), ("node2:1", 1));
    // After a restart the copy is still rejected, and so are its messages.
    copy.disks[0].lives.push(Incarnation { incarnation: 4, instance: 6 });
    peers.update_peer_from_heartbeat(&copy, true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "node2:1");
    let check_sender =
        |incarnation, instance| peers.check_sender_incarnation(disk_id(7), Incarnation { incarnation, instance });
    assert_eq!(check_sender(3, 103), Ok(()));
    assert_eq!(check_sender(2, 102), Err(StaleContextError::OldDisk(disk_id(7))));
    assert_eq!(check_sender(3, 5), Err(StaleContextError::OldDisk(disk_id(7))));
    assert_eq!(check_sender(4, 6), Err(StaleContextError::UnknownLife(disk_id(7))));
    assert_eq!(
        peers.update_peer_from_heartbeat(&heartbeat(2, 9, &[(7, 4)]), false),
        Err(HeartbeatConflict::SameNode(NodeId(2)))
    );
    assert_eq!(
        peers.update_peer_from_heartbeat(&heartbeat(1, 2, &[]), false),
        Err(HeartbeatConflict::SameNode(NodeId(1)))
    );
    assert_eq!(peers.update_peer_from_heartbeat(&heartbeat(1, 1, &[]), true), Ok(()));
}

#[test]
fn a_node_may_change_its_address_as_soon_as_its_previous_process_has_exited() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), true).unwrap();
    let moved = heartbeat(2, 9, &[(7, 4)]);
    assert_eq!(peers.conflicting_process(&moved), Some(("node2:1".to_owned(), 1)));
    peers.record_process_exit(NodeId(2), 5);
    assert_eq!(
        peers.update_peer_from_heartbeat(&moved, false),
        Err(HeartbeatConflict::SameNode(NodeId(2))),
        "another session has exited"
    );
    peers.record_process_exit(NodeId(2), 1);
    assert_eq!(peers.update_peer_from_heartbeat(&moved, false), Ok(()));
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], moved.node.address);
}

#[test]
fn a_disk_of_this_node_is_silent_since_it_was_last_up_and_not_since_it_was_opened() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.record_local_location_and_mark_up(disk_location(&incarnations(1)));
    let hour = Duration::from_secs(60 * 60);
    peers.last_up_at.insert(disk_id(7), Instant::now().checked_sub(hour).unwrap());
    assert!(peers.time_since_last_up(disk_id(7)) >= hour);
    peers.mark_local_disks_up([disk_id(7)].into_iter());
    assert!(peers.time_since_last_up(disk_id(7)) < hour);
}

#[test]
fn an_incoming_heartbeat_locates_a_node_but_does_not_mark_it_up() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), false).unwrap();
    assert!(peers.remote_disks_up().is_empty());
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "node2:1");
    peers.update_peer_from_heartbeat(&heartbeat(2, 1, &[(7, 3)]), true).unwrap();
    assert!(peers.remote_disks_up().contains(&disk_id(7)));
}

#[test]
fn second_hand_reports_spread_addresses_but_not_new_incarnations() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    let place = |incarnation, address: &str| DiskLocation {
        disk: disk_id(7),
        node: NodeId(3),
        address: address.to_owned(),
        life: Incarnation { incarnation, instance: 1 },
        synced: 0,
    };
    let mut report = heartbeat(2, 1, &[]);
    report.places = vec![place(5, "new")];
    peers.update_peer_from_heartbeat(&report, true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "new");
    report.places = vec![place(4, "old")];
    peers.update_peer_from_heartbeat(&report, true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "new");
    // A newer incarnation must announce itself, but its address is contacted.
    report.places = vec![place(6, "newest")];
    peers.update_peer_from_heartbeat(&report, true).unwrap();
    assert_eq!(peers.remote_disk_addresses()[&disk_id(7)], "new");
    assert!(peers.heartbeat_targets(&ClusterMap::default(), &[], "").contains("newest"));
}

#[test]
fn a_node_cannot_validate_its_own_stale_disk_through_its_location_list() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    let mut report = heartbeat(2, 1, &[(7, 3)]);
    report.disks[0].synced = 900;
    peers.update_peer_from_heartbeat(&report, true).unwrap();
    let mut image = heartbeat(2, 2, &[]);
    image.node.address = "node2:1".to_owned();
    let address = "node2:1".to_owned();
    let life = Incarnation { incarnation: 4, instance: 104 };
    image.places = vec![DiskLocation { disk: disk_id(7), node: NodeId(2), address, life, synced: 10 }];
    peers.update_peer_from_heartbeat(&image, true).unwrap();
    image.disks = heartbeat(2, 2, &[(7, 4)]).disks;
    image.disks[0].began = 10;
    peers.update_peer_from_heartbeat(&image, true).unwrap();
    assert_eq!((peers.refused_nodes().len(), peers.remote_disks_up().len()), (1, 0));
    assert_eq!(peers.check_sender_incarnation(disk_id(7), life), Err(StaleContextError::UnknownLife(disk_id(7))));
}

#[test]
fn the_newest_readable_saved_map_is_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let paths = [directory.path().join("a"), directory.path().join("b")];
    let map = |epoch| ClusterMap { epoch: Epoch(epoch), ..ClusterMap::default() };
    for (path, epoch) in paths.iter().zip([4, 5]) {
        std::fs::create_dir(path).unwrap();
        SavedClusterState { map: map(epoch), places: Vec::new() }.save(path).unwrap();
    }
    assert_eq!(SavedClusterState::load(&paths).map(|kept| kept.map.epoch), Some(Epoch(5)));
    std::fs::write(paths[1].join(CLUSTER_MAP_FILE), b"\x01junk").unwrap();
    assert_eq!(SavedClusterState::load(&paths).map(|kept| kept.map.epoch), Some(Epoch(4)));
}

#[test]
fn a_local_disk_is_stale_if_peers_have_seen_a_newer_state() {
    let place = |incarnation, instance, synced| DiskLocation {
        disk: disk_id(7),
        node: NodeId(1),
        address: "here".to_owned(),
        life: Incarnation { incarnation, instance },
        synced,
    };
    let stale_reason_after = |place: DiskLocation, lives: &[Incarnation], began| {
        let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
        peers.register_local_disk_up_or_stale(self::disk_location(lives), lives, began);
        let mut report = heartbeat(2, 1, &[]);
        report.places = vec![place];
        peers.update_peer_from_heartbeat(&report, true).unwrap();
        peers.stale_copy_reason(disk_id(7)).is_some()
    };
    assert!(!stale_reason_after(place(2, 102, 900), &incarnations(3), 900));
    assert!(stale_reason_after(place(4, 104, 0), &incarnations(3), 900), "it was started since");
    assert!(stale_reason_after(place(3, 5, 0), &incarnations(3), 900), "same incarnation number, different instance");
    assert!(stale_reason_after(place(2, 5, 0), &incarnations(3), 900), "its history differs");
    assert!(stale_reason_after(place(2, 102, 901), &incarnations(3), 900), "it synced more after it was copied");
    assert!(
        !stale_reason_after(place(3, 103, 901), &incarnations(3), 900),
        "progress in the current incarnation is normal"
    );
    assert!(!stale_reason_after(place(2, 102, 901), &incarnations(3), 0), "its metadata is gone, which its groups see");
    assert!(!stale_reason_after(place(2, 102, 901), &incarnations(4)[2..], 60), "it was gone the time before");
    // What sibling disks remember also counts, as does the context of a request.
    let mut peers = PeerTable::new(NodeId(1), 1, vec![place(4, 104, 0)]);
    peers.register_local_disk_up_or_stale(self::disk_location(&incarnations(3)), &incarnations(3), 0);
    assert!(peers.stale_copy_reason(disk_id(7)).is_some());
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    peers.register_local_disk_up_or_stale(self::disk_location(&incarnations(3)), &incarnations(3), 0);
    assert_eq!(
        peers.check_incarnation_or_mark_stale(disk_id(7), Incarnation { incarnation: 2, instance: 102 }),
        Ok(())
    );
    assert_eq!(
        peers.check_incarnation_or_mark_stale(disk_id(7), Incarnation { incarnation: 4, instance: 9 }),
        Err(StaleContextError::OldDisk(disk_id(7)))
    );
    assert!(peers.stale_copy_reason(disk_id(7)).is_some());
}

fn disk_location(lives: &[Incarnation]) -> DiskLocation {
    let life = *lives.last().unwrap();
    DiskLocation { disk: disk_id(7), node: NodeId(1), address: "here".to_owned(), life, synced: 0 }
}

#[test]
fn a_disk_that_lost_its_metadata_is_not_a_stale_copy_at_its_next_start() {
    let mut peers = PeerTable::new(NodeId(1), 1, Vec::new());
    let report = |count, began, synced| {
        let mut hello = heartbeat(2, 1, &[(7, count)]);
        (hello.disks[0].began, hello.disks[0].synced) = (began, synced);
        hello
    };
    for (count, began, synced) in [(1, 0, 900), (2, 0, 50), (3, 60, 0), (4, 70, 80)] {
        peers.update_peer_from_heartbeat(&report(count, began, synced), true).unwrap();
        assert!(peers.refused_nodes().is_empty() && peers.remote_disks_up().contains(&disk_id(7)), "{count}");
    }
    peers.update_peer_from_heartbeat(&report(5, 79, 0), true).unwrap();
    assert_eq!((peers.refused_nodes().len(), peers.remote_disks_up().len()), (1, 0));
}
