//! The commands that manage IAM users, groups, policies and access keys: `cairn user`, `group`, `policy` and `key`.

mod arguments;
mod user;

use std::path::Path;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, call, call_with};
use cairn_cli_common::json::{array, show, text};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_storage_base::text_file;
use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};

pub use self::arguments::{Group, Key, Policy, User};
use self::arguments::{Holder, KeyChange, Renaming};
pub use self::user::user;

const API: &str = "/_cairn/admin/v1";

/// Master key rotation gives up after this many consecutive batches that re-encrypt nothing, which indicates that the
/// remaining secrets are being changed concurrently.
const MAX_IDLE_BATCHES: u32 = 5;

/// Runs `cairn group ...`.
///
/// # Errors
/// The group or user does not exist, or the request fails; see [`call`].
#[inline(never)]
pub fn group(command: Group) -> BoxFuture<'static, Result<()>> {
    Box::pin(group_unboxed(command))
}

async fn group_unboxed(command: Group) -> Result<()> {
    let path = |name: &str| format!("{API}/groups/{}", uri_encode(name));
    match command {
        Group::Add { name, endpoint } => done(&endpoint, Method::PUT, &path(&name), Vec::new(), "Created").await,
        Group::Remove { name, endpoint } => done(&endpoint, Method::DELETE, &path(&name), Vec::new(), "Removed").await,
        Group::List { endpoint } => {
            let groups = call(&endpoint, Method::GET, &format!("{API}/groups"), Vec::new()).await?;
            show(&endpoint, &groups, || {
                println!("{:<32}{:<40}MEMBERS", "GROUP", "POLICIES");
                for group in array(&groups, "groups") {
                    println!("{:<32}{:<40}{}", text(group, "name"), names(group, "policies"), names(group, "members"));
                }
            });
            Ok(())
        }
        Group::Info { name, endpoint } => {
            let group = call(&endpoint, Method::GET, &path(&name), Vec::new()).await?;
            show(&endpoint, &group, || {
                println!("Group     {}", text(&group, "name"));
                println!("Path      {}", text(&group, "path"));
                println!("State     {}", if group["disabled"] == json!(true) { "disabled" } else { "enabled" });
                println!("Members   {}", names(&group, "members"));
                show_policies(&group);
            });
            Ok(())
        }
        Group::Set { name, renaming, endpoint } => rename(&endpoint, &path(&name), renaming).await,
        Group::Disable { name, endpoint } => {
            done(&endpoint, Method::POST, &format!("{}/disable", path(&name)), Vec::new(), "Disabled").await
        }
        Group::Enable { name, endpoint } => {
            done(&endpoint, Method::POST, &format!("{}/enable", path(&name)), Vec::new(), "Enabled").await
        }
        Group::Attach { name, user, policy, endpoint } => {
            let path = attachment(Holder { user, group: Some(name) }, policy);
            done(&endpoint, Method::PUT, &path, Vec::new(), "Attached").await
        }
        Group::Detach { name, user, policy, endpoint } => {
            let path = attachment(Holder { user, group: Some(name) }, policy);
            done(&endpoint, Method::DELETE, &path, Vec::new(), "Detached").await
        }
    }
}

/// Runs `cairn policy ...`.
///
/// # Errors
/// The policy document is invalid, the policy, user or group does not exist, or the request fails; see [`call`].
#[inline(never)]
pub fn policy(command: Policy) -> BoxFuture<'static, Result<()>> {
    Box::pin(policy_unboxed(command))
}

async fn policy_unboxed(command: Policy) -> Result<()> {
    let path = |name: &str| format!("{API}/policies/{}", uri_encode(name));
    match command {
        Policy::Set { name, file, endpoint } => {
            done(&endpoint, Method::PUT, &path(&name), policy_text(&file)?.into_bytes(), "Saved").await
        }
        Policy::Remove { name, endpoint } => done(&endpoint, Method::DELETE, &path(&name), Vec::new(), "Removed").await,
        Policy::List { endpoint } => {
            let policies = call(&endpoint, Method::GET, &format!("{API}/policies"), Vec::new()).await?;
            show(&endpoint, &policies, || {
                println!("{:<40}UPDATED", "POLICY");
                for policy in array(&policies, "policies") {
                    let updated = policy["updated"].as_str().unwrap_or("built in");
                    println!("{:<40}{updated}", text(policy, "name"));
                }
            });
            Ok(())
        }
        Policy::Info { name, endpoint } => {
            let policy = call(&endpoint, Method::GET, &path(&name), Vec::new()).await?;
            show(&endpoint, &policy, || println!("{}", text(&policy, "policy").trim_end()));
            Ok(())
        }
        Policy::Attach { name, holder, endpoint } => {
            done(&endpoint, Method::PUT, &attachment(holder, Some(name)), Vec::new(), "Attached").await
        }
        Policy::Detach { name, holder, endpoint } => {
            done(&endpoint, Method::DELETE, &attachment(holder, Some(name)), Vec::new(), "Detached").await
        }
    }
}

