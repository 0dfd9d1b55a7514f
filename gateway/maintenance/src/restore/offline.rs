//! The part of `cairn key rotate` that the restore of a whole cluster runs on its own node.

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::seal::Keyring;
use futures::future::BoxFuture;
use http::StatusCode;

use crate::rotate;

/// Returns the HTTP status of an error from this module or from the data path; `None` for any other error.
pub fn http_status_of_error(error: &(dyn std::error::Error + 'static)) -> Option<StatusCode> {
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
        let batch = rotate::reseal_batch(client, keyring, false).await?;
        if !batch.has_more {
            return Ok(batch.undecryptable);
        }
    }
}
