//! Explains an authorization decision. The action is evaluated like a request, with the current settings, and a user as
//! if signing with an unrestricted access key. An access key is evaluated with its own policy too.

use std::net::IpAddr;

use cairn_gateway_admin_types::identities::AccessExplanation;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::CallerIdentity;
use cairn_gateway_core::users::AccessKeyProblem;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::params::RequestParams;

/// Evaluates the action that the query describes, and returns the decision with its reason.
///
/// # Errors
/// `NoSuchUser`, `NoSuchBucket`, `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn explain_access(gateway: &Gateway, query: &RequestParams) -> Result<AccessExplanation, S3Error> {
    let parameter = |name| query.get(name).filter(|value| !value.is_empty());
    let (Some(user), Some(action), Some(resource)) = (parameter("user"), parameter("action"), parameter("resource"))
    else {
        return Err(invalid_argument("The user, action and resource parameters are required."));
    };
    let source_ip: Option<IpAddr> = match parameter("from").map(str::parse) {
        None => None,
        Some(Ok(address)) => Some(address),
        Some(Err(_)) => return Err(invalid_argument("The from parameter must be an IP address.")),
    };
    if !action.starts_with("s3:") || action.contains(['*', '?']) {
        return Err(invalid_argument("The action must be a single S3 action, such as s3:GetObject."));
    }
    let resource_path = resource.strip_prefix("arn:aws:s3:::").unwrap_or(resource);
    let (bucket, key) = resource_path.split_once('/').unwrap_or((resource_path, ""));
    let decision = |allowed, because, statement| {
        let resource = format!("arn:aws:s3:::{resource_path}");
        AccessExplanation { user: user.to_owned(), action: action.to_owned(), resource, allowed, because, statement }
    };
    let caller = match user {
        "*" => CallerIdentity::anonymous(),
        name => {
            // Refresh the user cache, so that all earlier changes are visible.
            gateway.refresh_users().await;
            let (caller, problem) = match gateway.find_user_with_disabled_flag(name).await? {
                Some((caller, is_disabled)) => (caller, is_disabled.then_some(AccessKeyProblem::UserDisabled)),
                None => gateway.users().key_status(name).map(|key| (key.owner, key.problem)).ok_or(Code::NoSuchUser)?,
            };
            let because = match problem {
                None => None,
                Some(AccessKeyProblem::UserDisabled) => Some("the user is disabled"),
                Some(AccessKeyProblem::Disabled) => Some("the access key is disabled"),
                Some(AccessKeyProblem::Expired) => Some("the access key has expired"),
            };
            if let Some(because) = because {
                return Ok(decision(false, because.to_owned(), None));
            }
            caller
        }
    };
    let verdict = gate::explain_access(gateway, &caller, action, bucket, key, source_ip).await?;
    Ok(decision(verdict.allowed, verdict.because, verdict.statement))
}
