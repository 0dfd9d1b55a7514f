//! Validation and storage format of bucket and object tags. Does no I/O.
//!
//! Source: S3 User Guide, "Categorizing your objects using tags"; API Reference, PutObjectTagging and PutBucketTagging.

use bytes::Bytes;
use http::HeaderMap;

use crate::error::{Code, S3Error};
use crate::operation::parse_query;

/// Maximum length of a tag key, in characters. `MAX_TAG_VALUE_LEN` is the limit for a tag value.
const MAX_TAG_KEY_LEN: usize = 128;
const MAX_TAG_VALUE_LEN: usize = 256;

const TAGGING_HEADER: &str = "x-amz-tagging";

/// The kind of resource that is tagged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaggedResource {
    Object,
    Bucket,
}

/// Tags with unique keys, sorted by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TagSet(Vec<(String, String)>);

impl TagSet {
    /// Validates and sorts the tags of an object or a bucket.
    ///
    /// # Errors
    /// `BadRequest` for too many tags; `InvalidTag` for an invalid key or value, or a duplicate key.
    pub fn new(resource: TaggedResource, mut pairs: Vec<(String, String)>) -> Result<Self, S3Error> {
        let (max, too_many) = match resource {
            TaggedResource::Object => (10, "Object tags cannot be greater than 10"),
            TaggedResource::Bucket => (50, "Bucket tag count cannot be greater than 50"),
        };
        if pairs.len() > max {
            return Err(S3Error::with_message(Code::BadRequest, too_many));
        }
        for (key, value) in &pairs {
            let problem = if key.is_empty() || !is_valid_tag_text(key, MAX_TAG_KEY_LEN) {
                "The TagKey you have provided is invalid"
            } else if key.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("aws:")) {
                "System tags cannot be added/updated by requester"
            } else if !is_valid_tag_text(value, MAX_TAG_VALUE_LEN) {
                "The TagValue you have provided is invalid"
            } else {
                continue;
            };
            return Err(S3Error::with_message(Code::InvalidTag, problem)
                .with_detail("TagKey", key)
                .with_detail("TagValue", value));
        }
        pairs.sort_unstable();
        match pairs.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            None => Ok(Self(pairs)),
            Some(pair) => {
                Err(S3Error::with_message(Code::InvalidTag, "Cannot provide multiple Tags with the same key")
                    .with_detail("TagKey", &pair[0].0))
            }
        }
    }

    /// Parses `x-amz-tagging`, which has the form of a query: `key=value&key=value`. Returns no tags for a copy that
    /// keeps its source's tags.
    ///
    /// # Errors
    /// `InvalidArgument` for a malformed query or an empty or duplicate key, and the errors of [`TagSet::new`].
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let Some(value) = headers.get(const { http::HeaderName::from_static(TAGGING_HEADER) }) else {
            return Ok(Self::default());
        };
        if headers.contains_key("x-amz-copy-source") && !Self::has_replace_directive(headers)? {
            return Ok(Self::default());
        }
        let malformed = || {
            S3Error::with_message(
                Code::InvalidArgument,
                "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag \
                 name duplicates.",
            )
            .with_detail("ArgumentName", TAGGING_HEADER)
            .with_detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes()))
        };
        let pairs = parse_query(value.to_str().map_err(|_| malformed())?).map_err(|_| malformed())?;
        let is_repeated = |at: usize, key: &String| pairs.0[..at].iter().any(|(before, _)| before == key);
        if pairs.0.iter().enumerate().any(|(at, (key, _))| key.is_empty() || is_repeated(at, key)) {
            return Err(malformed());
        }
        Self::new(TaggedResource::Object, pairs.0)
    }

    /// Whether a copy takes its tags from the request instead of from its source.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn has_replace_directive(headers: &HeaderMap) -> Result<bool, S3Error> {
        crate::params::directive_equals(headers, "x-amz-tagging-directive", "tagging", "REPLACE")
    }

    /// Encodes the tags as stored with a bucket or version: JSON, which lifecycle rules also read. `None` if empty.
    pub fn encode_unless_empty(&self) -> Option<Bytes> {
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
fn is_valid_tag_text(text: &str, max_len: usize) -> bool {
    let is_allowed = |character: char| {
        character.is_alphanumeric()
            || character.is_whitespace() && !character.is_control()
            || "+-=._:/@".contains(character)
    };
    text.chars().count() <= max_len && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::MAX_LABELS_LEN;
    use http::HeaderValue;

    use super::*;

    fn tags(resource: TaggedResource, pairs: &[(&str, &str)]) -> Result<TagSet, Code> {
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        TagSet::new(resource, pairs).map_err(|error| error.code)
    }

    fn parse_header(value: &str) -> Result<Vec<(String, String)>, Code> {
        let headers = HeaderMap::from_iter([(TAGGING_HEADER.parse().unwrap(), HeaderValue::from_str(value).unwrap())]);
        TagSet::from_headers(&headers).map(|tags| tags.0).map_err(|error| error.code)
    }

    #[test]
    fn invalid_tags_are_rejected() {
        let key = "k".repeat(128);
        let value = "é".repeat(256);
        assert!(tags(TaggedResource::Object, &[(&key, &value), ("a b", ""), ("+-=._:/@", "日本")]).is_ok());
        for pair in [
            (format!("{key}k").as_str(), ""),
            ("k", format!("{value}é").as_str()),
            ("", "v"),
            ("k", "a,b"),
            ("k\n", ""),
            ("aws:k", ""),
            ("AWS:k", ""),
        ] {
            assert_eq!(tags(TaggedResource::Object, &[pair]), Err(Code::InvalidTag), "{pair:?}");
        }
        assert_eq!(tags(TaggedResource::Bucket, &[("a", "1"), ("b", ""), ("a", "2")]), Err(Code::InvalidTag));
        assert!(tags(TaggedResource::Bucket, &[("a", "1"), ("A", "1")]).is_ok(), "keys are case-sensitive");
    }

    #[test]
    fn an_object_has_ten_tags_and_a_bucket_fifty() {
        let keys: Vec<String> = (0..51).map(|number| number.to_string()).collect();
        let tag_count = |resource, count: usize| {
            let pairs: Vec<(&str, &str)> = keys[..count].iter().map(|key| (key.as_str(), "")).collect();
            tags(resource, &pairs).map(|tags| tags.len())
        };
        assert_eq!(
            (tag_count(TaggedResource::Object, 10), tag_count(TaggedResource::Object, 11)),
            (Ok(10), Err(Code::BadRequest))
        );
        assert_eq!(
            (tag_count(TaggedResource::Bucket, 50), tag_count(TaggedResource::Bucket, 51)),
            (Ok(50), Err(Code::BadRequest))
        );
    }

    #[test]
    fn the_header_is_a_query() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(parse_header("foo=b+r%3D&bar"), Ok(vec![pair("bar", ""), pair("foo", "b r=")]));
        assert_eq!(parse_header(""), Ok(Vec::new()));
        for (text, code) in [
            ("a=1&a=1", Code::InvalidArgument),
            ("a=%zz", Code::InvalidArgument),
            ("a=%FF", Code::InvalidArgument),
            ("=1", Code::InvalidArgument),
            ("=", Code::InvalidArgument),
            ("a=%2C", Code::InvalidTag),
        ] {
            assert_eq!(parse_header(text), Err(code), "{text}");
        }
    }

    #[test]
    fn a_copy_has_its_sources_tags_unless_it_says_otherwise() {
        let tag_count = |directive: &str| {
            let pairs = [("x-amz-copy-source", "b/k"), (TAGGING_HEADER, "a=b"), ("x-amz-tagging-directive", directive)];
            let pairs = pairs.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_str(value).unwrap()));
            TagSet::from_headers(&HeaderMap::from_iter(pairs)).map(|tags| tags.len()).map_err(|error| error.code)
        };
        assert_eq!(
            (tag_count("COPY"), tag_count("REPLACE"), tag_count("replace")),
            (Ok(0), Ok(1), Err(Code::InvalidArgument))
        );
    }

    #[test]
    fn the_largest_tag_set_leaves_space_for_the_largest_acl() {
        let keys: Vec<String> = (0..10).map(|number| format!("{number}{}", "𐐀".repeat(127))).collect();
        let value = "𐐀".repeat(256);
        let pairs: Vec<(&str, &str)> = keys.iter().map(|key| (key.as_str(), value.as_str())).collect();
        let tags = tags(TaggedResource::Object, &pairs).unwrap();
        let encoded = tags.encode_unless_empty().unwrap();
        assert!(encoded.len() <= MAX_LABELS_LEN / 2, "{}", encoded.len());
        assert_eq!(TagSet::decode(Some(&encoded)).unwrap(), tags);
        assert!(cairn_storage_api::meta::lifecycle::has_all_tags(Some(&encoded), &tags.0));
        assert_eq!(TagSet::default().encode_unless_empty(), None);
        assert_eq!(TagSet::decode(Some(&Bytes::from_static(b"?"))).unwrap_err().code, Code::InternalError);
    }
}
