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

use crate::check::availability::send_checked;
use crate::check::pieces;
use crate::cluster::{ClientRequest, SimCluster};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{HostId, now};
use crate::plan::pick_random;

const DISTINCT_CONTENTS: usize = 200;
const TYPICAL_OBJECTS: usize = 12;
/// The length of a short chunk, which is too long to be stored inline.
const SHORT_LEN: usize = 20_000;
/// The greatest and least time since their deletion at which contents recur under early collection.
const EARLY_GARBAGE_AGES: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(20)];
const COPY_SOURCE: &str = "x-amz-copy-source";

/// The contents of the objects that certainly exist.
static LIVE_OBJECTS: Mutex<BTreeMap<String, Bytes>> = Mutex::new(BTreeMap::new());
/// The contents of deleted objects, by the time of their deletion.
static DELETED_CONTENTS: Mutex<BTreeMap<Duration, Bytes>> = Mutex::new(BTreeMap::new());

/// A short chunk, a whole one, or two whole ones and a short one.
fn recurring_content(number: usize, chunk_len: usize) -> Bytes {
    seeded_bytes(number as u64, [SHORT_LEN, chunk_len, 30_000, 2 * chunk_len + SHORT_LEN][number % 4])
}

/// Returns whole chunks and a short one, which no other object has.
pub fn unique_content(cluster: &SimCluster, whole_chunks: usize) -> Bytes {
    seeded_bytes(random(), whole_chunks * cluster.plan.chunk_len() + SHORT_LEN)
}

