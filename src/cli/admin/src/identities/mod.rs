//! The commands that manage IAM users, groups, policies and access keys: `cairn user`, `group`, `policy` and `key`.

mod application;
mod arguments;
mod consent;
mod outcome;
mod output;

use std::path::Path;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{errln, json::show, outln, terminal::print};
use cairn_gateway_admin_types::call::{Call, Raw};
use cairn_gateway_admin_types::identities::{self, KeyFields, NewUser};
use cairn_gateway_admin_types::routes;
use cairn_storage_base::text_file;
use futures::future::BoxFuture;
use serde_json::json;

pub use self::arguments::{Group, Key, Policy, User};
use self::arguments::{Holder, KeyChange, Renaming};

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
pub fn user(command: User) -> BoxFuture<'static, Result<()>> {
    Box::pin(user_unboxed(command))
}

async fn user_unboxed(command: User) -> Result<()> {
    match command {
        User::Add { name, no_own_buckets, endpoint } => {
            let user = NewUser { name, display_name: None, needs_policy: no_own_buckets };
            endpoint.show(routes::add_user(&user), output::created_user).await.map(drop)
        }
        User::List { endpoint } => endpoint.show(routes::users(), output::users).await.map(drop),
        User::Info { name, endpoint } => endpoint.show(routes::user(&name), output::user).await.map(drop),
        User::Set { name, renaming, endpoint } => {
            done(&endpoint, routes::rename_user(&name, &renamed(renaming)), "Updated").await
        }
        User::Disable { name, endpoint } => done(&endpoint, routes::switch_user(&name, "disable"), "Disabled").await,
        User::Enable { name, endpoint } => done(&endpoint, routes::switch_user(&name, "enable"), "Enabled").await,
        User::Attach { name, what, endpoint } => {
            attach(&endpoint, Holder { user: Some(name), group: what.group }, what.policy).await
        }
        User::Detach { name, what, endpoint } => {
            outcome::detach(&endpoint, Holder { user: Some(name), group: what.group }, what.policy).await
        }
        User::Remove { name, yes, endpoint } => {
            consent::remove_user(&endpoint, &name, yes).await?;
            endpoint.call(routes::remove_user(&name)).await?;
            show(&endpoint, &json!({ "removed": name }), || outln!("Removed {name}."));
            Ok(())
        }
    }
}

/// Runs `cairn group ...`.
///
/// # Errors
/// The group or user does not exist, or the request fails.
#[inline(never)]
pub fn group(command: Group) -> BoxFuture<'static, Result<()>> {
    Box::pin(group_unboxed(command))
}

async fn group_unboxed(command: Group) -> Result<()> {
    match command {
        Group::Add { name, endpoint } => outcome::add_group(&endpoint, &name).await,
        Group::Remove { name, endpoint } => done(&endpoint, routes::remove_group(&name), "Removed").await,
        Group::List { endpoint } => endpoint.show(routes::groups(), output::groups).await.map(drop),
        Group::Info { name, endpoint } => endpoint.show(routes::group(&name), output::group).await.map(drop),
        Group::Set { name, renaming, endpoint } => {
            done(&endpoint, routes::rename_group(&name, &renamed(renaming)), "Updated").await
        }
        Group::Disable { name, endpoint } => done(&endpoint, routes::switch_group(&name, "disable"), "Disabled").await,
        Group::Enable { name, endpoint } => done(&endpoint, routes::switch_group(&name, "enable"), "Enabled").await,
        Group::Attach { name, user, policy, endpoint } => {
            attach(&endpoint, Holder { user, group: Some(name) }, policy).await
        }
        Group::Detach { name, user, policy, endpoint } => {
            outcome::detach(&endpoint, Holder { user, group: Some(name) }, policy).await
        }
    }
}

/// Runs `cairn policy ...`.
///
/// # Errors
/// The policy document is invalid, the policy, user or group does not exist, or the request fails.
#[inline(never)]
pub fn policy(command: Policy) -> BoxFuture<'static, Result<()>> {
    Box::pin(policy_unboxed(command))
}

async fn policy_unboxed(command: Policy) -> Result<()> {
    match command {
        Policy::Set { name, file, endpoint } => {
            done(&endpoint, routes::put_policy(&name, &Raw(policy_text(&file)?.into())), "Saved").await
        }
        Policy::Remove { name, yes, endpoint } => {
            consent::remove_policy(&endpoint, &name, yes).await?;
            done(&endpoint, routes::remove_policy(&name), "Removed").await
        }
        Policy::List { endpoint } => endpoint.show(routes::policies(), output::policies).await.map(drop),
        Policy::Info { name, endpoint } => {
            endpoint.show(routes::policy(&name), |found| format!("{}\n", found.policy.trim_end())).await.map(drop)
        }
        Policy::Attach { name, holder, endpoint } => attach(&endpoint, holder, Some(name)).await,
        Policy::Detach { name, holder, endpoint } => outcome::detach(&endpoint, holder, Some(name)).await,
    }
}

/// Runs `cairn key ...`.
///
/// # Errors
/// The user or key does not exist, or the request fails.
#[inline(never)]
pub fn key(command: Key) -> BoxFuture<'static, Result<()>> {
    Box::pin(key_unboxed(command))
}

