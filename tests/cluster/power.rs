//! Simulates power cuts in a cluster, by temporarily moving each node's disk to a volume that drops unsynced writes.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use rand::rngs::StdRng;

use super::TestCluster;
use crate::powercut::file::{IoMode, PAGE_LEN};
use crate::powercut::mount::MountedVolume;
use crate::powercut::volume::{MemoryVolume, ROOT_INODE};

const COPY_BUFFER_LEN: u64 = 1 << 20;

/// The volumes of all nodes, each mounted over its node's directory.
pub struct PowerCutVolumes(Vec<MountedVolume>);

impl PowerCutVolumes {
    /// Moves the disks of all nodes, which must be stopped, onto volumes. Returns `None` if mounting is not permitted.
    pub fn install(cluster: &TestCluster) -> Option<Self> {
        let mounted = cluster.nodes.iter().map(|node| {
            let mut volume = MemoryVolume::default();
            copy_into_volume(&mut volume, ROOT_INODE, &node.directory);
            MountedVolume::mount(volume, &node.directory)
        });
        mounted.collect::<Option<_>>().map(Self)
    }

    /// Cuts and restores the power of these nodes. They are running at the cut, and are left stopped.
    pub fn cut_power(&mut self, cluster: &mut TestCluster, nodes: &[usize], rng: &mut StdRng) {
        let surviving: Vec<MemoryVolume> = nodes.iter().map(|node| self.0[*node].cut_power(rng)).collect();
        for (node, surviving) in nodes.iter().zip(surviving) {
            cluster.kill(*node);
            self.0[*node].replace_volume(surviving);
        }
    }

    /// Moves the disks back. The nodes must be stopped.
    pub fn uninstall(self, cluster: &TestCluster) {
        for (node, mounted) in cluster.nodes.iter().zip(self.0) {
            let volume = mounted.unmount();
            for disk in node.disks() {
                fs::remove_dir_all(&disk).expect("the old disk is removed");
            }
            copy_out_of_volume(&volume, ROOT_INODE, &node.directory);
        }
    }
}

/// Copies the tree under `from` into the volume, preserving holes, and syncs all of it.
fn copy_into_volume(volume: &mut MemoryVolume, inode: u64, from: &Path) {
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let name = entry.file_name();
        let metadata = entry.metadata().expect("its metadata");
        if name == "lost+found" {
            continue;
        }
        let mode = u16::try_from(metadata.permissions().mode() & 0o7777).expect("twelve bits");
        let child_inode = volume.create(inode, &name, mode, metadata.is_dir()).expect("it is created");
        if metadata.is_dir() {
            copy_into_volume(volume, child_inode, &entry.path());
            continue;
        }
        let file = File::open(entry.path()).expect("a file");
        for at in copy_ranges(metadata.len()) {
            let mut bytes = vec![0; usize::try_from(at.end - at.start).expect("a piece")];
            file.read_exact_at(&mut bytes, at.start).expect("it is read");
            for_each_nonzero_page(&bytes, at.start, |page, at| {
                volume.write(child_inode, at, page, IoMode::Buffered).expect("it is written");
            });
        }
        volume.truncate(child_inode, metadata.len()).expect("it has its length");
        volume.sync_file(child_inode).expect("it is synced");
    }
    volume.sync_directory(inode).expect("it is synced");
}

/// Copies a directory out of the volume, preserving holes.
fn copy_out_of_volume(volume: &MemoryVolume, inode: u64, to: &Path) {
    for (name, child_inode) in volume.entries(inode).expect("a directory") {
        let to = to.join(name);
        let attributes = volume.attributes(child_inode).expect("its metadata");
        if attributes.is_directory {
            fs::create_dir(&to).expect("it is created");
            copy_out_of_volume(volume, child_inode, &to);
        } else {
            let file = File::create_new(&to).expect("it is created");
            for at in copy_ranges(attributes.len) {
                let bytes =
                    volume.read(child_inode, at.start, at.end - at.start, IoMode::Buffered).expect("it is read");
                for_each_nonzero_page(&bytes, at.start, |page, at| file.write_all_at(page, at).expect("it is written"));
            }
            file.set_len(attributes.len).expect("it has its length");
        }
        fs::set_permissions(&to, fs::Permissions::from_mode(attributes.mode.into())).expect("it has its mode");
    }
}

/// Splits a file's length into ranges that fit in memory.
fn copy_ranges(len: u64) -> impl Iterator<Item = Range<u64>> {
    (0..len).step_by(COPY_BUFFER_LEN as usize).map(move |start| start..len.min(start + COPY_BUFFER_LEN))
}

/// Calls `visit` for each non-zero page of `bytes`, which were read at offset `start`, and the page's offset.
fn for_each_nonzero_page(bytes: &[u8], start: u64, mut visit: impl FnMut(&[u8], u64)) {
    for (page, at) in bytes.chunks(PAGE_LEN as usize).zip((start..).step_by(PAGE_LEN as usize)) {
        if page.iter().any(|byte| *byte != 0) {
            visit(page, at);
        }
    }
}
