//! The request context: the values of policy condition keys, other than those that describe the caller.
//!
//! A policy may use only condition keys for which the gateway can supply a value.
//!
//! Source: Service Authorization Reference, "Condition keys for Amazon S3"; IAM User Guide, "AWS global condition
//! context keys".

mod documented;
mod values;

use std::net::IpAddr;
use std::sync::Arc;

use cairn_gateway_policy::{ConditionResults, Context, Network, Value};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::origin::{Origin, Peer};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::table::{KeySet, OperationSpec, action_has_key};
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::{acl, lock};
use cairn_storage_api::meta::record::{Author, Origin as EventOrigin};
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

pub use self::documented::{SESSION_DURATION, check_command_policy_level, check_policy_level, check_policy_text_level};
use super::abac;
use super::evaluation::EXISTING_TAG;
use crate::audit::Trail;
use crate::encryption;
use crate::identity::{ACCOUNT, Identity, Session};
use crate::request::{Content, Request, SignatureFacts};
use crate::settings::Settings;

/// Query parameters and their lowercase condition keys.
const PARAMETERS: &[(&str, &str)] =
    &[("prefix", "s3:prefix"), ("delimiter", "s3:delimiter"), ("max-keys", "s3:max-keys")];

/// Headers and their condition keys.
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

/// Encryption headers and their condition keys. For a part, the values are those that its multipart upload was created
/// with.
const ENCRYPTION: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption", "s3:x-amz-server-side-encryption"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "s3:x-amz-server-side-encryption-aws-kms-key-id"),
    ("x-amz-server-side-encryption-customer-algorithm", "s3:x-amz-server-side-encryption-customer-algorithm"),
];

pub(super) const LOCATION: &str = "s3:locationconstraint";

const COPY_SOURCE: HeaderName = HeaderName::from_static("x-amz-copy-source");

/// Maximum length of a condition value, in bytes. A percent-encoded object key of 1,024 bytes fits.
const MAX_VALUE_LEN: usize = 4 << 10;

/// Condition keys for the tags that a request sets on an object: one key per tag, and one for all tag keys.
const REQUEST_TAG: &str = "s3:requestobjecttag/";
const REQUEST_TAG_KEYS: &str = "s3:requestobjecttagkeys";

