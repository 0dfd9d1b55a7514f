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
mod roles;
mod show;
mod simulate;
mod table;
mod users;
mod versions;

use std::time::Duration;

use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Identity, Signer};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error, not_implemented};
use cairn_gateway_protocol::operation::parse_query;
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::commands::Created;
use cairn_storage_api::meta::query::UserTable;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

pub use self::api::{Api, IAM, STS};
use self::change::Change;
pub use self::effects::{AdminCall, Effect};
pub use self::error::error;
use self::input::{ActionTarget, CallInput};
pub use self::input::{current_identity, identity};
use self::table::{ACTIONS, Action, Handle, UNIMPLEMENTED};
use crate::sts::{self, resolve_signer};

/// The maximum number of copies of the user table (all users and their permissions) that requests hold in memory
/// concurrently. Each may take about 40 MiB.
const TABLES: usize = 4;

/// How long a request waits for a permit to load the user table.
const TABLE_PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters that are lists. A list is sent as `NAME.member.1` and so on, followed by `.Key` and `.Value` for
/// tags. The name alone, without a value, is the empty list.
const LISTS: [&str; 9] = [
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

static TABLE_PERMITS: Semaphore = Semaphore::const_new(TABLES);

/// A requested action with its parameters.
#[derive(Debug)]
pub struct Call {
    row: &'static Action,
    params: Params,
}

impl Call {
    /// The action's name.
    pub fn name(&self) -> &'static str {
        self.row.name
    }
}

/// Returns whether a form requests an action that needs no signature, because it carries its own credentials.
pub fn allows_unsigned(form: &str) -> bool {
    let is_one = |row: &Action| matches!(row.handle, Handle::Grants(grant) if grant.allows_unsigned());
    let params = parse_query(form).unwrap_or_default();
    ACTIONS.iter().filter(|row| is_one(row)).any(|row| params.get("Action") == Some(row.name))
}

/// Parses a form and finds the requested action.
///
/// # Errors
/// `InvalidAction`; `NotImplemented`, also for an unsupported parameter; `ValidationError`.
pub fn find(api: &'static Api, form: &str) -> Result<Call, S3Error> {
    let params = parse_query(form).map_err(|error| {
        let problem = format!("The form cannot be read: {}", error.message());
        S3Error::with(Code::ValidationError, problem)
    })?;
    let mut names: Vec<&str> = params.0.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    if names.windows(2).any(|pair| pair.first() == pair.last()) {
        return Err(S3Error::with(Code::ValidationError, "A parameter appears more than once."));
    }
    let (action, version) = (params.get("Action").unwrap_or_default(), params.get("Version").unwrap_or_default());
    if params.get("UserName") == Some("") {
        // An empty name would otherwise count as absent, and select the caller.
        return Err(S3Error::with(Code::ValidationError, "The parameter UserName is empty."));
    }
    let Some(row) = ACTIONS.iter().find(|row| row.api == api && row.name == action && version == api.version) else {
        if version == api.version && UNIMPLEMENTED.contains(&action) {
            return Err(not_implemented(action));
        }
        let problem =
            format!("Could not find operation {} for version {}", input::start(action), input::start(version));
        return Err(S3Error::with(Code::InvalidAction, problem));
    };
    // Reject unsupported parameters: an ignored permissions boundary would appear to be enforced.
    let takes = |name: &str| match name.split_once(".member.") {
        None if LISTS.contains(&name) => row.parameters.contains(&name) && params.get(name) == Some(""),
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
            LISTS.contains(&list) && row.parameters.contains(&list) && fields.contains(&field)
        }
    };
    let unsupported = names.into_iter().find(|name| !takes(name));
    if let Some(name) = unsupported {
        return Err(not_implemented(&format!("{} of {action}", input::start(name))));
    }
    Ok(Call { row, params })
}

/// Authorizes and executes a call. `signer` is `None` for actions that need no signature.
#[inline(never)]
pub fn respond<'a>(
    gateway: &'a Gateway,
    call: &'a Call,
    request: &'a Request,
    signer: Option<&'a Signer>,
) -> BoxFuture<'a, Reply> {
    Box::pin(respond_unboxed(gateway, call, request, signer))
}

