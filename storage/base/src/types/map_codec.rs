//! The postcard encoding of [`ClusterMap`], which logs, stored state, files and messages all contain.
//!
//! A map with the default [`DataLayout`] has exactly the bytes of cluster levels 1 and 2. There the last field is an
//! `Option`, which postcard encodes like an enum of two variants. Each later format adds a variant, which older
//! releases reject as malformed.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    ClusterGeneration, ClusterId, ClusterLevel, ClusterMap, ClusterSettings, DataLayout, DiskEntry, DiskId, Epoch,
    GroupEntry, GroupLayout, NodeEntry, StorageRule,
};

#[derive(Serialize, Deserialize)]
struct EncodedClusterMap<'a> {
    cluster: ClusterId,
    epoch: Epoch,
    nodes: Cow<'a, [NodeEntry]>,
    disks: Cow<'a, [DiskEntry]>,
    groups: Cow<'a, [GroupEntry]>,
    generation: Cow<'a, ClusterGeneration>,
    gc_grace_ms: Option<u64>,
    tail: EncodedMapTail<'a>,
}

#[derive(Serialize, Deserialize)]
enum EncodedMapTail<'a> {
    NoOutAfter,
    OutAfter(u64),
    Level3 {
        out_after_ms: Option<u64>,
        layout: Cow<'a, DataLayout>,
    },
    Level4 {
        out_after_ms: Option<u64>,
        layout: Cow<'a, DataLayout>,
        storage_rule: StorageRule,
    },
    Level5 {
        out_after_ms: Option<u64>,
        layout: Cow<'a, DataLayout>,
        storage_rule: StorageRule,
        extra_copies: u8,
        shares: Cow<'a, [(DiskId, u16)]>,
        minio_defaults: bool,
    },
    Level7 {
        out_after_ms: Option<u64>,
        layout: Cow<'a, DataLayout>,
        storage_rule: StorageRule,
        extra_copies: u8,
        shares: Cow<'a, [(DiskId, u16)]>,
        minio_defaults: bool,
        new_buckets_need_policy: bool,
        group_layout: Cow<'a, GroupLayout>,
    },
}

