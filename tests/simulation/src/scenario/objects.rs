//! Clients that write objects of several chunks once, read them and delete them. Contents recur, so that uploads meet
//! their own chunks in every stage of garbage collection.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use rand::seq::IteratorRandom;
use rand::{random, random_range, random_ratio};

use crate::check::availability::send;
use crate::check::pieces;
use crate::cluster::{Call, Cluster};
use crate::machine::journal::fail;
use crate::machine::scheduler::{HostId, now};

const CONTENTS: usize = 200;
const TYPICAL_OBJECTS: usize = 12;

/// The contents of the objects that certainly exist.
static LIVE: Mutex<BTreeMap<String, Bytes>> = Mutex::new(BTreeMap::new());
/// The contents of deleted objects, by the time of their deletion.
static DELETED: Mutex<BTreeMap<Duration, Bytes>> = Mutex::new(BTreeMap::new());

/// A short chunk, a whole one, or two whole ones and a short one.
fn content(number: usize, chunk_len: usize) -> Bytes {
    let mut bytes = vec![0; [20_000, chunk_len, 30_000, 2 * chunk_len + 20_000][number % 4]];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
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
        Some(key) if random_range(0..2 * TYPICAL_OBJECTS) < count => {
            DELETED.lock().extend(LIVE.lock().remove(&key).map(|body| (now(), body)));
            pieces::release(&key, cluster.plan.least_grace());
            send(cluster, gateway, Call::new("DELETE", &key)).await;
        }
        _ => {
            let stall = if random_ratio(1, 25) { random_range(1..35) } else { 0 };
            upload(cluster, gateway, Duration::from_secs(stall)).await;
        }
    }
}

async fn upload(cluster: &'static Cluster, gateway: HostId, stall: Duration) -> Option<()> {
    let (key, chunk_len) = (format!("/objects/{:012x}", random::<u64>() >> 16), cluster.plan.chunk_len());
    // These contents are about to be marked, are marked, or are being swept.
    let [oldest, newest] = [2.3, 1.0].map(|factor| now().saturating_sub(cluster.plan.grace.mul_f64(factor)));
    let garbage = DELETED.lock().range(oldest..newest).map(|(at, _)| *at).choose(&mut rand::rng());
    let garbage = garbage.filter(|_| random_ratio(2, 3)).and_then(|at| DELETED.lock().remove(&at));
    let body = garbage.unwrap_or_else(|| content(random_range(0..CONTENTS), chunk_len));
    let put = |target: &str| Call { body: body.clone(), stall, ..Call::new("PUT", target) };
    let last = if random_ratio(1, 5) {
        let created = send(cluster, gateway, Call::new("POST", &format!("{key}?uploads"))).await?;
        let target = format!("{key}?uploadId={}", created.elements("UploadId")[0]);
        send(cluster, gateway, put(&format!("{target}&partNumber=1"))).await?;
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", hex::encode(Md5::digest(&body)));
        let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>").into();
        Call { body, ..Call::new("POST", &target) }
    } else {
        put(&key)
    };
    send(cluster, gateway, last).await?;
    pieces::acknowledge(&key, &body, chunk_len);
    LIVE.lock().insert(key, body);
    Some(())
}

async fn read(cluster: &'static Cluster, gateway: HostId, key: &str) {
    let Some(response) = send(cluster, gateway, Call::new("GET", key)).await else { return };
    if LIVE.lock().get(key).is_some_and(|body| *body != response.body) {
        fail!("linearizability: {key} is missing or has wrong bytes: {response}");
    }
}

pub async fn read_all(cluster: &'static Cluster) {
    let keys: Vec<String> = LIVE.lock().keys().cloned().collect();
    for key in keys {
        read(cluster, cluster.gateways()[1], &key).await;
    }
}
