//! Fuzz targets for internal messages and request signatures.

use std::sync::Arc;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_api::meta::query::{
    ByteSelection, GroupStatistics, ListEntry, ListFrom, LocatedBytes, LocatedObject, ObjectQuery, SelectedPart,
    UploadEntry, UploadState, UserTable,
};
use cairn_storage_api::meta::record::{BucketSetting, ChunkSpan, RepairEntry, VersionSelector};
use cairn_storage_api::meta::{CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection};
use cairn_storage_api::status::{
    ChunkCopyStat, ClusterOverview, DiskHeartbeatState, ListedChunk, NodeHeartbeatState, PieceRelease, PieceStat,
    RefusedNode, ScanStatus, ScrubStatus, StoppedReplicaReport,
};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, Epoch, ErasureScheme, GenerationStamp, GroupId, Incarnation, Leaver, NodeId, PlacementRow,
    PlacementTable, ReplicaId, ShardTable, Slot,
};
use cairn_storage_testing::assert_round_trip_if_decodes;
use cairn_storage_testing::inputs::apply_edit_script;
use cairn_storage_testing::samples::{self, BUCKET, CLUSTER, DISK, MANIFEST, OWNER, UPLOAD};
use cairn_storage_testing::{level4, level5, level6};
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use crate::wire::auth::SignedBody;
use crate::wire::beat::{DeltaHeartbeat, HeartbeatDiskCounters, NodeSummary, RelayFeed, RelayFeedEntry};
use crate::wire::map_delta::{
    DiskRoutes, MapDelta, MapFreshness, MapRequest, MapUpdate, ViewRequest, ViewUpdate, message_digest,
};
use crate::wire::message::{DiskLocation, FullHeartbeat, ObjectLookupResult, RoutingView};
use crate::wire::{RpcAuthError, RpcContext, RpcSigner, RpcVerifier, decode, encode};

type ListRequest = (Option<ChunkId>, u32);
type HoldRequest = (Epoch, ChunkId);
type StatResponse = Vec<Option<ChunkCopyStat>>;
type CommandResponse = Result<CommandOutcome, Rejection>;

macro_rules! kinds {
    ($($number:literal $type:ty,)*) => {
        /// Fuzz target that decodes one internal message. The first byte of `data` selects the message's type.
        pub fn wire_message(data: &[u8]) -> bool {
            let Some((kind, bytes)) = data.split_first() else { return false };
            match kind {
                $($number => assert_round_trip_if_decodes::<$type>(bytes, |bytes| decode(bytes).ok(), |value| encode(value).unwrap_or_default()),)*
                _ => false,
            }
        }
    };
}

kinds! {
    0 RoutingView,
    1 FullHeartbeat,
    2 ClusterOverview,
    3 RpcContext,
    4 ScrubStatus,
    5 Vec<ChunkId>,
    6 ListRequest,
    7 HoldRequest,
    8 StatResponse,
    9 Vec<ListedChunk>,
    10 CommandEnvelope,
    11 CommandResponse,
    12 Query,
    13 QueryResponse,
    14 String,
    15 ScanStatus,
    16 Vec<ObjectQuery>,
    17 Vec<ObjectLookupResult>,
    18 DeltaHeartbeat,
    19 ViewRequest,
    20 ViewUpdate,
    21 MapUpdate,
    22 Vec<PieceRelease>,
    23 Vec<Option<PieceStat>>,
}

fn sample_location() -> DiskLocation {
    let life = Incarnation { incarnation: 300, instance: u64::MAX };
    DiskLocation { disk: DISK, node: NodeId(3), address: "h:1".to_owned(), life, synced: 9 }
}

fn sample_disk_report() -> DiskHeartbeatState {
    let why = "it is lost".to_owned();
    DiskHeartbeatState {
        id: DISK,
        lives: vec![Incarnation { incarnation: 1, instance: 0 }, sample_location().life],
        began: 1,
        synced: 2,
        up: true,
        capacity: 1 << 40,
        free: 1 << 39,
        chunks: 3,
        misplaced: 4,
        settled: false,
        ended: vec![StoppedReplicaReport { group: GroupId(1), replica: ReplicaId(2), broken: true, why }],
    }
}

fn sample_context() -> RpcContext {
    let life = sample_location().life;
    RpcContext { cluster: Some((CLUSTER, GenerationStamp { number: 1, id: 300 })), from: Some((DISK, life)), to: None }
}

