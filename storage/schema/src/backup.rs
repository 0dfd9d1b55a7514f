//! Database keys of backups and restores, and the choice of the records that a backup carries.

use cairn_storage_api::meta::record::BucketSetting;

use super::{DbKey, KeyBuilder, KeyRange, MetaCf, MetaTable};

/// The tables that describe one cluster's disks, logs, clocks and clients rather than its contents. The garbage queue
/// is among them, because a backup omits the manifests in it.
const CLUSTER_LOCAL_TABLES: [MetaTable; 19] = [
    MetaTable::Pointer,
    MetaTable::State,
    MetaTable::Marker,
    MetaTable::Level,
    MetaTable::Garbage,
    MetaTable::Rounds,
    MetaTable::ReadHold,
    MetaTable::Repair,
    MetaTable::RepairOrder,
    MetaTable::PendingWrite,
    MetaTable::PendingCounts,
    MetaTable::Map,
    MetaTable::Pressure,
    MetaTable::Feed,
    MetaTable::FeedEvent,
    MetaTable::BackupHold,
    MetaTable::Loading,
    MetaTable::VersionBase,
    MetaTable::Backup,
];

/// Whether a record belongs in a backup. `suffix` is its key without the group and generation prefix.
pub fn belongs_in_backup(cf: MetaCf, suffix: &[u8]) -> bool {
    match (cf, suffix) {
        (MetaCf::Operations, _) | (_, []) => false,
        // Only the expiry of a feed would remove this setting.
        (MetaCf::General, [table, .., setting]) if *table == MetaTable::Setting as u8 => {
            *setting != BucketSetting::Listened.key_byte()
        }
        (MetaCf::General, [table, ..]) => CLUSTER_LOCAL_TABLES.iter().all(|local| *local as u8 != *table),
        _ => true,
    }
}

impl KeyBuilder {
    pub fn backup_holds(&self) -> DbKey {
        self.table_key(MetaTable::BackupHold, &[])
    }

    pub fn load_progress_key(&self) -> DbKey {
        self.table_key(MetaTable::Loading, &[])
    }

    pub fn version_base(&self) -> DbKey {
        self.table_key(MetaTable::VersionBase, &[])
    }

    pub fn backup_destinations(&self) -> DbKey {
        self.table_key(MetaTable::Backup, &[&[1]])
    }

    pub fn unfinished_restore(&self) -> DbKey {
        self.table_key(MetaTable::Backup, &[&[2]])
    }

    /// Present while the group lists the chunks that a restore awaits.
    pub fn awaited_tracking_flag_key(&self) -> DbKey {
        self.table_key(MetaTable::Backup, &[&[3]])
    }

    pub fn awaited_chunk(&self, hash: &[u8; 32]) -> DbKey {
        self.table_key(MetaTable::Backup, &[&[4], hash])
    }

    pub fn awaited_chunks(&self) -> KeyRange {
        self.table_range(MetaTable::Backup, &[&[4]])
    }

    pub fn last_backup(&self) -> DbKey {
        self.table_key(MetaTable::Backup, &[&[0]])
    }
}
