//! Authorization against the account's directory of buckets: which buckets a caller sees in a listing, and whether
//! CreateBucket treats a bucket that another user owns as the caller's own.
//!
//! Only identity policies are evaluated. A bucket's policy, ACL and tags would cost one query for each bucket.

use std::sync::Arc;

use cairn_gateway_policy::{
    AccessDecision, ConditionCache, ConditionContext, DecisionReason, Policy, PolicyRequest, PolicySet, decide_request,
};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, RequestedVersion};
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_base::types::UserId;

use super::identities::{self, PolicyOutcome, simulate_caller_policies};
use super::request_context::{AuthorizationContext, LOCATION_CONSTRAINT_KEY};
use super::{AuthorizedPass, evaluation};
use crate::gateway::Gateway;
use crate::identity::{Caller, CallerIdentity};
use crate::request::GatewayRequest;

const LIST_ALL_BUCKETS: &str = "s3:ListAllMyBuckets";
const LIST_BUCKET: &str = "s3:ListBucket";
const CREATE_BUCKET: &str = "s3:CreateBucket";

/// The buckets that a caller sees in ListBuckets.
pub enum VisibleBuckets {
    /// All buckets in the cluster, whoever owns them. For root, and for callers whose policies allow
    /// `s3:ListAllMyBuckets`.
    All,
    /// Only the buckets that this user owns, because none of the user's policies allows `s3:ListBucket` anywhere.
    OwnedBy(UserId),
    /// The caller's own buckets, and those on which the caller's policies allow `s3:ListBucket`.
    Listable(Caller, Box<ConditionContext<'static>>),
}

impl VisibleBuckets {
    /// Authorizes a listing of buckets.
    ///
    /// # Errors
    /// `AccessDenied` if `s3:ListAllMyBuckets` is denied or the policy of the access key or session does not allow it,
    /// and for callers who can neither own nor list any bucket.
    pub fn authorize_listing(gateway: &Gateway, request: &GatewayRequest) -> Result<Self, S3Error> {
        let caller = &request.caller;
        let rights = request.caller.rights();
        let mut context = identities::build_condition_context(gateway, request, &[])?;
        let policies = PolicySet {
            user: &rights.user,
            groups: &rights.groups,
            narrowing: &rights.narrowing,
            ..PolicySet::default()
        };
        let principal = caller.principal();
        let policy_request = PolicyRequest {
            principal: &principal,
            action: LIST_ALL_BUCKETS,
            resource: "arn:aws:s3:::*",
            context: &context,
        };
        let could_list = could_policies_allow(caller, LIST_BUCKET);
        let may_see_some = !caller.is_anonymous()
            && (!caller.own_buckets_need_policy() || could_list || could_policies_allow(caller, CREATE_BUCKET));
        // The right to a partial listing takes the place of an ACL: a Deny and a narrowing policy override it.
        let decision = decide_request(&policy_request, &policies, || may_see_some);
        let is_partial = decision.because == DecisionReason::Acl;
        let because = if is_partial { DecisionReason::Owner } else { decision.because };
        request.trail.record_authorization(LIST_ALL_BUCKETS, &AccessDecision { because, ..decision });
        if !decision.allowed {
            return Err(Code::AccessDenied.into());
        }
        Ok(match (is_partial, could_list) {
            (false, _) => Self::All,
            (true, false) => Self::OwnedBy(caller.id),
            (true, true) => {
                // A caller who may list only a prefix still has to find the bucket.
                for key in ["s3:prefix", "s3:delimiter", "s3:max-keys"] {
                    context.defer_key_prefix(key);
                }
                context.set_result_cache(ConditionCache::default());
                Self::Listable(caller.clone(), Box::new(context))
            }
        })
    }

    /// Returns the user whose buckets are the only visible ones, so that the query for buckets can be limited to that
    /// owner.
    pub fn sole_owner(&self) -> Option<UserId> {
        match self {
            Self::OwnedBy(owner) => Some(*owner),
            Self::All | Self::Listable(..) => None,
        }
    }

    pub fn contains(&self, entry: &DirectoryEntry) -> bool {
        match self {
            Self::All => true,
            Self::OwnedBy(owner) => entry.owner == *owner,
            Self::Listable(caller, context) => {
                entry.owner == caller.id
                    || simulate_caller_policies(caller, LIST_BUCKET, &bucket_arn(&entry.name), context)
                        == PolicyOutcome::Allowed
            }
        }
    }
}

/// Whether a policy allows the caller to create the request's bucket. The default right of a user to create buckets
/// does not count, and neither does being root, which has no policies.
///
/// # Errors
/// `InvalidArgument` for a header that is too long to be evaluated.
pub fn policy_allows_create_bucket(gateway: &Gateway, request: &GatewayRequest) -> Result<bool, S3Error> {
    let context = identities::build_condition_context(gateway, request, &[])?;
    Ok(!request.caller.is_root()
        && simulate_caller_policies(&request.caller, CREATE_BUCKET, &bucket_arn(&request.bucket), &context)
            == PolicyOutcome::Allowed)
}

impl AuthorizedPass {
    /// Authorizes CreateBucket with the `LocationConstraint` of its body, which [`super::authorize_create_bucket`] treats
    /// as not known yet.
    pub fn reauthorize_with_location(
        self,
        gateway: &Gateway,
        request: &GatewayRequest,
        tags: &TagSet,
        location: Option<&str>,
    ) -> Result<Self, S3Error> {
        let spec =
            OPERATION_TABLE.iter().find(|spec| spec.operation == Operation::CreateBucket).ok_or(Code::InternalError)?;
        let request_context =
            AuthorizationContext::for_operation(spec, request, RequestedVersion::Current).with_tags(tags.clone());
        let mut context: ConditionContext<'_> =
            request_context.without_deferred_location().condition_values(gateway.settings());
        if let Some(location) = location.filter(|location| !location.is_empty()) {
            context.push(LOCATION_CONSTRAINT_KEY, location);
        }
        let allowed = evaluation::authorize_service_action(
            &request.caller,
            gateway.own_buckets_setting(),
            CREATE_BUCKET,
            &request.bucket,
            || &context,
            Some(&request.trail),
        );
        if allowed { Ok(self) } else { Err(Code::AccessDenied.into()) }
    }
}

fn could_policies_allow(caller: &CallerIdentity, action: &str) -> bool {
    let allows = |policy: &Arc<Policy>| policy.could_allow(&caller.principal(), action);
    caller.rights().user.iter().chain(&caller.rights().groups).any(allows)
}

fn bucket_arn(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}")
}
