//! What would be allowed in a bucket if it had another policy. Nothing is stored, remembered or let in by this.

use bytes::Bytes;

use super::{Access, Bucket, Explained, Identity, judge};
use crate::acl::Acl;
use crate::error::S3Error;
use crate::tags::Tags;

/// A bucket as it is now, but for its policy.
pub struct Rehearsal {
    access: Access,
    bucket: Bucket,
}

impl Rehearsal {
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`, and that the group does not answer.
    pub async fn new(access: Access, policy: Option<Bytes>) -> Result<Self, S3Error> {
        let bucket = Bucket::with_policy(&access, policy).await?;
        Ok(Self { access, bucket })
    }

    /// Judges a request that comes the same way as the one that is being answered. The object is taken to be the bucket
    /// owner's, without tags or an ACL; a list is that of its folder.
    pub fn judge(&self, who: &Identity, action: &str, key: &str) -> Explained {
        let (circumstances, proxies) = (self.access.circumstances(), &self.access.gateway().settings().trusted_proxies);
        let context = match action {
            "s3:ListBucket" => circumstances.with_prefix(key.trim_end_matches(|letter| letter != '/')).context(proxies),
            _ => circumstances.context(proxies),
        };
        let owner = self.bucket.entry.owner;
        let (acl, tags) = (Acl::decode(None, owner), Tags::default());
        let on = if action.contains("Bucket") { ("", None) } else { (key, Some((owner, &acl, &tags))) };
        judge::explain(who, action, &self.bucket, on, &context)
    }
}
