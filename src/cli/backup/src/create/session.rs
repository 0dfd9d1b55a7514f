//! The client of a backup session in the admin API. A session fixes one moment of the cluster, and keeps that moment's
//! chunks from being collected for as long as it is renewed.

use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_cli_common::errln;
use cairn_gateway_admin_types::backup::{self, Export, NewSession, SealedKey};
use cairn_gateway_admin_types::call::Call;
use cairn_gateway_admin_types::routes;
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_api::seal::PortableKey;
use cairn_storage_api::seal::transport::Receiver;
use cairn_storage_base::types::{GroupId, Level, ROOT_GROUP};
use http::StatusCode;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::repository::Index;
use crate::task::{is_transient, retry};

/// Renewals in each lease period.
const RENEWALS_PER_LEASE: u64 = 15;

/// The context of an error in reading a frame.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the metadata of group {0}")]
struct ExportFailed(u32);

/// Returns whether a new session may succeed after `error`. An export lives in the memory of one replica, so it ends
/// when that replica moves or its node restarts.
pub(super) fn needs_new_session(error: &Error) -> bool {
    error.is::<ExportFailed>()
        && status_of(error).is_none_or(|status| status == StatusCode::CONFLICT || is_transient(status))
}

/// Classifies the errors of a backup's first request for [`retry`]. An endpoint that does not respond at the very start
/// is more likely mistyped than restarting.
pub(super) fn status_at_start(error: &Error) -> Option<StatusCode> {
    status_of(error).or(Some(StatusCode::BAD_REQUEST))
}

pub(super) struct Session {
    endpoint: Endpoint,
    pub description: backup::Session,
    pub portable_key: Zeroizing<Vec<u8>>,
}

impl Session {
    pub async fn start(endpoint: &Endpoint, is_first: bool) -> Result<Self> {
        let receiver = Receiver::new()?;
        let body = NewSession { public_key: BASE64.encode(receiver.public_key()) };
        let classify: fn(&Error) -> Option<StatusCode> = if is_first { status_at_start } else { status_of };
        let response = retry(classify, || endpoint.call(routes::begin_backup(&body))).await;
        let description = response.context("cannot start a backup")?;
        ensure!(
            description.level <= Level::NEWEST.0,
            "the cluster is at level {}, which this cairn does not support; use the cluster's release",
            description.level
        );
        ensure!(
            description.groups.iter().any(|export| export.group == ROOT_GROUP.0),
            "the cluster exported no root group"
        );
        let SealedKey { public_key, sealed } = &description.keys;
        let portable_key = receiver.open(&BASE64.decode(public_key)?, &BASE64.decode(sealed)?).ok();
        let portable_key = portable_key.filter(|bytes| PortableKey::from_bytes(bytes).is_some());
        let portable_key = portable_key.context("the cluster sent a master key that is not valid")?;
        Ok(Self { endpoint: endpoint.clone(), description, portable_key })
    }

    /// Runs `work` while renewing the session, and stops it if the session lapses.
    pub async fn guard<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (endpoint, id) = (self.endpoint.clone(), self.description.id.clone());
        let interval = Duration::from_millis((self.description.lease_ms / RENEWALS_PER_LEASE).max(100));
        // A task of its own is not delayed while `work` sorts.
        let renewals = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                match renew(&endpoint, &id).await {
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
        renew(&self.endpoint, &self.description.id).await
    }

    /// Fetches a frame; `None` after the last. Frames must be fetched in order.
    pub async fn frame(&self, export: &Export, number: u64) -> Result<Option<Bytes>> {
        let call = routes::backup_frame(&self.description.id, &export.group.to_string(), &number.to_string());
        let (status, frame) =
            request(&self.endpoint, call.with("source", &export.source)).await.context(ExportFailed(export.group))?;
        Ok((status != StatusCode::NO_CONTENT).then_some(frame))
    }

    /// Fetches a chunk as it is stored; `None` if the cluster has lost it.
    pub async fn chunk(&self, group: GroupId, entry: &ChunkEntry) -> Result<Option<Bytes>> {
        let hash = hex::encode(entry.hash);
        match request(&self.endpoint, routes::backup_chunk(&group.to_string(), &hash).with("len", entry.len)).await {
            Ok((_, bytes)) => Ok(Some(bytes)),
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error.context(format!("cannot read chunk {group}-{hash} from the cluster"))),
        }
    }

    /// Ends the session, and records the backup and its destination if it was stored. Otherwise the session would lapse.
    pub async fn end(self, stored: Option<&Index>, destination: &str) {
        let call = routes::end_backup(&self.description.id);
        let Some(index) = stored else {
            // The failure that ended the backup is the one to report.
            let _ = self.endpoint.fetch(call).await;
            return;
        };
        let call = match index.lost_chunks {
            0 => call.with("completed", &index.name),
            lost => call.with("partial", &index.name).with("lost-chunks", lost),
        };
        if let Err(error) = request(&self.endpoint, call.with("destination", destination)).await {
            errln!("warning: the backup is stored, but the cluster did not record that: {error:#}");
        }
    }
}

async fn renew(endpoint: &Endpoint, session: &str) -> Result<()> {
    let renewed = request(endpoint, routes::renew_backup(session)).await;
    renewed.map(drop).context("cannot renew the backup's hold on garbage collection")
}

async fn request<R>(endpoint: &Endpoint, call: Call<R>) -> Result<(StatusCode, Bytes)> {
    retry(status_of, || endpoint.fetch::<R>(call.request.clone().into())).await
}
