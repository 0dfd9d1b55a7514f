//! Reads, validates and writes a bucket's lifecycle configuration.
//!
//! Source: Amazon S3 API Reference, PutBucketLifecycleConfiguration.

use cairn_storage_api::meta::lifecycle::{COLDER_CLASSES, Expiration, Noncurrent, Rule, Tag, Transition, When};
use rand::Rng;

use super::tagging::read_tag;
use super::{Document, Reader, iso_8601, malformed, malformed_because, once, too_many, trim};
use crate::error::{Code, S3Error, invalid_argument, not_implemented};
use crate::tags::{Of, Tags};

/// Maximum rules per bucket, and maximum length of a rule id.
const MAX_RULES: usize = 1_000;
const MAX_ID_LEN: usize = 255;
/// Maximum tags read from a filter: one more than an object may have, so that tag validation reports the excess.
const MAX_TAGS: usize = 11;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The conditions of a filter, each of which may occur at most once.
#[derive(Default, PartialEq)]
struct Filter {
    prefix: Option<String>,
    larger_than: Option<u64>,
    smaller_than: Option<u64>,
    tags: Vec<Tag>,
}

/// Parses and validates the body of PutBucketLifecycleConfiguration.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument`, `InvalidTag`; `InvalidRequest` for a rule without an action, or a tag filter on
/// an action that applies to things without tags; `NotImplemented` for transitions to archive classes.
pub fn read_lifecycle(document: &[u8]) -> Result<Vec<Rule>, S3Error> {
    Reader::of_setting(document, "LifecycleConfiguration")?.read(|reader| {
        let mut rules: Vec<Rule> = Vec::new();
        while let Some(name) = reader.child()? {
            if name != "Rule" {
                return Err(malformed());
            }
            if rules.len() == MAX_RULES {
                return Err(too_many("Rule", MAX_RULES));
            }
            let rule = rule(reader)?;
            if rules.iter().any(|other| other.id == rule.id) {
                return Err(invalid_argument("Rule ID must be unique. Found same ID for more than one rule"));
            }
            rules.push(rule);
        }
        reader.end()?;
        if rules.is_empty() { Err(malformed()) } else { Ok(rules) }
    })
}

