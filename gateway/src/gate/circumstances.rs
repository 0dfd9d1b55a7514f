//! What is known of a request besides who sends it: the values of a policy's condition keys.
//!
//! Source: Service Authorization Reference, "Condition keys for Amazon S3"; IAM User Guide, "AWS global condition
//! context keys".

use std::net::IpAddr;
use std::sync::Arc;

use cairn_storage::meta::record::{Author, Way};
use cairn_storage::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::abac;
use super::identity::{ACCOUNT, Identity, Session};
use super::judge::EXISTING_TAG;
use crate::audit::Trail;
use crate::error::{Code, S3Error};
use crate::lock;
use crate::operation::Version;
use crate::ops::object::source::CopySource;
use crate::origin::{Origin, Peer};
use crate::policy::{Context, Network, Value};
use crate::request::{Content, Params, Request, SignatureFacts};
use crate::tags::Tags;

/// Parameters that are keys of their own, in lower case.
const PARAMETERS: &[(&str, &str)] =
    &[("prefix", "s3:prefix"), ("delimiter", "s3:delimiter"), ("max-keys", "s3:max-keys")];

/// Headers that are, and their keys.
const HEADERS: &[(&str, &str)] = &[
    ("if-match", "s3:if-match"),
    ("if-none-match", "s3:if-none-match"),
    ("referer", "aws:referer"),
    ("user-agent", "aws:useragent"),
    ("x-amz-acl", "s3:x-amz-acl"),
    ("x-amz-grant-full-control", "s3:x-amz-grant-full-control"),
    ("x-amz-grant-read", "s3:x-amz-grant-read"),
    ("x-amz-grant-read-acp", "s3:x-amz-grant-read-acp"),
    ("x-amz-grant-write", "s3:x-amz-grant-write"),
    ("x-amz-grant-write-acp", "s3:x-amz-grant-write-acp"),
    ("x-amz-metadata-directive", "s3:x-amz-metadata-directive"),
    ("x-amz-object-ownership", "s3:x-amz-object-ownership"),
    ("x-amz-storage-class", "s3:x-amz-storage-class"),
    ("x-amz-website-redirect-location", "s3:x-amz-website-redirect-location"),
];

/// Those of encryption. Of a part they are what its upload began with.
const ENCRYPTION: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption", "s3:x-amz-server-side-encryption"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "s3:x-amz-server-side-encryption-aws-kms-key-id"),
    ("x-amz-server-side-encryption-customer-algorithm", "s3:x-amz-server-side-encryption-customer-algorithm"),
];

const COPY_SOURCE: HeaderName = HeaderName::from_static("x-amz-copy-source");

/// The longest value, in bytes: a key of 1,024 bytes fits, percent-encoded.
const MAX_VALUE_LEN: usize = 4 << 10;

/// What stands for the tags that an object is to get: a key for each, and their names.
const REQUEST_TAG: &str = "s3:requestobjecttag/";
const REQUEST_TAG_KEYS: &str = "s3:requestobjecttagkeys";

/// The other keys that are given values here, or by who asks.
const OTHERS: &[&str] = &[
    "aws:currenttime",
    "aws:epochtime",
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalisawsservice",
    "aws:principalservicename",
    "aws:principaltype",
    "aws:resourceaccount",
    "aws:securetransport",
    "aws:sourceip",
    "aws:userid",
    "aws:username",
    "aws:viaawsservice",
    "s3:authtype",
    "s3:objectcreationoperation",
    REQUEST_TAG_KEYS,
    "s3:resourceaccount",
    "s3:signatureage",
    "s3:signatureversion",
    "s3:versionid",
    "s3:x-amz-content-sha256",
    "s3:x-amz-copy-source",
];

/// What requests have that AWS's services send to each other. None comes here, but policies for the delivery of logs name
/// them.
const OF_SERVICES: &[&str] = &["aws:sourceaccount", "aws:sourcearn"];

/// What policies may ask of temporary credentials.
const TOKEN_TIME: &str = "aws:tokenissuetime";

/// The claims of an identity provider that policies may ask for, as `jwt:sub`: MinIO's name for them.
pub const CLAIMS: &[&str] = &["client_id", "email", "groups", "iss", "name", "preferred_username", "sub", "upn"];

