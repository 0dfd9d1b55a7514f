//! Decodes a request's query and builds its canonical form. As in S3, `+` means a space.

use std::borrow::Cow;

const HEX_UPPER: &[u8; 16] = b"0123456789ABCDEF";

/// The parameters of a raw query, undecoded and in order; a parameter without `=` has an empty value.
fn raw_pairs(raw_query: &str) -> impl Iterator<Item = (&str, &str)> {
    raw_query.split('&').filter(|piece| !piece.is_empty()).map(|piece| piece.split_once('=').unwrap_or((piece, "")))
}

/// The parameters of a raw query, decoded and in order.
pub(super) fn decoded_pairs(raw_query: &str) -> impl Iterator<Item = (Cow<'_, [u8]>, Cow<'_, [u8]>)> {
    raw_pairs(raw_query).map(|(name, value)| (decode_component(name), decode_component(value)))
}

/// The parameters of a raw query, decoded and in order. Unlike in [`decoded_pairs`], a parameter without `=` has no
/// value.
pub(super) fn pairs_with_optional_values(
    raw_query: &str,
) -> impl Iterator<Item = (Cow<'_, [u8]>, Option<Cow<'_, [u8]>>)> {
    raw_query.split('&').filter(|piece| !piece.is_empty()).map(|piece| match piece.split_once('=') {
        Some((name, value)) => (decode_component(name), Some(decode_component(value))),
        None => (decode_component(piece), None),
    })
}

fn decode_component(raw: &str) -> Cow<'_, [u8]> {
    if memchr::memchr2(b'%', b'+', raw.as_bytes()).is_some() {
        let mut bytes = Vec::with_capacity(raw.len());
        percent_decode_query(raw.as_bytes()).for_each(|byte| bytes.push(byte));
        Cow::Owned(bytes)
    } else {
        Cow::Borrowed(raw.as_bytes())
    }
}

/// Percent-decodes `raw`. A `%` without two hexadecimal digits after it stands for itself.
pub(super) fn percent_decode(raw: &[u8]) -> impl Iterator<Item = u8> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let byte = *raw.get(at)?;
        if byte == b'%'
            && let (Some(high), Some(low)) = (hex_digit(raw.get(at + 1)), hex_digit(raw.get(at + 2)))
        {
            at += 3;
            return Some(high << 4 | low);
        }
        at += 1;
        Some(byte)
    })
}

/// Percent-decodes part of a query, where `+` means a space and `%2B` a literal plus.
fn percent_decode_query(raw: &[u8]) -> impl Iterator<Item = u8> {
    // Split before decoding, so that `%2B` is not turned into a space.
    raw.split(|byte| *byte == b'+')
        .enumerate()
        .flat_map(|(index, piece)| (index > 0).then_some(b' ').into_iter().chain(percent_decode(piece)))
}

fn hex_digit(byte: Option<&u8>) -> Option<u8> {
    match byte? {
        digit @ b'0'..=b'9' => Some(digit - b'0'),
        digit @ b'a'..=b'f' => Some(digit - b'a' + 10),
        digit @ b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Writes one byte as S3's `UriEncode` does: the unreserved characters of RFC 3986 unchanged, all others as `%XX`.
pub(super) fn write_uri_encoded(out: &mut Vec<u8>, byte: u8) {
    if is_unreserved(byte) {
        out.push(byte);
    } else {
        out.extend_from_slice(&[b'%', HEX_UPPER[usize::from(byte >> 4)], HEX_UPPER[usize::from(byte & 15)]]);
    }
}

/// Writes the canonical query, without the parameter `skip`: names and values encoded, sorted by name, then by value.
pub(super) fn write_canonical_query(out: &mut Vec<u8>, raw_query: &str, skip: Option<&str>) {
    if raw_query.is_empty() {
        return;
    }
    let mut encoded: Vec<_> = raw_pairs(raw_query)
        .map(|(name, value)| (reencode(name), value))
        // Skipped names have only unreserved characters, so encoding does not change them.
        .filter(|(name, _)| skip.is_none_or(|skipped| **name != *skipped.as_bytes()))
        .map(|(name, value)| (name, reencode(value)))
        .collect();
    encoded.sort_unstable();
    out.reserve(raw_query.len());
    for (index, (name, value)) in encoded.iter().enumerate() {
        if index > 0 {
            out.push(b'&');
        }
        out.extend_from_slice(name);
        out.push(b'=');
        out.extend_from_slice(value);
    }
}

fn reencode(raw: &str) -> Cow<'_, [u8]> {
    if raw.bytes().all(is_unreserved) {
        return Cow::Borrowed(raw.as_bytes());
    }
    let mut out = Vec::with_capacity(raw.len() + 8);
    percent_decode_query(raw.as_bytes()).for_each(|byte| write_uri_encoded(&mut out, byte));
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn canonical_query(raw: &str) -> String {
        let mut out = Vec::new();
        write_canonical_query(&mut out, raw, Some("X-Amz-Signature"));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn parameters_are_sorted_by_their_encoded_name_and_then_value() {
        assert_eq!(canonical_query("b=2&a=1&a=0&B=3"), "B=3&a=0&a=1&b=2");
        // `=` sorts after `-`: whole pieces must not be compared.
        assert_eq!(canonical_query("a-b=1&a=2"), "a=2&a-b=1");
        assert_eq!(canonical_query("lifecycle"), "lifecycle=");
        assert_eq!(canonical_query("&&x&=y&"), "=y&x=");
    }

    #[test]
    fn parameters_are_decoded_and_encoded_once() {
        assert_eq!(canonical_query("prefix=a+b%2Bc/d"), "prefix=a%20b%2Bc%2Fd");
        assert_eq!(canonical_query("k=a=b=c"), "k=a%3Db%3Dc");
        assert_eq!(canonical_query("k=%e1%88%b4"), "k=%E1%88%B4");
        assert_eq!(canonical_query("k=%&%zz=%4"), "%25zz=%254&k=%25");
    }

    #[test]
    fn the_signature_is_left_out() {
        assert_eq!(canonical_query("X-Amz-Signature=abc&a=1"), "a=1");
        assert_eq!(canonical_query("X%2DAmz-Signature=abc"), "");
    }

    #[test]
    fn pairs_are_decoded_in_order() {
        let all: Vec<_> = decoded_pairs("b=1+2&a&c=%2B%").map(|(n, v)| (n.into_owned(), v.into_owned())).collect();
        let expected = [("b", "1 2"), ("a", ""), ("c", "+%")];
        assert_eq!(all, expected.map(|(n, v)| (n.as_bytes().to_vec(), v.as_bytes().to_vec())));
    }
}
