//! Transfers that outlast a cycle of early collection. Each has unique contents, so that no other object keeps its chunks.

use std::time::Duration;

use bytes::Bytes;
use rand::{random, random_range};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::objects::{self, SinglePartUpload, new_key, unique_content};
use super::random_seconds;
use crate::check::availability::send_checked;
use crate::check::pieces;
use crate::cluster::{ClientRequest, SimCluster};
use crate::machine::journal::{self, fail, note};
use crate::machine::network;
use crate::machine::scheduler::{self, HostId};
use crate::plan::pick_random;

/// The number of whole chunks in a slow transfer. With fewer, it would fall below the gateway's minimum rate.
const TRANSFER_CHUNKS: usize = 3;

fn random_transfer_time() -> Duration {
    random_seconds(65.0..95.0)
}

pub async fn run_random_transfer(cluster: &'static SimCluster, gateway: HostId) {
    match random_range(0..3) {
        0 => upload_slowly(cluster, gateway, random()).await,
        1 => download_slowly(cluster, gateway, random()).await,
        _ => copy_part_and_complete_late(cluster, gateway).await,
    };
}

/// Runs one transfer of each kind. All must succeed.
pub async fn run_each_kind(cluster: &'static SimCluster) {
    let gateway = || pick_random(&cluster.gateways());
    let outcomes = tokio::join!(
        upload_slowly(cluster, gateway(), false),
        upload_slowly(cluster, gateway(), true),
        download_slowly(cluster, gateway(), false),
        download_slowly(cluster, gateway(), true),
        copy_part_and_complete_late(cluster, gateway()),
    );
    if let Some(position) = <[_; 5]>::from(outcomes).iter().position(Option::is_none) {
        fail!("availability: slow transfer {position} has failed without a fault");
    }
}

/// Uploads slowly. A duplicate has the bytes of another object, which is deleted meanwhile.
async fn upload_slowly(cluster: &'static SimCluster, gateway: HostId, is_duplicate: bool) -> Option<()> {
    let key = new_key();
    let body = unique_content(cluster, TRANSFER_CHUNKS);
    let original = new_key();
    if is_duplicate {
        objects::put_private(cluster, gateway, &original, &body).await?;
    }
    let deleting = async {
        if is_duplicate {
            sleep(random_seconds(0.0..30.0)).await;
            objects::delete(cluster, pick_random(&cluster.gateways()), &original).await;
        }
    };
    let uploading = async {
        let call = ClientRequest {
            body: body.clone(),
            transfer_time: random_transfer_time(),
            ..ClientRequest::new("PUT", &key)
        };
        send_checked(cluster, gateway, call).await?;
        objects::register_object(cluster, &key, &body);
        journal::increment_counter("slow uploads");
        Some(())
    };
    tokio::join!(uploading, deleting).0
}

/// Downloads an object slowly, while it is overwritten or deleted.
async fn download_slowly(cluster: &'static SimCluster, gateway: HostId, is_overwritten: bool) -> Option<()> {
    let key = new_key();
    let body = unique_content(cluster, TRANSFER_CHUNKS);
    let replacement = unique_content(cluster, 0);
    objects::put_private(cluster, gateway, &key, &body).await?;
    let removing = async {
        sleep(random_seconds(1.0..10.0)).await;
        let other = pick_random(&cluster.gateways());
        if is_overwritten {
            pieces::release_object(&key, cluster.plan.min_grace());
            objects::put_private(cluster, other, &key, &replacement).await;
        } else {
            objects::delete(cluster, other, &key).await;
        }
    };
    let call = ClientRequest { transfer_time: random_transfer_time(), ..ClientRequest::new("GET", &key) };
    let response = tokio::join!(send_checked(cluster, gateway, call), removing).0?;
    // A fault may have delayed the start of the download.
    let began_late = if is_overwritten { response.body == replacement } else { response.status == 404 };
    if !began_late && response.body != body {
        fail!("linearizability: a slow download of {key} has wrong bytes: {response}");
    }
    (!began_late).then(|| journal::increment_counter("slow downloads of removed objects"))
}

/// Copies an object into a part, deletes it, and completes the upload much later.
async fn copy_part_and_complete_late(cluster: &'static SimCluster, gateway: HostId) -> Option<()> {
    let source = new_key();
    let key = new_key();
    let body = unique_content(cluster, 2);
    objects::put_private(cluster, gateway, &source, &body).await?;
    let upload = SinglePartUpload::create(cluster, gateway, &key).await?;
    let (call, copied) = upload.copy_part_request(cluster, &source, &body);
    let response = send_checked(cluster, gateway, call).await?;
    if !response.is_success() {
        fail!("linearizability: the copy source {source} is missing: {response}");
    }
    objects::delete(cluster, gateway, &source).await;
    sleep(random_transfer_time()).await;
    send_checked(cluster, gateway, upload.complete_request(&copied)).await?;
    objects::register_copy(cluster, &key, &copied);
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
    pub async fn start(cluster: &'static SimCluster, point: PausePoint) -> Self {
        let gateway = cluster.gateways()[1];
        let key = new_key();
        let body = unique_content(cluster, 0);
        if let PausePoint::AtCommit = point {
            let name = key.rsplit('/').next().expect("a name");
            network::pause_before_sending(vec![name.into(), blake3::hash(&body).as_bytes().into()]);
        }
        let call = ClientRequest { body: body.clone(), has_long_timeout: true, ..ClientRequest::new("PUT", &key) };
        let request = tokio::spawn(async move {
            let key = call.target.clone();
            let body = call.body.clone();
            if send_checked(cluster, gateway, call).await.is_some() {
                pieces::check_new_object(&key, &body, cluster.plan.chunk_len());
            }
        });
        let is_reached = || match point {
            PausePoint::AfterWrite => pieces::tolerance(&body).is_some(),
            PausePoint::AtCommit => !scheduler::lock_host(gateway).is_running(),
        };
        while !is_reached() && !request.is_finished() {
            scheduler::sleep_exactly(Duration::from_micros(200)).await;
        }
        scheduler::pause(gateway);
        note!("the gateway is paused {point:?} of {key}");
        Self { key, body, request }
    }

    /// Resumes the gateway. Whatever it responds, the object must be absent or have its chunk.
    pub async fn resume(self, cluster: &'static SimCluster) {
        let Self { key, body, request } = self;
        if pieces::tolerance(&body).is_none() && !request.is_finished() {
            journal::increment_counter("uploads resumed after their chunk was swept");
        }
        note!("the gateway resumes");
        scheduler::resume(cluster.gateways()[1]);
        request.await.expect("no panic");
        // The commit may arrive after the gateway has given up.
        sleep(Duration::from_secs(1)).await;
        if cluster.send(cluster.gateways()[0], ClientRequest::new("HEAD", &key)).await.is_success() {
            objects::register_object(cluster, &key, &body);
        }
    }
}
