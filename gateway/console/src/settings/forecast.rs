//! Counts what lifecycle rules would affect among the versions that the user may see, with the same [`Walk`] that
//! applies the rules.
//!
//! The count includes locked versions, which lifecycle rules never remove. It ignores follow-on effects, such as the
//! removal of a version that became noncurrent when it expired.

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::version_name;
use cairn_storage_api::meta::lifecycle::{Calendar, Rule, Tag, Walk, common_prefix};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::now_ms;

use crate::ConsoleRequest;

/// How many days ahead the second of the two counts looks. The first is for the present.
pub(super) const LATER_DAYS: u64 = 30;

/// The maximum number of versions to check, and (below) of versions whose tags are read (one request each).
const MAX_VERSIONS: u64 = 50_000;
const MAX_LOOKUPS: u32 = 200;

const PAGE: u32 = 1_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub objects: u64,
    /// The number of noncurrent versions and delete markers that would be removed.
    pub versions: u64,
    pub moved: u64,
    pub uploads: u64,
}

#[derive(Default)]
pub(super) struct Forecast {
    /// The counts as of now, and as of [`LATER_DAYS`] days from now.
    pub counts: [Counts; 2],
    pub checked: u64,
    /// Whether some versions, tags or uploads were not checked, so that the counts are lower bounds.
    pub is_partial: bool,
    lookups: u32,
}

/// An object key, one of its versions, and whether that version is the latest.
type Listed = (String, Box<VersionRecord>, bool);

/// Counts the objects, versions and uploads that `rules` would affect, now and after [`LATER_DAYS`] days.
///
/// # Errors
/// The errors of ListObjectVersions.
pub(super) async fn count(visit: &ConsoleRequest, bucket: &str, rules: &[Rule]) -> Result<Forecast, S3Error> {
    let calendars = [0, LATER_DAYS].map(|days| Calendar { now_ms: now_ms() + days * DAY_MS, day_ms: DAY_MS });
    let mut forecast = Forecast::default();
    if rules.iter().any(|rule| rule.abort_after_days.is_some()) {
        forecast.is_partial = forecast.uploads(visit, bucket, rules, calendars).await.unwrap_or(true);
    }
    let Some(prefix) = common_prefix(rules) else { return Ok(forecast) };
    let access = visit.access(Call::get(bucket, "").with("versions", "").with("prefix", prefix)).await?;
    let mut walks = calendars.map(|calendar| Walk::new(rules, access.found().versioning, calendar));
    // Only the next version tells whether this one is the last of its key.
    let mut held: Option<Listed> = None;
    for _ in 0..MAX_VERSIONS / u64::from(PAGE) {
        let from = held.as_ref().map_or(ListFrom::Start, |(key, ..)| ListFrom::AfterKey(key.clone()));
        let after = held.as_ref().map(|(_, record, _)| VersionSelector::Id(record.version));
        let query = |bucket| queries::Versions {
            bucket,
            prefix: prefix.to_owned(),
            delimiter: None,
            from: from.clone(),
            after,
            limit: PAGE,
        };
        let Page { entries, more } = access.read(query).await?.1;
        for entry in entries {
            let VersionEntry::Version { key, record, is_latest } = entry else { continue };
            if let Some(before) = held.replace((key, record, is_latest)) {
                forecast.step(visit, bucket, &mut walks, before, is_latest).await;
            }
        }
        if !more {
            if let Some(last) = held {
                forecast.step(visit, bucket, &mut walks, last, true).await;
            }
            return Ok(forecast);
        }
    }
    Ok(Forecast { is_partial: true, ..forecast })
}

impl Forecast {
    /// Counts the uploads that the rules would abort, in the first page of uploads only. Returns whether there are more
    /// pages.
    async fn uploads(
        &mut self,
        visit: &ConsoleRequest,
        bucket: &str,
        rules: &[Rule],
        calendars: [Calendar; 2],
    ) -> Result<bool, S3Error> {
        let access = visit.access(Call::get(bucket, "").with("uploads", "")).await?;
        let query = |bucket| queries::Uploads {
            bucket,
            prefix: String::new(),
            delimiter: None,
            from: ListFrom::Start,
            after_upload: None,
            limit: PAGE,
        };
        let Page { entries, more } = access.read(query).await?.1;
        for entry in entries {
            let UploadEntry::Upload(upload) = entry else { continue };
            for (counts, calendar) in self.counts.iter_mut().zip(calendars) {
                counts.uploads +=
                    u64::from(rules.iter().any(|rule| rule.aborts(&upload.key, upload.initiated_ms, calendar)));
            }
        }
        Ok(more)
    }

    async fn step(
        &mut self,
        visit: &ConsoleRequest,
        bucket: &str,
        walks: &mut [Walk<'_>; 2],
        (key, record, is_latest): Listed,
        is_last: bool,
    ) {
        tokio::task::coop::consume_budget().await;
        self.checked += 1;
        let due = walks
            .each_mut()
            .map(|walk| (walk.transitions(&key, &record, is_latest), walk.step(&key, &record, is_latest, is_last)));
        let needs_tags = due.iter().any(|(classes, ending)| {
            classes.iter().any(|(_, tags)| !tags.is_empty())
                || ending.as_ref().is_some_and(|ending| !ending.tags.is_empty())
        });
        let mut own = None;
        if needs_tags && !record.is_delete_marker() {
            if self.lookups < MAX_LOOKUPS {
                self.lookups += 1;
                let version = if is_latest { String::new() } else { version_name(record.version, record.null) };
                own = visit.read(Call::get(bucket, &key).with("tagging", "").of_version(&version)).await.ok();
            }
            self.is_partial |= own.is_none();
        }
        let own = own.iter().flat_map(|tagging| &tagging.children).flat_map(|set| &set.children);
        let own: Vec<Tag> = own.map(|tag| (tag.get("Key").to_owned(), tag.get("Value").to_owned())).collect();
        let has = |tags: &[Tag]| tags.iter().all(|tag| own.contains(tag));
        for (counts, (classes, ending)) in self.counts.iter_mut().zip(due) {
            match ending.filter(|ending| ending.tags.is_empty() || ending.tags.iter().any(|tags| has(tags))) {
                Some(_) if is_latest && !record.is_delete_marker() => counts.objects += 1,
                Some(_) => counts.versions += 1,
                None => counts.moved += u64::from(classes.iter().any(|(_, tags)| has(tags))),
            }
        }
    }
}
