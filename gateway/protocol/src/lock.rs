//! Parses and formats Object Lock headers, XML documents and bucket defaults. The state machine enforces the locks.
//! Does no I/O.
//!
//! Source: the S3 User Guide, "Locking objects with Object Lock"; API Reference, PutObjectRetention,
//! PutObjectLegalHold, PutObjectLockConfiguration.

use bytes::Bytes;
use cairn_gateway_policy::{Context, Value};
use cairn_storage_api::meta::record::{DefaultRetention, Lock, LockMode, ObjectLock, Period, Retention};
use http::{HeaderMap, HeaderName, HeaderValue};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::error::{Code, S3Error, invalid_argument, not_implemented};
use crate::xml::{Reader, iso_8601, malformed, once, trim};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
const BYPASS: &str = "x-amz-bypass-governance-retention";

/// The policy condition keys that describe the Object Lock settings that a write requests.
pub const KEYS: [&str; 4] = [
    "s3:object-lock-mode",
    "s3:object-lock-retain-until-date",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-legal-hold",
];

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum default retention period, in days (100 years).
const MAX_DAYS: u32 = 36_500;

/// Parses the body of PutObjectLockConfiguration.
///
/// # Errors
/// `MalformedXML`, or `InvalidRetentionPeriod` for a period under one day or over 100 years. `NotImplemented` for an
/// event hold.
pub fn read_configuration(document: &[u8]) -> Result<ObjectLock, S3Error> {
    Reader::new(document, "ObjectLockConfiguration")?.read(|reader| {
        let (mut enabled, mut rule) = (None, None);
        while let Some(name) = reader.child()? {
            match name.as_str() {
                "ObjectLockEnabled" => once(&mut enabled, reader.text()?)?,
                "Rule" => once(&mut rule, read_default(reader)?)?,
                _ => return Err(malformed()),
            }
        }
        reader.end()?;
        if enabled.as_deref() == Some("Enabled") { Ok(ObjectLock { default: rule }) } else { Err(malformed()) }
    })
}

/// Parses the content of a `Rule` element, including its end tag.
fn read_default(reader: &mut Reader<'_>) -> Result<DefaultRetention, S3Error> {
    if reader.child()?.as_deref() != Some("DefaultRetention") {
        return Err(malformed());
    }
    let (mut mode, mut period) = (None, None);
    while let Some(name) = reader.child()? {
        match name.as_str() {
            "Mode" => once(&mut mode, mode_named(&reader.text()?).ok_or_else(malformed)?)?,
            "Days" => once(&mut period, Period::Days(number(&reader.text()?)?))?,
            "Years" => once(&mut period, Period::Years(number(&reader.text()?)?))?,
            "DefaultEventHold" => return Err(not_implemented("Object Lock event holds")),
            _ => return Err(malformed()),
        }
    }
    if reader.child()?.is_some() {
        return Err(malformed());
    }
    let (mode, period) = mode.zip(period).ok_or_else(malformed)?;
    if !(DAY_MS..=u64::from(MAX_DAYS) * DAY_MS).contains(&period.ms()) {
        return Err(Code::InvalidRetentionPeriod.into());
    }
    Ok(DefaultRetention { mode, period })
}

/// The retention and legal hold that a write requests for its new object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Asked {
    pub retention: Option<Retention>,
    pub legal_hold: Option<bool>,
}