impl Serialize for ClusterMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            cluster,
            epoch,
            nodes,
            disks,
            groups,
            generation,
            settings,
            layout,
            storage_rule,
            minio_defaults,
            new_buckets_need_policy,
            group_layout,
        } = self;
        let ClusterSettings { gc_grace_ms, out_after_ms } = *settings;
        let tail = if self.required_level() >= ClusterLevel::V7 {
            EncodedMapTail::Level7 {
                out_after_ms,
                layout: Cow::Borrowed(layout),
                storage_rule: *storage_rule,
                extra_copies: layout.extra_copies,
                shares: Cow::from(&layout.shares),
                minio_defaults: *minio_defaults,
                new_buckets_need_policy: *new_buckets_need_policy,
                group_layout: Cow::Borrowed(group_layout),
            }
        } else if self.required_level() >= ClusterLevel::V5 {
            let extra_copies = layout.extra_copies;
            let shares = Cow::from(&layout.shares);
            EncodedMapTail::Level5 {
                out_after_ms,
                layout: Cow::Borrowed(layout),
                storage_rule: *storage_rule,
                extra_copies,
                shares,
                minio_defaults: *minio_defaults,
            }
        } else if *storage_rule != StorageRule::default() {
            EncodedMapTail::Level4 { out_after_ms, layout: Cow::Borrowed(layout), storage_rule: *storage_rule }
        } else if *layout == DataLayout::default() {
            out_after_ms.map_or(EncodedMapTail::NoOutAfter, EncodedMapTail::OutAfter)
        } else {
            EncodedMapTail::Level3 { out_after_ms, layout: Cow::Borrowed(layout) }
        };
        let nodes = nodes.into();
        let disks = disks.into();
        let groups = groups.into();
        let generation = Cow::Borrowed(generation);
        EncodedClusterMap { cluster: *cluster, epoch: *epoch, nodes, disks, groups, generation, gc_grace_ms, tail }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ClusterMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = EncodedClusterMap::deserialize(deserializer)?;
        let minio_defaults = matches!(
            map.tail,
            EncodedMapTail::Level5 { minio_defaults: true, .. } | EncodedMapTail::Level7 { minio_defaults: true, .. }
        );
        let new_buckets_need_policy = matches!(map.tail, EncodedMapTail::Level7 { new_buckets_need_policy: true, .. });
        let group_layout = match &map.tail {
            EncodedMapTail::Level7 { group_layout, .. } => GroupLayout::clone(group_layout),
            _ => GroupLayout::default(),
        };
        let (out_after_ms, layout, storage_rule) = match map.tail {
            EncodedMapTail::NoOutAfter => (None, DataLayout::default(), StorageRule::default()),
            EncodedMapTail::OutAfter(out_after_ms) => {
                (Some(out_after_ms), DataLayout::default(), StorageRule::default())
            }
            EncodedMapTail::Level3 { out_after_ms, layout } => {
                (out_after_ms, layout.into_owned(), StorageRule::default())
            }
            EncodedMapTail::Level4 { out_after_ms, layout, storage_rule } => {
                (out_after_ms, layout.into_owned(), storage_rule)
            }
            EncodedMapTail::Level5 { out_after_ms, layout, storage_rule, minio_defaults: _, extra_copies, shares }
            | EncodedMapTail::Level7 { out_after_ms, layout, storage_rule, extra_copies, shares, .. } => {
                let layout = DataLayout { extra_copies, shares: shares.into_owned(), ..layout.into_owned() };
                (out_after_ms, layout, storage_rule)
            }
        };
        Ok(Self {
            cluster: map.cluster,
            epoch: map.epoch,
            nodes: map.nodes.into_owned(),
            disks: map.disks.into_owned(),
            groups: map.groups.into_owned(),
            generation: map.generation.into_owned(),
            settings: ClusterSettings { gc_grace_ms: map.gc_grace_ms, out_after_ms },
            layout,
            storage_rule,
            minio_defaults,
            new_buckets_need_policy,
            group_layout,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::types::{
        Compression, DedupMode, ErasureScheme, Leaver, PlacementRow, PlacementTable, ShardTable, Slot, StorageForm,
    };

    #[test]
    fn the_default_layout_keeps_the_encoding_of_level_1() {
        for out_after_ms in [None, Some(600_000)] {
            let settings = ClusterSettings { gc_grace_ms: Some(5), out_after_ms };
            let map = ClusterMap { settings, ..ClusterMap::default() };
            let fields = (map.cluster, map.epoch, &map.nodes, &map.disks, &map.groups, &map.generation, &map.settings);
            let old = postcard::to_stdvec(&fields).unwrap();
            assert_eq!(postcard::to_stdvec(&map).unwrap(), old);
            assert_eq!(postcard::from_bytes(&old), Ok(map));
        }
    }

    #[test]
    fn the_fields_of_level_5_are_encoded_and_need_that_level() {
        let default = DataLayout::default;
        let shares = vec![(DiskId([1; 16]), 250)];
        for layout in [DataLayout { extra_copies: 1, ..default() }, DataLayout { shares, ..default() }] {
            let map = ClusterMap { layout, ..ClusterMap::default() };
            assert_eq!(map.required_level(), ClusterLevel::V5);
            assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&map).unwrap()), Ok(map));
        }
    }

    #[test]
    fn minio_defaults_are_encoded_and_need_level_5() {
        let map = ClusterMap { minio_defaults: true, ..ClusterMap::default() };
        assert_eq!(map.required_level(), ClusterLevel::V5);
        assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&map).unwrap()), Ok(map));
    }

    #[test]
    fn requiring_a_policy_for_new_buckets_needs_level_7_and_keeps_the_other_settings() {
        for minio_defaults in [false, true] {
            let layout = DataLayout { extra_copies: 1, ..DataLayout::default() };
            let map = ClusterMap { new_buckets_need_policy: true, minio_defaults, layout, ..ClusterMap::default() };
            assert_eq!(map.required_level(), ClusterLevel::V7);
            assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&map).unwrap()), Ok(map));
        }
    }

    #[test]
    fn each_part_of_the_group_layout_is_encoded_and_needs_level_7() {
        let group = crate::types::GroupId(1);
        let default = GroupLayout::default;
        for group_layout in [
            GroupLayout { inline_limit_bytes: Some(0), ..default() },
            GroupLayout { at_inline_limit: vec![group], ..default() },
            GroupLayout { large_groups: vec![(group, 5)], ..default() },
            GroupLayout { pinned_disks: vec![(group, vec![DiskId([1; 16])])], ..default() },
        ] {
            let map = ClusterMap { group_layout, ..ClusterMap::default() };
            assert_eq!(map.required_level(), ClusterLevel::V7);
            assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&map).unwrap()), Ok(map));
        }
    }

    #[test]
    fn the_encoding_of_level_4_is_frozen() {
        let storage_rule =
            StorageRule { dedup: DedupMode::Content, compression: Compression::Zstd, ..StorageRule::default() };
        let map = ClusterMap { storage_rule, ..ClusterMap::default() };
        let bytes = postcard::to_stdvec(&map).unwrap();
        assert_eq!(hex::encode(&bytes[22..]), "03000100000000000180802001");
        assert_eq!(postcard::from_bytes(&bytes), Ok(map));
    }

    #[test]
    fn the_encoding_of_level_3_is_frozen() {
        let slots = vec![Slot { disk: DiskId([1; 16]), filling: false }, Slot { disk: DiskId([2; 16]), filling: true }];
        let row = PlacementRow { epoch: Epoch(7), slots, leaving: vec![Leaver { disk: DiskId([1; 16]), position: 1 }] };
        let table = Arc::new(PlacementTable::new(vec![row]).unwrap());
        let scheme = ErasureScheme::new(4, 2).unwrap();
        let layout = DataLayout {
            failures: 2,
            redundancy: StorageForm::Shards(scheme),
            epoch: Epoch(9),
            copies: Some(table.clone()),
            shards: None,
            retiring: vec![ShardTable { scheme, table }],
            ..DataLayout::default()
        };
        let map = ClusterMap { layout, ..ClusterMap::default() };
        let bytes = postcard::to_stdvec(&map).unwrap();
        let table = format!("02{}{}0107020003010001", "01".repeat(16), "02".repeat(16));
        assert_eq!(hex::encode(&bytes[22..]), format!("0200020104020901{table}00010402{table}"));
        assert_eq!(postcard::from_bytes(&bytes), Ok(map));
    }
}
