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

use cairn_gateway_policy::{ConditionCache, ConditionContext, ConditionValue, IpNetwork};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::table::{ConditionKeySet, OperationSpec, action_has_key};
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::{acl, lock};
use cairn_storage_api::meta::record::{EventAuthor, EventOrigin};
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

pub use self::documented::{
    SESSION_DURATION_KEY, check_command_policy_level, check_policy_level, check_policy_text_level,
};
use super::abac;
use super::evaluation::EXISTING_TAG_PREFIX;
use crate::audit::AuditTrail;
use crate::encryption;
use crate::identity::{ACCOUNT_ID, CallerIdentity, CallerSession};
use crate::request::{GatewayRequest, SignatureFacts, SignedPayloadKind};
use crate::settings::GatewaySettings;

/// Query parameters and their lowercase condition keys.
const PARAMETER_KEYS: &[(&str, &str)] =
    &[("prefix", "s3:prefix"), ("delimiter", "s3:delimiter"), ("max-keys", "s3:max-keys")];

/// Headers and their condition keys.
const HEADER_KEYS: &[(&str, &str)] = &[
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
const ENCRYPTION_HEADER_KEYS: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption", "s3:x-amz-server-side-encryption"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "s3:x-amz-server-side-encryption-aws-kms-key-id"),
    ("x-amz-server-side-encryption-customer-algorithm", "s3:x-amz-server-side-encryption-customer-algorithm"),
];

pub(super) const LOCATION_CONSTRAINT_KEY: &str = "s3:locationconstraint";

const COPY_SOURCE_HEADER: HeaderName = HeaderName::from_static("x-amz-copy-source");

/// Maximum length of a condition value, in bytes. A percent-encoded object key of 1,024 bytes fits.
const MAX_CONDITION_VALUE_LEN: usize = 4 << 10;

/// Condition keys for the tags that a request sets on an object: one key per tag, and one for all tag keys.
const REQUEST_OBJECT_TAG_PREFIX: &str = "s3:requestobjecttag/";
const REQUEST_OBJECT_TAG_KEYS: &str = "s3:requestobjecttagkeys";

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
    REQUEST_OBJECT_TAG_KEYS,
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
const TOKEN_ISSUE_TIME_KEY: &str = "aws:tokenissuetime";

/// The name of a session's fact whose value is a condition key for which the identity provider withheld the values.
/// Session tokens contain it, so it must not change.
pub const UNKNOWN_KEY_FACT: &str = "cairn:unknown";

/// The identity provider claims that policies can use, in MinIO's spelling, such as `jwt:sub`.
pub const POLICY_CLAIMS: &[&str] = &["client_id", "email", "groups", "iss", "name", "preferred_username", "sub", "upn"];

/// Whether a lowercase condition key is known. Any other is probably misspelled, and a policy that used it would not
/// behave as its author intended.
pub fn is_known_condition_key(key: &str) -> bool {
    let is_in_table = |pairs: &[(&str, &str)]| pairs.iter().any(|(_, name)| *name == key);
    let is_tag_key = |prefix: &&str| key.len() > prefix.len() && key.starts_with(*prefix);
    let is_session_key =
        key == TOKEN_ISSUE_TIME_KEY || key.strip_prefix("jwt:").is_some_and(|claim| POLICY_CLAIMS.contains(&claim));
    let is_dynamic_key = is_session_key
        || lock::LOCK_CONDITION_KEYS.contains(&key)
        || abac::is_abac_key(key)
        || [REQUEST_OBJECT_TAG_PREFIX, EXISTING_TAG_PREFIX].iter().any(is_tag_key);
    documented::is_documented_key(key)
        || OTHER_KEYS.contains(&key)
        || SERVICE_KEYS.contains(&key)
        || is_dynamic_key
        || is_in_table(HEADER_KEYS)
        || is_in_table(ENCRYPTION_HEADER_KEYS)
        || is_in_table(PARAMETER_KEYS)
}

/// Additional condition keys for role trust policies.
const TRUST_POLICY_KEYS: &[&str] = &["sts:externalid", "sts:rolesessionname"];

