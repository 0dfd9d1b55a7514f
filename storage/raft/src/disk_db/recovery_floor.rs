//! Stores each replica's recovery floor: the log id that its log must reach before `cairn recover` may continue from it.
//! `cairn_storage_api::meta::garbage` explains why.

use std::collections::HashMap;
use std::io;

use cairn_storage_base::runtime;
use cairn_storage_base::types::{GroupId, ReplicaId};
use parking_lot::Mutex;

use super::writer::RaftDbChange;
use super::{DiskDb, keys};
use crate::consensus::{LogId, codec};

/// The floors that were read or written so far. The lock orders their writes, so that a floor never falls.
#[derive(Default)]
pub(super) struct RecoveryFloors(Mutex<HashMap<(GroupId, ReplicaId), Option<LogId>>>);

impl DiskDb {
    /// Returns a replica's recovery floor, if it has one. The first call for a replica blocks the thread.
    pub(crate) fn load_recovery_floor(&self, group: GroupId, replica: ReplicaId) -> io::Result<Option<LogId>> {
        if let Some(floor) = self.recovery_floors.0.lock().get(&(group, replica)) {
            return Ok(*floor);
        }
        let record = self.read_state_record(&keys::state_key(group, replica, keys::RECOVERY_FLOOR))?;
        let stored = record.map(|bytes| codec::decode_log_id(&bytes)).transpose()?.flatten();
        Ok(*self.recovery_floors.0.lock().entry((group, replica)).or_insert(stored))
    }

    /// Durably raises a replica's recovery floor to at least `floor`. Blocks the thread.
    pub(crate) fn raise_recovery_floor(&self, group: GroupId, replica: ReplicaId, floor: LogId) -> io::Result<()> {
        let stored = self.load_recovery_floor(group, replica)?;
        let written = {
            let mut floors = self.recovery_floors.0.lock();
            let highest = floors.entry((group, replica)).or_insert(stored);
            *highest = Some(floor).max(*highest);
            let key = keys::state_key(group, replica, keys::RECOVERY_FLOOR);
            self.writer()
                .write(vec![RaftDbChange::PutState { key, value: codec::encode_log_id(highest.as_ref())? }], true)
        };
        runtime::block_on(written)
    }
}
