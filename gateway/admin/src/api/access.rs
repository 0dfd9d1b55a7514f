//! Explains an authorization decision: `GET
//! /_cairn/admin/v1/access?user=NAME&action=s3:GetObject&resource=BUCKET/KEY[&from=IP]`.
//!
//! The action is evaluated like a request, with the current settings. The resource may be an ARN; without an object key
//! it is the bucket. `user=*` is an anonymous caller; a user is evaluated as if signing with an unrestricted access
//! key.
//!
//! The response is `{"user", "action", "resource", "allowed", "because", "statement"}`. `statement` is the text of the
//! deciding statement, or `null` if there is none. Because there is no real request, conditions see only the source
//! address (`from`) and the current time, and TLS counts as absent.

use std::net::IpAddr;

use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Identity;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use serde_json::{Value, json};

/// Evaluates the action that the query describes, and returns the decision with its reason.
///
/// # Errors
/// `NoSuchUser`, `NoSuchBucket`, `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn explain(gateway: &Gateway, request: &Request) -> Result<Value, S3Error> {
    let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
    let (Some(user), Some(action), Some(resource)) = (parameter("user"), parameter("action"), parameter("resource"))
    else {
        return Err(invalid("The user, action and resource parameters are required."));
    };
    let from: Option<IpAddr> = match parameter("from").map(str::parse) {
        None => None,
        Some(Ok(address)) => Some(address),
        Some(Err(_)) => return Err(invalid("The from parameter must be an IP address.")),
    };
    if !action.starts_with("s3:") || action.contains(['*', '?']) {
        return Err(invalid("The action must be a single S3 action, such as s3:GetObject."));
    }
    let named = resource.strip_prefix("arn:aws:s3:::").unwrap_or(resource);
    let (bucket, key) = named.split_once('/').unwrap_or((named, ""));
    let caller = match user {
        "*" => Identity::anonymous(),
        name => {
            // Refresh the user cache, so that all earlier changes are visible.
            gateway.forget_users().await;
            let (caller, is_disabled) = gateway.user_by_name(name).await?.ok_or(Code::NoSuchUser)?;
            if is_disabled {
                return Ok(json!({
                    "user": user,
                    "action": action,
                    "resource": format!("arn:aws:s3:::{named}"),
                    "allowed": false,
                    "because": "the user is disabled",
                    "statement": null,
                }));
            }
            caller
        }
    };
    let verdict = gate::explain(gateway, &caller, action, (bucket, key), from).await?;
    Ok(json!({
        "user": user,
        "action": action,
        "resource": format!("arn:aws:s3:::{named}"),
        "allowed": verdict.allowed,
        "because": verdict.because,
        "statement": verdict.statement,
    }))
}

fn invalid(problem: &'static str) -> S3Error {
    S3Error::with(Code::InvalidArgument, problem)
}
