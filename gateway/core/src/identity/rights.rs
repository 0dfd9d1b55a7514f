//! The identity policies of a caller: those of its user, its IAM groups, and its access key or session. They are parsed
//! when their text changes, and evaluated during authorization.
//!
//! An unreadable policy denies access.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cairn_gateway_policy::{Policy, PolicyKind, PolicySet, ResourceOwner, builtin};
use cairn_storage_api::meta::record::{self, AccessKey, EntityDetails, IamGroup, NamedPolicy, UserRights};
use cairn_storage_base::types::UserId;

use super::ACCOUNT_ID;

/// All policies that apply to an identity, other than bucket policies.
#[derive(Debug, Clone, Default)]
pub struct IdentityPolicies {
    pub user: Vec<Arc<Policy>>,
    pub groups: Vec<Arc<Policy>>,
    /// Policies of the access key and the session, which can only restrict the caller. Each inner list is one layer,
    /// and in every layer at least one policy must allow the action.
    pub narrowing: Vec<Vec<Arc<Policy>>>,
}

impl IdentityPolicies {
    pub fn is_empty(&self) -> bool {
        self.user.is_empty() && self.groups.is_empty() && self.narrowing.is_empty()
    }

    /// Returns all that decides a request: these rights, and the policy and owner of its bucket.
    pub(crate) fn policy_set_for_bucket<'a>(
        &'a self,
        bucket: Option<&'a Policy>,
        owner: Option<ResourceOwner<'a>>,
    ) -> PolicySet<'a> {
        PolicySet { user: &self.user, groups: &self.groups, narrowing: &self.narrowing, bucket, owner }
    }

    /// Returns these rights restricted by the access key's policy, if it has one.
    pub fn restricted_by_key(&self, key: &AccessKey) -> Self {
        match &key.policy {
            Some(text) => self.restricted_by_policies(Some(text), Vec::new(), &key.access_key),
            None => self.clone(),
        }
    }

    /// Returns these rights restricted to what one of the given policies allows. `name` identifies the access key or
    /// session.
    pub fn restricted_by_policies(&self, inline: Option<&str>, mut managed: Vec<Arc<Policy>>, name: &str) -> Self {
        managed.extend(inline.map(|text| parse_or_deny_all(text, PolicyKind::Session, name)));
        let mut restricted = self.clone();
        restricted.narrowing.push(managed);
        restricted
    }

    /// Returns root's implicit S3 permissions as an explicit policy, keeping the restrictions of the access key and
    /// session.
    pub(super) fn with_explicit_root_policy(&self) -> Self {
        const ALLOW_ALL_TEXT: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}"#;
        static ALLOW_ALL: LazyLock<Arc<Policy>> =
            LazyLock::new(|| parse_or_deny_all(ALLOW_ALL_TEXT, PolicyKind::Identity, "root"));
        Self { user: vec![ALLOW_ALL.clone()], groups: Vec::new(), narrowing: self.narrowing.clone() }
    }
}

/// An IAM role.
#[derive(Debug)]
pub struct CachedRole {
    pub id: UserId,
    pub name: String,
    path: String,
    pub tags: Vec<(String, String)>,
    /// The trust policy, which says who may assume the role.
    pub trust: Arc<Policy>,
    pub rights: IdentityPolicies,
    pub max_session_seconds: u64,
}

impl CachedRole {
    pub fn arn(&self) -> String {
        format!("arn:aws:iam::{ACCOUNT_ID}:role{}{}", self.path, self.name)
    }
}

/// All managed policies by name, and the policies that each user gets from IAM groups.
pub struct PolicyLibrary {
    by_name: HashMap<String, Arc<Policy>>,
    group_policies: HashMap<UserId, Vec<Arc<Policy>>>,
}

impl PolicyLibrary {
    pub fn new(policies: &[NamedPolicy], groups: &[IamGroup]) -> Self {
        static BUILT_IN: LazyLock<HashMap<String, Arc<Policy>>> = LazyLock::new(|| {
            builtin::BUILTIN_POLICIES
                .iter()
                .map(|(name, text)| ((*name).to_owned(), parse_or_deny_all(text, PolicyKind::Identity, name)))
                .collect()
        });
        let parse_named = |policy: &NamedPolicy| {
            (policy.name.clone(), parse_or_deny_all(&policy.text, PolicyKind::Identity, &policy.name))
        };
        let mut by_name = (*BUILT_IN).clone();
        // A stored policy wins over a built-in policy that was added later under the same name.
        by_name.extend(policies.iter().map(parse_named));
        let mut library = Self { by_name, group_policies: HashMap::new() };
        for group in groups.iter().filter(|group| !group.disabled) {
            let policies = library.resolve_policies(&group.policies, &group.inline);
            for member in &group.members {
                let existing = library.group_policies.entry(*member).or_default();
                for policy in &policies {
                    if !existing.iter().any(|existing| Arc::ptr_eq(existing, policy)) {
                        existing.push(policy.clone());
                    }
                }
            }
        }
        library
    }

    /// Returns a user's rights, before the policy of any access key restricts them.
    pub fn policies_for_user(&self, user: UserId, rights: Option<&UserRights>) -> IdentityPolicies {
        let user_policies = rights.map(|rights| self.resolve_policies(&rights.policies, &rights.inline));
        let groups = self.group_policies.get(&user).cloned().unwrap_or_default();
        IdentityPolicies { user: user_policies.unwrap_or_default(), groups, narrowing: Vec::new() }
    }

    /// Returns the rights of a non-user, such as a role, that has these policies.
    pub fn policies_for_guest(&self, attached: &[String], inline: &[(String, String)]) -> IdentityPolicies {
        IdentityPolicies { user: self.resolve_policies(attached, inline), ..IdentityPolicies::default() }
    }

    pub fn build_role(&self, role: &record::IamRole, details: &EntityDetails) -> CachedRole {
        CachedRole {
            id: role.id,
            name: role.name.clone(),
            path: details.path.to_string(),
            tags: details.tags.clone(),
            trust: parse_or_deny_all(&role.trust, PolicyKind::Trust, &role.name),
            rights: self.policies_for_guest(&role.policies, &role.inline),
            max_session_seconds: role.max_session_seconds.into(),
        }
    }

    /// Whether a policy with this name exists.
    pub fn has_policy(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    fn resolve_policies(&self, attached: &[String], inline: &[(String, String)]) -> Vec<Arc<Policy>> {
        // An unknown name, such as a removed built-in policy, is treated like an unreadable policy.
        let attached = attached.iter().map(|name| {
            let policy = self.by_name.get(name).cloned();
            policy.unwrap_or_else(|| Arc::new(Policy::deny_all(PolicyKind::Identity)))
        });
        attached.chain(inline.iter().map(|(name, text)| parse_or_deny_all(text, PolicyKind::Identity, name))).collect()
    }
}

/// Parses a stored policy. A policy that this release cannot parse denies everything.
fn parse_or_deny_all(text: &str, kind: PolicyKind, name: &str) -> Arc<Policy> {
    Policy::parse_shared(text, kind).unwrap_or_else(|fault| {
        tracing::error!(name, %fault, "failed to parse policy; denying all requests of identities that have it");
        Arc::new(Policy::deny_all(kind))
    })
}

#[cfg(test)]
#[path = "rights_test.rs"]
mod tests;