fn seeded_bytes(seed: u64, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

pub fn new_key() -> String {
    format!("/objects/{:012x}", random::<u64>() >> 16)
}

pub async fn populate(cluster: &'static SimCluster) {
    for _ in 0..TYPICAL_OBJECTS {
        upload_new_object(cluster, cluster.gateways()[1], Duration::ZERO).await;
    }
}

pub async fn run_random_operation(cluster: &'static SimCluster, gateway: HostId) {
    let count = LIVE_OBJECTS.lock().len();
    let chosen_key = LIVE_OBJECTS.lock().keys().choose(&mut rand::rng()).cloned();
    match chosen_key {
        Some(key) if random_ratio(1, 4) => read_and_verify(cluster, gateway, &key).await,
        Some(key) if random_range(0..2 * TYPICAL_OBJECTS) < count => delete(cluster, gateway, &key).await,
        Some(key) if random_ratio(1, 4) => rename(cluster, gateway, &key).await,
        _ => {
            let stall = if random_ratio(1, 25) { random_range(1..35) } else { 0 };
            upload_new_object(cluster, gateway, Duration::from_secs(stall)).await;
        }
    }
}

async fn upload_new_object(cluster: &'static SimCluster, gateway: HostId, stall: Duration) -> Option<()> {
    let key = new_key();
    let plan = &cluster.plan;
    // These contents are about to be marked, are marked, or are being swept.
    let ages = if plan.collects_early { EARLY_GARBAGE_AGES } else { [plan.grace.mul_f64(2.3), plan.grace] };
    let [oldest, newest] = ages.map(|age| now().saturating_sub(age));
    let garbage = DELETED_CONTENTS.lock().range(oldest..newest).map(|(at, _)| *at).choose(&mut rand::rng());
    let garbage = garbage.filter(|_| random_ratio(2, 3)).and_then(|at| DELETED_CONTENTS.lock().remove(&at));
    let garbage = garbage.inspect(|_| journal::increment_counter("uploads of deleted contents"));
    let body = garbage.unwrap_or_else(|| recurring_content(random_range(0..DISTINCT_CONTENTS), plan.chunk_len()));
    put_or_multipart(cluster, gateway, &key, &body, stall).await?;
    register_object(cluster, &key, &body);
    Some(())
}

/// Writes an object, sometimes with a multipart upload.
async fn put_or_multipart(
    cluster: &'static SimCluster,
    gateway: HostId,
    key: &str,
    body: &Bytes,
    stall: Duration,
) -> Option<()> {
    let final_request = if random_ratio(1, 3) {
        let upload = SinglePartUpload::create(cluster, gateway, key).await?;
        send_checked(cluster, gateway, ClientRequest { body: body.clone(), stall, ..upload.part_request() }).await?;
        upload.complete_request(body)
    } else {
        ClientRequest { body: body.clone(), stall, ..ClientRequest::new("PUT", key) }
    };
    send_checked(cluster, gateway, final_request).await.map(drop)
}

/// Writes an object that the other clients leave alone.
pub async fn put_private(cluster: &'static SimCluster, gateway: HostId, key: &str, body: &Bytes) -> Option<()> {
    put_or_multipart(cluster, gateway, key, body, Duration::ZERO).await?;
    pieces::check_new_object(key, body, cluster.plan.chunk_len());
    Some(())
}

/// Checks a new object, and lets all clients use it.
pub fn register_object(cluster: &SimCluster, key: &str, body: &Bytes) {
    pieces::check_new_object(key, body, cluster.plan.chunk_len());
    LIVE_OBJECTS.lock().insert(key.to_owned(), body.clone());
}

pub fn register_copy(cluster: &SimCluster, key: &str, body: &Bytes) {
    journal::increment_counter("copies");
    pieces::check_new_copy(key, body, cluster.plan.chunk_len());
    LIVE_OBJECTS.lock().insert(key.to_owned(), body.clone());
}

pub async fn delete(cluster: &'static SimCluster, gateway: HostId, key: &str) {
    DELETED_CONTENTS.lock().extend(LIVE_OBJECTS.lock().remove(key).map(|body| (now(), body)));
    pieces::release_object(key, cluster.plan.min_grace());
    send_checked(cluster, gateway, ClientRequest::new("DELETE", key)).await;
}

/// Copies an object, and deletes it afterwards or at the same time.
async fn rename(cluster: &'static SimCluster, gateway: HostId, source: &str) {
    let copying = copy(cluster, gateway, source, LIVE_OBJECTS.lock()[source].clone());
    let deleting = async {
        sleep(cluster.plan.link_speed.latency * random_range(0..20)).await;
        delete(cluster, pick_random(&cluster.gateways()), source).await;
    };
    if random_ratio(1, 3) {
        tokio::join!(copying, deleting);
    } else {
        copying.await;
        deleting.await;
    }
}

async fn copy(cluster: &'static SimCluster, gateway: HostId, source: &str, body: Bytes) -> Option<()> {
    let key = new_key();
    let upload = if random() { Some(SinglePartUpload::create(cluster, gateway, &key).await?) } else { None };
    let (request, copied) = match &upload {
        Some(upload) => upload.copy_part_request(cluster, source, &body),
        None => {
            (ClientRequest { headers: vec![(COPY_SOURCE, source.to_owned())], ..ClientRequest::new("PUT", &key) }, body)
        }
    };
    let response = send_checked(cluster, gateway, request).await?;
    if !response.is_success() {
        if LIVE_OBJECTS.lock().contains_key(source) {
            fail!("linearizability: the copy source {source} is missing: {response}");
        }
        return None;
    }
    if let Some(upload) = upload {
        send_checked(cluster, gateway, upload.complete_request(&copied)).await?;
    }
    register_copy(cluster, &key, &copied);
    Some(())
}

/// A multipart upload of one part.
pub struct SinglePartUpload {
    target: String,
}

impl SinglePartUpload {
    pub async fn create(cluster: &'static SimCluster, gateway: HostId, key: &str) -> Option<Self> {
        let response = send_checked(cluster, gateway, ClientRequest::new("POST", &format!("{key}?uploads"))).await?;
        Some(Self { target: format!("{key}?uploadId={}", response.xml_elements("UploadId")[0]) })
    }

    fn part_request(&self) -> ClientRequest {
        ClientRequest::new("PUT", &format!("{}&partNumber=1", self.target))
    }

    /// Returns a request that copies some of `body` from `source`, and those bytes. They begin with a chunk, so the part
    /// has the same chunks whether they are shared or written again.
    pub fn copy_part_request(&self, cluster: &SimCluster, source: &str, body: &Bytes) -> (ClientRequest, Bytes) {
        let chunk_len = cluster.plan.chunk_len();
        let start = chunk_len * random_range(0..body.len().div_ceil(chunk_len));
        let end = body.len().min(start + pick_random(&[chunk_len, chunk_len + SHORT_LEN, body.len()]));
        let mut headers = vec![(COPY_SOURCE, source.to_owned())];
        if end - start < body.len() {
            headers.push(("x-amz-copy-source-range", format!("bytes={start}-{}", end - 1)));
        }
        (ClientRequest { headers, ..self.part_request() }, body.slice(start..end))
    }

    pub fn complete_request(&self, part: &[u8]) -> ClientRequest {
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", hex::encode(Md5::digest(part)));
        let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>").into();
        ClientRequest { body, ..ClientRequest::new("POST", &self.target) }
    }
}

async fn read_and_verify(cluster: &'static SimCluster, gateway: HostId, key: &str) {
    let Some(response) = send_checked(cluster, gateway, ClientRequest::new("GET", key)).await else { return };
    if LIVE_OBJECTS.lock().get(key).is_some_and(|body| *body != response.body) {
        fail!("linearizability: {key} is missing or has wrong bytes: {response}");
    }
}

/// Reads every object, also those whose upload was never acknowledged.
pub async fn verify_all(cluster: &'static SimCluster) {
    let listing =
        send_checked(cluster, cluster.gateways()[1], ClientRequest::new("GET", "/objects")).await.expect("a listing");
    let mut keys: BTreeSet<String> = listing.xml_elements("Key").iter().map(|key| format!("/objects/{key}")).collect();
    keys.extend(LIVE_OBJECTS.lock().keys().cloned());
    for key in keys {
        read_and_verify(cluster, cluster.gateways()[1], &key).await;
    }
}
