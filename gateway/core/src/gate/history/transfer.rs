//! Authorizes and copies the keys of a restore or a fork.
//!
//! A key needs the permissions that copying it with CopyObject, or deleting it with DeleteObject, would need. The
//! command names the versions and the settings that were authorized, and has no effect if they have changed.

use std::sync::{Arc, OnceLock};

use cairn_gateway_policy::{ConditionContext, kms_key_arn};
use cairn_gateway_protocol::acl::{Acl, CannedAcl};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_response};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::history::{CopyKey, HistoryPoint, KeyCopyOutcome, VersionDifference};
use cairn_storage_api::meta::record::{UsageAmount, VersionLabel, VersionRecord};
use cairn_storage_api::meta::{Rejection, TypedCommand as _, TypedRequest as _, commands};
use futures::future::try_join_all;

use crate::audit::AuditTrail;
use crate::bucket::Bucket;
use crate::encryption::stored::{SealingKeyKind, StoredEncryption};
use crate::gate::BucketAccess;
use crate::gate::evaluation::{self, ActionVerdict};
use crate::gate::quota::MAX_WIDEN_ATTEMPTS;
use crate::gate::responses::{any_with_later_tags, with_object_facts};

/// The most keys whose later tags are fetched at once.
const CONCURRENT_LOOKUPS: usize = 32;

/// A label whose contents have permissions of their own.
struct GuardedLabel {
    label: VersionLabel,
    read_action: &'static str,
    write_action: &'static str,
}

const GUARDED_LABELS: [GuardedLabel; 2] = [
    GuardedLabel { label: VersionLabel::Tags, read_action: "s3:GetObjectTagging", write_action: "s3:PutObjectTagging" },
    GuardedLabel {
        label: VersionLabel::Annotations,
        read_action: "s3:GetObjectAnnotation",
        write_action: "s3:PutObjectAnnotation",
    },
];

/// The authorized keys of one `HistoryCommand::Copy`. Source and target are the same bucket for a restore.
pub struct KeyTransfer<'a> {
    source: &'a BucketAccess,
    target: &'a BucketAccess,
    /// The settings under which every key is authorized.
    source_bucket: Arc<Bucket>,
    target_bucket: Arc<Bucket>,
    /// The condition values for reading and deleting, which are the same for all keys.
    context: OnceLock<ConditionContext<'static>>,
    keys: Vec<CopyKey>,
}

impl<'a> KeyTransfer<'a> {
    /// Starts a transfer under the last loaded settings of both buckets, which must be in one metadata group.
    pub fn new(source: &'a BucketAccess, target: &'a BucketAccess) -> Self {
        Self {
            source,
            target,
            source_bucket: source.loaded_bucket(),
            target_bucket: target.loaded_bucket(),
            context: OnceLock::new(),
            keys: Vec::new(),
        }
    }

    /// The keys that have been added, in order.
    pub fn keys(&self) -> &[CopyKey] {
        &self.keys
    }

    /// Authorizes changing each key of the target from `from` to `to`, its version at `point`, and adds the keys that are
    /// allowed. Returns each key's result; an `AccessDenied` names the missing permission.
    ///
    /// # Errors
    /// A policy tests tags, and the tags that the objects got after `point` cannot be fetched.
    pub async fn authorize_and_add_all(
        &mut self,
        entries: &[VersionDifference],
        point: &HistoryPoint,
    ) -> Result<Vec<Result<(), S3Error>>, S3Error> {
        if !evaluation::uses_existing_tags(self.source.caller(), &self.source_bucket) {
            return Ok(entries.iter().map(|entry| self.authorize_and_add(entry, &[])).collect());
        }
        let mut results = Vec::with_capacity(entries.len());
        for entries in entries.chunks(CONCURRENT_LOOKUPS) {
            let lookups: Vec<_> = entries.iter().map(|entry| self.fetch_later_tags(entry, point)).collect();
            let later_tags = try_join_all(lookups).await?;
            results.extend(
                entries.iter().zip(later_tags).map(|(entry, later_tags)| self.authorize_and_add(entry, &later_tags)),
            );
        }
        Ok(results)
    }

