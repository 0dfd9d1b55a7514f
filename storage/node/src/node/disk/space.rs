//! The free space of an open disk, which may span two file systems. Nothing here blocks.

use std::sync::atomic::Ordering;

use cairn_storage_api::cluster::report::MetadataReport;
use cairn_storage_api::cluster::space::DiskSpace;
use cairn_storage_chunk::Usage;

use super::LocalDisk;
use crate::node::metadata_dir::MetadataVolume;

impl LocalDisk {
    /// Returns the data directory's reserve. It grows with the volume, as other nodes assume. It shrinks only when the
    /// disk is reopened, because the databases are tuned for it.
    pub fn reserve(&self) -> u64 {
        self.reserve.of(self.store.usage().capacity).max(self.initial_reserve)
    }

    /// Returns the reserve that applies to [`Self::free_for_metadata`].
    pub fn metadata_reserve(&self) -> u64 {
        self.metadata_volume.as_deref().map_or_else(|| self.reserve(), MetadataVolume::reserve_share)
    }

    pub fn space(&self) -> DiskSpace {
        let Usage { capacity, free, bytes: chunk_bytes, .. } = self.store.usage();
        let metadata_bytes = self.metadata_bytes.load(Ordering::Relaxed);
        let reserve = self.reserve();
        DiskSpace { file_system: self.file_system, capacity, free, reserve, chunk_bytes, metadata_bytes }
    }

    /// Whether the disk or its separate metadata directory is too full for new data.
    pub fn is_full(&self) -> bool {
        self.space().is_full() || self.metadata_volume.as_ref().is_some_and(|volume| volume.space().is_full())
    }

    pub fn metadata_report(&self) -> Option<MetadataReport> {
        let space = self.metadata_volume.as_ref()?.space();
        Some(MetadataReport { path: self.metadata_path.display().to_string(), space })
    }

    /// Returns the free bytes by which all nodes admit writes. A full metadata directory lowers them, because each
    /// chunk needs an entry in the index.
    pub fn writable_bytes(&self) -> u64 {
        // The result is compared with the data directory's reserve, so report the same fraction of that.
        let scaled = self.full_volume().and_then(|volume| {
            let product = u128::from(volume.free_share()) * u128::from(self.reserve());
            u64::try_from(product.checked_div(u128::from(volume.reserve_share()))?).ok()
        });
        self.store.usage().free.min(scaled.unwrap_or(u64::MAX))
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
