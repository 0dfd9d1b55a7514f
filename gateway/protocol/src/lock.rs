//! Parses and formats Object Lock headers, XML documents and bucket defaults. The state machine enforces the locks.
//! Does no I/O.
//!
//! Source: the S3 User Guide, "Locking objects with Object Lock"; API Reference, PutObjectRetention,
//! PutObjectLegalHold, PutObjectLockConfiguration.

use bytes::Bytes;
use cairn_gateway_policy::{ConditionContext, ConditionValue};
use cairn_storage_api::meta::record::{
    BucketObjectLock, DefaultRetention, LockMode, Retention, RetentionPeriod, VersionLock,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::error::{Code, S3Error, invalid_argument, not_implemented};
use crate::xml::{XmlReader, format_iso_8601, malformed_xml, set_once, trim_xml_whitespace};

const MODE_HEADER: &str = "x-amz-object-lock-mode";
const RETAIN_UNTIL_HEADER: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";
const BYPASS_HEADER: &str = "x-amz-bypass-governance-retention";

/// The policy condition keys that describe the Object Lock settings that a write requests.
pub const LOCK_CONDITION_KEYS: [&str; 4] = [
    "s3:object-lock-mode",
    "s3:object-lock-retain-until-date",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-legal-hold",
];

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum default retention period, in days (100 years).
const MAX_RETENTION_DAYS: u32 = 36_500;

/// Parses the body of PutObjectLockConfiguration.
///
/// # Errors
/// `MalformedXML`, or `InvalidRetentionPeriod` for a period under one day or over 100 years. `NotImplemented` for an
/// event hold.
pub fn read_lock_configuration(document: &[u8]) -> Result<BucketObjectLock, S3Error> {
    XmlReader::new(document, "ObjectLockConfiguration")?.parse_with(|reader| {
        let mut enabled = None;
        let mut rule = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "ObjectLockEnabled" => set_once(&mut enabled, reader.read_text_and_leave()?)?,
                "Rule" => set_once(&mut rule, read_default_retention(reader)?)?,
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        if enabled.as_deref() == Some("Enabled") {
            Ok(BucketObjectLock { default: rule })
        } else {
            Err(malformed_xml())
        }
    })
}

/// Parses the content of a `Rule` element, including its end tag.
fn read_default_retention(reader: &mut XmlReader<'_>) -> Result<DefaultRetention, S3Error> {
    if reader.enter_next_child()?.as_deref() != Some("DefaultRetention") {
        return Err(malformed_xml());
    }
    let mut mode = None;
    let mut period = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Mode" => set_once(&mut mode, parse_lock_mode(&reader.read_text_and_leave()?).ok_or_else(malformed_xml)?)?,
            "Days" => {
                set_once(&mut period, RetentionPeriod::Days(parse_period_count(&reader.read_text_and_leave()?)?))?
            }
            "Years" => {
                set_once(&mut period, RetentionPeriod::Years(parse_period_count(&reader.read_text_and_leave()?)?))?
            }
            "DefaultEventHold" => return Err(not_implemented("Object Lock event holds")),
            _ => return Err(malformed_xml()),
        }
    }
    if reader.enter_next_child()?.is_some() {
        return Err(malformed_xml());
    }
    let (mode, period) = mode.zip(period).ok_or_else(malformed_xml)?;
    if !(DAY_MS..=u64::from(MAX_RETENTION_DAYS) * DAY_MS).contains(&period.as_millis()) {
        return Err(Code::InvalidRetentionPeriod.into());
    }
    Ok(DefaultRetention { mode, period })
}

/// The retention and legal hold that a write requests for its new object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestedLock {
    pub retention: Option<Retention>,
    pub legal_hold: Option<bool>,
}

