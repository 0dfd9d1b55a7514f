//! Fetches the pieces of rows in which the disk has a new slot.

use cairn_storage_api::status::RowVersion;
use cairn_storage_base::types::{ClusterMap, DiskId};

use super::RangeDisk;

#[derive(Default)]
pub struct Progress;

impl Progress {
    pub fn filled(&self) -> Vec<RowVersion> {
        Vec::new()
    }

    pub fn remaining(&self) -> u64 {
        0
    }

    pub fn is_settled(&self, _map: &ClusterMap, _disk: DiskId) -> bool {
        true
    }
}

pub async fn run(_disk: &RangeDisk) {}
