//! Additional checks for non-root callers after a route's `admin:` action is allowed: such callers cannot access root
//! or its keys, and a Deny of the equivalent IAM action applies.

use cairn_gateway_core::gate::{AuthorizedPass, authorize_admin_action_as, required_admin_action, split_admin_path};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, CallerIdentity, find_key_owner};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_iam::iam::{self, AuthorizedAdminCall, EquivalentIamAction};
use cairn_gateway_iam::identities::load_user_table;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::IamEntityKind;
use http::Method;
use tokio::sync::SemaphorePermit;

/// Checks a request that reads identities. For a non-root caller, returns a permit that limits how many user tables are
/// in memory. Hold it until the response is built.
///
/// # Errors
/// `AccessDenied`, `SlowDown`, or the root group is unavailable.
pub(crate) async fn authorize_read_and_take_permit(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
) -> Result<Option<SemaphorePermit<'static>>, S3Error> {
    let route = split_admin_path(&request.key).filter(|_| request.method == Method::GET && !request.caller.is_root());
    let Some((kind @ ("users" | "groups" | "policies" | "keys" | "access"), rest)) = route else { return Ok(None) };
    let permit = iam::acquire_user_table_permit().await?;
    let table = load_user_table(gateway, pass).await?;
    let list_keys_effect = |user| EquivalentIamAction::for_entity("iam:ListAccessKeys", IamEntityKind::User, user);
    let effects = match (kind, rest.first().copied().unwrap_or_default()) {
        ("users", "") => vec![EquivalentIamAction::for_listing("iam:ListUsers", IamEntityKind::User)],
        ("users", name) => {
            vec![EquivalentIamAction::for_entity("iam:GetUser", IamEntityKind::User, name), list_keys_effect(name)]
        }
        ("groups", "") => vec![EquivalentIamAction::for_listing("iam:ListGroups", IamEntityKind::Group)],
        ("groups", name) => vec![EquivalentIamAction::for_entity("iam:GetGroup", IamEntityKind::Group, name)],
        ("policies", "") => vec![EquivalentIamAction::for_listing("iam:ListPolicies", IamEntityKind::Policy)],
        ("policies", name) => ["iam:GetPolicy", "iam:GetPolicyVersion"]
            .map(|action| EquivalentIamAction::for_entity(action, IamEntityKind::Policy, name))
            .into(),
        ("keys", access_key) => {
            find_key_owner(&table, access_key).map(|user| list_keys_effect(&user.name)).into_iter().collect()
        }
        _ => {
            vec![EquivalentIamAction::for_entity(
                "iam:SimulatePrincipalPolicy",
                IamEntityKind::User,
                request.query.get("user").unwrap_or_default(),
            )]
        }
    };
    admin_call_context(gateway, request, &request.caller, &table).check_actions_not_denied(&effects)?;
    Ok(Some(permit))
}

/// Checks a change of identities, and records what it acts on for the audit log.
///
/// The route's action is checked again against the caller's current permissions, because the first check used the
/// cache, and came before the body, which a client can hold back until after its rights are revoked.
///
/// # Errors
/// As [`authorize_read_and_take_permit`].
pub(crate) async fn audit_and_authorize_change(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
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
        let table = if is_about_key { load_user_table(gateway, pass).await? } else { UserTable::default() };
        request.trail.record_command_subjects(&table, command);
        let caller = reload_caller(gateway, request, None).await?;
        return authorize_admin_action_as(gateway, request, &caller, None).map(drop);
    }
    let _permit = iam::acquire_user_table_permit().await?;
    let table = load_user_table(gateway, pass).await?;
    request.trail.record_command_subjects(&table, command);
    let caller = reload_caller(gateway, request, Some(&table)).await?;
    authorize_admin_action_as(gateway, request, &caller, required_admin_action(request))?;
    if let RootCommand::SetSecret { access_key, .. } = command
        && table.users.iter().any(|user| user.access_key == *access_key)
    {
        // As in MinIO's API, the access key created with a user is not a service account.
        authorize_admin_action_as(gateway, request, &caller, Some("admin:CreateUser")).map_err(
            |error| match error.code {
                Code::AccessDenied => {
                    S3Error::with_message(error.code, "Replacing the secret of a first key needs admin:CreateUser.")
                }
                _ => error,
            },
        )?;
    }
    admin_call_context(gateway, request, &caller, &table).check_command_not_denied(command)
}

/// Returns the caller's current identity. It is built from `table`, unless there is no table or the caller uses
/// temporary credentials, in which case it comes from the refreshed user cache.
async fn reload_caller(
    gateway: &Gateway,
    request: &GatewayRequest,
    table: Option<&UserTable>,
) -> Result<Caller, S3Error> {
    let Some(signer) = request.caller.credentials() else { return Ok(request.caller.clone()) };
    let caller = if let Some(table) = table.filter(|_| signer.token.is_none()) {
        iam::identity_if_key_usable(table, &request.caller, &signer.access_key).map(Caller::new)
    } else {
        gateway.refresh_users().await;
        Some(resolve_signer(signer, gateway).await?.caller.clone())
    };
    // Another user may have taken the name of a removed access key.
    caller.filter(|caller| caller.owner == request.caller.owner).ok_or_else(|| Code::AccessDenied.into())
}

fn admin_call_context<'a>(
    gateway: &'a Gateway,
    request: &'a GatewayRequest,
    caller: &'a CallerIdentity,
    table: &'a UserTable,
) -> AuthorizedAdminCall<'a> {
    let admin_action_name = required_admin_action(request).unwrap_or_default();
    AuthorizedAdminCall { gateway, request, caller, admin_action: admin_action_name, table }
}