    async fn fetch_later_tags(&self, entry: &VersionDifference, point: &HistoryPoint) -> Result<Vec<TagSet>, S3Error> {
        let Some(record) = &entry.to else { return Ok(Vec::new()) };
        self.source.fetch_later_tags(&self.source_bucket, point, &entry.key, record).await
    }

    fn authorize_and_add(&mut self, difference: &VersionDifference, later_tags: &[TagSet]) -> Result<(), S3Error> {
        let VersionDifference { key, from, to } = difference;
        match to {
            Some(record) => {
                self.authorize_read(key, record, later_tags)?;
                self.authorize_write(key, record)?;
                from.as_ref().map_or(Ok(()), |current| self.check_tag_change_not_denied(key, current, record))?;
                self.check_kms_key_not_denied(record)?;
            }
            None => {
                let caller = self.target.caller();
                let action = "s3:DeleteObject";
                let verdict = evaluation::authorize_on_bucket(
                    caller,
                    action,
                    &self.target_bucket,
                    key,
                    || self.read_condition_values(),
                    None,
                );
                require_permission(action, verdict == ActionVerdict::Allowed)?;
            }
        }
        let version = |record: &Option<Box<VersionRecord>>| record.as_ref().map(|record| record.version);
        self.keys.push(CopyKey { key: key.clone(), source: version(to), replaces: version(from) });
        Ok(())
    }

    fn is_fork(&self) -> bool {
        self.source_bucket.entry.id != self.target_bucket.entry.id
    }

