//! Serializes events. Webhooks get S3's message plus the two top-level fields that MinIO's webhooks add. Brokers and
//! listeners, which S3 lacks, get the record in MinIO's format.
//!
//! Source: the S3 User Guide, "Event message structure".

use cairn_gateway_protocol::attributes::{self, minio_header_case};
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_api::meta::record::{BucketEvent, EventKind};
use http::{HeaderMap, header};
use serde_json::{Value, json};

use super::notification::EventNotification;

/// Serializes an event for a webhook.
pub(crate) fn encode_for_webhook(event: &EventNotification) -> Vec<u8> {
    let BucketEvent { bucket, author, .. } = &**event;
    let name = event.kind.name();
    let time = format_rfc_3339(event.at_ms);
    if event.kind == EventKind::Test {
        let request = &author.request;
        let test =
            json!({ "Service": "Amazon S3", "Event": name, "Time": time, "Bucket": bucket, "RequestId": request });
        return test.to_string().into_bytes();
    }
    encode_envelope(event, &s3_record(event))
}

pub(crate) fn encode_for_broker(event: &EventNotification) -> Vec<u8> {
    encode_envelope(event, &minio_record(event))
}

/// Serializes an event as one line for a client that listens for notifications. MinIO's clients expect the object key
/// without URL encoding here.
pub fn encode_for_listener(event: &EventNotification) -> Vec<u8> {
    let mut record = minio_record(event);
    record["s3"]["object"]["key"] = json!(event.key);
    format!("{}\n", json!({ "Records": [record] })).into_bytes()
}

/// Returns the event's object as `BUCKET/KEY`.
pub(crate) fn object_path(event: &EventNotification) -> String {
    format!("{}/{}", event.bucket, event.key)
}

pub(crate) fn minio_record(event: &EventNotification) -> Value {
    let mut record = s3_record(event);
    record["eventVersion"] = json!("2.0");
    record["eventSource"] = json!("minio:s3");
    record["eventName"] = json!(event.kind.name());
    record["requestParameters"]["principalId"] = json!(event.author.user);
    record["requestParameters"]["region"] = json!(event.region);
    record["source"] = json!({ "host": event.author.address, "port": "", "userAgent": "" });
    record
}

fn encode_envelope(event: &EventNotification, record: &Value) -> Vec<u8> {
    json!({ "EventName": event.kind.name(), "Key": object_path(event), "Records": [record] }).to_string().into_bytes()
}

fn s3_record(event: &EventNotification) -> Value {
    let BucketEvent { bucket, author, .. } = &**event;
    let mut key = String::new();
    push_url_encoded(&mut key, &event.key);
    let mut object = json!({
        // Form encoding. A literal percent sign is escaped, so `%20` always stands for a space.
        "key": key.replace("%20", "+"),
        // Fixed width, so that the sequencers of one key sort in event order.
        "sequencer": format!("{:016X}{:08X}{:04X}", event.place.log_index, event.place.position, event.ordinal),
    });
    if let Some((size, etag)) = event.object {
        object["size"] = json!(size);
        object["eTag"] = json!(etag.to_string());
    }
    if let Some(version) = event.version {
        object["versionId"] = json!(version.to_string());
    }
    if let Some(attributes) = &event.attributes {
        let mut headers = HeaderMap::new();
        attributes::insert_attribute_headers(attributes, &mut headers);
        for (name, value) in &headers {
            let value = json!(String::from_utf8_lossy(value.as_bytes()));
            if name == header::CONTENT_TYPE {
                object["contentType"] = value.clone();
            }
            object["userMetadata"][minio_header_case(name.as_str())] = value;
        }
    }
    let mut record = json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": event.region,
        "eventTime": format_rfc_3339(event.at_ms),
        "eventName": event.kind.name().trim_start_matches("s3:"),
        "userIdentity": { "principalId": author.user },
        "requestParameters": { "sourceIPAddress": author.address },
        "responseElements": { "x-amz-request-id": author.request },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {
                "name": bucket,
                "ownerIdentity": { "principalId": event.owner.to_string() },
                "arn": format!("arn:aws:s3:::{bucket}"),
            },
            "object": object,
        },
    });
    if let EventKind::Transition(destination) = &event.kind {
        record["lifecycleEventData"] =
            json!({ "transitionEventData": { "destinationStorageClass": destination.class } });
    }
    if let EventKind::PutAnnotation(annotation) | EventKind::DeleteAnnotation(annotation) = &event.kind {
        record["s3"]["objectAnnotation"] = match annotation.content {
            Some((size, etag)) => json!([{ "name": annotation.name, "size": size, "eTag": etag.to_string() }]),
            None => json!([{ "name": annotation.name }]),
        };
    }
    record
}

