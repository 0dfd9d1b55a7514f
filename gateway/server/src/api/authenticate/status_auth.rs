//! Lets the root user read the cluster's status while no access key can be looked up: after a start without a majority
//! of the root Raft group, or with the wrong master key. The request is then checked against the root credentials that
//! this process was started with.

use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::users::CachedAccessKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use http::Method;

use crate::api::incoming::cairn_api_path;

const NO_USERS_MESSAGE: &str = "The root group has no majority, so this process cannot load the users to check the signature. \
    Start the nodes that are down: the log of each running node names them. To see the status meanwhile, sign with the \
    CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY that this process was started with.";

pub(super) fn is_status_request(method: &Method, target: &RequestTarget) -> bool {
    cairn_api_path(target) == Some("admin/v1/status") && method == Method::GET
}

/// Returns `lookup`, the result of looking up `access_key`, unless the users could not be loaded or the key's secret
/// cannot be decrypted. In those cases, returns the configured root user if `access_key` is root's, and the error
/// otherwise.
pub(super) fn fall_back_to_configured_root(
    gateway: &Gateway,
    access_key: &str,
    lookup: Result<Arc<CachedAccessKey>, S3Error>,
) -> Result<Arc<CachedAccessKey>, S3Error> {
    let error = match lookup {
        Ok(cached_key) => match cached_key.unseal_secret_key(&gateway.settings().keyring, access_key).err() {
            None => return Ok(cached_key),
            Some(error) => error,
        },
        Err(error) if error.code != Code::ServiceUnavailable => return Err(error),
        Err(_) => S3Error::with_message(Code::ServiceUnavailable, NO_USERS_MESSAGE),
    };
    gateway.find_status_credentials(access_key).ok_or(error)
}
