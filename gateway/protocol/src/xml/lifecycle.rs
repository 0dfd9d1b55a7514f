//! Reads, validates and writes a bucket's lifecycle configuration.
//!
//! Source: Amazon S3 API Reference, PutBucketLifecycleConfiguration.

use cairn_storage_api::meta::lifecycle::{
    Expiration, LifecycleRule, NoncurrentAge, TRANSITION_CLASSES, TagPair, Transition, TransitionTime,
};
use rand::Rng;

use super::tagging::read_tag;
use super::{
    XmlDocument, XmlReader, format_iso_8601, malformed_because, malformed_xml, set_once, too_many_elements_error,
    trim_xml_whitespace,
};
use crate::error::{Code, S3Error, invalid_argument, not_implemented};
use crate::tags::{TagSet, TaggedResource};

/// Maximum rules per bucket, and maximum length of a rule id.
const MAX_LIFECYCLE_RULES: usize = 1_000;
const MAX_ID_LEN: usize = 255;
/// Maximum tags read from a filter: one more than an object may have, so that tag validation reports the excess.
const MAX_TAGS: usize = 11;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The conditions of a filter, each of which may occur at most once.
#[derive(Default, PartialEq)]
struct LifecycleFilter {
    prefix: Option<String>,
    larger_than: Option<u64>,
    smaller_than: Option<u64>,
    tags: Vec<TagPair>,
}

/// Parses and validates the body of PutBucketLifecycleConfiguration.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument`, `InvalidTag`; `InvalidRequest` for a rule without an action, or a tag filter on
/// an action that applies to things without tags; `NotImplemented` for transitions to archive classes.
pub fn parse_lifecycle_xml(document: &[u8]) -> Result<Vec<LifecycleRule>, S3Error> {
    XmlReader::for_setting(document, "LifecycleConfiguration")?.parse_with(|reader| {
        let mut rules: Vec<LifecycleRule> = Vec::new();
        while let Some(name) = reader.enter_next_child()? {
            if name != "Rule" {
                return Err(malformed_xml());
            }
            if rules.len() == MAX_LIFECYCLE_RULES {
                return Err(too_many_elements_error("Rule", MAX_LIFECYCLE_RULES));
            }
            let rule = read_rule(reader)?;
            if rules.iter().any(|other| other.id == rule.id) {
                return Err(invalid_argument("Rule ID must be unique. Found same ID for more than one rule"));
            }
            rules.push(rule);
        }
        reader.expect_end()?;
        if rules.is_empty() { Err(malformed_xml()) } else { Ok(rules) }
    })
}

