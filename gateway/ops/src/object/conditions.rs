//! Conditional requests. Read conditions are evaluated here, against the object's metadata from one query. Write
//! conditions are only parsed here; the state machine evaluates them when it applies the command.
//!
//! Sources: RFC 9110, section 13; Amazon S3 API Reference, GetObject, CopyObject, PutObject, DeleteObject.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{format_http_date, trim_xml_whitespace};
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::record::{ETag, VersionRecord};
use cairn_storage_base::types::UnixMillis;
use http::header::{ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LAST_MODIFIED};
use http::{HeaderMap, HeaderValue};

use super::dates::parse_http_date;

/// An ETag that matches no object. A condition with a malformed ETag must fail like any other mismatch: 412 if the
/// object exists, 404 if it does not.
const UNMATCHABLE_ETAG: ETag = ETag { md5: [0; 16], parts: Some(0) };

/// Parses an ETag, quoted or not, weak or not. Returns `None` if it is not in the format that Cairn generates.
pub fn parse_etag(text: &str) -> Option<ETag> {
    let text = unquote(trim_xml_whitespace(text));
    let (digest, parts) = match text.split_once('-') {
        Some((digest, parts)) => (digest, Some(parts.parse().ok()?)),
        None => (text, None),
    };
    let mut md5 = [0; 16];
    hex::decode_to_slice(digest, &mut md5).ok()?;
    Some(ETag { md5, parts })
}

/// Parses an ETag in a condition. A malformed value becomes an ETag that never matches.
pub fn etag_or_unmatchable(text: &str) -> ETag {
    parse_etag(text).unwrap_or(UNMATCHABLE_ETAG)
}

/// Formats an ETag for a response, in quotes.
pub fn quote_etag(etag: &ETag) -> String {
    format!("\"{etag}\"")
}

/// Parses the condition of a PutObject, a CopyObject or a multipart upload. `If-Match: *` and `If-None-Match` with
/// an ETag, which S3 does not implement, follow RFC 9110.
///
/// # Errors
/// `NotImplemented` if both headers are present, for a list of ETags, and for an `If-None-Match` that cannot be an
/// ETag.
pub fn parse_write_condition(headers: &HeaderMap) -> Result<WriteCondition, S3Error> {
    let not_implemented = |name: &str| {
        let message = format!("We don't accept the provided value of {name} header for this API");
        S3Error::from(Code::NotImplemented).with_detail("Header", name).with_detail("additionalMessage", message)
    };
    match (condition_header(headers, IF_MATCH), condition_header(headers, IF_NONE_MATCH)) {
        (None, None) => Ok(WriteCondition::Always),
        (None, Some(text)) if is_wildcard(text) => Ok(WriteCondition::Absent),
        (Some(text), None) if is_wildcard(text) => Ok(WriteCondition::Exists),
        (Some(text), None) if !text.contains(',') => Ok(WriteCondition::ETag(etag_or_unmatchable(text))),
        (None, Some(text))
            if looks_like_etag(unquote(trim_xml_whitespace(text)))
                && headers.get_all(IF_NONE_MATCH).iter().count() == 1 =>
        {
            Ok(WriteCondition::NotETag(etag_or_unmatchable(text)))
        }
        (Some(_), None) => Err(not_implemented("If-Match")),
        (None, Some(_)) => Err(not_implemented("If-None-Match")),
        (Some(_), Some(_)) => Err(S3Error::from(Code::NotImplemented)
            .with_detail("Header", "If-Match,If-None-Match")
            .with_detail("additionalMessage", "Multiple conditional request headers present in the request")),
    }
}

/// Parses the condition of a DeleteObject, which supports only `If-Match`.
///
/// # Errors
/// `NotImplemented` for a list of ETags and for `If-None-Match`.
pub fn parse_delete_condition(headers: &HeaderMap) -> Result<WriteCondition, S3Error> {
    match parse_write_condition(headers)? {
        WriteCondition::Absent | WriteCondition::NotETag(_) => Err(Code::NotImplemented.into()),
        condition => Ok(condition),
    }
}

/// The four conditional headers of a read, or their equivalents for a copy (`x-amz-copy-source-if-*`) or a rename.
#[derive(Debug, Default)]
struct ReadConditions<'a> {
    if_match: Option<&'a str>,
    if_none_match: Option<&'a str>,
    modified_since: Option<&'a str>,
    unmodified_since: Option<&'a str>,
}

