//! The commands that manage IAM users, groups, policies and access keys: `cairn user`, `group`, `policy` and `key`.

mod application;
mod arguments;
mod consent;
mod outcome;
mod output;

use std::path::Path;

use anyhow::{Result, ensure};
use cairn_cli_common::confirm::format_count_as;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{errln, json::print_json_or_text, outln, terminal::print_or_exit};
use cairn_gateway_admin_types::call::{AdminCall, RawBody};
use cairn_gateway_admin_types::identities::{self, AccessKeyFields, NewUser};
use cairn_gateway_admin_types::routes;
use cairn_storage_base::text_file;
use futures::future::BoxFuture;
use serde_json::json;

pub use self::arguments::{IamGroupCommand, KeyCommand, PolicyCommand, UserCommand};
use self::arguments::{KeyChangeArgs, RenameArgs, UserOrGroupArgs};

const BACKUP_WARNING: &str = "Existing backups are not re-encrypted. Keep a copy of any old master key until they are \
    pruned, and of the new key for later backups: a restore needs them for users' secrets and SSE-S3 objects. Check \
    with `cairn backup verify DEST --master-key-file FILE`.";

/// Master key rotation gives up after this many consecutive batches that re-encrypt nothing, which indicates that the
/// remaining secrets are being changed concurrently.
const MAX_IDLE_BATCHES: u32 = 5;

/// Runs `cairn user ...`.
///
/// # Errors
/// The user does not exist, or the request fails.
#[inline(never)]
pub fn run_user_command(command: UserCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_user_command_unboxed(command))
}

async fn run_user_command_unboxed(command: UserCommand) -> Result<()> {
    match command {
        UserCommand::Add { name, no_own_buckets, endpoint } => {
            let user = NewUser { name, display_name: None, needs_policy: no_own_buckets };
            endpoint.call_and_print(routes::add_user(&user), output::render_created_user).await.map(drop)
        }
        UserCommand::List { endpoint } => {
            endpoint.call_and_print(routes::users(), output::render_users).await.map(drop)
        }
        UserCommand::Info { name, endpoint } => {
            endpoint.call_and_print(routes::user(&name), output::render_user).await.map(drop)
        }
        UserCommand::Set { name, renaming, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::rename_user(&name, &to_rename_request(renaming)), "Updated")
                .await
        }
        UserCommand::Disable { name, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_user(&name, "disable"), "Disabled").await
        }
        UserCommand::Enable { name, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_user(&name, "enable"), "Enabled").await
        }
        UserCommand::Attach { name, attachment, endpoint } => {
            attach_policy_or_join_group(
                &endpoint,
                UserOrGroupArgs { user: Some(name), group: attachment.group },
                attachment.policy,
            )
            .await
        }
        UserCommand::Detach { name, attachment, endpoint } => {
            outcome::detach_policy_or_leave_group(
                &endpoint,
                UserOrGroupArgs { user: Some(name), group: attachment.group },
                attachment.policy,
            )
            .await
        }
        UserCommand::Remove { name, yes, endpoint } => {
            consent::confirm_user_removal(&endpoint, &name, yes).await?;
            endpoint.call(routes::remove_user(&name)).await?;
            print_json_or_text(&endpoint, &json!({ "removed": name }), || outln!("Removed {name}."));
            Ok(())
        }
    }
}

/// Runs `cairn group ...`.
///
/// # Errors
/// The group or user does not exist, or the request fails.
#[inline(never)]
pub fn run_group_command(command: IamGroupCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_group_command_unboxed(command))
}

async fn run_group_command_unboxed(command: IamGroupCommand) -> Result<()> {
    match command {
        IamGroupCommand::Add { name, endpoint } => outcome::add_group(&endpoint, &name).await,
        IamGroupCommand::Remove { name, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::remove_group(&name), "Removed").await
        }
        IamGroupCommand::List { endpoint } => {
            endpoint.call_and_print(routes::groups(), output::render_groups).await.map(drop)
        }
        IamGroupCommand::Info { name, endpoint } => {
            endpoint.call_and_print(routes::group(&name), output::render_group).await.map(drop)
        }
        IamGroupCommand::Set { name, renaming, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::rename_group(&name, &to_rename_request(renaming)), "Updated")
                .await
        }
        IamGroupCommand::Disable { name, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_group(&name, "disable"), "Disabled").await
        }
        IamGroupCommand::Enable { name, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_group(&name, "enable"), "Enabled").await
        }
        IamGroupCommand::Attach { name, user, policy, endpoint } => {
            attach_policy_or_join_group(&endpoint, UserOrGroupArgs { user, group: Some(name) }, policy).await
        }
        IamGroupCommand::Detach { name, user, policy, endpoint } => {
            outcome::detach_policy_or_leave_group(&endpoint, UserOrGroupArgs { user, group: Some(name) }, policy).await
        }
    }
}

