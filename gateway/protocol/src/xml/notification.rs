//! Reads, validates and writes a bucket's notification configuration.
//!
//! Source: Amazon S3 API Reference, PutBucketNotificationConfiguration; the S3 User Guide, "Event notification types
//! and destinations".

use cairn_storage_api::meta::notification::NotificationRule;
use cairn_storage_api::meta::record::EventKind;
use rand::Rng;

use super::{XmlDocument, XmlReader, malformed_xml, set_once, too_many_elements_error, trim_xml_whitespace};
use crate::error::{S3Error, invalid_argument, not_implemented};

/// Maximum rules per bucket, and maximum length of a rule id.
const MAX_NOTIFICATION_RULES: usize = 100;
const MAX_ID_LEN: usize = 255;

/// Maximum length of a filter value in bytes, the same as for an object key.
const MAX_FILTER_VALUE_LEN: usize = 1_024;

/// The configuration element for each kind of target, and the child element that holds its ARN.
const TARGET_ELEMENTS: [(&str, &str); 3] =
    [("QueueConfiguration", "Queue"), ("TopicConfiguration", "Topic"), ("CloudFunctionConfiguration", "CloudFunction")];

/// Name prefixes of the S3 and MinIO event types that never occur in Cairn or are not reported.
const UNSUPPORTED_EVENT_PREFIXES: &[&str] = &[
    "s3:BucketCreated:",
    "s3:BucketRemoved:",
    "s3:IntelligentTiering",
    "s3:ObjectAccessed:",
    "s3:ObjectRestore:",
    "s3:ObjectTransition:",
    "s3:ReducedRedundancyLostObject",
    "s3:Replication:",
    "s3:Scanner:",
];

/// MinIO's events for reads, which `mc event add` requests by default. They are never sent, so they are accepted only
/// in a rule that has other events too.
const READ_EVENTS: [&str; 3] = ["s3:ObjectAccessed:*", "s3:ObjectAccessed:Get", "s3:ObjectAccessed:Head"];

/// Parses a notification configuration. Does not check that the targets exist.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument`, or `NotImplemented` for EventBridge and unsupported events.
pub fn parse_notification_xml(document: &[u8]) -> Result<Vec<NotificationRule>, S3Error> {
    XmlReader::for_setting(document, "NotificationConfiguration")?.parse_with(|reader| {
        let mut rules: Vec<NotificationRule> = Vec::new();
        while let Some(name) = reader.enter_next_child()? {
            if name == "EventBridgeConfiguration" {
                return Err(not_implemented("events for Amazon EventBridge"));
            }
            let (element, target) =
                TARGET_ELEMENTS.into_iter().find(|(element, _)| *element == name).ok_or_else(malformed_xml)?;
            if rules.len() == MAX_NOTIFICATION_RULES {
                return Err(too_many_elements_error("configuration", MAX_NOTIFICATION_RULES));
            }
            let rule = read_rule(reader, element, target)?;
            if rules.iter().any(|other| other.id == rule.id) {
                return Err(invalid_argument("Same ID used for multiple configurations. IDs must be unique"));
            }
            if rules.iter().any(|other| other.overlaps(&rule)) {
                return Err(invalid_argument(
                    "Configurations overlap. Configurations on the same bucket cannot share a common event type.",
                ));
            }
            rules.push(rule);
        }
        reader.expect_end()?;
        Ok(rules)
    })
}

fn read_rule(reader: &mut XmlReader<'_>, element: &str, target: &str) -> Result<NotificationRule, S3Error> {
    let mut id = None;
    let mut arn = None;
    let mut filters = None;
    let mut events = Vec::<String>::new();
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Id" => set_once(&mut id, reader.read_text_and_leave()?)?,
            "Event" => {
                let event = trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned();
                let event = if READ_EVENTS.contains(&event.as_str()) { event } else { validate_event_name(&event)? };
                if !events.contains(&event) {
                    events.push(event);
                }
            }
            "Filter" => set_once(&mut filters, read_filter(reader)?)?,
            _ if name == target => set_once(&mut arn, trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned())?,
            _ => return Err(malformed_xml()),
        }
    }
    if events.is_empty() {
        return Err(malformed_xml());
    }
    if events.iter().all(|event| READ_EVENTS.contains(&event.as_str())) {
        return Err(not_implemented("events for reads (s3:ObjectAccessed)"));
    }
    let id = id.filter(|id: &String| !id.is_empty()).unwrap_or_else(|| hex::encode(rand::rng().random::<[u8; 16]>()));
    if id.chars().count() > MAX_ID_LEN {
        return Err(invalid_argument("ID length should not exceed allowed limit of 255"));
    }
    let arn = arn.ok_or_else(malformed_xml)?;
    let filters = filters.unwrap_or_default();
    Ok(NotificationRule { id, target: String::new(), events, filters, arn, element: element.to_owned() })
}