impl Asked {
    /// Parses the `x-amz-object-lock-*` headers.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid value, for only one of mode and date, or for a date in the past.
    pub fn from_headers(headers: &HeaderMap, now_ms: u64) -> Result<Self, S3Error> {
        let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or("?"));
        let retention = match (text(MODE), text(UNTIL)) {
            (None, None) => None,
            (Some(mode), Some(until)) => {
                let mode = mode_named(mode).ok_or_else(|| invalid_argument("Unknown wormMode directive."))?;
                let until_ms = time_of(until)
                    .ok_or_else(|| invalid_argument("The retain until date must be provided in ISO 8601 format"))?;
                Some(in_future(Retention { mode, until_ms }, now_ms)?)
            }
            _ => return Err(invalid_argument(format!("{UNTIL} and {MODE} must both be supplied"))),
        };
        let legal_hold = match text(LEGAL_HOLD) {
            None => None,
            Some("ON") => Some(true),
            Some("OFF") => Some(false),
            Some(_) => return Err(invalid_argument("Legal Hold must be either of 'ON' or 'OFF'")),
        };
        Ok(Self { retention, legal_hold })
    }

    /// Adds the values of the condition keys in [`KEYS`] to the policy `context`. Remaining days are rounded up, with a
    /// tolerance of one second.
    pub fn tell(&self, context: &mut Context<'static>, now_ms: u64) {
        let [mode, until, days, hold] = KEYS;
        if let Some(retention) = self.retention {
            context.push(mode, mode_name(retention.mode));
            context.push(until, Value::Time(retention.until_ms));
            context.push(days, retention.until_ms.saturating_sub(now_ms + 1000).div_ceil(DAY_MS).cast_signed());
        }
        if let Some(legal_hold) = self.legal_hold {
            context.push(hold, hold_name(legal_hold));
        }
    }

    /// Encodes the retention and legal hold for storage with a multipart upload. The bucket's default retention is
    /// applied when the upload completes.
    pub fn label_of_upload(&self) -> Option<Bytes> {
        Lock { legal_hold: self.legal_hold, retention: self.retention }.encode()
    }

    /// Encodes the retention and legal hold for storage with an object written now, applying the bucket's default
    /// retention if none was requested. Returns `None` if the bucket has no Object Lock configuration.
    pub fn label(&self, of_bucket: Option<&ObjectLock>, now_ms: u64) -> Option<Bytes> {
        let by_default = of_bucket?.default.map(|default| default.since(now_ms));
        Lock { legal_hold: self.legal_hold, retention: self.retention.or(by_default) }.encode()
    }
}

/// Whether the request asks to bypass `GOVERNANCE` mode.
pub fn wants_bypass(headers: &HeaderMap) -> bool {
    headers.get(BYPASS).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

/// Parses the body of PutObjectRetention. An empty `Retention` element removes the retention.
///
/// # Errors
/// `MalformedXML`, or `InvalidArgument` for a date in the past. `NotImplemented` for an event hold.
pub fn read_retention(document: &[u8], now_ms: u64) -> Result<Option<Retention>, S3Error> {
    Reader::new(document, "Retention")?.read(|reader| {
        let (mut mode, mut until) = (None, None);
        while let Some(name) = reader.child()? {
            match name.as_str() {
                "Mode" => once(&mut mode, mode_named(&reader.text()?).ok_or_else(malformed)?)?,
                "RetainUntilDate" => once(&mut until, time_of(&reader.text()?).ok_or_else(malformed)?)?,
                "EventHold" | "EventHoldDuration" => return Err(not_implemented("Object Lock event holds")),
                _ => return Err(malformed()),
            }
        }
        reader.end()?;
        match (mode, until) {
            (None, None) => Ok(None),
            (Some(mode), Some(until_ms)) => in_future(Retention { mode, until_ms }, now_ms).map(Some),
            _ => Err(malformed()),
        }
    })
}

/// Parses the body of PutObjectLegalHold.
///
/// # Errors
/// `MalformedXML`.
pub fn read_legal_hold(document: &[u8]) -> Result<bool, S3Error> {
    Reader::new(document, "LegalHold")?.read(|reader| {
        let mut status = None;
        while let Some(name) = reader.child()? {
            match name.as_str() {
                "Status" => once(&mut status, reader.text()?)?,
                _ => return Err(malformed()),
            }
        }
        reader.end()?;
        match status.as_deref() {
            Some("ON") => Ok(true),
            Some("OFF") => Ok(false),
            _ => Err(malformed()),
        }
    })
}

/// Adds the object's legal hold and retention to the response headers.
pub fn insert(headers: &mut HeaderMap, label: Option<&Bytes>) {
    if label.is_none() {
        return;
    }
    let Lock { legal_hold, retention } = Lock::decode(label);
    if let Some(legal_hold) = legal_hold {
        headers.insert(HeaderName::from_static(LEGAL_HOLD), HeaderValue::from_static(hold_name(legal_hold)));
    }
    if let Some(Retention { mode, until_ms }) = retention
        && let Ok(until) = HeaderValue::try_from(format_until(until_ms))
    {
        headers.insert(HeaderName::from_static(MODE), HeaderValue::from_static(mode_name(mode)));
        headers.insert(HeaderName::from_static(UNTIL), until);
    }
}

pub fn mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Governance => "GOVERNANCE",
        LockMode::Compliance => "COMPLIANCE",
    }
}

pub fn hold_name(legal_hold: bool) -> &'static str {
    if legal_hold { "ON" } else { "OFF" }
}

fn mode_named(name: &str) -> Option<LockMode> {
    [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| mode_name(*mode) == name)
}

fn number(text: &str) -> Result<u32, S3Error> {
    let number: i64 = trim(text).parse().map_err(|_| malformed())?;
    u32::try_from(number).map_err(|_| Code::InvalidRetentionPeriod.into())
}