/// Runs `cairn policy ...`.
///
/// # Errors
/// The policy document is invalid, the policy, user or group does not exist, or the request fails.
#[inline(never)]
pub fn run_policy_command(command: PolicyCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_policy_command_unboxed(command))
}

async fn run_policy_command_unboxed(command: PolicyCommand) -> Result<()> {
    match command {
        PolicyCommand::Set { name, file, endpoint } => {
            send_and_print_confirmation(
                &endpoint,
                routes::put_policy(&name, &RawBody(read_policy_file(&file)?.into())),
                "Saved",
            )
            .await
        }
        PolicyCommand::Remove { name, yes, endpoint } => {
            consent::confirm_policy_removal(&endpoint, &name, yes).await?;
            send_and_print_confirmation(&endpoint, routes::remove_policy(&name), "Removed").await
        }
        PolicyCommand::List { endpoint } => {
            endpoint.call_and_print(routes::policies(), output::render_policies).await.map(drop)
        }
        PolicyCommand::Info { name, endpoint } => endpoint
            .call_and_print(routes::policy(&name), |details| format!("{}\n", details.policy.trim_end()))
            .await
            .map(drop),
        PolicyCommand::Attach { name, holder, endpoint } => {
            attach_policy_or_join_group(&endpoint, holder, Some(name)).await
        }
        PolicyCommand::Detach { name, holder, endpoint } => {
            outcome::detach_policy_or_leave_group(&endpoint, holder, Some(name)).await
        }
    }
}

/// Runs `cairn key ...`.
///
/// # Errors
/// The user or key does not exist, or the request fails.
#[inline(never)]
pub fn run_key_command(command: KeyCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_key_command_unboxed(command))
}

async fn run_key_command_unboxed(command: KeyCommand) -> Result<()> {
    match command {
        KeyCommand::Create(arguments) => application::create(arguments).await,
        KeyCommand::Add { user, description, expires, policy, endpoint } => {
            let policy = policy.as_deref().map(read_policy_file).transpose()?;
            let expires = expires.map(format_rfc3339);
            let call = routes::add_key(&user, &AccessKeyFields { description, expires, policy });
            let new_key = endpoint
                .call_and_print(call, |new_key| output::render_secret(&new_key.key.access_key, &new_key.secret_key))
                .await?;
            outcome::warn_if_key_may_be_rejected(&endpoint, &new_key.key).await;
            Ok(())
        }
        KeyCommand::Set { access_key, change: KeyChangeArgs { new_secret: true, .. }, yes, endpoint } => {
            consent::confirm_secret_revocation(&endpoint, "replaces the secret of", &access_key, yes).await?;
            endpoint
                .call_and_print(routes::new_secret(&access_key), |new_key| {
                    output::render_secret(&new_key.access_key, &new_key.secret_key)
                })
                .await
                .map(drop)
        }
        KeyCommand::Set { access_key, change, endpoint, .. } => {
            let fields = AccessKeyFields {
                description: change.description,
                expires: change.expires.map(format_rfc3339).or(change.no_expiry.then(String::new)),
                policy: change
                    .policy
                    .as_deref()
                    .map(read_policy_file)
                    .transpose()?
                    .or(change.no_policy.then(String::new)),
            };
            send_and_print_confirmation(&endpoint, routes::change_key(&access_key, &fields), "Updated").await
        }
        KeyCommand::Info { access_key, endpoint } => {
            let key = endpoint.call_and_print(routes::key(&access_key), output::render_key).await?;
            outcome::warn_if_key_may_be_rejected(&endpoint, &key).await;
            Ok(())
        }
        KeyCommand::List { user, endpoint } => {
            let details = endpoint.call(routes::user(&user)).await?;
            let first_key = output::first_access_key(&details.user);
            print_json_or_text(&endpoint, &json!({ "keys": details.keys, "first_key": first_key }), || {
                print_or_exit(&output::render_keys(&details));
                if let Some(key) = first_key {
                    errln!("The user also has the first key {key}.");
                }
            });
            Ok(())
        }
        KeyCommand::Disable { access_key, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_key(&access_key, "disable"), "Disabled").await
        }
        KeyCommand::Enable { access_key, endpoint } => {
            send_and_print_confirmation(&endpoint, routes::switch_key(&access_key, "enable"), "Enabled").await?;
            if let Ok(key) = endpoint.call(routes::key(&access_key)).await {
                outcome::warn_if_key_may_be_rejected(&endpoint, &key).await;
            }
            Ok(())
        }
        KeyCommand::Remove { access_key, yes, endpoint } => {
            consent::confirm_secret_revocation(&endpoint, "removes", &access_key, yes).await?;
            send_and_print_confirmation(&endpoint, routes::remove_key(&access_key), "Removed").await
        }
        KeyCommand::Rotate { replace_lost, endpoint } => {
            reseal_secrets_and_print_summary(&endpoint, replace_lost).await
        }
    }
}