/// Runs `cairn key ...`.
///
/// # Errors
/// The user or key does not exist, or the request fails; see [`call`].
#[inline(never)]
pub fn key(command: Key) -> BoxFuture<'static, Result<()>> {
    Box::pin(key_unboxed(command))
}

async fn key_unboxed(command: Key) -> Result<()> {
    let path = |access_key: &str| format!("{API}/keys/{}", uri_encode(access_key));
    match command {
        Key::Add { user, description, expires, policy, endpoint } => {
            let (policy, expires) = (policy.as_deref().map(policy_text).transpose()?, expires.map(rfc_3339));
            let body = serde_json::to_vec(&json!({
                "description": description.unwrap_or_default(),
                "expires": expires,
                "policy": policy,
            }))?;
            let keys = format!("{API}/users/{}/keys", uri_encode(&user));
            with_secret(&endpoint, &keys, body).await
        }
        Key::Set { access_key, change: KeyChange { new_secret: true, .. }, endpoint } => {
            with_secret(&endpoint, &format!("{}/secret", path(&access_key)), Vec::new()).await
        }
        Key::Set { access_key, change, endpoint } => {
            let policy = change.policy.as_deref().map(policy_text).transpose()?;
            let body = serde_json::to_vec(&json!({
                "description": change.description,
                "expires": change.expires.map(rfc_3339).or(change.no_expiry.then(String::new)),
                "policy": policy.or(change.no_policy.then(String::new)),
            }))?;
            done(&endpoint, Method::PATCH, &path(&access_key), body, "Updated").await
        }
        Key::Info { access_key, endpoint } => {
            let key = call(&endpoint, Method::GET, &path(&access_key), Vec::new()).await?;
            show(&endpoint, &key, || {
                println!("Access key   {}", text(&key, "access_key"));
                println!("User         {}", text(&key, "user"));
                println!("Description  {}", text(&key, "description"));
                println!("State        {}", if key["disabled"] == json!(true) { "disabled" } else { "enabled" });
                println!("Created      {}", text(&key, "created"));
                println!("Expires      {}", key["expires"].as_str().unwrap_or("never"));
                println!("Policy       {}", key["policy"].as_str().unwrap_or("none").trim_end());
            });
            Ok(())
        }
        Key::List { user, endpoint } => {
            let user = call(&endpoint, Method::GET, &format!("{API}/users/{}", uri_encode(&user)), Vec::new()).await?;
            let keys = json!({ "keys": user["keys"] });
            show(&endpoint, &keys, || show_keys(&user));
            Ok(())
        }
        Key::Disable { access_key, endpoint } => {
            done(&endpoint, Method::POST, &format!("{}/disable", path(&access_key)), Vec::new(), "Disabled").await
        }
        Key::Enable { access_key, endpoint } => {
            done(&endpoint, Method::POST, &format!("{}/enable", path(&access_key)), Vec::new(), "Enabled").await
        }
        Key::Remove { access_key, endpoint } => {
            done(&endpoint, Method::DELETE, &path(&access_key), Vec::new(), "Removed").await
        }
        Key::Rotate { replace_lost, endpoint } => rotate(&endpoint, replace_lost).await,
    }
}

/// Sends a request that creates a secret key, and prints the access key and the secret key.
async fn with_secret(endpoint: &Endpoint, path: &str, body: Vec<u8>) -> Result<()> {
    let key = call(endpoint, Method::POST, path, body).await?;
    show(endpoint, &key, || {
        println!("Access key  {}", text(&key, "access_key"));
        println!("Secret key  {}    (shown only once)", text(&key, "secret_key"));
    });
    Ok(())
}

