//! Refuses an upload whose `Content-Range` declares the body to be a fragment. Storing it would replace the whole
//! object or part with that fragment (RFC 9110, 14.5).

use cairn_gateway_protocol::append;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use http::{HeaderMap, HeaderValue};

/// Accepts a range that covers the whole content, as `curl -C -` sends, or that starts at an append's offset.
///
/// # Errors
/// `InvalidRequest` for any other range, and for one that contradicts the body's length.
pub(super) fn reject_partial_upload_range(
    operation: Operation,
    range: &HeaderValue,
    headers: &HeaderMap,
) -> Result<(), S3Error> {
    let number = |name| headers.get(name)?.to_str().ok()?.trim().parse::<u64>().ok();
    let body_len = match operation {
        Operation::PutObject | Operation::UploadPart | Operation::PutObjectAnnotation => {
            number("x-amz-decoded-content-length").or_else(|| number("content-length"))
        }
        // The length of a form includes its fields.
        Operation::PostObject => None,
        _ => return Ok(()),
    };
    let is_harmless = |ContentRangeHeader { start, len, total }| {
        body_len.is_none_or(|body_len| body_len == len)
            && number(append::WRITE_OFFSET_HEADER).map_or(start == 0 && total == Some(len), |offset| offset == start)
    };
    if range.is_empty() || ContentRangeHeader::parse(range).is_some_and(is_harmless) {
        return Ok(());
    }
    let message = "An upload cannot be resumed with Content-Range, because the fragment would replace the whole object \
                   or part. Send all of it without that header (with curl, omit -C), or use a multipart upload.";
    Err(S3Error::with_message(Code::InvalidRequest, message).with_detail("Header", "Content-Range"))
}

struct ContentRangeHeader {
    start: u64,
    len: u64,
    total: Option<u64>,
}

impl ContentRangeHeader {
    fn parse(value: &HeaderValue) -> Option<Self> {
        let text = value.to_str().ok()?.to_ascii_lowercase();
        let range = text.strip_prefix("bytes")?.trim_start_matches([' ', '=']);
        // curl sends the first form for an empty file.
        if matches!(range, "0--1/0" | "*/0") {
            return Some(Self { start: 0, len: 0, total: Some(0) });
        }
        let (span, total) = range.split_once('/')?;
        let (first, last) = span.split_once('-')?;
        let start = first.parse().ok()?;
        let len = last.parse::<u64>().ok()?.checked_sub(start)?.checked_add(1)?;
        Some(Self { start, len, total: total.parse().ok() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(operation: Operation, range: &'static str, others: &[(&'static str, u64)]) -> bool {
        let headers = others.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from(*value))).collect();
        reject_partial_upload_range(operation, &HeaderValue::from_static(range), &headers).is_ok()
    }

    #[test]
    fn only_a_range_of_the_whole_content_is_accepted() {
        let refused = [
            "bytes 5-14/15",
            "bytes 0-9/15",
            "bytes 0-9/*",
            "bytes */10",
            "bytes 9-0/10",
            "bytes 0-18446744073709551615/0",
        ];
        for operation in
            [Operation::PutObject, Operation::UploadPart, Operation::PutObjectAnnotation, Operation::PostObject]
        {
            assert!(accepts(operation, "bytes 0-9/10", &[("content-length", 10)]));
            for range in refused {
                assert!(
                    !accepts(operation, range, &[("content-length", 10)]) && !accepts(operation, range, &[]),
                    "{range}"
                );
            }
        }
        assert!(accepts(Operation::GetObject, "bytes 5-14/15", &[]));
    }

    #[test]
    fn a_range_must_agree_with_the_length_and_the_append_offset() {
        let put = |range, others: &[_]| accepts(Operation::PutObject, range, others);
        assert!(!put("bytes 0-9/10", &[("content-length", 4)]));
        assert!(put("bytes 0-9/10", &[("content-length", 99), ("x-amz-decoded-content-length", 10)]));
        assert!(put("bytes 0--1/0", &[("content-length", 0)]));
        assert!(put("bytes 5-14/15", &[("content-length", 10), (append::WRITE_OFFSET_HEADER, 5)]));
        assert!(!put("bytes 5-14/15", &[("content-length", 10), (append::WRITE_OFFSET_HEADER, 4)]));
    }
}