/// The conditional header whose condition failed. The variant order is used to index arrays of header names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailedCondition {
    Match,
    NoneMatch,
    ModifiedSince,
    UnmodifiedSince,
}

impl<'a> ReadConditions<'a> {
    fn from_headers(headers: &'a HeaderMap) -> Self {
        Self {
            if_match: condition_header(headers, IF_MATCH),
            if_none_match: condition_header(headers, IF_NONE_MATCH),
            modified_since: condition_header(headers, IF_MODIFIED_SINCE),
            unmodified_since: condition_header(headers, IF_UNMODIFIED_SINCE),
        }
    }

    /// Evaluates the conditions with S3's precedence: `If-Match` overrides `If-Unmodified-Since`, and `If-None-Match`
    /// overrides `If-Modified-Since`. Unparsable dates and an `If-Modified-Since` in the future are ignored.
    fn evaluate(&self, etag: &ETag, modified_ms: UnixMillis, now_ms: UnixMillis) -> Result<(), FailedCondition> {
        let modified = to_unix_seconds(modified_ms);
        if let Some(list) = self.if_match {
            if !etag_list_matches(list, etag, false) {
                return Err(FailedCondition::Match);
            }
        } else if let Some(date) = self.unmodified_since.and_then(parse_http_date)
            && modified > date
        {
            return Err(FailedCondition::UnmodifiedSince);
        }
        if let Some(list) = self.if_none_match {
            if etag_list_matches(list, etag, true) {
                return Err(FailedCondition::NoneMatch);
            }
        } else if let Some(date) = self.modified_since.and_then(parse_http_date)
            && date <= to_unix_seconds(now_ms)
            && modified <= date
        {
            return Err(FailedCondition::ModifiedSince);
        }
        Ok(())
    }
}

/// Evaluates the conditions of a GET or HEAD.
///
/// # Errors
/// `PreconditionFailed`, or `NotModified` with the headers that a 304 carries.
pub fn check_read_conditions(headers: &HeaderMap, record: &VersionRecord, now_ms: UnixMillis) -> Result<(), S3Error> {
    let conditions = ReadConditions::from_headers(headers);
    conditions.evaluate(&record.etag, record.modified_ms, now_ms).map_err(|failed| match failed {
        FailedCondition::Match => precondition_failed_error("If-Match"),
        FailedCondition::UnmodifiedSince => precondition_failed_error("If-Unmodified-Since"),
        FailedCondition::NoneMatch | FailedCondition::ModifiedSince => not_modified_error(record),
    })
}

/// Evaluates the conditions on the source of a copy.
///
/// # Errors
/// `PreconditionFailed` for any failed condition, because a copy never returns 304.
pub fn check_copy_conditions(headers: &HeaderMap, record: &VersionRecord, now_ms: UnixMillis) -> Result<(), S3Error> {
    let conditions = ReadConditions {
        if_match: condition_header(headers, "x-amz-copy-source-if-match"),
        if_none_match: condition_header(headers, "x-amz-copy-source-if-none-match"),
        modified_since: condition_header(headers, "x-amz-copy-source-if-modified-since"),
        unmodified_since: condition_header(headers, "x-amz-copy-source-if-unmodified-since"),
    };
    conditions.evaluate(&record.etag, record.modified_ms, now_ms).map_err(|failed| {
        precondition_failed_error(match failed {
            FailedCondition::Match => "x-amz-copy-source-If-Match",
            FailedCondition::NoneMatch => "x-amz-copy-source-If-None-Match",
            FailedCondition::ModifiedSince => "x-amz-copy-source-If-Modified-Since",
            FailedCondition::UnmodifiedSince => "x-amz-copy-source-If-Unmodified-Since",
        })
    })
}

/// Evaluates the conditions on the source of a RenameObject.
///
/// # Errors
/// `PreconditionFailed`.
pub fn check_rename_source_conditions(
    headers: &HeaderMap,
    record: &VersionRecord,
    now_ms: UnixMillis,
) -> Result<(), S3Error> {
    let names = [
        "x-amz-rename-source-if-match",
        "x-amz-rename-source-if-none-match",
        "x-amz-rename-source-if-modified-since",
        "x-amz-rename-source-if-unmodified-since",
    ];
    let [if_match, if_none_match, modified_since, unmodified_since] = names.map(|name| condition_header(headers, name));
    let conditions = ReadConditions { if_match, if_none_match, modified_since, unmodified_since };
    let failed = conditions.evaluate(&record.etag, record.modified_ms, now_ms);
    failed.map_err(|failed| precondition_failed_error(names[failed as usize]))
}

