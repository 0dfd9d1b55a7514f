//! Byte ranges. A malformed range is ignored in a read, but rejected in UploadPartCopy. No I/O.
//!
//! Sources: RFC 9110, section 14; Amazon S3 API Reference, GetObject and UploadPartCopy.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::ByteSelection;

/// The offsets of a range's first and last byte, inclusive.
pub type ByteSpan = (u64, u64);

/// Parses a `Range` header. Returns `None` in the cases where S3 returns the whole object: multiple ranges, another
/// unit, invalid syntax (including spaces), or a last byte before the first.
pub fn parse_range(text: &str) -> Option<ByteSelection> {
    let (unit, range) = text.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes") {
        return None;
    }
    match range.split_once('-')? {
        ("", last) => Some(ByteSelection::Suffix(parse_offset(last)?)),
        (first, "") => Some(ByteSelection::From(parse_offset(first)?)),
        (first, last) => {
            let first = parse_offset(first)?;
            let last = parse_offset(last)?;
            (first <= last).then_some(ByteSelection::Between(first, last))
        }
    }
}

/// Resolves a range against an object of `size` bytes. Returns `None` if the range is unsatisfiable. Do not pass a part
/// number, which would resolve to the whole object.
pub fn resolve_range(selection: ByteSelection, size: u64) -> Option<ByteSpan> {
    let end = size.checked_sub(1)?;
    match selection {
        ByteSelection::From(first) => (first <= end).then_some((first, end)),
        ByteSelection::Between(first, last) => (first <= end && first <= last).then_some((first, last.min(end))),
        ByteSelection::Suffix(count) => (count > 0).then(|| (size.saturating_sub(count), end)),
        ByteSelection::All | ByteSelection::Nothing | ByteSelection::Part(_) | ByteSelection::PartHead(_) => {
            Some((0, end))
        }
    }
}

/// Returns whether `selection` is a suffix range of an empty object, for which S3 returns an empty 200. Parquet
/// readers, which read the end of a file first, depend on that response. Any other range of an empty object is
/// unsatisfiable.
pub fn is_suffix_of_empty_object(selection: ByteSelection, size: u64) -> bool {
    size == 0 && matches!(selection, ByteSelection::Suffix(1..))
}

/// Formats the value of `Content-Range`.
pub fn format_content_range((first, last): ByteSpan, size: u64) -> String {
    format!("bytes {first}-{last}/{size}")
}

/// Parses `x-amz-copy-source-range`, which must be `bytes=first-last` with both offsets.
///
/// # Errors
/// `InvalidArgument` for any other form.
pub fn parse_copy_range(text: &str) -> Result<ByteSpan, S3Error> {
    let parse = || {
        let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
        let first = parse_offset(first)?;
        let last = parse_offset(last)?;
        (first <= last).then_some((first, last))
    };
    parse().ok_or_else(|| {
        S3Error::with_message(
            Code::InvalidArgument,
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
             zero-based offsets of the first and last bytes to copy",
        )
        .with_detail("ArgumentName", "x-amz-copy-source-range")
        .with_detail("ArgumentValue", text)
    })
}

/// Checks that a copied range lies within its source.
///
/// # Errors
/// `InvalidArgument` if the range extends past the end of the source.
pub fn check_copy_range((first, last): ByteSpan, size: u64) -> Result<ByteSpan, S3Error> {
    if last < size {
        return Ok((first, last));
    }
    let problem = format!("Range specified is not valid for source object of size: {size}");
    Err(S3Error::with_message(Code::InvalidArgument, problem)
        .with_detail("ArgumentName", "x-amz-copy-source-range")
        .with_detail("ArgumentValue", format!("bytes={first}-{last}")))
}

