//! A thinly provisioned volume: a loop device, whose sparse image is in a pool that a test can fill.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::fill_free_space;
use crate::harness::TmpfsDisk;

/// Unmounted when it is dropped.
pub struct ThinVolume {
    pub path: PathBuf,
    image: PathBuf,
    pool: TmpfsDisk,
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

impl ThinVolume {
    /// Creates and mounts a volume in `directory`, or returns `None` if that is not permitted. The file system's own
    /// structures are provisioned, and its free blocks are not.
    pub fn mount(directory: &Path, file_system: &str) -> Option<Self> {
        let (mebibytes, format_options): (u32, &[&str]) = match file_system {
            "ext4" => (192, &["-b", "4096", "-m", "0"]),
            _ => (320, &[]),
        };
        let len = u64::from(mebibytes) << 20;
        let volume = TmpfsDisk::mount(directory.join("pool"), mebibytes + 1)
            .map(|pool| Self { path: directory.join("volume"), image: pool.0.join("image"), pool })
            .filter(|volume| {
                File::create(&volume.image).and_then(|file| file.set_len(len)).expect("an image");
                fs::create_dir(&volume.path).expect("a mount point");
                succeeds(Command::new(format!("mkfs.{file_system}")).args(format_options).arg(&volume.image))
                    && succeeds(Command::new("fallocate").args(["--length", &len.to_string()]).arg(&volume.image))
                    && volume.mount_image()
                    && succeeds(Command::new("fstrim").arg(&volume.path))
            });
        if volume.is_none() {
            eprintln!("skipped: a loop volume with {file_system} cannot be mounted here");
        }
        volume
    }

    fn mount_image(&self) -> bool {
        succeeds(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.path))
    }

    pub fn sync(&self) {
        // This also reports the failures of earlier writes.
        let _ = rustix::fs::syncfs(File::open(&self.path).expect("the volume"));
    }

    /// Takes the rest of the pool, so that writes to new blocks of the volume fail when they are fsynced.
    pub fn fill_pool(&self) {
        self.sync();
        fill_free_space(&self.pool.0.join("filler"), 0);
    }

    pub fn free_pool(&self) {
        fs::remove_file(self.pool.0.join("filler")).expect("the pool was full");
    }

    /// Mounts the volume again, which writes the dirty pages and forgets the clean ones.
    pub fn reboot(&self) {
        assert!(succeeds(Command::new("umount").arg(&self.path)) && self.mount_image());
    }

    /// Continues from a copy of the image, which lacks all that is only in the volume's page cache.
    pub fn cut_power(&mut self) {
        let copy = self.path.with_extension("image");
        assert!(succeeds(Command::new("cp").arg("--sparse=always").arg(&self.image).arg(&copy)));
        self.image = copy;
        self.reboot();
    }
}

impl Drop for ThinVolume {
    fn drop(&mut self) {
        succeeds(Command::new("umount").arg("--lazy").arg(&self.path));
    }
}
