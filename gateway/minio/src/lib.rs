//! The subset of MinIO's admin API that applies to Cairn. It manages the same users, groups, keys and policies as the
//! admin API, and reports the cluster status. The `table` module has a row for each call. As in `iam`, handlers have no
//! side effects: from the parameters, the body, the caller and the user table they produce a response and the commands
//! to apply. The signature has already been verified.
//!
//! MinIO identifies a user by an access key. Here that is the user's name, which is also the access key for users
//! created through this API. The root user is not one of these users: only root can access root's keys.
//!
//! Source: the requests of `mc` and `madmin-go`, as they are on the wire.

mod cluster;
mod error;
mod groups;
mod input;
mod keys;
mod policies;
mod quota;
mod reads;
mod response;
mod table;
mod trace;
pub mod unsupported;
mod users;
mod versions;

use std::time::Duration;

use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate::{self, AdminReach, AuthorizedPass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_iam::iam::{self, AuthorizedAdminCall};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::time::timeout;

pub use self::error::render_error;
use self::input::MinioCallInput;
pub use self::response::MinioResponse;
use self::response::{MinioCallPlan, not_implemented};
pub use self::table::MinioPayload;
use self::table::{MinioHandler, MinioRoute, ROUTES};
pub use self::trace::handle_trace;

/// How long a request waits for [`SELF_SERVICE_PERMIT`].
const SELF_SERVICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets only one self-service call (by users on their own account) hold a user table at a time, so that such calls
/// cannot take all of the table permits that administrators need too.
static SELF_SERVICE_PERMIT: Semaphore = Semaphore::const_new(1);

/// A supported call of MinIO's admin API, identified by its row in the table of calls.
#[derive(Debug, Clone, Copy)]
pub struct MinioCall(&'static MinioRoute);

impl MinioCall {
    /// Returns all supported calls.
    pub fn all() -> impl Iterator<Item = Self> {
        ROUTES.iter().map(Self)
    }

    pub fn method(self) -> &'static str {
        self.0.method
    }

    /// # Errors
    /// `NotImplemented` for an unsupported parameter.
    pub fn check_parameters(self, params: &RequestParams) -> Result<(), S3Error> {
        match params.0.iter().find(|(name, _)| !self.0.parameters.contains(&name.as_str())) {
            Some((name, _)) => {
                Err(not_implemented(&format!("the parameter {} of {}", input::truncate_for_message(name), self.0.path)))
            }
            None => Ok(()),
        }
    }

    /// Returns the path below `/minio/admin/v3/`, which is also the name in logs and metrics.
    pub fn name(self) -> &'static str {
        self.0.path
    }

    pub fn payload(self) -> MinioPayload {
        self.0.payload
    }

    /// Authorizes the request, and returns whose resources it may access.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub fn authorize(
        self,
        gateway: &Gateway,
        request: &GatewayRequest,
    ) -> Result<(AuthorizedPass, AdminReach), S3Error> {
        self.record_subjects(request);
        gate::authorize_minio_admin_call(gateway, request, &request.caller, self.0.actions, self.0.allows_self_service)
    }

    /// Whether the parameter `accessKey` names a service account rather than a user.
    fn targets_service_account(self) -> bool {
        self.0.actions.iter().any(|action| action.contains("ServiceAccount"))
    }

    /// Records the users, IAM groups and policies that the query parameters name, so that the audit log has them even
    /// if the request is refused.
    fn record_subjects(self, request: &GatewayRequest) {
        for (parameter, value) in &request.query.0 {
            let subject = match parameter.as_str() {
                "accessKey" if self.targets_service_account() => continue,
                "userOrGroup" if request.query.get("isGroup") == Some("true") => AuditSubject::Group,
                "accessKey" | "user" | "users" | "userOrGroup" => AuditSubject::User,
                "group" => AuditSubject::Group,
                "name" | "policy" | "policyName" => AuditSubject::Policy,
                _ => continue,
            };
            request.trail.record_subject(subject, value);
        }
    }
}

