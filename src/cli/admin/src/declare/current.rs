//! Reads the cluster's current state. Nothing here changes it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_gateway_admin_types::identities::{Proof, UserDetails, Verified};
use cairn_gateway_admin_types::{call, routes};
use cairn_gateway_protocol::auth::sign::{payload_hash, uri_encode};
use cairn_gateway_protocol::bucket_settings::{describe, is_configured};
use cairn_gateway_protocol::lock::read_configuration;
use cairn_gateway_protocol::xml::{read_cors, read_lifecycle, read_public_access_block, read_versioning};
use cairn_gateway_remote::{MAX_BUCKETS, code_of, read_bucket_names, status_of};
use cairn_storage_api::meta::record::{Quota, Setting, Versioning};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use super::client::{Call, Client};
use super::model::{Bucket, BucketState, Current, Declared, HolderState, KeyState, Subresource};
use super::section::join;

/// Reads only the state that the plan for `declared` depends on, so that the caller needs no other permissions.
pub(super) async fn read(client: &Client, declared: &Declared) -> Result<Current> {
    let mut current = Current::default();
    for (name, key) in &declared.keys {
        let state = verify_key(client, name, key.secret.as_ref().map_or("", |secret| secret.as_str())).await?;
        current.keys.extend(state.map(|state| (name.clone(), state)));
    }
    if declared.keys.is_empty() && !declared.users.is_empty() {
        // Fail before the first change if the caller or the gateway could not create users.
        verify_key(client, "-", "").await?;
    }
    let users: BTreeSet<_> = declared.users.keys().chain(declared.keys.values().map(|key| &key.user)).collect();
    for name in users {
        read_user(client, name, &mut current).await?;
    }
    if !(declared.users.is_empty() && declared.groups.is_empty() && declared.policies.is_empty()) {
        read_groups_and_policies(client, &mut current).await?;
    }
    for (name, bucket) in &declared.buckets {
        let state = read_bucket(client, name, Some(bucket)).await?;
        current.buckets.extend(state.map(|state| (name.clone(), state)));
    }
    Ok(current)
}

/// Reads all buckets, users, groups and policies. Keys are listed with their users.
pub(super) async fn read_all(client: &Client) -> Result<Current> {
    let list = call_api(client, routes::users()).await.context("failed to list the users")?;
    // The list includes root only if root is the caller.
    let mut current = Current { may_lack_buckets: !list.users.iter().any(|user| user.root), ..Current::default() };
    for user in list.users.iter().filter(|user| !user.root) {
        read_user(client, &user.name, &mut current).await?;
    }
    read_groups_and_policies(client, &mut current).await?;
    for name in bucket_names(client).await.context("failed to list the buckets")? {
        let state = read_bucket(client, &name, None).await?;
        current.buckets.extend(state.map(|state| (name, state)));
    }
    Ok(current)
}

pub(crate) async fn call_api<R: DeserializeOwned>(client: &Client, request: call::Call<R>) -> Result<R> {
    call::decode(&client.send(&request.into()).await?)
        .context("the response is not the expected JSON: is the endpoint a Cairn gateway?")
}

async fn read_user(client: &Client, name: &str, current: &mut Current) -> Result<()> {
    match call_api(client, routes::user(name)).await {
        Ok(UserDetails { user, permissions, groups, keys }) => {
            let is_policy_only = user.user_id.parse().is_ok_and(cairn_gateway_core::identity::is_policy_only);
            let (root, access_key, groups) = (user.root, user.access_key, groups.into_iter().collect());
            let state = HolderState { root, is_policy_only, access_key, groups, keys, ..permissions.into() };
            current.users.insert(name.to_owned(), state);
        }
        Err(error) if code_of(&error) == Some("NoSuchUser") => {}
        Err(error) => return Err(error.context(format!("failed to read {}", join("users", name)))),
    }
    Ok(())
}

