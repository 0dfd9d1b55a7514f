//! Applies a Deny by tag to the past states of an object that was tagged later.
//!
//! A past version is authorized with its own tags. In addition, no statement may deny the action under its *later
//! tags*: those of the key's current object, and those that the version has now or had when it was deleted. Later tags
//! never allow anything.

use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_response, no_such_bucket};
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::history::{HistoryPoint, HistoryQuery, HistoryResponse};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{Query, QueryResponse, queries};
use cairn_storage_base::types::ClusterLevel;

use super::BucketAccess;
use crate::bucket::Bucket;
use crate::gate::evaluation;
use crate::gate::responses::any_with_later_tags;

impl BucketAccess {
    /// Fetches the later tags of `record`, the version that `key` had at `point`.
    pub(in crate::gate) async fn fetch_later_tags(
        &self,
        loaded_bucket: &Bucket,
        point: &HistoryPoint,
        key: &str,
        record: &VersionRecord,
    ) -> Result<Vec<TagSet>, S3Error> {
        let client = self.gateway.client(self.authorized_pass());
        let group = loaded_bucket.entry.group;
        let bucket = loaded_bucket.entry.id;
        let mut later_tags = Vec::new();
        // A deletion moves the version through these places in this order, so a concurrent one cannot hide it.
        for selector in [VersionSelector::Current, VersionSelector::Id(record.version)] {
            let query = queries::Object {
                bucket,
                key: key.to_owned(),
                which: selector,
                wanted: ByteSelection::Nothing,
                limit: 1,
            };
            let Some(object) = client.read(group, query).await?.object else { continue };
            later_tags.push(TagSet::decode(object.record.attributes.label(VersionLabel::Tags))?);
            if object.record.version == record.version {
                return Ok(later_tags);
            }
        }
        if self.gateway.cluster_level() < ClusterLevel::V5 {
            return Ok(later_tags);
        }
        let query = HistoryQuery::LastTags { bucket, key: key.to_owned(), point: point.clone() };
        let response = match client.read(group, Query::History(Box::new(query))).await? {
            QueryResponse::History(response) => *response,
            other => return Err(log_unexpected_response(&other)),
        };
        self.check_history_response(&response)?;
        match response {
            HistoryResponse::LastTags { settings: None, .. } => Err(no_such_bucket(self.bucket_name())),
            HistoryResponse::LastTags { labels, .. } => later_tags
                .into_iter()
                .map(Ok)
                .chain(labels.iter().map(|label| TagSet::decode(label.as_ref())))
                .collect(),
            other => Err(log_unexpected_response(&other)),
        }
    }

    /// Checks that no statement denies the request's actions on an object of a view under its later tags.
    pub(super) async fn load_and_authorize_later_tags(
        &self,
        loaded_bucket: &Bucket,
        point: &HistoryPoint,
        key: &str,
        record: &VersionRecord,
    ) -> Result<(), S3Error> {
        let later_tags = self.fetch_later_tags(loaded_bucket, point, key, record).await?;
        let mut actions = self.scope.actions.to_vec();
        actions.extend(
            self.requirements.lock().extra_actions.iter().filter(|extra| extra.key == key).map(|extra| extra.action),
        );
        let is_denied = any_with_later_tags(record, &later_tags, |facts| {
            let caller = &self.caller;
            let context = || self.condition_values();
            match actions.iter().find(|action| {
                evaluation::is_explicitly_denied(caller, action, loaded_bucket, key, Some(facts), context)
            }) {
                // This puts the denial in the audit line.
                Some(action) => !evaluation::is_allowed_on_object(
                    caller,
                    action,
                    loaded_bucket,
                    key,
                    facts,
                    context,
                    self.trail_if_request_key(key),
                ),
                None => self.is_past_version_denied(loaded_bucket, key, record, facts),
            }
        });
        *self.later_tags.lock() = later_tags;
        if is_denied { Err(Code::AccessDenied.into()) } else { Ok(()) }
    }

    /// Whether a statement denies `action` under the later tags of the view's object that was read last.
    pub(super) fn is_denied_by_later_tags(
        &self,
        loaded_bucket: &Bucket,
        action: &str,
        key: &str,
        record: &VersionRecord,
    ) -> bool {
        any_with_later_tags(record, &self.later_tags.lock(), |facts| {
            evaluation::is_explicitly_denied(&self.caller, action, loaded_bucket, key, Some(facts), || {
                self.condition_values()
            })
        })
    }
}