/// Validates an event name, which may end in a wildcard.
///
/// # Errors
/// `NotImplemented` for S3 and MinIO events that Cairn does not send, `InvalidArgument` for unknown names.
pub fn validate_event_name(name: &str) -> Result<String, S3Error> {
    let matches_kind = |kind: &EventKind| match name.strip_suffix(":*") {
        Some("s3") => false,
        Some(start) => kind.name().rsplit_once(':').is_some_and(|(family, _)| family == start),
        None => kind.name() == name,
    };
    if EventKind::ALL.iter().any(|kind| *kind != EventKind::Test && matches_kind(kind)) {
        return Ok(name.to_owned());
    }
    match UNSUPPORTED_EVENT_PREFIXES.iter().any(|start| name.starts_with(start)) {
        true => Err(not_implemented(&format!("the event {name}"))),
        false => Err(invalid_argument("A specified event is not supported for notifications.")),
    }
}

/// Reads a `Filter` and its `S3Key`, and leaves both elements.
fn read_filter(reader: &mut XmlReader<'_>) -> Result<Vec<(String, String)>, S3Error> {
    let mut filters: Option<Vec<(String, String)>> = None;
    while let Some(name) = reader.enter_next_child()? {
        if name != "S3Key" || filters.is_some() {
            return Err(malformed_xml());
        }
        let filter_rules = filters.insert(Vec::new());
        while let Some(name) = reader.enter_next_child()? {
            if name != "FilterRule" {
                return Err(malformed_xml());
            }
            let (name, value) = read_filter_rule(reader)?;
            if !["prefix", "suffix"].iter().any(|known| name.eq_ignore_ascii_case(known)) {
                return Err(invalid_argument("filter rule name must be either prefix or suffix"));
            }
            if filter_rules.iter().any(|(other, _)| other.eq_ignore_ascii_case(&name)) {
                let name = name.to_ascii_lowercase();
                return Err(invalid_argument(format!("Cannot specify more than one {name} rule in a filter.")));
            }
            if value.len() > MAX_FILTER_VALUE_LEN {
                return Err(invalid_argument(
                    "Size of filter rule value cannot exceed 1024 bytes in UTF-8 representation",
                ));
            }
            filter_rules.push((name, value));
        }
    }
    Ok(filters.unwrap_or_default())
}

fn read_filter_rule(reader: &mut XmlReader<'_>) -> Result<(String, String), S3Error> {
    let mut name = None;
    let mut value = None;
    while let Some(child) = reader.enter_next_child()? {
        match child.as_str() {
            "Name" => set_once(&mut name, trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned())?,
            "Value" => set_once(&mut value, reader.read_text_and_leave()?)?,
            _ => return Err(malformed_xml()),
        }
    }
    name.zip(value).ok_or_else(malformed_xml)
}

pub fn notification_to_xml(rules: &[NotificationRule]) -> XmlDocument {
    let mut document = XmlDocument::new("NotificationConfiguration");
    for rule in rules {
        let Some((element, target)) = TARGET_ELEMENTS.into_iter().find(|(element, _)| *element == rule.element) else {
            continue;
        };
        document.open(element).text_element("Id", &rule.id).text_element(target, &rule.arn);
        for event in &rule.events {
            document.text_element("Event", event);
        }
        if !rule.filters.is_empty() {
            document.open("Filter").open("S3Key");
            for (name, value) in &rule.filters {
                document.open("FilterRule").text_element("Name", name).text_element("Value", value).close();
            }
            document.close().close();
        }
        document.close();
    }
    document
}

#[cfg(test)]
mod tests {
    use crate::error::Code;

    use super::*;

    const HEAD: &str = "<Id>a</Id><Queue>arn</Queue>";
    const CREATED: &str = "<Event>s3:ObjectCreated:*</Event>";

    fn read(rules: &[String]) -> Result<Vec<NotificationRule>, Code> {
        let rules: String =
            rules.iter().map(|rule| format!("<QueueConfiguration>{rule}</QueueConfiguration>")).collect();
        let document = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
        parse_notification_xml(document.as_bytes()).map_err(|error| error.code)
    }

