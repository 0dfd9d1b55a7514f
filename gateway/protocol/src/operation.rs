//! Parses a request's target (bucket, key and query) from the raw URI, and names every S3 operation.
//!
//! A request acts on exactly the resource that was signed; the admin API accepts no presigned URLs.

use std::borrow::Cow;
use std::net::IpAddr;

use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::VersionId;
use percent_encoding::percent_decode_str;

use crate::error::{Code, S3Error};
use crate::params::RequestParams;

/// Maximum length of an object key, in bytes of UTF-8.
pub const MAX_KEY_LEN: usize = 1_024;

/// Maximum number of query parameters.
const MAX_PARAMS: usize = 256;

macro_rules! operations {
    ($($name:ident)*) => {
        /// Every S3 operation, implemented or not, under its S3 name.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Operation { $($name,)* }

        impl Operation {
            /// All operations.
            pub const ALL: &[Self] = &[$(Operation::$name,)*];

            /// The S3 name, as used in logs and metrics.
            pub fn as_str(self) -> &'static str {
                match self { $(Operation::$name => stringify!($name),)* }
            }
        }
    };
}

operations! {
    ListBuckets
    CreateBucket HeadBucket DeleteBucket GetBucketLocation GetBucketVersioning GetBucketAcl
    ListObjects ListObjectsV2 ListObjectVersions ListMultipartUploads DeleteObjects
    GetObject HeadObject PutObject CopyObject DeleteObject GetObjectAttributes GetObjectAcl
    CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload AbortMultipartUpload ListParts

    PostObject PutBucketVersioning PutBucketAcl PutObjectAcl GetBucketAbac PutBucketAbac
    GetBucketAccelerateConfiguration PutBucketAccelerateConfiguration DeleteBucketAnalyticsConfiguration
    GetBucketAnalyticsConfiguration ListBucketAnalyticsConfigurations PutBucketAnalyticsConfiguration
    DeleteBucketCors GetBucketCors PutBucketCors DeleteBucketEncryption GetBucketEncryption PutBucketEncryption
    DeleteBucketIntelligentTieringConfiguration GetBucketIntelligentTieringConfiguration
    ListBucketIntelligentTieringConfigurations PutBucketIntelligentTieringConfiguration
    DeleteBucketInventoryConfiguration GetBucketInventoryConfiguration ListBucketInventoryConfigurations
    PutBucketInventoryConfiguration DeleteBucketLifecycle GetBucketLifecycleConfiguration
    PutBucketLifecycleConfiguration GetBucketLogging PutBucketLogging
    UpdateBucketMetadataAnnotationTableConfiguration DeleteBucketMetadataConfiguration
    GetBucketMetadataConfiguration CreateBucketMetadataConfiguration
    UpdateBucketMetadataInventoryTableConfiguration UpdateBucketMetadataJournalTableConfiguration
    DeleteBucketMetadataTableConfiguration GetBucketMetadataTableConfiguration
    CreateBucketMetadataTableConfiguration DeleteBucketMetricsConfiguration GetBucketMetricsConfiguration
    ListBucketMetricsConfigurations PutBucketMetricsConfiguration GetBucketNotificationConfiguration
    PutBucketNotificationConfiguration GetObjectLockConfiguration PutObjectLockConfiguration
    DeleteBucketOwnershipControls GetBucketOwnershipControls PutBucketOwnershipControls DeleteBucketPolicy
    GetBucketPolicy PutBucketPolicy GetBucketPolicyStatus DeletePublicAccessBlock GetPublicAccessBlock
    PutPublicAccessBlock DeleteBucketReplication GetBucketReplication PutBucketReplication GetBucketRequestPayment
    PutBucketRequestPayment CreateSession DeleteBucketTagging GetBucketTagging PutBucketTagging
    DeleteBucketWebsite GetBucketWebsite PutBucketWebsite DeleteObjectAnnotation GetObjectAnnotation
    ListObjectAnnotations PutObjectAnnotation UpdateObjectEncryption GetObjectLegalHold PutObjectLegalHold
    RenameObject RestoreObject GetObjectRetention PutObjectRetention SelectObjectContent DeleteObjectTagging
    GetObjectTagging PutObjectTagging GetObjectTorrent GetPart GetBucketDefaultStorageClass PutBucketDefaultStorageClass

    TagResource UntagResource ListTagsForResource

    ListenBucketNotification ListenNotification
}

