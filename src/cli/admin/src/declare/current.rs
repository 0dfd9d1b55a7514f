//! Reads the cluster's current state. Nothing here changes it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_gateway_admin_types::identities::{SecretProof, UserDetails, VerifyKeyResponse};
use cairn_gateway_admin_types::{call, routes};
use cairn_gateway_protocol::auth::sign::{payload_hash, uri_encode};
use cairn_gateway_protocol::bucket_settings::{differs_from_default, setting_name_and_subresource};
use cairn_gateway_protocol::lock::read_lock_configuration;
use cairn_gateway_protocol::xml::{
    parse_cors_xml, parse_lifecycle_xml, parse_versioning_xml, read_public_access_block,
};
use cairn_gateway_remote::{MAX_BUCKETS, error_status, read_bucket_names, s3_error_code};
use cairn_storage_api::meta::record::{BucketSetting, Quota, Versioning};
use http::{Method, StatusCode};
use zeroize::Zeroizing;

use super::client::{RetryingClient, UnsignedRequest};
use super::model::{
    BucketSubresource, CurrentAccessKey, CurrentBucket, CurrentState, CurrentUserOrGroup, DeclaredBucket, DeclaredState,
};
use super::section::dotted_key;

/// Reads only the state that the plan for `declared` depends on, so that the caller needs no other permissions.
pub(super) async fn fetch_state_for_declaration(
    client: &RetryingClient,
    declared: &DeclaredState,
) -> Result<CurrentState> {
    let mut current = CurrentState::default();
    for (name, key) in &declared.keys {
        let state =
            fetch_key_and_match_secret(client, name, key.secret.as_ref().map_or("", |secret| secret.as_str())).await?;
        current.keys.extend(state.map(|state| (name.clone(), state)));
    }
    if declared.keys.is_empty() && !declared.users.is_empty() {
        // Fail before the first change if the caller or the gateway could not create users.
        fetch_key_and_match_secret(client, "-", "").await?;
    }
    let users: BTreeSet<_> = declared.users.keys().chain(declared.keys.values().map(|key| &key.user)).collect();
    for name in users {
        fetch_user_into(client, name, &mut current).await?;
    }
    if !(declared.users.is_empty() && declared.groups.is_empty() && declared.policies.is_empty()) {
        fetch_groups_and_policies_into(client, &mut current).await?;
    }
    for (name, bucket) in &declared.buckets {
        let state = fetch_bucket_settings(client, name, Some(bucket)).await?;
        current.buckets.extend(state.map(|state| (name.clone(), state)));
    }
    Ok(current)
}

/// Reads all buckets, users, groups and policies. Keys are listed with their users.
pub(super) async fn fetch_current_state(client: &RetryingClient) -> Result<CurrentState> {
    let list = call_api(client, routes::users()).await.context("failed to list the users")?;
    // The list includes root only if root is the caller.
    let mut current =
        CurrentState { may_lack_buckets: !list.users.iter().any(|user| user.root), ..CurrentState::default() };
    for user in list.users.iter().filter(|user| !user.root) {
        fetch_user_into(client, &user.name, &mut current).await?;
    }
    fetch_groups_and_policies_into(client, &mut current).await?;
    for name in list_bucket_names(client).await.context("failed to list the buckets")? {
        let state = fetch_bucket_settings(client, &name, None).await?;
        current.buckets.extend(state.map(|state| (name, state)));
    }
    Ok(current)
}

pub(crate) async fn call_api<R>(client: &RetryingClient, request: call::AdminCall<R>) -> Result<R> {
    let decode = request.decode;
    decode(&client.send_with_retries(&request.into()).await?)
        .context("the response is not the expected JSON: is the endpoint a Cairn gateway?")
}

async fn fetch_user_into(client: &RetryingClient, name: &str, current: &mut CurrentState) -> Result<()> {
    match call_api(client, routes::user(name)).await {
        Ok(UserDetails { user, permissions, groups, keys }) => {
            let is_policy_only = user.user_id.parse().is_ok_and(cairn_gateway_core::identity::is_policy_only_id);
            let root = user.root;
            let access_key = user.access_key;
            let groups = groups.into_iter().collect();
            let state =
                CurrentUserOrGroup { is_root: root, is_policy_only, access_key, groups, keys, ..permissions.into() };
            current.users.insert(name.to_owned(), state);
        }
        Err(error) if s3_error_code(&error) == Some("NoSuchUser") => {}
        Err(error) => return Err(error.context(format!("failed to read {}", dotted_key("users", name)))),
    }
    Ok(())
}

