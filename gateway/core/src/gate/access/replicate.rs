//! Checks that whoever puts replication rules may read what they cover, and may choose their destinations.
//!
//! Future objects cannot be listed, so the policies are evaluated for all keys and tags that a rule could cover.

use cairn_gateway_policy::kms_key_arn;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::{TagSet, TaggedResource};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination, ReplicationRule};
use cairn_storage_base::types::ClusterLevel;

use super::BucketAccess;
use crate::bucket::Bucket;
use crate::gate::evaluation;

/// The actions that are checked, and whether each needs an Allow. For the others, the absence of a Deny is enough.
const READ_ACTIONS: [(&str, bool); 5] = [
    ("s3:GetObject", true),
    ("s3:GetObjectVersion", true),
    ("s3:GetObjectVersionForReplication", false),
    ("s3:GetObjectTagging", false),
    ("s3:GetObjectVersionTagging", false),
];

/// How the ids of the rules begin that `cairn replication standby`, `failover` and `failback` write.
const SITE_RULE_PREFIXES: [&str; 3] = ["cairn-primary:", "cairn-failover-", "cairn-standby:"];

fn is_site_rule(rule: &ReplicationRule) -> bool {
    SITE_RULE_PREFIXES.iter().any(|prefix| rule.id.starts_with(prefix))
}

impl BucketAccess {
    /// Returns the id by which other sites know this incarnation of the bucket.
    pub fn site_id(&self) -> SiteId {
        SiteId::for_bucket(&self.gateway.client(self.authorized_pass()).map(), self.loaded_bucket().entry.id)
    }

    /// Checks that the caller may read the objects and versions that the enabled rules cover, under the settings in
    /// `loaded_bucket`.
    ///
    /// # Errors
    /// `AccessDenied`, or `InvalidTag` for a rule's invalid tags.
    pub fn authorize_reads_covered_by_rules(
        &self,
        loaded_bucket: &Bucket,
        configuration: &ReplicationConfig,
    ) -> Result<(), S3Error> {
        let mut rules = configuration.rules.iter().filter(|rule| rule.enabled).peekable();
        if rules.peek().is_some() {
            self.check_may_decrypt_all_keys()?;
        }
        for rule in rules {
            let tags = TagSet::new(TaggedResource::Object, rule.tags.clone())?;
            for (action, needs_allow) in READ_ACTIONS {
                let verdict = evaluation::evaluate_on_prefix(
                    &self.caller,
                    action,
                    loaded_bucket,
                    &rule.prefix,
                    &tags,
                    self.condition_values(),
                );
                if verdict.may_be_denied || needs_allow && !verdict.is_allowed_on_all {
                    let id = &rule.id;
                    let problem =
                        format!("You need the permission {action} on all objects that the rule {id:?} covers.");
                    return Err(S3Error::with_message(Code::AccessDenied, problem));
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
    pub fn authorize_and_approve_destinations(
        &self,
        loaded_bucket: &Bucket,
        old: &ReplicationConfig,
        new: &ReplicationConfig,
    ) -> Result<ReplicationConfig, S3Error> {
        let name = &loaded_bucket.entry.name;
        let source = (loaded_bucket.entry.id, loaded_bucket.entry.owner);
        let is_root = self.caller.is_root() && self.caller.rights().narrowing.is_empty();
        let approves_added =
            is_root && !new.rules.iter().any(is_site_rule) && self.gateway.cluster_level() >= ClusterLevel::V5;
        let old_destinations = old.destinations();
        let mut approved = new.clone();
        for destination @ ReplicationDestination { target, bucket } in new.destinations() {
            let is_added = !old_destinations.contains(destination);
            if is_added && !is_root && !self.gateway.settings().replication.lists_bucket_by_name(target, name) {
                let problem = format!(
                    "Replication to {target}/{bucket} needs approval. Ask root to add the first rule for this \
                     destination, or the operator to add {target}={name} to --replication-allow, which lets this \
                     bucket's owner choose any destination on that target."
                );
                return Err(S3Error::with_message(Code::AccessDenied, problem));
            }
            if old.is_approved(source, destination) || is_added && approves_added {
                approved.approve(source, destination);
            }
        }
        // The site commands act as root on the role and the time in such an id.
        let is_stored = |rule: &ReplicationRule| {
            old.rules.iter().any(|stored_rule| stored_rule.id == rule.id && stored_rule.destination == rule.destination)
        };
        if let Some(ReplicationRule { id, .. }) =
            new.rules.iter().find(|rule| !is_root && is_site_rule(rule) && !is_stored(rule))
        {
            let problem = format!(
                "The rule ID {id:?} has a prefix that is reserved for `cairn replication standby`, `failover` and \
                 `failback`, so only root can set it. Use another ID."
            );
            return Err(S3Error::with_message(Code::AccessDenied, problem));
        }
        Ok(approved)
    }

    /// Checks that no policy of the caller denies decrypting with any KMS key, because replication decrypts objects.
    fn check_may_decrypt_all_keys(&self) -> Result<(), S3Error> {
        let mut context = self.condition_values().clone();
        context.extend_to_every_resource();
        let resource = kms_key_arn("*");
        let trail = self.request_context().trail();
        if evaluation::is_denied_by_caller_policies(&self.caller, "kms:Decrypt", &resource, || &context, trail) {
            let problem = "Replication decrypts objects, and a policy denies you kms:Decrypt on a KMS key.";
            return Err(S3Error::with_message(Code::AccessDenied, problem));
        }
        Ok(())
    }
}
