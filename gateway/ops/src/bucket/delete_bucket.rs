//! DeleteBucket, in three steps: the bucket's Raft group seals (closes) the bucket if it is empty, the root Raft group
//! frees the name, and the bucket's group later purges the bucket's remaining metadata.

use cairn_gateway_core::gate::{BucketAccess, history};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::meta::{Command, Rejection};

use super::free_name_if_deleting;

pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let begin_deletion = |bucket| Command::SealBucket { bucket };
    match access.submit_command(begin_deletion).await {
        Ok((entry, Ok(_))) => gateway.free_bucket_name(access.authorized_pass(), &entry).await?,
        Ok((_, Err(Rejection::BucketNotEmpty))) => return Err(Code::BucketNotEmpty.into()),
        Ok((_, Err(Rejection::History(error)))) => return Err(history::to_s3_error(error)),
        Ok((_, Err(rejection))) => return Err(log_unexpected_rejection(rejection)),
        Err(error) if error.code == Code::NoSuchBucket => resume_deletion(&access, error).await?,
        Err(error) => return Err(error),
    }
    Ok(crate::no_content())
}

/// Handles a bucket that its Raft group no longer has. If the name is still reserved, an earlier delete closed the
/// bucket and was interrupted, so this request frees the name.
async fn resume_deletion(access: &BucketAccess, no_such_bucket: S3Error) -> Result<(), S3Error> {
    // Authorize again: the name may belong to another user by now.
    let bucket = access.load_by_name_and_authorize().await?;
    if free_name_if_deleting(access.gateway(), access.authorized_pass(), &bucket.entry).await? {
        Ok(())
    } else {
        Err(no_such_bucket)
    }
}