/// Whether a condition key is known in a role's trust policy. Besides the keys of [`is_known_condition_key`], these
/// include claims prefixed with the provider's name (`id.example.com/realms/main:sub`).
pub fn is_known_trust_policy_key(key: &str) -> bool {
    let is_provider_claim = |(_, claim): (&str, &str)| ["aud", "azp", "oaud", "sub"].contains(&claim);
    TRUST_POLICY_KEYS.contains(&key)
        || is_known_condition_key(key)
        || key.rsplit_once(':').is_some_and(is_provider_claim)
}

/// The parts of a request that policy conditions can test. Cheap to clone.
#[derive(Clone)]
pub struct AuthorizationContext {
    headers: Arc<HeaderMap>,
    query: Arc<RequestParams>,
    signature: Option<SignatureFacts>,
    peer: Option<RemotePeer>,
    trail: AuditTrail,
    version: RequestedVersion,
    /// The condition keys that the operation has. `deferred_keys` holds those among them whose values are not known yet.
    keys: ConditionKeySet,
    deferred_keys: ConditionKeySet,
    /// Whether the operation creates an object, as opposed to a part or a multipart upload.
    creates_object: bool,
    /// Headers that describe what is written: the request's own, or headers derived from its body or from stored
    /// attributes.
    attribute_headers: Arc<HeaderMap>,
    if_match: Option<String>,
    /// The tags that the request sets, on an object or on a bucket.
    tags: TagSet,
    /// The Object Lock retention and legal hold that the request sets, if they override those in the headers.
    lock: Option<lock::RequestedLock>,
    session: Option<Arc<CallerSession>>,
    /// The request id. Events report it together with `event_origin`, the kind of write (plain request, form or copy).
    request_id: Arc<str>,
    event_origin: EventOrigin,
    /// Whether the request creates a bucket, and its body has not been read yet.
    awaits_location: bool,
    /// Cached results of evaluating policy conditions. Set for operations that are authorized once for each of many
    /// objects.
    condition_cache: Option<ConditionCache>,
}

impl AuthorizationContext {
    /// Builds a context with only the condition keys that every action has.
    pub fn from_request(request: &GatewayRequest, version: RequestedVersion) -> Self {
        let GatewayRequest { headers, query, signature, peer, trail, .. } = request;
        let event_origin = match request.method {
            Method::POST => EventOrigin::Form,
            _ if headers.contains_key(COPY_SOURCE_HEADER) => EventOrigin::Copy,
            _ => EventOrigin::Request,
        };
        Self {
            headers: headers.clone(),
            query: query.clone(),
            signature: *signature,
            peer: *peer,
            trail: trail.clone(),
            version,
            keys: ConditionKeySet::NONE,
            deferred_keys: ConditionKeySet::NONE,
            creates_object: false,
            attribute_headers: headers.clone(),
            if_match: None,
            tags: TagSet::default(),
            lock: None,
            session: request.caller.session().cloned(),
            request_id: request.id.clone(),
            event_origin,
            awaits_location: false,
            condition_cache: None,
        }
    }

    /// Builds a context that also has the condition keys of the request's operation.
    pub fn for_operation(spec: &OperationSpec, request: &GatewayRequest, version: RequestedVersion) -> Self {
        use cairn_gateway_protocol::operation::Operation as O;
        let headers = &*request.headers;
        let has_acl_header =
            || acl::RequestedAcl::from_headers(headers).is_ok_and(|acl| acl != acl::RequestedAcl::Nothing);
        let deferred_keys = match spec.operation {
            O::CopyObject if TagSet::has_replace_directive(headers).unwrap_or(false) => ConditionKeySet::NONE,
            O::PutBucketAcl | O::PutObjectAcl if has_acl_header() => ConditionKeySet::NONE,
            // An object that exists keeps its tags.
            O::PutObject if cairn_gateway_protocol::append::is_append(headers) => ConditionKeySet::OBJECT_TAGS,
            _ => spec.deferred,
        };
        let known_keys = spec.keys.without(deferred_keys);
        Self {
            keys: spec.keys,
            deferred_keys,
            creates_object: !matches!(spec.operation, O::CreateMultipartUpload | O::UploadPart | O::UploadPartCopy),
            if_match: known_keys
                .contains(ConditionKeySet::IF_MATCH)
                .then(|| first_header_value(headers, "if-match"))
                .flatten(),
            // The operation refuses tags that cannot be parsed.
            tags: known_keys
                .contains(ConditionKeySet::OBJECT_TAGS)
                .then(|| TagSet::from_headers(headers).ok())
                .flatten()
                .unwrap_or_default(),
            awaits_location: spec.operation == O::CreateBucket,
            condition_cache: (spec.operation == O::DeleteObjects || known_keys.contains(ConditionKeySet::LISTING))
                .then(ConditionCache::default),
            ..Self::from_request(request, version)
        }
    }

