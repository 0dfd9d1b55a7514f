//! Ends what the lifecycles of buckets say is to end: once a day, and when the rules have changed. For the node that leads
//! the group. The days are those of the group's time; each deletion is judged by the settings that it was decided by.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;

use super::{RepairOptions, World};
use crate::client::ServiceError;
use crate::meta::command::{DeleteTarget, WriteCondition};
use crate::meta::lifecycle::{self, Bookmark, Calendar, Ending, Rule, Walk};
use crate::meta::query::{ListFrom, UploadEntry, VersionEntry, Wanted};
use crate::meta::record::{Author, Label, Setting, VersionRecord, Versioning, Way, Which};
use crate::meta::{Answer, Command, Outcome, Query, Rejection};
use crate::types::{BucketId, GroupId, UserId, VersionId};

/// Versions or uploads in one answer, and deletions in one command.
const PAGE: u32 = 500;
/// How many transitions are under way at once.
const MOVED_AT_ONCE: usize = 32;
/// The rest between two pages.
const PAUSE: Duration = Duration::from_millis(20);

pub async fn run(world: Arc<dyn World>, options: RepairOptions) {
    // Of each bucket the last day on which it was walked over, and the `fingerprint` then.
    let mut done: HashMap<BucketId, (u64, u64)> = HashMap::new();
    let every = (options.lifecycle_day / 24).clamp(Duration::from_millis(250), Duration::from_secs(600));
    // Sooner after a start, which may have broken a walk off.
    let soon = every.min(Duration::from_secs(1));
    let mut rest = soon;
    loop {
        tokio::time::sleep(rest).await;
        rest = every.min(rest * 3 / 2);
        for group in world.client().map().metadata_groups() {
            if !world.leads(group) {
                continue;
            }
            match expire(&*world, group, options.lifecycle_day, &mut done).await {
                Ok(true) => rest = soon,
                Ok(false) => {}
                Err(error) => tracing::debug!(%group, %error, "the lifecycles of a group wait"),
            }
        }
    }
}

/// A hash of the settings that a walk decides by. Their epoch would not do: any listener moves it.
fn fingerprint(settings: [Option<&Bytes>; 2]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for setting in settings {
        hasher.update(blake3::hash(setting.map_or(&[], |value| &value[..])).as_bytes());
    }
    let mut hash = [0; 8];
    hasher.finalize_xof().fill(&mut hash);
    u64::from_le_bytes(hash)
}

/// Answers whether a change of settings has interrupted a walk.
async fn expire(
    world: &dyn World,
    group: GroupId,
    day: Duration,
    done: &mut HashMap<BucketId, (u64, u64)>,
) -> Result<bool, ServiceError> {
    let client = world.client();
    let Answer::Buckets(buckets) = client.query(group, Query::BucketsWith { setting: Setting::Lifecycle }).await?
    else {
        return Ok(false);
    };
    if buckets.is_empty() {
        return Ok(false);
    }
    // A group's time is that of its last command.
    drop(client.command(group, Command::Nothing).await?);
    let Answer::Clock { time_ms, .. } = client.query(group, Query::Clock).await? else { return Ok(false) };
    let day_ms = u64::try_from(day.as_millis()).unwrap_or(u64::MAX).max(1);
    let calendar = Calendar { now_ms: time_ms, day_ms };
    let mut is_interrupted = false;
    for bucket in buckets {
        let Answer::BucketSettings { settings: Some(epoch), values } =
            client.query(group, Query::BucketSettings { bucket }).await?
        else {
            continue;
        };
        let of = |wanted| values.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value);
        let today = (time_ms / day_ms, fingerprint([Setting::Lifecycle, Setting::Versioning].map(of)));
        if done.get(&bucket) == Some(&today) {
            continue;
        }
        let Some(rules) = of(Setting::Lifecycle).and_then(|value| lifecycle::decode(value)) else {
            tracing::error!(%bucket, "a bucket's lifecycle cannot be read: nothing ends by it");
            continue;
        };
        let versioning = of(Setting::Versioning).and_then(|value| Versioning::named(value)).unwrap_or_default();
        let Answer::Bucket(Some((record, _))) = client.query(group, Query::Bucket { bucket }).await? else { continue };
        let tells = of(Setting::Notification).or(of(Setting::Listened)).is_some();
        let pass = Pass { world, group, bucket, owner: record.owner, epoch, tells, rules: &rules, calendar };
        let walk = async { Ok::<_, ServiceError>(pass.versions(versioning, today).await? && pass.uploads().await?) };
        match walk.await {
            Ok(true) => drop(done.insert(bucket, today)),
            Ok(false) => {
                let now = client.query(group, Query::Bucket { bucket }).await;
                is_interrupted |= matches!(now, Ok(Answer::Bucket(Some((_, now)))) if now != epoch);
            }
            Err(error) => tracing::debug!(%bucket, %error, "the lifecycle of a bucket waits"),
        }
    }
    Ok(is_interrupted)
}