fn sample_queries() -> Vec<Query> {
    let bucket = BUCKET;
    let key = "a/b".to_owned();
    vec![
        Query::Map,
        Query::DirectoryList { owner: Some(OWNER), prefix: "b".to_owned(), after: Some("c".to_owned()), limit: 1_000 },
        Query::Object {
            bucket,
            key: key.clone(),
            which: VersionSelector::Null,
            wanted: ByteSelection::Between(5, u64::MAX),
            limit: 16,
        },
        Query::List {
            bucket,
            prefix: key.clone(),
            delimiter: Some("/".to_owned()),
            from: ListFrom::AfterPrefix(key.clone()),
            limit: u32::MAX,
        },
        Query::Parts { bucket, key, upload: UPLOAD, after: 9, limit: 1_000 },
        Query::Collectable { hashes: vec![[7; 32], [8; 32]] },
        Query::BucketSettings { bucket },
        Query::UserTable { known: u64::MAX },
    ]
}

fn sample_responses() -> Vec<QueryResponse> {
    let settings = Some(300);
    let part = SelectedPart { number: 1, count: 2, checksum: Some(samples::checksum()) };
    let spans = vec![ChunkSpan { offset: 1 << 33, hash: [8; 32], len: 8 << 20, compressed_len: None }];
    let bytes = LocatedBytes::Chunks { spans, first: 1, last: 2, part: Some(part) };
    let object = LocatedObject { record: samples::version(), bytes };
    let key = ListEntry::Key("k".to_owned(), samples::version());
    vec![
        QueryResponse::Map(Some(Box::new(samples::map()))),
        QueryResponse::Users(vec![samples::user()]),
        QueryResponse::Directory(Some(samples::directory_entry())),
        QueryResponse::Bucket(Some((samples::bucket(), 300))),
        QueryResponse::Object { settings, object: Some(Box::new(object)), marker: None },
        QueryResponse::List { settings, entries: vec![key, ListEntry::CommonPrefix("p/".to_owned())], more: true },
        QueryResponse::Parts {
            settings,
            upload: UploadState::Completed(Box::new(samples::completed_upload())),
            parts: vec![samples::part()],
            more: false,
        },
        QueryResponse::Uploads { settings, entries: vec![UploadEntry::Upload(samples::upload())], more: false },
        QueryResponse::Repairs(vec![RepairEntry { hash: [8; 32], queued_ms: 5, known: vec![DISK] }]),
        QueryResponse::Statistics(GroupStatistics::default()),
        QueryResponse::Referrers([MANIFEST].into()),
        QueryResponse::Collectable { referenced: vec![true, false], grace_ms: 300 },
        QueryResponse::BucketSettings {
            settings,
            values: vec![(BucketSetting::Policy, bytes::Bytes::from_static(b"{}"))],
        },
        QueryResponse::UserTable { epoch: 300, table: None },
        QueryResponse::UserTable { epoch: 300, table: Some(Box::new(user_table())) },
        QueryResponse::TooLarge,
    ]
}

fn user_table() -> UserTable {
    UserTable {
        users: vec![samples::user()],
        rights: vec![(OWNER, samples::rights())],
        keys: vec![samples::access_key()],
        groups: vec![samples::group()],
        policies: vec![samples::policy()],
        roles: vec![samples::role()],
        details: vec![samples::details()],
        providers: vec![samples::provider()],
    }
}

/// Returns a map with placement tables of `rows` rows.
fn map_with_tables(rows: usize) -> ClusterMap {
    let slots = vec![Slot { disk: DISK, filling: true }];
    let leaving = vec![Leaver { disk: DISK, position: 0 }];
    let table = PlacementTable::new(vec![PlacementRow { epoch: Epoch(2), slots, leaving }; rows]).map(Arc::new);
    let mut map = samples::changing_map();
    map.layout.shards =
        ErasureScheme::new(4, 2).ok().zip(table.clone()).map(|(scheme, table)| ShardTable { scheme, table });
    map.layout.copies = table;
    map
}

fn map_updates() -> [MapUpdate; 3] {
    let new = map_with_tables(4);
    let changes =
        MapUpdate::Changes(vec![Arc::new(MapDelta::between(&map_with_tables(2), &new))], message_digest(&new));
    [changes, MapUpdate::Whole(Arc::new(new)), MapUpdate::Unchanged]
}

pub fn map_update_seeds() -> Vec<Vec<u8>> {
    map_updates().iter().map(|update| encode(update).unwrap_or_default()).collect()
}

