//! Microbenchmarks of the request hot path, run by `make bench-micro`. Temporary files go to `TMPDIR`.
#![allow(clippy::unwrap_used, reason = "a benchmark should panic if its setup fails")]

use std::hint::black_box;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway::auth::sign::{RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers};
use cairn_gateway::auth::{self, AwsChunkedDecoder, ParsedAuth, PayloadEncoding, RequestHead, SignatureRules};
use cairn_gateway::policy::{ConditionContext, Policy, PolicyKind, PolicyRequest, Principal};
use cairn_storage::chunk::{self, ChunkStore};
use cairn_storage::meta::command::{NewBody, WriteCondition};
use cairn_storage::meta::query::ListFrom;
use cairn_storage::meta::record::{BucketRecord, ETag, ObjectAttributes};
use cairn_storage::meta::{self, Command, CommandBatch, CommandEnvelope, GroupStore, Query};
use cairn_storage::placement;
use cairn_storage::types::{
    BucketId, ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, GroupId, ManifestId, NodeEntry, NodeId, OperationId,
    UserId,
};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use md5::{Digest, Md5};

const NOW_MS: u64 = 1_700_000_000_000;
const GROUP: GroupId = GroupId(1);
const BUCKET: BucketId = BucketId(1);
const OWNER: UserId = UserId([1; 16]);
const MIB: usize = 1 << 20;

/// Signs a request and returns a closure that verifies it.
fn signed_request_verifier(
    hash: &str,
    extra_headers: &[(&'static str, &'static str)],
) -> impl Fn() -> PayloadEncoding + use<> {
    let header = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
    let mut headers: HeaderMap = extra_headers.iter().chain(&[("host", "localhost")]).map(header).collect();
    let method = Method::PUT;
    let raw_path = "/bucket/some/key";
    let rules = SignatureRules::for_s3("us-east-1");
    let request = RequestToSign { method: &method, raw_path, raw_query: "", headers: &headers };
    let signature_headers = build_signature_headers(
        &request,
        hash,
        SigningCredentials { access_key: "KEY", secret_key: "secret" },
        &rules,
        NOW_MS,
    );
    headers.extend(signature_headers.unwrap());
    move || {
        let head = RequestHead { method: &method, raw_path, raw_query: "", headers: &headers, bucket_of_host: "" };
        let ParsedAuth::Signed(request) = auth::parse_and_precheck_auth(&head, &rules, NOW_MS).unwrap() else {
            panic!("not signed")
        };
        request.verify("secret").unwrap()
    }
}

fn bench_signatures(criterion: &mut Criterion) {
    let verify = signed_request_verifier(UNSIGNED_PAYLOAD, &[]);
    criterion.bench_function("sigv4", |bencher| bencher.iter(&verify));

    let headers = [("x-amz-decoded-content-length", "1048576"), ("x-amz-trailer", "x-amz-checksum-crc32")];
    let PayloadEncoding::Chunked(payload) = signed_request_verifier("STREAMING-UNSIGNED-PAYLOAD-TRAILER", &headers)()
    else {
        panic!("plain")
    };
    let chunks = format!("10000\r\n{}\r\n", "a".repeat(1 << 16)).repeat(16);
    let body = Bytes::from(chunks + "0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n");
    criterion.bench_function("aws-chunked 1 MiB", |bencher| {
        bencher.iter(|| {
            let mut decoder = AwsChunkedDecoder::new(payload.clone());
            let mut out = Vec::new();
            decoder.decode_into(body.clone(), &mut out).unwrap();
            (out, decoder.finish_and_verify_trailers().unwrap())
        });
    });
}

