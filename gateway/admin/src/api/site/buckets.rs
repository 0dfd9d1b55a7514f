//! Reads a bucket's settings for another cluster, and gives a bucket the settings from one.
//!
//! A value travels as it is stored, in hexadecimal. ACLs and grants travel as JSON with the names of their users,
//! because root, and users who were created at each cluster separately, have different ids there.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_gateway_admin_types::call::to_sorted_json;
use cairn_gateway_admin_types::site::{BucketCopy, SiteBucket};
use cairn_gateway_core::bucket::grants::{GrantScope, ObjectGrant, ObjectGrants};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::acl::{Acl, AclPermission, Grantee};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::bucket_settings::setting_name_and_subresource;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::{
    BucketSetting, DirectoryEntry, DirectoryState, MAX_SETTING_LEN, Quota, UserRecord, Versioning,
};
use cairn_storage_api::meta::replication::ReplicationConfig;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};
use cairn_storage_base::types::{UserId, now_ms};

use crate::api::quota;

type SettingValues = BTreeMap<BucketSetting, Bytes>;

/// How a standby treats a setting.
#[derive(PartialEq)]
enum StandbyTreatment {
    Copied,
    /// It names other buckets or receivers, which differ between sites. It is reported as left out.
    LeftOut,
    /// Each cluster manages its own.
    Local,
}

fn standby_treatment(setting: BucketSetting) -> StandbyTreatment {
    match setting {
        BucketSetting::Policy
        | BucketSetting::PublicAccessBlock
        | BucketSetting::OwnershipControls
        | BucketSetting::Acl
        | BucketSetting::Tagging
        | BucketSetting::Cors
        | BucketSetting::Versioning
        | BucketSetting::ObjectLock
        | BucketSetting::Lifecycle
        | BucketSetting::Grants
        | BucketSetting::Encryption
        | BucketSetting::Website
        | BucketSetting::Metrics
        | BucketSetting::Analytics
        | BucketSetting::Abac
        | BucketSetting::StorageRules => StandbyTreatment::Copied,
        BucketSetting::Logging | BucketSetting::Notification | BucketSetting::Inventory => StandbyTreatment::LeftOut,
        BucketSetting::Keys | BucketSetting::Listened | BucketSetting::Replication | BucketSetting::Fork => {
            StandbyTreatment::Local
        }
    }
}

fn copied_settings() -> impl Iterator<Item = BucketSetting> {
    BucketSetting::ALL.into_iter().filter(|setting| standby_treatment(*setting) == StandbyTreatment::Copied)
}

pub(super) async fn export_bucket_settings(
    gateway: &Gateway,
    pass: AuthorizedPass,
    users: &[UserRecord],
    name: &str,
) -> Result<SiteBucket, S3Error> {
    let client = gateway.client(pass);
    let entry = quota::require_active_bucket(client, name).await?;
    let DirectoryEntry { id: bucket, group, owner, .. } = entry;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    settings.epoch.ok_or_else(|| no_such_bucket(name))?;
    let quota = client.read(group, queries::Usage { bucket }).await?.map(|usage| usage.quota).unwrap_or_default();
    let first_version = queries::Versions {
        bucket,
        prefix: String::new(),
        delimiter: None,
        from: ListFrom::Start,
        after: None,
        limit: 1,
    };
    let first_version = client.read(group, first_version).await?;
    let history = client.read(group, queries::Overview { bucket }).await?;
    let has_history = history.is_some_and(|overview| {
        overview.window_ms.is_some() || !overview.schedules.is_empty() || !overview.snapshots.is_empty()
    });
    let left_out =
        settings.values.iter().filter(|(setting, _)| standby_treatment(*setting) == StandbyTreatment::LeftOut);
    let left_out = left_out
        .map(|(setting, _)| setting_name_and_subresource(*setting).name)
        .chain(has_history.then_some("history"));
    let export_entry = |setting| {
        Some((
            setting_name_and_subresource(setting).name.to_owned(),
            export_setting(setting, settings.get(setting)?, users, owner)?,
        ))
    };
    let rules =
        settings.get(BucketSetting::Replication).and_then(|value| ReplicationConfig::decode(value)).unwrap_or_default();
    let record = entry.into();
    let is_owned_by_root = users.iter().any(|user| user.root && user.id == owner);
    let mut unapproved = rules.destinations();
    unapproved.retain(|destination| {
        !gateway.settings().replication.is_destination_approved(&record, is_owned_by_root, &rules, destination)
    });
    Ok(SiteBucket {
        copy: BucketCopy {
            owner: user_name_by_id(users, owner).ok_or(Code::NoSuchUser)?.to_owned(),
            settings: copied_settings().filter_map(export_entry).collect(),
            quota_bytes: quota.bytes,
            quota_objects: quota.objects,
        },
        left_out: left_out.map(str::to_owned).collect(),
        replication: settings.get(BucketSetting::Replication).map(hex::encode),
        unapproved: unapproved
            .iter()
            .map(|destination| format!("{}/{}", destination.target, destination.bucket))
            .collect(),
        versioned: settings.get(BucketSetting::Versioning).and_then(|value| Versioning::from_setting(value))
            == Some(Versioning::Enabled),
        empty: first_version.entries.is_empty() && !first_version.more,
        unfinished: settings.get(BucketSetting::Fork).is_some(),
    })
}

