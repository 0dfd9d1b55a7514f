//! The operator's settings for the gateway.

use std::time::Duration;

use cairn_gateway_events::EventTargets;
use cairn_gateway_federation::ldap::LdapDirectory;
use cairn_gateway_federation::oidc::OidcSettings;
use cairn_gateway_policy::IpNetwork;
use cairn_gateway_protocol::acl::ObjectOwnership;
use cairn_storage_api::seal::Keyring;
use zeroize::Zeroizing;

use crate::audit::AuditLog;
use crate::encryption::KmsKeys;
use crate::replication::ReplicationTargets;

/// The operator's settings for the S3 gateway.
#[derive(Debug, Clone)]
pub struct GatewaySettings {
    /// The cluster's region. `us-east-1` by default.
    pub region: String,
    /// Whether signatures and CreateBucket may name any region. True if the operator did not choose a region.
    pub any_region: bool,
    /// Whether Signature Version 2 is accepted.
    pub sigv2: bool,
    /// Domains for virtual-hosted-style requests, whose host has the form `bucket.DOMAIN`. `localhost` by default.
    pub domains: Vec<String>,
    /// Domains on which buckets are served as websites: at `bucket.DOMAIN`, or at `DOMAIN` itself for a bucket of that
    /// name. None by default.
    pub website_domains: Vec<String>,
    /// Storage classes enabled in addition to STANDARD and REDUCED_REDUNDANCY. None by default.
    pub storage_classes: Vec<String>,
    /// Proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted. None by default.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Origins that may use buckets without CORS rules; each may contain one `*`. With `None`, the default, all may if
    /// the cluster has `minio-defaults` on, and otherwise none.
    pub cors_origins: Option<Vec<String>>,
    /// Object ownership of new buckets whose creator specifies none. `BucketOwnerEnforced` by default.
    pub object_ownership: ObjectOwnership,
    /// The cluster's master keys. None by default, in which case nothing can be sealed, including users' secret keys.
    pub keyring: Keyring,
    /// The named keys for SSE-KMS. None by default.
    pub named_keys: KmsKeys,
    /// Whether to encrypt objects when neither the request nor the bucket specifies encryption. False by default.
    pub encrypt: bool,
    /// The OpenID Connect provider for callers without an access key. None by default.
    pub oidc: Option<OidcSettings>,
    /// Networks, in addition to the public internet, in which OIDC providers created through IAM may be reached.
    pub oidc_networks: Vec<IpNetwork>,
    /// The LDAP directory that verifies user names and passwords. None by default.
    pub directory: Option<LdapDirectory>,
    /// Requests per second for each access key, and for each anonymous address. 0, the default, means no limit.
    pub requests_per_key: u32,
    /// Maximum open multipart uploads per bucket. 0 means no limit. 100,000 by default.
    pub open_uploads: u32,
    /// Maximum object size, in bytes. The default is 5 TiB, S3's long-standing limit.
    pub max_object_len: u64,
    /// Further limits on requests, such as URL length and body timeout.
    pub bounds: RequestBounds,
    /// Whether the web console is enabled. True by default.
    pub console: bool,
    pub console_options: ConsoleOptions,
    /// The audit log. Disabled by default.
    pub audit: AuditLog,
    /// How long access log lines are batched before delivery. Five minutes by default.
    pub access_log_every: Duration,
    /// Event notification targets. None by default.
    pub events: EventTargets,
    /// The stores to which buckets may replicate. None by default.
    pub replication: ReplicationTargets,
}

impl Default for GatewaySettings {
    fn default() -> Self {
        Self {
            region: "us-east-1".to_owned(),
            any_region: true,
            sigv2: true,
            domains: vec!["localhost".to_owned()],
            website_domains: Vec::new(),
            storage_classes: Vec::new(),
            trusted_proxies: Vec::new(),
            cors_origins: None,
            object_ownership: ObjectOwnership::default(),
            keyring: Keyring::default(),
            named_keys: KmsKeys::default(),
            encrypt: false,
            oidc: None,
            oidc_networks: Vec::new(),
            directory: None,
            requests_per_key: 0,
            open_uploads: 100_000,
            max_object_len: 5 << 40,
            bounds: RequestBounds::default(),
            console: true,
            console_options: ConsoleOptions::default(),
            audit: AuditLog::default(),
            access_log_every: Duration::from_secs(300),
            events: EventTargets::default(),
            replication: ReplicationTargets::default(),
        }
    }
}

/// The operator's settings for the web console.
#[derive(Clone, PartialEq, Eq)]
pub struct ConsoleOptions {
    /// The scheme and host of the links that the console creates for sharing objects. By default, the console's own
    /// scheme and host, with the S3 port.
    pub s3_url: Option<String>,
    /// How long a login lasts, in whole seconds: twelve hours by default.
    pub session: Duration,
    /// OIDC scopes requested in addition to `openid`.
    pub oidc_scopes: Vec<String>,
    /// The OIDC client secret for the provider's first client id. Without one, the console is a public OAuth client.
    pub oidc_secret: Option<Zeroizing<String>>,
}

impl Default for ConsoleOptions {
    fn default() -> Self {
        let oidc_scopes = vec!["profile".to_owned(), "email".to_owned()];
        Self { s3_url: None, session: Duration::from_secs(12 * 3_600), oidc_scopes, oidc_secret: None }
    }
}

impl std::fmt::Debug for ConsoleOptions {
    /// Formats the options without the client secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleOptions")
            .field("s3_url", &self.s3_url)
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}

/// Configurable request limits. Limits on connections and headers are in `ServerLimits`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestBounds {
    /// Maximum length of the raw path and query, in bytes. The default is the HTTP parser's limit.
    pub url_len: usize,
    /// Maximum size of an S3 request's XML or JSON body, in bytes. An operation's own limit may be lower; none exceeds
    /// the default.
    pub document_len: usize,
    /// Maximum nesting depth of XML elements. The default is the XML reader's limit.
    pub xml_depth: usize,
    /// Maximum part number for uploads and appends. The default is S3's limit, which cannot be raised.
    pub parts: usize,
    /// Maximum open multipart uploads initiated by one user. 0 means no limit.
    pub open_uploads_per_user: u32,
    /// How long a body may stall, and the total time allowed for reading an XML or JSON body or a form's fields.
    pub body_timeout: Duration,
}

impl Default for RequestBounds {
    fn default() -> Self {
        Self {
            url_len: 64 << 10,
            document_len: 8 << 20,
            xml_depth: cairn_gateway_protocol::xml::MAX_DEPTH,
            parts: cairn_gateway_protocol::xml::MAX_PARTS,
            open_uploads_per_user: 100_000,
            body_timeout: Duration::from_secs(60),
        }
    }
}