fn bench_policies(criterion: &mut Criterion) {
    for (name, pattern) in [("policy", "a*".to_owned()), ("policy made to be slow", "*a".repeat(400) + "b")] {
        let statement = serde_json::json!({"Effect": "Allow", "Principal": "*", "Action": "s3:Get*",
            "Resource": "arn:aws:s3:::bucket/*", "Condition": {"StringLike": {"aws:Referer": vec![pattern; 20]}}});
        let policy = Policy::parse(format!(r#"{{"Statement": {statement}}}"#).as_bytes(), PolicyKind::Bucket).unwrap();
        let referer = "a".repeat(1_000);
        let context = ConditionContext::new().with_value("aws:Referer", referer.as_str());
        let action = "s3:GetObject";
        let resource = "arn:aws:s3:::bucket/key";
        let request = PolicyRequest { principal: &Principal::Anonymous, action, resource, context: &context };
        criterion.bench_function(name, |bencher| bencher.iter(|| policy.evaluate(black_box(&request))));
    }
}

fn random_chunk_id() -> ChunkId {
    ChunkId { group: GROUP, hash: rand::random() }
}

fn bench_placement(criterion: &mut Criterion) {
    let node = |id| NodeEntry { id: NodeId(id), address: String::new(), rack: format!("rack-{}", id % 3) };
    let disk =
        |id: u64| DiskEntry { id: DiskId(rand::random()), node: NodeId(id / 4), weight: 100, state: DiskState::Active };
    let map =
        ClusterMap { nodes: (0..30).map(node).collect(), disks: (0..120).map(disk).collect(), ..ClusterMap::default() };
    criterion.bench_function("placement on 120 disks", |bencher| {
        bencher.iter(|| placement::assigned_disks(&random_chunk_id(), &map))
    });
}

fn bench_chunk_store(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = ChunkStore::open(directory.path(), chunk::ChunkStoreOptions::default()).unwrap();
    let id = random_chunk_id();
    let data = Bytes::from(vec![7; MIB]);
    let put = |id| runtime.block_on(store.put(id, vec![data.clone()])).unwrap();
    put(id);
    let mut group = criterion.benchmark_group("chunk of 1 MiB");
    group.throughput(Throughput::Bytes(MIB as u64));
    group.bench_function("read", |bencher| bencher.iter(|| runtime.block_on(store.get(id, 0..MIB as u32)).unwrap()));
    group.bench_function("append", |bencher| bencher.iter(|| put(random_chunk_id())));
}

/// Measures the unavoidable cost of a PUT with three copies: hashing and synced writes.
#[expect(clippy::disallowed_methods, reason = "the bare system call is what is measured")]
fn bench_put_baseline(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().unwrap();
    let buffer = vec![7_u8; 9 * MIB];
    let data = &buffer[buffer.as_ptr().align_offset(4096)..][..8 * MIB];
    let mut options = std::fs::File::options();
    options.write(true).create(true).custom_flags(libc::O_DIRECT);
    let files = ["1", "2", "3"].map(|name| options.open(directory.path().join(name)).unwrap());
    let mut group = criterion.benchmark_group("floor of 8 MiB");
    group.throughput(Throughput::Bytes(data.len() as u64));
    group.bench_function("md5", |bencher| bencher.iter(|| Md5::digest(black_box(data))));
    group.bench_function("blake3", |bencher| bencher.iter(|| blake3::hash(black_box(data))));
    group.bench_function("three direct writes", |bencher| {
        bencher.iter(|| {
            std::thread::scope(|scope| {
                for file in &files {
                    scope.spawn(|| file.write_all_at(data, 0).and_then(|()| file.sync_data()).unwrap());
                }
            });
        });
    });
}

/// Measures the same for small objects: 64 writers do synced 4 KiB puts into each of three databases.
fn bench_small_put_baseline(criterion: &mut Criterion) {
    const WRITERS: u64 = 64;
    const PUTS_PER_WRITER: u64 = 16;
    let directory = tempfile::tempdir().unwrap();
    let mut write_options = rocksdb::WriteOptions::default();
    write_options.set_sync(true);
    let databases = ["1", "2", "3"].map(|name| rocksdb::DB::open_default(directory.path().join(name)).unwrap());
    let value: [u8; 4096] = rand::random();
    let write = |db: &rocksdb::DB| {
        (0..PUTS_PER_WRITER).for_each(|_| db.put_opt(random_chunk_id().hash, value, &write_options).unwrap())
    };
    let mut group = criterion.benchmark_group("floor of 4 KiB");
    group.throughput(Throughput::Elements(WRITERS * PUTS_PER_WRITER));
    group.bench_function("three synced databases", |bencher| {
        bencher.iter(|| {
            std::thread::scope(|scope| {
                for db in (0..WRITERS).flat_map(|_| &databases) {
                    scope.spawn(|| write(db));
                }
            });
        });
    });
}

fn small_put_command(number: u32) -> Command {
    Command::PutObject {
        bucket: BUCKET,
        key: format!("{}/{:016x}", number % 10, rand::random::<u64>()),
        condition: WriteCondition::Always,
        owner: OWNER,
        size: 1024,
        etag: ETag { md5: [0; 16], parts: None },
        checksum: None,
        attributes: ObjectAttributes::default(),
        body: NewBody::Inline { id: ManifestId::random(), bytes: Bytes::from_static(&[7; 1024]) },
    }
}

fn bench_metadata(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().unwrap();
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let families = meta::column_families(&rocksdb::Cache::new_lru_cache(64 * MIB));
    let db = rocksdb::DB::open_cf_with_opts(&options, directory.path(), families).unwrap();
    let store = GroupStore::open(Arc::new(db), GROUP).unwrap();
    let mut index = 0_u64;
    let mut apply = |commands: Vec<Command>| {
        let operation = || OperationId { issued_ms: NOW_MS, random: rand::random() };
        let envelope =
            |command| CommandEnvelope { operation: operation(), command, judged: vec![(BUCKET, 0)], author: None };
        let batch = CommandBatch { stamped_ms: NOW_MS, envelopes: commands.into_iter().map(envelope).collect() };
        index += 1;
        assert!(store.apply(&[(index, batch)], &index.to_be_bytes()).unwrap().iter().flatten().all(Result::is_ok));
    };
    let name = "bucket".to_owned();
    let region = String::new();
    let bucket = BucketRecord { id: BUCKET, name, owner: OWNER, region, created_ms: 0, sealed: false };
    apply(vec![Command::CreateBucket { bucket }]);
    (0..100).for_each(|_| apply((0..1_000).map(small_put_command).collect()));
    for (name, delimiter) in [("list 1,000 keys", None), ("list ten prefixes", Some("/".to_owned()))] {
        let list =
            Query::List { bucket: BUCKET, prefix: String::new(), delimiter, from: ListFrom::Start, limit: 1_000 };
        criterion.bench_function(name, |bencher| bencher.iter(|| store.query(&list).unwrap()));
    }
    criterion
        .bench_function("apply 16 puts", |bencher| bencher.iter(|| apply((0..16).map(small_put_command).collect())));
}

criterion_group!(
    benches,
    bench_signatures,
    bench_policies,
    bench_placement,
    bench_chunk_store,
    bench_put_baseline,
    bench_small_put_baseline,
    bench_metadata
);
criterion_main!(benches);