/// Parses a string of digits. Values too large for 64 bits saturate, which puts them past the end of any object.
fn parse_offset(text: &str) -> Option<u64> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_three_forms_of_a_range_are_read() {
        assert_eq!(parse_range("bytes=0-0"), Some(ByteSelection::Between(0, 0)));
        assert_eq!(parse_range("bytes=4-7"), Some(ByteSelection::Between(4, 7)));
        assert_eq!(parse_range("bytes=4-"), Some(ByteSelection::From(4)));
        assert_eq!(parse_range("bytes=-7"), Some(ByteSelection::Suffix(7)));
        assert_eq!(parse_range("bytes=-0"), Some(ByteSelection::Suffix(0)));
        assert_eq!(parse_range("Bytes=1-2"), Some(ByteSelection::Between(1, 2)));
        assert_eq!(parse_range("bytes=0-99999999999999999999999"), Some(ByteSelection::Between(0, u64::MAX)));
    }

    #[test]
    fn anything_but_a_single_byte_range_is_ignored() {
        for text in [
            "",
            "bytes",
            "bytes=",
            "bytes=-",
            "bytes=a-b",
            "bytes=1-2,4-5",
            "lines=1-2",
            "bytes=7-4",
            "1-2",
            "bytes=1",
            "bytes=+1-2",
            "bytes=1--2",
            "bytes=-1-2",
            "bytes=0x1-2",
            "bytes= -1",
            "bytes=- 1",
            "bytes= 1-2",
            "bytes=1 -2",
            "bytes=1- 2",
            "bytes=1-\t",
            "bytes =1-2",
        ] {
            assert_eq!(parse_range(text), None, "{text}");
        }
    }

    #[test]
    fn no_range_of_an_empty_object_is_satisfiable() {
        for selection in [ByteSelection::From(0), ByteSelection::Between(0, 0), ByteSelection::Suffix(5)] {
            assert_eq!(resolve_range(selection, 0), None);
        }
        assert!(is_suffix_of_empty_object(ByteSelection::Suffix(5), 0));
        for (selection, size) in [
            (ByteSelection::From(0), 0),
            (ByteSelection::Between(0, 0), 0),
            (ByteSelection::Suffix(0), 0),
            (ByteSelection::Suffix(5), 1),
        ] {
            assert!(!is_suffix_of_empty_object(selection, size));
        }
    }

    #[test]
    fn a_copied_range_has_one_form_only() {
        assert_eq!(parse_copy_range("bytes=0-9").ok(), Some((0, 9)));
        for text in [
            "0-2",
            "bytes=0",
            "bytes=hello-world",
            "bytes=0-bar",
            "bytes=hello-",
            "bytes=0-2,3-5",
            "bytes=-5",
            "bytes=5-",
            "bytes=3-2",
        ] {
            assert_eq!(parse_copy_range(text).unwrap_err().code, Code::InvalidArgument, "{text}");
        }
    }

    #[test]
    fn a_copied_range_must_lie_within_its_source() {
        assert_eq!(check_copy_range((0, 4), 5).ok(), Some((0, 4)));
        assert_eq!(check_copy_range((4, 4), 5).ok(), Some((4, 4)));
        assert_eq!(check_copy_range((0, 5), 5).unwrap_err().code, Code::InvalidArgument);
        assert_eq!(check_copy_range((0, 0), 0).unwrap_err().code, Code::InvalidArgument);
    }

    /// The bytes of a range, one by one.
    fn model_offsets(selection: ByteSelection, size: u64) -> Vec<u64> {
        (0..size)
            .filter(|at| match selection {
                ByteSelection::From(first) => *at >= first,
                ByteSelection::Between(first, last) => (first..=last).contains(at),
                ByteSelection::Suffix(count) => *at + count >= size,
                _ => true,
            })
            .collect()
    }

    proptest! {
        #[test]
        fn a_resolved_range_matches_the_model(
            first in 0u64..40, last in 0u64..40, form in 0..3, size in 0u64..32,
        ) {
            let text = match form {
                0 => format!("bytes={first}-{last}"),
                1 => format!("bytes={first}-"),
                _ => format!("bytes=-{last}"),
            };
            match parse_range(&text) {
                None => prop_assert!(form == 0 && last < first),
                Some(selection) => {
                    let span = resolve_range(selection, size);
                    let bytes: Vec<u64> = span.map_or_else(Vec::new, |(first, last)| (first..=last).collect());
                    prop_assert_eq!(model_offsets(selection, size), bytes);
                }
            }
        }

        #[test]
        fn no_input_makes_the_parsers_panic(text in ".{0,40}") {
            let _ = parse_range(&text);
            let _ = parse_copy_range(&text);
        }
    }
}
