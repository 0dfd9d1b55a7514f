//! Adds an object's content type and user metadata to its events, as MinIO does.
//!
//! Queued events do not contain this metadata, so it is read when the event is sent. It is left out if the object
//! version has been replaced or deleted by then.

use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{BucketEvent, ObjectAttributes, VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_base::types::{GroupId, ROOT_GROUP};
use tokio::time::timeout;

/// How long an event waits for its object's metadata before it is sent without the metadata.
pub const METADATA_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// An event that is ready to be sent, with its object's metadata.
pub struct EventNotification {
    event: BucketEvent,
    /// The metadata of the version that the event is about, if available.
    pub attributes: Option<ObjectAttributes>,
}

impl From<BucketEvent> for EventNotification {
    fn from(event: BucketEvent) -> Self {
        Self { event, attributes: None }
    }
}

impl std::ops::Deref for EventNotification {
    type Target = BucketEvent;

    fn deref(&self) -> &BucketEvent {
        &self.event
    }
}

impl EventNotification {
    /// Looks up the object metadata for an event of `group` that goes to a webhook or broker. The metadata of an
    /// encrypted object is left out.
    pub(super) async fn with_fetched_object_metadata(client: &Client, group: GroupId, event: BucketEvent) -> Self {
        let lookup = async {
            event.object?;
            let query = queries::Directory { name: event.bucket.clone() };
            let entry = client.read(ROOT_GROUP, query).await.ok()??;
            let which = event.version.map_or(VersionSelector::Null, VersionSelector::Id);
            let query = queries::Object {
                bucket: entry.id,
                key: event.key.clone(),
                which,
                wanted: ByteSelection::Nothing,
                limit: 1,
            };
            let object = client.read(group, query).await.ok()?.object;
            object
                .map(|object| object.record)
                .filter(|record| record.attributes.label(VersionLabel::Encryption).is_none())
        };
        let record = timeout(METADATA_LOOKUP_TIMEOUT, lookup).await.ok().flatten();
        Self::with_record_if_matching(event, record)
    }

    /// Builds a notification with the attributes of the object version `record`. They are left out if that version was
    /// written after the event, or if its size differs from the event's.
    pub fn with_record_if_matching(event: BucketEvent, record: Option<VersionRecord>) -> Self {
        let event_position = (event.place.log_index, event.place.position);
        let record = record.filter(|record| {
            (record.version.log_index, record.version.position) <= event_position
                && event.object.is_some_and(|(size, _)| size == record.size)
        });
        Self { event, attributes: record.map(|record| record.attributes) }
    }
}
