//! Fuzz targets for the state machine's stored values, keys and snapshot frames.

use bytes::Bytes;
use cairn_storage_api::meta::history::{BucketSnapshot, SnapshotKind, SnapshotSchedule};
use cairn_storage_api::meta::record::{
    AccessKey, BucketEvent, ChunkEntry, CompletedUpload, DirectoryEntry, EventFeed, EventQueue, IamGroup,
    NamedEntityDetails, NamedPolicy, OidcProvider, PartRecord, StoredBody, UploadRecord, UserRecord, UserRights,
    VersionRecord, Versioning,
};
use cairn_storage_base::types::{BucketId, ClusterMap, GroupId, ManifestId, UploadId, UserId, VersionId};
use cairn_storage_testing::assert_round_trip_if_decodes;
use cairn_storage_testing::samples::{self, BUCKET, DISK, MANIFEST, OWNER};

use crate::schema::history::{HistoryMark, parse_row_index_entry, parse_row_key, parse_row_mark};
use crate::schema::{
    KEY_PREFIX_LEN, KeyBuilder, MetaCf, PagePosition, SCHEMA_VERSION, parse_bucket_id, parse_current_key,
    parse_page_position, parse_referenced_hash, parse_referring_manifest, parse_time_and_id, parse_trailing_name,
    parse_upload_key,
};
use crate::snapshot::SnapshotFrame;
use crate::stored::history::{BucketHistory, DefaultWindow, HistorySweepPass, StoredSchedules, StoredSnapshot};
use crate::stored::{
    self, AppliedMarker, ChunkPage, GenerationPointer, GroupState, IdentityTotals, InlineBody, KeySuffix,
    ManifestHeader, ManifestKind, PartEntry, PartPage, PolicyAttachment, PresenceFlag, StoredBucket, StoredRepair,
    StoredResult, StoredSetting, StoredValue, UploadHandle, UserEpoch, VersionHead,
};

fn check_value_round_trip<T: StoredValue + std::fmt::Debug>(bytes: &[u8]) -> bool {
    assert_round_trip_if_decodes(
        bytes,
        |bytes| stored::decode::<T>(bytes, b"key").ok(),
        |value| stored::encode(value).unwrap_or_default(),
    )
}

/// Checks that decoding and re-encoding preserve a value that consists of a version byte and arbitrary bytes.
#[allow(clippy::expect_used, reason = "this is a test")]
fn check_raw_round_trip<T: StoredValue>(bytes: &[u8]) -> bool {
    stored::decode::<T>(bytes, b"key").is_ok_and(|value| {
        assert_eq!(stored::encode(&value).expect("any bytes"), bytes);
        true
    })
}

macro_rules! kinds {
    ($($number:literal $type:ty,)*) => {
        /// Fuzzes the decoding of a stored value. The first byte selects its type.
        #[allow(clippy::expect_used, reason = "this is a test")]
        pub fn meta_value(data: &[u8]) -> bool {
            let Some((kind, bytes)) = data.split_first() else { return false };
            match kind {
                $($number => check_value_round_trip::<$type>(bytes),)*
                100 => {
                    // A version's head decodes without its attributes, and matches the full record.
                    let Ok(record) = stored::decode::<VersionRecord>(bytes, b"key") else { return false };
                    let head: VersionHead = stored::decode(bytes, b"key").expect("a valid record has a valid head");
                    assert_eq!(head.into_record(record.attributes.clone()), record);
                    check_value_round_trip::<VersionRecord>(bytes)
                }
                101 => check_raw_round_trip::<InlineBody>(bytes),
                102 => check_raw_round_trip::<StoredSetting>(bytes),
                _ => false,
            }
        }
    };
}