/// The bucket, object key and query parameters of a request.
#[derive(Debug, Clone, Default)]
pub struct RequestTarget {
    /// The bucket name, percent-decoded once and otherwise untouched. Empty if the request has no bucket.
    pub bucket: String,
    /// The object key, percent-decoded once and otherwise untouched. Empty if the request has no key.
    pub key: String,
    pub query: RequestParams,
    /// Whether the host names the bucket.
    pub virtual_host: bool,
}

/// The object version that a request addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RequestedVersion {
    #[default]
    Current,
    Null,
    Id(String),
}

impl RequestedVersion {
    /// Parses the `versionId` parameter, or a version named in DeleteObjects or in a copy source.
    ///
    /// # Errors
    /// `InvalidArgument` for a malformed version id.
    pub fn parse(text: Option<&str>) -> Result<Self, S3Error> {
        let is_id_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        let problem = match text {
            None => return Ok(Self::Current),
            Some("null") => return Ok(Self::Null),
            Some("") => "Version id cannot be the empty string",
            Some(id) if id.len() <= 128 && id.bytes().all(is_id_byte) => return Ok(Self::Id(id.to_owned())),
            Some(_) => "Invalid version id specified",
        };
        Err(S3Error::with_message(Code::InvalidArgument, problem)
            .with_detail("ArgumentName", "versionId")
            .with_detail("ArgumentValue", text.unwrap_or_default()))
    }

    /// Converts to the version selector that metadata queries use.
    ///
    /// # Errors
    /// `InvalidArgument` for an id that is not in Cairn's format.
    pub fn to_selector(&self) -> Result<VersionSelector, S3Error> {
        match self {
            Self::Current => Ok(VersionSelector::Current),
            Self::Null => Ok(VersionSelector::Null),
            Self::Id(id) => match id.parse() {
                Ok(version) => Ok(VersionSelector::Id(version)),
                Err(_) => Err(S3Error::with_message(Code::InvalidArgument, "Invalid version id specified")
                    .with_detail("ArgumentName", "versionId")
                    .with_detail("ArgumentValue", id.as_str())),
            },
        }
    }
}

/// Formats a version id as listings show it.
pub fn format_version_id(version: VersionId, is_null: bool) -> String {
    if is_null { "null".to_owned() } else { version.to_string() }
}

impl RequestTarget {
    /// Whether the request addresses the service, a bucket or an object.
    pub fn resource_level(&self) -> ResourceLevel {
        match (self.bucket.is_empty(), self.key.is_empty()) {
            (true, _) => ResourceLevel::Service,
            (false, true) => ResourceLevel::Bucket,
            (false, false) => ResourceLevel::Object,
        }
    }

    /// Parses a raw URI. If the host is `bucket.DOMAIN` for one of `domains`, it names the bucket. For any other host,
    /// including `s3.DOMAIN` and an IP address, the first path segment does. Nothing is normalised: `//`, `.` and `..`
    /// are part of the key, and `+` is a literal plus.
    ///
    /// The path is decoded before it is split, because the signature covers the decoded path. All spellings for which
    /// one signature is valid therefore address the same resource.
    pub fn parse(host: &str, raw_path: &str, raw_query: Option<&str>, domains: &[String]) -> Result<Self, S3Error> {
        let path = match raw_path.strip_prefix('/') {
            Some(path) => percent_decode(path)?,
            None if raw_path.is_empty() => String::new(),
            None => return Err(Code::InvalidURI.into()),
        };
        let host_bucket = bucket_of_host(host, domains);
        let virtual_host = host_bucket.is_some();
        let (bucket, key) = match host_bucket {
            Some(bucket) => (bucket, path),
            None => match path.split_once('/') {
                Some((bucket, key)) => (bucket.to_owned(), key.to_owned()),
                None => (path, String::new()),
            },
        };
        if bucket.is_empty() && !key.is_empty() {
            return Err(Code::InvalidBucketName.into());
        }
        if key.len() > MAX_KEY_LEN {
            return Err(S3Error::new(Code::KeyTooLongError)
                .with_detail("Size", key.len().to_string())
                .with_detail("MaxSizeAllowed", MAX_KEY_LEN.to_string()));
        }
        Ok(Self { bucket, key, query: parse_query(raw_query.unwrap_or(""))?, virtual_host })
    }
}

