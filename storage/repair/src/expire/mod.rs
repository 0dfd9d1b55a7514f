//! Applies bucket lifecycle rules once a day, and whenever they change. Runs on the leader of the bucket's Raft group.
//! Days follow that group's clock, and each deletion applies only if the bucket settings that it was based on are
//! unchanged.
//!
//! Lifecycle processing deletes only what its rules select at the moment of deletion.

mod pace;
#[cfg(test)]
mod scan_test;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::command::{DeleteTarget, MAX_PROPOSED_DELETES, WriteCondition};
use cairn_storage_api::meta::lifecycle::{
    self, DueExpiration, LifecycleBookmark, LifecycleClock, LifecycleEvaluator, LifecycleRule,
};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{
    BucketSetting, EventAuthor, EventOrigin, VersionLabel, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{Command, Rejection, TypedCommand, commands, queries};
use cairn_storage_base::types::{BucketId, GroupId, UserId, VersionId};
use futures::future::try_join_all;

use self::pace::ScanPacer;
use crate::{MaintenanceNode, RepairOptions};

/// Versions or uploads per query.
const PAGE_LEN: u32 = 500;
/// Maximum number of concurrent storage class transitions or tag lookups.
const CONCURRENT_REQUESTS: usize = 32;

pub async fn run_lifecycle(node: Arc<dyn MaintenanceNode>, options: RepairOptions) {
    // For each bucket, the day of its last scan and the `settings_fingerprint` of its settings then.
    let mut last_scans: HashMap<BucketId, (u64, u64)> = HashMap::new();
    let interval = (options.lifecycle_day / 24).clamp(Duration::from_millis(250), Duration::from_secs(600));
    // Run sooner after a restart, which may have interrupted a scan.
    let min_delay = interval.min(Duration::from_secs(1));
    let mut delay = min_delay;
    loop {
        tokio::time::sleep(delay).await;
        delay = interval.min(delay * 3 / 2);
        for group in node.client().map().metadata_groups() {
            if !node.leads(group) {
                continue;
            }
            match apply_group_lifecycles(&*node, group, options.lifecycle_day, &mut last_scans).await {
                Ok(true) => delay = min_delay,
                Ok(false) => {}
                Err(error) => tracing::debug!(%group, %error, "failed to apply a group's lifecycle rules; will retry"),
            }
        }
    }
}

/// Hashes the bucket settings that a lifecycle scan depends on, to detect changes. The settings' epoch (version number)
/// is unsuitable for that, because every event listener changes it.
fn settings_fingerprint(settings: [Option<&Bytes>; 2]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for setting in settings {
        hasher.update(blake3::hash(setting.map_or(&[], |value| &value[..])).as_bytes());
    }
    let mut hash = [0; 8];
    hasher.finalize_xof().fill(&mut hash);
    u64::from_le_bytes(hash)
}

/// Applies the lifecycle rules of a Raft group's buckets. Returns whether a change of bucket settings interrupted a
/// scan.
async fn apply_group_lifecycles(
    node: &dyn MaintenanceNode,
    group: GroupId,
    day: Duration,
    last_scans: &mut HashMap<BucketId, (u64, u64)>,
) -> Result<bool, ServiceError> {
    let client = node.client();
    let buckets = client.read(group, queries::BucketsWith { setting: BucketSetting::Lifecycle }).await?;
    if buckets.is_empty() {
        return Ok(false);
    }
    // A group's time is that of its last command.
    drop(client.submit(group, Command::Nothing).await?);
    let (time_ms, _) = client.read(group, queries::Clock {}).await?;
    let day_ms = u64::try_from(day.as_millis()).unwrap_or(u64::MAX).max(1);
    let calendar = LifecycleClock { now_ms: time_ms, day_ms };
    let mut is_interrupted = false;
    for bucket in buckets {
        let settings = client.read(group, queries::BucketSettings { bucket }).await?;
        let Some(settings_epoch) = settings.epoch else { continue };
        let setting_value = |kind| settings.get(kind);
        let today = (
            time_ms / day_ms,
            settings_fingerprint([BucketSetting::Lifecycle, BucketSetting::Versioning].map(setting_value)),
        );
        if last_scans.get(&bucket) == Some(&today) {
            continue;
        }
        let Some(rules) =
            setting_value(BucketSetting::Lifecycle).and_then(|value| lifecycle::decode_lifecycle_rules(value))
        else {
            tracing::error!(%bucket, "failed to decode a bucket's lifecycle configuration; its rules are not applied");
            continue;
        };
        let versioning = setting_value(BucketSetting::Versioning)
            .and_then(|value| Versioning::from_setting(value))
            .unwrap_or_default();
        let Some((record, _)) = client.read(group, queries::Bucket { bucket }).await? else { continue };
        let reports_author = [BucketSetting::Notification, BucketSetting::Listened, BucketSetting::Replication]
            .map(setting_value)
            != [None; 3];
        let scan = LifecycleScan {
            node,
            group,
            bucket,
            owner: record.owner,
            settings_epoch,
            reports_author,
            rules: &rules,
            calendar,
        };
        let scan_bucket = async {
            Ok::<_, ServiceError>(
                scan.apply_rules_to_versions(versioning, today).await? && scan.abort_expired_uploads().await?,
            )
        };
        match scan_bucket.await {
            Ok(true) => drop(last_scans.insert(bucket, today)),
            Ok(false) => {
                let current = client.read(group, queries::Bucket { bucket }).await;
                is_interrupted |= matches!(current, Ok(Some((_, current))) if current != settings_epoch);
            }
            Err(error) => tracing::debug!(%bucket, %error, "failed to apply a bucket's lifecycle rules; will retry"),
        }
    }
    Ok(is_interrupted)
}

/// An object version that expires only if its tags match.
struct TaggedExpiration {
    target: DeleteTarget,
    selector: VersionSelector,
    listed_version: VersionId,
    /// The rules' tag sets. The version must have all tags of one set.
    tag_sets: Vec<Vec<lifecycle::TagPair>>,
}

/// An object version from a listing.
struct LifecycleCandidate {
    key: String,
    record: Box<VersionRecord>,
    is_latest: bool,
}

/// One lifecycle scan of a bucket.
struct LifecycleScan<'a> {
    node: &'a dyn MaintenanceNode,
    group: GroupId,
    bucket: BucketId,
    /// The owner of new delete markers.
    owner: UserId,
    settings_epoch: u64,
    /// Whether commands say that a lifecycle sent them. Events report that, and in a replicated bucket the state machine
    /// then spares versions that are not sent yet, and does not replicate the new delete markers.
    reports_author: bool,
    rules: &'a [LifecycleRule],
    calendar: LifecycleClock,
}

