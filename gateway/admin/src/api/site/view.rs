//! Describes this cluster's identities for comparison with another cluster's, and exports single secrets.

use std::collections::HashMap;

use cairn_gateway_admin_types::identities::{KeyPair, SecretKeyText};
use cairn_gateway_admin_types::site::{SiteDescription, SiteKey, SiteRights, SiteTarget, SiteUser};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{OwnBucketsSetting, PLACEHOLDER_KEY_PREFIX, own_buckets_need_policy};
use cairn_gateway_iam::identities::no_such_entity_error;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, EntityDetails, IamEntityKind, IamGroup, UserRecord};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{ROOT_GROUP, now_ms};
use sha2::{Digest, Sha256};

const BUCKETS_PER_PAGE: u32 = 1_000;

pub(super) async fn describe_site(
    gateway: &Gateway,
    pass: AuthorizedPass,
    table: &UserTable,
    salt: Option<&str>,
) -> Result<SiteDescription, S3Error> {
    let client = gateway.client(pass);
    let settings = gateway.settings();
    let mut site = SiteDescription {
        cluster: client.map().cluster.to_string(),
        level: gateway.cluster_level().0,
        now_ms: now_ms(),
        minio_defaults: gateway.has_minio_defaults(),
        new_buckets_need_policy: gateway.own_buckets_setting() == OwnBucketsSetting::ByPolicy,
        ..describe_identities(table)
    };
    for target in settings.replication.all().iter().cloned() {
        let access_key = settings.replication.access_key(&target.name).unwrap_or_default();
        site.targets.insert(target.name, SiteTarget { endpoint: target.endpoint, access_key, buckets: target.buckets });
    }
    for (access_key, sealed) in sealed_secrets(table) {
        if let (Some(salt), Ok(secret)) = (salt, settings.keyring.unseal_secret_key(access_key, sealed)) {
            let digest = Sha256::new().chain_update(salt).chain_update(secret.as_bytes()).finalize();
            site.digests.insert(access_key.clone(), hex::encode(digest));
        }
    }
    loop {
        let after = site.buckets.last().cloned();
        let query = queries::DirectoryList { owner: None, prefix: String::new(), after, limit: BUCKETS_PER_PAGE };
        let page = client.read(ROOT_GROUP, query).await?;
        site.buckets.extend(page.entries.into_iter().map(|entry| entry.name));
        if !page.more {
            return Ok(site);
        }
    }
}

fn describe_identities(table: &UserTable) -> SiteDescription {
    // Without `..`, so that a new kind of identity must be copied or named as left out.
    let UserTable { users, rights: _, keys, groups, policies, roles, details: _, providers } = table;
    let mut site = SiteDescription {
        policies: policies.iter().map(|policy| (policy.name.clone(), policy.text.clone())).collect(),
        groups: groups.iter().map(|record| (record.name.clone(), describe_group(table, record))).collect(),
        users: users
            .iter()
            .filter(|record| !record.root)
            .map(|record| (record.name.clone(), describe_user(table, record)))
            .collect(),
        root_keys: users.iter().filter(|record| record.root).map(|record| record.access_key.clone()).collect(),
        ..SiteDescription::default()
    };
    let names: HashMap<_, _> = users.iter().filter(|user| !user.root).map(|user| (user.id, &user.name)).collect();
    for key in keys.iter().cloned() {
        let AccessKey { access_key, secret_key: _, user, description, created_ms, disabled, expires_ms, policy } = key;
        if let Some(&name) = names.get(&user) {
            site.keys.insert(
                access_key,
                SiteKey { user: name.clone(), created_ms, description, disabled, expires_ms, policy },
            );
        } else {
            site.left_out.push(format!("keys.{access_key} (of root)"));
            site.root_keys.insert(access_key);
        }
    }
    site.left_out.extend(roles.iter().map(|role| format!("roles.{}", role.name)));
    site.left_out.extend(providers.iter().map(|provider| format!("providers.{}", provider.name)));
    site
}

pub(super) fn describe_group(table: &UserTable, group: &IamGroup) -> SiteRights {
    SiteRights {
        path: EntityDetails::find_or_default(&table.details, IamEntityKind::Group, &group.name).path.to_string(),
        disabled: group.disabled,
        policies: group.policies.iter().cloned().collect(),
        inline: group.inline.iter().cloned().collect(),
    }
}

pub(super) fn describe_user(table: &UserTable, user: &UserRecord) -> SiteUser {
    let details = EntityDetails::find_or_default(&table.details, IamEntityKind::User, &user.name);
    let index = table.rights.binary_search_by_key(&user.id, |(id, _)| *id).ok();
    let rights = index.and_then(|index| table.rights.get(index)).map(|(_, rights)| rights.clone()).unwrap_or_default();
    let groups = table.groups.iter().filter(|group| group.members.binary_search(&user.id).is_ok());
    SiteUser {
        id: user.id.to_string(),
        display_name: user.display_name.clone(),
        created_ms: user.created_ms,
        first_key: (!user.access_key.starts_with(PLACEHOLDER_KEY_PREFIX)).then(|| user.access_key.clone()),
        needs_policy: own_buckets_need_policy(user),
        rights: SiteRights {
            path: details.path.to_string(),
            disabled: rights.disabled,
            policies: rights.policies.into_iter().collect(),
            inline: rights.inline.into_iter().collect(),
        },
        groups: groups.map(|group| group.name.clone()).collect(),
        tags: details.tags.iter().cloned().collect(),
    }
}

/// Returns the access keys of all users but root, each with its stored secret.
fn sealed_secrets(table: &UserTable) -> impl Iterator<Item = (&String, &String)> {
    let root = table.users.iter().find(|user| user.root).map(|user| user.id);
    let users = table.users.iter().filter(|user| !user.root && !user.access_key.starts_with(PLACEHOLDER_KEY_PREFIX));
    let keys = table.keys.iter().filter(move |key| Some(key.user) != root);
    users.map(|user| (&user.access_key, &user.secret_key)).chain(keys.map(|key| (&key.access_key, &key.secret_key)))
}

pub(super) fn unseal_secret_for_export(
    keyring: &Keyring,
    table: &UserTable,
    access_key: &str,
) -> Result<KeyPair, S3Error> {
    let (_, sealed) = sealed_secrets(table)
        .find(|(candidate, _)| *candidate == access_key)
        .ok_or_else(|| no_such_entity_error("exportable key"))?;
    let secret = keyring.unseal_secret_key(access_key, sealed).map_err(|error| {
        S3Error::with_message(Code::InvalidRequest, format!("The secret of {access_key} cannot be decrypted: {error}."))
    })?;
    tracing::info!(access_key, "exported the secret of an access key");
    Ok(KeyPair { access_key: access_key.to_owned(), secret_key: SecretKeyText(secret.to_string()) })
}