kinds! {
    0 GenerationPointer,
    1 AppliedMarker,
    2 StoredBucket,
    3 ManifestHeader,
    4 ChunkPage,
    5 PartPage,
    6 StoredResult,
    7 UploadHandle,
    8 UploadRecord,
    9 PartRecord,
    10 CompletedUpload,
    11 KeySuffix,
    12 PresenceFlag,
    13 StoredRepair,
    14 UserRecord,
    15 UserId,
    16 DirectoryEntry,
    17 ClusterMap,
    18 GroupState,
    19 UserRights,
    20 AccessKey,
    21 IamGroup,
    22 NamedPolicy,
    23 PolicyAttachment,
    24 IdentityTotals,
    25 UserEpoch,
    26 BucketEvent,
    27 EventQueue,
    40 EventFeed,
    28 NamedEntityDetails,
    29 OidcProvider,
    50 BucketHistory,
    51 DefaultWindow,
    52 StoredSnapshot,
    53 StoredSchedules,
    54 HistorySweepPass,
}

pub fn value_seeds() -> Vec<Vec<u8>> {
    fn encode_seed<T: StoredValue>(kind: u8, value: &T) -> Vec<u8> {
        [vec![kind], stored::encode(value).unwrap_or_default()].concat()
    }
    let page_position = PagePosition { offset: 1 << 33, entry: 256 };
    let header = |kind| ManifestHeader { holders: 2, size: 1 << 40, kind, digests: None };
    let entry =
        PartEntry { number: 300, size: 6, body: StoredBody::Manifest(MANIFEST), checksum: Some(samples::checksum()) };
    // As release 0.1.0 wrote it: no generation, no settings.
    let map_v1 = {
        let map = samples::changing_map();
        let fields = (map.cluster, map.epoch, map.nodes, map.disks, map.groups);
        postcard::to_extend(&fields, vec![17, 1]).unwrap_or_default()
    };
    // The bucket format from before settings existed.
    let bucket_v1 = postcard::to_extend(&samples::bucket(), vec![2, 1, 0]).unwrap_or_default();
    let mark = HistoryMark { tick: 1 << 31, serial: 300 };
    let name = || "daily".to_owned();
    let id = VersionId::default();
    let kind = SnapshotKind::Scheduled(name());
    let snapshot = BucketSnapshot { name: name(), at_ms: 1 << 40, id, kind, expires_ms: Some(5) };
    let mut seeds = vec![
        encode_seed(0, &GenerationPointer { schema: SCHEMA_VERSION, generation: 300 }),
        encode_seed(1, &AppliedMarker(Bytes::from_static(b"marker"))),
        encode_seed(
            2,
            &StoredBucket::Present { record: samples::bucket(), epoch: 300, versioning: Versioning::Enabled },
        ),
        encode_seed(2, &StoredBucket::Purged),
        bucket_v1,
        encode_seed(3, &header(ManifestKind::Chunks)),
        encode_seed(3, &header(ManifestKind::Parts { count: 300, index: vec![(1, page_position)] })),
        encode_seed(4, &ChunkPage(vec![ChunkEntry::new([8; 32], 8 << 20); 2])),
        encode_seed(5, &PartPage(vec![entry])),
        encode_seed(7, &UploadHandle { initiated_ms: 1 << 40 }),
        encode_seed(8, &samples::upload()),
        encode_seed(9, &samples::part()),
        encode_seed(10, &samples::completed_upload()),
        encode_seed(11, &KeySuffix(Bytes::from_static(b"key\0\xff"))),
        encode_seed(12, &PresenceFlag),
        encode_seed(13, &StoredRepair { queued_ms: 5, known: vec![DISK] }),
        encode_seed(14, &samples::user()),
        encode_seed(15, &OWNER),
        encode_seed(16, &samples::directory_entry()),
        encode_seed(17, &samples::changing_map()),
        map_v1,
        encode_seed(18, &GroupState::default()),
        vec![18, 1, 5, 6, 7, 8, 9, 10, 1, 2, 3, 4, 5, 6, 7],
        encode_seed(100, &samples::version()),
        encode_seed(101, &InlineBody(Bytes::from_static(b"abc"))),
        encode_seed(19, &samples::rights()),
        encode_seed(20, &samples::access_key()),
        encode_seed(21, &samples::group()),
        encode_seed(22, &samples::policy()),
        encode_seed(28, &samples::details()),
        encode_seed(29, &samples::provider()),
        encode_seed(23, &PolicyAttachment { builtin: true }),
        encode_seed(24, &IdentityTotals { bytes: 300, policies: 1, groups: 2, users: Some(300) }),
        encode_seed(25, &UserEpoch(1 << 48 | 7)),
        encode_seed(26, &samples::event()),
        encode_seed(27, &samples::event_queue()),
        encode_seed(40, &samples::feed()),
        encode_seed(
            50,
            &BucketHistory { shifts: vec![(5, 300)], sweep: Some((mark, name())), ..BucketHistory::default() },
        ),
        encode_seed(51, &DefaultWindow { window_ms: 1000, since_s: 1 << 31, generation: 1 }),
        encode_seed(52, &StoredSnapshot { mark, snapshot }),
        encode_seed(53, &StoredSchedules(vec![(SnapshotSchedule { name: name(), every_ms: 1000, keep: 7 }, Some(5))])),
        encode_seed(54, &HistorySweepPass { next: BUCKET, is_behind: true }),
        encode_seed(102, &StoredSetting(Bytes::from_static(b"{}"))),
    ];
    seeds.extend(samples::results().into_iter().map(|result| encode_seed(6, &StoredResult(result))));
    seeds
}

