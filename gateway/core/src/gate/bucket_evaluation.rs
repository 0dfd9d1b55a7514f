//! Evaluates one action on a bucket or an object. Does no I/O, but grant expiry reads the clock.
//!
//! [`BucketEvaluation::decide`] lists the steps. They follow the S3 User Guide, "How Amazon S3 authorizes a request for
//! an object operation". The rules that combine the policies are in `cairn_gateway_policy::decide`.

use std::borrow::Cow;

use cairn_gateway_policy::{
    AccessDecision, ConditionContext, DecisionReason, Policy, PolicyRequest, PolicySource, PolicyVerdict,
    ResourceOwner, decide_with_grants,
};
use cairn_gateway_protocol::acl::{Acl, AclPermission};
use cairn_gateway_protocol::table::ConditionKeySet;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_base::types::{UserId, now_ms};

use super::abac;
use crate::bucket::Bucket;
use crate::bucket::grants::{self, ObjectGrants};
use crate::identity::{ACCOUNT_ID, CallerIdentity};

/// The actions of DeleteObjects, whose keys are unknown until the body is read. The second action applies to entries
/// that name a version.
const BATCH_DELETE_ACTIONS: [&str; 2] = ["s3:DeleteObject", "s3:DeleteObjectVersion"];

/// Prefix of the condition keys for an existing object's tags.
pub const EXISTING_TAG_PREFIX: &str = "s3:existingobjecttag/";

/// Actions granted to an upload's initiator without any other permission. Source: S3 User Guide, "Multipart upload API
/// and permissions".
const INITIATOR_ACTIONS: [&str; 2] = ["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

const IMPLICIT_DENY: AccessDecision<'static> = AccessDecision { allowed: false, because: DecisionReason::Nothing };

/// The attributes of a stored object that authorization depends on.
#[derive(Clone, Copy)]
pub struct ObjectFacts<'a> {
    pub owner: UserId,
    pub acl: &'a Acl,
    pub tags: &'a TagSet,
}

/// How much is known about the object that an action applies to.
#[derive(Clone, Copy)]
pub(super) enum TargetObject<'a> {
    /// The object has not been read yet, or the action applies to the bucket.
    Unread,
    /// The caller is creating the object.
    New,
    Stored(ObjectFacts<'a>),
    /// Every object of the bucket's owner under a prefix that has these tags, and perhaps others.
    AllWithTags(&'a TagSet),
}

/// Who initiated the multipart upload that an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadInitiator {
    /// The upload has not been read yet, or the action applies to none.
    Unknown,
    Caller,
    OtherUser,
}

/// One caller's action on a bucket, or on the object `key` if `key` is not empty.
pub(super) struct BucketEvaluation<'a> {
    caller: &'a CallerIdentity,
    action: &'a str,
    bucket: &'a Bucket,
    key: &'a str,
    object: TargetObject<'a>,
    initiator: UploadInitiator,
    /// The canonical id of the object's owner, if that is not the bucket's owner and object ACLs govern the action. The
    /// bucket's owner cannot give access to such an object, by a policy or by a grant.
    foreign_owner: Option<String>,
}

impl<'a> BucketEvaluation<'a> {
    pub fn new(
        caller: &'a CallerIdentity,
        action: &'a str,
        bucket: &'a Bucket,
        key: &'a str,
        object: TargetObject<'a>,
    ) -> Self {
        let foreign_owner = match object {
            TargetObject::Stored(ObjectFacts { owner, .. })
                if owner != bucket.entry.owner && is_governed_by_object_acl(bucket, action) =>
            {
                Some(owner.to_string())
            }
            _ => None,
        };
        Self { caller, action, bucket, key, object, initiator: UploadInitiator::Unknown, foreign_owner }
    }

    pub fn with_initiator(self, initiator: UploadInitiator) -> Self {
        Self { initiator, ..self }
    }

    /// Decides the action. `request_values` supplies the values of the request's condition keys, and is called only if
    /// a policy uses one: most do not, and building the values costs more than the rest of the evaluation.
    pub fn decide<'c>(&self, request_values: impl FnOnce() -> &'c ConditionContext<'c>) -> AccessDecision<'_> {
        // 1. Block Public Access overrides whatever a policy or an ACL allows to anonymous callers.
        if self.caller.is_anonymous() && !self.is_open_to_anonymous() {
            return IMPLICIT_DENY;
        }

        // 2. Without policies, only ownership, ACLs and grants count, and they need no ARN or condition values.
        let no_values = ConditionContext::new();
        if self.bucket.policy.is_none() && self.caller.rights().is_empty() {
            return self.evaluate_permissions("", &no_values);
        }

        // 3. DeleteObjects has no resource until its body is read.
        if self.is_batch_delete() {
            return self.decide_batch_delete();
        }

        // 4. Assemble the request context: the request's own values, the bucket's tags and the object's tags.
        let look_up_bucket_tag = |key: &str| abac::bucket_tag_values(&self.bucket.tags, key);
        let values = if uses_condition_keys(self.caller, self.bucket) { request_values() } else { &no_values };
        let mut context = Cow::Borrowed(values);
        if self.bucket.abac {
            context.to_mut().set_lookup(&look_up_bucket_tag);
        }
        if self.needs_object_tags() {
            self.add_object_tags(context.to_mut());
        }

        // 5. An explicit Deny wins. Otherwise something must allow the action.
        self.evaluate_permissions(&self.resource_arn(), &context)
    }