/// What is to be deleted if it has all of one of these tags, and as which version it was seen.
type Candidate = ((DeleteTarget, Which), VersionId, Vec<Vec<lifecycle::Tag>>);

/// One walk over a bucket.
struct Pass<'a> {
    world: &'a dyn World,
    group: GroupId,
    bucket: BucketId,
    /// Whose the delete markers are.
    owner: UserId,
    epoch: u64,
    /// The bucket has rules for events, or listeners.
    tells: bool,
    rules: &'a [Rule],
    calendar: Calendar,
}

impl Pass<'_> {
    /// Ends versions, from where the last walk by these rules was left. False where the settings have changed meanwhile.
    async fn versions(&self, versioning: Versioning, today: (u64, u64)) -> Result<bool, ServiceError> {
        let left = match self.world.client().query(self.group, Query::Bookmark { bucket: self.bucket }).await? {
            Answer::Bookmark(Some(left)) if left.of.1 == today.1 => left,
            _ => return self.stretch(versioning, today, ListFrom::Start, None).await,
        };
        tracing::info!(bucket = %self.bucket, "a lifecycle goes on where it was left");
        // On a new day the keys before the bookmark are due again. They come second, or walks that are broken off daily would
        // never reach the last keys. Until then bookmarks keep the old day, which says that these keys are still owed.
        Ok(self.stretch(versioning, left.of, ListFrom::AfterKey(left.after.clone()), None).await?
            && (left.of == today || self.stretch(versioning, today, ListFrom::Start, Some(&left.after)).await?))
    }

    /// The same up to the last key, or to the page that finishes the key `until`. Its bookmarks carry `of`.
    async fn stretch(
        &self,
        versioning: Versioning,
        of: (u64, u64),
        mut from: ListFrom,
        until: Option<&str>,
    ) -> Result<bool, ServiceError> {
        let Some(prefix) = lifecycle::common_prefix(self.rules) else { return Ok(true) };
        let mut walk = Walk::new(self.rules, versioning, self.calendar);
        let mut after = None;
        // It is known of a version only with the next one whether it is the last of its key.
        let mut held: Option<(String, Box<VersionRecord>, bool)> = None;
        loop {
            let (bucket, prefix, delimiter) = (self.bucket, prefix.to_owned(), None);
            let query = Query::Versions { bucket, prefix, delimiter, from, after, limit: PAGE };
            let Answer::Versions { entries, more, .. } = self.world.client().query(self.group, query).await? else {
                return Ok(true);
            };
            let (mut ended, mut tagged, mut moved) = (Vec::new(), Vec::new(), Vec::new());
            let mut decide = |(key, record, is_latest): (String, Box<VersionRecord>, bool), is_last| {
                let classes = walk.transitions(&key, &record, is_latest);
                if !classes.is_empty() {
                    moved.push(self.transition(key.clone(), record.clone(), classes));
                }
                let ending = walk.step(&key, &record, is_latest, is_last);
                let Some(Ending { which, tags }) = ending else { return };
                let target = (target(key, &record, which), which);
                match tags.is_empty() {
                    true => ended.push(target),
                    false => tagged.push((target, record.version, tags)),
                }
            };
            let mut finished = None;
            for entry in entries {
                let VersionEntry::Version { key, record, is_latest } = entry else { continue };
                if let Some(before) = held.replace((key, record, is_latest)) {
                    let is_last = held.as_ref().is_some_and(|(key, ..)| *key != before.0);
                    if is_last {
                        finished = Some(before.0.clone());
                    }
                    decide(before, is_last);
                }
            }
            let next = held.as_ref().filter(|_| more).map(|(key, record, _)| (key.clone(), record.version));
            if next.is_none()
                && let Some(last) = held.take()
            {
                decide(last, true);
            }
            if !self.delete(ended).await? || !self.delete_tagged(tagged).await? {
                return Ok(false);
            }
            while !moved.is_empty() {
                if try_join_all(moved.split_off(moved.len().saturating_sub(MOVED_AT_ONCE))).await?.contains(&false) {
                    return Ok(false);
                }
            }
            let Some((key, version)) = next else { return Ok(true) };
            if let Some(after) = finished
                && !self.send(Command::SetBookmark { bucket, bookmark: Bookmark { of, after } }).await?
            {
                return Ok(false);
            }
            if until.is_some_and(|until| *key > *until) {
                return Ok(true);
            }
            (from, after) = (ListFrom::AfterKey(key), Some(Which::Id(version)));
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn delete(&self, targets: Vec<(DeleteTarget, Which)>) -> Result<bool, ServiceError> {
        if targets.is_empty() {
            return Ok(true);
        }
        let (bucket, owner) = (self.bucket, self.owner);
        self.send(Command::DeleteVersions { bucket, owner, targets, bypass: false }).await
    }

    /// Ends versions that have the tags of a rule. A list does not say which they have: each is looked at, and must have them
    /// still when it is deleted.
    async fn delete_tagged(&self, candidates: Vec<Candidate>) -> Result<bool, ServiceError> {
        let (bucket, owner) = (self.bucket, self.owner);
        let mut targets = Vec::new();
        for ((target, which), version, tags) in candidates {
            let (key, version) = (target.key.clone(), Which::Id(version));
            let query = Query::Object { bucket, key, which: version, wanted: Wanted::Nothing, limit: 0 };
            let answer = self.world.client().query(self.group, query).await?;
            let Answer::Object { object: Some(object), .. } = answer else { continue };
            let label = object.record.attributes.label(Label::Tags);
            if tags.iter().any(|tags| lifecycle::has_tags(label, tags)) {
                targets.push((target, which, label.cloned()));
            }
        }
        if targets.is_empty() {
            return Ok(true);
        }
        self.send(Command::ExpireVersions { bucket, owner, targets }).await
    }

    /// Gives a version, as a list has shown it, the first of these classes for which it has the tags. False where the
    /// settings have changed meanwhile.
    async fn transition(
        &self,
        key: String,
        listed: Box<VersionRecord>,
        classes: Vec<(&str, &[lifecycle::Tag])>,
    ) -> Result<bool, ServiceError> {
        let (bucket, version, label) = (self.bucket, listed.version, Label::StorageClass);
        let query =
            Query::Object { bucket, key: key.clone(), which: Which::Id(version), wanted: Wanted::Nothing, limit: 0 };
        let answer = self.world.client().query(self.group, query).await?;
        let Answer::Object { object: Some(object), .. } = answer else { return Ok(true) };
        let tags = object.record.attributes.label(Label::Tags);
        let Some((class, _)) = classes.iter().find(|(_, needed)| lifecycle::has_tags(tags, needed)) else {
            return Ok(true);
        };
        let (expected, value) = (listed.attributes.label(label).cloned(), Some(class.as_bytes().to_vec().into()));
        match self.refusal(Command::SetLabel { bucket, key, version, label, expected, value }).await {
            Ok(Some(Rejection::SettingsChanged)) => Ok(false),
            // On full disks the walk goes on: what it ends makes room.
            Ok(_) | Err(ServiceError::Full) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, command: Command) -> Result<bool, ServiceError> {
        Ok(self.refusal(command).await?.is_none())
    }

    /// Sends a command; answers why it was refused, if it was.
    async fn refusal(&self, command: Command) -> Result<Option<Rejection>, ServiceError> {
        let judged = vec![(self.bucket, self.epoch)];
        // As S3 names itself where nobody else had it done.
        let itself = || "s3.amazonaws.com".to_owned();
        let author = || Author { way: Way::Lifecycle, user: itself(), address: itself(), request: String::new() };
        let author = self.tells.then(|| Box::new(author()));
        let answer = self.world.client().command_of(author, judged, self.group, command).await?;
        if let Ok(Outcome::Deletions(deletions)) = &answer {
            let count = deletions.iter().filter(|deletion| deletion.is_ok()).count();
            metrics::counter!("cairn_lifecycle_expired_total").increment(count as u64);
            tracing::debug!(bucket = %self.bucket, count, "versions have ended by a lifecycle");
        }
        Ok(answer.err())
    }

    /// Gives uploads up. False where the settings have changed meanwhile.
    async fn uploads(&self) -> Result<bool, ServiceError> {
        if self.rules.iter().all(|rule| rule.abort_after_days.is_none()) {
            return Ok(true);
        }
        let (mut from, mut after_upload) = (ListFrom::Start, None);
        loop {
            let (bucket, prefix, delimiter) = (self.bucket, String::new(), None);
            let query = Query::Uploads { bucket, prefix, delimiter, from, after_upload, limit: PAGE };
            let Answer::Uploads { entries, more, .. } = self.world.client().query(self.group, query).await? else {
                return Ok(true);
            };
            let mut last = None;
            for entry in entries {
                let UploadEntry::Upload(upload) = entry else { continue };
                last = Some((upload.key.clone(), upload.id));
                if self.rules.iter().any(|rule| rule.aborts(&upload.key, upload.initiated_ms, self.calendar)) {
                    let command = Command::AbortUpload { bucket, key: upload.key, upload: upload.id };
                    // One that was completed or aborted meanwhile is gone, too.
                    if matches!(self.refusal(command).await?, Some(Rejection::SettingsChanged)) {
                        return Ok(false);
                    }
                }
            }
            let Some((key, upload)) = last.filter(|_| more) else { return Ok(true) };
            (from, after_upload) = (ListFrom::AfterKey(key), Some(upload));
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Of the current version it is demanded that it still is the one that was seen.
fn target(key: String, record: &VersionRecord, which: Which) -> DeleteTarget {
    match which {
        Which::Current => DeleteTarget {
            key,
            condition: WriteCondition::ETag(record.etag),
            modified_ms: Some(record.modified_ms),
            size: Some(record.size),
        },
        Which::Null | Which::Id(_) | Which::Noncurrent(_) => {
            DeleteTarget { key, condition: WriteCondition::Always, modified_ms: None, size: None }
        }
    }
}
