//! Reads a bucket's settings for another cluster, and gives a bucket the settings from one.
//!
//! A value travels as it is stored, in hexadecimal. ACLs and grants travel as JSON with the names of their users,
//! because root, and users who were created at each cluster separately, have different ids there.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_gateway_admin_types::call::encode;
use cairn_gateway_admin_types::site::{BucketCopy, SiteBucket};
use cairn_gateway_core::bucket::grants::{Grant, Grants, Of};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::acl::{Acl, Grantee, Permission};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::bucket_settings::describe;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::{
    DirectoryEntry, DirectoryState, MAX_SETTING_LEN, Quota, Setting, UserRecord, Versioning,
};
use cairn_storage_api::meta::replication::Configuration;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};
use cairn_storage_base::types::{UserId, now_ms};
use rand::seq::IteratorRandom;

use crate::api::quota;

type Values = BTreeMap<Setting, Bytes>;

/// How a standby treats a setting.
#[derive(PartialEq)]
enum Treatment {
    Copied,
    /// It names other buckets or receivers, which differ between sites. It is reported as left out.
    LeftOut,
    /// Each cluster manages its own.
    Local,
}

fn treatment(setting: Setting) -> Treatment {
    match setting {
        Setting::Policy
        | Setting::PublicAccessBlock
        | Setting::OwnershipControls
        | Setting::Acl
        | Setting::Tagging
        | Setting::Cors
        | Setting::Versioning
        | Setting::ObjectLock
        | Setting::Lifecycle
        | Setting::Grants
        | Setting::Encryption
        | Setting::Website
        | Setting::Metrics
        | Setting::Analytics
        | Setting::Abac
        | Setting::StorageRules => Treatment::Copied,
        Setting::Logging | Setting::Notification | Setting::Inventory => Treatment::LeftOut,
        Setting::Keys | Setting::Listened | Setting::Replication | Setting::Fork => Treatment::Local,
    }
}

fn copied() -> impl Iterator<Item = Setting> {
    Setting::ALL.into_iter().filter(|setting| treatment(*setting) == Treatment::Copied)
}

pub(super) async fn get(
    gateway: &Gateway,
    pass: Pass,
    users: &[UserRecord],
    name: &str,
) -> Result<SiteBucket, S3Error> {
    let client = gateway.client(pass);
    let entry = quota::entry(client, name).await?;
    let DirectoryEntry { id: bucket, group, owner, .. } = entry;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    settings.epoch.ok_or_else(|| no_such_bucket(name))?;
    let quota = client.read(group, queries::Usage { bucket }).await?.map(|usage| usage.quota).unwrap_or_default();
    let first = queries::Versions {
        bucket,
        prefix: String::new(),
        delimiter: None,
        from: ListFrom::Start,
        after: None,
        limit: 1,
    };
    let first = client.read(group, first).await?;
    let history = client.read(group, queries::Overview { bucket }).await?;
    let has_history =
        history.is_some_and(|own| own.window_ms.is_some() || !own.schedules.is_empty() || !own.snapshots.is_empty());
    let left_out = settings.values.iter().filter(|(setting, _)| treatment(*setting) == Treatment::LeftOut);
    let left_out = left_out.map(|(setting, _)| describe(*setting).name).chain(has_history.then_some("history"));
    let portable =
        |setting| Some((describe(setting).name.to_owned(), export(setting, settings.get(setting)?, users, owner)?));
    let rules = settings.get(Setting::Replication).and_then(|value| Configuration::decode(value)).unwrap_or_default();
    let (record, is_roots) = (entry.into(), users.iter().any(|user| user.root && user.id == owner));
    let mut unapproved = rules.destinations();
    unapproved.retain(|to| !gateway.settings().replication.approves(&record, is_roots, &rules, to));
    Ok(SiteBucket {
        copy: BucketCopy {
            owner: name_of(users, owner).ok_or(Code::NoSuchUser)?.to_owned(),
            settings: copied().filter_map(portable).collect(),
            quota_bytes: quota.bytes,
            quota_objects: quota.objects,
        },
        left_out: left_out.map(str::to_owned).collect(),
        replication: settings.get(Setting::Replication).map(hex::encode),
        unapproved: unapproved.iter().map(|to| format!("{}/{}", to.target, to.bucket)).collect(),
        versioned: settings.get(Setting::Versioning).and_then(|value| Versioning::named(value))
            == Some(Versioning::Enabled),
        empty: first.entries.is_empty() && !first.more,
        unfinished: settings.get(Setting::Fork).is_some(),
    })
}

