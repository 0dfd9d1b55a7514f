use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_api::cluster::secret::{self, ClusterSecret, RootCredentials};
use cairn_storage_base::types::{ClusterId, ClusterMap, Incarnation};
use tempfile::TempDir;

use super::LockedDirectory;
use super::directory::{ClaimedDirectories, FirstStartMode, rejoin_directory};
use super::identity::{self, DirectoryContents, DiskIdentity, SiblingDisk};
use super::peers::SavedClusterState;
use crate::wire::DiskLocation;

fn disk_paths(dir: &Path, count: usize) -> Vec<PathBuf> {
    (1..=count).map(|number| dir.join(format!("disk{number}"))).collect()
}

fn claim(paths: &[PathBuf], groups: u32) -> Result<ClaimedDirectories, StartError> {
    super::directory::claim_directories(paths, FirstStartMode::Cluster { groups })
}

/// Forms the directories and ends the first start.
fn form_cluster(paths: &[PathBuf]) -> Vec<DiskIdentity> {
    let claim = claim(paths, 1).unwrap();
    assert!(claim.forming);
    let identities: Vec<_> = claim.present.iter().map(|directory| directory.identity.clone()).collect();
    for LockedDirectory { path, identity, .. } in claim.present {
        DiskIdentity { formed: true, ..identity }.write(&path).unwrap();
    }
    identities
}

/// Every file below a directory, with its bytes.
fn read_tree(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .map(|path| (path.clone(), std::fs::read(path).unwrap_or_default()))
        .collect();
    files.sort();
    files
}

#[test]
fn empty_directories_become_disks_of_one_cluster_with_three_voters_of_each_group() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 4);
    let identities = form_cluster(&paths);
    assert!(identities.iter().all(|identity| identity.cluster == identities[0].cluster));
    assert!(identities.iter().all(|identity| identity.siblings.len() == 4 && identity.node == identities[0].node));
    let voters: Vec<usize> = identities.iter().map(|identity| identity.founding_replicas().count()).collect();
    assert_eq!(voters, [2, 2, 2, 0]);
    let mut ids: Vec<_> = identities[0].founders.iter().map(|founder| founder.replica).collect();
    ids.dedup();
    assert_eq!(ids.len(), 6);
    let mode = std::fs::metadata(paths[0].join("cairn.json")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let again = claim(&paths, 1).unwrap();
    assert!(!again.forming && again.absent.is_empty());
    assert!(again.present.iter().all(|directory| directory.identity.current_incarnation().incarnation == 2));
}

#[test]
fn an_interrupted_first_start_resumes() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    let first: Vec<_> = claim(&paths, 1).unwrap().present.into_iter().map(|directory| directory.identity).collect();
    std::fs::remove_file(paths[1].join("cairn.json")).unwrap();
    assert!(matches!(claim(&paths[..2], 1), Err(StartError::FormationCutOff { expected: 3, given: 2 })));
    let ClaimedDirectories { present, forming, .. } = claim(&paths, 1).unwrap();
    assert!(forming);
    assert_eq!(present.into_iter().map(|directory| directory.identity).collect::<Vec<_>>(), first);
}

#[test]
fn a_locked_directory_cannot_be_claimed_again() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    let held = claim(&paths, 1).unwrap();
    assert!(matches!(claim(&paths, 1), Err(StartError::Locked(_))));
    drop(held);
    form_cluster(&paths);
    let held = claim(&paths, 1).unwrap();
    assert!(matches!(claim(&paths, 1), Err(StartError::Locked(_))));
    drop(held);
    assert!(claim(&paths, 1).is_ok());
}

#[test]
fn a_foreign_directory_is_refused_untouched() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    std::fs::create_dir(&paths[1]).unwrap();
    std::fs::write(paths[1].join("photo.jpg"), b"mine").unwrap();
    let before = read_tree(&paths[1]);
    assert!(matches!(claim(&paths, 1), Err(StartError::Foreign(path)) if path == paths[1]));
    assert_eq!(read_tree(&paths[1]), before);
    assert!(!paths[0].exists());
}