/// Fuzz target that applies an update to a cluster map. Checks that changes yield only the map that the sender has.
pub fn map_update(data: &[u8]) -> bool {
    let Ok(update) = decode::<MapUpdate>(data) else { return false };
    let expected = if let MapUpdate::Changes(_, expected) = &update { Some(*expected) } else { None };
    if let Some(map) = update.apply(&Arc::new(map_with_tables(2))) {
        assert!(expected.is_none_or(|expected| message_digest(&*map) == expected));
        assert_eq!(encode(&map).and_then(|bytes| decode(&bytes)), Ok(map));
    }
    true
}

fn sample_delta_heartbeat(hello: &FullHeartbeat) -> DeltaHeartbeat {
    let summary = NodeSummary::from_heartbeat(hello, None);
    let version = summary.version();
    let entries = vec![RelayFeedEntry { summary: summary.clone(), up: true, rejected: vec![DISK] }];
    DeltaHeartbeat {
        cluster: CLUSTER,
        generation: hello.generation,
        node: hello.node.clone(),
        epoch: hello.epoch,
        version,
        summary: Some(summary),
        counters: hello.disks.iter().map(HeartbeatDiskCounters::from_report).collect(),
        settled_per_minute: 1,
        acknowledged: Some(version),
        corrections: vec![sample_location()],
        cursor: Some(version),
        feed: Some(RelayFeed { cursor: version, is_full: true, is_complete: false, entries }),
    }
}

pub fn message_seeds() -> Vec<Vec<u8>> {
    fn encode_seed<T: serde::Serialize>(kind: u8, value: &T) -> Vec<u8> {
        [vec![kind], encode(value).unwrap_or_default()].concat()
    }
    let map = Arc::new(samples::changing_map());
    let chunk = ChunkId { group: GroupId(1), hash: [7; 32] };
    let node = map.nodes[0].clone();
    let place = sample_location();
    let disk = sample_disk_report();
    let hello = FullHeartbeat {
        cluster: CLUSTER,
        node: node.clone(),
        session: u64::MAX,
        version: "0.1.0".to_owned(),
        epoch: Epoch(2),
        generation: GenerationStamp { number: 1, id: 300 },
        disks: vec![disk.clone()],
        old_copies: vec!["/d".to_owned()],
        places: vec![place.clone()],
        settled_per_minute: 1,
        leads: vec![crate::wire::LeaderClaim { group: GroupId(1), term: 3, replica: ReplicaId(2), disk: DISK }],
    };
    let node_report = NodeHeartbeatState {
        id: node.id,
        up: true,
        version: "0.1.0".to_owned(),
        epoch: Epoch(2),
        settled_per_minute: 1,
        disks: vec![disk],
    };
    let refused = RefusedNode { node: node.id, address: node.address.clone(), why: "another cluster's".to_owned() };
    let leaders = vec![(GroupId(1), ReplicaId(2), DISK)];
    let overview = ClusterOverview { map: map.clone(), nodes: vec![node_report], leaders, refused: vec![refused] };
    let lookup = ObjectQuery {
        bucket: BUCKET,
        key: "a/b".to_owned(),
        which: VersionSelector::Null,
        wanted: ByteSelection::All,
        limit: 64,
    };
    let absent = QueryResponse::Object { settings: Some(300), object: None, marker: None };
    let routes = DiskRoutes { up: vec![DISK], places: vec![place.clone()] };
    let request = MapRequest { known: Some(Epoch(2)), freshness: MapFreshness::Refreshed };
    let mut seeds = vec![
        encode_seed(0, &RoutingView { map: Arc::new(map_with_tables(2)), up: Vec::new(), places: Vec::new() }),
        encode_seed(18, &sample_delta_heartbeat(&hello)),
        encode_seed(19, &ViewRequest { map: request, routes: Some(message_digest(&routes)) }),
        encode_seed(20, &ViewUpdate { map: MapUpdate::Unchanged, routes: Some(routes) }),
        encode_seed(22, &vec![PieceRelease { id: chunk, epoch: Epoch(2), touched_ms: 5 }]),
        encode_seed(
            23,
            &vec![None, Some(PieceStat { id: chunk, len: 1, stored_ms: 5, touched_ms: 6, is_marked: true })],
        ),
        encode_seed(0, &RoutingView { map, up: vec![DISK], places: vec![place] }),
        encode_seed(1, &hello),
        encode_seed(2, &overview),
        encode_seed(3, &sample_context()),
        encode_seed(15, &ScanStatus { finished_ms: Some(5), chunks: 300, ..ScanStatus::default() }),
        encode_seed(4, &ScrubStatus { started_ms: Some(5), finished_ms: None, checked: 6, corrupt: 7, chunks: 300 }),
        encode_seed(5, &vec![chunk, chunk]),
        encode_seed(6, &(Some(chunk), 1_000u32)),
        encode_seed(7, &(Epoch(2), chunk)),
        encode_seed(8, &vec![None, Some(ChunkCopyStat { len: 8 << 20, stored_ms: 5 })]),
        encode_seed(9, &vec![ListedChunk { id: chunk, len: 1, touched_ms: 5, condemned_ms: Some(6) }]),
        encode_seed(14, &"why not"),
        encode_seed(16, &vec![lookup; 2]),
        encode_seed(17, &vec![Ok(absent), Err(ServiceError::Busy), Err(ServiceError::Refused("why".to_owned()))]),
    ];
    seeds.extend(map_updates().iter().map(|update| encode_seed(21, update)));
    seeds.extend(samples::envelopes().iter().map(|envelope| encode_seed(10, envelope)));
    let results = [samples::results(), level4::results(), level5::results(), level6::results()];
    seeds.extend(results.iter().flatten().map(|result| encode_seed(11, result)));
    let queries = [sample_queries(), level4::queries(), level5::queries(), level6::queries()];
    seeds.extend(queries.iter().flatten().map(|query| encode_seed(12, query)));
    let responses = [sample_responses(), level4::responses(), level5::responses(), level6::responses()];
    seeds.extend(responses.iter().flatten().map(|response| encode_seed(13, response)));
    seeds
}

