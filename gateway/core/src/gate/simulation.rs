//! Simulates authorization in a bucket under a different policy. Nothing is stored or cached, and no access is granted.

use bytes::Bytes;
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::tags::TagSet;

use super::evaluation::ObjectFacts;
use super::{BucketAccess, ExplainedDecision, evaluation};
use crate::bucket::Bucket;
use crate::identity::CallerIdentity;

/// A bucket with its current settings and a substituted policy.
pub struct PolicySimulation {
    access: BucketAccess,
    bucket: Bucket,
}

impl PolicySimulation {
    /// Loads the bucket's settings and substitutes `policy` for its policy. `None` simulates a bucket without a policy.
    ///
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`, or an error if the bucket's group is unavailable.
    pub async fn new(access: BucketAccess, policy: Option<Bytes>) -> Result<Self, S3Error> {
        let bucket = Bucket::load_with_other_policy(&access, policy).await?;
        Ok(Self { access, bucket })
    }

    /// Returns whether `caller` may perform `action` on `key`, and why, using the current request's context. The object is
    /// assumed to belong to the bucket's owner and to have no tags or ACL. A listing uses the folder of `key` as its
    /// prefix.
    pub fn simulate_action(&self, caller: &CallerIdentity, action: &str, key: &str) -> ExplainedDecision {
        let request_context = self.access.request_context();
        let settings = self.access.gateway().settings();
        let context = match action {
            "s3:ListBucket" => request_context
                .for_listing_prefix(key.trim_end_matches(|letter| letter != '/'))
                .condition_values(settings),
            _ => request_context.condition_values(settings),
        };
        let owner = self.bucket.entry.owner;
        let acl = Acl::decode_or_owner_only_if_absent(None, owner);
        let tags = TagSet::default();
        if action.contains("Bucket") {
            return evaluation::explain_bucket_action(caller, action, &self.bucket, "", None, &context);
        }
        let object = ObjectFacts { owner, acl: &acl, tags: &tags };
        evaluation::explain_bucket_action(caller, action, &self.bucket, key, Some(object), &context)
    }
}