/// The remaining condition keys that get values from this module or from the principal.
const OTHER_KEYS: &[&str] = &[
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

/// Condition keys of requests between AWS services. They never have values in Cairn, but log delivery policies use
/// them.
const SERVICE_KEYS: &[&str] = &["aws:sourceaccount", "aws:sourcearn"];

/// The condition key for the time at which temporary credentials were issued.
const TOKEN_TIME: &str = "aws:tokenissuetime";

/// The name of a session's fact whose value is a condition key for which the identity provider withheld the values.
/// Session tokens contain it, so it must not change.
pub const UNKNOWN_KEY: &str = "cairn:unknown";

/// The identity provider claims that policies can use, in MinIO's spelling, such as `jwt:sub`.
pub const CLAIMS: &[&str] = &["client_id", "email", "groups", "iss", "name", "preferred_username", "sub", "upn"];

/// Whether a lowercase condition key is known. Any other is probably misspelled, and a policy that used it would not
/// behave as its author intended.
pub fn is_key(key: &str) -> bool {
    let of = |pairs: &[(&str, &str)]| pairs.iter().any(|(_, name)| *name == key);
    let of_tag = |start: &&str| key.len() > start.len() && key.starts_with(*start);
    let of_session = key == TOKEN_TIME || key.strip_prefix("jwt:").is_some_and(|claim| CLAIMS.contains(&claim));
    let is_open =
        of_session || lock::KEYS.contains(&key) || abac::is_key(key) || [REQUEST_TAG, EXISTING_TAG].iter().any(of_tag);
    documented::is_key(key)
        || OTHER_KEYS.contains(&key)
        || SERVICE_KEYS.contains(&key)
        || is_open
        || of(HEADERS)
        || of(ENCRYPTION)
        || of(PARAMETERS)
}

/// Additional condition keys for role trust policies.
const TRUST_POLICY_KEYS: &[&str] = &["sts:externalid", "sts:rolesessionname"];

/// Whether a condition key is known in a role's trust policy. Besides the keys of [`is_key`], these include claims
/// prefixed with the provider's name (`id.example.com/realms/main:sub`).
pub fn is_key_of_trust(key: &str) -> bool {
    let of_provider = |(_, claim): (&str, &str)| ["aud", "azp", "oaud", "sub"].contains(&claim);
    TRUST_POLICY_KEYS.contains(&key) || is_key(key) || key.rsplit_once(':').is_some_and(of_provider)
}

/// The parts of a request that policy conditions can test. Cheap to clone.
#[derive(Clone)]
pub struct RequestContext {
    headers: Arc<HeaderMap>,
    query: Arc<Params>,
    signature: Option<SignatureFacts>,
    peer: Option<Peer>,
    trail: Trail,
    version: Version,
    /// The condition keys that the operation has. `deferred` holds those among them whose values are not known yet.
    keys: KeySet,
    deferred: KeySet,
    /// Whether the operation creates an object, as opposed to a part or a multipart upload.
    creates: bool,
    /// Headers that describe what is written: the request's own, or headers derived from its body or from stored
    /// attributes.
    attributes: Arc<HeaderMap>,
    if_match: Option<String>,
    /// The tags that the request sets, on an object or on a bucket.
    tags: Tags,
    /// The Object Lock retention and legal hold that the request sets, if they override those in the headers.
    lock: Option<lock::Asked>,
    session: Option<Arc<Session>>,
    /// The request id. Events report it together with `way`, the kind of write (plain request, form or copy).
    request: Arc<str>,
    way: EventOrigin,
    /// Whether the request creates a bucket, and its body has not been read yet.
    awaits_location: bool,
    /// Cached results of evaluating policy conditions. Set for operations that are authorized once for each of many
    /// objects.
    results: Option<ConditionResults>,
}

impl RequestContext {
    /// Builds a context with only the condition keys that every action has.
    pub fn of(request: &Request, version: Version) -> Self {
        let Request { headers, query, signature, peer, trail, .. } = request;
        let way = match request.method {
            Method::POST => EventOrigin::Form,
            _ if headers.contains_key(COPY_SOURCE) => EventOrigin::Copy,
            _ => EventOrigin::Request,
        };
        Self {
            headers: headers.clone(),
            query: query.clone(),
            signature: *signature,
            peer: *peer,
            trail: trail.clone(),
            version,
            keys: KeySet::NONE,
            deferred: KeySet::NONE,
            creates: false,
            attributes: headers.clone(),
            if_match: None,
            tags: Tags::default(),
            lock: None,
            session: request.caller.session().cloned(),
            request: request.id.clone(),
            way,
            awaits_location: false,
            results: None,
        }
    }

    /// Builds a context that also has the condition keys of the request's operation.
    pub fn of_operation(row: &OperationSpec, request: &Request, version: Version) -> Self {
        use cairn_gateway_protocol::operation::Operation as O;
        let headers = &*request.headers;
        let has_acl_header = || acl::Asked::from_headers(headers).is_ok_and(|acl| acl != acl::Asked::Nothing);
        let deferred = match row.operation {
            O::CopyObject if Tags::are_replaced(headers).unwrap_or(false) => KeySet::NONE,
            O::PutBucketAcl | O::PutObjectAcl if has_acl_header() => KeySet::NONE,
            // An object that exists keeps its tags.
            O::PutObject if cairn_gateway_protocol::append::is_append(headers) => KeySet::OBJECT_TAGS,
            _ => row.deferred,
        };
        let known = row.keys.without(deferred);
        Self {
            keys: row.keys,
            deferred,
            creates: !matches!(row.operation, O::CreateMultipartUpload | O::UploadPart | O::UploadPartCopy),
            if_match: known.has(KeySet::IF_MATCH).then(|| text(headers, "if-match")).flatten(),
            // The operation refuses tags that cannot be parsed.
            tags: known
                .has(KeySet::OBJECT_TAGS)
                .then(|| Tags::from_headers(headers).ok())
                .flatten()
                .unwrap_or_default(),
            awaits_location: row.operation == O::CreateBucket,
            results: (row.operation == O::DeleteObjects || known.has(KeySet::LISTING)).then(ConditionResults::default),
            ..Self::of(request, version)
        }
    }

    /// Builds the context of a request on a bucket's history. Events report its writes as copies.
    pub fn of_history(request: &Request) -> Self {
        Self { way: EventOrigin::Copy, ..Self::of(request, Version::Current) }
    }

    /// Builds the context of a PutObject that Cairn will make on behalf of this request, with the request's
    /// `x-amz-grant-*` headers and the given encryption headers.
    pub fn of_delivery(request: &Request, mut encryption: HeaderMap) -> Self {
        for (name, value) in request.headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-grant-")) {
            encryption.append(name, value.clone());
        }
        let keys = KeySet::ACL.and(KeySet::ENCRYPTION).and(KeySet::CREATION);
        Self { keys, creates: true, attributes: encryption.into(), ..Self::of(request, Version::Current) }
    }

    /// Builds a context without a request, optionally with a source address.
    pub fn from(address: Option<IpAddr>) -> Self {
        Self {
            headers: Arc::default(),
            query: Arc::default(),
            signature: None,
            peer: address.map(|address| Peer { address, secure: false }),
            trail: Trail::default(),
            version: Version::Current,
            keys: KeySet::NONE,
            deferred: KeySet::NONE,
            creates: false,
            attributes: Arc::default(),
            if_match: None,
            tags: Tags::default(),
            lock: None,
            session: None,
            request: "".into(),
            way: EventOrigin::default(),
            awaits_location: false,
            results: None,
        }
    }

    /// Returns the requester as event notifications report it.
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

    /// Whether the request was safe from eavesdropping: it came over TLS, or from a client on this machine. A loopback
    /// address counts only if the `Host` header is local too, because a proxy on this machine may be forwarding a
    /// remote client's request.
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

    pub fn if_match(&self) -> Option<&str> {
        self.if_match.as_deref()
    }

    /// Returns a copy of the context for another object version and another `If-Match`.
    pub fn with_target(&self, version: Version, if_match: Option<String>) -> Self {
        Self { version, if_match, ..self.clone() }
    }

    /// Returns a copy of the context for reading `version` of a source object, without the operation's own condition
    /// keys.
    pub fn of_source(&self, version: Version) -> Self {
        Self { version, keys: KeySet::NONE, deferred: KeySet::NONE, ..self.clone() }
    }

    /// Returns a copy of the context for reading `version` of an entry of a listing, without the listing's query or
    /// condition keys. The audit log still records the listing's decision.
    pub fn of_entry(&self, version: Version) -> Self {
        Self { query: Arc::default(), trail: Trail::default(), ..self.of_source(version) }
    }

    /// Returns a copy of the context that describes a listing with this prefix and no other parameter.
    pub fn with_prefix(&self, prefix: &str) -> Self {
        let query = Params(vec![("prefix".to_owned(), prefix.to_owned())]).into();
        Self { query, keys: KeySet::LISTING, deferred: KeySet::NONE, results: None, ..self.clone() }
    }

    /// Returns a copy of the context with the tags that the request sets.
    pub fn with_tags(&self, tags: Tags) -> Self {
        let resolved = KeySet::OBJECT_TAGS.and(KeySet::BUCKET_TAGS).and(KeySet::BUCKET_TAG_KEYS);
        Self { tags, deferred: self.deferred.without(resolved), ..self.clone() }
    }

    /// Returns the context with `s3:LocationConstraint` no longer marked as unknown. The caller adds that key's value.
    pub(super) fn after_location(self) -> Self {
        Self { awaits_location: false, ..self }
    }

    /// Returns a copy of the context with the Object Lock retention or legal hold that the request's body sets.
    pub fn with_lock(&self, lock: lock::Asked) -> Self {
        Self { lock: Some(lock), deferred: self.deferred.without(KeySet::LOCK), ..self.clone() }
    }

    /// Returns a copy of the context with the ACL that the request sets. Grants in a body count as the equivalent
    /// headers.
    pub fn with_acl(&self, acl: &acl::Asked) -> Self {
        let attributes = match acl {
            acl::Asked::Grants(acl) if self.deferred.has(KeySet::ACL) => acl.headers().into(),
            _ => self.attributes.clone(),
        };
        Self { attributes, deferred: self.deferred.without(KeySet::ACL), ..self.clone() }
    }

    /// Returns a copy of the context with the SSE-KMS key that the request's body selects.
    pub fn with_kms_key(&self, id: &str) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(encryption::SSE, HeaderValue::from_static("aws:kms"));
        if let Ok(id) = HeaderValue::from_str(id) {
            headers.insert(encryption::KEY_ID, id);
        }
        Self { attributes: headers.into(), deferred: self.deferred.without(KeySet::ENCRYPTION), ..self.clone() }
    }

    /// Checks that no condition value exceeds `MAX_VALUE_LEN`. This bounds the cost of matching policy patterns.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn check_lengths(&self) -> Result<(), S3Error> {
        let header = |(name, _): &(&'static str, _)| {
            Some(self.headers.get_all(*name).iter().map(HeaderValue::len).sum::<usize>())
        };
        let parameter = |(name, _): &(&'static str, _)| self.query.get(name).map(str::len);
        let in_query = self.query.0.iter().map(|(_, value)| value.len());
        // The lines of a header are joined into one value.
        if self.headers.values().map(HeaderValue::len).chain(in_query).sum::<usize>() <= MAX_VALUE_LEN {
            return Ok(());
        }
        let others = [("x-amz-copy-source", ""), ("x-amz-content-sha256", "")];
        let mut lengths = HEADERS.iter().chain(ENCRYPTION).chain(&others).map(|pair| (pair.0, header(pair)));
        let too_long = lengths
            .by_ref()
            .chain(PARAMETERS.iter().map(|pair| (pair.0, parameter(pair))))
            .find(|(_, len)| len.is_some_and(|len| len > MAX_VALUE_LEN));
        too_long.map_or(Ok(()), |(name, _)| {
            let problem = "The value is too long to be evaluated by policy conditions. The limit is 4096 bytes.";
            Err(S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", name))
        })
    }

    /// Returns the values of all condition keys.
    pub(crate) fn context_for(&self, settings: &Settings) -> Context<'static> {
        let mut context = self.context(&settings.trusted_proxies);
        // Not the region in the signature, which a client can choose freely unless `--region` is set.
        context.push("aws:requestedregion", settings.region.clone());
        context
    }

    /// Returns the values of the condition keys that describe the request.
    pub fn context(&self, trusted_proxies: &[Network]) -> Context<'static> {
        let mut context = Context::with_capacity(16);
        context.restrict(action_has_key);
        if let Some(results) = &self.results {
            context.cache_in(results.clone());
        }
        if self.awaits_location {
            context.leave_open(LOCATION);
        }
        // Long-term keys do not have this key at all.
        if self.session.is_some() {
            context.push("aws:multifactorauthpresent", false);
        }
        if let Some(peer) = self.peer {
            let origin = Origin::of(peer, &self.headers, trusted_proxies);
            context.push("aws:sourceip", origin.address);
            context.push("aws:securetransport", origin.secure);
            if let Some(version) = peer.client_tls_version(&self.headers, trusted_proxies) {
                context.push("s3:tlsversion", version);
            }
        }
        let now = now_ms();
        context.push("aws:currenttime", Value::Time(now));
        context.push("aws:epochtime", i64::try_from(now / 1000).unwrap_or(i64::MAX));
        context.push("aws:resourceaccount", ACCOUNT);
        context.push("s3:resourceaccount", ACCOUNT);
        context.push("aws:viaawsservice", false);
        for (name, key) in [("referer", "aws:referer"), ("user-agent", "aws:useragent")] {
            if let Some(value) = text(&self.headers, name) {
                context.push(key, value);
            }
        }
        self.push_operation_keys(&mut context, now);
        match &self.version {
            Version::Current => {}
            Version::Null => context.push("s3:versionid", "null"),
            Version::Id(id) => context.push("s3:versionid", id.clone()),
        }
        for (key, value) in self.session.iter().flat_map(|session| &session.facts) {
            if key == UNKNOWN_KEY {
                context.mark_unknown(value);
            } else {
                context.push(key.clone(), value.clone());
            }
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

/// Returns the first value of a header, unless that value is empty.
fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[cfg(test)]
#[path = "request_context_test.rs"]
mod tests;
