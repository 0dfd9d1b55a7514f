//! Guards checks and backups against a cluster whose restore has not finished.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, backup};

/// Refuses work that would take the chunks of an unfinished restore for lost.
pub async fn ensure_restore_finished(client: &Client) -> Result<(), S3Error> {
    let message = "The cluster's restore has not finished. First run `cairn restore REPOSITORY --chunks`.";
    backup::fetch_unfinished_restore(client)
        .await?
        .map_or(Ok(()), |_| Err(S3Error::with_message(Code::OperationAborted, message)))
}