#[test]
fn a_directory_of_a_newer_format_is_refused_untouched() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 1);
    form_cluster(&paths);
    let file = paths[0].join("cairn.json");
    let newer = std::fs::read_to_string(&file).unwrap().replace("\"format\": 3", "\"format\": 4");
    std::fs::write(&file, newer).unwrap();
    let before = read_tree(&paths[0]);
    assert!(matches!(claim(&paths, 1), Err(StartError::NewerFormat { format: 4, known: 3, .. })));
    assert_eq!(read_tree(&paths[0]), before);
}

#[test]
fn directories_of_two_clusters_are_refused_untouched() {
    let left = TempDir::new().unwrap();
    let right = TempDir::new().unwrap();
    let left = disk_paths(left.path(), 1);
    let right = disk_paths(right.path(), 1);
    form_cluster(&left);
    form_cluster(&right);
    let both = [left[0].clone(), right[0].clone()];
    let before = (read_tree(&left[0]), read_tree(&right[0]));
    assert!(matches!(claim(&both, 1), Err(StartError::OtherCluster { .. })));
    assert_eq!((read_tree(&left[0]), read_tree(&right[0])), before);
}

#[test]
fn a_copy_of_a_disk_is_refused() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    form_cluster(&paths);
    std::fs::copy(paths[0].join("cairn.json"), paths[1].join("cairn.json")).unwrap();
    assert!(matches!(claim(&paths, 1), Err(StartError::SameDisk { .. })));
    let twice = [paths[0].clone(), dir.path().join("disk2/../disk1")];
    assert!(matches!(claim(&twice, 1), Err(StartError::GivenTwice(_))));
}

#[test]
fn missing_and_damaged_directories_are_absent_and_stay_as_they_are() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 4);
    form_cluster(&paths);
    std::fs::remove_dir_all(&paths[0]).unwrap();
    std::fs::write(paths[2].join("cairn.json"), b"{\"format\": 1, \"clus").unwrap();
    let ClaimedDirectories { present, absent, forming } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent.len(), forming), (2, 2, false));
    assert!(!paths[0].exists());
}

#[test]
fn an_empty_directory_in_the_place_of_a_disk_becomes_a_new_disk_and_the_old_one_may_return() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    let before = form_cluster(&paths);
    cairn_storage_base::durable::rename(&paths[1], &dir.path().join("aside")).unwrap();
    std::fs::create_dir(&paths[1]).unwrap();
    let ClaimedDirectories { present, absent, .. } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent.len()), (3, 0));
    let new = &present[1].identity;
    assert!(before.iter().all(|identity| identity.disk != new.disk));
    assert_eq!((new.cluster, new.node, new.founding_replicas().count()), (before[0].cluster, before[0].node, 0));
    for directory in &present {
        assert!(directory.identity.has_sibling(before[1].disk) && directory.identity.has_sibling(new.disk));
    }
    drop(present);
    cairn_storage_base::durable::rename(&paths[1], &dir.path().join("new")).unwrap();
    cairn_storage_base::durable::rename(&dir.path().join("aside"), &paths[1]).unwrap();
    assert_eq!(claim(&paths, 1).unwrap().present[1].identity.disk, before[1].disk);
}

#[test]
fn empty_directories_in_the_place_of_a_majority_stay_empty() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    form_cluster(&paths);
    for path in &paths[1..] {
        std::fs::remove_dir_all(path).unwrap();
        std::fs::create_dir(path).unwrap();
    }
    let ClaimedDirectories { present, absent, .. } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent.len(), present[0].identity.siblings.len()), (1, 2, 3));
    assert!(read_tree(&paths[1]).is_empty() && read_tree(&paths[2]).is_empty());
}

#[test]
fn a_disk_that_its_siblings_forgot_is_left_out_only_if_the_map_agrees() {
    use cairn_storage_base::types::{DiskEntry, DiskState};
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    let ids = form_cluster(&paths);
    for (state, is_left_out) in [(DiskState::Removed, true), (DiskState::Active, false)] {
        let siblings = ids[0].siblings[..1].to_vec();
        let lives = Incarnation::history_with_new_incarnation(&ids[0].lives, 9);
        DiskIdentity { formed: true, siblings, lives, ..ids[0].clone() }.write(&paths[0]).unwrap();
        let disks = vec![DiskEntry { id: ids[1].disk, node: ids[1].node, weight: 1, state }];
        SavedClusterState { map: ClusterMap { disks, ..ClusterMap::default() }, places: Vec::new() }
            .save(&paths[0])
            .unwrap();
        match claim(&paths, 1) {
            Ok(claim) => assert!(!is_left_out && claim.present.len() == 2),
            Err(error) => assert!(is_left_out && matches!(error, StartError::LeftOut(_)), "{error}"),
        }
    }
}