async fn fetch_groups_and_policies_into(client: &RetryingClient, current: &mut CurrentState) -> Result<()> {
    let list = call_api(client, routes::groups()).await.context("failed to list the groups")?;
    current.groups = list.groups.into_iter().map(|group| (group.name, group.permissions.into())).collect();
    let list = call_api(client, routes::policies()).await.context("failed to list the policies")?;
    current.policies = list.policies.into_iter().map(|policy| (policy.name.clone(), policy)).collect();
    Ok(())
}

/// Looks up an access key and compares its secret, of which only a salted hash is sent.
async fn fetch_key_and_match_secret(
    client: &RetryingClient,
    name: &str,
    secret: &str,
) -> Result<Option<CurrentAccessKey>> {
    let salt = hex::encode(rand::random::<[u8; 16]>());
    let sha256 = payload_hash(Zeroizing::new(format!("{salt}{secret}")).as_bytes());
    let response = call_api(client, routes::verify_key(name, &SecretProof { salt, sha256 })).await;
    let VerifyKeyResponse { user, matches } = response.map_err(|error| {
        let problem = match s3_error_code(&error) {
            Some("AccessDenied") => "only the root user can apply a file that declares users or keys",
            Some("MethodNotAllowed") => "the gateway is too old to apply users and keys; upgrade it",
            _ => "failed to read the access keys",
        };
        error.context(problem)
    })?;
    Ok(user.map(|user| CurrentAccessKey { user, secret_matches: matches }))
}

async fn list_bucket_names(client: &RetryingClient) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut query = String::new();
    loop {
        let token = read_bucket_names(
            &client.send_with_retries(&UnsignedRequest::for_bucket(Method::GET, "", &query)).await?,
            &mut names,
        )?;
        if token.is_empty() {
            return Ok(names);
        }
        let next = format!("continuation-token={}", uri_encode(&token));
        ensure!(next != query && names.len() <= MAX_BUCKETS, "the bucket listing does not terminate");
        query = next;
    }
}

/// Reads the settings that matter for `declared`, or all if it is `None`. Returns `None` if there is no such bucket.
async fn fetch_bucket_settings(
    client: &RetryingClient,
    name: &str,
    declared: Option<&DeclaredBucket>,
) -> Result<Option<CurrentBucket>> {
    match fetch_existing_bucket_settings(client, name, declared).await {
        Ok(state) => Ok(Some(state)),
        Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => Ok(None),
        Err(error) => {
            let hint = if is_denied(&error) { " (check the bucket's policy and the caller's permissions)" } else { "" };
            Err(error.context(format!("failed to read {}{hint}", dotted_key("buckets", name))))
        }
    }
}

async fn fetch_existing_bucket_settings(
    client: &RetryingClient,
    name: &str,
    declared: Option<&DeclaredBucket>,
) -> Result<CurrentBucket> {
    let mut state = CurrentBucket::default();
    // The policy also shows whether the bucket exists, because no policy can deny this request to root.
    match fetch_setting_document(client, name, "policy").await {
        Err(error) if declared.is_none() && is_denied(&error) => state.denied_settings.push("policy"),
        policy => state.policy = policy?.map(|text| String::from_utf8_lossy(&text).into_owned()),
    }
    for setting in BucketSubresource::ALL {
        if declared.is_some_and(|bucket| !bucket.depends_on(setting)) {
            continue;
        }
        match fetch_setting_document(client, name, setting.query_name()).await {
            Ok(Some(document)) => parse_setting_into(setting, &document, &mut state)?,
            Ok(None) => {}
            Err(error) if is_denied(&error) => state.denied_settings.push(setting.query_name()),
            Err(error) => return Err(error),
        }
    }
    if declared
        .is_some_and(|bucket| bucket.block.is_none() && (bucket.public_read.is_some() || bucket.policy.is_some()))
    {
        match fetch_setting_document(client, name, "publicAccessBlock").await {
            Ok(Some(document)) => state.block = read_public_access_block(&document)?,
            // A policy that locks the caller out must remain replaceable. The server enforces the block anyway.
            Err(error) if !is_denied(&error) => return Err(error),
            _ => {}
        }
    }
    if declared.is_none_or(|bucket| bucket.quota_bytes.is_some() || bucket.quota_objects.is_some()) {
        match call_api(client, routes::quota(name)).await {
            Err(error) if declared.is_none() && is_denied(&error) => state.denied_settings.push("quota"),
            quota => {
                state.quota =
                    quota.map(|response| Quota { bytes: response.quota.bytes, objects: response.quota.objects })?
            }
        }
    }
    if declared.is_none_or(|bucket| bucket.storage.is_some()) {
        match call_api(client, routes::storage_rules(name)).await {
            Err(error) if declared.is_none() && is_denied(&error) => state.denied_settings.push("storage"),
            // An older server has no storage rules.
            Err(error) if declared.is_none() && s3_error_code(&error) == Some("MethodNotAllowed") => {}
            storage => state.storage = storage?.rules,
        }
    }
    if declared.is_none() {
        for setting in BucketSetting::ALL {
            match fetch_has_undeclarable_setting(client, name, setting).await {
                Err(error) if is_denied(&error) => {
                    state.denied_settings.push(setting_name_and_subresource(setting).name)
                }
                // An older server does not have the setting.
                Err(error) if matches!(s3_error_code(&error), Some("NotImplemented" | "MethodNotAllowed")) => {}
                response => state.undeclarable.extend(response?.then_some(setting)),
            }
        }
    }
    Ok(state)
}

