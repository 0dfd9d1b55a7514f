//! Simulates authorization in a bucket under a different policy. Nothing is stored or cached, and no access is granted.

use bytes::Bytes;
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::tags::Tags;

use super::evaluation::ObjectFacts;
use super::{Access, Explained, evaluation};
use crate::bucket::Bucket;
use crate::identity::Identity;

/// A bucket with its current settings and a substituted policy.
pub struct Rehearsal {
    access: Access,
    bucket: Bucket,
}

impl Rehearsal {
    /// Loads the bucket's settings and substitutes `policy` for its policy. `None` simulates a bucket without a policy.
    ///
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`, or an error if the bucket's group is unavailable.
    pub async fn new(access: Access, policy: Option<Bytes>) -> Result<Self, S3Error> {
        let bucket = Bucket::with_policy(&access, policy).await?;
        Ok(Self { access, bucket })
    }

    /// Returns whether `who` may perform `action` on `key`, and why, using the current request's context. The object is
    /// assumed to belong to the bucket's owner and to have no tags or ACL. A listing uses the folder of `key` as its
    /// prefix.
    pub fn judge(&self, who: &Identity, action: &str, key: &str) -> Explained {
        let (request_context, settings) = (self.access.request_context(), self.access.gateway().settings());
        let context = match action {
            "s3:ListBucket" => {
                request_context.with_prefix(key.trim_end_matches(|letter| letter != '/')).context_for(settings)
            }
            _ => request_context.context_for(settings),
        };
        let owner = self.bucket.entry.owner;
        let (acl, tags) = (Acl::decode(None, owner), Tags::default());
        if action.contains("Bucket") {
            return evaluation::explain(who, action, &self.bucket, "", None, &context);
        }
        let object = ObjectFacts { owner, acl: &acl, tags: &tags };
        evaluation::explain(who, action, &self.bucket, key, Some(object), &context)
    }
}
