//! Plans the replication rules between two sites, and the rights of the key that sends. Does no I/O.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use cairn_gateway_admin_types::call::RawBody;
use cairn_gateway_admin_types::replication::DestinationApproval;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::SiteTarget;
use cairn_gateway_protocol::xml::{parse_replication_xml, replication_to_xml};
use cairn_storage_api::meta::record::MAX_INLINE_POLICIES_LEN;
use cairn_storage_api::meta::replication::{
    DestinationSyntax, FilterSyntax, ReplicationConfig, ReplicationDestination, ReplicationRule, RuleSyntax,
};
use http::Method;
use serde_json::{Value, json};

use super::plan::{SiteSide, SiteSyncPlan, SiteSyncStep};
use super::site::SiteState;
use crate::declare::UnsignedRequest;

/// The inline policy that lets a user receive replicas. Each site has its own.
pub(super) const REPLICATION_POLICY_NAME: &str = "cairn-replication";

/// Enough to send and to verify. None of these deletes a version, weakens a retention or changes a bucket.
const REPLICATION_ACTIONS: &[&str] = &[
    "s3:AbortMultipartUpload",
    "s3:DeleteObject",
    "s3:DeleteObjectVersionTagging",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketVersioning",
    "s3:GetObject",
    "s3:GetObjectLegalHold",
    "s3:GetObjectRetention",
    "s3:GetObjectTagging",
    "s3:GetObjectVersion",
    "s3:GetObjectVersionTagging",
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:PutObject",
    "s3:PutObjectLegalHold",
    "s3:PutObjectRetention",
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
    "s3:ReplicateDelete",
    "s3:ReplicateObject",
];

/// The part that a bucket plays in its pair. It is stored in the id of its rule, so the text never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SiteRole {
    Primary,
    /// A standby that has served the clients since this time, by its own clock.
    FailedOver {
        since_ms: u64,
    },
    /// A standby after a failback. Before its first failover it has no rule.
    Standby,
}

impl SiteRole {
    fn rule_id(self, target: &str, cluster: &str) -> String {
        match self {
            Self::Primary => format!("cairn-primary:{target}:{cluster}"),
            Self::FailedOver { since_ms } => format!("cairn-failover-{since_ms}:{target}"),
            Self::Standby => format!("cairn-standby:{target}"),
        }
    }

    fn from_rule(rule: &ReplicationRule) -> Option<Self> {
        match rule.id.split_once(':')?.0 {
            "cairn-primary" => Some(Self::Primary),
            "cairn-standby" => Some(Self::Standby),
            other => Some(Self::FailedOver { since_ms: other.strip_prefix("cairn-failover-")?.parse().ok()? }),
        }
    }

    pub fn failed_over_at_ms(self) -> Option<u64> {
        if let Self::FailedOver { since_ms } = self { Some(since_ms) } else { None }
    }
}

impl SiteState {
    /// Returns `None` if the rules cannot be decoded.
    fn replication_configuration(&self, bucket: &str) -> Option<ReplicationConfig> {
        match self.buckets.get(bucket).and_then(|bucket| bucket.replication.as_ref()) {
            Some(text) => ReplicationConfig::decode(&hex::decode(text).ok()?),
            None => Some(ReplicationConfig::default()),
        }
    }

    /// Returns the bucket's rules for its namesake at `target`.
    pub fn rules_to_namesake_at_target(&self, bucket: &str, target: &str) -> Vec<ReplicationRule> {
        let all_rules = self.replication_configuration(bucket).unwrap_or_default().rules.into_iter();
        all_rules.filter(|rule| rule.destination.target == target && rule.destination.bucket == bucket).collect()
    }

    pub fn role(&self, bucket: &str, target: &str) -> Option<SiteRole> {
        self.rules_to_namesake_at_target(bucket, target).iter().find_map(SiteRole::from_rule)
    }

    /// Returns whether the bucket replicates to `target`. That is not so after a restore, or in a new cluster.
    pub fn replicates_to(&self, bucket: &str, target: &str) -> bool {
        self.rules_to_namesake_at_target(bucket, target).iter().any(|rule| rule.enabled)
    }

    /// Returns whether the bucket became a primary in another cluster, from whose backup this one was restored.
    pub fn is_primary_from_other_cluster(&self, bucket: &str, target: &str) -> bool {
        let own_rule_id = SiteRole::Primary.rule_id(target, &self.site.cluster);
        self.rules_to_namesake_at_target(bucket, target)
            .iter()
            .any(|rule| SiteRole::from_rule(rule) == Some(SiteRole::Primary) && rule.id != own_rule_id)
    }

    /// Returns the buckets that may use `target`, and that `except` does not name.
    pub fn eligible_buckets(&self, target: &str, except: &[String]) -> BTreeSet<String> {
        let is_allowed = |name: &str| self.site.targets.get(target).is_some_and(|target| target.allows_bucket(name));
        self.buckets
            .keys()
            .filter(|name| is_allowed(name) && !except.contains(&format!("buckets.{name}")))
            .cloned()
            .collect()
    }