    fn read_condition_values(&self) -> &ConditionContext<'static> {
        self.context.get_or_init(|| {
            self.source
                .request_context()
                .for_source_read(RequestedVersion::Current)
                .condition_values(self.source.gateway().settings())
        })
    }

    fn authorize_read(&self, key: &str, record: &VersionRecord, later_tags: &[TagSet]) -> Result<(), S3Error> {
        let caller = self.source.caller();
        let bucket = &*self.source_bucket;
        let context = || self.read_condition_values();
        let label_actions = guarded_labels(record).map(|guarded| guarded.read_action);
        std::iter::once("s3:GetObject").chain(label_actions).try_for_each(|action| {
            let is_allowed = match evaluation::authorize_on_bucket(caller, action, bucket, key, context, None) {
                ActionVerdict::Allowed => true,
                ActionVerdict::Denied => false,
                ActionVerdict::DependsOnObject => with_object_facts(record, |facts| {
                    evaluation::is_allowed_on_object(caller, action, bucket, key, facts, context, None)
                })?,
            };
            let is_denied = any_with_later_tags(record, later_tags, |facts| {
                evaluation::is_explicitly_denied(caller, action, bucket, key, Some(facts), context)
            });
            require_permission(action, is_allowed && !is_denied)
        })?;
        let is_denied =
            with_object_facts(record, |facts| self.source.is_past_version_denied(bucket, key, record, facts))?
                || any_with_later_tags(record, later_tags, |facts| {
                    self.source.is_past_version_denied(bucket, key, record, facts)
                });
        require_permission("s3:GetObjectVersion", !is_denied)
    }

    /// Applies a Deny of tagging the current object, if the restore keeps its content and changes its tags.
    fn check_tag_change_not_denied(
        &self,
        key: &str,
        current: &VersionRecord,
        past: &VersionRecord,
    ) -> Result<(), S3Error> {
        let tags = past.attributes.label(VersionLabel::Tags);
        if current.etag != past.etag || current.attributes.label(VersionLabel::Tags) == tags {
            return Ok(());
        }
        let action = if tags.is_some() { "s3:PutObjectTagging" } else { "s3:DeleteObjectTagging" };
        let caller = self.target.caller();
        let context = self.write_condition_values(past)?;
        let is_denied = with_object_facts(current, |facts| {
            evaluation::is_explicitly_denied(caller, action, &self.target_bucket, key, Some(facts), || &context)
        })?;
        require_permission(action, !is_denied)
    }

    fn authorize_write(&self, key: &str, record: &VersionRecord) -> Result<(), S3Error> {
        let caller = self.target.caller();
        let bucket = &*self.target_bucket;
        let context = OnceLock::new();
        let failure = OnceLock::new();
        // Built only if a policy has a condition.
        let context = || {
            context.get_or_init(|| {
                self.write_condition_values(record).unwrap_or_else(|error| {
                    failure.get_or_init(|| error);
                    ConditionContext::new()
                })
            })
        };
        let sets_acl = !self.is_fork() && self.vet_acl_and_detect_other_grantees(record)?;
        let label_actions =
            guarded_labels(record).map(|guarded| guarded.write_action).chain(sets_acl.then_some("s3:PutObjectAcl"));
        let authorized = std::iter::once("s3:PutObject").chain(label_actions).try_for_each(|action| {
            require_permission(action, evaluation::is_allowed_on_new_object(caller, action, bucket, key, context))
        });
        failure.get().cloned().map_or(authorized, Err)
    }

    /// Returns the condition values of a PutObject that would create the copy.
    fn write_condition_values(&self, record: &VersionRecord) -> Result<ConditionContext<'static>, S3Error> {
        let mut attributes = record.attributes.clone();
        let mut owner = record.owner;
        if self.is_fork() {
            attributes.set_label(VersionLabel::Acl, None);
            owner = self.target_bucket.entry.owner;
        }
        let request_context =
            self.target.request_context().for_restored_version(&attributes, owner, &self.target_bucket)?;
        Ok(request_context.condition_values(self.target.gateway().settings()))
    }

    /// Checks a restored version's ACL against Block Public Access. Returns whether its owner or its ACL gives rights
    /// to someone other than the caller and the bucket's owner.
    fn vet_acl_and_detect_other_grantees(&self, record: &VersionRecord) -> Result<bool, S3Error> {
        if !self.target_bucket.ownership.enables_acls() {
            return Ok(false);
        }
        let label = record.attributes.label(VersionLabel::Acl);
        let bucket_owner = self.target_bucket.entry.owner;
        let acl = Acl::decode_or_owner_only_if_absent(label, record.owner);
        self.target_bucket.check_stored_acl_not_blocked(&acl).map_err(|_| {
            S3Error::with_message(
                Code::AccessDenied,
                "Access Denied: the version has a public ACL, which the bucket blocks.",
            )
        })?;
        let has_other_owner = ![bucket_owner, self.target.caller().owner].contains(&record.owner);
        Ok(has_other_owner
            || label.is_some() && acl != CannedAcl::BucketOwnerFullControl.to_acl(record.owner, bucket_owner))
    }

    fn check_kms_key_not_denied(&self, record: &VersionRecord) -> Result<(), S3Error> {
        let caller = self.source.caller();
        if caller.rights().is_empty() {
            return Ok(());
        }
        let Some(SealingKeyKind::Named { id, .. }) =
            StoredEncryption::from_attributes(&record.attributes)?.map(|stored| stored.by)
        else {
            return Ok(());
        };
        let resource = kms_key_arn(&id);
        let trail = AuditTrail::default();
        ["kms:Decrypt", "kms:GenerateDataKey"].into_iter().try_for_each(|action| {
            require_permission(
                action,
                !evaluation::is_denied_by_caller_policies(
                    caller,
                    action,
                    &resource,
                    || self.read_condition_values(),
                    &trail,
                ),
            )
        })
    }

    /// Copies the keys from the source at `point`, and returns the result for each of [`Self::keys`]. A key has
    /// `Rejection::SourceChanged` if its versions or either bucket's settings have changed since it was authorized;
    /// both buckets' settings are then current again. No key has `Rejection::ShareExceeded`.
    ///
    /// # Errors
    /// `NoSuchSnapshot`, `OutsideHistoryWindow`, an error of authorizing the request again, or an error if the metadata
    /// group is unavailable. Some keys may have been copied.
    pub async fn copy_keys(&self, point: &HistoryPoint) -> Result<Vec<Result<KeyCopyOutcome, Rejection>>, S3Error> {
        let mut results = self.send_copy_command(point, &self.keys).await?;
        for attempt in 0..MAX_WIDEN_ATTEMPTS {
            let growths: Vec<_> = results.iter().filter_map(missing_quota_share).collect();
            let Some(&first_growth) = growths.first() else { break };
            let total_growth = growths
                .iter()
                .fold(UsageAmount::default(), |sum, growth| sum.combine_with(*growth, u64::saturating_add));
            let widen = |growth| Box::pin(self.target.try_widen_quota_share(&self.target_bucket, growth, attempt == 0));
            if !widen(total_growth).await? && !widen(first_growth).await? {
                break;
            }
            let over_quota =
                self.keys.iter().zip(&mut results).filter(|(_, result)| missing_quota_share(result).is_some());
            let (keys, result_refs): (Vec<_>, Vec<_>) = over_quota.map(|(key, result)| (key.clone(), result)).unzip();
            for (result_ref, result) in result_refs.into_iter().zip(self.send_copy_command(point, &keys).await?) {
                *result_ref = result;
            }
        }
        for result in results.iter_mut().filter(|result| missing_quota_share(result).is_some()) {
            *result = Err(Rejection::QuotaExceeded);
        }
        Ok(results)
    }

    async fn send_copy_command(
        &self,
        point: &HistoryPoint,
        keys: &[CopyKey],
    ) -> Result<Vec<Result<KeyCopyOutcome, Rejection>>, S3Error> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let source = self.source_bucket.entry.id;
        let bucket = self.target_bucket.entry.id;
        let owner = self.target_bucket.new_object_owner_and_acl(self.target.caller().owner, &Default::default()).0;
        let command = || Ok(commands::Copy { source, at: point.clone(), bucket, owner, keys: keys.to_vec() }.encode());
        // If the group did not know the source, use a value that matches no epoch.
        let source_epoch = self.is_fork().then(|| (source, self.source_bucket.epoch.unwrap_or(u64::MAX)));
        let rejection = match commands::Copy::decode_applied(
            self.target.send_retrying_for_quota_or_space(&self.target_bucket, source_epoch, command).await?,
        )? {
            Ok(results) if results.len() == keys.len() => return Ok(results),
            Ok(results) => return Err(log_unexpected_response(&results.len())),
            Err(Rejection::SettingsChanged | Rejection::UnknownBucket) => {
                self.source.refresh_bucket().await?;
                self.target.refresh_bucket().await?;
                Rejection::SourceChanged
            }
            Err(Rejection::QuotaExceeded) => Rejection::QuotaExceeded,
            Err(Rejection::History(error)) => return Err(super::to_s3_error(error)),
            Err(rejection) => return Err(log_unexpected_rejection(rejection)),
        };
        Ok(vec![Err(rejection); keys.len()])
    }
}

fn guarded_labels(record: &VersionRecord) -> impl Iterator<Item = GuardedLabel> {
    GUARDED_LABELS.into_iter().filter(|guarded| record.attributes.label(guarded.label).is_some())
}

/// Returns the objects and bytes that a key needs, if the group's share of the owner's quota was too small for it.
fn missing_quota_share(result: &Result<KeyCopyOutcome, Rejection>) -> Option<UsageAmount> {
    match result {
        Err(Rejection::ShareExceeded(objects, bytes)) => Some(UsageAmount { objects: *objects, bytes: *bytes }),
        _ => None,
    }
}

fn require_permission(action: &str, is_allowed: bool) -> Result<(), S3Error> {
    match is_allowed {
        true => Ok(()),
        false => Err(S3Error::with_message(
            Code::AccessDenied,
            format!("Access Denied: {action} is not allowed for this key."),
        )),
    }
}
