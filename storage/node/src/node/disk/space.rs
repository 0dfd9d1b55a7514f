//! The free space of an open disk, which may span two file systems. Nothing here blocks.

use std::sync::atomic::Ordering;

use cairn_storage_api::cluster::report::MetadataDirectoryReport;
use cairn_storage_api::cluster::space::DiskSpace;
use cairn_storage_chunk::ChunkStoreUsage;

use super::LocalDisk;
use crate::node::metadata_dir::MetadataVolume;

impl LocalDisk {
    /// Returns the data directory's reserve. It grows with the volume, as other nodes assume. It shrinks only when the
    /// disk is reopened, because the databases are tuned for it.
    pub fn reserved_free_bytes(&self) -> u64 {
        self.reserve.bytes_for_capacity(self.store.usage().capacity).max(self.initial_reserve)
    }

    /// Returns the reserve that applies to [`Self::free_for_metadata`].
    pub fn metadata_reserve_bytes(&self) -> u64 {
        self.metadata_volume.as_deref().map_or_else(|| self.reserved_free_bytes(), MetadataVolume::reserve_share)
    }

    pub fn space(&self) -> DiskSpace {
        let ChunkStoreUsage { capacity, free, bytes: chunk_bytes, .. } = self.store.usage();
        let metadata_bytes = self.metadata_bytes.load(Ordering::Relaxed);
        let reserve = self.reserved_free_bytes();
        DiskSpace { file_system: self.device_id, capacity, free, reserve, chunk_bytes, metadata_bytes }
    }

    /// Whether the disk or its separate metadata directory is too full for new data.
    pub fn is_full(&self) -> bool {
        self.space().is_full() || self.metadata_volume.as_ref().is_some_and(|volume| volume.space().is_full())
    }

    pub fn metadata_report(&self) -> Option<MetadataDirectoryReport> {
        let space = self.metadata_volume.as_ref()?.space();
        Some(MetadataDirectoryReport { path: self.metadata_path.display().to_string(), space })
    }

    /// Returns the free bytes by which all nodes admit writes. A full metadata directory lowers them, because each
    /// chunk needs an entry in the index.
    pub fn writable_bytes(&self) -> u64 {
        // The result is compared with the data directory's reserve, so report the same fraction of that.
        let scaled = self.full_metadata_volume().and_then(|volume| {
            let product = u128::from(volume.free_share()) * u128::from(self.reserved_free_bytes());
            u64::try_from(product.checked_div(u128::from(volume.reserve_share()))?).ok()
        });
        self.store.usage().free.min(scaled.unwrap_or(u64::MAX))
    }

    /// Returns the free bytes that the metadata database can use.
    pub fn free_for_metadata(&self) -> u64 {
        self.metadata_volume.as_deref().map_or_else(|| self.store.usage().free, MetadataVolume::free_share)
    }

    /// Returns the separate metadata directory, if less than its reserve is free.
    pub(super) fn full_metadata_volume(&self) -> Option<&MetadataVolume> {
        self.metadata_volume.as_deref().filter(|volume| volume.is_below_reserve())
    }
}