async fn key_unboxed(command: Key) -> Result<()> {
    match command {
        Key::Create(arguments) => application::create(arguments).await,
        Key::Add { user, description, expires, policy, endpoint } => {
            let (policy, expires) = (policy.as_deref().map(policy_text).transpose()?, expires.map(rfc_3339));
            let call = routes::add_key(&user, &KeyFields { description, expires, policy });
            let new = endpoint.show(call, |new| output::secret(&new.key.access_key, &new.secret_key)).await?;
            outcome::warn_about_key(&endpoint, &new.key).await;
            Ok(())
        }
        Key::Set { access_key, change: KeyChange { new_secret: true, .. }, yes, endpoint } => {
            consent::revoke_secret(&endpoint, "replaces the secret of", &access_key, yes).await?;
            endpoint
                .show(routes::new_secret(&access_key), |new| output::secret(&new.access_key, &new.secret_key))
                .await
                .map(drop)
        }
        Key::Set { access_key, change, endpoint, .. } => {
            let fields = KeyFields {
                description: change.description,
                expires: change.expires.map(rfc_3339).or(change.no_expiry.then(String::new)),
                policy: change.policy.as_deref().map(policy_text).transpose()?.or(change.no_policy.then(String::new)),
            };
            done(&endpoint, routes::change_key(&access_key, &fields), "Updated").await
        }
        Key::Info { access_key, endpoint } => {
            let key = endpoint.show(routes::key(&access_key), output::key).await?;
            outcome::warn_about_key(&endpoint, &key).await;
            Ok(())
        }
        Key::List { user, endpoint } => {
            let found = endpoint.call(routes::user(&user)).await?;
            let first_key = output::first_key(&found.user);
            show(&endpoint, &json!({ "keys": found.keys, "first_key": first_key }), || {
                print(&output::keys(&found.keys));
                if let Some(key) = first_key {
                    errln!("The user also has the first key {key}.");
                }
            });
            Ok(())
        }
        Key::Disable { access_key, endpoint } => {
            done(&endpoint, routes::switch_key(&access_key, "disable"), "Disabled").await
        }
        Key::Enable { access_key, endpoint } => {
            done(&endpoint, routes::switch_key(&access_key, "enable"), "Enabled").await?;
            if let Ok(key) = endpoint.call(routes::key(&access_key)).await {
                outcome::warn_about_key(&endpoint, &key).await;
            }
            Ok(())
        }
        Key::Remove { access_key, yes, endpoint } => {
            consent::revoke_secret(&endpoint, "removes", &access_key, yes).await?;
            done(&endpoint, routes::remove_key(&access_key), "Removed").await
        }
        Key::Rotate { replace_lost, endpoint } => rotate(&endpoint, replace_lost).await,
    }
}

fn renamed(renaming: Renaming) -> identities::Renaming {
    identities::Renaming { name: renaming.new_name, path: renaming.path }
}

fn policy_text(file: &Path) -> Result<String> {
    let text = text_file::read(file)?.to_string();
    // Reject an empty file, because sending an empty policy would remove an access key's restriction.
    ensure!(!text.trim().is_empty(), "{} is empty", file.display());
    Ok(text)
}

fn rfc_3339(at: humantime::Timestamp) -> String {
    humantime::format_rfc3339_seconds(at.into()).to_string()
}

/// Re-encrypts all stored secrets with the first master key, in batches.
async fn rotate(endpoint: &Endpoint, replace_lost: bool) -> Result<()> {
    let (mut sealed, mut idle) = (0, 0);
    let last = loop {
        let part = endpoint.call(routes::rotate_keys().flag("replace-lost", replace_lost)).await?;
        sealed += part.sealed;
        idle = if part.sealed == 0 { idle + 1 } else { 0 };
        if !part.more {
            break part;
        }
        ensure!(
            idle < MAX_IDLE_BATCHES,
            "{sealed} secrets were re-encrypted; others are being changed concurrently, so run the command again"
        );
    };
    let locked = last.locked;
    let mut summary = json!({ "sealed": sealed, "locked": locked, "locked_keys": last.locked_keys });
    if let Some(warning) = last.warning {
        errln!("Warning: {warning}");
        summary["warning"] = warning.into();
    }
    // A caller who may not read the records of backups is warned in any case.
    let backups = endpoint.call(routes::backups()).await.ok();
    if backups.is_none_or(|all| all.running || all.last_completed.is_some() || all.last_partial.is_some()) {
        errln!("Warning: {BACKUP_WARNING}");
        summary["backup_warning"] = BACKUP_WARNING.into();
    }
    show(endpoint, &summary, || outln!("{sealed} secrets were re-encrypted."));
    ensure!(
        locked == 0,
        "{locked} secrets are sealed under a master key that the server does not have, or damaged: {}. Add that key to the \
         master keys. If it is lost, issue new access keys, and give buckets new keys with --replace-lost",
        output::names(&last.locked_keys)
    );
    Ok(())
}

/// Sends a change request and prints the confirmation `what`.
async fn done(endpoint: &Endpoint, call: Call<()>, what: &str) -> Result<()> {
    endpoint.call(call).await?;
    show(endpoint, &json!({ "done": true }), || outln!("{what}."));
    Ok(())
}

/// Attaches `policy` to the user or IAM group. Without a policy, adds the user to the IAM group.
async fn attach(endpoint: &Endpoint, holder: Holder, policy: Option<String>) -> Result<()> {
    let is_of_user = holder.user.is_some();
    let [user, group] = [holder.user, holder.group].map(Option::unwrap_or_default);
    let (holders, name) = if is_of_user { ("users", &user) } else { ("groups", &group) };
    let call = match policy {
        Some(policy) => routes::attach(holders, name, &policy),
        None => routes::add_member(&group, &user),
    };
    done(endpoint, call, "Attached").await?;
    if is_of_user && endpoint.call(routes::user(&user)).await.is_ok_and(|found| found.user.root) {
        errln!("Warning: the policies of users and groups have no effect on root.");
    }
    Ok(())
}