pub fn key_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 6] = [
        b"\x03a\0b",
        b"\x04a\0/ba\0",
        b"\x02a\xffa\0\x01",
        b"\x01\0\0",
        b"\x00bucket",
        b"\x09\xff\xff\xff\xff\0\0\0\0\x01\xff\xff\xff\xff",
    ];
    let long = [&b"\x20"[..], &[7; 80]].concat();
    seeds.iter().map(|seed| seed.to_vec()).chain([long]).collect()
}

/// Fuzzes key encoding with two object keys: they round-trip, keep their order, and match exactly the right prefix
/// ranges. Parsing arbitrary bytes as a database key must either fail cleanly or round-trip.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn meta_key(data: &[u8]) -> bool {
    let Some((len, rest)) = data.split_first() else { return false };
    let (one, other) = rest.split_at(usize::from(*len).min(rest.len()));
    let keys = KeyBuilder::new(GroupId(5), 1);

    let current = |key: &[u8]| keys.current_version(BUCKET, key).bytes;
    assert_eq!(parse_current_key(&current(one)).as_deref(), Some(one));
    let upload =
        |key: &[u8], id: u8| keys.upload_record_key(BUCKET, key, u64::from_be_bytes([id; 8]), UploadId([id; 16])).bytes;
    for id in [0, 1, 0xff] {
        assert_eq!(parse_upload_key(&upload(one, id)).as_deref(), Some(one));
    }
    let version =
        |key: &[u8], log_index| keys.noncurrent_version(BUCKET, key, VersionId { log_index, position: 0 }).bytes;
    let row = |key: &[u8], tick| keys.history_row(BUCKET, key, HistoryMark::start_of_tick(tick)).bytes;
    assert_eq!(
        (parse_row_key(&row(one, 7)).as_deref(), parse_row_mark(&row(one, 7))),
        (Some(one), Some(HistoryMark::start_of_tick(7)))
    );
    if one != other {
        for ids in [(0, 0xff), (0xff, 0)] {
            assert_eq!(upload(one, ids.0) < upload(other, ids.1), one < other);
            assert_eq!(version(one, ids.0.into()) < version(other, ids.1.into()), one < other);
            assert_eq!(row(one, ids.0.into()) < row(other, ids.1.into()), one < other);
        }
        assert_eq!(current(one) < current(other), one < other);
    } else {
        assert!(version(one, 9) < version(one, 8));
    }
    let starts = one.starts_with(other);
    let uploads = keys.uploads_with_prefix(BUCKET, other);
    let currents = keys.current_with_prefix(BUCKET, other);
    assert_eq!((uploads.from..uploads.to).contains(&upload(one, 7)), starts);
    assert_eq!((currents.from..currents.to).contains(&current(one)), starts);
    let exact = keys.uploads_for_key(BUCKET, other);
    assert_eq!((exact.from..exact.to).contains(&upload(one, 7)), one == other);

    // Parse arbitrary bytes as a key of each table.
    let raw = keys.with_suffix(MetaCf::General, rest).bytes;
    let tail = |skip: usize| raw.get(KEY_PREFIX_LEN + skip..).unwrap_or_default();
    if let Some((time, id)) = parse_time_and_id::<16>(&raw) {
        assert_eq!(keys.garbage_entry(time, ManifestId(id)).bytes[KEY_PREFIX_LEN + 1..], *tail(1));
    }
    if let Some((time, hash)) = parse_time_and_id::<32>(&raw) {
        assert_eq!(keys.repair_order_key(time, &hash).bytes[KEY_PREFIX_LEN + 1..], *tail(1));
    }
    if let (Some(hash), Some(manifest)) = (parse_referenced_hash(&raw), parse_referring_manifest(&raw)) {
        assert_eq!(keys.chunk_reference(&hash, manifest).bytes, raw);
    }
    if let Some((mark, key)) = parse_row_index_entry(&raw) {
        assert_eq!(keys.row_index_key(BUCKET, mark, key.as_bytes()).bytes[KEY_PREFIX_LEN + 10..], *tail(10));
    }
    if let Some(bucket) = parse_bucket_id(&raw) {
        assert_eq!(keys.bucket_to_purge_key(bucket).bytes[KEY_PREFIX_LEN + 1..], *tail(1));
    }
    if let Some(page_position) = parse_page_position(&raw) {
        let id = tail(0).first_chunk().copied().expect("the id comes before the place");
        assert_eq!(keys.manifest_page(ManifestId(id), page_position).bytes, raw);
    }
    if let Some(name) = parse_trailing_name(&raw, 0) {
        assert_eq!(keys.directory_entry(name).bytes[KEY_PREFIX_LEN + 1..], *tail(1));
    }
    if let Some(name) = parse_trailing_name(&raw, 16) {
        let id = tail(1).first_chunk().copied().expect("the owner comes before the name");
        assert_eq!(keys.directory_by_owner_key(UserId(id), name).bytes[KEY_PREFIX_LEN + 1..], *tail(1));
    }
    // A parsed upload key re-encodes to a prefix of the raw key.
    if let Some(key) = parse_upload_key(&raw) {
        let bucket = tail(1).first_chunk().map(|bytes| BucketId(u64::from_be_bytes(*bytes))).expect("a bucket");
        let range = keys.uploads_for_key(bucket, &key);
        assert!(raw[KEY_PREFIX_LEN + 1..].starts_with(&range.from[KEY_PREFIX_LEN + 1..]));
    }
    !one.is_empty() && !other.is_empty()
}

pub fn frame_seeds() -> Vec<Vec<u8>> {
    let record =
        |cf: MetaCf, value: &'static [u8]| (cf as u8, Bytes::from_static(b"suffix"), Bytes::from_static(value));
    let frames = [
        SnapshotFrame::Head { schema: SCHEMA_VERSION, group: GroupId(3) },
        SnapshotFrame::Records(vec![
            record(MetaCf::Current, b"value"),
            record(MetaCf::General, b""),
            record(MetaCf::Inline, &[7; 300]),
        ]),
        SnapshotFrame::Records(Vec::new()),
        SnapshotFrame::End { records: 300, digest: [7; 32] },
    ];
    frames.iter().filter_map(|frame| frame.encode().ok()).collect()
}

/// Fuzzes the decoding of a snapshot frame.
pub fn snapshot_frame(data: &[u8]) -> bool {
    assert_round_trip_if_decodes(
        data,
        |bytes| SnapshotFrame::decode(bytes).ok(),
        |frame| frame.encode().unwrap_or_default(),
    )
}

cairn_storage_testing::fuzz_tests! {
    meta_value, value_seeds;
    meta_key, key_seeds;
    snapshot_frame, frame_seeds;
}
