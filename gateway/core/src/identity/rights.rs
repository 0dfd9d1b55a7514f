//! The identity policies of a caller: those of its user, its IAM groups, and its access key or session. They are parsed
//! when their text changes, and evaluated during authorization.
//!
//! An unreadable policy denies access.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cairn_gateway_policy::{Kind, Owner, Policy, PolicySet, builtin};
use cairn_storage_api::meta::record::{self, AccessKey, Details, Group, NamedPolicy, UserRights};
use cairn_storage_base::types::UserId;

use super::ACCOUNT;

/// All policies that apply to an identity, other than bucket policies.
#[derive(Debug, Clone, Default)]
pub struct Rights {
    pub user: Vec<Arc<Policy>>,
    pub groups: Vec<Arc<Policy>>,
    /// Policies of the access key and the session, which can only restrict the caller. Each inner list is one layer,
    /// and in every layer at least one policy must allow the action.
    pub narrowing: Vec<Vec<Arc<Policy>>>,
}

impl Rights {
    pub fn is_empty(&self) -> bool {
        self.user.is_empty() && self.groups.is_empty() && self.narrowing.is_empty()
    }

    /// Returns all that decides a request: these rights, and the policy and owner of its bucket.
    pub(crate) fn with_bucket<'a>(&'a self, bucket: Option<&'a Policy>, owner: Option<Owner<'a>>) -> PolicySet<'a> {
        PolicySet { user: &self.user, groups: &self.groups, narrowing: &self.narrowing, bucket, owner }
    }

    /// Returns these rights restricted by the access key's policy, if it has one.
    pub fn narrowed_by(&self, key: &AccessKey) -> Self {
        match &key.policy {
            Some(text) => self.narrowed(Some(text), Vec::new(), &key.access_key),
            None => self.clone(),
        }
    }

    /// Returns these rights restricted to what one of the given policies allows. `name` identifies the access key or
    /// session.
    pub fn narrowed(&self, inline: Option<&str>, mut managed: Vec<Arc<Policy>>, name: &str) -> Self {
        managed.extend(inline.map(|text| read(text, Kind::Session, name)));
        let mut narrowed = self.clone();
        narrowed.narrowing.push(managed);
        narrowed
    }

    /// Returns root's implicit S3 permissions as an explicit policy, keeping the restrictions of the access key and
    /// session.
    pub(super) fn of_root(&self) -> Self {
        const TEXT: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}"#;
        static ALL: LazyLock<Arc<Policy>> = LazyLock::new(|| read(TEXT, Kind::Identity, "root"));
        Self { user: vec![ALL.clone()], groups: Vec::new(), narrowing: self.narrowing.clone() }
    }
}

/// An IAM role.
#[derive(Debug)]
pub struct Role {
    pub id: UserId,
    pub name: String,
    path: String,
    pub tags: Vec<(String, String)>,
    /// The trust policy, which says who may assume the role.
    pub trust: Arc<Policy>,
    pub rights: Rights,
    pub max_session_seconds: u64,
}

impl Role {
    pub fn arn(&self) -> String {
        format!("arn:aws:iam::{ACCOUNT}:role{}{}", self.path, self.name)
    }
}

/// All managed policies by name, and the policies that each user gets from IAM groups.
pub struct Library {
    named: HashMap<String, Arc<Policy>>,
    of_groups: HashMap<UserId, Vec<Arc<Policy>>>,
}

impl Library {
    pub fn new(policies: &[NamedPolicy], groups: &[Group]) -> Self {
        static BUILT_IN: LazyLock<HashMap<String, Arc<Policy>>> = LazyLock::new(|| {
            builtin::ALL.iter().map(|(name, text)| ((*name).to_owned(), read(text, Kind::Identity, name))).collect()
        });
        let read = |policy: &NamedPolicy| (policy.name.clone(), read(&policy.text, Kind::Identity, &policy.name));
        let mut named = (*BUILT_IN).clone();
        // A stored policy wins over a built-in policy that was added later under the same name.
        named.extend(policies.iter().map(read));
        let mut library = Self { named, of_groups: HashMap::new() };
        for group in groups.iter().filter(|group| !group.disabled) {
            let policies = library.of_holder(&group.policies, &group.inline);
            for member in &group.members {
                let known = library.of_groups.entry(*member).or_default();
                for policy in &policies {
                    if !known.iter().any(|known| Arc::ptr_eq(known, policy)) {
                        known.push(policy.clone());
                    }
                }
            }
        }
        library
    }

    /// Returns a user's rights, before the policy of any access key restricts them.
    pub fn rights(&self, user: UserId, rights: Option<&UserRights>) -> Rights {
        let own = rights.map(|rights| self.of_holder(&rights.policies, &rights.inline));
        let groups = self.of_groups.get(&user).cloned().unwrap_or_default();
        Rights { user: own.unwrap_or_default(), groups, narrowing: Vec::new() }
    }

    /// Returns the rights of a non-user, such as a role, that has these policies.
    pub fn rights_of(&self, attached: &[String], inline: &[(String, String)]) -> Rights {
        Rights { user: self.of_holder(attached, inline), ..Rights::default() }
    }

    pub fn role(&self, role: &record::Role, details: &Details) -> Role {
        Role {
            id: role.id,
            name: role.name.clone(),
            path: details.path.to_string(),
            tags: details.tags.clone(),
            trust: read(&role.trust, Kind::Trust, &role.name),
            rights: self.rights_of(&role.policies, &role.inline),
            max_session_seconds: role.max_session_seconds.into(),
        }
    }

    /// Whether a policy with this name exists.
    pub fn has(&self, name: &str) -> bool {
        self.named.contains_key(name)
    }

    fn of_holder(&self, attached: &[String], inline: &[(String, String)]) -> Vec<Arc<Policy>> {
        // An unknown name, such as a removed built-in policy, is treated like an unreadable policy.
        let attached = attached.iter().map(|name| {
            let known = self.named.get(name).cloned();
            known.unwrap_or_else(|| Arc::new(Policy::nothing(Kind::Identity)))
        });
        attached.chain(inline.iter().map(|(name, text)| read(text, Kind::Identity, name))).collect()
    }
}

/// Parses a stored policy. A policy that this release cannot parse denies everything.
fn read(text: &str, kind: Kind, name: &str) -> Arc<Policy> {
    Policy::parse_shared(text, kind).unwrap_or_else(|fault| {
        tracing::error!(name, %fault, "failed to parse policy; denying all requests of identities that have it");
        Arc::new(Policy::nothing(kind))
    })
}

#[cfg(test)]
#[path = "rights_test.rs"]
mod tests;