fn name_of(users: &[UserRecord], id: UserId) -> Option<&str> {
    users.iter().find(|user| user.id == id).map(|user| user.name.as_str())
}

fn id_of(users: &[UserRecord], name: &str) -> Option<UserId> {
    users.iter().find(|user| user.name == name).map(|user| user.id)
}

/// Returns the form in which a value travels, without expired grants and those of removed users.
fn export(setting: Setting, value: &Bytes, users: &[UserRecord], owner: UserId) -> Option<String> {
    match setting {
        Setting::Acl => {
            let named = |(grantee, permission): (Grantee, Permission)| match grantee {
                Grantee::User(id) => Some((name_of(users, id)?, permission)),
                group => Some((group.uri()?, permission)),
            };
            let list: Vec<_> = Acl::decode(Some(value), owner).0.into_iter().filter_map(named).collect();
            (list != [(name_of(users, owner)?, Permission::FullControl)]).then(|| encode(&list))
        }
        Setting::Grants => {
            let grants = Grants::decode(Some(value))?;
            let list = grants.list(now_ms(), None, None).into_iter();
            let mut list: Vec<_> = list
                .filter_map(|(id, of, grant)| {
                    Some((name_of(users, id)?, (of.text(), matches!(of, Of::Start(_))), grant))
                })
                .collect();
            list.sort_by_key(|(user, of, _)| (*user, *of));
            (!list.is_empty()).then(|| encode(&list))
        }
        _ => Some(hex::encode(value)),
    }
}

/// The inverse of [`export`]. Returns `None` if the text is malformed or names an unknown user.
fn import(setting: Setting, text: &str, users: &[UserRecord], owner: UserId) -> Option<Bytes> {
    match setting {
        Setting::Acl => {
            let grantee = |name: &str| Grantee::group(name).or_else(|| id_of(users, name).map(Grantee::User));
            let list = serde_json::from_str::<Vec<(String, Permission)>>(text).ok()?.into_iter();
            Acl(list.map(|(name, permission)| Some((grantee(&name)?, permission))).collect::<Option<_>>()?)
                .encode(owner)
        }
        Setting::Grants => {
            let mut grants = Grants::default();
            for (user, (key, is_prefix), grant) in
                serde_json::from_str::<Vec<(String, (String, bool), Grant)>>(text).ok()?
            {
                grants.set(id_of(users, &user)?, if is_prefix { Of::Start(&key) } else { Of::Key(&key) }, Some(grant));
                if !grants.has_room() {
                    return None;
                }
            }
            grants.encode()
        }
        _ => hex::decode(text).ok().map(Bytes::from),
    }
}

