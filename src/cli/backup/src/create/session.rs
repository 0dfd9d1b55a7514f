//! The client of a backup session in the admin API. A session fixes one moment of the cluster, and keeps that moment's
//! chunks from being collected for as long as it is renewed.

use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_cli_common::errln;
use cairn_gateway_admin_types::backup::{self, BeginBackupRequest, GroupExportSource, SealedPortableKey};
use cairn_gateway_admin_types::call::AdminCall;
use cairn_gateway_admin_types::routes;
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_api::seal::PortableKey;
use cairn_storage_api::seal::transport::EphemeralKeyPair;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterLevel, GroupId, ROOT_GROUP};
use http::StatusCode;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::repository::BackupIndex;
use crate::task::{is_transient, retry_transient};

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
        && error_status(error).is_none_or(|status| status == StatusCode::CONFLICT || is_transient(status))
}

/// Classifies the errors of a backup's first request for [`retry_transient`]. An endpoint that does not respond at the very start
/// is more likely mistyped than restarting.
pub(super) fn first_request_status(error: &Error) -> Option<StatusCode> {
    error_status(error).or(Some(StatusCode::BAD_REQUEST))
}

pub(super) struct BackupSessionClient {
    endpoint: AdminEndpoint,
    pub description: backup::BeginBackupResponse,
    pub portable_key: Zeroizing<Vec<u8>>,
}

impl BackupSessionClient {
    pub async fn start(endpoint: &AdminEndpoint, is_first: bool) -> Result<Self> {
        let receiver = EphemeralKeyPair::new()?;
        let body = BeginBackupRequest { public_key: BASE64.encode(receiver.public_key()) };
        let classify: fn(&Error) -> Option<StatusCode> = if is_first { first_request_status } else { error_status };
        let response = retry_transient(classify, || endpoint.call(routes::begin_backup(&body))).await;
        let description = response.context("cannot start a backup")?;
        ensure!(
            description.level <= ClusterLevel::NEWEST.0,
            "the cluster is at level {}, which this cairn does not support; use the cluster's release",
            description.level
        );
        ensure!(
            description.groups.iter().any(|export| export.group == ROOT_GROUP.0),
            "the cluster exported no root group"
        );
        let SealedPortableKey { public_key, sealed } = &description.keys;
        let portable_key = receiver.unseal(&BASE64.decode(public_key)?, &BASE64.decode(sealed)?).ok();
        let portable_key = portable_key.filter(|bytes| PortableKey::from_bytes(bytes).is_some());
        let portable_key = portable_key.context("the cluster sent a master key that is not valid")?;
        Ok(Self { endpoint: endpoint.clone(), description, portable_key })
    }

    /// Runs `work` while renewing the session, and stops it if the session lapses.
    pub async fn run_while_renewing<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let endpoint = self.endpoint.clone();
        let id = self.description.id.clone();
        let interval = Duration::from_millis((self.description.lease_ms / RENEWALS_PER_LEASE).max(100));
        // A task of its own is not delayed while `work` sorts.
        let renewals = AbortOnDropHandle::new(runtime::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                match renew_session(&endpoint, &id).await {
                    Err(error) if error_status(&error) == Some(StatusCode::CONFLICT) => break error,
                    // The cluster reports a lapse at the next renewal that reaches it.
                    _ => {}
                }
            }
        }));
        tokio::select! {
            lapse_error = renewals => Err(lapse_error.unwrap_or_else(|error| anyhow!(error))),
            result = work => result,
        }
    }

    /// Fails unless the session has been held without interruption.
    pub async fn renew_or_fail_if_lapsed(&self) -> Result<()> {
        renew_session(&self.endpoint, &self.description.id).await
    }

    /// Fetches a frame; `None` after the last. Frames must be fetched in order.
    pub async fn fetch_frame(&self, export: &GroupExportSource, number: u64) -> Result<Option<Bytes>> {
        let call = routes::backup_frame(&self.description.id, &export.group.to_string(), &number.to_string());
        let (status, frame) = fetch_with_retries(&self.endpoint, call.with_query("source", &export.source))
            .await
            .context(ExportFailed(export.group))?;
        Ok((status != StatusCode::NO_CONTENT).then_some(frame))
    }

    /// Fetches a chunk as it is stored; `None` if the cluster has lost it.
    pub async fn fetch_chunk(&self, group: GroupId, entry: &ChunkEntry) -> Result<Option<Bytes>> {
        let hash = hex::encode(entry.hash);
        match fetch_with_retries(
            &self.endpoint,
            routes::backup_chunk(&group.to_string(), &hash).with_query("len", entry.len),
        )
        .await
        {
            Ok((_, bytes)) => Ok(Some(bytes)),
            Err(error) if error_status(&error) == Some(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error.context(format!("cannot read chunk {group}-{hash} from the cluster"))),
        }
    }

    /// Ends the session, and records the backup and its destination if it was stored. Otherwise the session would lapse.
    pub async fn end_and_record_backup(self, stored_index: Option<&BackupIndex>, destination: &str) {
        let call = routes::end_backup(&self.description.id);
        let Some(index) = stored_index else {
            // The failure that ended the backup is the one to report.
            let _ = self.endpoint.call_raw(call).await;
            return;
        };
        let call = match index.lost_chunks {
            0 => call.with_query("completed", &index.name),
            lost => call.with_query("partial", &index.name).with_query("lost-chunks", lost),
        };
        if let Err(error) = fetch_with_retries(&self.endpoint, call.with_query("destination", destination)).await {
            errln!("warning: the backup is stored, but the cluster did not record that: {error:#}");
        }
    }
}

async fn renew_session(endpoint: &AdminEndpoint, session: &str) -> Result<()> {
    let response = fetch_with_retries(endpoint, routes::renew_backup(session)).await;
    response.map(drop).context("cannot renew the backup's hold on garbage collection")
}

async fn fetch_with_retries<R>(endpoint: &AdminEndpoint, call: AdminCall<R>) -> Result<(StatusCode, Bytes)> {
    retry_transient(error_status, || endpoint.call_raw(call.clone())).await
}