impl RequestTarget {
    /// Parses a website request. The whole path is the key, and the query is ignored.
    ///
    /// # Errors
    /// `InvalidURI`, `KeyTooLongError`.
    pub fn for_website(bucket: String, raw_path: &str) -> Result<Self, S3Error> {
        let key = percent_decode(raw_path.strip_prefix('/').ok_or(Code::InvalidURI)?)?;
        if key.len() > MAX_KEY_LEN {
            return Err(Code::KeyTooLongError.into());
        }
        Ok(Self { bucket, key, query: RequestParams::default(), virtual_host: true })
    }
}

/// Returns the bucket whose website `host` addresses: the part of `host` before the longest matching domain in
/// `websites`, or the whole host if it equals that domain. Returns `None` if no website domain matches, or if an S3 API
/// domain in `domains` that is at least as long also matches.
pub fn website_bucket_of_host(host: &str, websites: &[String], domains: &[String]) -> Option<String> {
    if websites.is_empty() {
        return None;
    }
    let host = normalise_host(host)?;
    let ends_with = |name: &&String| {
        let before = host.len().checked_sub(name.len()).and_then(|at| host.split_at_checked(at));
        before.is_some_and(|(before, end)| {
            end.eq_ignore_ascii_case(name) && !end.is_empty() && (before.is_empty() || before.ends_with('.'))
        })
    };
    let longest = |names: &[String]| names.iter().filter(ends_with).map(String::len).max();
    let length = longest(websites)?;
    if longest(domains) >= Some(length) {
        return None;
    }
    let bucket = host[..host.len() - length].strip_suffix('.').filter(|bucket| !bucket.is_empty());
    Some(bucket.unwrap_or(&host).to_owned())
}

/// Normalises a host for comparison with domains. Returns `None` for an IP address.
fn normalise_host(host: &str) -> Option<String> {
    let host = without_port(host);
    if host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
        return None;
    }
    Some(host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase())
}

/// Parses a raw query into percent-decoded parameters. `+` means a space.
pub fn parse_query(raw: &str) -> Result<RequestParams, S3Error> {
    let mut params = Vec::new();
    for pair in raw.split('&').filter(|pair| !pair.is_empty()) {
        if params.len() == MAX_PARAMS {
            let problem = format!("The request has too many query parameters: the limit is {MAX_PARAMS}.");
            return Err(S3Error::with_message(Code::InvalidURI, problem));
        }
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        params.push((percent_decode(&plus_to_space(name))?, percent_decode(&plus_to_space(value))?));
    }
    Ok(RequestParams(params))
}

fn plus_to_space(text: &str) -> Cow<'_, str> {
    if text.contains('+') { Cow::Owned(text.replace('+', " ")) } else { Cow::Borrowed(text) }
}

/// Percent-decodes once. A `%` without two hexadecimal digits, and bytes that are not UTF-8, are `InvalidURI`.
fn percent_decode(raw: &str) -> Result<String, S3Error> {
    if !raw.contains('%') {
        return Ok(raw.to_owned());
    }
    let bytes = raw.as_bytes();
    let is_complete_escape =
        |at: usize| bytes.get(at + 1..at + 3).is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit));
    if bytes.iter().enumerate().any(|(at, byte)| *byte == b'%' && !is_complete_escape(at)) {
        return Err(Code::InvalidURI.into());
    }
    let mut decoded = Vec::with_capacity(raw.len());
    decoded.extend(percent_decode_str(raw));
    String::from_utf8(decoded).map_err(|_| Code::InvalidURI.into())
}

