//! Plans the copying of buckets and their settings. Does no I/O. The server decides which settings are copied.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{BucketCopy, SiteBucket};
use cairn_gateway_protocol::bucket_settings::setting_name_and_subresource;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::BucketSetting;
use http::Method;
use serde_json::Value;

use super::plan::{SiteSide, SiteSyncPlan, SiteSyncStep, describe_replaced_parts};
use super::site::SiteState;
use crate::declare::UnsignedRequest;

/// Plans the versioning that replication needs at the source. It cannot be undone, so the operator must ask for it.
pub(super) fn plan_source_versioning(
    plan: &mut SiteSyncPlan,
    from: &SiteState,
    names: &BTreeSet<String>,
    may_enable: bool,
) {
    for (name, _) in from.buckets.iter().filter(|(name, bucket)| names.contains(*name) && !bucket.versioned) {
        let item = format!("buckets.{name}");
        if !may_enable {
            plan.add_bucket_problem(
                name,
                &format!("replication needs versioning; pass --enable-versioning, or --except {item}"),
            );
        }
        let mut document = XmlDocument::new("VersioningConfiguration");
        document.text_element("Status", "Enabled");
        let call = UnsignedRequest::for_bucket(Method::PUT, name, "versioning").with_body(document.finish());
        plan.add_change(&item, "enable versioning at this site", false, SiteSyncStep::Send(SiteSide::Source, call));
    }
}

/// `to` is the destination's state after the identities were copied.
pub(super) fn plan_bucket_settings_copy(
    plan: &mut SiteSyncPlan,
    from: &SiteState,
    to: &SiteState,
    names: &BTreeSet<String>,
) {
    if to.site.level < from.site.level {
        plan.problems.push(format!("the other site is below cluster level {}; upgrade it first", from.site.level));
    }
    for (name, bucket) in &from.buckets {
        let item = format!("buckets.{name}");
        if !names.contains(name) {
            plan.left_out.push(item);
            continue;
        }
        plan.left_out.extend(bucket.left_out.iter().map(|setting| format!("{item}.{setting}")));
        let old = to.buckets.get(name);
        if bucket.unfinished || old.is_some_and(|old| old.unfinished) {
            plan.add_bucket_problem(name, "a fork or a restore is still filling it; finish that first");
        }
        let new = desired_settings(plan, name, &bucket.copy, old);
        if public_access_block(&new).union(public_access_block(&bucket.copy)) != public_access_block(&new) {
            plan.add_bucket_problem(
                name,
                "it could become public without its public_access_block; do not leave that setting out with --except",
            );
        }
        // The setting is stored only while ACLs are enabled.
        if new.settings.contains_key(setting_name_and_subresource(BucketSetting::OwnershipControls).name) {
            plan.warnings.push(format!(
                "{item} has ACLs enabled, so its replicas belong to the replication user, and only identity policies \
                 give access to them; set its object ownership to BucketOwnerEnforced"
            ));
        }
        for user in owner_and_grantees(&new)
            .iter()
            .filter(|user| from.site.users.contains_key(*user) && !to.site.users.contains_key(*user))
        {
            plan.add_bucket_problem(name, &format!("its owner, ACL or grants need users.{user}, which is left out"));
        }
        if let Some(description) = old.map_or_else(
            || Some("create".to_owned()),
            |old| diff_settings_and_add_problems(plan, name, &old.copy, &new),
        ) {
            plan.add_change(
                &item,
                description,
                old.is_some(),
                SiteSyncStep::at_destination(routes::copy_bucket(name, &new)),
            );
        }
    }
}

/// Returns the source's settings, with the destination's own in place of those that `--except` names.
fn desired_settings(plan: &SiteSyncPlan, name: &str, source: &BucketCopy, old: Option<&SiteBucket>) -> BucketCopy {
    let is_excepted = |setting: &str| plan.is_excepted("buckets", &format!("{name}.{setting}"));
    let mut new = source.clone();
    let old = old.map(|old| old.copy.clone()).unwrap_or_default();
    new.settings.retain(|setting, _| !is_excepted(setting));
    new.settings.extend(old.settings.into_iter().filter(|(setting, _)| is_excepted(setting)));
    new.settings
        .insert(setting_name_and_subresource(BucketSetting::Versioning).name.to_owned(), hex::encode("Enabled"));
    if is_excepted("quota") {
        (new.quota_bytes, new.quota_objects) = (old.quota_bytes, old.quota_objects);
    }
    if is_excepted("owner") && !old.owner.is_empty() {
        new.owner = old.owner;
    }
    new
}

/// Returns the owner and the grantees. An ACL and grants are JSON lists, whose entries begin with the grantee.
fn owner_and_grantees(bucket: &BucketCopy) -> BTreeSet<String> {
    let lists = [BucketSetting::Acl, BucketSetting::Grants]
        .into_iter()
        .filter_map(|setting| bucket.settings.get(setting_name_and_subresource(setting).name));
    let entries = lists.flat_map(|text| serde_json::from_str::<Vec<Value>>(text).unwrap_or_default());
    entries.filter_map(|entry| entry[0].as_str().map(str::to_owned)).chain([bucket.owner.clone()]).collect()
}

fn diff_settings_and_add_problems(
    plan: &mut SiteSyncPlan,
    name: &str,
    old: &BucketCopy,
    new: &BucketCopy,
) -> Option<String> {
    let item = format!("buckets.{name}");
    if old.owner != new.owner {
        plan.add_bucket_problem(
            name,
            &format!(
                "it belongs to {} at the other site, not to {}; delete it there, or pass --except {item}.owner \
             if each owner may overwrite the other's objects",
                old.owner, new.owner
            ),
        );
    }
    let lock = setting_name_and_subresource(BucketSetting::ObjectLock).name;
    if old.settings.contains_key(lock) && !new.settings.contains_key(lock) {
        plan.add_bucket_problem(
            name,
            &format!("the other site's Object Lock cannot be disabled; pass --except {item}.{lock}"),
        );
    }
    let names: BTreeSet<_> = old.settings.keys().chain(new.settings.keys()).collect();
    let changes = names.into_iter().filter_map(|name| match (old.settings.get(name), new.settings.get(name)) {
        (old, new) if old == new => None,
        (None, _) => Some(format!("add {name}")),
        (_, None) => Some(format!("remove {name}")),
        _ => Some(format!("replace {name}")),
    });
    let quota = describe_replaced_parts([(
        "quota",
        (old.quota_bytes, old.quota_objects) != (new.quota_bytes, new.quota_objects),
    )]);
    Some(changes.chain(quota).collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

/// Decodes a bucket's public access block. As at the server, an unreadable one blocks everything.
fn public_access_block(bucket: &BucketCopy) -> PublicAccessBlock {
    let decode =
        |text| serde_json::from_slice(&hex::decode(text).unwrap_or_default()).unwrap_or(PublicAccessBlock::ALL);
    bucket
        .settings
        .get(setting_name_and_subresource(BucketSetting::PublicAccessBlock).name)
        .map(decode)
        .unwrap_or_default()
}