impl RequestedLock {
    /// Parses the `x-amz-object-lock-*` headers.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid value, for only one of mode and date, or for a date in the past.
    pub fn from_headers(headers: &HeaderMap, now_ms: u64) -> Result<Self, S3Error> {
        let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or("?"));
        let retention = match (text(MODE_HEADER), text(RETAIN_UNTIL_HEADER)) {
            (None, None) => None,
            (Some(mode), Some(until)) => {
                let mode = parse_lock_mode(mode).ok_or_else(|| invalid_argument("Unknown wormMode directive."))?;
                let until_ms = parse_rfc_3339_ms(until)
                    .ok_or_else(|| invalid_argument("The retain until date must be provided in ISO 8601 format"))?;
                Some(require_future_date(Retention { mode, until_ms }, now_ms)?)
            }
            _ => {
                return Err(invalid_argument(format!("{RETAIN_UNTIL_HEADER} and {MODE_HEADER} must both be supplied")));
            }
        };
        let legal_hold = match text(LEGAL_HOLD_HEADER) {
            None => None,
            Some("ON") => Some(true),
            Some("OFF") => Some(false),
            Some(_) => return Err(invalid_argument("Legal Hold must be either of 'ON' or 'OFF'")),
        };
        Ok(Self { retention, legal_hold })
    }

    /// Adds the values of the condition keys in [`LOCK_CONDITION_KEYS`] to the policy `context`. Remaining days are
    /// rounded up, with a tolerance of one second.
    pub fn add_condition_keys(&self, context: &mut ConditionContext<'static>, now_ms: u64) {
        let [mode, until, days, hold] = LOCK_CONDITION_KEYS;
        if let Some(retention) = self.retention {
            context.push(mode, lock_mode_name(retention.mode));
            context.push(until, ConditionValue::Time(retention.until_ms));
            context.push(days, retention.until_ms.saturating_sub(now_ms + 1000).div_ceil(DAY_MS).cast_signed());
        }
        if let Some(legal_hold) = self.legal_hold {
            context.push(hold, legal_hold_name(legal_hold));
        }
    }

    /// Encodes the retention and legal hold for storage with a multipart upload. The bucket's default retention is
    /// applied when the upload completes.
    pub fn encode_for_upload(&self) -> Option<Bytes> {
        VersionLock { legal_hold: self.legal_hold, retention: self.retention }.encode()
    }

    /// Encodes the retention and legal hold for storage with an object written now, applying the bucket's default
    /// retention if none was requested. Returns `None` if the bucket has no Object Lock configuration.
    pub fn encode_for_object(&self, bucket_lock: Option<&BucketObjectLock>, now_ms: u64) -> Option<Bytes> {
        let default_retention = bucket_lock?.default.map(|default| default.starting_at(now_ms));
        VersionLock { legal_hold: self.legal_hold, retention: self.retention.or(default_retention) }.encode()
    }
}

/// Whether the request asks to bypass `GOVERNANCE` mode.
pub fn requests_governance_bypass(headers: &HeaderMap) -> bool {
    headers.get(BYPASS_HEADER).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

/// Parses the body of PutObjectRetention. An empty `Retention` element removes the retention.
///
/// # Errors
/// `MalformedXML`, or `InvalidArgument` for a date in the past. `NotImplemented` for an event hold.
pub fn parse_retention_xml(document: &[u8], now_ms: u64) -> Result<Option<Retention>, S3Error> {
    XmlReader::new(document, "Retention")?.parse_with(|reader| {
        let mut mode = None;
        let mut until = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "Mode" => {
                    set_once(&mut mode, parse_lock_mode(&reader.read_text_and_leave()?).ok_or_else(malformed_xml)?)?
                }
                "RetainUntilDate" => {
                    set_once(&mut until, parse_rfc_3339_ms(&reader.read_text_and_leave()?).ok_or_else(malformed_xml)?)?
                }
                "EventHold" | "EventHoldDuration" => return Err(not_implemented("Object Lock event holds")),
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        match (mode, until) {
            (None, None) => Ok(None),
            (Some(mode), Some(until_ms)) => require_future_date(Retention { mode, until_ms }, now_ms).map(Some),
            _ => Err(malformed_xml()),
        }
    })
}

/// Parses the body of PutObjectLegalHold.
///
/// # Errors
/// `MalformedXML`.
pub fn read_legal_hold(document: &[u8]) -> Result<bool, S3Error> {
    XmlReader::new(document, "LegalHold")?.parse_with(|reader| {
        let mut status = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "Status" => set_once(&mut status, reader.read_text_and_leave()?)?,
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        match status.as_deref() {
            Some("ON") => Ok(true),
            Some("OFF") => Ok(false),
            _ => Err(malformed_xml()),
        }
    })
}

/// Adds the object's legal hold and retention to the response headers.
pub fn insert_lock_headers(headers: &mut HeaderMap, label: Option<&Bytes>) {
    if label.is_none() {
        return;
    }
    let VersionLock { legal_hold, retention } = VersionLock::decode_or_lock_forever(label);
    if let Some(legal_hold) = legal_hold {
        headers
            .insert(HeaderName::from_static(LEGAL_HOLD_HEADER), HeaderValue::from_static(legal_hold_name(legal_hold)));
    }
    if let Some(Retention { mode, until_ms }) = retention
        && let Ok(until) = HeaderValue::try_from(format_retain_until(until_ms))
    {
        headers.insert(HeaderName::from_static(MODE_HEADER), HeaderValue::from_static(lock_mode_name(mode)));
        headers.insert(HeaderName::from_static(RETAIN_UNTIL_HEADER), until);
    }
}

pub fn lock_mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Governance => "GOVERNANCE",
        LockMode::Compliance => "COMPLIANCE",
    }
}

pub fn legal_hold_name(legal_hold: bool) -> &'static str {
    if legal_hold { "ON" } else { "OFF" }
}

fn parse_lock_mode(name: &str) -> Option<LockMode> {
    [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| lock_mode_name(*mode) == name)
}

fn parse_period_count(text: &str) -> Result<u32, S3Error> {
    let number: i64 = trim_xml_whitespace(text).parse().map_err(|_| malformed_xml())?;
    u32::try_from(number).map_err(|_| Code::InvalidRetentionPeriod.into())
}