/// Changes the name or ARN path of the user or IAM group whose admin API resource is `path`.
async fn rename(endpoint: &Endpoint, path: &str, renaming: Renaming) -> Result<()> {
    let body = serde_json::to_vec(&json!({ "name": renaming.new_name, "path": renaming.path }))?;
    done(endpoint, Method::PATCH, path, body, "Updated").await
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
    let (path, query) = (format!("{API}/keys/rotate"), if replace_lost { "replace-lost" } else { "" });
    let (mut sealed, mut idle) = (0, 0);
    let last = loop {
        let part = call_with(endpoint, Method::POST, &path, query, Vec::new()).await?;
        let count = part["sealed"].as_u64().unwrap_or(0);
        sealed += count;
        idle = if count == 0 { idle + 1 } else { 0 };
        if part["more"] != json!(true) {
            break part;
        }
        ensure!(
            idle < MAX_IDLE_BATCHES,
            "{sealed} secrets were re-encrypted; others are being changed concurrently, so run the command again"
        );
    };
    let locked = last["locked"].as_u64().unwrap_or(0);
    let mut said = json!({ "sealed": sealed, "locked": locked, "locked_keys": last["locked_keys"] });
    if let Some(warning) = last["warning"].as_str() {
        eprintln!("Warning: {warning}");
        said["warning"] = warning.into();
    }
    show(endpoint, &said, || println!("{sealed} secrets were re-encrypted."));
    ensure!(
        locked == 0,
        "{locked} secrets are sealed under a master key that the server does not have, or damaged: {}. Add that key to the \
         master keys. If it is lost, issue new access keys, and give buckets new keys with --replace-lost",
        names(&last, "locked_keys")
    );
    Ok(())
}

/// Prints a user's details, policies and access keys.
fn show_user(endpoint: &Endpoint, user: &Value) {
    show(endpoint, user, || {
        println!("User      {}", text(user, "name"));
        println!("Path      {}", text(user, "path"));
        println!("User id   {}", text(user, "user_id"));
        println!("State     {}", if user["disabled"] == json!(true) { "disabled" } else { "enabled" });
        println!("Groups    {}", names(user, "groups"));
        show_policies(user);
        println!();
        if let Some(key) = first_key(user) {
            println!("{key:<24}(first access key)");
        }
        show_keys(user);
    });
}

/// Returns the access key that a user was created with. For a user who was created without one, the admin API returns a
/// placeholder, which contains spaces as no real key does.
fn first_key(user: &Value) -> Option<&str> {
    user["access_key"].as_str().filter(|key| !key.contains(' '))
}

/// Sends a change request and prints the confirmation `what`.
async fn done(endpoint: &Endpoint, method: Method, path: &str, body: Vec<u8>, what: &str) -> Result<()> {
    call(endpoint, method, path, body).await?;
    if endpoint.json {
        println!("{}", json!({ "done": true }));
    } else {
        println!("{what}.");
    }
    Ok(())
}

fn show_policies(holder: &Value) {
    println!("Policies  {}", names(holder, "policies"));
    for (name, policy) in holder["inline"].as_object().into_iter().flatten() {
        println!("Inline policy {name}:");
        println!("{}", policy.as_str().unwrap_or_default().trim_end());
    }
}

fn show_keys(user: &Value) {
    println!("{:<24}{:<10}{:<26}{:<10}DESCRIPTION", "ACCESS KEY", "STATE", "EXPIRES", "POLICY");
    for key in array(user, "keys") {
        let state = if key["disabled"] == json!(true) { "disabled" } else { "enabled" };
        let expires = key["expires"].as_str().unwrap_or("never");
        let narrowed = if key["policy"].is_null() { "no" } else { "yes" };
        println!("{:<24}{state:<10}{expires:<26}{narrowed:<10}{}", text(key, "access_key"), text(key, "description"));
    }
}

fn names(value: &Value, field: &str) -> String {
    let names: Vec<&str> = array(value, field).filter_map(Value::as_str).collect();
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

/// Returns the admin API path that attaches `policy` to the user or IAM group. Without a policy, returns the path of
/// the user's membership in the IAM group.
fn attachment(holder: Holder, policy: Option<String>) -> String {
    let is_of_user = holder.user.is_some();
    let [user, group] = [holder.user, holder.group].map(Option::unwrap_or_default);
    let (user, group) = (uri_encode(&user), uri_encode(&group));
    match policy {
        Some(policy) if is_of_user => format!("{API}/users/{user}/policies/{}", uri_encode(&policy)),
        Some(policy) => format!("{API}/groups/{group}/policies/{}", uri_encode(&policy)),
        None => format!("{API}/groups/{group}/members/{user}"),
    }
}
