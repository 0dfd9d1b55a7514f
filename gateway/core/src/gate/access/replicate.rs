//! Checks that whoever puts replication rules may read what they cover, since the rules send it elsewhere.
//!
//! Future objects cannot be listed, so the policies are evaluated for all keys and tags that a rule could cover.

use cairn_gateway_policy::key_resource;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::Configuration;

use super::Access;
use crate::bucket::Bucket;
use crate::gate::evaluation;

/// The actions that are checked, and whether each needs an Allow. For the others, the absence of a Deny is enough.
const READS: [(&str, bool); 5] = [
    ("s3:GetObject", true),
    ("s3:GetObjectVersion", true),
    ("s3:GetObjectVersionForReplication", false),
    ("s3:GetObjectTagging", false),
    ("s3:GetObjectVersionTagging", false),
];

impl Access {
    /// Returns the id by which other sites know this incarnation of the bucket.
    pub fn site(&self) -> SiteId {
        SiteId::of(&self.gateway.client(self.pass()).map(), self.found().entry.id)
    }

    /// Checks that the caller may read the objects and versions that the enabled rules cover, under the settings in
    /// `found`.
    ///
    /// # Errors
    /// `AccessDenied`, or `InvalidTag` for a rule's invalid tags.
    pub fn admit_to_replicate(&self, found: &Bucket, configuration: &Configuration) -> Result<(), S3Error> {
        let mut rules = configuration.rules.iter().filter(|rule| rule.enabled).peekable();
        if rules.peek().is_some() {
            self.check_every_kms_key()?;
        }
        for rule in rules {
            let tags = Tags::new(Of::Object, rule.tags.clone())?;
            for (action, needs_allow) in READS {
                let (is_allowed, is_denied) =
                    evaluation::of_every_object(&self.caller, action, found, (&rule.prefix, &tags), self.context());
                if is_denied || needs_allow && !is_allowed {
                    let id = &rule.id;
                    let problem = format!("You are not allowed {action} on all objects that the rule {id:?} covers.");
                    return Err(S3Error::with(Code::AccessDenied, problem));
                }
            }
        }
        Ok(())
    }

    /// Checks that no policy of the caller denies decrypting with any KMS key, because replication decrypts objects.
    fn check_every_kms_key(&self) -> Result<(), S3Error> {
        let mut context = self.context().clone();
        context.for_every_resource();
        let (resource, trail) = (key_resource("*"), self.request_context.trail());
        if evaluation::is_denied_to_caller(&self.caller, "kms:Decrypt", &resource, || &context, trail) {
            let problem = "Replication decrypts objects, and a policy denies you kms:Decrypt on a KMS key.";
            return Err(S3Error::with(Code::AccessDenied, problem));
        }
        Ok(())
    }
}
