//! The blocking part of starting a replica: checks the disk's records, and opens the log and the state machine.

use std::io;
use std::sync::Arc;

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterId, GroupId, ReplicaId};

use super::replicas::{Origin, StartError};
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::writer::Change;
use crate::disk_db::{DiskDb, keys};
use crate::log_store::Log;
use crate::settings::Settings;
use crate::state_machine::StateMachine;
use crate::store::{StateMachineStore, Stores};

/// A replica that is about to start.
pub(super) struct Preparation {
    pub(super) db: Arc<DiskDb>,
    pub(super) cluster: ClusterId,
    pub(super) group: GroupId,
    pub(super) replica: ReplicaId,
    pub(super) origin: Origin,
    pub(super) settings: Settings,
    pub(super) stores: Arc<dyn Stores>,
}

type Prepared = (Log, StateMachine, Arc<dyn StateMachineStore>);

impl Preparation {
    /// Blocks the thread.
    pub(super) fn run(self) -> Result<Prepared, StartError> {
        let Self { group, replica, .. } = self;
        let failed = |error: &dyn std::error::Error| StartError::Failed { group, replica, why: error.to_string() };
        let known = self.check_record()?;
        let log = Log::open(self.db.clone(), group, replica, &self.settings).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => StartError::Lost { group, replica, why: error.to_string() },
            _ => failed(&error),
        })?;
        let broken = |error: StoreError| match error {
            StoreError::Disk(why) => StartError::Failed { group, replica, why },
            StoreError::State(why) => StartError::Broken { group, replica, why },
        };
        let store = self.stores.open(self.db.database().clone(), group).map_err(broken)?;
        if self.origin == Origin::New {
            if !log.is_empty() {
                return Err(self.refused("it is not new: it has voted or has log entries"));
            }
            // Remove leftovers of an interrupted start or of a retired replica.
            store.wipe().map_err(broken)?;
        }
        if !known {
            self.write_record().map_err(|error| failed(&error))?;
        }
        // Cached from here on, so that a repair can restore the record.
        self.db.recovery_floor(group, replica).map_err(|error| failed(&error))?;
        let machine = StateMachine::open(self.db.clone(), store.clone()).map_err(broken)?;
        Ok((log, machine, store))
    }

    fn refused(&self, why: &str) -> StartError {
        StartError::Refused { group: self.group, replica: self.replica, why: why.to_owned() }
    }

    /// Returns whether the disk has this replica's identity record. Fails if the disk's records forbid starting it.
    fn check_record(&self) -> Result<bool, StartError> {
        let Self { group, replica, .. } = *self;
        let lost = |why: String| StartError::Lost { group, replica, why };
        self.db.check_cluster(self.cluster).map_err(|error| self.refused(&error.to_string()))?;
        let records =
            self.db.replicas().map_err(|error| StartError::Failed { group, replica, why: error.to_string() })?;
        let mut own = None;
        for record in records.into_iter().filter(|record| record.group == group) {
            if record.replica == replica {
                own = Some(record);
            } else if !record.retired {
                return Err(self.refused(&format!("replica {} of the group is on this disk", record.replica)));
            } else if record.replica > replica {
                return Err(self.refused(&format!("a newer replica ({}) has since used this disk", record.replica)));
            }
        }
        match (own, self.origin) {
            (Some(record), _) if record.retired => {
                Err(self.refused("it was retired (deleted after it left the group)"))
            }
            (Some(_), _) => Ok(true),
            (None, Origin::New) => Ok(false),
            (None, Origin::Existing) => Err(lost("the disk has no record of it".to_owned())),
        }
    }

    fn write_record(&self) -> io::Result<()> {
        let Self { cluster, group, replica, .. } = *self;
        let value = codec::encode_replica(&ReplicaRecord { cluster, group, replica, retired: false })?;
        let change = Change::PutState { key: keys::state(group, replica, keys::RECORD), value };
        runtime::block_on(self.db.writer().write(vec![change], true))
    }
}
