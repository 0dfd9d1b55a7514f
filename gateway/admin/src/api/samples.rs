//! Cluster maps for the tests of the admin API.

use std::sync::Arc;

use cairn_storage_base::types::{
    ClusterMap, DataLayout, DiskEntry, DiskState, Form, NodeEntry, NodeId, Row, Scheme, ShardTable, Slot, Table,
};
pub use cairn_storage_testing::fixtures::disk;

/// One node with disks 0 to 5, at 4+2. Each table has one row, in which disk `n` has slot `n`.
pub fn coded_map() -> ClusterMap {
    let table = |width: u8| {
        let slots = (0..width).map(|number| Slot { disk: disk(number), filling: false }).collect();
        Arc::new(Table::new(vec![Row { slots, ..Row::default() }]).unwrap())
    };
    let scheme = Scheme::new(4, 2).unwrap();
    let entry = |number| DiskEntry { id: disk(number), node: NodeId(1), weight: 1, state: DiskState::Active };
    ClusterMap {
        nodes: vec![NodeEntry { id: NodeId(1), address: String::new(), rack: String::new() }],
        disks: (0..6).map(entry).collect(),
        layout: DataLayout {
            redundancy: Form::Shards(scheme),
            copies: Some(table(3)),
            shards: Some(ShardTable { scheme, table: table(6) }),
            ..DataLayout::default()
        },
        ..ClusterMap::default()
    }
}
