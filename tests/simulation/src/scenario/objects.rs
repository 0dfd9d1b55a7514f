//! Clients that write objects of several chunks once, and read, rename and delete them. Contents recur, so that uploads
//! meet their own chunks in every stage of garbage collection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use rand::seq::IteratorRandom;
use rand::{random, random_range, random_ratio};
use tokio::time::sleep;

use crate::check::availability::send;
use crate::check::pieces;
use crate::cluster::{Call, Cluster};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{HostId, now};
use crate::plan::pick;

const CONTENTS: usize = 200;
const TYPICAL_OBJECTS: usize = 12;
/// The length of a short chunk, which is too long to be stored inline.
const SHORT_LEN: usize = 20_000;
/// The greatest and least time since their deletion at which contents recur under early collection.
const EARLY_GARBAGE_AGES: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(20)];
const COPY_SOURCE: &str = "x-amz-copy-source";

/// The contents of the objects that certainly exist.
static LIVE: Mutex<BTreeMap<String, Bytes>> = Mutex::new(BTreeMap::new());
/// The contents of deleted objects, by the time of their deletion.
static DELETED: Mutex<BTreeMap<Duration, Bytes>> = Mutex::new(BTreeMap::new());

/// A short chunk, a whole one, or two whole ones and a short one.
fn content(number: usize, chunk_len: usize) -> Bytes {
    generate(number as u64, [SHORT_LEN, chunk_len, 30_000, 2 * chunk_len + SHORT_LEN][number % 4])
}

/// Returns whole chunks and a short one, which no other object has.
pub fn unique_content(cluster: &Cluster, whole_chunks: usize) -> Bytes {
    generate(random(), whole_chunks * cluster.plan.chunk_len() + SHORT_LEN)
}

