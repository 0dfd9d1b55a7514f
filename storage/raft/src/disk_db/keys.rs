//! Database keys of a replica's records (identity, vote, log positions) and log entries. Keys sort by group, then by
//! replica.

use cairn_storage_base::types::{GroupId, ReplicaId};

/// The kind of record that holds a replica's identity. This and the next kinds end a key in the state column family.
pub(crate) const REPLICA_RECORD: u8 = 0;
pub(crate) const VOTE: u8 = 1;
/// The kind of record that holds the last committed log id that was saved.
pub(crate) const COMMITTED: u8 = 2;
/// The kind of record that holds the last purged log id.
pub(crate) const PURGED: u8 = 3;
/// The kind of record that holds the id of the last log entry. It is written atomically with that entry so that a lost
/// log tail is detected.
pub(crate) const LAST_LOG_ID: u8 = 4;
/// The kind of record that holds the replica's recovery floor. Written from cluster level 7.
pub(crate) const RECOVERY_FLOOR: u8 = 5;

const PREFIX_LEN: usize = 12;
const STATE_KEY_LEN: usize = PREFIX_LEN + 1;
const LOG_KEY_LEN: usize = PREFIX_LEN + 8;

fn write_prefix(group: GroupId, replica: ReplicaId, out: &mut [u8]) {
    out[..4].copy_from_slice(&group.0.to_be_bytes());
    out[4..PREFIX_LEN].copy_from_slice(&replica.0.to_be_bytes());
}

/// Returns the database key of a replica's record of the given `kind`.
pub(crate) fn state_key(group: GroupId, replica: ReplicaId, kind: u8) -> [u8; STATE_KEY_LEN] {
    let mut key = [kind; STATE_KEY_LEN];
    write_prefix(group, replica, &mut key);
    key
}

/// Whether a key of the state column family belongs to a replica's identity record.
pub(crate) fn is_replica_record(key: &[u8]) -> bool {
    key.len() == STATE_KEY_LEN && key[PREFIX_LEN] == REPLICA_RECORD
}

/// The key of a log entry.
pub(crate) fn log_entry_key(group: GroupId, replica: ReplicaId, index: u64) -> [u8; LOG_KEY_LEN] {
    let mut key = [0; LOG_KEY_LEN];
    write_prefix(group, replica, &mut key);
    key[PREFIX_LEN..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Returns the log index in a log entry's database key; `None` for any other key.
pub(crate) fn parse_log_index(key: &[u8]) -> Option<u64> {
    let key: &[u8; LOG_KEY_LEN] = key.try_into().ok()?;
    key[PREFIX_LEN..].try_into().ok().map(u64::from_be_bytes)
}