    /// Returns a bucket for which this site has taken over from another, if there is one.
    pub fn failed_over_bucket(&self) -> Option<&String> {
        let is_failover =
            |rule: &ReplicationRule| SiteRole::from_rule(rule).and_then(SiteRole::failed_over_at_ms).is_some();
        self.buckets.keys().find(|bucket| {
            self.replication_configuration(bucket)
                .is_some_and(|configuration| configuration.rules.iter().any(is_failover))
        })
    }
}

/// One direction of replication.
pub(super) struct ReplicationLink<'a> {
    pub sender: &'a SiteState,
    /// The sender's side in the plan.
    pub side: SiteSide,
    /// The sender's name for the receiver.
    pub target: &'a str,
}

impl ReplicationLink<'_> {
    /// Plans the one rule that sends everything in `bucket`. Rules for other destinations stay. An
    /// `overwrite_reason` makes the change need `--overwrite`.
    pub fn plan_rule(&self, plan: &mut SiteSyncPlan, bucket: &str, role: SiteRole, overwrite_reason: Option<&str>) {
        let existing_objects = role == SiteRole::Primary;
        self.plan_put_rule(plan, bucket, role, existing_objects, overwrite_reason);
    }

    /// Plans the rule that queues a standby's writes for the primary. A repeated failover keeps its time.
    ///
    /// The standby's existing versions came from the primary, so they are offered only if that `has_lost_data`. A resync
    /// alone would leave out noncurrent delete markers.
    pub fn plan_takeover(&self, plan: &mut SiteSyncPlan, bucket: &str, has_lost_data: bool) {
        let since_ms = self
            .sender
            .role(bucket, self.target)
            .and_then(SiteRole::failed_over_at_ms)
            .unwrap_or(self.sender.site.now_ms);
        self.plan_put_rule(plan, bucket, SiteRole::FailedOver { since_ms }, has_lost_data, None);
    }

    fn plan_put_rule(
        &self,
        plan: &mut SiteSyncPlan,
        bucket: &str,
        role: SiteRole,
        existing_objects: bool,
        overwrite_reason: Option<&str>,
    ) {
        let item = format!("buckets.{bucket}");
        let target = self.target;
        let old = self.sender.rules_to_namesake_at_target(bucket, self.target);
        let covers_bucket =
            |rule: &ReplicationRule| rule.prefix.is_empty() && rule.tags.is_empty() && rule.delete_markers;
        let id = role.rule_id(target, &self.sender.site.cluster);
        let is_active =
            |rule: &ReplicationRule| rule.enabled && !rule.paused && (rule.existing_objects || !existing_objects);
        if matches!(&old[..], [rule] if rule.id == id && covers_bucket(rule) && is_active(rule)) {
            return;
        }
        let overwrite_reason =
            overwrite_reason.or((!old.iter().all(covers_bucket)).then_some("its present rules send only a part of it"));
        let mut description = match role {
            SiteRole::Primary => format!("replicate to {target}"),
            SiteRole::FailedOver { .. } if existing_objects => format!("send all versions to {target}"),
            SiteRole::FailedOver { .. } => format!("take over, and replicate to {target}"),
            SiteRole::Standby => format!("hand back to {target}"),
        };
        description.extend(overwrite_reason.map(|overwrite_reason| format!(", although {overwrite_reason}")));
        match self.build_rules_document(bucket, role, existing_objects, old.first()) {
            Ok(document) => {
                let call = UnsignedRequest::for_bucket(Method::PUT, bucket, "replication").with_body(document);
                plan.add_change(&item, description, overwrite_reason.is_some(), SiteSyncStep::Send(self.side, call));
            }
            Err(error) => plan.add_bucket_problem(bucket, &format!("it cannot replicate to {target}: {error}")),
        }
    }

    fn build_rules_document(
        &self,
        bucket: &str,
        role: SiteRole,
        existing_objects: bool,
        old: Option<&ReplicationRule>,
    ) -> Result<String> {
        let mut configuration =
            self.sender.replication_configuration(bucket).context("its rules need a newer `cairn` command")?;
        let destination = ReplicationDestination { target: self.target.to_owned(), bucket: bucket.to_owned() };
        configuration.rules.retain(|rule| rule.destination != destination);
        let max_priority = configuration.rules.iter().map(|rule| rule.priority).max().unwrap_or(0);
        configuration.rules.push(ReplicationRule {
            id: role.rule_id(self.target, &self.sender.site.cluster),
            priority: old.map_or(max_priority.saturating_add(1), |old| old.priority),
            enabled: true,
            prefix: String::new(),
            tags: Vec::new(),
            delete_markers: true,
            existing_objects,
            destination,
            storage_class: old.and_then(|old| old.storage_class.clone()),
            form: RuleSyntax {
                filter: FilterSyntax::Empty,
                destination: DestinationSyntax::Arn,
                existing_objects: true,
                ..RuleSyntax::default()
            },
            paused: false,
            extras: Vec::new(),
        });
        let document = replication_to_xml(&configuration).finish();
        let usable = self.sender.site.targets.iter().filter(|(_, target)| target.allows_bucket(bucket));
        let usable: Vec<_> = usable.map(|(name, _)| name.as_str()).collect();
        parse_replication_xml(document.as_bytes(), &usable).map_err(|error| anyhow!("{}", error.message()))?;
        Ok(document)
    }

    /// Plans root's approval for a pair of buckets whose owners have different ids, once the rule exists. The owners must
    /// be one user who was created at each site separately, or `--except` must name the bucket's owner.
    ///
    /// A pair with one owner gets no approval, so that it stops if someone else takes the name at `receiver`.
    pub fn plan_approval(&self, plan: &mut SiteSyncPlan, receiver: &SiteState, bucket: &str) {
        let item = format!("buckets.{bucket}");
        let destination = format!("{}/{bucket}", self.target);
        let (Some(local_bucket), Some(other)) = (self.sender.buckets.get(bucket), receiver.buckets.get(bucket)) else {
            return;
        };
        let owner = &local_bucket.copy.owner;
        let other_owner = &other.copy.owner;
        let users = self.sender.site.users.get(owner).zip(receiver.site.users.get(other_owner));
        if !local_bucket.unapproved.contains(&destination) || users.is_some_and(|(one, other)| one.id == other.id) {
            return;
        }
        // Unless it is excepted, the plan gives a user the same keys at both sites, or fails.
        let is_one_user = owner == other_owner && !plan.is_excepted("users", owner);
        if is_one_user || plan.is_excepted("buckets", &format!("{bucket}.owner")) {
            let approval = DestinationApproval { target: self.target.to_owned(), destination: bucket.to_owned() };
            let step = SiteSyncStep::Send(self.side, routes::approve_replication(bucket, &approval).into());
            plan.add_change(&item, format!("approve replication to {destination}"), false, step);
        } else {
            plan.warnings.push(format!("{item} is held, because {destination} has another owner; see `cairn status`"));
        }
    }

    /// Plans the policy that lets the sender's key write replicas into `buckets` at `receiver`.
    pub fn plan_replica_policy(&self, plan: &mut SiteSyncPlan, receiver: &SiteState, buckets: &BTreeSet<String>) {
        let target = self.target;
        let Some(SiteTarget { access_key, buckets: allowed, .. }) = self.sender.site.targets.get(target) else {
            return plan.problems.push(format!("the target {target} is not configured on every gateway"));
        };
        if receiver.site.root_keys.contains(access_key) {
            return plan.warnings.push(format!(
                "the replication key for {target} is a root key of that site, so the sending site could destroy its \
                 data; use the key of a new user"
            ));
        }
        let owner = receiver.site.key_owner(access_key).and_then(|name| receiver.site.users.get_key_value(name));
        let Some((name, user)) = owner else {
            return plan.problems.push(format!(
                "the replication key for {target} belongs to no user who exists at that site or would be copied to \
                 it; run `cairn user add replicator`, and put its key in --replication-key-file"
            ));
        };
        let item = format!("users.{name}");
        if user.rights.disabled || receiver.site.keys.get(access_key).is_some_and(|key| key.disabled) {
            plan.problems.push(format!("{item}: replication to {target} needs this user and its key; enable them"));
        }
        let old = user
            .rights
            .inline
            .get(REPLICATION_POLICY_NAME)
            .and_then(|text| serde_json::from_str::<Value>(text).ok())
            .unwrap_or_default();
        let granted: BTreeSet<String> =
            serde_json::from_value(old["Statement"]["Resource"].clone()).unwrap_or_default();
        let patterns: BTreeSet<_> = allowed.iter().flat_map(|pattern| bucket_arns(pattern)).collect();
        let exact_policy =
            replication_policy(&buckets.iter().flat_map(|bucket| bucket_arns(bucket)).chain(granted).collect());
        // An inline policy holds about 150 names. Beyond that, the patterns of --replication-allow stand in for them.
        let new = if old == replication_policy(&patterns) || exact_policy.to_string().len() > MAX_INLINE_POLICIES_LEN {
            replication_policy(&patterns)
        } else {
            exact_policy
        };
        let other_policy_lens =
            user.rights.inline.iter().filter(|(name, _)| *name != REPLICATION_POLICY_NAME).map(|(_, text)| text.len());
        if other_policy_lens.sum::<usize>() + new.to_string().len() > MAX_INLINE_POLICIES_LEN {
            plan.problems.push(format!(
                "{item}: its inline policies cannot name all buckets; use a prefix in --replication-allow"
            ));
        }
        if new != old {
            let side = if matches!(self.side, SiteSide::Source) { SiteSide::Destination } else { SiteSide::Source };
            let call = routes::put_inline("users", name, REPLICATION_POLICY_NAME, &RawBody(new.to_string().into()));
            plan.add_change(
                &item,
                format!("allow writing replicas at {target}"),
                false,
                SiteSyncStep::Send(side, call.into()),
            );
        }
    }
}

fn bucket_arns(bucket: &str) -> [String; 2] {
    [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")]
}

fn replication_policy(resources: &BTreeSet<String>) -> Value {
    json!({ "Version": "2012-10-17", "Statement": { "Effect": "Allow", "Action": REPLICATION_ACTIONS, "Resource": resources } })
}
