//! Authorization against the account's directory of buckets: which buckets a caller sees in a listing, and whether
//! CreateBucket treats a bucket that another user owns as the caller's own.
//!
//! Only identity policies are evaluated. A bucket's policy, ACL and tags would cost one query for each bucket.

use std::sync::Arc;

use cairn_gateway_policy::{Asked, Because, ConditionResults, Context, Decision, Policy, PolicySet, decide};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Version};
use cairn_gateway_protocol::table::ROWS;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_base::types::UserId;

use super::identities::{self, PolicyOutcome, would};
use super::request_context::{LOCATION, RequestContext};
use super::{Pass, evaluation};
use crate::gateway::Gateway;
use crate::identity::{Caller, Identity};
use crate::request::Request;

const LIST_ALL: &str = "s3:ListAllMyBuckets";
const LIST: &str = "s3:ListBucket";
const CREATE: &str = "s3:CreateBucket";

/// The buckets that a caller sees in ListBuckets.
pub enum VisibleBuckets {
    /// All buckets in the cluster, whoever owns them. For root, and for callers whose policies allow
    /// `s3:ListAllMyBuckets`.
    All,
    /// Only the buckets that this user owns, because none of the user's policies allows `s3:ListBucket` anywhere.
    OwnedBy(UserId),
    /// The caller's own buckets, and those on which the caller's policies allow `s3:ListBucket`.
    Listable(Caller, Box<Context<'static>>),
}

impl VisibleBuckets {
    /// Authorizes a listing of buckets.
    ///
    /// # Errors
    /// `AccessDenied` if `s3:ListAllMyBuckets` is denied or the policy of the access key or session does not allow it,
    /// and for callers who can neither own nor list any bucket.
    pub fn of(gateway: &Gateway, request: &Request) -> Result<Self, S3Error> {
        let (caller, rights) = (&request.caller, request.caller.rights());
        let mut context = identities::context(gateway, request, &[])?;
        let grounds = PolicySet {
            user: &rights.user,
            groups: &rights.groups,
            narrowing: &rights.narrowing,
            ..PolicySet::default()
        };
        let principal = caller.principal();
        let asked = Asked { principal: &principal, action: LIST_ALL, resource: "arn:aws:s3:::*", context: &context };
        let could_list = could_allow(caller, LIST);
        let sees_some = !caller.is_anonymous() && (!caller.needs_policy() || could_list || could_allow(caller, CREATE));
        // The right to a partial listing takes the place of an ACL: a Deny and a narrowing policy override it.
        let decision = decide(&asked, &grounds, || sees_some);
        let is_partial = decision.because == Because::Acl;
        let because = if is_partial { Because::Owner } else { decision.because };
        request.trail.record_authorization(LIST_ALL, &Decision { because, ..decision });
        if !decision.allowed {
            return Err(Code::AccessDenied.into());
        }
        Ok(match (is_partial, could_list) {
            (false, _) => Self::All,
            (true, false) => Self::OwnedBy(caller.id),
            (true, true) => {
                // A caller who may list only a prefix still has to find the bucket.
                for key in ["s3:prefix", "s3:delimiter", "s3:max-keys"] {
                    context.leave_open(key);
                }
                context.cache_in(ConditionResults::default());
                Self::Listable(caller.clone(), Box::new(context))
            }
        })
    }

    /// Returns the user whose buckets are the only visible ones, so that the query for buckets can be limited to that
    /// owner.
    pub fn owner(&self) -> Option<UserId> {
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
                entry.owner == caller.id || would(caller, LIST, &arn(&entry.name), context) == PolicyOutcome::Allowed
            }
        }
    }
}

/// Whether a policy allows the caller to create the request's bucket. The default right of a user to create buckets
/// does not count, and neither does being root, which has no policies.
///
/// # Errors
/// `InvalidArgument` for a header that is too long to be evaluated.
pub fn policy_allows_creating(gateway: &Gateway, request: &Request) -> Result<bool, S3Error> {
    let context = identities::context(gateway, request, &[])?;
    Ok(!request.caller.is_root()
        && would(&request.caller, CREATE, &arn(&request.bucket), &context) == PolicyOutcome::Allowed)
}

impl Pass {
    /// Authorizes CreateBucket with the `LocationConstraint` of its body, which [`super::admit_to_new_bucket`] treats
    /// as not known yet.
    pub fn with_location(
        self,
        gateway: &Gateway,
        request: &Request,
        tags: &Tags,
        location: Option<&str>,
    ) -> Result<Self, S3Error> {
        let row = ROWS.iter().find(|row| row.operation == Operation::CreateBucket).ok_or(Code::InternalError)?;
        let request_context = RequestContext::of_operation(row, request, Version::Current).with_tags(tags.clone());
        let mut context: Context<'_> = request_context.after_location().context_for(gateway.settings());
        if let Some(location) = location.filter(|location| !location.is_empty()) {
            context.push(LOCATION, location);
        }
        let allowed = evaluation::of_service(
            &request.caller,
            gateway.bucket_creation(),
            CREATE,
            &request.bucket,
            || &context,
            Some(&request.trail),
        );
        if allowed { Ok(self) } else { Err(Code::AccessDenied.into()) }
    }
}

fn could_allow(caller: &Identity, action: &str) -> bool {
    let allows = |policy: &Arc<Policy>| policy.could_allow(&caller.principal(), action);
    caller.rights().user.iter().chain(&caller.rights().groups).any(allows)
}

fn arn(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}")
}