/// Whether a condition key, in lower case, is one that requests are given a value of. A policy that asks for another one
/// would be taken to say what it does not.
pub fn is_key(key: &str) -> bool {
    let of = |pairs: &[(&str, &str)]| pairs.iter().any(|(_, name)| *name == key);
    let of_tag = |start: &&str| key.len() > start.len() && key.starts_with(*start);
    let of_session = key == TOKEN_TIME || key.strip_prefix("jwt:").is_some_and(|claim| CLAIMS.contains(&claim));
    let is_open =
        of_session || lock::KEYS.contains(&key) || abac::is_key(key) || [REQUEST_TAG, EXISTING_TAG].iter().any(of_tag);
    OTHERS.contains(&key) || OF_SERVICES.contains(&key) || is_open || of(HEADERS) || of(ENCRYPTION) || of(PARAMETERS)
}

/// Those that policies of roles may ask for besides.
const OF_ROLES: &[&str] = &["sts:externalid", "sts:rolesessionname"];

/// The same for the policy that says who may act as a role: it may also ask for claims by the provider's name
/// (`id.example.com/realms/main:sub`).
pub fn is_key_of_trust(key: &str) -> bool {
    let of_provider = |(_, claim): (&str, &str)| ["aud", "azp", "oaud", "sub"].contains(&claim);
    OF_ROLES.contains(&key) || is_key(key) || key.rsplit_once(':').is_some_and(of_provider)
}

/// What the tags that a request names are for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TagsFor {
    Object,
    Bucket,
    /// To be taken from a bucket: only their keys count.
    Removal,
}

/// A request, as far as policies ask for it. Cheap to clone.
#[derive(Clone)]
pub struct Circumstances {
    headers: Arc<HeaderMap>,
    query: Arc<Params>,
    signature: Option<SignatureFacts>,
    peer: Option<Peer>,
    trail: Trail,
    version: Version,
    /// Whether an object comes of it, and not a part of one or an upload; `None` where that is not asked.
    creates: Option<bool>,
    /// In the place of the parameter.
    prefix: Option<String>,
    /// That the request names; `None` while the body that names them is not read.
    tags: Option<Tags>,
    tags_for: TagsFor,
    /// That the body asks for, once it is read.
    lock: Option<lock::Asked>,
    /// How the upload is encrypted that the request adds to, as headers say it; `None` while that is not known.
    encryption: Option<Arc<HeaderMap>>,
    session: Option<Arc<Session>>,
    /// The id of the request, and how it brings what it puts.
    request: Arc<str>,
    way: Way,
}

impl Circumstances {
    pub fn of(request: &Request, version: Version) -> Self {
        let Request { headers, query, signature, peer, trail, .. } = request;
        let (of_upload, begins) = (query.has("uploadId"), query.has("uploads"));
        let creates = match (request.method.as_str(), request.key.is_empty()) {
            ("PUT", false) => Some(!of_upload),
            ("POST", false) => Some(!begins),
            _ => None,
        };
        let in_body = request.method == http::Method::PUT && !request.key.is_empty() && query.has("tagging");
        // What cannot be read is refused before anything is put.
        let tags = (!in_body).then(|| Tags::from_headers(headers).unwrap_or_default());
        let (headers, query, trail) = (headers.clone(), query.clone(), trail.clone());
        let (signature, peer, session) = (*signature, *peer, request.caller.session().cloned());
        // Of what adds to no upload its own headers say it.
        let adds = of_upload && !request.key.is_empty() && matches!(request.method, Method::PUT | Method::POST);
        let encryption = (!adds).then(|| headers.clone());
        let way = match request.method {
            Method::POST => Way::Form,
            _ if headers.contains_key(COPY_SOURCE) => Way::Copy,
            _ => Way::Request,
        };
        let request = request.id.clone();
        Self {
            headers,
            query,
            signature,
            peer,
            trail,
            version,
            creates,
            prefix: None,
            tags,
            tags_for: TagsFor::Object,
            lock: None,
            encryption,
            session,
            request,
            way,
        }
    }

    /// Of no request, but from somewhere.
    pub fn from(address: Option<IpAddr>) -> Self {
        let (headers, query, trail) = (Arc::default(), Arc::default(), Trail::default());
        let peer = address.map(|address| Peer { address, secure: false });
        let (version, tags) = (Version::Current, Some(Tags::default()));
        let (prefix, encryption, session, request, way) = (None, Some(Arc::default()), None, "".into(), Way::default());
        let (signature, creates) = (None, None);
        Self {
            headers,
            query,
            signature,
            peer,
            trail,
            version,
            creates,
            prefix,
            tags,
            tags_for: TagsFor::Object,
            lock: None,
            encryption,
            session,
            request,
            way,
        }
    }

