//! The supported subset of IAM and STS, in AWS's query protocol. It manages the same users, groups, keys and policies
//! as the admin API. The `table` module has a row for each action. Handlers have no side effects: from the form, the
//! caller and the user table they produce a response and the command to apply. The signature has already been verified.
//!
//! The root user is not an IAM user, so only root can access root's keys, by omitting `UserName`.
//!
//! Source: IAM API Reference; Security Token Service API Reference.

mod account;
mod api;
mod change;
mod details;
mod effects;
mod entity_policies;
mod error;
mod groups;
mod input;
mod keys;
mod lookup;
mod policies;
mod providers;
mod render;
mod roles;
mod simulate;
mod table;
mod users;
mod versions;

use std::time::Duration;

use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{CallerIdentity, SignerCredentials};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error, not_implemented};
use cairn_gateway_protocol::operation::parse_query;
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::commands::CreatedEntity;
use cairn_storage_api::meta::query::UserTable;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

pub use self::api::{IAM, QueryApi, STS};
use self::change::IamChange;
pub use self::effects::{AuthorizedAdminCall, EquivalentIamAction};
pub use self::error::render_error;
use self::input::{ActionTarget, IamCallInput};
pub use self::input::{build_identity, identity_if_key_usable};
use self::table::{ACTIONS, IamAction, IamHandler, UNIMPLEMENTED};
use crate::sts::{self, resolve_signer};

/// The maximum number of copies of the user table (all users and their permissions) that requests hold in memory
/// concurrently. Each may take about 40 MiB.
const MAX_LOADED_USER_TABLES: usize = 4;

/// How long a request waits for a permit to load the user table.
const TABLE_PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters that are lists. A list is sent as `NAME.member.1` and so on, followed by `.Key` and `.Value` for
/// tags. The name alone, without a value, is the empty list.
const LIST_PARAMETERS: [&str; 9] = [
    "ActionNames",
    "ClientIDList",
    "ContextEntries",
    "PolicyArns",
    "ResourceArns",
    "TagKeys",
    "Tags",
    "ThumbprintList",
    "TransitiveTagKeys",
];

static TABLE_PERMITS: Semaphore = Semaphore::const_new(MAX_LOADED_USER_TABLES);

/// A requested action with its parameters.
#[derive(Debug)]
pub struct IamCall {
    action: &'static IamAction,
    params: RequestParams,
}

impl IamCall {
    /// The action's name.
    pub fn action_name(&self) -> &'static str {
        self.action.name
    }
}

/// Returns whether a form requests an action that needs no signature, because it carries its own credentials.
pub fn allows_unsigned(form: &str) -> bool {
    let is_unsigned_action =
        |row: &IamAction| matches!(row.handle, IamHandler::IssueCredentials(grant) if grant.allows_unsigned());
    let params = parse_query(form).unwrap_or_default();
    ACTIONS.iter().filter(|row| is_unsigned_action(row)).any(|row| params.get("Action") == Some(row.name))
}

/// Parses a form and finds the requested action.
///
/// # Errors
/// `InvalidAction`; `NotImplemented`, also for an unsupported parameter; `ValidationError`.
pub fn parse_call(api: &'static QueryApi, form: &str) -> Result<IamCall, S3Error> {
    let params = parse_query(form).map_err(|error| {
        let message = format!("The form cannot be read: {}", error.message());
        S3Error::with_message(Code::ValidationError, message)
    })?;
    let mut names: Vec<&str> = params.0.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    if names.windows(2).any(|pair| pair.first() == pair.last()) {
        return Err(S3Error::with_message(Code::ValidationError, "A parameter appears more than once."));
    }
    let action = params.get("Action").unwrap_or_default();
    let version = params.get("Version").unwrap_or_default();
    if params.get("UserName") == Some("") {
        // An empty name would otherwise count as absent, and select the caller.
        return Err(S3Error::with_message(Code::ValidationError, "The parameter UserName is empty."));
    }
    let Some(row) = ACTIONS.iter().find(|row| row.api == api && row.name == action && version == api.version) else {
        if version == api.version && UNIMPLEMENTED.contains(&action) {
            return Err(not_implemented(action));
        }
        let message = format!(
            "Could not find operation {} for version {}",
            input::truncate_for_message(action),
            input::truncate_for_message(version)
        );
        return Err(S3Error::with_message(Code::InvalidAction, message));
    };
    // Reject unsupported parameters: an ignored permissions boundary would appear to be enforced.
    let is_supported = |name: &str| match name.split_once(".member.") {
        None if LIST_PARAMETERS.contains(&name) => row.parameters.contains(&name) && params.get(name) == Some(""),
        None => ["Action", "Version"].contains(&name) || row.parameters.contains(&name),
        Some((list, member)) => {
            let fields: &[&str] = match list {
                "Tags" => &[".Key", ".Value"],
                "PolicyArns" => &[".arn"],
                "ContextEntries" => &[".ContextKeyName", ".ContextKeyType", ".ContextKeyValues.member."],
                _ => &[""],
            };
            let field = member.trim_start_matches(|digit: char| digit.is_ascii_digit());
            // The members of a list within a member are numbered, too.
            let inner = field.trim_end_matches(|digit: char| digit.is_ascii_digit());
            let field = if inner.ends_with(".member.") { inner } else { field };
            LIST_PARAMETERS.contains(&list) && row.parameters.contains(&list) && fields.contains(&field)
        }
    };
    let unsupported = names.into_iter().find(|name| !is_supported(name));
    if let Some(name) = unsupported {
        return Err(not_implemented(&format!("{} of {action}", input::truncate_for_message(name))));
    }
    Ok(IamCall { action: row, params })
}