fn rule(reader: &mut Reader<'_>) -> Result<Rule, S3Error> {
    let (mut id, mut status, mut old_prefix, mut filter) = (None, None, None, None);
    let (mut expiration, mut noncurrent, mut abort) = (None, None, None);
    let mut transitions: Vec<Transition> = Vec::new();
    while let Some(name) = reader.child()? {
        match name.as_str() {
            "ID" => once(&mut id, reader.text()?)?,
            "Status" => once(&mut status, reader.text()?)?,
            "Prefix" => once(&mut old_prefix, reader.text()?)?,
            "Filter" => once(&mut filter, self::filter(reader)?)?,
            "Expiration" => once(&mut expiration, self::expiration(reader)?)?,
            "NoncurrentVersionExpiration" => once(&mut noncurrent, self::noncurrent(reader)?)?,
            "AbortIncompleteMultipartUpload" => {
                let mut days = None;
                while let Some(name) = reader.child()? {
                    match name.as_str() {
                        "DaysAfterInitiation" => once(&mut days, self::days(&reader.text()?, &name)?)?,
                        _ => return Err(malformed()),
                    }
                }
                once(&mut abort, days.ok_or_else(malformed)?)?;
            }
            "Transition" | "NoncurrentVersionTransition" => {
                let of_current = name == "Transition";
                let new = transition(reader, of_current)?;
                let is_alike = |other: &Transition| matches!(other.when, When::Noncurrent(_)) != of_current;
                if transitions.iter().any(|other| is_alike(other) && other.class == new.class) {
                    let problem = format!("'StorageClass' must be different for '{name}' actions in same 'Rule'");
                    return Err(S3Error::with(Code::InvalidRequest, problem));
                }
                transitions.push(new);
            }
            _ => return Err(malformed()),
        }
    }
    let is_old_style = old_prefix.is_some();
    let filter = match (old_prefix, filter) {
        (None, Some(filter)) => filter,
        (Some(prefix), None) => Filter { prefix: Some(prefix), ..Filter::default() },
        (None, None) => Filter::default(),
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
        return Err(S3Error::with(Code::InvalidRequest, problem));
    }
    let (keeps_delete_markers, expiration) = (expiration == Some(None), expiration.flatten());
    let of_no_object = match (&expiration, &abort) {
        _ if filter.tags.is_empty() => None,
        (_, Some(_)) => Some("AbortIncompleteMultipartUpload"),
        (Some(Expiration::DeleteMarkers), _) => Some("ExpiredObjectDeleteMarker"),
        _ => None,
    };
    if let Some(action) = of_no_object {
        return Err(S3Error::with(Code::InvalidRequest, format!("{action} cannot be specified with Tags.")));
    }
    Ok(Rule {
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

/// Reads a `Filter` or its `And` child, and leaves that element.
fn filter(reader: &mut Reader<'_>) -> Result<Filter, S3Error> {
    let mut found = Filter::default();
    while let Some(name) = reader.child()? {
        match name.as_str() {
            "Prefix" => once(&mut found.prefix, reader.text()?)?,
            "ObjectSizeGreaterThan" => once(&mut found.larger_than, number(&reader.text()?)?)?,
            "ObjectSizeLessThan" => once(&mut found.smaller_than, number(&reader.text()?)?)?,
            "And" if found != Filter::default() => return Err(malformed()),
            "And" => {
                return filter(reader)
                    .and_then(|found| if reader.child()?.is_none() { Ok(found) } else { Err(malformed()) });
            }
            "Tag" if found.tags.len() < MAX_TAGS => found.tags.push(read_tag(reader)?),
            _ => return Err(malformed()),
        }
    }
    let tags = Tags::new(Of::Object, std::mem::take(&mut found.tags))?;
    found.tags = tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(found)
}

/// Reads an `Expiration` element. Returns `None` if it has only `ExpiredObjectDeleteMarker: false`.
fn expiration(reader: &mut Reader<'_>) -> Result<Option<Expiration>, S3Error> {
    let (mut found, mut keeps_markers) = (None, None);
    while let Some(name) = reader.child()? {
        let text = reader.text()?;
        let one = match name.as_str() {
            "Days" => Expiration::Days(days(&text, &name)?),
            "Date" => Expiration::Date(midnight(&text)?),
            "ExpiredObjectDeleteMarker" if trim(&text) == "true" => Expiration::DeleteMarkers,
            "ExpiredObjectDeleteMarker" if trim(&text) == "false" => {
                once(&mut keeps_markers, ())?;
                continue;
            }
            _ => return Err(malformed()),
        };
        once(&mut found, one)?;
    }
    match (found, keeps_markers) {
        (None, None) | (Some(Expiration::DeleteMarkers), Some(())) => Err(malformed()),
        _ => Ok(found),
    }
}

fn noncurrent(reader: &mut Reader<'_>) -> Result<Noncurrent, S3Error> {
    let (mut days, mut kept) = (None, None);
    while let Some(name) = reader.child()? {
        let slot = match name.as_str() {
            "NoncurrentDays" => &mut days,
            "NewerNoncurrentVersions" => &mut kept,
            _ => return Err(malformed()),
        };
        once(slot, self::days(&reader.text()?, &name)?)?;
    }
    if days.is_none() && kept.is_none() {
        return Err(malformed());
    }
    // MinIO allows a number of versions to keep without days. The older versions then expire at the next midnight.
    Ok(Noncurrent { days: days.unwrap_or(0), kept: kept.unwrap_or(0) })
}

fn transition(reader: &mut Reader<'_>, of_current: bool) -> Result<Transition, S3Error> {
    let (mut when, mut kept, mut class) = (None, None, None);
    while let Some(name) = reader.child()? {
        let text = reader.text()?;
        // Unlike an expiration, a transition allows 0 days, which means the next midnight.
        let count = || if trim(&text) == "0" { Ok(0) } else { days(&text, &name) };
        match (name.as_str(), of_current) {
            ("Date", true) => once(&mut when, When::Date(midnight(&text)?))?,
            ("Days", true) | ("NoncurrentDays", false) => once(&mut when, When::Days(count()?))?,
            ("NewerNoncurrentVersions", false) => once(&mut kept, days(&text, &name)?)?,
            ("StorageClass", _) => once(&mut class, trim(&text).to_owned())?,
            _ => return Err(malformed()),
        }
    }
    let when = match when.ok_or_else(malformed)? {
        When::Days(days) if !of_current => When::Noncurrent(Noncurrent { days, kept: kept.unwrap_or(0) }),
        when => when,
    };
    match class.ok_or_else(malformed)? {
        class if COLDER_CLASSES.contains(&class.as_str()) => Ok(Transition { when, class }),
        class if matches!(class.as_str(), "GLACIER" | "DEEP_ARCHIVE") => {
            Err(not_implemented("transitions to archives"))
        }
        _ => Err(malformed_because(format_args!("StorageClass must be one of {}", COLDER_CLASSES.join(", ")))),
    }
}

fn days(text: &str, name: &str) -> Result<u32, S3Error> {
    let days: i64 = trim(text).parse().map_err(|_| malformed())?;
    u32::try_from(days)
        .ok()
        .filter(|days| (1..=i32::MAX.unsigned_abs()).contains(days))
        .ok_or_else(|| invalid_argument(format!("'{name}' must be a positive integer")))
}

fn number(text: &str) -> Result<u64, S3Error> {
    trim(text).parse().map_err(|_| malformed())
}

fn midnight(text: &str) -> Result<u64, S3Error> {
    use time::format_description::well_known::Rfc3339;
    let day = time::macros::format_description!("[year]-[month]-[day]");
    let text = trim(text);
    let at = time::OffsetDateTime::parse(text, &Rfc3339)
        .map(|at| at.unix_timestamp())
        .or_else(|_| time::Date::parse(text, &day).map(|day| day.midnight().assume_utc().unix_timestamp()));
    let at_ms = at.ok().and_then(|seconds| u64::try_from(seconds).ok()).ok_or_else(malformed)? * 1000;
    if at_ms % DAY_MS == 0 { Ok(at_ms) } else { Err(invalid_argument("'Date' must be at midnight GMT")) }
}

pub fn write_lifecycle(rules: &[Rule]) -> Document {
    let mut document = Document::new("LifecycleConfiguration");
    for rule in rules {
        document.open("Rule").text("ID", &rule.id);
        match rule.is_old_style {
            true => drop(document.text("Prefix", &rule.prefix)),
            false => write_filter(&mut document, rule),
        }
        document.text("Status", if rule.enabled { "Enabled" } else { "Disabled" });
        if let Some(expiration) = rule.expiration {
            document.open("Expiration");
            match expiration {
                Expiration::Days(days) => document.display("Days", days),
                Expiration::Date(date) => document.text("Date", &iso_8601(date)),
                Expiration::DeleteMarkers => document.text("ExpiredObjectDeleteMarker", "true"),
            };
            document.close();
        } else if rule.keeps_delete_markers {
            document.open("Expiration").text("ExpiredObjectDeleteMarker", "false").close();
        }
        for Transition { when, class } in &rule.transitions {
            match *when {
                When::Days(days) => document.open("Transition").display("Days", days),
                When::Date(date) => document.open("Transition").text("Date", &iso_8601(date)),
                When::Noncurrent(noncurrent) => {
                    write_noncurrent(document.open("NoncurrentVersionTransition"), noncurrent)
                }
            };
            document.text("StorageClass", class).close();
        }
        if let Some(noncurrent) = rule.noncurrent {
            document.open("NoncurrentVersionExpiration");
            match noncurrent.days {
                0 => document.display("NewerNoncurrentVersions", noncurrent.kept),
                _ => write_noncurrent(&mut document, noncurrent),
            };
            document.close();
        }
        if let Some(days) = rule.abort_after_days {
            document.open("AbortIncompleteMultipartUpload").display("DaysAfterInitiation", days).close();
        }
        document.close();
    }
    document
}

fn write_noncurrent(document: &mut Document, Noncurrent { days, kept }: Noncurrent) -> &mut Document {
    document.display("NoncurrentDays", days);
    if kept > 0 {
        document.display("NewerNoncurrentVersions", kept);
    }
    document
}

fn write_filter(document: &mut Document, rule: &Rule) {
    let sizes = [("ObjectSizeGreaterThan", rule.larger_than), ("ObjectSizeLessThan", rule.smaller_than)];
    let sizes = sizes.iter().filter_map(|(name, size)| Some((*name, (*size)?)));
    let others = sizes.clone().count() + rule.tags.len();
    let are_several = others + usize::from(!rule.prefix.is_empty()) > 1;
    document.open("Filter");
    if are_several {
        document.open("And");
    }
    if others == 0 || !rule.prefix.is_empty() {
        document.text("Prefix", &rule.prefix);
    }
    for (name, size) in sizes {
        document.display(name, size);
    }
    for (key, value) in &rule.tags {
        document.open("Tag").text("Key", key).text("Value", value).close();
    }
    if are_several {
        document.close();
    }
    document.close();
}

#[cfg(test)]
mod tests {

    use super::*;

    fn read(rule: &str) -> Result<Rule, Code> {
        let document = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        read_lifecycle(document.as_bytes()).map(|mut rules| rules.remove(0)).map_err(|error| error.code)
    }

    const TAG: &str = "<Tag><Key>k</Key><Value>v</Value></Tag>";
    const DAYS: &str = "<Expiration><Days>3</Days></Expiration>";

    fn filtered(filter: &str, action: &str) -> String {
        format!("<ID>a</ID><Status>Enabled</Status><Filter>{filter}</Filter>{action}")
    }

    const HEAD: &str = "<ID>a</ID><Status>Enabled</Status><Filter><Prefix>p/</Prefix></Filter>";

    #[test]
    fn configurations_round_trip() {
        let filter = "<Filter><And><Prefix>p</Prefix><ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter>";
        for rule in [
            filtered(TAG, DAYS),
            filtered(&format!("<And><Prefix>p</Prefix>{TAG}{}</And>", TAG.replace('k', "l")), DAYS),
            filtered("<ObjectSizeLessThan>5</ObjectSizeLessThan>", DAYS),
            filtered("", DAYS),
            format!("{HEAD}{DAYS}"),
            format!("{HEAD}<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
            format!("<ID>a</ID><Status>Disabled</Status>{filter}<Expiration><Date>2030-01-01T00:00:00.000Z</Date></Expiration>"),
            "<ID>a</ID><Prefix></Prefix><Status>Enabled</Status><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>\
             <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>".to_owned(),
            format!("{HEAD}<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>"),
        ] {
            let read_once = read(&rule).unwrap();
            let written = write_lifecycle(std::slice::from_ref(&read_once)).finish();
            let again = written.split_once("<Rule>").unwrap().1.split_once("</Rule>").unwrap().0;
            assert_eq!(read(again).unwrap(), read_once, "{rule}");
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
            (filtered("<Tag><Key>k</Key></Tag>", DAYS), Code::MalformedXML),
            (filtered(&format!("{TAG}<And>{TAG}</And>"), DAYS), Code::MalformedXML),
            (filtered(&format!("<And>{TAG}{TAG}</And>"), DAYS), Code::InvalidTag),
            (
                filtered(TAG, "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
                Code::InvalidRequest,
            ),
            (
                filtered(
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
        assert_eq!(read_lifecycle(document.as_bytes()).unwrap_err().code, Code::InvalidArgument);
    }
}
