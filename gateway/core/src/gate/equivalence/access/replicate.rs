//! Checks that whoever puts replication rules may read what they cover, and may choose their destinations.
//!
//! Future objects cannot be listed, so the policies are evaluated for all keys and tags that a rule could cover.

use cairn_gateway_policy::key_resource;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::{Configuration, Destination, Rule};
use cairn_storage_base::types::Level;

use super::Access;
use crate::bucket::Bucket;
use crate::gate::equivalence::evaluation;

/// The actions that are checked, and whether each needs an Allow. For the others, the absence of a Deny is enough.
const READS: [(&str, bool); 5] = [
    ("s3:GetObject", true),
    ("s3:GetObjectVersion", true),
    ("s3:GetObjectVersionForReplication", false),
    ("s3:GetObjectTagging", false),
    ("s3:GetObjectVersionTagging", false),
];

/// How the ids of the rules begin that `cairn replication standby`, `failover` and `failback` write.
const SITE_RULE_PREFIXES: [&str; 3] = ["cairn-primary:", "cairn-failover-", "cairn-standby:"];

fn is_site_rule(rule: &Rule) -> bool {
    SITE_RULE_PREFIXES.iter().any(|prefix| rule.id.starts_with(prefix))
}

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

    /// Checks that the caller may add the destinations that `new` has and `old` lacks. Returns `new` with the approvals
    /// of `old`, and with those that root gives by adding a destination.
    ///
    /// Root approves nothing by writing back a stored rule, as every editor of rules does. Nor does it through the site
    /// commands of any release, which pair buckets by name and write back rules that nobody has reviewed.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub fn admit_destinations(
        &self,
        found: &Bucket,
        old: &Configuration,
        new: &Configuration,
    ) -> Result<Configuration, S3Error> {
        let (name, source) = (&found.entry.name, (found.entry.id, found.entry.owner));
        let is_root = self.caller.is_root() && self.caller.rights().narrowing.is_empty();
        let approves_added = is_root && !new.rules.iter().any(is_site_rule) && self.gateway.level() >= Level::V5;
        let (known, mut admitted) = (old.destinations(), new.clone());
        for to @ Destination { target, bucket } in new.destinations() {
            let is_added = !known.contains(to);
            if is_added && !is_root && !self.gateway.settings().replication.names(target, name) {
                let problem = format!(
                    "Replication to {target}/{bucket} needs approval. Ask root to add the first rule for this \
                     destination, or the operator to add {target}={name} to --replication-allow."
                );
                return Err(S3Error::with(Code::AccessDenied, problem));
            }
            if old.is_approved(source, to) || is_added && approves_added {
                admitted.approve(source, to);
            }
        }
        // The site commands act as root on the role and the time in such an id.
        let is_stored =
            |rule: &Rule| old.rules.iter().any(|own| own.id == rule.id && own.destination == rule.destination);
        if let Some(Rule { id, .. }) = new.rules.iter().find(|rule| !is_root && is_site_rule(rule) && !is_stored(rule))
        {
            let problem = format!("The rule ID {id:?} states a site's role, which only root can set. Use another ID.");
            return Err(S3Error::with(Code::AccessDenied, problem));
        }
        Ok(admitted)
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