#[cfg(test)]
pub(crate) mod tests {

    use cairn_storage_api::meta::record::{ETag, EventAuthor, EventOrigin};
    use cairn_storage_base::types::{UserId, VersionId};

    use super::*;

    pub fn sample_event(kind: EventKind, log_index: u64, ordinal: u32) -> BucketEvent {
        BucketEvent {
            kind,
            at_ms: 1_138_985_109_123,
            place: VersionId { log_index, position: 2 },
            ordinal,
            bucket: "photos".to_owned(),
            owner: UserId([9; 16]),
            region: "us-east-1".to_owned(),
            key: "red flower+/ü%.jpg".to_owned(),
            object: Some((5, ETag { md5: [1; 16], parts: Some(3) })),
            version: Some(VersionId { log_index: 1, position: 2 }),
            rule: "rule".to_owned(),
            author: EventAuthor {
                way: EventOrigin::Request,
                user: "u".into(),
                address: "::1".into(),
                request: "R".into(),
            },
        }
    }

    fn webhook_json(event: &BucketEvent) -> Value {
        serde_json::from_slice(&encode_for_webhook(&event.clone().into())).unwrap()
    }

    #[test]
    fn a_webhook_event_has_the_s3_message_format() {
        let message = webhook_json(&sample_event(EventKind::CompleteUpload, 7, 0));
        assert_eq!(message["EventName"], "s3:ObjectCreated:CompleteMultipartUpload");
        assert_eq!(message["Key"], "photos/red flower+/ü%.jpg");
        let record = &message["Records"][0];
        assert_eq!(record["eventName"], "ObjectCreated:CompleteMultipartUpload");
        assert_eq!(record["eventTime"], "2006-02-03T16:45:09.123Z");
        let object = &record["s3"]["object"];
        assert_eq!(object["key"], "red+flower%2B/%C3%BC%25.jpg");
        assert_eq!((&object["size"], &object["versionId"]), (&json!(5), &json!("000000000000000100000002")));
        assert_eq!(object["eTag"], format!("{}-3", "01".repeat(16)));
        let removed =
            webhook_json(&BucketEvent { object: None, version: None, ..sample_event(EventKind::Delete, 7, 0) });
        let object = removed["Records"][0]["s3"]["object"].as_object().unwrap();
        assert_eq!(object.keys().collect::<Vec<_>>(), ["key", "sequencer"]);
        assert_eq!(webhook_json(&sample_event(EventKind::Test, 7, 0))["Event"], "s3:TestEvent");
    }

    #[test]
    fn sequencers_sort_in_event_order() {
        let sequencer = |log_index, ordinal| {
            let message = webhook_json(&sample_event(EventKind::Put, log_index, ordinal));
            message["Records"][0]["s3"]["object"]["sequencer"].as_str().unwrap().to_owned()
        };
        let all = [sequencer(7, 0), sequencer(7, 999), sequencer(300, 0), sequencer(1 << 40, 0)];
        assert!(all.is_sorted_by(|one, next| one < next && one.len() == next.len()));
    }
}
