//! Percent-encoding of object keys in responses.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Appends `value` percent-encoded for `encoding-type=url`; letters, digits and `-_.*/` are unchanged. A space becomes
/// `%20`, not `+` as in S3, because clients decode `%20` correctly whether or not they read `+` as a space.
pub fn push_url_encoded(out: &mut String, value: &str) {
    out.extend(utf8_percent_encode(value, URL_ENCODED));
}

pub(crate) const URL_ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*').remove(b'/');