#[test]
fn an_empty_former_mount_point_is_absent() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    for identity in form_cluster(&paths) {
        let path = paths.iter().zip(&identity.siblings).find(|(_, sibling)| sibling.disk == identity.disk).unwrap().0;
        let siblings =
            identity.siblings.iter().cloned().map(|sibling| SiblingDisk { mounted: true, ..sibling }).collect();
        DiskIdentity { formed: true, siblings, ..identity.clone() }.write(path).unwrap();
    }
    std::fs::remove_dir_all(&paths[1]).unwrap();
    std::fs::create_dir(&paths[1]).unwrap();
    let ClaimedDirectories { present, absent, .. } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent.len()), (1, 1));
    assert!(read_tree(&paths[1]).is_empty());
}

#[test]
fn an_added_directory_becomes_a_disk_of_the_node() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    form_cluster(&paths[..2]);
    let ClaimedDirectories { present, absent, forming } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent.len(), forming), (3, 0, false));
    assert!(present.iter().all(|directory| directory.identity.siblings.len() == 3));
}

#[test]
fn a_disk_of_another_node_of_the_cluster_is_taken_over() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 4);
    let cluster = form_cluster(&paths[..2])[0].cluster;
    let other = super::directory::claim_directories(&paths[2..], FirstStartMode::Node(cluster)).unwrap();
    assert!(!other.forming && other.present.iter().all(|directory| directory.identity.founders.is_empty()));
    drop(other);
    let node = claim(&paths[..2], 1).unwrap().present[0].identity.node;
    let ClaimedDirectories { present, .. } = claim(&paths[..3], 1).unwrap();
    assert_eq!(present.len(), 3);
    assert!(present.iter().all(|directory| directory.identity.node == node));
}

#[test]
fn new_directories_record_the_cluster_they_join() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 1);
    let cluster = ClusterId::random();
    super::directory::claim_directories(&paths, FirstStartMode::Node(cluster)).unwrap();
    assert_eq!(super::find_cluster_id(&paths).unwrap(), Some(cluster));
}

#[test]
fn a_returning_disk_is_claimed_once_and_only_by_its_node() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    let ids = form_cluster(&paths);
    let cluster = ids[0].cluster;
    let node = ids[0].node;
    assert!(rejoin_directory(&paths[1], cluster, node, &[ids[1].disk]).is_err());
    assert!(rejoin_directory(&paths[1], cairn_storage_base::types::ClusterId::random(), node, &[]).is_err());
    let reclaimed = rejoin_directory(&paths[1], cluster, node, &[ids[0].disk]).unwrap();
    assert_eq!(reclaimed.identity.current_incarnation().incarnation, ids[1].current_incarnation().incarnation + 1);
    assert!(rejoin_directory(&paths[1], cluster, node, &[ids[0].disk]).is_err());
}

#[test]
fn a_disk_restored_from_an_old_image_is_absent() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    form_cluster(&paths);
    drop(claim(&paths, 1).unwrap());
    let image = std::fs::read(paths[1].join("cairn.json")).unwrap();
    let ClaimedDirectories { present, .. } = claim(&paths, 1).unwrap();
    let place = |directory: &LockedDirectory| DiskLocation {
        disk: directory.identity.disk,
        node: directory.identity.node,
        address: String::new(),
        life: directory.identity.current_incarnation(),
        synced: 0,
    };
    let saved = SavedClusterState { map: ClusterMap::default(), places: present.iter().map(place).collect() };
    saved.save(&paths[0]).unwrap();
    drop(present);
    std::fs::write(paths[1].join("cairn.json"), image).unwrap();
    for _ in 0..2 {
        let ClaimedDirectories { present, absent, .. } = claim(&paths, 1).unwrap();
        assert_eq!((present.len(), absent.len()), (2, 1));
        assert_eq!(absent[0].path, paths[1]);
        assert!(absent[0].reason.contains("older copy"), "{}", absent[0].reason);
    }
}