fn read_rule(reader: &mut XmlReader<'_>) -> Result<LifecycleRule, S3Error> {
    let mut id = None;
    let mut status = None;
    let mut old_prefix = None;
    let mut filter = None;
    let mut expiration = None;
    let mut noncurrent = None;
    let mut abort = None;
    let mut transitions: Vec<Transition> = Vec::new();
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "ID" => set_once(&mut id, reader.read_text_and_leave()?)?,
            "Status" => set_once(&mut status, reader.read_text_and_leave()?)?,
            "Prefix" => set_once(&mut old_prefix, reader.read_text_and_leave()?)?,
            "Filter" => set_once(&mut filter, self::read_filter(reader)?)?,
            "Expiration" => set_once(&mut expiration, self::read_expiration(reader)?)?,
            "NoncurrentVersionExpiration" => set_once(&mut noncurrent, self::read_noncurrent_expiration(reader)?)?,
            "AbortIncompleteMultipartUpload" => {
                let mut days = None;
                while let Some(name) = reader.enter_next_child()? {
                    match name.as_str() {
                        "DaysAfterInitiation" => {
                            set_once(&mut days, self::parse_days(&reader.read_text_and_leave()?, &name)?)?
                        }
                        _ => return Err(malformed_xml()),
                    }
                }
                set_once(&mut abort, days.ok_or_else(malformed_xml)?)?;
            }
            "Transition" | "NoncurrentVersionTransition" => {
                let is_for_current = name == "Transition";
                let transition = read_transition(reader, is_for_current)?;
                let is_same_kind =
                    |other: &Transition| matches!(other.when, TransitionTime::Noncurrent(_)) != is_for_current;
                if transitions.iter().any(|other| is_same_kind(other) && other.class == transition.class) {
                    let problem = format!("'StorageClass' must be different for '{name}' actions in same 'Rule'");
                    return Err(S3Error::with_message(Code::InvalidRequest, problem));
                }
                transitions.push(transition);
            }
            _ => return Err(malformed_xml()),
        }
    }
    let is_old_style = old_prefix.is_some();
    let filter = match (old_prefix, filter) {
        (None, Some(filter)) => filter,
        (Some(prefix), None) => LifecycleFilter { prefix: Some(prefix), ..LifecycleFilter::default() },
        (None, None) => LifecycleFilter::default(),
        (Some(_), Some(_)) => return Err(malformed_because("a Rule cannot have both Prefix and Filter")),
    };
    let enabled = match status.as_deref() {
        Some("Enabled") => true,
        Some("Disabled") => false,
        _ => return Err(malformed_because("each Rule needs a Status of Enabled or Disabled")),
    };
    let id = id.filter(|id: &String| !id.is_empty()).unwrap_or_else(|| hex::encode(rand::rng().random::<[u8; 16]>()));
    if id.chars().count() > MAX_ID_LEN {
        return Err(invalid_argument("ID length should not exceed allowed limit of 255"));
    }
    if expiration.is_none() && noncurrent.is_none() && abort.is_none() && transitions.is_empty() {
        let problem = "At least one action needs to be specified in a rule";
        return Err(S3Error::with_message(Code::InvalidRequest, problem));
    }
    let keeps_delete_markers = expiration == Some(None);
    let expiration = expiration.flatten();
    let untaggable_action = match (&expiration, &abort) {
        _ if filter.tags.is_empty() => None,
        (_, Some(_)) => Some("AbortIncompleteMultipartUpload"),
        (Some(Expiration::DeleteMarkers), _) => Some("ExpiredObjectDeleteMarker"),
        _ => None,
    };
    if let Some(action) = untaggable_action {
        return Err(S3Error::with_message(Code::InvalidRequest, format!("{action} cannot be specified with Tags.")));
    }
    Ok(LifecycleRule {
        id,
        enabled,
        prefix: filter.prefix.unwrap_or_default(),
        larger_than: filter.larger_than,
        smaller_than: filter.smaller_than,
        tags: filter.tags,
        expiration,
        noncurrent,
        abort_after_days: abort,
        is_old_style,
        transitions,
        keeps_delete_markers,
        varies_by_storage_class: false,
    })
}

/// Reads a `LifecycleFilter` or its `And` child, and leaves that element.
fn read_filter(reader: &mut XmlReader<'_>) -> Result<LifecycleFilter, S3Error> {
    let mut filter = LifecycleFilter::default();
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Prefix" => set_once(&mut filter.prefix, reader.read_text_and_leave()?)?,
            "ObjectSizeGreaterThan" => set_once(&mut filter.larger_than, parse_size(&reader.read_text_and_leave()?)?)?,
            "ObjectSizeLessThan" => set_once(&mut filter.smaller_than, parse_size(&reader.read_text_and_leave()?)?)?,
            "And" if filter != LifecycleFilter::default() => return Err(malformed_xml()),
            "And" => {
                return read_filter(reader).and_then(|filter| {
                    if reader.enter_next_child()?.is_none() { Ok(filter) } else { Err(malformed_xml()) }
                });
            }
            "Tag" if filter.tags.len() < MAX_TAGS => filter.tags.push(read_tag(reader)?),
            _ => return Err(malformed_xml()),
        }
    }
    let tags = TagSet::new(TaggedResource::Object, std::mem::take(&mut filter.tags))?;
    filter.tags = tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(filter)
}

