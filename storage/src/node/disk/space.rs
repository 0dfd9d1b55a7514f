//! The free space of an open disk, which may span two file systems. Nothing here blocks.

use std::sync::atomic::Ordering;

use cairn_storage_api::cluster::report::MetadataReport;
use cairn_storage_api::cluster::space::DiskSpace;
use cairn_storage_chunk::Usage;

use super::LocalDisk;
use crate::node::metadata_dir::MetadataVolume;

impl LocalDisk {
    pub fn space(&self, reserve: u64) -> DiskSpace {
        let Usage { capacity, free, bytes: chunk_bytes, .. } = self.store.usage();
        let metadata_bytes = self.metadata_bytes.load(Ordering::Relaxed);
        DiskSpace { file_system: self.file_system, capacity, free, reserve, chunk_bytes, metadata_bytes }
    }

    pub fn metadata_report(&self) -> Option<MetadataReport> {
        let space = self.metadata_volume.as_ref()?.space();
        Some(MetadataReport { path: self.metadata_path.display().to_string(), space })
    }

    /// Returns the free bytes by which all nodes admit writes. A full metadata directory lowers them, because each
    /// chunk needs an entry in the index.
    pub fn writable_bytes(&self) -> u64 {
        self.store.usage().free.min(self.full_volume().map_or(u64::MAX, MetadataVolume::free_share))
    }

    /// Returns the free bytes that the metadata database can use.
    pub fn free_for_metadata(&self) -> u64 {
        self.metadata_volume.as_deref().map_or_else(|| self.store.usage().free, MetadataVolume::free_share)
    }

    /// Returns the separate metadata directory, if less than its reserve is free.
    pub(super) fn full_volume(&self) -> Option<&MetadataVolume> {
        self.metadata_volume.as_deref().filter(|volume| volume.is_short())
    }
}