    fn filter_xml(rules: &[(&str, &str)]) -> String {
        let rule = |(name, value): &(&str, &str)| {
            format!("<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>")
        };
        format!("<Filter><S3Key>{}</S3Key></Filter>", rules.iter().map(rule).collect::<String>())
    }

    #[test]
    fn configurations_round_trip() {
        let filter = filter_xml(&[("Prefix", "a &amp; b/"), ("suffix", ".jpg")]);
        let rules = read(&[format!("{HEAD}{CREATED}<Event>s3:ObjectTagging:Put</Event>{filter}")]).unwrap();
        assert_eq!((rules[0].arn.as_str(), rules[0].filters[0].1.as_str()), ("arn", "a & b/"));
        assert_eq!(parse_notification_xml(notification_to_xml(&rules).finish().as_bytes()).unwrap(), rules);
        let others = "<NotificationConfiguration><TopicConfiguration><Topic>t</Topic><Event>s3:ObjectAcl:Put</Event>\
                      </TopicConfiguration><CloudFunctionConfiguration><CloudFunction>f</CloudFunction>\
                      <Event>s3:LifecycleExpiration:*</Event></CloudFunctionConfiguration></NotificationConfiguration>";
        let rules = parse_notification_xml(others.as_bytes()).unwrap();
        assert_eq!(parse_notification_xml(notification_to_xml(&rules).finish().as_bytes()).unwrap(), rules);
        assert!(!rules[0].id.is_empty() && read(&[]).unwrap().is_empty());
    }

    #[test]
    fn configurations_that_s3_rejects_are_rejected() {
        let event = |name: &str| format!("{HEAD}<Event>{name}</Event>");
        for (rule, code) in [
            (HEAD.to_owned(), Code::MalformedXML),
            (CREATED.to_owned(), Code::MalformedXML),
            (format!("{HEAD}{CREATED}<Topic>t</Topic>"), Code::MalformedXML),
            (event("s3:ObjectCreated"), Code::InvalidArgument),
            (event("s3:*"), Code::InvalidArgument),
            (event("*"), Code::InvalidArgument),
            (event("s3:TestEvent"), Code::InvalidArgument),
            (event("s3:ObjectAccessed:*"), Code::NotImplemented),
            (event("s3:Replication:OperationMissedThreshold"), Code::NotImplemented),
            (format!("{HEAD}{CREATED}{}", filter_xml(&[("middle", "a")])), Code::InvalidArgument),
            (format!("{HEAD}{CREATED}{}", filter_xml(&[("prefix", "a"), ("Prefix", "b")])), Code::InvalidArgument),
            (format!("{HEAD}{CREATED}{}", filter_xml(&[("prefix", &"a".repeat(1_025))])), Code::InvalidArgument),
            (format!("{HEAD}{CREATED}<Filter><Prefix>a</Prefix></Filter>"), Code::MalformedXML),
        ] {
            assert_eq!(read(std::slice::from_ref(&rule)), Err(code), "{rule}");
        }
        let bridge = b"<NotificationConfiguration><EventBridgeConfiguration/></NotificationConfiguration>";
        assert_eq!(parse_notification_xml(bridge).unwrap_err().code, Code::NotImplemented);
    }

    #[test]
    fn two_rules_share_no_event_and_no_id() {
        let rule = |id: &str, event: &str, prefix: &str| {
            format!("<Id>{id}</Id><Queue>q</Queue><Event>{event}</Event>{}", filter_xml(&[("prefix", prefix)]))
        };
        let one = rule("1", "s3:ObjectCreated:*", "a/");
        assert_eq!(read(&[one.clone(), rule("2", "s3:ObjectCreated:Put", "a/b")]), Err(Code::InvalidArgument));
        assert_eq!(read(&[one.clone(), rule("1", "s3:ObjectCreated:Put", "b")]), Err(Code::InvalidArgument));
        assert!(read(&[one.clone(), rule("2", "s3:ObjectCreated:Put", "b")]).is_ok());
        assert!(read(&[one, rule("2", "s3:ObjectRemoved:*", "a/")]).is_ok());
        let many: Vec<String> =
            (0..101).map(|id| rule(&id.to_string(), "s3:ObjectAcl:Put", &format!("{id}/"))).collect();
        assert!(read(&many[..100]).is_ok() && read(&many) == Err(Code::MalformedXML));
    }
}
