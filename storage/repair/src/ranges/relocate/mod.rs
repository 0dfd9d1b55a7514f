//! Converts and hands over pieces.

use cairn_storage_api::status::RowVersion;
use cairn_storage_base::types::{ClusterMap, DiskId, Epoch, Scheme};

use super::RangeDisk;

#[derive(Default)]
pub struct Progress;

impl Progress {
    pub fn released(&self) -> Vec<RowVersion> {
        Vec::new()
    }

    pub fn retired(&self) -> Vec<(Scheme, Epoch)> {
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
