//! The name of every bucket setting, and how a client reads it.
//!
//! Code that copies buckets (export, import, restore, the standby) goes through `BucketSetting::ALL` with a `match`
//! that has no wildcard. A new setting therefore does not compile until each of them carries it or names it as left
//! out.

use cairn_storage_api::meta::record::BucketSetting;

use crate::xml::XmlElement;

/// A row of the table of settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettingDescription {
    /// The name in reports and in the admin API. It never changes.
    pub name: &'static str,
    /// The S3 subresource that returns the setting, if there is one.
    pub subresource: Option<&'static str>,
}

pub const fn setting_name_and_subresource(setting: BucketSetting) -> SettingDescription {
    let (name, subresource) = match setting {
        BucketSetting::Policy => ("policy", Some("policy")),
        BucketSetting::PublicAccessBlock => ("public_access_block", Some("publicAccessBlock")),
        BucketSetting::OwnershipControls => ("ownership", Some("ownershipControls")),
        BucketSetting::Acl => ("acl", Some("acl")),
        BucketSetting::Tagging => ("tags", Some("tagging")),
        BucketSetting::Cors => ("cors", Some("cors")),
        BucketSetting::Versioning => ("versioning", Some("versioning")),
        BucketSetting::ObjectLock => ("lock", Some("object-lock")),
        BucketSetting::Lifecycle => ("lifecycle", Some("lifecycle")),
        BucketSetting::Grants => ("grants", None),
        BucketSetting::Encryption => ("encryption", Some("encryption")),
        BucketSetting::Keys => ("encryption_keys", None),
        BucketSetting::Logging => ("logging", Some("logging")),
        BucketSetting::Website => ("website", Some("website")),
        BucketSetting::Notification => ("notification", Some("notification")),
        BucketSetting::Inventory => ("inventory", Some("inventory")),
        BucketSetting::Metrics => ("metrics", Some("metrics")),
        BucketSetting::Analytics => ("analytics", Some("analytics")),
        BucketSetting::Listened => ("listeners", None),
        BucketSetting::Abac => ("abac", Some("abac")),
        BucketSetting::Replication => ("replication", Some("replication")),
        BucketSetting::Fork => ("fork", None),
        BucketSetting::StorageRules => ("storage", None),
    };
    SettingDescription { name, subresource }
}

/// Returns whether `document`, a successful response for the setting's subresource, differs from that of a new bucket.
/// A document that is not XML counts as configured, unless it is empty.
pub fn differs_from_default(setting: BucketSetting, document: &[u8]) -> bool {
    let Ok(root) = XmlElement::parse(document) else { return !document.trim_ascii().is_empty() };
    match setting {
        BucketSetting::OwnershipControls => {
            root.children_named("Rule").any(|rule| rule.child_text("ObjectOwnership") != "BucketOwnerEnforced")
        }
        BucketSetting::Acl => {
            let owner = root.child("Owner").map_or("", |owner| owner.child_text("ID"));
            let grants = root.children_named("AccessControlList").flat_map(|list| list.children_named("Grant"));
            grants
                .flat_map(|grant| grant.children_named("Grantee"))
                .any(|grantee| grantee.child("URI").is_some() || !["", owner].contains(&grantee.child_text("ID")))
        }
        BucketSetting::Tagging => root.children_named("TagSet").any(|tags| !tags.children.is_empty()),
        BucketSetting::Abac => root.child_text("Status") == "Enabled",
        BucketSetting::Inventory | BucketSetting::Metrics | BucketSetting::Analytics => {
            root.children.iter().any(|child| child.name.ends_with("Configuration"))
        }
        BucketSetting::Policy
        | BucketSetting::PublicAccessBlock
        | BucketSetting::Cors
        | BucketSetting::Versioning
        | BucketSetting::ObjectLock
        | BucketSetting::Lifecycle
        | BucketSetting::Encryption
        | BucketSetting::Logging
        | BucketSetting::Website
        | BucketSetting::Notification
        | BucketSetting::Replication => !root.children.is_empty(),
        BucketSetting::Grants
        | BucketSetting::Keys
        | BucketSetting::Listened
        | BucketSetting::Fork
        | BucketSetting::StorageRules => false,
    }
}