    fn is_open_to_anonymous(&self) -> bool {
        let is_restricted =
            self.bucket.is_public && self.bucket.block.is_some_and(|block| block.restrict_public_buckets);
        // An anonymous upload may set an ACL, if something allows that.
        !is_restricted && (matches!(self.object, TargetObject::New) || is_data_action(self.action))
    }

    fn is_batch_delete(&self) -> bool {
        self.key.is_empty() && self.action == BATCH_DELETE_ACTIONS[0]
    }

    /// Denies a caller who can delete no key, before it sends the body. Each key is authorized separately later.
    fn decide_batch_delete(&self) -> AccessDecision<'_> {
        let reason = if self.caller.is_root() {
            Some(DecisionReason::Root)
        } else if self.caller.id == self.bucket.entry.owner && self.caller.has_owner_rights() {
            Some(DecisionReason::Owner)
        } else if self.could_policy_allow_deleting() {
            Some(DecisionReason::SomeKeys)
        } else {
            self.find_acl_or_grant()
        };
        reason.map_or(IMPLICIT_DENY, |because| AccessDecision { allowed: true, because })
    }

    fn could_policy_allow_deleting(&self) -> bool {
        let rights = self.caller.rights();
        let principal = self.caller.principal();
        let identity_policies = rights.user.iter().chain(&rights.groups).map(|policy| &**policy);
        identity_policies
            .chain(self.resource_policy())
            .any(|policy| BATCH_DELETE_ACTIONS.iter().any(|action| policy.could_allow(&principal, action)))
    }

    fn needs_object_tags(&self) -> bool {
        matches!(self.object, TargetObject::AllWithTags(_))
            || !self.key.is_empty() && depends_on_existing_tags(self.caller, self.bucket, self.action)
    }

    fn add_object_tags(&self, context: &mut ConditionContext<'_>) {
        let tags = match self.object {
            TargetObject::Unread => return context.defer_key_prefix(EXISTING_TAG_PREFIX),
            TargetObject::New => return,
            TargetObject::Stored(object) => object.tags,
            TargetObject::AllWithTags(tags) => {
                context.extend_to_every_resource();
                tags
            }
        };
        for (key, value) in tags.iter() {
            context.push(format!("{EXISTING_TAG_PREFIX}{key}"), value.to_owned());
        }
    }

    fn resource_arn(&self) -> String {
        match self.key {
            "" => format!("arn:aws:s3:::{}", self.bucket.entry.name),
            key => ["arn:aws:s3:::", &self.bucket.entry.name, "/", key].concat(),
        }
    }

    /// Combines the caller's policies, the bucket policy, ownership, ACLs and grants.
    fn evaluate_permissions(&self, resource: &str, context: &ConditionContext<'_>) -> AccessDecision<'_> {
        let request = PolicyRequest { principal: &self.caller.principal(), action: self.action, resource, context };
        // The bucket policy allows nothing on an object that another user owns, but its Deny applies.
        if self.foreign_owner.is_some()
            && let Some(policy) = &self.bucket.policy
            && let PolicyVerdict::Deny(statement) = policy.evaluate(&request)
        {
            return AccessDecision { allowed: false, because: DecisionReason::Denies(PolicySource::Bucket, statement) };
        }
        let policies = self.caller.rights().policy_set_for_bucket(self.resource_policy(), Some(self.resource_owner()));
        decide_with_grants(&request, &policies, || self.find_acl_or_grant())
    }

    /// The bucket policy, if it can allow access to the resource.
    fn resource_policy(&self) -> Option<&Policy> {
        self.bucket.policy.as_ref().filter(|_| self.foreign_owner.is_none())
    }

    fn resource_owner(&self) -> ResourceOwner<'_> {
        let canonical_id = match self.caller.has_owner_rights() {
            true => self.foreign_owner.as_deref().unwrap_or(&self.bucket.owner),
            // The empty id matches no caller.
            false => "",
        };
        ResourceOwner { account: ACCOUNT_ID, canonical_id }
    }

    /// Returns the permission outside policies that allows the action, if there is one.
    fn find_acl_or_grant(&self) -> Option<DecisionReason<'_>> {
        if self.is_allowed_as_initiator() || self.is_allowed_by_acl() {
            Some(DecisionReason::Acl)
        } else {
            self.find_grant()
        }
    }

    fn is_allowed_as_initiator(&self) -> bool {
        self.initiator == UploadInitiator::Caller
            && INITIATOR_ACTIONS.contains(&self.action)
            && !self.caller.is_anonymous()
    }

    fn is_allowed_by_acl(&self) -> bool {
        if !self.bucket.ownership.enables_acls() {
            return false;
        }
        // An ACL never allows adding to another user's upload.
        if self.initiator == UploadInitiator::OtherUser && self.action == "s3:PutObject" {
            return false;
        }
        match (self.object, AclPermission::for_object_action(self.action)) {
            (TargetObject::AllWithTags(_), _) => false,
            // WRITE on the bucket covers a new object's ACL and tags. A policy has to name their actions.
            (TargetObject::New, _) => self.bucket_acl_grants(AclPermission::Write),
            (TargetObject::Stored(object), Some(permission)) => self.acl_grants(object.acl, object.owner, permission),
            // The object's ACL is checked once the object has been read.
            (TargetObject::Unread, Some(_)) => !self.key.is_empty(),
            (_, None) => {
                AclPermission::for_bucket_action(self.action).is_some_and(|needed| self.bucket_acl_grants(needed))
            }
        }
    }

    fn bucket_acl_grants(&self, permission: AclPermission) -> bool {
        self.acl_grants(&self.bucket.acl, self.bucket.entry.owner, permission)
    }

    fn acl_grants(&self, acl: &Acl, owner: UserId, permission: AclPermission) -> bool {
        // An ACL names its owner by default, which must not restore the rights of an owner that has none.
        let ignored_grantee = (!self.caller.has_owner_rights()).then_some(owner);
        acl.allows_without_grants_to_user(ignored_grantee, self.bucket.acl_requester(self.caller), permission)
    }

    /// Returns the caller's grant on the key, or on a prefix of it, that allows the action.
    fn find_grant(&self) -> Option<DecisionReason<'_>> {
        let grants = self.applicable_grants()?;
        if self.is_batch_delete() {
            return grants.allows_on_any_key(self.caller.id, self.action, now_ms()).then_some(DecisionReason::SomeKeys);
        }
        if self.key.is_empty() {
            return None;
        }
        Some(match grants.find_allowing(self.caller.id, self.action, self.key, now_ms())? {
            grants::GrantScope::Key(key) => DecisionReason::Grant { key, starts: false },
            grants::GrantScope::Start(key) => DecisionReason::Grant { key, starts: true },
        })
    }

    fn applicable_grants(&self) -> Option<&ObjectGrants> {
        self.bucket.grants.as_ref().filter(|_| self.foreign_owner.is_none() && !self.caller.is_anonymous())
    }
}

