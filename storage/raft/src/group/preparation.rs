//! The blocking part of starting a replica: checks the disk's records, and opens the log and the state machine.

use std::io;
use std::sync::Arc;

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterId, GroupId, ReplicaId};

use super::replicas::{ReplicaOrigin, ReplicaStartError};
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::writer::RaftDbChange;
use crate::disk_db::{DiskDb, keys};
use crate::log_store::RaftLogStore;
use crate::settings::RaftSettings;
use crate::state_machine::StateMachineAdapter;
use crate::store::{StateMachineFactory, StateMachineStore};

/// A replica that is about to start.
pub(super) struct ReplicaOpener {
    pub(super) db: Arc<DiskDb>,
    pub(super) cluster: ClusterId,
    pub(super) group: GroupId,
    pub(super) replica: ReplicaId,
    pub(super) origin: ReplicaOrigin,
    pub(super) settings: RaftSettings,
    pub(super) stores: Arc<dyn StateMachineFactory>,
}

type OpenedReplica = (RaftLogStore, StateMachineAdapter, Arc<dyn StateMachineStore>);

impl ReplicaOpener {
    /// Blocks the thread.
    pub(super) fn open(self) -> Result<OpenedReplica, ReplicaStartError> {
        let Self { group, replica, .. } = self;
        let failed_error =
            |error: &dyn std::error::Error| ReplicaStartError::Failed { group, replica, why: error.to_string() };
        let has_record = self.check_startable_and_has_record()?;
        let log = RaftLogStore::open(self.db.clone(), group, replica, &self.settings).map_err(|error| {
            match error.kind() {
                io::ErrorKind::InvalidData => ReplicaStartError::Lost { group, replica, why: error.to_string() },
                _ => failed_error(&error),
            }
        })?;
        let store_error = |error: StoreError| match error {
            StoreError::Disk(why) => ReplicaStartError::Failed { group, replica, why },
            StoreError::State(why) => ReplicaStartError::Broken { group, replica, why },
        };
        let store = self.stores.open(self.db.database().clone(), group).map_err(store_error)?;
        if self.origin == ReplicaOrigin::New {
            if !log.is_empty() {
                return Err(self.refused_error("it is not new: it has voted or has log entries"));
            }
            // Remove leftovers of an interrupted start or of a retired replica.
            store.wipe().map_err(store_error)?;
        }
        if !has_record {
            self.write_replica_record().map_err(|error| failed_error(&error))?;
        }
        // Cached from here on, so that a repair can restore the record.
        self.db.load_recovery_floor(group, replica).map_err(|error| failed_error(&error))?;
        let machine = StateMachineAdapter::open(self.db.clone(), store.clone()).map_err(store_error)?;
        Ok((log, machine, store))
    }

    fn refused_error(&self, why: &str) -> ReplicaStartError {
        ReplicaStartError::Refused { group: self.group, replica: self.replica, why: why.to_owned() }
    }

    /// Returns whether the disk has this replica's identity record. Fails if the disk's records forbid starting it.
    fn check_startable_and_has_record(&self) -> Result<bool, ReplicaStartError> {
        let Self { group, replica, .. } = *self;
        let lost_error = |why: String| ReplicaStartError::Lost { group, replica, why };
        self.db.check_cluster(self.cluster).map_err(|error| self.refused_error(&error.to_string()))?;
        let records = self.db.list_replica_records().map_err(|error| ReplicaStartError::Failed {
            group,
            replica,
            why: error.to_string(),
        })?;
        let mut own_record = None;
        for record in records.into_iter().filter(|record| record.group == group) {
            if record.replica == replica {
                own_record = Some(record);
            } else if !record.retired {
                return Err(self.refused_error(&format!("replica {} of the group is on this disk", record.replica)));
            } else if record.replica > replica {
                return Err(
                    self.refused_error(&format!("a newer replica ({}) has since used this disk", record.replica))
                );
            }
        }
        match (own_record, self.origin) {
            (Some(record), _) if record.retired => {
                Err(self.refused_error("it was retired (deleted after it left the group)"))
            }
            (Some(_), _) => Ok(true),
            (None, ReplicaOrigin::New) => Ok(false),
            (None, ReplicaOrigin::Existing) => Err(lost_error("the disk has no record of it".to_owned())),
        }
    }

    fn write_replica_record(&self) -> io::Result<()> {
        let Self { cluster, group, replica, .. } = *self;
        let value = codec::encode_replica(&ReplicaRecord { cluster, group, replica, retired: false })?;
        let change = RaftDbChange::PutState { key: keys::state_key(group, replica, keys::REPLICA_RECORD), value };
        runtime::block_on(self.db.writer().write(vec![change], true))
    }
}