/// Executes an authorized call that was signed with `access_key`. `body` is already decrypted.
///
/// # Errors
/// The errors of the call.
#[inline(never)]
pub fn handle_call<'a>(
    gateway: &'a Gateway,
    call: MinioCall,
    pass: AuthorizedPass,
    reach: AdminReach,
    request: &'a GatewayRequest,
    access_key: &'a str,
    body: &'a [u8],
) -> BoxFuture<'a, Result<MinioResponse, S3Error>> {
    Box::pin(handle_call_unboxed(gateway, call, pass, reach, request, access_key, body))
}

async fn handle_call_unboxed(
    gateway: &Gateway,
    call: MinioCall,
    pass: AuthorizedPass,
    reach: AdminReach,
    request: &GatewayRequest,
    access_key: &str,
    body: &[u8],
) -> Result<MinioResponse, S3Error> {
    let handler = match call.0.handle {
        MinioHandler::ServerInfo => {
            return Ok(MinioResponse::Json(cluster::fetch_server_info(gateway, pass).await?.to_string()));
        }
        MinioHandler::BucketQuota => return quota::get_or_set_bucket_quota(gateway, pass, request, body).await,
        MinioHandler::Identities(handler) => handler,
    };
    // The permit is held until the commands are applied, so that the next call sees the table space that they used.
    let _self_service_permit = match reach {
        AdminReach::All => None,
        AdminReach::Own => {
            let permit = timeout(SELF_SERVICE_TIMEOUT, SELF_SERVICE_PERMIT.acquire()).await.ok().and_then(Result::ok);
            Some(permit.ok_or(Code::SlowDown)?)
        }
    };
    let MinioCallPlan { commands, response } = {
        let _permit = iam::acquire_user_table_permit().await?;
        let table = cairn_gateway_iam::identities::load_user_table(gateway, pass).await?;
        if let Some(named_key) = request.query.get("accessKey").filter(|_| call.targets_service_account()) {
            request.trail.record_key_and_owner(&table, named_key);
        }
        // Authorize with the current permissions, not the cached ones, because the effect may be permanent.
        let current_caller =
            iam::identity_if_key_usable(&table, &request.caller, access_key).ok_or(Code::AccessDenied)?;
        let (_, reach) = gate::authorize_minio_admin_call(
            gateway,
            request,
            &current_caller,
            call.0.actions,
            call.0.allows_self_service,
        )?;
        let signing_key = table.keys.iter().find(|key| key.access_key == access_key);
        let targets_signing_key = request.query.get("accessKey") == Some(access_key);
        if reach == AdminReach::Own
            && call.0.method != "GET"
            && signing_key.is_some_and(|key| targets_signing_key || key.expires_ms.is_some())
        {
            // Otherwise a key could extend its own permissions, or create a key that outlives it.
            return Err(Code::AccessDenied.into());
        }
        let input =
            MinioCallInput { caller: &current_caller, access_key, params: &request.query, body, table: &table, reach };
        let plan = handler(&input)?;
        plan.commands.iter().for_each(|command| request.trail.record_command_subjects(&table, command));
        // All commands are checked before the first is sent, so that a refusal changes nothing.
        let admin_action = format!("admin:{}", call.0.actions.first().copied().unwrap_or_default());
        let authorized_call = AuthorizedAdminCall {
            gateway,
            request,
            caller: &current_caller,
            admin_action: &admin_action,
            table: &table,
        };
        authorized_call.check_actions_not_denied(&reads::equivalent_read_actions(&input, call.0.path))?;
        plan.commands.iter().try_for_each(|command| authorized_call.check_command_not_denied(command))?;
        plan
    };
    if !commands.is_empty() {
        let mut result = Ok(());
        for command in commands {
            result = cairn_gateway_iam::identities::apply_identity_change(gateway, pass, command).await.map(drop);
            if result.is_err() {
                break;
            }
        }
        gateway.refresh_users().await;
        result?;
        tracing::info!(
            request_id = &*request.id,
            by = request.caller.arn(),
            call = call.name(),
            "applied a change through the MinIO admin API"
        );
    }
    Ok(response)
}

#[cfg(test)]
#[path = "minio_test.rs"]
mod tests;