pub(super) fn is_governed_by_object_acl(bucket: &Bucket, action: &str) -> bool {
    bucket.ownership.enables_acls() && AclPermission::for_object_action(action).is_some()
}

/// Whether an applicable policy tests the tags of existing objects, and the action has those condition keys.
pub(super) fn depends_on_existing_tags(caller: &CallerIdentity, bucket: &Bucket, action: &str) -> bool {
    uses_existing_tags(caller, bucket) && ConditionKeySet::for_action(action).contains(ConditionKeySet::EXISTING_TAGS)
}

/// Whether any applicable policy tests the tags of existing objects.
pub fn uses_existing_tags(caller: &CallerIdentity, bucket: &Bucket) -> bool {
    uses_key_prefix(caller, bucket, EXISTING_TAG_PREFIX)
}

fn uses_condition_keys(caller: &CallerIdentity, bucket: &Bucket) -> bool {
    uses_key_prefix(caller, bucket, "")
}

/// Whether any applicable policy uses a condition key with this prefix.
fn uses_key_prefix(caller: &CallerIdentity, bucket: &Bucket, prefix: &str) -> bool {
    let rights = caller.rights();
    let caller_policies = rights.user.iter().chain(&rights.groups).chain(rights.narrowing.iter().flatten());
    caller_policies.map(|policy| &**policy).chain(&bucket.policy).any(|policy| policy.uses_key_prefix(prefix))
}

/// Whether an action concerns a bucket's data rather than its configuration. No others are allowed to anonymous
/// callers.
fn is_data_action(action: &str) -> bool {
    const BUCKET_ACTIONS: &[&str] =
        &["s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads", "s3:GetBucketLocation"];
    action.contains("Object") && !action.contains("Acl") && !action.contains("Bucket")
        || action.contains("MultipartUpload")
        || BUCKET_ACTIONS.contains(&action)
}