/// Creates the bucket with all its settings in one step, or changes those that differ.
pub(super) async fn put(
    gateway: &Gateway,
    pass: Pass,
    users: &[UserRecord],
    name: &str,
    copy: BucketCopy,
) -> Result<(), S3Error> {
    if !bucket_name::is_valid(name) {
        return Err(S3Error::new(Code::InvalidBucketName).detail("BucketName", name));
    }
    let (client, owner) = (gateway.client(pass), id_of(users, &copy.owner).ok_or(Code::NoSuchUser)?);
    let mut values = Values::new();
    for (key, text) in &copy.settings {
        let setting = copied().find(|setting| describe(*setting).name == key);
        let value = setting
            .and_then(|setting| import(setting, text, users, owner))
            .filter(|value| value.len() <= MAX_SETTING_LEN);
        let problem = || format!("The setting {key} is unknown or malformed, or names a user that this cluster lacks.");
        values.extend([setting.zip(value).ok_or_else(|| S3Error::with(Code::InvalidArgument, problem()))?]);
    }
    let entry = reserve(gateway, pass, name, owner).await?;
    let (bucket, group, is_new) = (entry.id, entry.group, entry.state == DirectoryState::Creating);
    if is_new {
        let create = Command::CreateBucketWith { bucket: entry.into(), settings: values.clone().into_iter().collect() };
        client.submit(group, create).await?.map_err(rejected)?;
    }
    let old: Values = client.read(group, queries::BucketSettings { bucket }).await?.values.into_iter().collect();
    if old.contains_key(&Setting::Fork) {
        return Err(S3Error::with(Code::InvalidBucketState, "A fork or a restore is still filling the bucket."));
    }
    for (setting, value) in steps(&old, &values) {
        client.submit(group, Command::SetBucketSetting { bucket, setting, value }).await?.map_err(rejected)?;
    }
    if is_new {
        let activate = RootCommand::ActivateBucket { name: name.to_owned(), bucket };
        gateway.submit_to_root(pass, activate).await?.map_err(rejected)?;
    }
    gateway.forget_bucket(name);
    tracing::info!(bucket = name, "copied the settings of a bucket from another site");
    let quota = Quota { bytes: copy.quota_bytes, objects: copy.quota_objects };
    if client.read(group, queries::Usage { bucket }).await?.map(|usage| usage.quota).unwrap_or_default() != quota {
        quota::set(client, name, (quota != Quota::default()).then_some(quota)).await?;
    }
    Ok(())
}

/// Returns the directory entry of `owner`'s bucket, and reserves the name if it is free.
async fn reserve(gateway: &Gateway, pass: Pass, name: &str, owner: UserId) -> Result<DirectoryEntry, S3Error> {
    let group =
        gateway.client(pass).map().metadata_groups().choose(&mut rand::rng()).ok_or(Code::ServiceUnavailable)?;
    let reserve =
        commands::ReserveBucket { name: name.to_owned(), owner, region: gateway.settings().region.clone(), group };
    match gateway.submit_to_root(pass, reserve).await? {
        Err(Rejection::BucketTaken(entry)) if entry.owner == owner => Ok(*entry),
        Err(Rejection::BucketTaken(_)) => Err(Code::BucketAlreadyExists.into()),
        reserved => reserved.map_err(rejected),
    }
}

/// Lists the changes from `old` to `new`. If several settings that control access change, public access is blocked
/// meanwhile, because a mix of old and new ones could allow more than either.
fn steps(old: &Values, new: &Values) -> Vec<(Setting, Option<Bytes>)> {
    const BLOCK: Setting = Setting::PublicAccessBlock;
    const ACCESS: [Setting; 6] =
        [BLOCK, Setting::Policy, Setting::OwnershipControls, Setting::Acl, Setting::Tagging, Setting::Abac];
    let differs = |setting: &Setting| old.get(setting) != new.get(setting);
    let step = |setting| (setting, new.get(&setting).cloned());
    if ACCESS.into_iter().filter(differs).count() < 2 {
        return copied().filter(differs).map(step).collect();
    }
    let others = copied().filter(|setting| *setting != BLOCK && differs(setting)).map(step);
    [(BLOCK, Some(encode(&PublicAccessBlock::ALL).into()))].into_iter().chain(others).chain([step(BLOCK)]).collect()
}

fn rejected(rejection: Rejection) -> S3Error {
    S3Error::with(Code::InvalidRequest, format!("The bucket cannot be given these settings: {rejection}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_and_its_block_change_while_all_public_access_is_blocked() {
        let blocked = Values::from([(Setting::Policy, "public".into()), (Setting::PublicAccessBlock, "block".into())]);
        for (old, new) in [(&Values::new(), &blocked), (&blocked, &Values::new())] {
            let step = |setting| (setting, new.get(&setting).cloned());
            let all = (Setting::PublicAccessBlock, Some(encode(&PublicAccessBlock::ALL).into()));
            assert_eq!(steps(old, new), [all, step(Setting::Policy), step(Setting::PublicAccessBlock)]);
        }
        assert!(steps(&blocked, &blocked).is_empty());
    }
}
