//! The subset of MinIO's admin API that applies to Cairn. It manages the same users, groups, keys and policies as the
//! admin API, and reports the cluster status. The `table` module has a row for each call. As in `iam`, handlers have no
//! side effects: from the parameters, the body, the caller and the user table they produce a response and the commands
//! to apply. The signature has already been verified. `sealed` handles payloads encrypted with a secret key.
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

use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate::{self, Pass, Reach};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_iam::iam::{self, AdminCall};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::time::timeout;

pub use self::error::error;
use self::input::CallInput;
pub use self::response::CallResponse;
use self::response::{Plan, not_implemented};
pub use self::table::Payload;
use self::table::{AdminRoute, Handle, ROUTES};
pub use self::trace::trace;

/// How long a request waits for [`SELF_SERVICE_PERMIT`].
const SELF_SERVICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets only one self-service call (by users on their own account) hold a user table at a time, so that such calls
/// cannot take all of the table permits that administrators need too.
static SELF_SERVICE_PERMIT: Semaphore = Semaphore::const_new(1);

/// A supported call of MinIO's admin API, identified by its row in the table of calls.
#[derive(Debug, Clone, Copy)]
pub struct Call(&'static AdminRoute);

impl Call {
    /// Returns all supported calls.
    pub fn all() -> impl Iterator<Item = Self> {
        ROUTES.iter().map(Self)
    }

    pub fn method(self) -> &'static str {
        self.0.method
    }

    /// # Errors
    /// `NotImplemented` for an unsupported parameter.
    pub fn check_parameters(self, params: &Params) -> Result<(), S3Error> {
        match params.0.iter().find(|(name, _)| !self.0.takes.contains(&name.as_str())) {
            Some((name, _)) => {
                Err(not_implemented(&format!("the parameter {} of {}", input::start(name), self.0.path)))
            }
            None => Ok(()),
        }
    }

    /// Returns the path below `/minio/admin/v3/`, which is also the name in logs and metrics.
    pub fn name(self) -> &'static str {
        self.0.path
    }

    pub fn payload(self) -> Payload {
        self.0.payload
    }

    /// Authorizes the request, and returns whose resources it may access.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub fn admit(self, gateway: &Gateway, request: &Request) -> Result<(Pass, Reach), S3Error> {
        self.record_subjects(request);
        gate::admit_by_minio(gateway, request, &request.caller, self.0.actions, self.0.own)
    }

    /// Whether the parameter `accessKey` names a service account rather than a user.
    fn is_about_key(self) -> bool {
        self.0.actions.iter().any(|action| action.contains("ServiceAccount"))
    }

    /// Records the users, IAM groups and policies that the query parameters name, so that the audit log has them even
    /// if the request is refused.
    fn record_subjects(self, request: &Request) {
        for (parameter, value) in &request.query.0 {
            let subject = match parameter.as_str() {
                "accessKey" if self.is_about_key() => continue,
                "userOrGroup" if request.query.get("isGroup") == Some("true") => Subject::Group,
                "accessKey" | "user" | "users" | "userOrGroup" => Subject::User,
                "group" => Subject::Group,
                "name" | "policy" | "policyName" => Subject::Policy,
                _ => continue,
            };
            request.trail.subject(subject, value);
        }
    }
}

/// Executes an authorized call that was signed with `access_key`. `body` is already decrypted.
///
/// # Errors
/// The errors of the call.
#[inline(never)]
pub fn respond<'a>(
    gateway: &'a Gateway,
    call: Call,
    access: (Pass, Reach),
    request: &'a Request,
    access_key: &'a str,
    body: &'a [u8],
) -> BoxFuture<'a, Result<CallResponse, S3Error>> {
    Box::pin(respond_unboxed(gateway, call, access, request, access_key, body))
}

async fn respond_unboxed(
    gateway: &Gateway,
    call: Call,
    (pass, reach): (Pass, Reach),
    request: &Request,
    access_key: &str,
    body: &[u8],
) -> Result<CallResponse, S3Error> {
    let handle = match call.0.handle {
        Handle::Info => return Ok(CallResponse::Plain(cluster::info(gateway, pass).await?.to_string())),
        Handle::Quota => return quota::respond(gateway, pass, request, body).await,
        Handle::Users(handle) => handle,
    };
    // The permit is held until the commands are applied, so that the next call sees the table space that they used.
    let _turn = match reach {
        Reach::All => None,
        Reach::Own => {
            let turn = timeout(SELF_SERVICE_TIMEOUT, SELF_SERVICE_PERMIT.acquire()).await.ok().and_then(Result::ok);
            Some(turn.ok_or(Code::SlowDown)?)
        }
    };
    let Plan { commands, said } = {
        let _permit = iam::table_permit().await?;
        let table = cairn_gateway_iam::identities::table(gateway, pass).await?;
        if let Some(named) = request.query.get("accessKey").filter(|_| call.is_about_key()) {
            request.trail.existing_key(&table, named);
        }
        // Authorize with the current permissions, not the cached ones, because the effect may be permanent.
        let now = iam::current_identity(&table, &request.caller, access_key).ok_or(Code::AccessDenied)?;
        let (_, reach) = gate::admit_by_minio(gateway, request, &now, call.0.actions, call.0.own)?;
        let signs = table.keys.iter().find(|key| key.access_key == access_key);
        let is_itself = request.query.get("accessKey") == Some(access_key);
        if reach == Reach::Own
            && call.0.method != "GET"
            && signs.is_some_and(|key| is_itself || key.expires_ms.is_some())
        {
            // Otherwise a key could extend its own permissions, or create a key that outlives it.
            return Err(Code::AccessDenied.into());
        }
        let ask = CallInput { caller: &now, access_key, params: &request.query, body, table: &table, reach };
        let plan = handle(&ask)?;
        plan.commands.iter().for_each(|command| request.trail.command(&table, command));
        // All commands are checked before the first is sent, so that a refusal changes nothing.
        let called = format!("admin:{}", call.0.actions.first().copied().unwrap_or_default());
        let checked = AdminCall { gateway, request, caller: &now, called: &called, table: &table };
        checked.check(&reads::effects(&ask, call.0.path))?;
        plan.commands.iter().try_for_each(|command| checked.check_command(command))?;
        plan
    };
    if !commands.is_empty() {
        let mut result = Ok(());
        for command in commands {
            result = cairn_gateway_iam::identities::apply(gateway, pass, command).await.map(drop);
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
    Ok(said)
}

#[cfg(test)]
#[path = "minio_test.rs"]
mod tests;