/// Evaluates the conditions on the destination of a RenameObject. `record` is the object at the destination, if any.
///
/// # Errors
/// `PreconditionFailed`.
pub fn check_rename_target_conditions(
    headers: &HeaderMap,
    record: Option<&VersionRecord>,
    now_ms: UnixMillis,
) -> Result<(), S3Error> {
    let conditions = ReadConditions::from_headers(headers);
    let result = match record {
        Some(record) => conditions.evaluate(&record.etag, record.modified_ms, now_ms),
        None if conditions.if_match.is_some() => Err(FailedCondition::Match),
        None if conditions.modified_since.is_some() => Err(FailedCondition::ModifiedSince),
        None => Ok(()),
    };
    let names = ["If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since"];
    result.map_err(|failed| precondition_failed_error(names[failed as usize]))
}

/// Returns whether the `Range` header applies: `If-Range` is absent or matches this version.
pub fn range_applies(headers: &HeaderMap, record: &VersionRecord) -> bool {
    let Some(text) = condition_header(headers, IF_RANGE) else { return true };
    match parse_http_date(text) {
        Some(date) => date == to_unix_seconds(record.modified_ms),
        None => {
            !trim_xml_whitespace(text).starts_with("W/")
                && unquote(trim_xml_whitespace(text)) == record.etag.to_string()
        }
    }
}

/// Returns the name of the header that a write condition came from.
pub(crate) fn condition_header_name(condition: &WriteCondition) -> Option<&'static str> {
    match condition {
        WriteCondition::Always => None,
        WriteCondition::Exists | WriteCondition::ETag(_) => Some("If-Match"),
        WriteCondition::Absent | WriteCondition::NotETag(_) => Some("If-None-Match"),
    }
}

/// Builds a 412. Clients such as Python's s3fs choose their exception by its `Condition` element.
pub(crate) fn precondition_failed_error(condition: &str) -> S3Error {
    S3Error::from(Code::PreconditionFailed).with_detail("Condition", condition)
}

/// Builds a 304 with the headers that RFC 9110, section 15.4.5 requires.
fn not_modified_error(record: &VersionRecord) -> S3Error {
    let mut error = S3Error::from(Code::NotModified).with_header(LAST_MODIFIED, format_http_date(record.modified_ms));
    if let Ok(etag) = HeaderValue::try_from(quote_etag(&record.etag)) {
        error = error.with_header(ETAG, etag);
    }
    let cache_headers = [
        (http::header::CACHE_CONTROL, &record.attributes.cache_control),
        (http::header::EXPIRES, &record.attributes.expires),
    ];
    for (name, text) in cache_headers {
        if let Some(text) = text.as_deref().and_then(cairn_gateway_protocol::attributes::to_header_value) {
            error = error.with_header(name, text);
        }
    }
    error
}

fn to_unix_seconds(at: UnixMillis) -> i64 {
    i64::try_from(at / 1000).unwrap_or(i64::MAX)
}

/// Returns a condition header's value. A value that is not valid text is treated as a mismatch, never ignored.
fn condition_header(headers: &HeaderMap, name: impl http::header::AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn is_wildcard(text: &str) -> bool {
    trim_xml_whitespace(text) == "*"
}

/// Returns whether `text` could be an ETag. Other values are rejected, because a client that sends a quoted `"*"` or an
/// empty `If-None-Match` does not intend an unconditional overwrite.
fn looks_like_etag(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Strips the `W/` prefix and the quotes.
fn unquote(text: &str) -> &str {
    let text = text.strip_prefix("W/").unwrap_or(text);
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// Returns whether a list of ETags, or `*`, matches `etag`. Weak ETags match only if `allow_weak` is set.
fn etag_list_matches(list: &str, etag: &ETag, allow_weak: bool) -> bool {
    let etag = etag.to_string();
    is_wildcard(list)
        || list.split(',').map(str::trim).any(|item| (allow_weak || !item.starts_with("W/")) && unquote(item) == etag)
}

#[cfg(test)]
#[path = "conditions_test.rs"]
mod tests;
