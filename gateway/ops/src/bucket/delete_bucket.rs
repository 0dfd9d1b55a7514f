//! DeleteBucket, in three steps: the bucket's Raft group seals (closes) the bucket if it is empty, the root Raft group
//! frees the name, and the bucket's group later purges the bucket's remaining metadata.

use cairn_gateway_core::gate::{Access, history};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::meta::{Command, Rejection};

use super::free_if_sealed;

pub async fn handle(access: Access, _: Request) -> Reply {
    let gateway = access.gateway();
    let seal = |bucket| Command::SealBucket { bucket };
    match access.submit(seal).await {
        Ok((entry, Ok(_))) => gateway.free_bucket_name(access.pass(), &entry).await?,
        Ok((_, Err(Rejection::BucketNotEmpty))) => return Err(Code::BucketNotEmpty.into()),
        Ok((_, Err(Rejection::History(error)))) => return Err(history::error(error)),
        Ok((_, Err(rejection))) => return Err(unexpected_rejection(rejection)),
        Err(error) if error.code == Code::NoSuchBucket => finish(&access, error).await?,
        Err(error) => return Err(error),
    }
    Ok(crate::no_content())
}

/// Handles a bucket that its Raft group no longer has. If the name is still reserved, an earlier delete closed the
/// bucket and was interrupted, so this request frees the name.
async fn finish(access: &Access, no_such_bucket: S3Error) -> Result<(), S3Error> {
    // Authorize again: the name may belong to another user by now.
    let found = access.find().await?;
    if free_if_sealed(access.gateway(), access.pass(), &found.entry).await? { Ok(()) } else { Err(no_such_bucket) }
}
