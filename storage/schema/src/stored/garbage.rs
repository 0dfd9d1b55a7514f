//! The stored records of early garbage collection.

use cairn_storage_api::meta::garbage::GarbageRounds;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::stored;

/// The group's time when a download last held a manifest. Collection removes the record.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadHold(pub UnixMillis);

stored! {
    GarbageRounds, "rounds of garbage collection";
    ReadHold, "hold on a manifest";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::encode;

    #[test]
    fn the_formats_of_rounds_and_holds_are_pinned() {
        let began_ms = [6, 7, 8, 9, 10];
        let rounds =
            GarbageRounds { current: 2, log_index: 3, wanted: 4, swept_by: 5, began_ms, requested_ms: Some(11) };
        assert_eq!(encode(&rounds).unwrap(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 1, 11]);
        assert_eq!(encode(&ReadHold(300)).unwrap(), [1, 0xac, 2]);
    }
}