/// Formats a retain-until date. Unlike other timestamps it keeps its milliseconds, so that the date shown is the date
/// enforced. Otherwise a client that sends the date back would be trying to shorten the retention.
pub fn format_retain_until(until_ms: u64) -> String {
    format_iso_8601(until_ms).replace(".000Z", &format!(".{:03}Z", until_ms % 1000))
}

/// Parses an RFC 3339 time into Unix milliseconds.
fn parse_rfc_3339_ms(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(trim_xml_whitespace(text), &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

fn require_future_date(retention: Retention, now_ms: u64) -> Result<Retention, S3Error> {
    if retention.until_ms > now_ms {
        Ok(retention)
    } else {
        Err(invalid_argument("The retain until date must be in the future!"))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parse_lock_headers(pairs: &[(&'static str, &'static str)]) -> Result<RequestedLock, Code> {
        let headers =
            pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        RequestedLock::from_headers(&headers.collect(), 1_000).map_err(|error| error.code)
    }

    #[test]
    fn a_retention_needs_a_mode_and_a_future_date() {
        let retention = Some(Retention { mode: LockMode::Compliance, until_ms: 1_893_456_000_000 });
        let both = [(MODE_HEADER, "COMPLIANCE"), (RETAIN_UNTIL_HEADER, "2030-01-01T00:00:00Z")];
        assert_eq!(parse_lock_headers(&both), Ok(RequestedLock { retention, legal_hold: None }));
        assert_eq!(
            parse_lock_headers(&[(LEGAL_HOLD_HEADER, "ON")]),
            Ok(RequestedLock { retention: None, legal_hold: Some(true) })
        );
        for wrong in [
            &both[..1],
            &both[1..],
            &[(MODE_HEADER, "compliance"), both[1]],
            &[both[0], (RETAIN_UNTIL_HEADER, "soon")],
            &[both[0], (RETAIN_UNTIL_HEADER, "1970-01-01T00:00:01Z")],
            &[(LEGAL_HOLD_HEADER, "on")],
        ] {
            assert_eq!(parse_lock_headers(wrong), Err(Code::InvalidArgument), "{wrong:?}");
        }
    }

    #[test]
    fn the_default_retention_applies_if_none_is_requested() {
        let document =
            b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
            <Mode>GOVERNANCE</Mode><Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        let lock = read_lock_configuration(document).unwrap();
        assert_eq!(BucketObjectLock::decode(&lock.encode()), lock);
        let label = |requested: RequestedLock| {
            VersionLock::decode_or_lock_forever(requested.encode_for_object(Some(&lock), 5).as_ref())
        };
        let default_retention = Retention { mode: LockMode::Governance, until_ms: 1_000 + 2 * DAY_MS };
        assert_eq!(label(RequestedLock::default()).retention, Some(default_retention));
        let explicit = Retention { mode: LockMode::Compliance, until_ms: 7 };
        assert_eq!(label(RequestedLock { retention: Some(explicit), legal_hold: None }).retention, Some(explicit));
        assert_eq!(RequestedLock::default().encode_for_object(None, 5), None);
        assert_eq!(RequestedLock::default().encode_for_object(Some(&BucketObjectLock::default()), 5), None);
    }

    #[test]
    fn incomplete_or_conflicting_configurations_are_rejected() {
        let parse = |rule: &str| {
            let document = format!(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>{rule}\
                 </DefaultRetention></Rule></ObjectLockConfiguration>"
            );
            read_lock_configuration(document.as_bytes()).map_err(|error| error.code)
        };
        let mode = "<Mode>GOVERNANCE</Mode>";
        assert_eq!(parse(mode), Err(Code::MalformedXML));
        assert_eq!(parse("<Days>1</Days>"), Err(Code::MalformedXML));
        assert_eq!(parse(&format!("{mode}<Days>1</Days><Years>1</Years>")), Err(Code::MalformedXML));
        assert_eq!(parse("<Mode>governance</Mode><Days>1</Days>"), Err(Code::MalformedXML));
        for days in ["0", "-1", "36501"] {
            assert_eq!(parse(&format!("{mode}<Days>{days}</Days>")), Err(Code::InvalidRetentionPeriod));
        }
        assert!(read_lock_configuration(b"<ObjectLockConfiguration/>").is_err());
    }

    #[test]
    fn a_retention_is_read_and_an_empty_one_is_none() {
        let until =
            b"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2030-01-01T00:00:00.5Z</RetainUntilDate></Retention>";
        let retention = parse_retention_xml(until, 0).unwrap().unwrap();
        assert_eq!((retention.mode, retention.until_ms), (LockMode::Governance, 1_893_456_000_500));
        assert_eq!(parse_retention_xml(b"<Retention/>", 0).unwrap(), None);
        assert!(parse_retention_xml(b"<Retention><Mode>GOVERNANCE</Mode></Retention>", 0).is_err());
        assert!(read_legal_hold(b"<LegalHold><Status>ON</Status></LegalHold>").unwrap());
        assert!(read_legal_hold(b"<LegalHold><Status>abc</Status></LegalHold>").is_err());
    }
}