/// Reads an `Expiration` element. Returns `None` if it has only `ExpiredObjectDeleteMarker: false`.
fn read_expiration(reader: &mut XmlReader<'_>) -> Result<Option<Expiration>, S3Error> {
    let mut expiration = None;
    let mut keeps_markers = None;
    while let Some(name) = reader.enter_next_child()? {
        let text = reader.read_text_and_leave()?;
        let parsed = match name.as_str() {
            "Days" => Expiration::Days(parse_days(&text, &name)?),
            "Date" => Expiration::Date(parse_date_requiring_midnight_ms(&text)?),
            "ExpiredObjectDeleteMarker" if trim_xml_whitespace(&text) == "true" => Expiration::DeleteMarkers,
            "ExpiredObjectDeleteMarker" if trim_xml_whitespace(&text) == "false" => {
                set_once(&mut keeps_markers, ())?;
                continue;
            }
            _ => return Err(malformed_xml()),
        };
        set_once(&mut expiration, parsed)?;
    }
    match (expiration, keeps_markers) {
        (None, None) | (Some(Expiration::DeleteMarkers), Some(())) => Err(malformed_xml()),
        _ => Ok(expiration),
    }
}

fn read_noncurrent_expiration(reader: &mut XmlReader<'_>) -> Result<NoncurrentAge, S3Error> {
    let mut days = None;
    let mut versions_to_keep = None;
    while let Some(name) = reader.enter_next_child()? {
        let slot = match name.as_str() {
            "NoncurrentDays" => &mut days,
            "NewerNoncurrentVersions" => &mut versions_to_keep,
            _ => return Err(malformed_xml()),
        };
        set_once(slot, self::parse_days(&reader.read_text_and_leave()?, &name)?)?;
    }
    if days.is_none() && versions_to_keep.is_none() {
        return Err(malformed_xml());
    }
    // MinIO allows a number of versions to keep without days. The older versions then expire at the next midnight.
    Ok(NoncurrentAge { days: days.unwrap_or(0), kept: versions_to_keep.unwrap_or(0) })
}

fn read_transition(reader: &mut XmlReader<'_>, is_for_current: bool) -> Result<Transition, S3Error> {
    let mut when = None;
    let mut versions_to_keep = None;
    let mut class = None;
    while let Some(name) = reader.enter_next_child()? {
        let text = reader.read_text_and_leave()?;
        // Unlike an expiration, a transition allows 0 days, which means the next midnight.
        let count = || if trim_xml_whitespace(&text) == "0" { Ok(0) } else { parse_days(&text, &name) };
        match (name.as_str(), is_for_current) {
            ("Date", true) => set_once(&mut when, TransitionTime::Date(parse_date_requiring_midnight_ms(&text)?))?,
            ("Days", true) | ("NoncurrentDays", false) => set_once(&mut when, TransitionTime::Days(count()?))?,
            ("NewerNoncurrentVersions", false) => set_once(&mut versions_to_keep, parse_days(&text, &name)?)?,
            ("StorageClass", _) => set_once(&mut class, trim_xml_whitespace(&text).to_owned())?,
            _ => return Err(malformed_xml()),
        }
    }
    let when = match when.ok_or_else(malformed_xml)? {
        TransitionTime::Days(days) if !is_for_current => {
            TransitionTime::Noncurrent(NoncurrentAge { days, kept: versions_to_keep.unwrap_or(0) })
        }
        when => when,
    };
    match class.ok_or_else(malformed_xml)? {
        class if TRANSITION_CLASSES.contains(&class.as_str()) => Ok(Transition { when, class }),
        class if matches!(class.as_str(), "GLACIER" | "DEEP_ARCHIVE") => {
            Err(not_implemented("transitions to archives"))
        }
        _ => Err(malformed_because(format_args!("StorageClass must be one of {}", TRANSITION_CLASSES.join(", ")))),
    }
}

fn parse_days(text: &str, name: &str) -> Result<u32, S3Error> {
    let days: i64 = trim_xml_whitespace(text).parse().map_err(|_| malformed_xml())?;
    u32::try_from(days)
        .ok()
        .filter(|days| (1..=i32::MAX.unsigned_abs()).contains(days))
        .ok_or_else(|| invalid_argument(format!("'{name}' must be a positive integer")))
}

fn parse_size(text: &str) -> Result<u64, S3Error> {
    trim_xml_whitespace(text).parse().map_err(|_| malformed_xml())
}

fn parse_date_requiring_midnight_ms(text: &str) -> Result<u64, S3Error> {
    use time::format_description::well_known::Rfc3339;
    let day = time::macros::format_description!("[year]-[month]-[day]");
    let text = trim_xml_whitespace(text);
    let at = time::OffsetDateTime::parse(text, &Rfc3339)
        .map(|at| at.unix_timestamp())
        .or_else(|_| time::Date::parse(text, &day).map(|day| day.midnight().assume_utc().unix_timestamp()));
    let at_ms = at.ok().and_then(|seconds| u64::try_from(seconds).ok()).ok_or_else(malformed_xml)? * 1000;
    if at_ms % DAY_MS == 0 { Ok(at_ms) } else { Err(invalid_argument("'Date' must be at midnight GMT")) }
}

