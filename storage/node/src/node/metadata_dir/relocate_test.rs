use std::time::Instant;

use cairn_storage_base::types::UpgradeLevels;
use cairn_storage_net::cluster::{FirstStartMode, claim_directories};

use super::*;
use crate::node::metadata_dir::volume::{MetadataVolume, RENEWAL_INTERVAL};

/// Returns a disk with stand-ins for its databases, and two empty destinations.
fn disk_at_level(level: ClusterLevel) -> (tempfile::TempDir, [PathBuf; 3]) {
    let parent = tempfile::tempdir().unwrap();
    let paths = ["disk", "a", "b"].map(|name| parent.path().join(name));
    paths.iter().for_each(|path| fs::create_dir(path).unwrap());
    let identity =
        claim_directories(&paths[..1], FirstStartMode::Cluster { groups: 1 }).unwrap().present.remove(0).identity;
    DiskIdentity { formed: true, levels: UpgradeLevels::settled_at(level), ..identity }.write(&paths[0]).unwrap();
    for file in ["meta/format", "meta/db/table", "chunks/index/table"] {
        fs::create_dir_all(paths[0].join(file).parent().unwrap()).unwrap();
        fs::write(paths[0].join(file), file).unwrap();
    }
    (parent, paths)
}

fn plan_move(disk: &Path, to: &Path) -> Result<MetadataMove, String> {
    MetadataMove::plan(&[disk.to_owned()], to, false).map(|mut moves| moves.remove(0)).map_err(|it| it.to_string())
}

fn assert_complete(disk: &Path) {
    let metadata = MetadataDir::locate(disk).unwrap();
    assert_eq!(fs::read(metadata.database_path().join("format")).unwrap(), b"meta/format");
    assert_eq!(fs::read(metadata.database_path().join("db/table")).unwrap(), b"meta/db/table");
    assert_eq!(fs::read(metadata.index_path().join("table")).unwrap(), b"chunks/index/table");
}

