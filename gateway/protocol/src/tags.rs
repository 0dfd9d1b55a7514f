//! Validation and storage format of bucket and object tags. Does no I/O.
//!
//! Source: S3 User Guide, "Categorizing your objects using tags"; API Reference, PutObjectTagging and PutBucketTagging.

use bytes::Bytes;
use http::HeaderMap;

use crate::error::{Code, S3Error};
use crate::operation::parse_query;

/// Maximum length of a tag key, in characters. `MAX_VALUE_LEN` is the limit for a tag value.
const MAX_KEY_LEN: usize = 128;
const MAX_VALUE_LEN: usize = 256;

const TAGGING: &str = "x-amz-tagging";

/// The kind of resource that is tagged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of {
    Object,
    Bucket,
}

/// Tags with unique keys, sorted by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags(Vec<(String, String)>);

impl Tags {
    /// Validates and sorts the tags of an object or a bucket.
    ///
    /// # Errors
    /// `BadRequest` for too many tags; `InvalidTag` for an invalid key or value, or a duplicate key.
    pub fn new(of: Of, mut pairs: Vec<(String, String)>) -> Result<Self, S3Error> {
        let (max, too_many) = match of {
            Of::Object => (10, "Object tags cannot be greater than 10"),
            Of::Bucket => (50, "Bucket tag count cannot be greater than 50"),
        };
        if pairs.len() > max {
            return Err(S3Error::with(Code::BadRequest, too_many));
        }
        for (key, value) in &pairs {
            let problem = if key.is_empty() || !is_text(key, MAX_KEY_LEN) {
                "The TagKey you have provided is invalid"
            } else if key.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("aws:")) {
                "System tags cannot be added/updated by requester"
            } else if !is_text(value, MAX_VALUE_LEN) {
                "The TagValue you have provided is invalid"
            } else {
                continue;
            };
            return Err(S3Error::with(Code::InvalidTag, problem).detail("TagKey", key).detail("TagValue", value));
        }
        pairs.sort_unstable();
        match pairs.windows(2).find(|two| two[0].0 == two[1].0) {
            None => Ok(Self(pairs)),
            Some(two) => Err(S3Error::with(Code::InvalidTag, "Cannot provide multiple Tags with the same key")
                .detail("TagKey", &two[0].0)),
        }
    }

    /// Parses `x-amz-tagging`, which has the form of a query: `key=value&key=value`. Returns no tags for a copy that
    /// keeps its source's tags.
    ///
    /// # Errors
    /// `InvalidArgument` for a malformed query or an empty or duplicate key, and the errors of [`Tags::new`].
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let Some(value) = headers.get(const { http::HeaderName::from_static(TAGGING) }) else {
            return Ok(Self::default());
        };
        if headers.contains_key("x-amz-copy-source") && !Self::are_replaced(headers)? {
            return Ok(Self::default());
        }
        let malformed = || {
            S3Error::with(
                Code::InvalidArgument,
                "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag \
                 name duplicates.",
            )
            .detail("ArgumentName", TAGGING)
            .detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes()))
        };
        let pairs = parse_query(value.to_str().map_err(|_| malformed())?).map_err(|_| malformed())?;
        let is_repeated = |at: usize, key: &String| pairs.0[..at].iter().any(|(before, _)| before == key);
        if pairs.0.iter().enumerate().any(|(at, (key, _))| key.is_empty() || is_repeated(at, key)) {
            return Err(malformed());
        }
        Self::new(Of::Object, pairs.0)
    }

    /// Whether a copy takes its tags from the request instead of from its source.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn are_replaced(headers: &HeaderMap) -> Result<bool, S3Error> {
        crate::params::has_directive(headers, "x-amz-tagging-directive", "tagging", "REPLACE")
    }

    /// Encodes the tags as stored with a bucket or version: JSON, which lifecycle rules also read. `None` if empty.
    pub fn encode(&self) -> Option<Bytes> {
        (!self.0.is_empty()).then(|| Bytes::from(serde_json::to_vec(&self.0).unwrap_or_default()))
    }

    /// Decodes stored tags.
    ///
    /// # Errors
    /// `InternalError`, which is logged, if the stored tags are unreadable. Authorization can depend on tags, so
    /// unreadable tags must not count as none.
    pub fn decode(bytes: Option<&Bytes>) -> Result<Self, S3Error> {
        let Some(bytes) = bytes else { return Ok(Self::default()) };
        serde_json::from_slice(bytes).map(Self).map_err(|error| {
            tracing::error!(%error, "failed to decode stored tags");
            Code::InternalError.into()
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Whether `text` fits in `max_len` characters and has only Unicode letters, digits, spaces and a few symbols.
fn is_text(text: &str, max_len: usize) -> bool {
    let may_be = |character: char| {
        character.is_alphanumeric()
            || character.is_whitespace() && !character.is_control()
            || "+-=._:/@".contains(character)
    };
    text.chars().count() <= max_len && text.chars().all(may_be)
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::MAX_LABELS_LEN;
    use http::HeaderValue;

    use super::*;

    fn tags(of: Of, pairs: &[(&str, &str)]) -> Result<Tags, Code> {
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Tags::new(of, pairs).map_err(|error| error.code)
    }

    fn header(value: &str) -> Result<Vec<(String, String)>, Code> {
        let headers = HeaderMap::from_iter([(TAGGING.parse().unwrap(), HeaderValue::from_str(value).unwrap())]);
        Tags::from_headers(&headers).map(|tags| tags.0).map_err(|error| error.code)
    }

    #[test]
    fn invalid_tags_are_rejected() {
        let (key, value) = ("k".repeat(128), "é".repeat(256));
        assert!(tags(Of::Object, &[(&key, &value), ("a b", ""), ("+-=._:/@", "日本")]).is_ok());
        for pair in [
            (format!("{key}k").as_str(), ""),
            ("k", format!("{value}é").as_str()),
            ("", "v"),
            ("k", "a,b"),
            ("k\n", ""),
            ("aws:k", ""),
            ("AWS:k", ""),
        ] {
            assert_eq!(tags(Of::Object, &[pair]), Err(Code::InvalidTag), "{pair:?}");
        }
        assert_eq!(tags(Of::Bucket, &[("a", "1"), ("b", ""), ("a", "2")]), Err(Code::InvalidTag));
        assert!(tags(Of::Bucket, &[("a", "1"), ("A", "1")]).is_ok(), "keys are case-sensitive");
    }

    #[test]
    fn an_object_has_ten_tags_and_a_bucket_fifty() {
        let keys: Vec<String> = (0..51).map(|number| number.to_string()).collect();
        let ask = |of, count: usize| {
            let pairs: Vec<(&str, &str)> = keys[..count].iter().map(|key| (key.as_str(), "")).collect();
            tags(of, &pairs).map(|tags| tags.len())
        };
        assert_eq!((ask(Of::Object, 10), ask(Of::Object, 11)), (Ok(10), Err(Code::BadRequest)));
        assert_eq!((ask(Of::Bucket, 50), ask(Of::Bucket, 51)), (Ok(50), Err(Code::BadRequest)));
    }

    #[test]
    fn the_header_is_a_query() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(header("foo=b+r%3D&bar"), Ok(vec![pair("bar", ""), pair("foo", "b r=")]));
        assert_eq!(header(""), Ok(Vec::new()));
        for (text, code) in [
            ("a=1&a=1", Code::InvalidArgument),
            ("a=%zz", Code::InvalidArgument),
            ("a=%FF", Code::InvalidArgument),
            ("=1", Code::InvalidArgument),
            ("=", Code::InvalidArgument),
            ("a=%2C", Code::InvalidTag),
        ] {
            assert_eq!(header(text), Err(code), "{text}");
        }
    }

    #[test]
    fn a_copy_has_its_sources_tags_unless_it_says_otherwise() {
        let ask = |directive: &str| {
            let pairs = [("x-amz-copy-source", "b/k"), (TAGGING, "a=b"), ("x-amz-tagging-directive", directive)];
            let pairs = pairs.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_str(value).unwrap()));
            Tags::from_headers(&HeaderMap::from_iter(pairs)).map(|tags| tags.len()).map_err(|error| error.code)
        };
        assert_eq!((ask("COPY"), ask("REPLACE"), ask("replace")), (Ok(0), Ok(1), Err(Code::InvalidArgument)));
    }

    #[test]
    fn the_largest_tag_set_leaves_space_for_the_largest_acl() {
        let keys: Vec<String> = (0..10).map(|number| format!("{number}{}", "𐐀".repeat(127))).collect();
        let value = "𐐀".repeat(256);
        let pairs: Vec<(&str, &str)> = keys.iter().map(|key| (key.as_str(), value.as_str())).collect();
        let tags = tags(Of::Object, &pairs).unwrap();
        let kept = tags.encode().unwrap();
        assert!(kept.len() <= MAX_LABELS_LEN / 2, "{}", kept.len());
        assert_eq!(Tags::decode(Some(&kept)).unwrap(), tags);
        assert!(cairn_storage_api::meta::lifecycle::has_tags(Some(&kept), &tags.0));
        assert_eq!(Tags::default().encode(), None);
        assert_eq!(Tags::decode(Some(&Bytes::from_static(b"?"))).unwrap_err().code, Code::InternalError);
    }
}
