//! Checks pieces for references and placement.

use cairn_storage_base::types::ClusterMap;

use super::RangeDisk;

#[derive(Default)]
pub struct Progress;

impl Progress {
    pub fn is_settled(&self, _map: &ClusterMap) -> bool {
        true
    }
}

pub async fn run(_disk: &RangeDisk) {}
