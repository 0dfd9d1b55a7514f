//! Counts what lifecycle rules would affect among the versions that the user may see, with the same [`LifecycleEvaluator`] that
//! applies the rules.
//!
//! The count includes locked versions, which lifecycle rules never remove. It ignores follow-on effects, such as the
//! removal of a version that became noncurrent when it expired.

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::format_version_id;
use cairn_storage_api::meta::lifecycle::{
    LifecycleClock, LifecycleEvaluator, LifecycleRule, TagPair, common_rule_prefix,
};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::now_ms;

use crate::ConsoleRequest;

/// How many days ahead the second of the two counts looks. The first is for the present.
pub(super) const FORECAST_DAYS: u64 = 30;

/// The maximum number of versions to check, and (below) of versions whose tags are read (one request each).
const MAX_VERSIONS: u64 = 50_000;
const MAX_TAG_LOOKUPS: u32 = 200;

const PAGE_SIZE: u32 = 1_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Default)]
pub(super) struct LifecycleCounts {
    pub objects: u64,
    /// The number of noncurrent versions and delete markers that would be removed.
    pub versions: u64,
    pub transitioned: u64,
    pub uploads: u64,
}

#[derive(Default)]
pub(super) struct LifecycleForecast {
    /// The counts as of now, and as of [`FORECAST_DAYS`] days from now.
    pub counts: [LifecycleCounts; 2],
    pub checked: u64,
    /// Whether some versions, tags or uploads were not checked, so that the counts are lower bounds.
    pub is_partial: bool,
    tag_lookups: u32,
}

/// An object key, one of its versions, and whether that version is the latest.
type ForecastVersion = (String, Box<VersionRecord>, bool);

/// Counts the objects, versions and uploads that `rules` would affect, now and after [`FORECAST_DAYS`] days.
///
/// # Errors
/// The errors of ListObjectVersions.
pub(super) async fn forecast_lifecycle(
    request: &ConsoleRequest,
    bucket: &str,
    rules: &[LifecycleRule],
) -> Result<LifecycleForecast, S3Error> {
    let calendars = [0, FORECAST_DAYS].map(|days| LifecycleClock { now_ms: now_ms() + days * DAY_MS, day_ms: DAY_MS });
    let mut forecast = LifecycleForecast::default();
    if rules.iter().any(|rule| rule.abort_after_days.is_some()) {
        forecast.is_partial =
            forecast.tally_first_page_of_due_aborts(request, bucket, rules, calendars).await.unwrap_or(true);
    }
    let Some(prefix) = common_rule_prefix(rules) else { return Ok(forecast) };
    let access =
        request.authorize_call(S3Call::get(bucket, "").with_query("versions", "").with_query("prefix", prefix)).await?;
    let mut evaluators =
        calendars.map(|calendar| LifecycleEvaluator::new(rules, access.loaded_bucket().versioning, calendar));
    // Only the next version tells whether this one is the last of its key.
    let mut pending: Option<ForecastVersion> = None;
    for _ in 0..MAX_VERSIONS / u64::from(PAGE_SIZE) {
        let from = pending.as_ref().map_or(ListFrom::Start, |(key, ..)| ListFrom::AfterKey(key.clone()));
        let after = pending.as_ref().map(|(_, record, _)| VersionSelector::Id(record.version));
        let query = |bucket| queries::Versions {
            bucket,
            prefix: prefix.to_owned(),
            delimiter: None,
            from: from.clone(),
            after,
            limit: PAGE_SIZE,
        };
        let ListingPage { entries, more } = access.query_bucket_group(query).await?.1;
        for entry in entries {
            let VersionEntry::Version { key, record, is_latest } = entry else { continue };
            if let Some(previous) = pending.replace((key, record, is_latest)) {
                forecast.tally_due_actions_for_version(request, bucket, &mut evaluators, previous, is_latest).await;
            }
        }
        if !more {
            if let Some(last) = pending {
                forecast.tally_due_actions_for_version(request, bucket, &mut evaluators, last, true).await;
            }
            return Ok(forecast);
        }
    }
    Ok(LifecycleForecast { is_partial: true, ..forecast })
}

impl LifecycleForecast {
    /// Counts the uploads that the rules would abort, in the first page of uploads only. Returns whether there are more
    /// pages.
    async fn tally_first_page_of_due_aborts(
        &mut self,
        request: &ConsoleRequest,
        bucket: &str,
        rules: &[LifecycleRule],
        calendars: [LifecycleClock; 2],
    ) -> Result<bool, S3Error> {
        let access = request.authorize_call(S3Call::get(bucket, "").with_query("uploads", "")).await?;
        let query = |bucket| queries::Uploads {
            bucket,
            prefix: String::new(),
            delimiter: None,
            from: ListFrom::Start,
            after_upload: None,
            limit: PAGE_SIZE,
        };
        let ListingPage { entries, more } = access.query_bucket_group(query).await?.1;
        for entry in entries {
            let UploadEntry::Upload(upload) = entry else { continue };
            for (counts, calendar) in self.counts.iter_mut().zip(calendars) {
                counts.uploads +=
                    u64::from(rules.iter().any(|rule| rule.is_abort_due(&upload.key, upload.initiated_ms, calendar)));
            }
        }
        Ok(more)
    }

    async fn tally_due_actions_for_version(
        &mut self,
        request: &ConsoleRequest,
        bucket: &str,
        evaluators: &mut [LifecycleEvaluator<'_>; 2],
        (key, record, is_latest): ForecastVersion,
        is_last: bool,
    ) {
        tokio::task::coop::consume_budget().await;
        self.checked += 1;
        let due = evaluators.each_mut().map(|evaluator| {
            (
                evaluator.due_transitions(&key, &record, is_latest),
                evaluator.advance_and_find_due_expiration(&key, &record, is_latest, is_last),
            )
        });
        let needs_tags = due.iter().any(|(classes, expiry)| {
            classes.iter().any(|(_, tags)| !tags.is_empty())
                || expiry.as_ref().is_some_and(|expiry| !expiry.tags.is_empty())
        });
        let mut object_tags = None;
        if needs_tags && !record.is_delete_marker() {
            if self.tag_lookups < MAX_TAG_LOOKUPS {
                self.tag_lookups += 1;
                let version = if is_latest { String::new() } else { format_version_id(record.version, record.null) };
                object_tags = request
                    .call_s3_xml(S3Call::get(bucket, &key).with_query("tagging", "").with_version(&version))
                    .await
                    .ok();
            }
            self.is_partial |= object_tags.is_none();
        }
        let object_tags = object_tags.iter().flat_map(|tagging| &tagging.children).flat_map(|set| &set.children);
        let object_tags: Vec<TagPair> =
            object_tags.map(|tag| (tag.child_text("Key").to_owned(), tag.child_text("Value").to_owned())).collect();
        let has_all = |tags: &[TagPair]| tags.iter().all(|tag| object_tags.contains(tag));
        for (counts, (classes, expiry)) in self.counts.iter_mut().zip(due) {
            match expiry.filter(|expiry| expiry.tags.is_empty() || expiry.tags.iter().any(|tags| has_all(tags))) {
                Some(_) if is_latest && !record.is_delete_marker() => counts.objects += 1,
                Some(_) => counts.versions += 1,
                None => counts.transitioned += u64::from(classes.iter().any(|(_, tags)| has_all(tags))),
            }
        }
    }
}