/// Formats a retain-until date. Unlike other timestamps it keeps its milliseconds, so that the date shown is the date
/// enforced. Otherwise a client that sends the date back would be trying to shorten the retention.
pub fn format_until(until_ms: u64) -> String {
    iso_8601(until_ms).replace(".000Z", &format!(".{:03}Z", until_ms % 1000))
}

/// Parses an RFC 3339 time into Unix milliseconds.
fn time_of(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(trim(text), &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

fn in_future(retention: Retention, now_ms: u64) -> Result<Retention, S3Error> {
    if retention.until_ms > now_ms {
        Ok(retention)
    } else {
        Err(invalid_argument("The retain until date must be in the future!"))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn asked(pairs: &[(&'static str, &'static str)]) -> Result<Asked, Code> {
        let headers =
            pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        Asked::from_headers(&headers.collect(), 1_000).map_err(|error| error.code)
    }

    #[test]
    fn a_retention_needs_a_mode_and_a_future_date() {
        let retention = Some(Retention { mode: LockMode::Compliance, until_ms: 1_893_456_000_000 });
        let both = [(MODE, "COMPLIANCE"), (UNTIL, "2030-01-01T00:00:00Z")];
        assert_eq!(asked(&both), Ok(Asked { retention, legal_hold: None }));
        assert_eq!(asked(&[(LEGAL_HOLD, "ON")]), Ok(Asked { retention: None, legal_hold: Some(true) }));
        for wrong in [
            &both[..1],
            &both[1..],
            &[(MODE, "compliance"), both[1]],
            &[both[0], (UNTIL, "soon")],
            &[both[0], (UNTIL, "1970-01-01T00:00:01Z")],
            &[(LEGAL_HOLD, "on")],
        ] {
            assert_eq!(asked(wrong), Err(Code::InvalidArgument), "{wrong:?}");
        }
    }

    #[test]
    fn the_default_retention_applies_if_none_is_requested() {
        let document =
            b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
            <Mode>GOVERNANCE</Mode><Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        let lock = read_configuration(document).unwrap();
        assert_eq!(ObjectLock::decode(&lock.encode()), lock);
        let label = |asked: Asked| Lock::decode(asked.label(Some(&lock), 5).as_ref());
        let by_default = Retention { mode: LockMode::Governance, until_ms: 1_000 + 2 * DAY_MS };
        assert_eq!(label(Asked::default()).retention, Some(by_default));
        let own = Retention { mode: LockMode::Compliance, until_ms: 7 };
        assert_eq!(label(Asked { retention: Some(own), legal_hold: None }).retention, Some(own));
        assert_eq!(Asked::default().label(None, 5), None);
        assert_eq!(Asked::default().label(Some(&ObjectLock::default()), 5), None);
    }

    #[test]
    fn incomplete_or_conflicting_configurations_are_rejected() {
        let parse = |rule: &str| {
            let document = format!(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>{rule}\
                 </DefaultRetention></Rule></ObjectLockConfiguration>"
            );
            read_configuration(document.as_bytes()).map_err(|error| error.code)
        };
        let mode = "<Mode>GOVERNANCE</Mode>";
        assert_eq!(parse(mode), Err(Code::MalformedXML));
        assert_eq!(parse("<Days>1</Days>"), Err(Code::MalformedXML));
        assert_eq!(parse(&format!("{mode}<Days>1</Days><Years>1</Years>")), Err(Code::MalformedXML));
        assert_eq!(parse("<Mode>governance</Mode><Days>1</Days>"), Err(Code::MalformedXML));
        for days in ["0", "-1", "36501"] {
            assert_eq!(parse(&format!("{mode}<Days>{days}</Days>")), Err(Code::InvalidRetentionPeriod));
        }
        assert!(read_configuration(b"<ObjectLockConfiguration/>").is_err());
    }

    #[test]
    fn a_retention_is_read_and_an_empty_one_is_none() {
        let until =
            b"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2030-01-01T00:00:00.5Z</RetainUntilDate></Retention>";
        let retention = read_retention(until, 0).unwrap().unwrap();
        assert_eq!((retention.mode, retention.until_ms), (LockMode::Governance, 1_893_456_000_500));
        assert_eq!(read_retention(b"<Retention/>", 0).unwrap(), None);
        assert!(read_retention(b"<Retention><Mode>GOVERNANCE</Mode></Retention>", 0).is_err());
        assert!(read_legal_hold(b"<LegalHold><Status>ON</Status></LegalHold>").unwrap());
        assert!(read_legal_hold(b"<LegalHold><Status>abc</Status></LegalHold>").is_err());
    }
}
