//! Transfers that outlast a cycle of early collection. Each has unique contents, so that no other object keeps its chunks.

use std::time::Duration;

use bytes::Bytes;
use rand::{random, random_range};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::objects::{self, Upload, new_key, unique_content};
use super::seconds;
use crate::check::availability::send;
use crate::check::pieces;
use crate::cluster::{Call, Cluster};
use crate::machine::journal::{self, fail, note};
use crate::machine::network;
use crate::machine::scheduler::{self, HostId};
use crate::plan::pick;

/// The number of whole chunks in a slow transfer. With fewer, it would fall below the gateway's minimum rate.
const CHUNKS: usize = 3;

fn transfer_time() -> Duration {
    seconds(65.0..95.0)
}

pub async fn operate(cluster: &'static Cluster, gateway: HostId) {
    match random_range(0..3) {
        0 => upload(cluster, gateway, random()).await,
        1 => download(cluster, gateway, random()).await,
        _ => copy_part(cluster, gateway).await,
    };
}

/// Runs one transfer of each kind. All must succeed.
pub async fn run_each(cluster: &'static Cluster) {
    let gateway = || pick(&cluster.gateways());
    let outcomes = tokio::join!(
        upload(cluster, gateway(), false),
        upload(cluster, gateway(), true),
        download(cluster, gateway(), false),
        download(cluster, gateway(), true),
        copy_part(cluster, gateway()),
    );
    if let Some(position) = <[_; 5]>::from(outcomes).iter().position(Option::is_none) {
        fail!("availability: slow transfer {position} has failed without a fault");
    }
}

/// Uploads slowly. A duplicate has the bytes of another object, which is deleted meanwhile.
async fn upload(cluster: &'static Cluster, gateway: HostId, is_duplicate: bool) -> Option<()> {
    let (key, body) = (new_key(), unique_content(cluster, CHUNKS));
    let original = new_key();
    if is_duplicate {
        objects::put(cluster, gateway, &original, &body).await?;
    }
    let deleted = async {
        if is_duplicate {
            sleep(seconds(0.0..30.0)).await;
            objects::delete(cluster, pick(&cluster.gateways()), &original).await;
        }
    };
    let uploaded = async {
        let call = Call { body: body.clone(), transfer_time: transfer_time(), ..Call::new("PUT", &key) };
        send(cluster, gateway, call).await?;
        objects::acknowledge(cluster, &key, &body);
        journal::count("slow uploads");
        Some(())
    };
    tokio::join!(uploaded, deleted).0
}

/// Downloads an object slowly, while it is overwritten or deleted.
async fn download(cluster: &'static Cluster, gateway: HostId, is_overwritten: bool) -> Option<()> {
    let (key, body, replacement) = (new_key(), unique_content(cluster, CHUNKS), unique_content(cluster, 0));
    objects::put(cluster, gateway, &key, &body).await?;
    let removed = async {
        sleep(seconds(1.0..10.0)).await;
        let other = pick(&cluster.gateways());
        if is_overwritten {
            pieces::release(&key, cluster.plan.least_grace());
            objects::put(cluster, other, &key, &replacement).await;
        } else {
            objects::delete(cluster, other, &key).await;
        }
    };
    let call = Call { transfer_time: transfer_time(), ..Call::new("GET", &key) };
    let response = tokio::join!(send(cluster, gateway, call), removed).0?;
    // A fault may have delayed the start of the download.
    let began_late = if is_overwritten { response.body == replacement } else { response.status == 404 };
    if !began_late && response.body != body {
        fail!("linearizability: a slow download of {key} has wrong bytes: {response}");
    }
    (!began_late).then(|| journal::count("slow downloads of removed objects"))
}

/// Copies an object into a part, deletes it, and completes the upload much later.
async fn copy_part(cluster: &'static Cluster, gateway: HostId) -> Option<()> {
    let (source, key, body) = (new_key(), new_key(), unique_content(cluster, 2));
    objects::put(cluster, gateway, &source, &body).await?;
    let upload = Upload::create(cluster, gateway, &key).await?;
    let (call, copied) = upload.copy_part(cluster, &source, &body);
    let response = send(cluster, gateway, call).await?;
    if !response.is_success() {
        fail!("linearizability: the copy source {source} is missing: {response}");
    }
    objects::delete(cluster, gateway, &source).await;
    sleep(transfer_time()).await;
    send(cluster, gateway, upload.complete(&copied)).await?;
    objects::acknowledge_copy(cluster, &key, &copied);
    Some(())
}

#[derive(Debug, Clone, Copy)]
pub enum PausePoint {
    /// A disk has the chunk, but the gateway does not know it yet.
    AfterWrite,
    /// The gateway has made its last check, and is about to send the commit. Only the group can still reject it.
    AtCommit,
}

/// An upload of one chunk, during which the separate gateway is paused.
pub struct PausedUpload {
    key: String,
    pub body: Bytes,
    request: JoinHandle<()>,
}

impl PausedUpload {
    /// Returns once the gateway is paused.
    pub async fn start(cluster: &'static Cluster, point: PausePoint) -> Self {
        let (gateway, key, body) = (cluster.gateways()[1], new_key(), unique_content(cluster, 0));
        if let PausePoint::AtCommit = point {
            let name = key.rsplit('/').next().expect("a name");
            network::pause_before_sending(vec![name.into(), blake3::hash(&body).as_bytes().into()]);
        }
        let call = Call { body: body.clone(), is_patient: true, ..Call::new("PUT", &key) };
        let request = tokio::spawn(async move {
            let (key, body) = (call.target.clone(), call.body.clone());
            if send(cluster, gateway, call).await.is_some() {
                pieces::acknowledge(&key, &body, cluster.plan.chunk_len());
            }
        });
        let is_reached = || match point {
            PausePoint::AfterWrite => pieces::tolerance(&body).is_some(),
            PausePoint::AtCommit => !scheduler::host(gateway).is_running(),
        };
        while !is_reached() && !request.is_finished() {
            scheduler::delay(Duration::from_micros(200)).await;
        }
        scheduler::pause(gateway);
        note!("the gateway is paused {point:?} of {key}");
        Self { key, body, request }
    }

    /// Resumes the gateway. Whatever it responds, the object must be absent or have its chunk.
    pub async fn resume(self, cluster: &'static Cluster) {
        let Self { key, body, request } = self;
        if pieces::tolerance(&body).is_none() && !request.is_finished() {
            journal::count("uploads resumed after their chunk was swept");
        }
        note!("the gateway resumes");
        scheduler::resume(cluster.gateways()[1]);
        request.await.expect("no panic");
        // The commit may arrive after the gateway has given up.
        sleep(Duration::from_secs(1)).await;
        if cluster.send(cluster.gateways()[0], Call::new("HEAD", &key)).await.is_success() {
            objects::acknowledge(cluster, &key, &body);
        }
    }
}
