//! The settings of `cairn server`, `storage` and `gateway`. Each is a flag, an environment variable and a TOML key,
//! in that order of precedence.
//!
//! A setting's doc comment is its `--help` text and its row in `docs/reference/configuration.md`. The first paragraph is a
//! summary that ends with `[default: VALUE]` if there is a default; `cairn config show server` prints that value, and a
//! test checks it against the code unless it contains a space. Keep each paragraph to one line: clap does not wrap.

mod address;
mod compatibility;
mod console;
mod events;
pub mod fallback;
mod https;
mod leases;
mod limits;
mod read;
#[cfg(test)]
mod reference_test;
mod replication;
mod rpc;
pub mod section;
mod services;
mod settings;
mod startup;

use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_storage::types::StorageForm;
use clap::Args;
use serde::Deserialize;

pub use self::address::local_address;
use self::address::{ListenAddress, RpcListenAddress};
pub use self::console::ConsolePort;
use self::read::deserialize_from_str;
pub use self::settings::{LogFormat, OnOff, ProcessKind, ProcessSettings, TlsCertificates};
pub use self::startup::MinioImportMode;

/// Settings from one source (flags and environment, or the file). `None` defers to the next source.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SettingArgs {
    /// Format of the log on standard error [default: human]
    #[arg(long, env = "CAIRN_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,

    /// Resident memory that the process aims to stay under [default: 3/4 of the cgroup's limit, or half of the RAM]
    ///
    /// Sizes the pools, queues and caches. Too small a value is refused with the minimum.
    #[arg(long, env = "CAIRN_MEMORY", value_name = "SIZE")]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub memory: Option<ByteSize>,

    /// Serve Prometheus metrics at `/metrics` on this address, without authentication
    #[arg(long, env = "CAIRN_METRICS", value_name = "ADDR")]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub metrics: Option<ListenAddress>,

    /// Length of a day for lifecycle rules and inventories, at least 1s [default: 24h]
    ///
    /// Shorten it only to try rules out. Use the same value on all nodes and gateways.
    #[arg(long, env = "CAIRN_LIFECYCLE_DAY", value_name = "TIME")]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub lifecycle_day: Option<humantime::Duration>,

    /// Address of the S3 endpoint [default: 127.0.0.1:9000]
    ///
    /// Also spelled `--address`. `:9000` listens on all IPv4 and IPv6 addresses, and port 0 picks a free port.
    #[arg(long, alias = "address", env = "CAIRN_LISTEN", value_name = "ADDR", help_heading = section::S3)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub listen: Option<ListenAddress>,

    /// Domains for virtual-hosted-style requests to `BUCKET.NAME` [default: localhost]
    #[arg(long, env = "CAIRN_DOMAIN", value_name = "NAME,...", value_delimiter = ',', help_heading = section::S3)]
    pub domain: Option<Vec<String>>,

    /// Domains for static websites [default: none]
    ///
    /// The host `BUCKET.NAME` serves the website of `BUCKET`, and the host `NAME` that of the bucket `NAME`.
    ///
    /// A name cannot also be in `--domain`. Use the same value on all gateways.
    #[arg(
        long,
        env = "CAIRN_WEBSITE_DOMAIN",
        value_name = "NAME,...",
        value_delimiter = ',',
        help_heading = section::S3
    )]
    pub website_domain: Option<Vec<String>>,

    /// Region that signatures must name [default: us-east-1, but any region is accepted]
    #[arg(long, env = "CAIRN_REGION", value_name = "NAME", help_heading = section::S3)]
    pub region: Option<String>,

    /// Accept Signature Version 2 as well as Version 4 [default: on]
    #[arg(long, env = "CAIRN_SIGV2", value_name = "on|off", help_heading = section::S3)]
    pub sigv2: Option<OnOff>,

    /// Proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted [default: none]
    ///
    /// Each entry is an IP address or a network.
    #[arg(
        long,
        env = "CAIRN_TRUSTED_PROXY",
        value_name = "CIDR,...",
        value_delimiter = ',',
        help_heading = section::S3
    )]
    pub trusted_proxy: Option<Vec<String>>,

    /// Object Ownership of new buckets [default: BucketOwnerEnforced]
    ///
    /// One of `BucketOwnerEnforced` (ACLs disabled), `BucketOwnerPreferred` and `ObjectWriter`.
    #[arg(long, env = "CAIRN_OBJECT_OWNERSHIP", value_name = "NAME", help_heading = section::S3)]
    pub object_ownership: Option<String>,

    /// Storage classes to accept besides `STANDARD` and `REDUCED_REDUNDANCY`
    ///
    /// Any of `STANDARD_IA`, `INTELLIGENT_TIERING`, `ONEZONE_IA` and `GLACIER_IR`. All are stored the same way.
    #[arg(long, env = "CAIRN_STORAGE_CLASS", value_name = "CLASS", value_delimiter = ',', help_heading = section::S3)]
    pub storage_class: Option<Vec<String>>,

    #[command(flatten)]
    #[serde(flatten)]
    pub compatibility: compatibility::CompatibilityArgs,

    #[command(flatten)]
    #[serde(flatten)]
    pub startup: startup::StartupArgs,

    /// Serve S3 over TLS with these certificate chains (PEM)
    ///
    /// A client gets the first certificate that matches the host name it requests.
    #[arg(
        long,
        env = "CAIRN_TLS_CERTIFICATE",
        value_name = "FILE,...",
        value_delimiter = ',',
        help_heading = section::TLS
    )]
    pub tls_certificate: Option<Vec<PathBuf>>,

    /// Private keys (PEM) for `--tls-certificate`, in the same order
    #[arg(long, env = "CAIRN_TLS_KEY", value_name = "FILE,...", value_delimiter = ',', help_heading = section::TLS)]
    pub tls_key: Option<Vec<PathBuf>>,

    /// Serve S3 over TLS with a self-signed certificate, kept in every data directory [default: false]
    ///
    /// Only for `cairn server`. Cannot be combined with `--tls-certificate`.
    ///
    /// It covers loopback, the host name, the listening addresses and `--domain`, and is renewed 30 days before its two
    /// years end. If the machine's addresses change, delete every `tls-certificate.pem` to get a new one.
    #[arg(
        long,
        env = "CAIRN_TLS_SELF_SIGNED",
        value_name = "BOOL",
        num_args = 0..=1,
        // Otherwise a directory that follows the flag would be parsed as its value.
        require_equals = true,
        default_missing_value = "true",
        help_heading = section::TLS
    )]
    pub tls_self_signed: Option<bool>,

    #[command(flatten)]
    #[serde(flatten)]
    pub https: https::HttpsArgs,

    /// Internal addresses (`HOST:PORT`) of the cluster's nodes, or `mdns` to discover them on the LAN
    ///
    /// Every address that a name resolves to is tried. A gateway requires this setting.
    ///
    /// A node that has it never forms a cluster on its own; see `--bootstrap-expect`.
    #[arg(long, env = "CAIRN_JOIN", value_name = "ADDR,...", value_delimiter = ',', help_heading = section::NETWORK)]
    pub join: Option<Vec<String>>,

    /// Encrypt requests to nodes [default: on]
    #[arg(long, env = "CAIRN_RPC_TLS", value_name = "SWITCH", help_heading = section::NETWORK)]
    pub rpc_tls: Option<OnOff>,

    /// HTTP version of requests to nodes [default: 2]
    ///
    /// Version 3 (QUIC) must be set on all nodes. With `--rpc-tls off`, the version is always 1.1.
    ///
    /// Restart all nodes together to change to or from version 3, which uses the same port number on UDP and has no
    /// fallback to TCP. Other changes can be made one process at a time.
    #[arg(long, env = "CAIRN_RPC_HTTP", value_name = "VERSION", help_heading = section::NETWORK)]
    pub rpc_http: Option<rpc::RpcHttpVersion>,

    /// CA certificates (PEM) of nodes and gateways [default: derived from the cluster secret]
    ///
    /// Set `--rpc-ca`, `--rpc-certificate` and `--rpc-key` together. They require `--rpc-tls on`.
    #[arg(long, env = "CAIRN_RPC_CA", value_name = "FILE", help_heading = section::NETWORK)]
    pub rpc_ca: Option<PathBuf>,

    /// Certificate (PEM) of this process, issued by one of those CAs for the name `cairn.internal`
    ///
    /// It must be valid for both server and client authentication. Changes to the three files take effect without a
    /// restart, but open connections last up to 15 minutes.
    #[arg(long, env = "CAIRN_RPC_CERTIFICATE", value_name = "FILE", help_heading = section::NETWORK)]
    pub rpc_certificate: Option<PathBuf>,

    /// Private key (PEM) for `--rpc-certificate`
    #[arg(long, env = "CAIRN_RPC_KEY", value_name = "FILE", help_heading = section::NETWORK)]
    pub rpc_key: Option<PathBuf>,

    /// Address on which this node listens for other nodes and gateways [default: 127.0.0.1:9001]
    ///
    /// `cairn server` defaults to a free loopback port instead with `--console-address` or `--ephemeral`.
    ///
    /// It also does so with `--ready-file` and S3 on port 0, or if another of its addresses has port 9001.
    #[arg(long, env = "CAIRN_RPC", value_name = "ADDR", help_heading = section::CLUSTER)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub rpc: Option<RpcListenAddress>,

    /// Address at which other nodes and gateways reach this node [default: the address of --rpc]
    ///
    /// Port 0 stands for the port on which `--rpc` listens.
    #[arg(long, env = "CAIRN_ADVERTISE", value_name = "ADDR", help_heading = section::CLUSTER)]
    pub advertise: Option<String>,

    /// Announce this node on the LAN to processes that use `--join mdns` [default: false]
    ///
    /// A node that uses `--join mdns` itself is always announced.
    #[arg(
        long,
        env = "CAIRN_MDNS",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = section::CLUSTER
    )]
    pub mdns: Option<bool>,

    /// Form a new cluster once this many nodes are waiting at the `--join` addresses
    #[arg(long, env = "CAIRN_BOOTSTRAP_EXPECT", value_name = "N", help_heading = section::CLUSTER)]
    pub bootstrap_expect: Option<usize>,

    /// Number of metadata groups besides the root group, 1 to 64 [default: 16 for several nodes, otherwise 4]
    ///
    /// Read only when the cluster is formed, with several nodes if `--bootstrap-expect` is above 1. Give a single server 16 if it will grow into a cluster.
    #[arg(long, env = "CAIRN_METADATA_GROUPS", value_name = "N", help_heading = section::CLUSTER)]
    pub metadata_groups: Option<u32>,

    /// Number of nodes, or disks of a single node, that may fail at the same time, 1 or 2 [default: 1]
    ///
    /// Staying available through two failures takes five nodes or disks. Read only when the cluster is formed. Change it later with `cairn config set failures`.
    #[arg(long, env = "CAIRN_FAILURES", value_name = "N", help_heading = section::CLUSTER)]
    pub failures: Option<u8>,

    /// How chunks are stored: `copies`, or erasure-coded as DATA+PARITY shards, such as `4+2` [default: copies]
    ///
    /// Each shard of a chunk needs its own disk. Read only when the cluster is formed. Change it later with `cairn config set redundancy`.
    #[arg(long, env = "CAIRN_REDUNDANCY", value_name = "SCHEME", help_heading = section::CLUSTER)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub redundancy: Option<StorageForm>,

    /// Rack of this node; copies of a chunk go to different racks where possible [default: default]
    #[arg(long, env = "CAIRN_RACK", value_name = "NAME", help_heading = section::CLUSTER)]
    pub rack: Option<String>,

    /// How long a disk may be unreachable before its data is copied to other disks [default: 10m]
    ///
    /// Read only when the cluster is formed. Change it later with `cairn config set out-after`.
    #[arg(long, env = "CAIRN_OUT_AFTER", value_name = "TIME", help_heading = section::CLUSTER)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub out_after: Option<humantime::Duration>,

    /// Memory for RocksDB's block cache and write buffers, at least 8MiB [default: a share of --memory]
    ///
    /// All disks of the process share it. Write buffers take half, up to 128MiB, but at least 4MiB for each disk.
    #[arg(long, env = "CAIRN_CACHE", value_name = "SIZE", help_heading = section::STORAGE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub cache: Option<ByteSize>,

    /// Directories for the metadata and chunk indexes of new disks, such as one on each SSD [default: the data directory]
    ///
    /// They must exist. `cairn move-metadata` moves the metadata of an existing disk.
    #[arg(long, env = "CAIRN_METADATA_DIR", value_name = "DIR,...", value_delimiter = ',', help_heading = section::STORAGE)]
    pub metadata_dir: Option<Vec<PathBuf>>,

    /// Free space to keep on each disk [default: 1GiB]
    ///
    /// Below it, requests that add data are refused. Deletes still work. Unless this is set, a disk under 10 GiB keeps a
    /// tenth of its size or 64 MiB, whichever is more, but at most a quarter. A value under 8 MiB is raised to that.
    #[arg(long, env = "CAIRN_RESERVE", value_name = "SIZE", help_heading = section::STORAGE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub reserve: Option<ByteSize>,

    /// Maximum bytes per second that this node copies for repair and rebalancing [default: no limit]
    ///
    /// Must be above 0. Rebuilding a shard counts its whole chunk. Set it if the network is slower than the disks.
    #[arg(long, env = "CAIRN_REPAIR_RATE", value_name = "SIZE", help_heading = section::STORAGE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub repair_rate: Option<ByteSize>,

    /// Time within which the space of deleted data is reclaimed, above 0 [default: 24h]
    ///
    /// Read only when the cluster is formed. Change it later with `cairn config set gc-grace`.
    #[arg(long, env = "CAIRN_GC_GRACE", value_name = "TIME", help_heading = section::STORAGE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub gc_grace: Option<humantime::Duration>,

    #[command(flatten)]
    #[serde(flatten)]
    pub leases: leases::LeaseArgs,

    /// Maximum size of the chunks that objects are split into, 64KiB to 8MiB [default: 8MiB]
    #[arg(long, env = "CAIRN_CHUNK_SIZE", value_name = "SIZE", help_heading = section::DATA_PATH)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub chunk_size: Option<ByteSize>,

    /// Memory for request and response bodies in flight, at least 32MiB [default: a share of --memory]
    ///
    /// Half is for uploads, and half for responses and copies. If it is set, uploads borrow nothing from the caches.
    #[arg(long, env = "CAIRN_BODY_POOL", value_name = "SIZE", help_heading = section::DATA_PATH)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub body_pool: Option<ByteSize>,

    /// Memory for chunks that this gateway reads repeatedly, and new ones under 1 MiB; 0 disables the cache [default: a share of --memory; for a server at most 2GiB, and 0 without --join or with little memory]
    #[arg(long, env = "CAIRN_RECENT_CHUNKS", value_name = "SIZE", help_heading = section::DATA_PATH)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub recent_chunks: Option<ByteSize>,

    /// Maximum concurrent connections to the S3 port, at least 1 [default: as many as --memory allows, up to 16384]
    ///
    /// HTTP/2 streams count as connections. At the limit, those idle for over a second close, oldest first; then all
    /// requests but health checks get `SlowDown`. A low open file limit (`ulimit -n`) lowers the value.
    #[arg(long, env = "CAIRN_CONNECTIONS", value_name = "N", help_heading = section::LIMITS)]
    pub connections: Option<usize>,

    /// Maximum concurrent connections per IPv4 address or IPv6 /64; 0 is unlimited
    /// [default: seven eighths of all; at least 1024 if --connections is set]
    ///
    /// Behind a proxy, all clients share the proxy's address: allow as many as the proxy may open.
    #[arg(long, env = "CAIRN_CONNECTIONS_PER_ADDRESS", value_name = "N", help_heading = section::LIMITS)]
    pub connections_per_address: Option<usize>,

    /// Minimum bytes per second that a client must send or receive; 0 disables the check [default: 4KiB]
    ///
    /// Averaged over `--body-timeout` for a request body, and over two minutes for a response.
    #[arg(long, env = "CAIRN_MIN_RATE", value_name = "SIZE", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub min_rate: Option<ByteSize>,

    /// Maximum requests per second per access key, on each gateway; 0 is unlimited [default: 0]
    ///
    /// Anonymous requests are limited per address. Paths under `/_cairn/` are not counted.
    ///
    /// A burst may be twice the limit. Further requests get `SlowDown` with the time to wait. The retries of AWS SDKs go
    /// first: they may borrow from the next four seconds, but leave a quarter of the rate to new requests.
    #[arg(long, env = "CAIRN_REQUESTS_PER_KEY", value_name = "N", help_heading = section::LIMITS)]
    pub requests_per_key: Option<u32>,

    /// Maximum size of an object [default: 5TiB]
    ///
    /// Larger objects get `EntityTooLarge`.
    #[arg(long, env = "CAIRN_MAX_OBJECT_SIZE", value_name = "SIZE", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub max_object_size: Option<ByteSize>,

    /// Maximum open multipart uploads per bucket; 0 is unlimited [default: 100000]
    ///
    /// Further uploads get `InvalidRequest`.
    #[arg(long, env = "CAIRN_OPEN_UPLOADS", value_name = "N", help_heading = section::LIMITS)]
    pub open_uploads: Option<u32>,

    #[command(flatten)]
    #[serde(flatten)]
    pub limits: limits::LimitArgs,

    /// File (mode 0600) of master keys [default: CAIRN_MASTER_KEY, else derived from the cluster secret]
    ///
    /// One key per line or PEM block, each of at least 16 characters; `#` starts a comment line.
    /// The first key encrypts, and all keys decrypt.
    ///
    /// Set at most one of `CAIRN_MASTER_KEY`, `--master-key-file` and `--master-key-command`.
    #[arg(long, env = "CAIRN_MASTER_KEY_FILE", value_name = "FILE", help_heading = section::MASTER_KEY)]
    pub master_key_file: Option<PathBuf>,

    /// Shell command that prints the master keys, one per line
    ///
    /// It runs once at startup and must finish within a minute.
    #[arg(long, env = "CAIRN_MASTER_KEY_COMMAND", value_name = "COMMAND", help_heading = section::MASTER_KEY)]
    pub master_key_command: Option<String>,

    /// Encrypt new objects even if neither the request nor the bucket specifies encryption [default: off]
    ///
    /// Use the same value on all gateways.
    #[arg(long, env = "CAIRN_ENCRYPT", value_name = "SWITCH", help_heading = section::ENCRYPTION)]
    pub encrypt: Option<OnOff>,

    /// File (mode 0600) of SSE-KMS keys, one `NAME:KEY` per line
    ///
    /// Requests that name no key use the first one. Use the same file on all gateways.
    #[arg(long, env = "CAIRN_KMS_KEY_FILE", value_name = "FILE", help_heading = section::ENCRYPTION)]
    pub kms_key_file: Option<PathBuf>,

    /// Vault transit engine that holds more SSE-KMS keys: `https://HOST:8200/v1/transit`
    ///
    /// Requires either `CAIRN_VAULT_TOKEN` or `--vault-token-file`. Use the same value on all gateways.
    #[arg(long, env = "CAIRN_VAULT_URL", value_name = "URL", help_heading = section::ENCRYPTION)]
    pub vault_url: Option<String>,

    /// File (mode 0600 or 0640) with the Vault token, instead of `CAIRN_VAULT_TOKEN`
    ///
    /// Changes to the file take effect without a restart.
    #[arg(long, env = "CAIRN_VAULT_TOKEN_FILE", value_name = "FILE", help_heading = section::ENCRYPTION)]
    pub vault_token_file: Option<PathBuf>,

    /// CA certificates (PEM) for verifying Vault [default: system trust store]
    #[arg(long, env = "CAIRN_VAULT_CA", value_name = "FILE", help_heading = section::ENCRYPTION)]
    pub vault_ca: Option<PathBuf>,

    #[command(flatten)]
    #[serde(flatten)]
    pub services: services::BrokerAndKesArgs,

    /// Webhooks that receive bucket events
    ///
    /// A bucket refers to one as `arn:cairn:sqs::NAME:webhook`. Use the same value on all gateways.
    #[arg(
        long,
        env = "CAIRN_EVENT_WEBHOOK",
        value_name = "NAME=URL,...",
        value_delimiter = ',',
        hide_env_values = true,
        help_heading = section::EVENTS
    )]
    pub event_webhook: Option<Vec<String>>,

    /// File (mode 0600) of webhook tokens and broker passwords, one `NAME=TOKEN` per line
    ///
    /// They are used in addition to those in `CAIRN_EVENT_TOKENS`.
    #[arg(long, env = "CAIRN_EVENT_TOKEN_FILE", value_name = "FILE", help_heading = section::EVENTS)]
    pub event_token_file: Option<PathBuf>,

    /// CA certificates (PEM) for verifying webhooks and brokers [default: system trust store]
    #[arg(long, env = "CAIRN_EVENT_CA", value_name = "FILE", help_heading = section::EVENTS)]
    pub event_ca: Option<PathBuf>,

    #[command(flatten)]
    #[serde(flatten)]
    pub replication: replication::ReplicationArgs,

    /// Append the audit log to this file, one line of JSON per request
    #[arg(long, env = "CAIRN_AUDIT_FILE", value_name = "FILE", help_heading = section::AUDIT)]
    pub audit_file: Option<PathBuf>,

    /// Size at which the audit file is rotated, at least 64KiB [default: 100MiB]
    ///
    /// Ten rotated files are kept.
    #[arg(long, env = "CAIRN_AUDIT_MAX_SIZE", value_name = "SIZE", help_heading = section::AUDIT)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub audit_max_size: Option<ByteSize>,

    /// Post the audit log to this URL as NDJSON
    #[arg(long, env = "CAIRN_AUDIT_WEBHOOK", value_name = "URL", hide_env_values = true, help_heading = section::AUDIT)]
    pub audit_webhook: Option<String>,

    /// Send the audit log to syslog: `udp://HOST:PORT`, `tcp://HOST:PORT` or `unix:/dev/log`
    #[arg(long, env = "CAIRN_AUDIT_SYSLOG", value_name = "URL", help_heading = section::AUDIT)]
    pub audit_syslog: Option<String>,

    /// Interval at which access logs are delivered to their target buckets [default: 5m]
    #[arg(long, env = "CAIRN_ACCESS_LOG_EVERY", value_name = "TIME", help_heading = section::AUDIT)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub access_log_every: Option<humantime::Duration>,

    #[command(flatten)]
    #[serde(flatten)]
    pub console: console::ConsoleArgs,

    /// OpenID Connect provider whose tokens STS exchanges for temporary credentials
    ///
    /// Must equal the tokens' `iss` claim. Requires `--oidc-client-id`. Use the same value on all gateways.
    #[arg(long, env = "CAIRN_OIDC_ISSUER", value_name = "URL", help_heading = section::OIDC)]
    pub oidc_issuer: Option<String>,

    /// Client IDs, one of which a token must name in its `aud` or `azp` claim
    #[arg(
        long,
        env = "CAIRN_OIDC_CLIENT_ID",
        value_name = "ID,...",
        value_delimiter = ',',
        help_heading = section::OIDC
    )]
    pub oidc_client_id: Option<Vec<String>>,

    /// Token claim that lists the caller's policies [default: policy]
    #[arg(long, env = "CAIRN_OIDC_CLAIM", value_name = "NAME", help_heading = section::OIDC)]
    pub oidc_claim: Option<String>,

    /// Private networks in which providers created through the IAM API may be contacted
    #[arg(
        long,
        env = "CAIRN_OIDC_NETWORK",
        value_name = "CIDR,...",
        value_delimiter = ',',
        help_heading = section::OIDC
    )]
    pub oidc_network: Option<Vec<String>>,

    /// LDAP server whose users can get temporary credentials from STS: `ldaps://HOST[:PORT]`
    ///
    /// Requires `--ldap-user-base`. Use the same value on all gateways.
    #[arg(long, env = "CAIRN_LDAP_URL", value_name = "URL", help_heading = section::LDAP)]
    pub ldap_url: Option<String>,

    /// Upgrade the connection to an `ldap://` server with StartTLS [default: off]
    ///
    /// A login fails if the server does not support it.
    #[arg(long, env = "CAIRN_LDAP_STARTTLS", value_name = "on|off", help_heading = section::LDAP)]
    pub ldap_starttls: Option<OnOff>,

    /// DN of the account that looks up users [default: anonymous bind]
    ///
    /// Its password must be in `CAIRN_LDAP_BIND_PASSWORD`.
    #[arg(long, env = "CAIRN_LDAP_BIND_DN", value_name = "DN", help_heading = section::LDAP)]
    pub ldap_bind_dn: Option<String>,

    /// Base DN of user searches
    #[arg(long, env = "CAIRN_LDAP_USER_BASE", value_name = "DN", help_heading = section::LDAP)]
    pub ldap_user_base: Option<String>,

    /// Filter that finds a user; `%s` is the user name [default: (uid=%s)]
    #[arg(long, env = "CAIRN_LDAP_USER_FILTER", value_name = "FILTER", help_heading = section::LDAP)]
    pub ldap_user_filter: Option<String>,

    /// Base DN of group searches [default: same as --ldap-user-base]
    ///
    /// A user gets the policies that are named after the user's groups.
    #[arg(long, env = "CAIRN_LDAP_GROUP_BASE", value_name = "DN", help_heading = section::LDAP)]
    pub ldap_group_base: Option<String>,

    /// Filter that finds a user's groups; `%d` is the user's DN, `%s` the name as the directory spells it [default: (member=%d)]
    #[arg(long, env = "CAIRN_LDAP_GROUP_FILTER", value_name = "FILTER", help_heading = section::LDAP)]
    pub ldap_group_filter: Option<String>,
}

#[cfg(test)]
#[path = "options_test.rs"]
mod tests;