fn user_name_by_id(users: &[UserRecord], id: UserId) -> Option<&str> {
    users.iter().find(|user| user.id == id).map(|user| user.name.as_str())
}

fn user_id_by_name(users: &[UserRecord], name: &str) -> Option<UserId> {
    users.iter().find(|user| user.name == name).map(|user| user.id)
}

/// Returns the form in which a value travels, without expired grants and those of removed users.
fn export_setting(setting: BucketSetting, value: &Bytes, users: &[UserRecord], owner: UserId) -> Option<String> {
    match setting {
        BucketSetting::Acl => {
            let with_name = |(grantee, permission): (Grantee, AclPermission)| match grantee {
                Grantee::User(id) => Some((user_name_by_id(users, id)?, permission)),
                group => Some((group.uri()?, permission)),
            };
            let list: Vec<_> =
                Acl::decode_or_owner_only_if_absent(Some(value), owner).0.into_iter().filter_map(with_name).collect();
            (list != [(user_name_by_id(users, owner)?, AclPermission::FullControl)]).then(|| to_sorted_json(&list))
        }
        BucketSetting::Grants => {
            let grants = ObjectGrants::decode(Some(value))?;
            let list = grants.list_unexpired(now_ms(), None, None).into_iter();
            let mut list: Vec<_> = list
                .filter_map(|(id, scope, grant)| {
                    Some((
                        user_name_by_id(users, id)?,
                        (scope.key_or_prefix(), matches!(scope, GrantScope::Start(_))),
                        grant,
                    ))
                })
                .collect();
            list.sort_by_key(|(user, scope, _)| (*user, *scope));
            (!list.is_empty()).then(|| to_sorted_json(&list))
        }
        _ => Some(hex::encode(value)),
    }
}

/// The inverse of [`export_setting`]. Returns `None` if the text is malformed or names an unknown user.
fn import_setting(setting: BucketSetting, text: &str, users: &[UserRecord], owner: UserId) -> Option<Bytes> {
    match setting {
        BucketSetting::Acl => {
            let grantee =
                |name: &str| Grantee::from_group_uri(name).or_else(|| user_id_by_name(users, name).map(Grantee::User));
            let list = serde_json::from_str::<Vec<(String, AclPermission)>>(text).ok()?.into_iter();
            Acl(list.map(|(name, permission)| Some((grantee(&name)?, permission))).collect::<Option<_>>()?)
                .encode_unless_default(owner)
        }
        BucketSetting::Grants => {
            let mut grants = ObjectGrants::default();
            for (user, (key, is_prefix), grant) in
                serde_json::from_str::<Vec<(String, (String, bool), ObjectGrant)>>(text).ok()?
            {
                grants.set_or_remove(
                    user_id_by_name(users, &user)?,
                    if is_prefix { GrantScope::Start(&key) } else { GrantScope::Key(&key) },
                    Some(grant),
                );
                if !grants.is_within_limit() {
                    return None;
                }
            }
            grants.encode()
        }
        _ => hex::decode(text).ok().map(Bytes::from),
    }
}

