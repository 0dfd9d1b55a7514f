//! Additional checks for non-root callers after a route's `admin:` action is allowed: such callers cannot access root
//! or its keys, and a Deny of the equivalent IAM action applies.

use cairn_gateway_core::gate::{Pass, admin_action, admit_caller_to_admin_action, split_admin_path};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, Identity, key_owner};
use cairn_gateway_core::request::Request;
use cairn_gateway_iam::iam::{self, AdminCall, Effect};
use cairn_gateway_iam::identities::table;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::Entity;
use http::Method;
use tokio::sync::SemaphorePermit;

/// Checks a request that reads identities. For a non-root caller, returns a permit that limits how many user tables are
/// in memory. Hold it until the response is built.
///
/// # Errors
/// `AccessDenied`, `SlowDown`, or the root group is unavailable.
pub(crate) async fn check_read(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
) -> Result<Option<SemaphorePermit<'static>>, S3Error> {
    let route = split_admin_path(&request.key).filter(|_| request.method == Method::GET && !request.caller.is_root());
    let Some((kind @ ("users" | "groups" | "policies" | "keys" | "access"), rest)) = route else { return Ok(None) };
    let permit = iam::table_permit().await?;
    let table = table(gateway, pass).await?;
    let keys_of = |user| Effect::on("iam:ListAccessKeys", Entity::User, user);
    let effects = match (kind, rest.first().copied().unwrap_or_default()) {
        ("users", "") => vec![Effect::listing("iam:ListUsers", Entity::User)],
        ("users", name) => vec![Effect::on("iam:GetUser", Entity::User, name), keys_of(name)],
        ("groups", "") => vec![Effect::listing("iam:ListGroups", Entity::Group)],
        ("groups", name) => vec![Effect::on("iam:GetGroup", Entity::Group, name)],
        ("policies", "") => vec![Effect::listing("iam:ListPolicies", Entity::Policy)],
        ("policies", name) => {
            ["iam:GetPolicy", "iam:GetPolicyVersion"].map(|action| Effect::on(action, Entity::Policy, name)).into()
        }
        ("keys", access_key) => key_owner(&table, access_key).map(|user| keys_of(&user.name)).into_iter().collect(),
        _ => {
            vec![Effect::on("iam:SimulatePrincipalPolicy", Entity::User, request.query.get("user").unwrap_or_default())]
        }
    };
    call(gateway, request, &request.caller, &table).check(&effects)?;
    Ok(Some(permit))
}

/// Checks a change of identities, and records what it acts on for the audit log.
///
/// The route's action is checked again against the caller's current permissions, because the first check used the
/// cache, and came before the body, which a client can hold back until after its rights are revoked.
///
/// # Errors
/// As [`check_read`].
pub(crate) async fn check_change(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
    command: &RootCommand,
) -> Result<(), S3Error> {
    let is_about_key = matches!(
        command,
        RootCommand::AddKey { .. }
            | RootCommand::ChangeKey { .. }
            | RootCommand::SetSecret { .. }
            | RootCommand::RemoveKey { .. }
    );
    if request.caller.is_root() {
        let table = if is_about_key { table(gateway, pass).await? } else { UserTable::default() };
        request.trail.command(&table, command);
        let caller = current_caller(gateway, request, None).await?;
        return admit_caller_to_admin_action(gateway, request, &caller, None).map(drop);
    }
    let _permit = iam::table_permit().await?;
    let table = table(gateway, pass).await?;
    request.trail.command(&table, command);
    let caller = current_caller(gateway, request, Some(&table)).await?;
    admit_caller_to_admin_action(gateway, request, &caller, admin_action(request))?;
    if let RootCommand::SetSecret { access_key, .. } = command
        && table.users.iter().any(|user| user.access_key == *access_key)
    {
        // As in MinIO's API, the access key created with a user is not a service account.
        admit_caller_to_admin_action(gateway, request, &caller, Some("admin:CreateUser")).map_err(
            |error| match error.code {
                Code::AccessDenied => {
                    S3Error::with(error.code, "Replacing the secret of a first key needs admin:CreateUser.")
                }
                _ => error,
            },
        )?;
    }
    call(gateway, request, &caller, &table).check_command(command)
}

/// Returns the caller's current identity. It is built from `table`, unless there is no table or the caller uses
/// temporary credentials, in which case it comes from the refreshed user cache.
async fn current_caller(gateway: &Gateway, request: &Request, table: Option<&UserTable>) -> Result<Caller, S3Error> {
    let Some(signer) = request.caller.signer() else { return Ok(request.caller.clone()) };
    let caller = if let Some(table) = table.filter(|_| signer.token.is_none()) {
        iam::current_identity(table, &request.caller, &signer.access_key).map(Caller::new)
    } else {
        gateway.refresh_users().await;
        Some(resolve_signer(signer, gateway).await?.caller.clone())
    };
    // Another user may have taken the name of a removed access key.
    caller.filter(|caller| caller.owner == request.caller.owner).ok_or_else(|| Code::AccessDenied.into())
}

fn call<'a>(gateway: &'a Gateway, request: &'a Request, caller: &'a Identity, table: &'a UserTable) -> AdminCall<'a> {
    let called = admin_action(request).unwrap_or_default();
    AdminCall { gateway, request, caller, called, table }
}