/// Returns the bucket that `host` names in a virtual-hosted-style request, or `None` for path style.
fn bucket_of_host(host: &str, domains: &[String]) -> Option<String> {
    let host = normalise_host(host)?;
    if domains.iter().any(|domain| domain.eq_ignore_ascii_case(&host)) {
        return None;
    }
    // If several domains match, the longest wins: the operator configured it deliberately.
    domains
        .iter()
        .filter(|domain| !domain.is_empty() && host.len() > domain.len() + 1)
        .filter(|domain| {
            let (bucket, tail) = host.split_at(host.len() - domain.len());
            tail.eq_ignore_ascii_case(domain) && bucket.ends_with('.')
        })
        .max_by_key(|domain| domain.len())
        .map(|domain| host[..host.len() - domain.len() - 1].to_owned())
        // `s3` is too short for a bucket, and a common name for an endpoint. Other invalid names stay errors, because
        // path style would send a request for a mistyped bucket to the bucket that its key begins with.
        .filter(|bucket| bucket != "s3")
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if !name.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// The kind of resource that a request addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceLevel {
    Service,
    Bucket,
    Object,
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::VersionId;

    use super::*;

    fn domains() -> Vec<String> {
        ["localhost", "s3.example.org", "example.org"].map(str::to_owned).to_vec()
    }

    fn parse_bucket_and_key(host: &str, path: &str) -> (String, String) {
        let target = RequestTarget::parse(host, path, None, &domains()).unwrap();
        (target.bucket, target.key)
    }

    fn pair(bucket: &str, key: &str) -> (String, String) {
        (bucket.to_owned(), key.to_owned())
    }

    #[test]
    fn path_style_takes_the_bucket_from_the_path() {
        for host in
            ["localhost", "localhost:9000", "127.0.0.1:9000", "[::1]:9000", "::1", "elsewhere.net", "", "LOCALHOST"]
        {
            assert_eq!(parse_bucket_and_key(host, "/bucket/a/b"), pair("bucket", "a/b"), "{host}");
            assert_eq!(parse_bucket_and_key(host, "/bucket"), pair("bucket", ""), "{host}");
            assert_eq!(parse_bucket_and_key(host, "/bucket/"), pair("bucket", ""), "{host}");
            assert_eq!(parse_bucket_and_key(host, "/"), pair("", ""), "{host}");
        }
    }

    #[test]
    fn virtual_host_style_takes_the_bucket_from_the_host() {
        assert_eq!(parse_bucket_and_key("bucket.localhost:9000", "/a/b"), pair("bucket", "a/b"));
        assert_eq!(parse_bucket_and_key("BUCKET.localhost", "/"), pair("bucket", ""));
        assert_eq!(parse_bucket_and_key("bucket.localhost.", "/k"), pair("bucket", "k"));
        assert_eq!(parse_bucket_and_key("a.b.s3.example.org", "/k"), pair("a.b", "k"));
        assert_eq!(parse_bucket_and_key("s3.example.org", "/a/k"), pair("a", "k"));
        assert_eq!(parse_bucket_and_key("b.example.org", "//k"), pair("b", "/k"));
        assert_eq!(parse_bucket_and_key("S3.localhost:9000", "/a/k"), pair("a", "k"));
        assert_eq!(parse_bucket_and_key("no_bucket.localhost", "/a/k"), pair("no_bucket", "a/k"));
        assert_eq!(parse_bucket_and_key("notlocalhost", "/a/k"), pair("a", "k"));
    }

    #[test]
    fn a_host_is_either_a_website_or_an_s3_endpoint() {
        let websites = ["web.example.org", "www.shop.org", "s3.example.org"].map(str::to_owned);
        let website_bucket = |host: &str| website_bucket_of_host(host, &websites, &domains());
        for (host, bucket) in [
            ("b.web.example.org", "b"),
            ("B.Web.Example.Org.:8080", "b"),
            ("a.b.web.example.org", "a.b"),
            ("www.shop.org", "www.shop.org"),
            ("web.example.org", "web.example.org"),
            (".web.example.org", ".web.example.org"),
        ] {
            assert_eq!(website_bucket(host).as_deref(), Some(bucket), "{host}");
        }
        // A host that matches both kinds of domain is an S3 host.
        for host in
            ["b.s3.example.org", "s3.example.org", "b.example.org", "shop.org", "xweb.example.org", "127.0.0.1", ""]
        {
            assert_eq!(website_bucket(host), None, "{host}");
        }
        assert_eq!(RequestTarget::for_website("b".to_owned(), "/a%20b//c+").unwrap().key, "a b//c+");
    }

    #[test]
    fn a_key_is_decoded_once_and_never_normalised() {
        assert_eq!(parse_bucket_and_key("localhost", "/b//x"), pair("b", "/x"));
        assert_eq!(parse_bucket_and_key("localhost", "/b/a//b/../c/./d/"), pair("b", "a//b/../c/./d/"));
        assert_eq!(parse_bucket_and_key("localhost", "/b/a%2Fb%252F"), pair("b", "a/b%2F"));
        assert_eq!(parse_bucket_and_key("localhost", "/b/a+b%20c"), pair("b", "a+b c"));
        assert_eq!(parse_bucket_and_key("localhost", "/b/%C3%A9%00"), pair("b", "é\0"));
    }

    proptest::proptest! {
        #[test]
        fn all_spellings_of_a_signed_path_are_one_resource(
            pieces in proptest::collection::vec((proptest::char::range('!', '~'), 0..3), 1..30),
            host in proptest::sample::select(vec!["localhost", "bucket.localhost"]),
        ) {
            let spell = |(character, spelling): &(char, i32)| match spelling {
                0 if !matches!(character, '%' | '?' | '#') => character.to_string(),
                1 => format!("%{:02x}", u32::from(*character)),
                _ => format!("%{:02X}", u32::from(*character)),
            };
            let raw: String = pieces.iter().map(spell).collect();
            let decoded: Vec<String> = pieces.iter().map(|(character, _)| character.to_string()).collect();
            let canonical = percent_encoding::utf8_percent_encode(&decoded.concat(), percent_encoding::NON_ALPHANUMERIC)
                .to_string()
                .replace("%2F", "/");
            let parse = |path: &str| {
                let target = RequestTarget::parse(host, &format!("/{path}"), None, &domains());
                target.map(|target| (target.bucket, target.key)).map_err(|error| error.code)
            };
            proptest::prop_assert_eq!(parse(&raw), parse(&canonical));
        }

        #[test]
        fn any_key_comes_through_a_uri(key in "[^/].{0,200}") {
            let path = format!("/b/{}", percent_encoding::utf8_percent_encode(&key, percent_encoding::NON_ALPHANUMERIC));
            proptest::prop_assert_eq!(parse_bucket_and_key("localhost", &path), pair("b", &key));
            let query = format!("prefix={}", &path[3..]);
            let query = parse_query(&query).unwrap();
            proptest::prop_assert_eq!(query.get("prefix"), Some(key.as_str()));
        }
    }

    #[test]
    fn undecodable_input_is_an_invalid_uri() {
        for path in ["/b/%", "/b/%2", "/b/%zz", "/b/%ff", "/%/k", "*", "b/k"] {
            let error = RequestTarget::parse("localhost", path, None, &domains()).unwrap_err();
            assert_eq!(error.code, Code::InvalidURI, "{path}");
        }
        assert_eq!(parse_query("prefix=%f").unwrap_err().code, Code::InvalidURI);
        assert_eq!(parse_query(&"a&".repeat(300)).unwrap_err().code, Code::InvalidURI);
    }

    #[test]
    fn a_key_has_at_most_1024_bytes() {
        let path = |len| format!("/b/{}", "k".repeat(len));
        assert!(RequestTarget::parse("localhost", &path(1_024), None, &domains()).is_ok());
        let error = RequestTarget::parse("localhost", &path(1_025), None, &domains()).unwrap_err();
        assert_eq!(error.code, Code::KeyTooLongError);
    }

    #[test]
    fn a_path_without_a_bucket_is_refused() {
        let error = RequestTarget::parse("localhost", "//k", None, &domains()).unwrap_err();
        assert_eq!(error.code, Code::InvalidBucketName);
    }

    #[test]
    fn parameters_keep_their_order_and_a_plus_is_a_space() {
        let params = parse_query("b=1&a=x+y%2B%3D&&c&d=&b=2").unwrap();
        let expected = [("b", "1"), ("a", "x y+="), ("c", ""), ("d", ""), ("b", "2")];
        assert_eq!(params.0, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(params.get("b"), Some("1"));
        assert!(params.has("c") && !params.has("e"));
    }

    #[test]
    fn a_version_id_is_null_or_in_cairns_format() {
        assert_eq!(RequestedVersion::parse(None).unwrap(), RequestedVersion::Current);
        assert_eq!(RequestedVersion::parse(Some("null")).unwrap(), RequestedVersion::Null);
        assert_eq!(RequestedVersion::Null.to_selector().unwrap(), VersionSelector::Null);
        let id = VersionId { log_index: 300, position: 2 };
        assert_eq!(
            RequestedVersion::parse(Some(&id.to_string())).unwrap().to_selector().unwrap(),
            VersionSelector::Id(id)
        );
        for other in ["abcDEF123._-", "000000000000012C00000002", "1", &"0".repeat(25)] {
            assert_eq!(
                RequestedVersion::parse(Some(other)).unwrap().to_selector().unwrap_err().code,
                Code::InvalidArgument
            );
        }
        for text in ["", "a b", "a/b", &"a".repeat(129)] {
            assert_eq!(RequestedVersion::parse(Some(text)).unwrap_err().code, Code::InvalidArgument, "{text}");
        }
    }
}