fn generate(seed: u64, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

pub fn new_key() -> String {
    format!("/objects/{:012x}", random::<u64>() >> 16)
}

pub async fn populate(cluster: &'static Cluster) {
    for _ in 0..TYPICAL_OBJECTS {
        upload(cluster, cluster.gateways()[1], Duration::ZERO).await;
    }
}

pub async fn operate(cluster: &'static Cluster, gateway: HostId) {
    let count = LIVE.lock().len();
    let chosen = LIVE.lock().keys().choose(&mut rand::rng()).cloned();
    match chosen {
        Some(key) if random_ratio(1, 4) => read(cluster, gateway, &key).await,
        Some(key) if random_range(0..2 * TYPICAL_OBJECTS) < count => delete(cluster, gateway, &key).await,
        Some(key) if random_ratio(1, 4) => rename(cluster, gateway, &key).await,
        _ => {
            let stall = if random_ratio(1, 25) { random_range(1..35) } else { 0 };
            upload(cluster, gateway, Duration::from_secs(stall)).await;
        }
    }
}

async fn upload(cluster: &'static Cluster, gateway: HostId, stall: Duration) -> Option<()> {
    let (key, plan) = (new_key(), &cluster.plan);
    // These contents are about to be marked, are marked, or are being swept.
    let ages = if plan.collects_early { EARLY_GARBAGE_AGES } else { [plan.grace.mul_f64(2.3), plan.grace] };
    let [oldest, newest] = ages.map(|age| now().saturating_sub(age));
    let garbage = DELETED.lock().range(oldest..newest).map(|(at, _)| *at).choose(&mut rand::rng());
    let garbage = garbage.filter(|_| random_ratio(2, 3)).and_then(|at| DELETED.lock().remove(&at));
    let garbage = garbage.inspect(|_| journal::count("uploads of deleted contents"));
    let body = garbage.unwrap_or_else(|| content(random_range(0..CONTENTS), plan.chunk_len()));
    store(cluster, gateway, &key, &body, stall).await?;
    acknowledge(cluster, &key, &body);
    Some(())
}

/// Writes an object, sometimes with a multipart upload.
async fn store(cluster: &'static Cluster, gateway: HostId, key: &str, body: &Bytes, stall: Duration) -> Option<()> {
    let last = if random_ratio(1, 3) {
        let upload = Upload::create(cluster, gateway, key).await?;
        send(cluster, gateway, Call { body: body.clone(), stall, ..upload.part() }).await?;
        upload.complete(body)
    } else {
        Call { body: body.clone(), stall, ..Call::new("PUT", key) }
    };
    send(cluster, gateway, last).await.map(drop)
}

/// Writes an object that the other clients leave alone.
pub async fn put(cluster: &'static Cluster, gateway: HostId, key: &str, body: &Bytes) -> Option<()> {
    store(cluster, gateway, key, body, Duration::ZERO).await?;
    pieces::acknowledge(key, body, cluster.plan.chunk_len());
    Some(())
}

/// Checks a new object, and lets all clients use it.
pub fn acknowledge(cluster: &Cluster, key: &str, body: &Bytes) {
    pieces::acknowledge(key, body, cluster.plan.chunk_len());
    LIVE.lock().insert(key.to_owned(), body.clone());
}

pub fn acknowledge_copy(cluster: &Cluster, key: &str, body: &Bytes) {
    journal::count("copies");
    pieces::acknowledge_copy(key, body, cluster.plan.chunk_len());
    LIVE.lock().insert(key.to_owned(), body.clone());
}

pub async fn delete(cluster: &'static Cluster, gateway: HostId, key: &str) {
    DELETED.lock().extend(LIVE.lock().remove(key).map(|body| (now(), body)));
    pieces::release(key, cluster.plan.least_grace());
    send(cluster, gateway, Call::new("DELETE", key)).await;
}

/// Copies an object, and deletes it afterwards or at the same time.
async fn rename(cluster: &'static Cluster, gateway: HostId, source: &str) {
    let copied = copy(cluster, gateway, source, LIVE.lock()[source].clone());
    let deleted = async {
        sleep(cluster.plan.link.latency * random_range(0..20)).await;
        delete(cluster, pick(&cluster.gateways()), source).await;
    };
    if random_ratio(1, 3) {
        tokio::join!(copied, deleted);
    } else {
        copied.await;
        deleted.await;
    }
}

async fn copy(cluster: &'static Cluster, gateway: HostId, source: &str, body: Bytes) -> Option<()> {
    let key = new_key();
    let upload = if random() { Some(Upload::create(cluster, gateway, &key).await?) } else { None };
    let (call, copied) = match &upload {
        Some(upload) => upload.copy_part(cluster, source, &body),
        None => (Call { headers: vec![(COPY_SOURCE, source.to_owned())], ..Call::new("PUT", &key) }, body),
    };
    let response = send(cluster, gateway, call).await?;
    if !response.is_success() {
        if LIVE.lock().contains_key(source) {
            fail!("linearizability: the copy source {source} is missing: {response}");
        }
        return None;
    }
    if let Some(upload) = upload {
        send(cluster, gateway, upload.complete(&copied)).await?;
    }
    acknowledge_copy(cluster, &key, &copied);
    Some(())
}

/// A multipart upload of one part.
pub struct Upload {
    target: String,
}

impl Upload {
    pub async fn create(cluster: &'static Cluster, gateway: HostId, key: &str) -> Option<Self> {
        let created = send(cluster, gateway, Call::new("POST", &format!("{key}?uploads"))).await?;
        Some(Self { target: format!("{key}?uploadId={}", created.elements("UploadId")[0]) })
    }

    fn part(&self) -> Call {
        Call::new("PUT", &format!("{}&partNumber=1", self.target))
    }

    /// Returns a request that copies some of `body` from `source`, and those bytes. They begin with a chunk, so the part
    /// has the same chunks whether they are shared or written again.
    pub fn copy_part(&self, cluster: &Cluster, source: &str, body: &Bytes) -> (Call, Bytes) {
        let chunk_len = cluster.plan.chunk_len();
        let start = chunk_len * random_range(0..body.len().div_ceil(chunk_len));
        let end = body.len().min(start + pick(&[chunk_len, chunk_len + SHORT_LEN, body.len()]));
        let mut headers = vec![(COPY_SOURCE, source.to_owned())];
        if end - start < body.len() {
            headers.push(("x-amz-copy-source-range", format!("bytes={start}-{}", end - 1)));
        }
        (Call { headers, ..self.part() }, body.slice(start..end))
    }

    pub fn complete(&self, part: &[u8]) -> Call {
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", hex::encode(Md5::digest(part)));
        let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>").into();
        Call { body, ..Call::new("POST", &self.target) }
    }
}

async fn read(cluster: &'static Cluster, gateway: HostId, key: &str) {
    let Some(response) = send(cluster, gateway, Call::new("GET", key)).await else { return };
    if LIVE.lock().get(key).is_some_and(|body| *body != response.body) {
        fail!("linearizability: {key} is missing or has wrong bytes: {response}");
    }
}

/// Reads every object, also those whose upload was never acknowledged.
pub async fn read_all(cluster: &'static Cluster) {
    let listing = send(cluster, cluster.gateways()[1], Call::new("GET", "/objects")).await.expect("a listing");
    let mut keys: BTreeSet<String> = listing.elements("Key").iter().map(|key| format!("/objects/{key}")).collect();
    keys.extend(LIVE.lock().keys().cloned());
    for key in keys {
        read(cluster, cluster.gateways()[1], &key).await;
    }
}