#[test]
fn a_move_that_stops_after_any_step_leaves_complete_metadata_and_a_repeat_cleans_up() {
    for step in 0..5 {
        let (_parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
        for (to, other) in [(&a, &b), (&b, &a)] {
            let planned = plan_move(&disk, to).unwrap();
            match step {
                0 => fs::create_dir(link::create_metadata_dir(to, planned.identity.disk).unwrap().join(META_DIR))
                    .unwrap(),
                1 => drop(planned.create_and_link().unwrap()),
                2 => link::write_identity(&planned.create_and_link().unwrap().path(), 1).unwrap(),
                3 => fs::remove_file(
                    link::create_metadata_dir(to, planned.identity.disk).unwrap().join(METADATA_IDENTITY_FILE),
                )
                .unwrap(),
                _ => planned.create_and_link().unwrap().increment_open_count().unwrap(),
            }
            drop(planned);
            assert_complete(&disk);
            plan_move(&disk, to).unwrap().run().unwrap();
            assert_complete(&disk);
            let entries =
                [to, other, &disk.join(META_DIR), &disk.join("chunks")].map(|it| it.read_dir().unwrap().count());
            assert_eq!(entries, [1, 0, 1, 0], "step {step}");
        }
    }
}

#[test]
fn a_stale_copy_is_refused_and_a_new_mount_point_is_adopted() {
    let (_parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
    let path = plan_move(&disk, &a).unwrap().run().unwrap();
    let image = b.join("image");
    let remounted = b.join(link::dir_name(&path));
    copy_and_verify_tree(&path, &image).unwrap();
    MetadataDir::locate(&disk).unwrap().increment_open_count().unwrap();
    durable::rename(&path, &remounted).unwrap();
    durable::rename(&image, &path).unwrap();
    assert!(MetadataDir::locate(&disk).unwrap_err().to_string().ends_with("is a stale copy"));
    assert_eq!(plan_move(&disk, &b).unwrap().run().unwrap(), remounted);
    assert_complete(&disk);
}

#[test]
fn a_snapshot_of_a_directory_in_use_becomes_stale() {
    let (_parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
    let planned = plan_move(&disk, &a).unwrap();
    let id = planned.identity.disk;
    let path = planned.run().unwrap();
    let volume = MetadataVolume::open(MetadataDir::locate(&disk).unwrap(), id, 1 << 20).unwrap().unwrap();
    copy_and_verify_tree(&path, &b).unwrap();
    for intervals in 1..=3 {
        volume.increment_open_count_if_due(Instant::now() + RENEWAL_INTERVAL * intervals).unwrap();
        volume.check_identity().unwrap();
        assert_complete(&disk);
    }
    fs::remove_dir_all(&path).unwrap();
    durable::rename(&b, &path).unwrap();
    assert!(MetadataDir::locate(&disk).unwrap_err().to_string().ends_with("is a stale copy"));
}

#[test]
fn a_missing_or_damaged_link_is_restored_from_its_backup() {
    let (_parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
    plan_move(&disk, &a).unwrap().run().unwrap();
    let file = disk.join(META_DIR).join(LINK_FILE);
    for damaged in ["", "\0\0\0", "cairn metadata link 1\n"] {
        fs::write(&file, damaged).unwrap();
        assert_complete(&disk);
        MetadataDir::locate(&disk).unwrap().increment_open_count().unwrap();
        assert_eq!(fs::read(&file).unwrap(), fs::read(disk.join(link::BACKUP_LINK_FILE)).unwrap());
    }
    fs::remove_dir_all(disk.join(META_DIR)).unwrap();
    assert!(plan_move(&disk, &b).unwrap().run().unwrap().starts_with(&b));
    assert_complete(&disk);
}

#[test]
fn a_local_database_that_is_restored_beside_the_backup_link_is_not_ignored() {
    let (_parent, [disk, a, image]) = disk_at_level(ClusterLevel::V5);
    copy_and_verify_tree(&disk, &image).unwrap();
    plan_move(&disk, &a).unwrap().run().unwrap();
    copy_and_verify_tree(&image, &disk).unwrap();
    assert!(plan_move(&disk, &a).err().unwrap().contains("meta.link records its move"));
    fs::remove_file(disk.join(link::BACKUP_LINK_FILE)).unwrap();
    assert_complete(&disk);
}

#[test]
fn a_disk_that_has_lost_both_links_stays_closed_until_it_is_linked_again() {
    let (_parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
    let planned = plan_move(&disk, &a).unwrap();
    let id = planned.identity.disk;
    let path = planned.run().unwrap();
    fs::remove_dir_all(disk.join(META_DIR)).unwrap();
    fs::write(disk.join(link::BACKUP_LINK_FILE), "junk").unwrap();
    assert!(MetadataDir::locate(&disk).unwrap_err().to_string().contains("both damaged"));
    fs::remove_file(disk.join(link::BACKUP_LINK_FILE)).unwrap();
    assert!(MetadataDir::locate(&disk).unwrap_err().to_string().contains("is missing"));
    assert!(plan_move(&disk, &b).err().unwrap().contains("has none"));
    let abandoned = link::create_metadata_dir(&a, id).unwrap();
    link::write_identity(&abandoned, 7).unwrap();
    assert!(plan_move(&disk, &a).err().unwrap().contains("has several"));
    fs::remove_dir_all(abandoned).unwrap();
    assert_eq!(plan_move(&disk, &a).unwrap().run().unwrap(), path);
    assert_complete(&disk);
}

#[test]
fn a_copy_of_a_disk_cannot_take_the_metadata_of_the_original() {
    let (parent, [disk, a, b]) = disk_at_level(ClusterLevel::V5);
    plan_move(&disk, &a).unwrap().run().unwrap();
    let copy = parent.path().join("copy");
    copy_and_verify_tree(&disk, &copy).unwrap();
    assert!(plan_move(&copy, &b).err().unwrap().contains("is a copy"));
    copy_and_verify_tree(&a, &b).unwrap();
    plan_move(&copy, &b).unwrap().run().unwrap();
    assert_complete(&copy);
    assert_complete(&disk);
}

#[test]
fn metadata_that_was_moved_onto_its_disk_follows_the_disk() {
    let (_parent, [disk, a, _]) = disk_at_level(ClusterLevel::V5);
    plan_move(&disk, &disk).unwrap().run().unwrap();
    durable::rename(&disk, &a).unwrap();
    assert_complete(&a);
}

#[test]
fn a_move_needs_level_5_and_a_destination_outside_the_metadata() {
    let (_parent, [disk, a, _]) = disk_at_level(ClusterLevel::V4);
    assert!(plan_move(&disk, &a).err().unwrap().contains("needs cluster level 5"));
    let (_parent, [disk, a, _]) = disk_at_level(ClusterLevel::V5);
    assert!(plan_move(&disk, &disk.join("meta/db")).err().unwrap().contains("inside"));
    let path = plan_move(&disk, &a).unwrap().run().unwrap();
    assert!(plan_move(&disk, &path).err().unwrap().contains("inside"));
}
