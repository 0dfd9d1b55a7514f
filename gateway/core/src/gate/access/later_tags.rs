//! Applies a Deny by tag to the past states of an object that was tagged later.
//!
//! A past version is authorized with its own tags. In addition, no statement may deny the action under its *later
//! tags*: those of the key's current object, and those that the version has now or had when it was deleted. Later tags
//! never allow anything.

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected_response};
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::history::{HistoryAnswer, HistoryQuery, Point};
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{Answer, Query, queries};
use cairn_storage_base::types::Level;

use super::Access;
use crate::bucket::Bucket;
use crate::gate::evaluation;
use crate::gate::responses::with_later_tags;

impl Access {
    /// Fetches the later tags of `record`, the version that `key` had at `point`.
    pub(in crate::gate) async fn fetch_later_tags(
        &self,
        found: &Bucket,
        point: &Point,
        key: &str,
        record: &VersionRecord,
    ) -> Result<Vec<Tags>, S3Error> {
        let (client, group, bucket) = (self.gateway.client(self.pass()), found.entry.group, found.entry.id);
        let mut later = Vec::new();
        // A deletion moves the version through these places in this order, so a concurrent one cannot hide it.
        for which in [VersionSelector::Current, VersionSelector::Id(record.version)] {
            let query = queries::Object { bucket, key: key.to_owned(), which, wanted: Wanted::Nothing, limit: 1 };
            let Some(object) = client.read(group, query).await?.object else { continue };
            later.push(Tags::decode(object.record.attributes.label(Label::Tags))?);
            if object.record.version == record.version {
                return Ok(later);
            }
        }
        if self.gateway.level() < Level::V5 {
            return Ok(later);
        }
        let query = HistoryQuery::LastTags { bucket, key: key.to_owned(), point: point.clone() };
        let response = match client.read(group, Query::History(Box::new(query))).await? {
            Answer::History(response) => *response,
            other => return Err(unexpected_response(&other)),
        };
        self.check_history(&response)?;
        match response {
            HistoryAnswer::LastTags { settings: None, .. } => Err(no_such_bucket(self.bucket())),
            HistoryAnswer::LastTags { labels, .. } => {
                later.into_iter().map(Ok).chain(labels.iter().map(|label| Tags::decode(label.as_ref()))).collect()
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Checks that no statement denies the request's actions on an object of a view under its later tags.
    pub(super) async fn authorize_later_tags(
        &self,
        found: &Bucket,
        point: &Point,
        key: &str,
        record: &VersionRecord,
    ) -> Result<(), S3Error> {
        let later = self.fetch_later_tags(found, point, key, record).await?;
        let mut actions = self.scope.actions.to_vec();
        actions.extend(
            self.requirements.lock().extra_actions.iter().filter(|extra| extra.key == key).map(|extra| extra.action),
        );
        let is_denied = with_later_tags(record, &later, |of| {
            let (caller, context) = (&self.caller, || self.context());
            match actions.iter().find(|action| evaluation::is_denied(caller, action, found, key, Some(of), context)) {
                // This puts the denial in the audit line.
                Some(action) => !evaluation::of_object(caller, action, found, key, of, context, self.trail(key)),
                None => self.is_past_version_denied(found, key, record, of),
            }
        });
        *self.later_tags.lock() = later;
        if is_denied { Err(Code::AccessDenied.into()) } else { Ok(()) }
    }

    /// Whether a statement denies `action` under the later tags of the view's object that was read last.
    pub(super) fn is_denied_later(&self, found: &Bucket, action: &str, key: &str, record: &VersionRecord) -> bool {
        with_later_tags(record, &self.later_tags.lock(), |of| {
            evaluation::is_denied(&self.caller, action, found, key, Some(of), || self.context())
        })
    }
}