async fn read_groups_and_policies(client: &Client, current: &mut Current) -> Result<()> {
    let list = call_api(client, routes::groups()).await.context("failed to list the groups")?;
    current.groups = list.groups.into_iter().map(|group| (group.name, group.permissions.into())).collect();
    let list = call_api(client, routes::policies()).await.context("failed to list the policies")?;
    current.policies = list.policies.into_iter().map(|policy| (policy.name.clone(), policy)).collect();
    Ok(())
}

/// Looks up an access key and compares its secret, of which only a salted hash is sent.
async fn verify_key(client: &Client, name: &str, secret: &str) -> Result<Option<KeyState>> {
    let salt = hex::encode(rand::random::<[u8; 16]>());
    let sha256 = payload_hash(Zeroizing::new(format!("{salt}{secret}")).as_bytes());
    let sent = call_api(client, routes::verify_key(name, &Proof { salt, sha256 })).await;
    let Verified { user, matches } = sent.map_err(|error| {
        let problem = match code_of(&error) {
            Some("AccessDenied") => "only the root user can apply a file that declares users or keys",
            Some("MethodNotAllowed") => "the gateway is too old to apply users and keys; upgrade it",
            _ => "failed to read the access keys",
        };
        error.context(problem)
    })?;
    Ok(user.map(|user| KeyState { user, matches }))
}

async fn bucket_names(client: &Client) -> Result<Vec<String>> {
    let (mut names, mut query) = (Vec::new(), String::new());
    loop {
        let token = read_bucket_names(&client.send(&Call::s3(Method::GET, "", &query)).await?, &mut names)?;
        if token.is_empty() {
            return Ok(names);
        }
        let next = format!("continuation-token={}", uri_encode(&token));
        ensure!(next != query && names.len() <= MAX_BUCKETS, "the bucket listing does not terminate");
        query = next;
    }
}

/// Reads the settings that matter for `declared`, or all if it is `None`. Returns `None` if there is no such bucket.
async fn read_bucket(client: &Client, name: &str, declared: Option<&Bucket>) -> Result<Option<BucketState>> {
    match read_settings(client, name, declared).await {
        Ok(state) => Ok(Some(state)),
        Err(error) if code_of(&error) == Some("NoSuchBucket") => Ok(None),
        Err(error) => {
            let hint = if is_denied(&error) { " (check the bucket's policy and the caller's permissions)" } else { "" };
            Err(error.context(format!("failed to read {}{hint}", join("buckets", name))))
        }
    }
}

async fn read_settings(client: &Client, name: &str, declared: Option<&Bucket>) -> Result<BucketState> {
    let mut state = BucketState::default();
    // The policy also shows whether the bucket exists, because no policy can deny this request to root.
    match get_setting(client, name, "policy").await {
        Err(error) if declared.is_none() && is_denied(&error) => state.denied.push("policy"),
        policy => state.policy = policy?.map(|text| String::from_utf8_lossy(&text).into_owned()),
    }
    for setting in Subresource::ALL {
        if declared.is_some_and(|bucket| !bucket.needs(setting)) {
            continue;
        }
        match get_setting(client, name, setting.query()).await {
            Ok(Some(document)) => parse_setting(setting, &document, &mut state)?,
            Ok(None) => {}
            Err(error) if is_denied(&error) => state.denied.push(setting.query()),
            Err(error) => return Err(error),
        }
    }
    if declared
        .is_some_and(|bucket| bucket.block.is_none() && (bucket.public_read.is_some() || bucket.policy.is_some()))
    {
        match get_setting(client, name, "publicAccessBlock").await {
            Ok(Some(document)) => state.block = read_public_access_block(&document)?,
            // A policy that locks the caller out must remain replaceable. The server enforces the block anyway.
            Err(error) if !is_denied(&error) => return Err(error),
            _ => {}
        }
    }
    if declared.is_none_or(|bucket| bucket.quota_bytes.is_some() || bucket.quota_objects.is_some()) {
        match call_api(client, routes::quota(name)).await {
            Err(error) if declared.is_none() && is_denied(&error) => state.denied.push("quota"),
            quota => {
                state.quota = quota.map(|found| Quota { bytes: found.quota.bytes, objects: found.quota.objects })?
            }
        }
    }
    if declared.is_none_or(|bucket| bucket.storage.is_some()) {
        match call_api(client, routes::storage_rules(name)).await {
            Err(error) if declared.is_none() && is_denied(&error) => state.denied.push("storage"),
            // An older server has no storage rules.
            Err(error) if declared.is_none() && code_of(&error) == Some("MethodNotAllowed") => {}
            storage => state.storage = storage?.rules,
        }
    }
    if declared.is_none() {
        for setting in Setting::ALL {
            match is_left_out(client, name, setting).await {
                Err(error) if is_denied(&error) => state.denied.push(describe(setting).name),
                // An older server does not have the setting.
                Err(error) if matches!(code_of(&error), Some("NotImplemented" | "MethodNotAllowed")) => {}
                found => state.undeclarable.extend(found?.then_some(setting)),
            }
        }
    }
    Ok(state)
}