pub fn lifecycle_to_xml(rules: &[LifecycleRule]) -> XmlDocument {
    let mut document = XmlDocument::new("LifecycleConfiguration");
    for rule in rules {
        document.open("Rule").text_element("ID", &rule.id);
        match rule.is_old_style {
            true => drop(document.text_element("Prefix", &rule.prefix)),
            false => write_filter(&mut document, rule),
        }
        document.text_element("Status", if rule.enabled { "Enabled" } else { "Disabled" });
        if let Some(expiration) = rule.expiration {
            document.open("Expiration");
            match expiration {
                Expiration::Days(days) => document.display_element("Days", days),
                Expiration::Date(date) => document.text_element("Date", &format_iso_8601(date)),
                Expiration::DeleteMarkers => document.text_element("ExpiredObjectDeleteMarker", "true"),
            };
            document.close();
        } else if rule.keeps_delete_markers {
            document.open("Expiration").text_element("ExpiredObjectDeleteMarker", "false").close();
        }
        for Transition { when, class } in &rule.transitions {
            match *when {
                TransitionTime::Days(days) => document.open("Transition").display_element("Days", days),
                TransitionTime::Date(date) => document.open("Transition").text_element("Date", &format_iso_8601(date)),
                TransitionTime::Noncurrent(noncurrent) => {
                    write_noncurrent(document.open("NoncurrentVersionTransition"), noncurrent)
                }
            };
            document.text_element("StorageClass", class).close();
        }
        if let Some(noncurrent) = rule.noncurrent {
            document.open("NoncurrentVersionExpiration");
            match noncurrent.days {
                0 => document.display_element("NewerNoncurrentVersions", noncurrent.kept),
                _ => write_noncurrent(&mut document, noncurrent),
            };
            document.close();
        }
        if let Some(days) = rule.abort_after_days {
            document.open("AbortIncompleteMultipartUpload").display_element("DaysAfterInitiation", days).close();
        }
        document.close();
    }
    document
}

fn write_noncurrent(document: &mut XmlDocument, NoncurrentAge { days, kept }: NoncurrentAge) -> &mut XmlDocument {
    document.display_element("NoncurrentDays", days);
    if kept > 0 {
        document.display_element("NewerNoncurrentVersions", kept);
    }
    document
}

fn write_filter(document: &mut XmlDocument, rule: &LifecycleRule) {
    let sizes = [("ObjectSizeGreaterThan", rule.larger_than), ("ObjectSizeLessThan", rule.smaller_than)];
    let sizes = sizes.iter().filter_map(|(name, size)| Some((*name, (*size)?)));
    let condition_count = sizes.clone().count() + rule.tags.len();
    let needs_and = condition_count + usize::from(!rule.prefix.is_empty()) > 1;
    document.open("Filter");
    if needs_and {
        document.open("And");
    }
    if condition_count == 0 || !rule.prefix.is_empty() {
        document.text_element("Prefix", &rule.prefix);
    }
    for (name, size) in sizes {
        document.display_element(name, size);
    }
    for (key, value) in &rule.tags {
        document.open("Tag").text_element("Key", key).text_element("Value", value).close();
    }
    if needs_and {
        document.close();
    }
    document.close();
}

#[cfg(test)]
mod tests {

    use super::*;

    fn read(rule: &str) -> Result<LifecycleRule, Code> {
        let document = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        parse_lifecycle_xml(document.as_bytes()).map(|mut rules| rules.remove(0)).map_err(|error| error.code)
    }

    const TAG: &str = "<Tag><Key>k</Key><Value>v</Value></Tag>";
    const DAYS: &str = "<Expiration><Days>3</Days></Expiration>";

    fn rule_with_filter(filter: &str, action: &str) -> String {
        format!("<ID>a</ID><Status>Enabled</Status><Filter>{filter}</Filter>{action}")
    }