impl LifecycleScan<'_> {
    /// Expires and transitions the bucket's object versions, resuming the last scan if it had the same rules. Returns
    /// `false` if the bucket settings changed meanwhile.
    async fn apply_rules_to_versions(&self, versioning: Versioning, today: (u64, u64)) -> Result<bool, ServiceError> {
        let bookmark = match self.node.client().read(self.group, queries::Bookmark { bucket: self.bucket }).await? {
            Some(bookmark) if bookmark.of.1 == today.1 => bookmark,
            _ => return self.apply_rules_to_range(versioning, today, ListFrom::Start, None).await,
        };
        // A finished scan leaves its bookmark too, so a bookmark does not show that a scan was interrupted.
        tracing::info!(bucket = %self.bucket, "starting a lifecycle scan from the last saved position");
        // On a new day the keys before the bookmark are due again. They come second, or scans that are interrupted
        // daily would never reach the last keys. Until then bookmarks keep the old day, which marks those keys as
        // pending.
        Ok(self.apply_rules_to_range(versioning, bookmark.of, ListFrom::AfterKey(bookmark.after.clone()), None).await?
            && (bookmark.of == today
                || self.apply_rules_to_range(versioning, today, ListFrom::Start, Some(&bookmark.after)).await?))
    }

    /// Scans the versions under the rules' prefixes from `from` to the last key, or to the page that finishes the key
    /// `until`. Saves its progress in bookmarks labelled with `scan_id`, the scan's day and settings fingerprint. Returns `false` if the bucket
    /// settings changed meanwhile.
    async fn apply_rules_to_range(
        &self,
        versioning: Versioning,
        scan_id: (u64, u64),
        from: ListFrom,
        until: Option<&str>,
    ) -> Result<bool, ServiceError> {
        let mut pacer = ScanPacer::new(self.group);
        let prefixes = lifecycle::disjoint_rule_prefixes(self.rules, LifecycleRule::acts_on_versions);
        for prefix in prefixes.into_iter().take_while(|prefix| until.is_none_or(|until| *prefix <= until)) {
            if !self.apply_rules_to_prefix(versioning, scan_id, prefix, from.clone(), until, &mut pacer).await? {
                return Ok(false);
            }
            pacer.pause_if_due(self.node.client()).await;
        }
        Ok(true)
    }

    /// Does the work of [`Self::apply_rules_to_range`] for the keys that have `prefix`.
    async fn apply_rules_to_prefix(
        &self,
        versioning: Versioning,
        scan_id: (u64, u64),
        prefix: &str,
        mut from: ListFrom,
        until: Option<&str>,
        pacer: &mut ScanPacer,
    ) -> Result<bool, ServiceError> {
        let mut evaluator = LifecycleEvaluator::new(self.rules, versioning, self.calendar);
        let mut after = None;
        // Hold one version back: only the next one shows whether it is the last of its key.
        let mut held_back: Option<LifecycleCandidate> = None;
        loop {
            let bucket = self.bucket;
            let prefix = prefix.to_owned();
            let delimiter = None;
            let query = queries::Versions { bucket, prefix, delimiter, from, after, limit: PAGE_LEN };
            let ListingPage { entries, more } = self.node.client().read(self.group, query).await?;
            let mut expired = Vec::new();
            let mut tagged = Vec::new();
            let mut transitions = Vec::new();
            let mut decide = |LifecycleCandidate { key, record, is_latest }: LifecycleCandidate, is_last| {
                let classes = evaluator.due_transitions(&key, &record, is_latest);
                if !classes.is_empty() {
                    transitions.push(self.transition_version(key.clone(), record.clone(), classes));
                }
                let expiration = evaluator.advance_and_find_due_expiration(&key, &record, is_latest, is_last);
                let Some(DueExpiration { which, tags }) = expiration else { return };
                let target = build_delete_target(key, &record, which);
                match tags.is_empty() {
                    true => expired.push((target, which)),
                    false => tagged.push(TaggedExpiration {
                        target,
                        selector: which,
                        listed_version: record.version,
                        tag_sets: tags,
                    }),
                }
            };
            let mut last_complete_key = None;
            for entry in entries {
                let VersionEntry::Version { key, record, is_latest } = entry else { continue };
                if let Some(previous) = held_back.replace(LifecycleCandidate { key, record, is_latest }) {
                    let is_last = held_back.as_ref().is_some_and(|next| next.key != previous.key);
                    if is_last {
                        last_complete_key = Some(previous.key.clone());
                    }
                    decide(previous, is_last);
                }
            }
            let next = held_back.as_ref().filter(|_| more).map(|held| (held.key.clone(), held.record.version));
            if next.is_none()
                && let Some(last) = held_back.take()
            {
                decide(last, true);
            }
            if !self.delete_versions(expired).await? || !self.expire_if_tags_match(tagged).await? {
                return Ok(false);
            }
            while !transitions.is_empty() {
                if try_join_all(transitions.split_off(transitions.len().saturating_sub(CONCURRENT_REQUESTS)))
                    .await?
                    .contains(&false)
                {
                    return Ok(false);
                }
            }
            let Some((key, version)) = next else { return Ok(true) };
            if let Some(after) = last_complete_key
                && pacer.claim_due_bookmark()
                && self
                    .submit_if_settings_unchanged(Command::SetBookmark {
                        bucket,
                        bookmark: LifecycleBookmark { of: scan_id, after },
                    })
                    .await?
                    .is_err()
            {
                return Ok(false);
            }
            if until.is_some_and(|until| *key > *until) {
                return Ok(true);
            }
            (from, after) = (ListFrom::AfterKey(key), Some(VersionSelector::Id(version)));
            pacer.pause_if_due(self.node.client()).await;
        }
    }

    async fn delete_versions(&self, targets: Vec<(DeleteTarget, VersionSelector)>) -> Result<bool, ServiceError> {
        let bucket = self.bucket;
        let owner = self.owner;
        for batch in targets.chunks(MAX_PROPOSED_DELETES) {
            if !self
                .submit_deletions(commands::DeleteVersions { bucket, owner, targets: batch.to_vec(), bypass: false })
                .await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Expires versions that match a rule's tags. Listings omit tags, so each version is fetched, and its deletion is
    /// conditional on the tags being unchanged.
    async fn expire_if_tags_match(&self, candidates: Vec<TaggedExpiration>) -> Result<bool, ServiceError> {
        let bucket = self.bucket;
        let owner = self.owner;
        let mut targets = Vec::new();
        for batch in candidates.chunks(CONCURRENT_REQUESTS) {
            let mut lookups = Vec::new();
            for TaggedExpiration { target, listed_version, .. } in batch {
                let key = target.key.clone();
                let which = VersionSelector::Id(*listed_version);
                let query = queries::Object { bucket, key, which, wanted: ByteSelection::Nothing, limit: 0 };
                lookups.push(self.node.client().read(self.group, query));
            }
            for (lookup, TaggedExpiration { target, selector, tag_sets, .. }) in
                try_join_all(lookups).await?.into_iter().zip(batch)
            {
                let Some(object) = lookup.object else { continue };
                let label = object.record.attributes.label(VersionLabel::Tags);
                if tag_sets.iter().any(|tags| lifecycle::has_all_tags(label, tags)) {
                    targets.push((target.clone(), *selector, label.cloned()));
                }
            }
        }
        for batch in targets.chunks(MAX_PROPOSED_DELETES) {
            if !self.submit_deletions(commands::ExpireVersions { bucket, owner, targets: batch.to_vec() }).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves a listed version to the first storage class in `classes` whose required tags the version has. Returns
    /// `false` if the bucket settings changed meanwhile.
    async fn transition_version(
        &self,
        key: String,
        listed: Box<VersionRecord>,
        classes: Vec<(&str, &[lifecycle::TagPair])>,
    ) -> Result<bool, ServiceError> {
        let bucket = self.bucket;
        let version = listed.version;
        let label = VersionLabel::StorageClass;
        let query = queries::Object {
            bucket,
            key: key.clone(),
            which: VersionSelector::Id(version),
            wanted: ByteSelection::Nothing,
            limit: 0,
        };
        let Some(object) = self.node.client().read(self.group, query).await?.object else { return Ok(true) };
        let tags = object.record.attributes.label(VersionLabel::Tags);
        let Some((class, _)) = classes.iter().find(|(_, required_tags)| lifecycle::has_all_tags(tags, required_tags))
        else {
            return Ok(true);
        };
        let expected = listed.attributes.label(label).cloned();
        let value = Some(class.as_bytes().to_vec().into());
        match self
            .submit_if_settings_unchanged(Command::SetLabel { bucket, key, version, label, expected, value })
            .await
        {
            Ok(Err(Rejection::SettingsChanged)) => Ok(false),
            // Continue on full disks: expirations free space.
            Ok(_) | Err(ServiceError::Full) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Sends a command that deletes versions. Returns `false` if it was rejected.
    async fn submit_deletions(
        &self,
        command: impl TypedCommand<Response = commands::DeleteResults>,
    ) -> Result<bool, ServiceError> {
        let Ok(deletions) = self.submit_if_settings_unchanged(command).await? else { return Ok(false) };
        let count = deletions.iter().filter(|deletion| deletion.is_ok()).count();
        metrics::counter!("cairn_lifecycle_expired_total").increment(count as u64);
        tracing::debug!(bucket = %self.bucket, count, "lifecycle rules expired versions");
        Ok(true)
    }

    /// Sends a command that applies only if the bucket settings are unchanged.
    async fn submit_if_settings_unchanged<C: TypedCommand>(
        &self,
        command: C,
    ) -> Result<Result<C::Response, Rejection>, ServiceError> {
        let settings_epochs = vec![(self.bucket, self.settings_epoch)];
        // The principal that S3 reports for its own actions.
        let s3_principal = || "s3.amazonaws.com".to_owned();
        let author = || EventAuthor {
            way: EventOrigin::Lifecycle,
            user: s3_principal(),
            address: s3_principal(),
            request: String::new(),
        };
        let author = self.reports_author.then(|| Box::new(author()));
        self.node.client().submit_authorized(author, settings_epochs, self.group, command).await
    }

    /// Aborts expired multipart uploads. Returns `false` if the bucket settings changed meanwhile.
    async fn abort_expired_uploads(&self) -> Result<bool, ServiceError> {
        let mut pacer = ScanPacer::new(self.group);
        for prefix in
            lifecycle::disjoint_rule_prefixes(self.rules, |rule| rule.enabled && rule.abort_after_days.is_some())
        {
            if !self.abort_expired_uploads_under(prefix, &mut pacer).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn abort_expired_uploads_under(&self, prefix: &str, pacer: &mut ScanPacer) -> Result<bool, ServiceError> {
        let mut from = ListFrom::Start;
        let mut after_upload = None;
        loop {
            let bucket = self.bucket;
            let prefix = prefix.to_owned();
            let delimiter = None;
            let query = queries::Uploads { bucket, prefix, delimiter, from, after_upload, limit: PAGE_LEN };
            let ListingPage { entries, more } = self.node.client().read(self.group, query).await?;
            let mut last = None;
            for entry in entries {
                let UploadEntry::Upload(upload) = entry else { continue };
                last = Some((upload.key.clone(), upload.id));
                if self.rules.iter().any(|rule| rule.is_abort_due(&upload.key, upload.initiated_ms, self.calendar)) {
                    let command = Command::AbortUpload { bucket, key: upload.key, upload: upload.id };
                    // Ignore other rejections: an upload that was completed or aborted meanwhile is gone too.
                    if matches!(self.submit_if_settings_unchanged(command).await?, Err(Rejection::SettingsChanged)) {
                        return Ok(false);
                    }
                }
            }
            let Some((key, upload)) = last.filter(|_| more) else { return Ok(true) };
            (from, after_upload) = (ListFrom::AfterKey(key), Some(upload));
            pacer.pause_if_due(self.node.client()).await;
        }
    }
}

/// Builds the deletion target for a version. The current version is deleted only if it is still the version that was
/// listed.
fn build_delete_target(key: String, record: &VersionRecord, which: VersionSelector) -> DeleteTarget {
    match which {
        VersionSelector::Current => DeleteTarget {
            key,
            condition: WriteCondition::ETag(record.etag),
            modified_ms: Some(record.modified_ms),
            size: Some(record.size),
        },
        VersionSelector::Null | VersionSelector::Id(_) | VersionSelector::Noncurrent(_) => {
            DeleteTarget { key, condition: WriteCondition::Always, modified_ms: None, size: None }
        }
    }
}