/// Returns whether the bucket has `setting` and a file cannot declare it, so that an export must name it.
async fn is_left_out(client: &Client, bucket: &str, setting: Setting) -> Result<bool> {
    match setting {
        // These are exported.
        Setting::Policy
        | Setting::PublicAccessBlock
        | Setting::Cors
        | Setting::Versioning
        | Setting::ObjectLock
        | Setting::Lifecycle
        | Setting::StorageRules
        // Each cluster manages these itself.
        | Setting::Keys
        | Setting::Listened
        | Setting::Fork => Ok(false),
        Setting::Grants => Ok(!call_api(client, routes::grants(bucket)).await?.grants.is_empty()),
        Setting::OwnershipControls
        | Setting::Acl
        | Setting::Tagging
        | Setting::Encryption
        | Setting::Logging
        | Setting::Website
        | Setting::Notification
        | Setting::Inventory
        | Setting::Metrics
        | Setting::Analytics
        | Setting::Abac
        | Setting::Replication => {
            let subresource = describe(setting).subresource.context("the setting has no subresource")?;
            let document = get_setting(client, bucket, subresource).await?;
            // A new bucket has ownership controls. Their absence enables ACLs.
            Ok(document.map_or(setting == Setting::OwnershipControls, |document| is_configured(setting, &document)))
        }
    }
}

fn parse_setting(setting: Subresource, document: &Bytes, state: &mut BucketState) -> Result<()> {
    match setting {
        Subresource::Versioning => {
            let (status, _) = read_versioning(document)?;
            state.versioning = status.and_then(|status| Versioning::named(status.as_bytes())).unwrap_or_default();
        }
        Subresource::Lock => state.lock = Some(read_configuration(document)?),
        Subresource::Lifecycle => state.lifecycle = read_lifecycle(document)?,
        Subresource::Cors => state.cors = read_cors(document)?.0,
        Subresource::Block => state.block = read_public_access_block(document)?,
    }
    Ok(())
}

fn is_denied(error: &anyhow::Error) -> bool {
    code_of(error) == Some("AccessDenied")
}

/// Fetches a bucket's subresource. Returns `None` if the bucket does not have it.
async fn get_setting(client: &Client, bucket: &str, subresource: &str) -> Result<Option<Bytes>> {
    let is_absent = |code: &str| code != "NoSuchBucket" && (code.starts_with("NoSuch") || code.contains("NotFound"));
    match client.send(&Call::s3(Method::GET, bucket, subresource)).await {
        Ok(document) => Ok(Some(document)),
        Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) && code_of(&error).is_some_and(is_absent) => {
            Ok(None)
        }
        Err(error) => Err(error.context(format!("GET ?{subresource}"))),
    }
}