#[test]
fn a_disk_that_was_found_to_be_an_old_copy_is_not_opened_again() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    let ids = form_cluster(&paths);
    let marked = DiskIdentity { superseded: Some("it is old".to_owned()), formed: true, ..ids[1].clone() };
    marked.write(&paths[1]).unwrap();
    let ClaimedDirectories { present, absent, .. } = claim(&paths, 1).unwrap();
    assert_eq!((present.len(), absent[0].reason.as_str()), (1, "it is old"));
    drop(present);
    assert_eq!(rejoin_directory(&paths[1], ids[1].cluster, ids[1].node, &[]).unwrap_err(), "it is old");
}

#[test]
fn an_identity_of_release_0_1_0_is_read() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 1);
    let id = &form_cluster(&paths)[0];
    let file = paths[0].join("cairn.json");
    let mut json: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let fields = json.as_object_mut().unwrap();
    fields.retain(|name, _| name != "lives" && name != "superseded" && name != "levels");
    fields.insert("format".to_owned(), 1.into());
    fields.insert("incarnation".to_owned(), 8.into());
    std::fs::write(&file, serde_json::to_vec(&json).unwrap()).unwrap();
    match identity::inspect_directory(&paths[0]).unwrap() {
        DirectoryContents::Disk(read) => {
            let lives = vec![Incarnation { incarnation: 8, instance: 0 }];
            let levels =
                cairn_storage_base::types::UpgradeLevels::settled_at(cairn_storage_base::types::ClusterLevel::V1);
            assert_eq!(*read, DiskIdentity { lives, formed: true, levels, ..id.clone() });
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn secrets_outlive_the_loss_of_the_first_disk_and_are_for_the_owner_only() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 2);
    form_cluster(&paths);
    let secret = secret::resolve_and_save_cluster_secret(&paths, None).unwrap();
    let (root, is_generated) = secret::resolve_and_save_root_credentials(&paths, None, true).unwrap();
    assert!(is_generated && root.is_some());
    assert_eq!(
        secret::resolve_and_save_root_credentials(&[dir.path().join("none")], None, false).unwrap(),
        (None, false)
    );
    for name in ["cluster-secret", "root-credentials"] {
        let mode = std::fs::metadata(paths[1].join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    let left = &paths[1..];
    assert_eq!(secret::resolve_and_save_cluster_secret(left, None).unwrap(), secret);
    assert_eq!(secret::resolve_and_save_root_credentials(left, None, true).unwrap(), (root, false));
    std::fs::remove_file(paths[0].join("cluster-secret")).unwrap();
    assert_eq!(secret::resolve_and_save_cluster_secret(&paths, None).unwrap(), secret);
    assert!(paths[0].join("cluster-secret").exists());
}

#[test]
fn configured_secrets_take_precedence_and_are_not_saved() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 1);
    form_cluster(&paths);
    let configured = ClusterSecret::new("  sixteen letters at least \n").unwrap();
    assert_eq!(secret::resolve_and_save_cluster_secret(&paths, Some(configured.clone())).unwrap(), configured);
    assert!(!paths[0].join("cluster-secret").exists());
    assert!(matches!(ClusterSecret::new("short"), Err(StartError::SecretTooShort)));
    let root = RootCredentials::new("access", "secret");
    assert_eq!(
        secret::resolve_and_save_root_credentials(&paths, Some(root.clone()), true).unwrap(),
        (Some(root.clone()), false)
    );
    assert!(!format!("{root:?} {configured:?}").contains("secret\""));
}

#[test]
fn an_identity_round_trips_through_its_file() {
    let dir = TempDir::new().unwrap();
    let paths = disk_paths(dir.path(), 3);
    let written = form_cluster(&paths)[1].clone();
    match identity::inspect_directory(&paths[1]).unwrap() {
        DirectoryContents::Disk(read) => assert_eq!(*read, DiskIdentity { formed: true, ..written }),
        other => panic!("{other:?}"),
    }
}