    /// Who does something by this request, as events say it.
    pub fn author(&self, caller: &Identity, trusted_proxies: &[Network]) -> Author {
        let origin = self.peer.map(|peer| Origin::of(peer, &self.headers, trusted_proxies));
        Author {
            way: self.way,
            user: if caller.is_anonymous() { "Anonymous".to_owned() } else { format!("AWS:{}", caller.user_id()) },
            address: origin.map(|origin| origin.address.to_string()).unwrap_or_default(),
            request: self.request.as_ref().to_owned(),
        }
    }

    pub fn trail(&self) -> &Trail {
        &self.trail
    }

    /// Whether nobody can have read the request on its way: it came by TLS, or from a client on this machine. A proxy here
    /// passes on the host that its client has named.
    pub fn is_confidential(&self, trusted_proxies: &[Network]) -> bool {
        let host = self.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(host, _)| host);
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let is_local = host == "localhost"
            || host.ends_with(".localhost")
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.peer.is_none_or(|peer| {
            let origin = Origin::of(peer, &self.headers, trusted_proxies);
            origin.secure || origin.address.is_loopback() && is_local
        })
    }

    pub fn version(&self) -> &Version {
        &self.version
    }

    /// The same request, of another version.
    pub fn with_version(&self, version: Version) -> Self {
        Self { version, ..self.clone() }
    }

    /// The same request, as if it asked for a version and not for a list. The audit log goes on telling of the list.
    pub fn of_entry(&self, version: Version) -> Self {
        Self { version, query: Arc::default(), trail: Trail::default(), ..self.clone() }
    }

    /// The same request, as if it asked for a list with this prefix.
    pub fn with_prefix(&self, prefix: &str) -> Self {
        Self { prefix: Some(prefix.to_owned()), ..self.clone() }
    }

    /// The same request, which has to be judged again [`Self::with_tags`].
    pub fn awaiting_tags(self, tags_for: TagsFor) -> Self {
        Self { tags: None, tags_for, ..self }
    }

    /// The same request, whose body names these tags.
    pub fn with_tags(&self, tags: Tags) -> Self {
        Self { tags: Some(tags), ..self.clone() }
    }

    /// The same request, whose body asks for this lock.
    pub fn with_lock(&self, lock: lock::Asked) -> Self {
        Self { lock: Some(lock), ..self.clone() }
    }

    /// The same request, which adds to an upload that is encrypted as these headers say.
    pub fn with_encryption(&self, headers: HeaderMap) -> Self {
        Self { encryption: Some(Arc::new(headers)), ..self.clone() }
    }

    /// Whether no value is longer than policies are asked of, as each of their patterns is held against it.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn check_lengths(&self) -> Result<(), S3Error> {
        let header = |(name, _): &(&'static str, _)| self.headers.get(*name).map(HeaderValue::len);
        let parameter = |(name, _): &(&'static str, _)| self.query.get(name).map(str::len);
        let in_query = self.query.0.iter().map(|(_, value)| value.len());
        if self.headers.values().map(HeaderValue::len).chain(in_query).all(|len| len <= MAX_VALUE_LEN) {
            return Ok(());
        }
        let others = [("x-amz-copy-source", ""), ("x-amz-content-sha256", "")];
        let mut lengths = HEADERS.iter().chain(ENCRYPTION).chain(&others).map(|pair| (pair.0, header(pair)));
        let too_long = lengths
            .by_ref()
            .chain(PARAMETERS.iter().map(|pair| (pair.0, parameter(pair))))
            .find(|(_, len)| len.is_some_and(|len| len > MAX_VALUE_LEN));
        too_long.map_or(Ok(()), |(name, _)| {
            let problem = "The value is longer than the conditions of a policy are asked of.";
            Err(S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", name))
        })
    }

    /// The values of all keys.
    pub fn context(&self, trusted_proxies: &[Network]) -> Context<'static> {
        let mut context = Context::with_capacity(16);
        let text = |headers: &HeaderMap, name: &str| {
            let value: Option<&HeaderValue> = headers.get(name);
            let value = value.filter(|value| !value.is_empty());
            value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        if let Some(peer) = self.peer {
            let origin = Origin::of(peer, &self.headers, trusted_proxies);
            context.push("aws:sourceip", origin.address);
            context.push("aws:securetransport", origin.secure);
        }
        let now = now_ms();
        context.push("aws:currenttime", Value::Time(now));
        context.push("aws:epochtime", i64::try_from(now / 1000).unwrap_or(i64::MAX));
        context.push("aws:resourceaccount", ACCOUNT);
        context.push("s3:resourceaccount", ACCOUNT);
        context.push("aws:viaawsservice", false);
        for (parameter, key) in PARAMETERS {
            let instead = self.prefix.as_deref().filter(|_| *parameter == "prefix");
            if let Some(value) = instead.or_else(|| self.query.get(parameter)) {
                context.push(*key, value.to_owned());
            }
        }
        // A request has few of these: its own names are gone through, rather than each looked up.
        let tell = |context: &mut Context<'static>, headers: &HeaderMap, known: &[(&str, &'static str)]| {
            for (name, key) in headers.keys().filter_map(|own| known.iter().find(|(name, _)| *name == own.as_str())) {
                // A policy that demands `s3:if-none-match` forbids overwriting, which an ETag there does not prevent.
                if let Some(value) = text(headers, name).filter(|value| *name != "if-none-match" || value == "*") {
                    context.push(*key, value);
                }
            }
        };
        tell(&mut context, &self.headers, HEADERS);
        match &self.encryption {
            None => context.leave_open("s3:x-amz-server-side-encryption"),
            Some(headers) => tell(&mut context, headers, ENCRYPTION),
        }
        match &self.version {
            Version::Current => {}
            Version::Null => context.push("s3:versionid", "null"),
            Version::Id(id) => context.push("s3:versionid", id.clone()),
        }
        if self.headers.contains_key(COPY_SOURCE)
            && let Ok(source) = CopySource::from_headers(&self.headers)
        {
            context.push("s3:x-amz-copy-source", format!("{}/{}", source.bucket, source.key));
        }
        for (key, value) in self.session.iter().flat_map(|session| &session.facts) {
            context.push(key.clone(), value.clone());
        }
        match (&self.tags, self.tags_for) {
            (None, TagsFor::Object) => context.leave_open("s3:requestobjecttag"),
            (Some(tags), TagsFor::Object) => tags.iter().for_each(|(key, value)| {
                context.push(format!("{REQUEST_TAG}{key}"), value.to_owned());
                context.push(REQUEST_TAG_KEYS, key.to_owned());
            }),
            (None, _) => {
                context.leave_open(abac::REQUEST_TAG);
                context.leave_open(abac::TAG_KEYS);
            }
            (Some(tags), tags_for) => tags.iter().for_each(|(key, value)| {
                context.push(abac::TAG_KEYS, key.to_owned());
                if tags_for == TagsFor::Bucket {
                    context.push(format!("{}{key}", abac::REQUEST_TAG), value.to_owned());
                }
            }),
        }
        if let Some(creates) = self.creates {
            // It is yet to be read, or was judged when the upload began.
            let is_elsewhere = ["retention", "legal-hold", "uploadId"].iter().any(|name| self.query.has(name));
            match self.lock {
                Some(lock) => lock.tell(&mut context, now),
                None if is_elsewhere => context.leave_open("s3:object-lock-"),
                // What cannot be read is refused before anything is put.
                None => lock::Asked::from_headers(&self.headers, 0).unwrap_or_default().tell(&mut context, now),
            }
            context.push("s3:objectcreationoperation", creates);
        }
        if let Some(signature) = &self.signature {
            let hash = match signature.content {
                Content::Unsigned => Some(Value::from("UNSIGNED-PAYLOAD")),
                Content::Sha256(hash) => Some(Value::Hash(hash)),
                Content::Chunked => text(&self.headers, "x-amz-content-sha256").map(Value::from),
            };
            if let Some(hash) = hash {
                context.push("s3:x-amz-content-sha256", hash);
            }
            context.push("s3:authtype", signature.kind);
            context.push("s3:signatureversion", signature.version);
            if let Some(signed) = signature.signed_ms {
                context.push("s3:signatureage", i64::try_from(now.saturating_sub(signed)).unwrap_or(i64::MAX));
            }
        }
        context
    }
}

#[cfg(test)]
#[path = "circumstances_test.rs"]
mod tests;
