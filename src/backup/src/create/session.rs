//! The client of a backup session in the admin API. A session fixes one moment of the cluster, and keeps that moment's
//! chunks from being collected for as long as it is renewed.

use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_cli_common::endpoint::{Endpoint, call, call_bytes, status_of};
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_api::seal::PortableKey;
use cairn_storage_api::seal::transport::Receiver;
use cairn_storage_base::types::{GroupId, Level, ROOT_GROUP, StorageRule, UnixMillis};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::task::retry;

const ROUTES: &str = "/_cairn/admin/v1/backup";

/// Renewals in each lease period.
const RENEWALS_PER_LEASE: u64 = 15;

#[derive(Deserialize)]
pub(super) struct Description {
    id: String,
    pub cluster: String,
    pub level: Level,
    pub storage_rule: StorageRule,
    pub time_ms: UnixMillis,
    pub groups: Vec<Export>,
    lease_ms: u64,
    keys: SealedKey,
}

#[derive(Deserialize)]
pub(super) struct Export {
    pub group: GroupId,
    source: String,
}

#[derive(Deserialize)]
struct SealedKey {
    public_key: String,
    sealed: String,
}

pub(super) struct Session {
    endpoint: Endpoint,
    path: String,
    pub description: Description,
    pub portable_key: Zeroizing<Vec<u8>>,
}

impl Session {
    pub async fn start(endpoint: &Endpoint) -> Result<Self> {
        let receiver = Receiver::new()?;
        let body = json!({ "public_key": BASE64.encode(receiver.public_key()) }).to_string();
        let path = format!("{ROUTES}/sessions");
        // An endpoint that does not respond at the very start is more likely mistyped than restarting.
        let status_or_final = |error: &Error| status_of(error).or(Some(StatusCode::BAD_REQUEST));
        let response = retry(status_or_final, || call(endpoint, Method::POST, &path, body.clone().into_bytes())).await;
        let description: Description = serde_json::from_value(response.context("cannot start a backup")?)
            .context("the cluster's description of the backup is not valid")?;
        ensure!(
            description.level <= Level::NEWEST,
            "the cluster is at level {}, which this cairn does not support; use the cluster's release",
            description.level
        );
        ensure!(
            description.groups.iter().any(|export| export.group == ROOT_GROUP),
            "the cluster exported no root group"
        );
        let SealedKey { public_key, sealed } = &description.keys;
        let portable_key = receiver.open(&BASE64.decode(public_key)?, &BASE64.decode(sealed)?).ok();
        let portable_key = portable_key.filter(|bytes| PortableKey::from_bytes(bytes).is_some());
        let portable_key = portable_key.context("the cluster sent a master key that is not valid")?;
        Ok(Self { endpoint: endpoint.clone(), path: format!("{path}/{}", description.id), description, portable_key })
    }

    /// Runs `work` while renewing the session, and stops it if the session lapses.
    pub async fn guard<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (endpoint, path) = (self.endpoint.clone(), self.path.clone());
        let interval = Duration::from_millis((self.description.lease_ms / RENEWALS_PER_LEASE).max(100));
        // A task of its own is not delayed while `work` sorts.
        let renewals = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                match renew(&endpoint, &path).await {
                    Err(error) if status_of(&error) == Some(StatusCode::CONFLICT) => break error,
                    // The cluster reports a lapse at the next renewal that reaches it.
                    _ => {}
                }
            }
        }));
        tokio::select! {
            lapsed = renewals => Err(lapsed.unwrap_or_else(|error| anyhow!(error))),
            result = work => result,
        }
    }

    /// Fails unless the session has been held without interruption.
    pub async fn confirm(&self) -> Result<()> {
        renew(&self.endpoint, &self.path).await
    }

    /// Fetches a frame; `None` after the last. Frames must be fetched in order.
    pub async fn frame(&self, export: &Export, number: u64) -> Result<Option<Bytes>> {
        let path = format!("{}/groups/{}/frames/{number}", self.path, export.group);
        let (status, frame) = request(&self.endpoint, Method::GET, &path, &format!("source={}", export.source))
            .await
            .with_context(|| format!("cannot read the metadata of group {}", export.group))?;
        Ok((status != StatusCode::NO_CONTENT).then_some(frame))
    }

    /// Fetches a chunk as it is stored; `None` if the cluster has lost it.
    pub async fn chunk(&self, group: GroupId, entry: &ChunkEntry) -> Result<Option<Bytes>> {
        let hash = hex::encode(entry.hash);
        let (path, query) = (format!("{ROUTES}/chunks/{group}/{hash}"), format!("len={}", entry.len));
        match request(&self.endpoint, Method::GET, &path, &query).await {
            Ok((_, bytes)) => Ok(Some(bytes)),
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error.context(format!("cannot read chunk {group}-{hash} from the cluster"))),
        }
    }

    /// Ends the session, and records the name of the backup if it was completed. Otherwise the session would lapse.
    pub async fn end(self, completed: Option<&str>) {
        let Some(name) = completed else {
            // The failure that ended the backup is the one to report.
            let _ = call_bytes(&self.endpoint, Method::DELETE, &self.path, "", Vec::new()).await;
            return;
        };
        if let Err(error) = request(&self.endpoint, Method::DELETE, &self.path, &format!("completed={name}")).await {
            eprintln!("warning: the backup is complete, but the cluster did not record that: {error:#}");
        }
    }
}

async fn renew(endpoint: &Endpoint, session: &str) -> Result<()> {
    let renewed = request(endpoint, Method::POST, &format!("{session}/renew"), "").await;
    renewed.map(drop).context("cannot renew the backup's hold on garbage collection")
}

async fn request(endpoint: &Endpoint, method: Method, path: &str, query: &str) -> Result<(StatusCode, Bytes)> {
    retry(status_of, || call_bytes(endpoint, method.clone(), path, query, Vec::new())).await
}