const NOW_MS: u64 = 1_700_000_000_000;

pub fn proof_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 4] =
        [b"\x01", b"\0/v1/raft?x=1", b"\x03\x01\0\x20\x02\0", b"\x02\x01\0\x01\x03\0\x01\0\x60\x04\0"];
    seeds.map(<[u8]>::to_vec).to_vec()
}

/// Fuzz target for request signatures. Signs a request, renders it as text and mutates the text as `data` directs.
/// Checks that any request that still verifies equals the signed one.
pub fn wire_proof(data: &[u8]) -> bool {
    let Some((kind, script)) = data.split_first() else { return false };
    let Ok(secret) = ClusterSecret::new("a secret of the cluster") else { return false };
    let method = if kind % 2 == 0 { Method::POST } else { Method::PUT };
    let body = if kind % 4 < 2 { SignedBody::Chunk } else { SignedBody::Small(b"body") };
    let target = "/v1/disks/1/chunks/2?start=0&end=1";
    let context = sample_context();
    let mut headers = HeaderMap::new();
    RpcSigner::new(&secret, [7; 16]).add_signature_headers(&mut headers, &method, target, body, &context, NOW_MS);
    let verify = |method: &Method, target: &str, headers: &HeaderMap, now: u64| {
        let claims = RpcVerifier::with_challenge(&secret, [7; 16]).verify_headers_and_reject_replay(
            headers,
            method,
            target,
            || now,
        )?;
        claims.check_body(body).map(|()| claims.context)
    };
    assert_eq!(verify(&method, target, &headers, NOW_MS + 1), Ok(context));
    assert_eq!(verify(&method, target, &headers, NOW_MS + (1 << 30)), Err(RpcAuthError::Skewed));

    let mut lines = vec![format!("{method} {target}")];
    lines.extend(headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap_or_default())));
    let mut text = lines.join("\n").into_bytes();
    apply_edit_script(&mut text, script);
    let Some((other_method, other_target, other)) = parse_request_text(&text) else { return false };
    if let Ok(claims) = verify(&other_method, &other_target, &other, NOW_MS) {
        assert_eq!((other_method.as_str(), other_target.as_str(), claims), (method.as_str(), target, context));
        for name in ["x-cairn-time", "x-cairn-nonce", "x-cairn-challenge"] {
            assert_eq!(other.get(name), headers.get(name));
        }
    }
    true
}

fn parse_request_text(text: &[u8]) -> Option<(Method, String, HeaderMap)> {
    let mut lines = std::str::from_utf8(text).ok()?.split('\n');
    let (method, target) = lines.next()?.split_once(' ')?;
    let mut headers = HeaderMap::new();
    for line in lines {
        let (name, value) = line.split_once(": ")?;
        headers.insert(HeaderName::from_bytes(name.as_bytes()).ok()?, HeaderValue::from_str(value).ok()?);
    }
    Some((method.parse().ok()?, target.to_owned(), headers))
}

cairn_storage_testing::fuzz_tests! {
    wire_message, message_seeds;
    wire_proof, proof_seeds;
    map_update, map_update_seeds;
}