/// Authorizes and executes a call. `signer` is `None` for actions that need no signature.
#[inline(never)]
pub fn handle_call<'a>(
    gateway: &'a Gateway,
    call: &'a IamCall,
    request: &'a GatewayRequest,
    signer: Option<&'a SignerCredentials>,
) -> BoxFuture<'a, HandlerResult> {
    Box::pin(handle_call_unboxed(gateway, call, request, signer))
}

async fn handle_call_unboxed(
    gateway: &Gateway,
    call: &IamCall,
    request: &GatewayRequest,
    signer: Option<&SignerCredentials>,
) -> HandlerResult {
    let row = call.action;
    request.trail.record_iam_subjects(&call.params);
    if row.target == ActionTarget::User && call.params.get("UserName").is_none() {
        request.trail.record_subject(AuditSubject::User, &request.caller.name);
    }
    let mut document = XmlDocument::with_namespace(row.response, row.api.namespace);
    let empty_table = UserTable::default();
    let oidc = gateway.settings().oidc.as_ref();
    let input =
        IamCallInput { caller: &request.caller, params: &call.params, target: row.target, table: &empty_table, oidc };
    if let IamHandler::IssueCredentials(grant) = row.handle {
        sts::issue_credentials(gateway, grant, &call.params, request, signer, document.open(row.result)).await?;
        document.close();
    } else if row.target == ActionTarget::Caller {
        run_handler(row, &input, &mut document)?;
    } else {
        let signer = signer.ok_or(Code::MissingAuthenticationToken)?;
        let action = format!("{}:{}", row.api.service, row.name);
        let pass = gate::authorize_user_table_read(gateway, request, &action, &input.resource_arn()?)?;
        let (change, authorized_entity) = {
            let _permit = acquire_user_table_permit().await?;
            let table = crate::identities::load_user_table(gateway, pass).await?;
            // Authorize with the current permissions, not the cached ones, because the effect may be permanent.
            let current_caller = match signer.token {
                None => {
                    identity_if_key_usable(&table, &request.caller, &signer.access_key).ok_or(Code::AccessDenied)?
                }
                Some(_) => {
                    gateway.refresh_users().await;
                    CallerIdentity::clone(&resolve_signer(signer, gateway).await?.caller)
                }
            };
            let input = IamCallInput { caller: &current_caller, table: &table, ..input };
            let facts = details::tag_condition_facts(&input)?;
            gate::authorize_iam_action(gateway, request, &current_caller, &action, &input.resource_arn()?, &facts)?;
            if let Some(details::RequiredPermission { action, resource }) =
                details::additional_permission(&input, &action)?
            {
                gate::authorize_iam_action(gateway, request, &current_caller, &action, &resource, &facts)?;
            }
            let change = run_handler(row, &input, &mut document)?;
            if let Some(change) = &change {
                keys::check_new_key_lifetime(&input, &signer.access_key, &change.command)?;
                request.trail.record_command_subjects(&table, &change.command);
            }
            (change, details::authorized_entity(&input))
        };
        if let Some(IamChange { command, write_created: write_result }) = change {
            let outcome = crate::identities::apply_wrapped_change(gateway, pass, command, |command| Command::Iam {
                judged: authorized_entity,
                command,
            })
            .await;
            gateway.refresh_users().await;
            let outcome = outcome?;
            if let Some(write_result) = write_result {
                let CreatedEntity { at_ms, version } = outcome.try_into()?;
                write_result(document.open(row.result), at_ms, version);
                document.close();
            }
            tracing::info!(request_id = &*request.id, by = request.caller.arn(), action, "applied an IAM change");
        }
    }
    document.open("ResponseMetadata").text_element("RequestId", &request.id).close();
    Ok(document.into_response())
}

/// Acquires a permit to hold a user table in memory.
///
/// # Errors
/// `SlowDown` if no permit becomes available in time.
pub async fn acquire_user_table_permit() -> Result<SemaphorePermit<'static>, S3Error> {
    let permit = timeout(TABLE_PERMIT_TIMEOUT, TABLE_PERMITS.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| Code::SlowDown.into())
}

/// Runs the handler, which writes its response and returns the change to apply, if any.
fn run_handler(
    row: &IamAction,
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<IamChange>, S3Error> {
    match row.handle {
        IamHandler::WriteResult(write_result) => {
            document.open(row.result);
            let command = write_result(input, document)?;
            document.close();
            Ok(command.map(|command| IamChange { command, write_created: None }))
        }
        IamHandler::BuildCommand(change) => Ok(Some(IamChange { command: change(input)?, write_created: None })),
        IamHandler::CreateEntity(create) => create(input).map(Some),
        IamHandler::IssueCredentials(_) => Ok(None),
    }
}

#[cfg(test)]
#[path = "iam_test.rs"]
mod tests;
