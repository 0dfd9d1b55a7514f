//! Database keys of backups and restores, and the choice of the records that a backup carries.

use cairn_storage_api::meta::record::Setting;

use super::{Cf, Key, KeyRange, Keys, Table};

/// The tables that describe one cluster's disks, logs, clocks and clients rather than its contents. The garbage queue
/// is among them, because a backup omits the manifests in it.
const LOCAL: [Table; 19] = [
    Table::Pointer,
    Table::State,
    Table::Marker,
    Table::Level,
    Table::Garbage,
    Table::Rounds,
    Table::ReadHold,
    Table::Repair,
    Table::RepairOrder,
    Table::PendingWrite,
    Table::PendingCounts,
    Table::Map,
    Table::Pressure,
    Table::Feed,
    Table::FeedEvent,
    Table::BackupHold,
    Table::Loading,
    Table::VersionBase,
    Table::Backup,
];

/// Whether a record belongs in a backup. `suffix` is its key without the group and generation prefix.
pub fn is_portable(cf: Cf, suffix: &[u8]) -> bool {
    match (cf, suffix) {
        (Cf::Operations, _) | (_, []) => false,
        // Only the expiry of a feed would remove this setting.
        (Cf::General, [table, .., setting]) if *table == Table::Setting as u8 => *setting != Setting::Listened.tag(),
        (Cf::General, [table, ..]) => LOCAL.iter().all(|local| *local as u8 != *table),
        _ => true,
    }
}

impl Keys {
    pub fn backup_holds(&self) -> Key {
        self.general(Table::BackupHold, &[])
    }

    pub fn loading(&self) -> Key {
        self.general(Table::Loading, &[])
    }

    pub fn version_base(&self) -> Key {
        self.general(Table::VersionBase, &[])
    }

    pub fn backup_destinations(&self) -> Key {
        self.general(Table::Backup, &[&[1]])
    }

    pub fn unfinished_restore(&self) -> Key {
        self.general(Table::Backup, &[&[2]])
    }

    /// Present while the group lists the chunks that a restore awaits.
    pub fn tracks_awaited_chunks(&self) -> Key {
        self.general(Table::Backup, &[&[3]])
    }

    pub fn awaited_chunk(&self, hash: &[u8; 32]) -> Key {
        self.general(Table::Backup, &[&[4], hash])
    }

    pub fn awaited_chunks(&self) -> KeyRange {
        self.table(Table::Backup, &[&[4]])
    }

    pub fn last_backup(&self) -> Key {
        self.general(Table::Backup, &[&[0]])
    }
}