    const HEAD: &str = "<ID>a</ID><Status>Enabled</Status><Filter><Prefix>p/</Prefix></Filter>";

    #[test]
    fn configurations_round_trip() {
        let filter = "<Filter><And><Prefix>p</Prefix><ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter>";
        for rule in [
            rule_with_filter(TAG, DAYS),
            rule_with_filter(&format!("<And><Prefix>p</Prefix>{TAG}{}</And>", TAG.replace('k', "l")), DAYS),
            rule_with_filter("<ObjectSizeLessThan>5</ObjectSizeLessThan>", DAYS),
            rule_with_filter("", DAYS),
            format!("{HEAD}{DAYS}"),
            format!("{HEAD}<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
            format!("<ID>a</ID><Status>Disabled</Status>{filter}<Expiration><Date>2030-01-01T00:00:00.000Z</Date></Expiration>"),
            "<ID>a</ID><Prefix></Prefix><Status>Enabled</Status><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>\
             <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>".to_owned(),
            format!("{HEAD}<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>"),
        ] {
            let read_once = read(&rule).unwrap();
            let written = lifecycle_to_xml(std::slice::from_ref(&read_once)).finish();
            let rewritten = written.split_once("<Rule>").unwrap().1.split_once("</Rule>").unwrap().0;
            assert_eq!(read(rewritten).unwrap(), read_once, "{rule}");
        }
        assert!(
            !read("<Status>Enabled</Status><Prefix/><Expiration><Days>3</Days></Expiration>").unwrap().id.is_empty()
        );
    }

    #[test]
    fn configurations_that_s3_rejects_are_rejected() {
        let days = |days: &str| format!("{HEAD}<Expiration><Days>{days}</Days></Expiration>");
        for (rule, code) in [
            (
                // Two prefixes are ambiguous.
                "<Status>Enabled</Status><Filter><Prefix>p</Prefix><And><Prefix>q</Prefix></And></Filter><Expiration>\
                 <Days>3</Days></Expiration>"
                    .to_owned(),
                Code::MalformedXML,
            ),
            (days("0"), Code::InvalidArgument),
            (days("-1"), Code::InvalidArgument),
            (days("x"), Code::MalformedXML),
            (HEAD.to_owned(), Code::InvalidRequest),
            (days("1").replace("Enabled", "enabled"), Code::MalformedXML),
            (days("1").replace(">a<", &format!(">{}<", "a".repeat(256))), Code::InvalidArgument),
            (format!("<Prefix/>{}", days("1")), Code::MalformedXML),
            (format!("{HEAD}<Expiration><Days>1</Days><Date>2030-01-01</Date></Expiration>"), Code::MalformedXML),
            (format!("{HEAD}<Expiration><Date>2030-01-01T01:00:00Z</Date></Expiration>"), Code::InvalidArgument),
            (format!("{HEAD}<Expiration><Date>20200101</Date></Expiration>"), Code::MalformedXML),
            (
                format!("{HEAD}<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>"),
                Code::NotImplemented,
            ),
            (
                format!(
                    "{HEAD}<Transition><Date>1970-08-23T01:02:07Z</Date><StorageClass>GLACIER</StorageClass></Transition>"
                ),
                Code::InvalidArgument,
            ),
            (rule_with_filter("<Tag><Key>k</Key></Tag>", DAYS), Code::MalformedXML),
            (rule_with_filter(&format!("{TAG}<And>{TAG}</And>"), DAYS), Code::MalformedXML),
            (rule_with_filter(&format!("<And>{TAG}{TAG}</And>"), DAYS), Code::InvalidTag),
            (
                rule_with_filter(
                    TAG,
                    "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
                ),
                Code::InvalidRequest,
            ),
            (
                rule_with_filter(
                    TAG,
                    "<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation>\
                     </AbortIncompleteMultipartUpload>",
                ),
                Code::InvalidRequest,
            ),
        ] {
            assert_eq!(read(&rule), Err(code), "{rule}");
        }
        let twice = format!("<Rule>{}</Rule>", days("1")).repeat(2);
        let document = format!("<LifecycleConfiguration>{twice}</LifecycleConfiguration>");
        assert_eq!(parse_lifecycle_xml(document.as_bytes()).unwrap_err().code, Code::InvalidArgument);
    }
}