async fn respond_unboxed(gateway: &Gateway, call: &Call, request: &Request, signer: Option<&Signer>) -> Reply {
    let row = call.row;
    request.trail.iam_parameters(&call.params);
    if row.target == ActionTarget::User && call.params.get("UserName").is_none() {
        request.trail.subject(Subject::User, &request.caller.name);
    }
    let mut document = Document::within(row.response, row.api.namespace);
    let nobody = UserTable::default();
    let oidc = gateway.settings().oidc.as_ref();
    let input = CallInput { caller: &request.caller, params: &call.params, target: row.target, table: &nobody, oidc };
    if let Handle::Grants(grant) = row.handle {
        sts::respond(gateway, grant, &call.params, (request, signer), document.open(row.result)).await?;
        document.close();
    } else if row.target == ActionTarget::Caller {
        decide(row, &input, &mut document)?;
    } else {
        let signer = signer.ok_or(Code::MissingAuthenticationToken)?;
        let action = format!("{}:{}", row.api.service, row.name);
        let pass = gate::admit_to_table(gateway, request, &action, &input.resource()?)?;
        let (change, judged) = {
            let _permit = table_permit().await?;
            let table = crate::identities::table(gateway, pass).await?;
            // Authorize with the current permissions, not the cached ones, because the effect may be permanent.
            let now = match signer.token {
                None => current_identity(&table, &request.caller, &signer.access_key).ok_or(Code::AccessDenied)?,
                Some(_) => {
                    gateway.refresh_users().await;
                    Identity::clone(&resolve_signer(signer, gateway).await?.caller)
                }
            };
            let input = CallInput { caller: &now, table: &table, ..input };
            let facts = details::facts(&input)?;
            gate::authorize_iam_action(gateway, request, &now, &action, &input.resource()?, &facts)?;
            if let Some((action, resource)) = details::additional_permission(&input, &action)? {
                gate::authorize_iam_action(gateway, request, &now, &action, &resource, &facts)?;
            }
            let change = decide(row, &input, &mut document)?;
            if let Some(change) = &change {
                keys::check_lifetime(&input, &signer.access_key, &change.command)?;
                request.trail.command(&table, &change.command);
            }
            (change, details::authorized_entity(&input))
        };
        if let Some(Change { command, show }) = change {
            let outcome =
                crate::identities::apply_as(gateway, pass, command, |command| Command::Iam { judged, command }).await;
            gateway.refresh_users().await;
            let outcome = outcome?;
            if let Some(show) = show {
                let Created { at_ms, version } = outcome.try_into()?;
                show(document.open(row.result), at_ms, version);
                document.close();
            }
            tracing::info!(request_id = &*request.id, by = request.caller.arn(), action, "applied an IAM change");
        }
    }
    document.open("ResponseMetadata").text("RequestId", &request.id).close();
    Ok(document.reply())
}

/// Acquires a permit to hold a user table in memory.
///
/// # Errors
/// `SlowDown` if no permit becomes available in time.
pub async fn table_permit() -> Result<SemaphorePermit<'static>, S3Error> {
    let permit = timeout(TABLE_PERMIT_TIMEOUT, TABLE_PERMITS.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| Code::SlowDown.into())
}

/// Runs the handler, which writes its response and returns the change to apply, if any.
fn decide(row: &Action, input: &CallInput<'_>, document: &mut Document) -> Result<Option<Change>, S3Error> {
    match row.handle {
        Handle::Shows(show) => {
            document.open(row.result);
            let command = show(input, document)?;
            document.close();
            Ok(command.map(|command| Change { command, show: None }))
        }
        Handle::Does(change) => Ok(Some(Change { command: change(input)?, show: None })),
        Handle::Makes(make) => make(input).map(Some),
        Handle::Grants(_) => Ok(None),
    }
}

#[cfg(test)]
#[path = "iam_test.rs"]
mod tests;