    /// Builds the context of a request on a bucket's history. Events report its writes as copies.
    pub fn for_history(request: &GatewayRequest) -> Self {
        Self { event_origin: EventOrigin::Copy, ..Self::from_request(request, RequestedVersion::Current) }
    }

    /// Builds the context of a PutObject that Cairn will make on behalf of this request, with the request's
    /// `x-amz-grant-*` headers and the given encryption headers.
    pub fn for_delivery(request: &GatewayRequest, mut encryption: HeaderMap) -> Self {
        for (name, value) in request.headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-grant-")) {
            encryption.append(name, value.clone());
        }
        let keys = ConditionKeySet::ACL.union(ConditionKeySet::ENCRYPTION).union(ConditionKeySet::CREATION);
        Self {
            keys,
            creates_object: true,
            attribute_headers: encryption.into(),
            ..Self::from_request(request, RequestedVersion::Current)
        }
    }

    /// Builds a context without a request, optionally with a source address.
    pub fn without_request(address: Option<IpAddr>) -> Self {
        Self {
            headers: Arc::default(),
            query: Arc::default(),
            signature: None,
            peer: address.map(|address| RemotePeer { address, secure: false }),
            trail: AuditTrail::default(),
            version: RequestedVersion::Current,
            keys: ConditionKeySet::NONE,
            deferred_keys: ConditionKeySet::NONE,
            creates_object: false,
            attribute_headers: Arc::default(),
            if_match: None,
            tags: TagSet::default(),
            lock: None,
            session: None,
            request_id: "".into(),
            event_origin: EventOrigin::default(),
            awaits_location: false,
            condition_cache: None,
        }
    }

    /// Returns the requester as event notifications report it.
    pub fn event_author(&self, caller: &CallerIdentity, trusted_proxies: &[IpNetwork]) -> EventAuthor {
        let origin = self.peer.map(|peer| ClientOrigin::resolve(peer, &self.headers, trusted_proxies));
        EventAuthor {
            way: self.event_origin,
            user: if caller.is_anonymous() { "Anonymous".to_owned() } else { format!("AWS:{}", caller.aws_userid()) },
            address: origin.map(|origin| origin.address.to_string()).unwrap_or_default(),
            request: self.request_id.as_ref().to_owned(),
        }
    }

    pub fn trail(&self) -> &AuditTrail {
        &self.trail
    }

    /// Whether the request was safe from eavesdropping: it came over TLS, or from a client on this machine. A loopback
    /// address counts only if the `Host` header is local too, because a proxy on this machine may be forwarding a
    /// remote client's request.
    pub fn is_transport_confidential(&self, trusted_proxies: &[IpNetwork]) -> bool {
        let host = self.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(host, _)| host);
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let is_local = host == "localhost"
            || host.ends_with(".localhost")
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.peer.is_none_or(|peer| {
            let origin = ClientOrigin::resolve(peer, &self.headers, trusted_proxies);
            origin.secure || origin.address.is_loopback() && is_local
        })
    }

    pub fn version(&self) -> &RequestedVersion {
        &self.version
    }

    pub fn if_match(&self) -> Option<&str> {
        self.if_match.as_deref()
    }

    /// Returns a copy of the context for another object version and another `If-Match`.
    pub fn with_version_and_if_match(&self, version: RequestedVersion, if_match: Option<String>) -> Self {
        Self { version, if_match, ..self.clone() }
    }

    /// Returns a copy of the context for reading `version` of a source object, without the operation's own condition
    /// keys.
    pub fn for_source_read(&self, version: RequestedVersion) -> Self {
        Self { version, keys: ConditionKeySet::NONE, deferred_keys: ConditionKeySet::NONE, ..self.clone() }
    }

    /// Returns a copy of the context for reading `version` of an entry of a listing, without the listing's query or
    /// condition keys. The audit log still records the listing's decision.
    pub fn for_listed_object(&self, version: RequestedVersion) -> Self {
        Self { query: Arc::default(), trail: AuditTrail::default(), ..self.for_source_read(version) }
    }

    /// Returns a copy of the context that describes a listing with this prefix and no other parameter.
    pub fn for_listing_prefix(&self, prefix: &str) -> Self {
        let query = RequestParams(vec![("prefix".to_owned(), prefix.to_owned())]).into();
        Self {
            query,
            keys: ConditionKeySet::LISTING,
            deferred_keys: ConditionKeySet::NONE,
            condition_cache: None,
            ..self.clone()
        }
    }

    /// Returns a copy of the context with the tags that the request sets.
    pub fn with_tags(&self, tags: TagSet) -> Self {
        let resolved =
            ConditionKeySet::OBJECT_TAGS.union(ConditionKeySet::BUCKET_TAGS).union(ConditionKeySet::BUCKET_TAG_KEYS);
        Self { tags, deferred_keys: self.deferred_keys.without(resolved), ..self.clone() }
    }

    /// Returns the context with `s3:LocationConstraint` no longer marked as unknown. The caller adds that key's value.
    pub(super) fn without_deferred_location(self) -> Self {
        Self { awaits_location: false, ..self }
    }

    /// Returns a copy of the context with the Object Lock retention or legal hold that the request's body sets.
    pub fn with_lock(&self, lock: lock::RequestedLock) -> Self {
        Self { lock: Some(lock), deferred_keys: self.deferred_keys.without(ConditionKeySet::LOCK), ..self.clone() }
    }

    /// Returns a copy of the context with the ACL that the request sets. Grants in a body count as the equivalent
    /// headers.
    pub fn with_acl(&self, acl: &acl::RequestedAcl) -> Self {
        let attributes = match acl {
            acl::RequestedAcl::Grants(acl) if self.deferred_keys.contains(ConditionKeySet::ACL) => {
                acl.to_grant_headers().into()
            }
            _ => self.attribute_headers.clone(),
        };
        Self {
            attribute_headers: attributes,
            deferred_keys: self.deferred_keys.without(ConditionKeySet::ACL),
            ..self.clone()
        }
    }

    /// Returns a copy of the context with the SSE-KMS key that the request's body selects.
    pub fn with_kms_key(&self, id: &str) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(encryption::SSE_HEADER, HeaderValue::from_static("aws:kms"));
        if let Ok(id) = HeaderValue::from_str(id) {
            headers.insert(encryption::KMS_KEY_ID_HEADER, id);
        }
        Self {
            attribute_headers: headers.into(),
            deferred_keys: self.deferred_keys.without(ConditionKeySet::ENCRYPTION),
            ..self.clone()
        }
    }

    /// Checks that no condition value exceeds `MAX_CONDITION_VALUE_LEN`. This bounds the cost of matching policy patterns.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn check_value_lengths(&self) -> Result<(), S3Error> {
        let header_len = |(name, _): &(&'static str, _)| {
            Some(self.headers.get_all(*name).iter().map(HeaderValue::len).sum::<usize>())
        };
        let parameter_len = |(name, _): &(&'static str, _)| self.query.get(name).map(str::len);
        let query_lengths = self.query.0.iter().map(|(_, value)| value.len());
        // The lines of a header are joined into one value.
        if self.headers.values().map(HeaderValue::len).chain(query_lengths).sum::<usize>() <= MAX_CONDITION_VALUE_LEN {
            return Ok(());
        }
        let other_headers = [("x-amz-copy-source", ""), ("x-amz-content-sha256", "")];
        let mut lengths = HEADER_KEYS
            .iter()
            .chain(ENCRYPTION_HEADER_KEYS)
            .chain(&other_headers)
            .map(|pair| (pair.0, header_len(pair)));
        let too_long = lengths
            .by_ref()
            .chain(PARAMETER_KEYS.iter().map(|pair| (pair.0, parameter_len(pair))))
            .find(|(_, len)| len.is_some_and(|len| len > MAX_CONDITION_VALUE_LEN));
        too_long.map_or(Ok(()), |(name, _)| {
            let problem = "The value is too long to be evaluated by policy conditions. The limit is 4096 bytes.";
            Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name))
        })
    }

    /// Returns the values of all condition keys.
    pub(crate) fn condition_values(&self, settings: &GatewaySettings) -> ConditionContext<'static> {
        let mut context = self.request_condition_values(&settings.trusted_proxies);
        // Not the region in the signature, which a client can choose freely unless `--region` is set.
        context.push("aws:requestedregion", settings.region.clone());
        context
    }

    /// Returns the values of the condition keys that describe the request.
    pub fn request_condition_values(&self, trusted_proxies: &[IpNetwork]) -> ConditionContext<'static> {
        let mut context = ConditionContext::with_capacity(16);
        context.restrict_keys_by_action(action_has_key);
        if let Some(cache) = &self.condition_cache {
            context.set_result_cache(cache.clone());
        }
        if self.awaits_location {
            context.defer_key_prefix(LOCATION_CONSTRAINT_KEY);
        }
        // Long-term keys do not have this key at all.
        if self.session.is_some() {
            context.push("aws:multifactorauthpresent", false);
        }
        if let Some(peer) = self.peer {
            let origin = ClientOrigin::resolve(peer, &self.headers, trusted_proxies);
            context.push("aws:sourceip", origin.address);
            context.push("aws:securetransport", origin.secure);
            if let Some(version) = peer.client_tls_version(&self.headers, trusted_proxies) {
                context.push("s3:tlsversion", version);
            }
        }
        let now = now_ms();
        context.push("aws:currenttime", ConditionValue::Time(now));
        context.push("aws:epochtime", i64::try_from(now / 1000).unwrap_or(i64::MAX));
        context.push("aws:resourceaccount", ACCOUNT_ID);
        context.push("s3:resourceaccount", ACCOUNT_ID);
        context.push("aws:viaawsservice", false);
        for (name, key) in [("referer", "aws:referer"), ("user-agent", "aws:useragent")] {
            if let Some(value) = first_header_value(&self.headers, name) {
                context.push(key, value);
            }
        }
        self.push_operation_keys(&mut context, now);
        match &self.version {
            RequestedVersion::Current => {}
            RequestedVersion::Null => context.push("s3:versionid", "null"),
            RequestedVersion::Id(id) => context.push("s3:versionid", id.clone()),
        }
        for (key, value) in self.session.iter().flat_map(|session| &session.facts) {
            if key == UNKNOWN_KEY_FACT {
                context.mark_unknown(value);
            } else {
                context.push(key.clone(), value.clone());
            }
        }
        if let Some(signature) = &self.signature {
            let hash = match signature.content {
                SignedPayloadKind::Unsigned => Some(ConditionValue::from("UNSIGNED-PAYLOAD")),
                SignedPayloadKind::Sha256(hash) => Some(ConditionValue::Hash(hash)),
                SignedPayloadKind::Chunked => {
                    first_header_value(&self.headers, "x-amz-content-sha256").map(ConditionValue::from)
                }
            };
            if let Some(hash) = hash {
                context.push("s3:x-amz-content-sha256", hash);
            }
            context.push("s3:authtype", signature.kind);
            context.push("s3:signatureversion", signature.version);
            if let Some(signed_ms) = signature.signed_ms {
                context.push("s3:signatureage", i64::try_from(now.saturating_sub(signed_ms)).unwrap_or(i64::MAX));
            }
        }
        context
    }
}

/// Returns the first value of a header, unless that value is empty.
fn first_header_value(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[cfg(test)]
#[path = "request_context_test.rs"]
mod tests;
