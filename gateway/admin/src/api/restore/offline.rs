//! The parts of `cairn key rotate` and `cairn fsck` that the restore of a whole cluster runs on its own node.

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{ChunkId, GroupId};
use futures::future::BoxFuture;
use http::StatusCode;

use super::super::{copies, fsck, rotate};

/// The number of chunks that [`check_chunks`] examines.
const PAGE: u32 = 1_000;

/// Returns the HTTP status of an error from this module or from the data path; `None` for any other error.
pub fn status_of(error: &(dyn std::error::Error + 'static)) -> Option<StatusCode> {
    error.downcast_ref::<S3Error>().map(|error| error.code.status())
}

/// Re-encrypts all users' secret keys and all bucket keys under the first master key of `keyring`. Returns the names of
/// those that `keyring` cannot decrypt.
///
/// # Errors
/// A metadata group does not respond.
#[inline(never)]
pub fn reseal_secrets<'a>(client: &'a Client, keyring: &'a Keyring) -> BoxFuture<'a, Result<Vec<String>, S3Error>> {
    Box::pin(reseal_secrets_unboxed(client, keyring))
}

async fn reseal_secrets_unboxed(client: &Client, keyring: &Keyring) -> Result<Vec<String>, S3Error> {
    loop {
        let rotated = rotate::reseal_batch(client, keyring, false).await?;
        if !rotated.more {
            return Ok(rotated.locked);
        }
    }
}

/// One page of the chunks that a group's metadata refers to.
#[derive(Debug)]
pub struct ChunkPage {
    /// The number of chunks that are needed, and complete on their assigned disks.
    pub complete: usize,
    /// The other chunks that are needed.
    pub incomplete: Vec<ChunkId>,
    /// The cursor of the next page.
    pub next: Option<[u8; 32]>,
}

/// Checks the chunks with hashes above `after` as fsck does, without reading them. Leaves out the chunks that only
/// deleted objects refer to.
///
/// # Errors
/// The group does not respond.
#[inline(never)]
pub fn check_chunks(
    client: &Client,
    group: GroupId,
    after: Option<[u8; 32]>,
) -> BoxFuture<'_, Result<ChunkPage, S3Error>> {
    Box::pin(check_chunks_unboxed(client, group, after))
}

async fn check_chunks_unboxed(client: &Client, group: GroupId, after: Option<[u8; 32]>) -> Result<ChunkPage, S3Error> {
    let hashes = client.read(group, queries::References { after, limit: PAGE }).await?;
    let next = hashes.last().copied().filter(|_| hashes.len() == PAGE as usize);
    let needed = client.needed(group, hashes.clone()).await?;
    let needed = hashes.into_iter().zip(needed).filter_map(|(hash, needed)| needed.then_some(ChunkId { group, hash }));
    let needed: Vec<ChunkId> = needed.collect();
    let mut found = copies::locate(client, &client.map(), &needed, false).await;
    found.retain(|copies| fsck::problem(copies).is_some() || copies.has(PieceState::Unreachable));
    let incomplete: Vec<ChunkId> = found.iter().map(|copies| copies.chunk).collect();
    Ok(ChunkPage { complete: needed.len().saturating_sub(incomplete.len()), incomplete, next })
}
