//! The stored records of early garbage collection.

use cairn_storage_api::meta::garbage::Rounds;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::stored;

/// The group's time when a download last held a manifest. Collection removes the record.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ReadHold(pub UnixMillis);

stored! {
    Rounds, "rounds of garbage collection";
    ReadHold, "hold on a manifest";
}
