//! `PUT restore/chunks/GROUP/HASH`: stores a chunk from a backup.

use crate::restore::cluster::parse_hash;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::client::{Client, restore};
use cairn_storage_api::meta::Command;
use cairn_storage_base::types::{ChunkId, GroupId};
use futures::TryStreamExt;
use http::header;

/// Stores the request body as the chunk with this hash. The signature covers the hash, and so the body.
pub async fn store_restored_chunk(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: GatewayRequest,
    group: &str,
    hash: &str,
) -> Result<(), S3Error> {
    let client = gateway.client(pass);
    let group = parse_existing_group(client, group)?;
    let id = ChunkId { group, hash: parse_hash(hash)? };
    let len = request.headers.get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
    let len = len.ok_or(Code::MissingContentLength)?;
    let bytes = request.body.into_body().into_data_stream().map_err(|error| body_read_error(&error));
    if !gateway.data_path().restore_chunk(id, len, bytes).await? {
        let repair = Command::QueueRepair { hashes: vec![id.hash], known: Vec::new() };
        client.submit(group, repair).await?.map_err(log_unexpected_rejection)?;
    }
    Ok(restore::stop_awaiting_chunks(client, group, vec![id.hash]).await?)
}

pub(super) fn parse_existing_group(client: &Client, text: &str) -> Result<GroupId, S3Error> {
    let exists = |group: &GroupId| client.map().metadata_groups().any(|other| other == *group);
    let group = text.parse().ok().map(GroupId).filter(exists);
    group.ok_or_else(|| S3Error::with_message(Code::InvalidArgument, "The cluster has no such metadata group."))
}
