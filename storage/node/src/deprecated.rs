//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::path::PathBuf;

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::types::GroupId;
use futures::future::BoxFuture;

use crate::{Node, NodeStatusHandle, PlannedRecovery, PlannedSalvage, RecoveryPlan, SalvageReport, StartStage};

impl Node {
    #[deprecated(note = "renamed to `group_readiness`")]
    pub fn ready(&self) -> Vec<(GroupId, bool)> {
        self.group_readiness()
    }

    #[deprecated(note = "renamed to `status_handle`")]
    pub fn watcher(&self) -> NodeStatusHandle {
        self.status_handle()
    }
}

impl PlannedRecovery {
    #[deprecated(note = "renamed to `reject_unaccepted_data_loss`")]
    pub fn check_data_loss(&self) -> Result<(), StartError> {
        self.reject_unaccepted_data_loss()
    }

    #[deprecated(note = "renamed to `close_disks`")]
    pub fn close(self) -> BoxFuture<'static, ()> {
        self.close_disks()
    }

    #[deprecated(note = "renamed to `changes`")]
    pub fn what(&self) -> &RecoveryPlan {
        self.changes()
    }

    #[deprecated(note = "renamed to `execute`")]
    pub fn go(self) -> BoxFuture<'static, Result<(), StartError>> {
        self.execute()
    }
}

impl PlannedSalvage {
    #[deprecated(note = "renamed to `prepare_salvaged_copies`")]
    pub fn plan(directories: Vec<PathBuf>) -> BoxFuture<'static, Result<Option<Self>, StartError>> {
        Self::prepare_salvaged_copies(directories)
    }

    #[deprecated(note = "renamed to `reports`")]
    pub fn what(&self) -> impl Iterator<Item = &SalvageReport> {
        self.reports()
    }

    #[deprecated(note = "renamed to `replace_originals`")]
    pub fn adopt(self) -> Result<Vec<PathBuf>, StartError> {
        self.replace_originals()
    }
}

impl StartStage {
    #[deprecated(note = "renamed to `may_wait_forever`")]
    pub fn is_wait(self) -> bool {
        self.may_wait_forever()
    }
}
