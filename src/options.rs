//! What can be set, and how: a flag, an environment variable and a key of the TOML file, all of one name. A flag goes
//! before the environment, the environment before the file, the file before the default.

mod console;
mod https;
mod leases;
mod limits;
mod read;
mod rpc;
mod services;
mod settings;
pub mod show;

use std::net::SocketAddr;
use std::path::PathBuf;

use bytesize::ByteSize;
use clap::Args;
use serde::Deserialize;

pub use self::console::ConsolePort;
use self::read::text;
pub use self::settings::{LogFormat, Settings, Switch, TlsCertificates};

/// Each setting as it was given, if it was. `None` leaves it to the next source.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Given {
    /// Where S3 is served.
    #[arg(long, env = "CAIRN_LISTEN", value_name = "ADDR", help = "Where S3 is served [default: 127.0.0.1:9000]")]
    pub listen: Option<SocketAddr>,

    /// Where the internal HTTP is served.
    #[arg(
        long,
        env = "CAIRN_RPC",
        value_name = "ADDR",
        help = "Where the internal HTTP is served [default: 127.0.0.1:9001]"
    )]
    pub rpc: Option<SocketAddr>,

    /// Whether what goes to other nodes is encrypted.
    #[arg(long, env = "CAIRN_RPC_TLS", value_name = "SWITCH", help = "Encrypt what goes to other nodes [default: on]")]
    pub rpc_tls: Option<Switch>,

    /// The HTTP by which nodes are called; 3 is QUIC, and needs all nodes to have it [default: 2]
    #[arg(long, env = "CAIRN_RPC_HTTP", value_name = "VERSION")]
    pub rpc_http: Option<rpc::HttpVersion>,

    /// The CAs (PEM) of nodes and gateways [default: one that follows from the cluster's secret]
    #[arg(long, env = "CAIRN_RPC_CA", value_name = "FILE")]
    pub rpc_ca: Option<PathBuf>,

    /// The certificate (PEM) of this process from one of them, for the name cairn.internal
    #[arg(long, env = "CAIRN_RPC_CERTIFICATE", value_name = "FILE")]
    pub rpc_certificate: Option<PathBuf>,

    /// Its private key (PEM)
    #[arg(long, env = "CAIRN_RPC_KEY", value_name = "FILE")]
    pub rpc_key: Option<PathBuf>,

    /// Where other processes reach the internal HTTP, if not where it listens.
    #[arg(
        long,
        env = "CAIRN_ADVERTISE",
        value_name = "ADDR",
        help = "Where others reach the internal HTTP [default: where it listens]"
    )]
    pub advertise: Option<String>,

    /// Internal addresses of nodes of the cluster to talk to; all addresses of a name are tried.
    #[arg(
        long,
        env = "CAIRN_JOIN",
        value_name = "ADDR,...",
        value_delimiter = ',',
        help = "Nodes of the cluster to join, HOST:PORT, or mdns for those on the LAN; a node that is given any never forms a cluster by itself"
    )]
    pub join: Option<Vec<String>>,

    /// Certificates with their chains (PEM); S3 is served over TLS.
    #[arg(
        long,
        env = "CAIRN_TLS_CERTIFICATE",
        value_name = "FILE,...",
        value_delimiter = ',',
        help = "Serve S3 over TLS with these certificates and chains (PEM), of which clients get the one for the host that they ask for"
    )]
    pub tls_certificate: Option<Vec<PathBuf>>,

    /// Their private keys (PEM), in the same order.
    #[arg(
        long,
        env = "CAIRN_TLS_KEY",
        value_name = "FILE,...",
        value_delimiter = ',',
        help = "The private keys of the certificates (PEM), in the same order"
    )]
    pub tls_key: Option<Vec<PathBuf>>,

    /// Whether S3 is served over TLS with a certificate that the server makes and nobody has signed.
    #[arg(
        long,
        env = "CAIRN_TLS_SELF_SIGNED",
        value_name = "BOOL",
        num_args = 0..=1,
        // A directory may follow.
        require_equals = true,
        default_missing_value = "true",
        help = "Serve S3 over TLS with a self-signed certificate, made in the first directory"
    )]
    pub tls_self_signed: Option<bool>,

    #[command(flatten)]
    #[serde(flatten)]
    pub https: https::Https,

    /// Connections to the S3 port; past them only health is answered.
    #[arg(
        long,
        env = "CAIRN_CONNECTIONS",
        value_name = "N",
        help = "Connections to the S3 port at a time; past them only health is served [default: 4096]"
    )]
    pub connections: Option<usize>,

    /// The same for one address. Behind a proxy all clients come from the proxy's.
    #[arg(
        long,
        env = "CAIRN_CONNECTIONS_PER_ADDRESS",
        value_name = "N",
        help = "Of these from one address, or one /64 of IPv6; 0 is no limit of its own [default: 1024]"
    )]
    pub connections_per_address: Option<usize>,

    /// Proxies that say who their clients are and whether they speak TLS.
    #[arg(
        long,
        env = "CAIRN_TRUSTED_PROXY",
        value_name = "CIDR,...",
        value_delimiter = ',',
        help = "Proxies whose X-Forwarded-For and X-Forwarded-Proto are believed, addresses or networks [default: none]"
    )]
    pub trusted_proxy: Option<Vec<String>>,

    /// What a client must send or take, in bytes a second.
    #[arg(
        long,
        env = "CAIRN_MIN_RATE",
        value_name = "SIZE",
        help = "Bytes a second that a client must send or take, averaged over a minute or two; 0 is any [default: 4KiB]"
    )]
    #[serde(deserialize_with = "text")]
    pub min_rate: Option<ByteSize>,

    /// Requests a second of each access key.
    #[arg(
        long,
        env = "CAIRN_REQUESTS_PER_KEY",
        value_name = "N",
        help = "Requests a second of each access key, and of each address without one; 0 is any [default: 0]"
    )]
    pub requests_per_key: Option<u32>,

    /// The most open multipart uploads of a bucket.
    #[arg(
        long,
        env = "CAIRN_OPEN_UPLOADS",
        value_name = "N",
        help = "Open multipart uploads of a bucket; 0 is any [default: 100000]"
    )]
    pub open_uploads: Option<u32>,

    /// The largest object, in bytes.
    #[arg(long, env = "CAIRN_MAX_OBJECT_SIZE", value_name = "SIZE", help = "The largest object [default: 5TiB]")]
    #[serde(deserialize_with = "text")]
    pub max_object_size: Option<ByteSize>,

    #[command(flatten)]
    #[serde(flatten)]
    pub limits: limits::GivenLimits,

    #[command(flatten)]
    #[serde(flatten)]
    pub reads: leases::GivenLeases,

    /// A file for the audit log.
    #[arg(
        long,
        env = "CAIRN_AUDIT_FILE",
        value_name = "FILE",
        help = "Write the audit log there: a line of JSON for each request"
    )]
    pub audit_file: Option<PathBuf>,

    /// How long that file may be; ten are kept besides.
    #[arg(
        long,
        env = "CAIRN_AUDIT_MAX_SIZE",
        value_name = "SIZE",
        help = "Begin a new file of the audit log past this size, and keep ten [default: 100MiB]"
    )]
    #[serde(deserialize_with = "text")]
    pub audit_max_size: Option<ByteSize>,

    /// Who is posted the audit log.
    #[arg(
        long,
        env = "CAIRN_AUDIT_WEBHOOK",
        value_name = "URL",
        hide_env_values = true,
        help = "Post the audit log there, as NDJSON"
    )]
    pub audit_webhook: Option<String>,

    /// A syslog that is sent the audit log.
    #[arg(
        long,
        env = "CAIRN_AUDIT_SYSLOG",
        value_name = "URL",
        help = "Send the audit log by syslog: udp://HOST:PORT, tcp://HOST:PORT or unix:/dev/log"
    )]
    pub audit_syslog: Option<String>,

    /// Targets of the events of buckets, by names.
    #[arg(
        long,
        env = "CAIRN_EVENT_WEBHOOK",
        value_name = "NAME=URL,...",
        value_delimiter = ',',
        hide_env_values = true,
        help = "Where events of buckets are posted: arn:cairn:sqs::NAME:webhook names one in a notification configuration"
    )]
    pub event_webhook: Option<Vec<String>>,

    /// What these ask for in `Authorization`.
    #[arg(
        long,
        env = "CAIRN_EVENT_TOKEN_FILE",
        value_name = "FILE",
        help = "Tokens for them and passwords for brokers, NAME=TOKEN on each line [default: CAIRN_EVENT_TOKENS, else none]"
    )]
    pub event_token_file: Option<PathBuf>,

    /// Whom they are trusted by.
    #[arg(
        long,
        env = "CAIRN_EVENT_CA",
        value_name = "FILE",
        help = "The certificates (PEM) that are trusted with TLS of webhooks and brokers [default: the system's]"
    )]
    pub event_ca: Option<PathBuf>,

    #[command(flatten)]
    #[serde(flatten)]
    pub services: services::Services,

    /// Where metrics are served besides `/_cairn/metrics`.
    #[arg(
        long,
        env = "CAIRN_METRICS",
        value_name = "ADDR",
        help = "Serve /metrics for Prometheus there, to anybody who can connect"
    )]
    pub metrics: Option<SocketAddr>,

    /// Whether the node is announced by mDNS to those that join `mdns`; it is if it joins so itself.
    #[arg(
        long,
        env = "CAIRN_MDNS",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help = "Announce the node on the LAN, to those that join mdns"
    )]
    pub mdns: Option<bool>,

    /// How many nodes are started alike: the one to which so many have granted it forms the cluster.
    #[arg(
        long,
        env = "CAIRN_BOOTSTRAP_EXPECT",
        value_name = "N",
        help = "Form a cluster once so many nodes wait at the addresses to join"
    )]
    pub bootstrap_expect: Option<usize>,

    /// How many metadata groups a new cluster gets beside the root group.
    #[arg(
        long,
        env = "CAIRN_METADATA_GROUPS",
        value_name = "N",
        help = "Metadata groups of a new cluster, 1 to 64 [default: 4]"
    )]
    pub metadata_groups: Option<u32>,

    /// How long a disk is silent before others take over its share.
    #[arg(
        long,
        env = "CAIRN_OUT_AFTER",
        value_name = "TIME",
        help = "How long a disk is silent before its data is copied to others [default: 10m]"
    )]
    #[serde(deserialize_with = "text")]
    pub out_after: Option<humantime::Duration>,

    /// A label: copies of a chunk go to distinct racks first.
    #[arg(long, env = "CAIRN_RACK", value_name = "NAME", help = "The rack of this node [default: default]")]
    pub rack: Option<String>,

    /// Hosts `BUCKET.DOMAIN` are taken as virtual-host style requests.
    #[arg(
        long,
        env = "CAIRN_DOMAIN",
        value_name = "NAME,...",
        value_delimiter = ',',
        help = "Serve BUCKET.NAME as virtual hosts [default: localhost]"
    )]
    pub domain: Option<Vec<String>>,

    /// Hosts `BUCKET.NAME` are websites, and so is each of the names itself, of the bucket that is called so.
    #[arg(
        long,
        env = "CAIRN_WEBSITE_DOMAIN",
        value_name = "NAME,...",
        value_delimiter = ',',
        help = "Serve the website of a bucket at BUCKET.NAME, and at NAME that of the bucket NAME [default: none]"
    )]
    pub website_domain: Option<Vec<String>>,

    /// Storage classes that are taken besides STANDARD and REDUCED_REDUNDANCY. All are stored alike.
    #[arg(long, env = "CAIRN_STORAGE_CLASS", value_name = "CLASS", value_delimiter = ',')]
    pub storage_class: Option<Vec<String>>,

    /// The region that signatures must name; any will do where none is given.
    #[arg(
        long,
        env = "CAIRN_REGION",
        value_name = "NAME",
        help = "The region that signatures must name [default: us-east-1, and they may name any]"
    )]
    pub region: Option<String>,

    /// Whether signatures of version 2 are taken.
    #[arg(
        long,
        env = "CAIRN_SIGV2",
        value_name = "on|off",
        help = "Whether signatures of version 2 are accepted, too [default: on]"
    )]
    pub sigv2: Option<Switch>,

    /// Whose objects are in new buckets, and whether these have ACLs.
    #[arg(
        long,
        env = "CAIRN_OBJECT_OWNERSHIP",
        value_name = "NAME",
        help = "The object ownership of new buckets: BucketOwnerEnforced (no ACLs), BucketOwnerPreferred or ObjectWriter [default: BucketOwnerEnforced]"
    )]
    pub object_ownership: Option<String>,

    /// An OpenID Connect provider that vouches for those who have no key.
    #[arg(
        long,
        env = "CAIRN_OIDC_ISSUER",
        value_name = "URL",
        help = "An OpenID Connect provider: whom it vouches for gets temporary credentials from STS"
    )]
    pub oidc_issuer: Option<String>,

    /// For whom its tokens must be.
    #[arg(
        long,
        env = "CAIRN_OIDC_CLIENT_ID",
        value_name = "ID,...",
        value_delimiter = ',',
        help = "The client ids for which the provider's tokens must be"
    )]
    pub oidc_client_id: Option<Vec<String>>,

    /// The claim that names the policies of who asks for no role.
    #[arg(
        long,
        env = "CAIRN_OIDC_CLAIM",
        value_name = "NAME",
        help = "The claim of the provider's tokens that names policies [default: policy]"
    )]
    pub oidc_claim: Option<String>,

    /// Private networks in which OpenID Connect providers made by way of IAM may be reached.
    #[arg(long, env = "CAIRN_OIDC_NETWORK", value_name = "CIDR,...", value_delimiter = ',')]
    pub oidc_network: Option<Vec<String>>,

    /// A directory that knows people by name and password.
    #[arg(
        long,
        env = "CAIRN_LDAP_URL",
        value_name = "URL",
        help = "A directory whose people get temporary credentials from STS by name and password"
    )]
    pub ldap_url: Option<String>,

    /// Who looks them up in it.
    #[arg(
        long,
        env = "CAIRN_LDAP_BIND_DN",
        value_name = "DN",
        help = "Who looks people up; its password is in CAIRN_LDAP_BIND_PASSWORD"
    )]
    pub ldap_bind_dn: Option<String>,

    /// Where they are.
    #[arg(long, env = "CAIRN_LDAP_USER_BASE", value_name = "DN", help = "Below which people are")]
    pub ldap_user_base: Option<String>,

    /// How one is found.
    #[arg(
        long,
        env = "CAIRN_LDAP_USER_FILTER",
        value_name = "FILTER",
        help = "Finds one of them; %s is the name [default: (uid=%s)]"
    )]
    pub ldap_user_filter: Option<String>,

    /// Where groups are.
    #[arg(
        long,
        env = "CAIRN_LDAP_GROUP_BASE",
        value_name = "DN",
        help = "Below which groups are, whose names are those of policies [default: as for people]"
    )]
    pub ldap_group_base: Option<String>,

    /// How those of a person are found.
    #[arg(
        long,
        env = "CAIRN_LDAP_GROUP_FILTER",
        value_name = "FILTER",
        help = "Finds those of a person; %d is its DN [default: (member=%d)]"
    )]
    pub ldap_group_filter: Option<String>,

    /// The most bytes of an object that go into one chunk.
    #[arg(long, env = "CAIRN_CHUNK_SIZE", value_name = "SIZE", help = "64KiB to 8MiB [default: 8MiB]")]
    #[serde(deserialize_with = "text")]
    pub chunk_size: Option<ByteSize>,

    /// The bytes of all bodies in flight of the process together: half for uploads, half for answers.
    #[arg(long, env = "CAIRN_BODY_POOL", value_name = "SIZE", help = "Memory for bodies in flight [default: 512MiB]")]
    #[serde(deserialize_with = "text")]
    pub body_pool: Option<ByteSize>,

    /// Memory for the chunks written last, which are then read without a disk [default: 0]
    #[arg(long, env = "CAIRN_RECENT_CHUNKS", value_name = "SIZE")]
    #[serde(deserialize_with = "text")]
    pub recent_chunks: Option<ByteSize>,

    /// The memory of all RocksDB block caches of the process together.
    #[arg(long, env = "CAIRN_CACHE", value_name = "SIZE", help = "Memory for index blocks [default: 256MiB]")]
    #[serde(deserialize_with = "text")]
    pub cache: Option<ByteSize>,

    /// Room that each disk keeps free: below it, new data is refused.
    #[arg(long, env = "CAIRN_RESERVE", value_name = "SIZE", help = "Room kept free on each disk [default: 1GiB]")]
    #[serde(deserialize_with = "text")]
    pub reserve: Option<ByteSize>,

    /// The most that a node copies to repair and rebalance; it copies less while others need the disks.
    #[arg(long, env = "CAIRN_REPAIR_RATE", value_name = "SIZE", help = "Bytes a second of repair [default: 256MiB]")]
    #[serde(deserialize_with = "text")]
    pub repair_rate: Option<ByteSize>,

    /// How long a day of lifecycles is: for trying them out.
    #[arg(long, env = "CAIRN_LIFECYCLE_DAY", value_name = "TIME", help = "A day of lifecycles [default: 24h]")]
    #[serde(deserialize_with = "text")]
    pub lifecycle_day: Option<humantime::Duration>,

    /// Within which time the space of what was deleted is free again.
    #[arg(
        long,
        env = "CAIRN_GC_GRACE",
        value_name = "TIME",
        help = "Within which time deleted data is freed; read when the cluster is formed [default: 24h]"
    )]
    #[serde(deserialize_with = "text")]
    pub gc_grace: Option<humantime::Duration>,

    /// A file of master keys, one on each line: the first seals users' secrets, all open them.
    #[arg(
        long,
        env = "CAIRN_MASTER_KEY_FILE",
        value_name = "FILE",
        help = "Master keys for users' secrets, one on each line: the first seals, all open [default: CAIRN_MASTER_KEY, else one that follows from the cluster's secret]"
    )]
    pub master_key_file: Option<PathBuf>,

    /// A command that prints them.
    #[arg(
        long,
        env = "CAIRN_MASTER_KEY_COMMAND",
        value_name = "COMMAND",
        help = "A command that prints the master keys"
    )]
    pub master_key_command: Option<String>,

    /// A file of lines `NAME:KEY`: the keys of SSE-KMS.
    #[arg(
        long,
        env = "CAIRN_KMS_KEY_FILE",
        value_name = "FILE",
        help = "Keys for SSE-KMS, a line NAME:KEY for each; the first is that of who names none"
    )]
    pub kms_key_file: Option<PathBuf>,

    /// Vault's transit engine, for more keys of SSE-KMS: https://HOST:8200/v1/transit
    #[arg(long, env = "CAIRN_VAULT_URL", value_name = "URL")]
    pub vault_url: Option<String>,

    /// A file with the token for Vault, in the place of CAIRN_VAULT_TOKEN; it may change at any time
    #[arg(long, env = "CAIRN_VAULT_TOKEN_FILE", value_name = "FILE")]
    pub vault_token_file: Option<PathBuf>,

    /// The certificates (PEM) by which Vault is trusted, in the place of the system's
    #[arg(long, env = "CAIRN_VAULT_CA", value_name = "FILE")]
    pub vault_ca: Option<PathBuf>,

    #[command(flatten)]
    #[serde(flatten)]
    pub console: console::GivenConsole,

    /// Whether objects are encrypted of which neither client nor bucket says anything.
    #[arg(long, env = "CAIRN_ENCRYPT", value_name = "SWITCH", help = "Encrypt all new objects [default: off]")]
    pub encrypt: Option<Switch>,

    /// How long lines of access logs are gathered before they are put into their bucket.
    #[arg(
        long,
        env = "CAIRN_ACCESS_LOG_EVERY",
        value_name = "TIME",
        help = "How often access logs are delivered [default: 5m]"
    )]
    #[serde(deserialize_with = "text")]
    pub access_log_every: Option<humantime::Duration>,

    /// Log lines for people, or as JSON for machines.
    #[arg(long, env = "CAIRN_LOG_FORMAT", value_name = "FORMAT", help = "human or json [default: human]")]
    pub log_format: Option<LogFormat>,
}

#[cfg(test)]
#[path = "options_test.rs"]
mod tests;