fn to_rename_request(renaming: RenameArgs) -> identities::RenameRequest {
    identities::RenameRequest { name: renaming.new_name, path: renaming.path }
}

fn read_policy_file(file: &Path) -> Result<String> {
    let text = text_file::read(file)?.to_string();
    // Reject an empty file, because sending an empty policy would remove an access key's restriction.
    ensure!(!text.trim().is_empty(), "{} is empty", file.display());
    Ok(text)
}

fn format_rfc3339(at: humantime::Timestamp) -> String {
    humantime::format_rfc3339_seconds(at.into()).to_string()
}

/// Re-encrypts all stored secrets with the first master key, in batches.
async fn reseal_secrets_and_print_summary(endpoint: &AdminEndpoint, replace_lost: bool) -> Result<()> {
    let mut sealed = 0;
    let mut idle_batches = 0;
    let last_batch = loop {
        let batch = endpoint.call(routes::rotate_keys().with_flag("replace-lost", replace_lost)).await?;
        sealed += batch.sealed;
        idle_batches = if batch.sealed == 0 { idle_batches + 1 } else { 0 };
        if !batch.more {
            break batch;
        }
        ensure!(
            idle_batches < MAX_IDLE_BATCHES,
            "{} re-encrypted; others are being changed concurrently, so run the command again",
            format_count_as(sealed, "secret was", "secrets were")
        );
    };
    let locked = last_batch.locked;
    let mut summary = json!({ "sealed": sealed, "locked": locked, "locked_keys": last_batch.locked_keys });
    if let Some(warning) = last_batch.warning {
        errln!("Warning: {warning}");
        summary["warning"] = warning.into();
    }
    // A caller who may not read the records of backups is warned in any case.
    let backups = endpoint.call(routes::backups()).await.ok();
    if backups
        .is_none_or(|records| records.running || records.last_completed.is_some() || records.last_partial.is_some())
    {
        errln!("Warning: {BACKUP_WARNING}");
        summary["backup_warning"] = BACKUP_WARNING.into();
    }
    let secrets = format_count_as(sealed, "secret was", "secrets were");
    print_json_or_text(endpoint, &summary, || outln!("{secrets} re-encrypted."));
    ensure!(
        locked == 0,
        "{} damaged, or encrypted under a master key that the server does not have: {}. Add that key to the \
         master keys. If it is lost, issue new access keys, and give buckets new keys with --replace-lost",
        format_count_as(locked, "secret is", "secrets are"),
        output::join_names(&last_batch.locked_keys)
    );
    Ok(())
}

/// Sends a change request and prints the confirmation `message`.
async fn send_and_print_confirmation(endpoint: &AdminEndpoint, call: AdminCall<()>, message: &str) -> Result<()> {
    endpoint.call(call).await?;
    print_json_or_text(endpoint, &json!({ "done": true }), || outln!("{message}."));
    Ok(())
}

/// Attaches `policy` to the user or IAM group. Without a policy, adds the user to the IAM group.
async fn attach_policy_or_join_group(
    endpoint: &AdminEndpoint,
    holder: UserOrGroupArgs,
    policy: Option<String>,
) -> Result<()> {
    let is_user = holder.user.is_some();
    let [user, group] = [holder.user, holder.group].map(Option::unwrap_or_default);
    let (holders, name) = if is_user { ("users", &user) } else { ("groups", &group) };
    let call = match policy {
        Some(policy) => routes::attach(holders, name, &policy),
        None => routes::add_member(&group, &user),
    };
    send_and_print_confirmation(endpoint, call, "Attached").await?;
    if is_user && endpoint.call(routes::user(&user)).await.is_ok_and(|details| details.user.root) {
        errln!("Warning: the policies of users and groups have no effect on root.");
    }
    Ok(())
}
