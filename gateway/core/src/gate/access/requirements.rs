//! The permissions that a request needs, and the one order in which they are checked.
//!
//! An operation can only add to the requirements of its [`BucketAccess`]. Each addition is checked at once, and
//! [`BucketAccess::authorize_all_requirements`] checks all of them again whenever the bucket's settings or the condition values change. A
//! request is allowed if all hold, so the order in which they were added does not matter.

use std::sync::OnceLock;

use cairn_gateway_policy::ConditionContext;
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::record::VersionRecord;

use super::{AccessPurpose, BucketAccess};
use crate::audit::AuditTrail;
use crate::bucket::Bucket;
use crate::gate::check_expected_owner;
use crate::gate::evaluation::{self, ActionVerdict, ObjectFacts, UploadInitiator};
use crate::gate::responses::with_object_facts;

/// The requirements that an operation has added to those of its [`AccessScope`](super::AccessScope).
#[derive(Default)]
pub(super) struct AddedRequirements {
    pub extra_actions: Vec<ExtraAction>,
    pub new_object: NewObjectRequirements,
}

/// An action that a request needs beyond those that its row in the operation table lists.
#[derive(Clone)]
pub(super) struct ExtraAction {
    pub action: &'static str,
    pub key: String,
    pub version: RequestedVersion,
    pub if_match: Option<String>,
}

/// The attributes of a new object that need a permission or a bucket setting.
#[derive(Default)]
pub(super) struct NewObjectRequirements {
    pub acl: Option<RequestedAcl>,
    pub needs_object_lock: bool,
    /// The actions needed to set the object's tags and annotations.
    pub actions: Vec<&'static str>,
}

impl BucketAccess {
    /// Checks every requirement that does not depend on a stored object against one state of the bucket.
    pub(super) fn authorize_all_requirements(&self, bucket: &Bucket) -> Result<(), S3Error> {
        let added = self.requirements.lock();
        self.authorize_purpose(bucket)?;
        for action in self.scope.actions {
            self.authorize_action(bucket, action, self.key(), || self.condition_values())?;
        }
        for extra in &added.extra_actions {
            self.authorize_extra_action(bucket, extra)?;
        }
        self.authorize_new_object(bucket, &added.new_object)?;
        if let Some(expected) = &self.scope.expected_owner {
            check_expected_owner(expected, bucket.entry.owner)?;
        }
        self.check_fork_state(bucket)
    }

    pub(super) fn authorize_extra_action(&self, bucket: &Bucket, extra: &ExtraAction) -> Result<(), S3Error> {
        let own_values = OnceLock::new();
        self.authorize_action(bucket, extra.action, &extra.key, || self.extra_action_values(extra, &own_values))
    }

    fn authorize_action<'c>(
        &self,
        bucket: &Bucket,
        action: &str,
        key: &str,
        context: impl FnOnce() -> &'c ConditionContext<'c>,
    ) -> Result<(), S3Error> {
        let initiator = self.upload_initiator();
        match evaluation::authorize_with_initiator(
            &self.caller,
            action,
            bucket,
            key,
            initiator,
            context,
            self.trail_if_request_key(key),
        ) {
            // `authorize_object` makes the final decision once a query has returned the object.
            ActionVerdict::Allowed | ActionVerdict::DependsOnObject => Ok(()),
            ActionVerdict::Denied => Err(Code::AccessDenied.into()),
        }
    }

    /// Authorizes the ACL, lock and tags requested for a new object.
    pub(super) fn authorize_new_object(&self, bucket: &Bucket, object: &NewObjectRequirements) -> Result<(), S3Error> {
        let require_action = |action| {
            let is_allowed = evaluation::is_allowed_on_new_object(&self.caller, action, bucket, self.key(), || {
                self.condition_values()
            });
            if is_allowed { Ok(()) } else { Err(S3Error::from(Code::AccessDenied)) }
        };
        if let Some(acl) = object.acl.as_ref().filter(|acl| !self.gateway.ignores_acl(bucket.ownership, acl)) {
            evaluation::check_requested_acl(&self.caller, self.scope.actions, bucket, self.key(), acl, || {
                self.condition_values()
            })?;
            if bucket.ownership.enables_acls() && acl.needs_acl_permission(bucket.entry.owner) {
                require_action("s3:PutObjectAcl")?;
            }
        }
        if object.needs_object_lock {
            bucket.check_object_lock_enabled()?;
        }
        object.actions.iter().copied().try_for_each(require_action)
    }

    /// Checks the requirements that depend on the owner, ACL or tags of an object that a query has returned.
    pub(super) fn authorize_object(&self, bucket: &Bucket, key: &str, record: &VersionRecord) -> Result<(), S3Error> {
        let is_allowed = with_object_facts(record, |object| {
            self.are_actions_allowed_on(bucket, key, object)
                && self.is_allowed_for_purpose(bucket, key, object)
                && !self.is_past_version_denied(bucket, key, record, object)
        })?;
        if is_allowed { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    /// Whether the object allows each of the request's actions on `key` whose decision was left to it.
    fn are_actions_allowed_on(&self, bucket: &Bucket, key: &str, object: ObjectFacts<'_>) -> bool {
        let is_allowed = |action: &str, extra: Option<&ExtraAction>| {
            let own_values = OnceLock::new();
            let context =
                || extra.map_or_else(|| self.condition_values(), |extra| self.extra_action_values(extra, &own_values));
            !evaluation::depends_on_object(&self.caller, bucket, action, key)
                || evaluation::is_allowed_on_object(
                    &self.caller,
                    action,
                    bucket,
                    key,
                    object,
                    context,
                    self.trail_if_request_key(key),
                )
        };
        let initial_actions = if key == self.key() { self.scope.actions } else { &[] };
        let added = self.requirements.lock();
        let mut extra_actions = added.extra_actions.iter().filter(|extra| extra.key == key);
        initial_actions.iter().all(|action| is_allowed(action, None))
            && extra_actions.all(|extra| is_allowed(extra.action, Some(extra)))
    }

    /// Returns the condition values for an extra action: the request's own, or new ones stored in `own_values` if the
    /// action has a different object version or `If-Match`.
    fn extra_action_values<'c>(
        &'c self,
        extra: &ExtraAction,
        own_values: &'c OnceLock<ConditionContext<'static>>,
    ) -> &'c ConditionContext<'static> {
        if extra.version == *self.requested_version() && extra.if_match.as_deref() == self.request_context().if_match()
        {
            return self.condition_values();
        }
        own_values.get_or_init(|| {
            let request_context =
                self.request_context().with_version_and_if_match(extra.version.clone(), extra.if_match.clone());
            request_context.condition_values(self.gateway.settings())
        })
    }

    fn upload_initiator(&self) -> UploadInitiator {
        if matches!(self.scope.purpose, AccessPurpose::OwnUpload) {
            UploadInitiator::Caller
        } else if self.conditions.has_foreign_upload() {
            UploadInitiator::OtherUser
        } else {
            UploadInitiator::Unknown
        }
    }

    /// Returns the audit trail if `key` is the request's own object key. Decisions on other keys, as in DeleteObjects,
    /// are not recorded.
    pub(super) fn trail_if_request_key(&self, key: &str) -> Option<&AuditTrail> {
        (key == self.key()).then(|| self.request_context().trail())
    }
}