/// Creates the bucket with all its settings in one step, or changes those that differ.
pub(super) async fn create_or_update_bucket_from_copy(
    gateway: &Gateway,
    pass: AuthorizedPass,
    users: &[UserRecord],
    name: &str,
    copy: BucketCopy,
) -> Result<(), S3Error> {
    bucket_name::validate(name)?;
    let client = gateway.client(pass);
    let owner = user_id_by_name(users, &copy.owner).ok_or(Code::NoSuchUser)?;
    let mut values = SettingValues::new();
    for (key, text) in &copy.settings {
        let setting = copied_settings().find(|setting| setting_name_and_subresource(*setting).name == key);
        let value = setting
            .and_then(|setting| import_setting(setting, text, users, owner))
            .filter(|value| value.len() <= MAX_SETTING_LEN);
        let message = || format!("The setting {key} is unknown or malformed, or names a user that this cluster lacks.");
        values.extend([setting.zip(value).ok_or_else(|| S3Error::with_message(Code::InvalidArgument, message()))?]);
    }
    let entry = reserve_name_or_get_owned_bucket(gateway, pass, name, owner).await?;
    let bucket = entry.id;
    let group = entry.group;
    let is_new = entry.state == DirectoryState::Creating;
    if is_new {
        let create = Command::CreateBucketWith { bucket: entry.into(), settings: values.clone().into_iter().collect() };
        client.submit(group, create).await?.map_err(settings_rejection_to_s3)?;
    }
    let old: SettingValues = client.read(group, queries::BucketSettings { bucket }).await?.values.into_iter().collect();
    if old.contains_key(&BucketSetting::Fork) {
        return Err(S3Error::with_message(
            Code::InvalidBucketState,
            "A fork or a restore is still filling the bucket.",
        ));
    }
    for (setting, value) in ordered_setting_changes(&old, &values) {
        client
            .submit(group, Command::SetBucketSetting { bucket, setting, value })
            .await?
            .map_err(settings_rejection_to_s3)?;
    }
    if is_new {
        let activate = RootCommand::ActivateBucket { name: name.to_owned(), bucket };
        gateway.submit_to_root(pass, activate).await?.map_err(settings_rejection_to_s3)?;
    }
    gateway.invalidate_bucket(name);
    tracing::info!(bucket = name, "copied the settings of a bucket from another site");
    let quota = Quota { bytes: copy.quota_bytes, objects: copy.quota_objects };
    if client.read(group, queries::Usage { bucket }).await?.map(|usage| usage.quota).unwrap_or_default() != quota {
        quota::set_bucket_quota(client, name, (quota != Quota::default()).then_some(quota)).await?;
    }
    Ok(())
}

/// Returns the directory entry of `owner`'s bucket, and reserves the name if it is free.
async fn reserve_name_or_get_owned_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    name: &str,
    owner: UserId,
) -> Result<DirectoryEntry, S3Error> {
    let chosen = gateway.bucket_group_chooser().choose_group(gateway.client(pass), name).await;
    let group = chosen.ok_or(Code::ServiceUnavailable)?.group;
    let reserve =
        commands::ReserveBucket { name: name.to_owned(), owner, region: gateway.settings().region.clone(), group };
    match gateway.submit_to_root(pass, reserve).await? {
        Err(Rejection::BucketTaken(entry)) if entry.owner == owner => Ok(*entry),
        Err(Rejection::BucketTaken(_)) => Err(Code::BucketAlreadyExists.into()),
        reserved => reserved.map_err(settings_rejection_to_s3),
    }
}

/// Lists the changes from `old` to `new`. If several settings that control access change, public access is blocked
/// meanwhile, because a mix of old and new ones could allow more than either.
fn ordered_setting_changes(old: &SettingValues, new: &SettingValues) -> Vec<(BucketSetting, Option<Bytes>)> {
    const BLOCK_SETTING: BucketSetting = BucketSetting::PublicAccessBlock;
    const ACCESS_SETTINGS: [BucketSetting; 6] = [
        BLOCK_SETTING,
        BucketSetting::Policy,
        BucketSetting::OwnershipControls,
        BucketSetting::Acl,
        BucketSetting::Tagging,
        BucketSetting::Abac,
    ];
    let differs = |setting: &BucketSetting| old.get(setting) != new.get(setting);
    let step = |setting| (setting, new.get(&setting).cloned());
    if ACCESS_SETTINGS.into_iter().filter(differs).count() < 2 {
        return copied_settings().filter(differs).map(step).collect();
    }
    let others = copied_settings().filter(|setting| *setting != BLOCK_SETTING && differs(setting)).map(step);
    [(BLOCK_SETTING, Some(to_sorted_json(&PublicAccessBlock::ALL).into()))]
        .into_iter()
        .chain(others)
        .chain([step(BLOCK_SETTING)])
        .collect()
}

fn settings_rejection_to_s3(rejection: Rejection) -> S3Error {
    S3Error::with_message(Code::InvalidRequest, format!("The bucket cannot be given these settings: {rejection}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_and_its_block_change_while_all_public_access_is_blocked() {
        let blocked = SettingValues::from([
            (BucketSetting::Policy, "public".into()),
            (BucketSetting::PublicAccessBlock, "block".into()),
        ]);
        for (old, new) in [(&SettingValues::new(), &blocked), (&blocked, &SettingValues::new())] {
            let step = |setting| (setting, new.get(&setting).cloned());
            let all = (BucketSetting::PublicAccessBlock, Some(to_sorted_json(&PublicAccessBlock::ALL).into()));
            assert_eq!(
                ordered_setting_changes(old, new),
                [all, step(BucketSetting::Policy), step(BucketSetting::PublicAccessBlock)]
            );
        }
        assert!(ordered_setting_changes(&blocked, &blocked).is_empty());
    }
}