/// Returns whether the bucket has `setting` and a file cannot declare it, so that an export must name it.
async fn fetch_has_undeclarable_setting(client: &RetryingClient, bucket: &str, setting: BucketSetting) -> Result<bool> {
    match setting {
        // These are exported.
        BucketSetting::Policy
        | BucketSetting::PublicAccessBlock
        | BucketSetting::Cors
        | BucketSetting::Versioning
        | BucketSetting::ObjectLock
        | BucketSetting::Lifecycle
        | BucketSetting::StorageRules
        // Each cluster manages these itself.
        | BucketSetting::Keys
        | BucketSetting::Listened
        | BucketSetting::Fork => Ok(false),
        BucketSetting::Grants => Ok(!call_api(client, routes::grants(bucket)).await?.grants.is_empty()),
        BucketSetting::OwnershipControls
        | BucketSetting::Acl
        | BucketSetting::Tagging
        | BucketSetting::Encryption
        | BucketSetting::Logging
        | BucketSetting::Website
        | BucketSetting::Notification
        | BucketSetting::Inventory
        | BucketSetting::Metrics
        | BucketSetting::Analytics
        | BucketSetting::Abac
        | BucketSetting::Replication => {
            let subresource = setting_name_and_subresource(setting).subresource.context("the setting has no subresource")?;
            let document = fetch_setting_document(client, bucket, subresource).await?;
            // A new bucket has ownership controls. Their absence enables ACLs.
            Ok(document.map_or(setting == BucketSetting::OwnershipControls, |document| differs_from_default(setting, &document)))
        }
    }
}

fn parse_setting_into(setting: BucketSubresource, document: &Bytes, state: &mut CurrentBucket) -> Result<()> {
    match setting {
        BucketSubresource::Versioning => {
            let (status, _) = parse_versioning_xml(document)?;
            state.versioning =
                status.and_then(|status| Versioning::from_setting(status.as_bytes())).unwrap_or_default();
        }
        BucketSubresource::ObjectLock => state.lock = Some(read_lock_configuration(document)?),
        BucketSubresource::Lifecycle => state.lifecycle = parse_lifecycle_xml(document)?,
        BucketSubresource::Cors => state.cors = parse_cors_xml(document)?.0,
        BucketSubresource::PublicAccessBlock => state.block = read_public_access_block(document)?,
    }
    Ok(())
}

fn is_denied(error: &anyhow::Error) -> bool {
    s3_error_code(error) == Some("AccessDenied")
}

/// Fetches a bucket's subresource. Returns `None` if the bucket does not have it.
async fn fetch_setting_document(client: &RetryingClient, bucket: &str, subresource: &str) -> Result<Option<Bytes>> {
    let is_absent = |code: &str| code != "NoSuchBucket" && (code.starts_with("NoSuch") || code.contains("NotFound"));
    match client.send_with_retries(&UnsignedRequest::for_bucket(Method::GET, bucket, subresource)).await {
        Ok(document) => Ok(Some(document)),
        Err(error)
            if error_status(&error) == Some(StatusCode::NOT_FOUND) && s3_error_code(&error).is_some_and(is_absent) =>
        {
            Ok(None)
        }
        Err(error) => Err(error.context(format!("GET ?{subresource}"))),
    }
}
