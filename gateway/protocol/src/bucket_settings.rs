//! The name of every bucket setting, and how a client reads it.
//!
//! Code that copies buckets (export, import, restore, the standby) goes through `Setting::ALL` with a `match` that has
//! no wildcard. A new setting therefore does not compile until each of them carries it or names it as left out.

use cairn_storage_api::meta::record::Setting;

use crate::xml::Element;

/// A row of the table of settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Description {
    /// The name in reports and in the admin API. It never changes.
    pub name: &'static str,
    /// The S3 subresource that returns the setting, if there is one.
    pub subresource: Option<&'static str>,
}

pub const fn describe(setting: Setting) -> Description {
    let (name, subresource) = match setting {
        Setting::Policy => ("policy", Some("policy")),
        Setting::PublicAccessBlock => ("public_access_block", Some("publicAccessBlock")),
        Setting::OwnershipControls => ("ownership", Some("ownershipControls")),
        Setting::Acl => ("acl", Some("acl")),
        Setting::Tagging => ("tags", Some("tagging")),
        Setting::Cors => ("cors", Some("cors")),
        Setting::Versioning => ("versioning", Some("versioning")),
        Setting::ObjectLock => ("lock", Some("object-lock")),
        Setting::Lifecycle => ("lifecycle", Some("lifecycle")),
        Setting::Grants => ("grants", None),
        Setting::Encryption => ("encryption", Some("encryption")),
        Setting::Keys => ("encryption_keys", None),
        Setting::Logging => ("logging", Some("logging")),
        Setting::Website => ("website", Some("website")),
        Setting::Notification => ("notification", Some("notification")),
        Setting::Inventory => ("inventory", Some("inventory")),
        Setting::Metrics => ("metrics", Some("metrics")),
        Setting::Analytics => ("analytics", Some("analytics")),
        Setting::Listened => ("listeners", None),
        Setting::Abac => ("abac", Some("abac")),
        Setting::Replication => ("replication", Some("replication")),
        Setting::Fork => ("fork", None),
        Setting::StorageRules => ("storage", None),
    };
    Description { name, subresource }
}

/// Returns whether `document`, a successful response for the setting's subresource, differs from that of a new bucket.
/// A document that is not XML counts as configured, unless it is empty.
pub fn is_configured(setting: Setting, document: &[u8]) -> bool {
    let Ok(root) = Element::parse(document) else { return !document.trim_ascii().is_empty() };
    match setting {
        Setting::OwnershipControls => root.all("Rule").any(|rule| rule.get("ObjectOwnership") != "BucketOwnerEnforced"),
        Setting::Acl => {
            let owner = root.find("Owner").map_or("", |owner| owner.get("ID"));
            let grants = root.all("AccessControlList").flat_map(|list| list.all("Grant"));
            grants
                .flat_map(|grant| grant.all("Grantee"))
                .any(|to| to.find("URI").is_some() || !["", owner].contains(&to.get("ID")))
        }
        Setting::Tagging => root.all("TagSet").any(|tags| !tags.children.is_empty()),
        Setting::Abac => root.get("Status") == "Enabled",
        Setting::Inventory | Setting::Metrics | Setting::Analytics => {
            root.children.iter().any(|child| child.name.ends_with("Configuration"))
        }
        Setting::Policy
        | Setting::PublicAccessBlock
        | Setting::Cors
        | Setting::Versioning
        | Setting::ObjectLock
        | Setting::Lifecycle
        | Setting::Encryption
        | Setting::Logging
        | Setting::Website
        | Setting::Notification
        | Setting::Replication => !root.children.is_empty(),
        Setting::Grants | Setting::Keys | Setting::Listened | Setting::Fork | Setting::StorageRules => false,
    }
}
