//! Effective settings, merged from the command line, the environment, the configuration file and the defaults.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_gateway::acl::ObjectOwnership;
use cairn_gateway::audit::AuditDestinations;
use cairn_gateway::policy::IpNetwork;
use cairn_gateway::server::tls::{AcmeSettings, TlsOptions, TlsPemFiles};
use cairn_gateway::sts::{LdapDirectory, OidcSettings};
use cairn_storage::text_file;
use cairn_storage::types::StorageForm;
use serde::Deserialize;

use super::read::{
    LdapSettings, normalize_domains, parse_networks, parse_object_ownership, resolve_certificates, resolve_ldap,
    resolve_oidc, size_or_default,
};
use super::{ConsolePort, SettingArgs, events, fallback};
use crate::memory::MemorySettings;
use crate::secrets::master_key::MasterKeySource;

/// The default port for requests between nodes.
const DEFAULT_RPC_PORT: u16 = 9001;

/// Free space to keep in the temporary directory of an ephemeral server, in bytes. Such directories are often small.
const EPHEMERAL_RESERVE_BYTES: u64 = 64 << 20;

/// The kind of process that settings are for. A few defaults depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessKind {
    Server,
    EphemeralServer,
    Storage,
    Gateway,
}

/// Log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    #[default]
    Human,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnOff {
    // YAML, in Helm's values or a Compose file, turns an unquoted `on` or `off` into `true` or `false`.
    #[value(alias = "true")]
    On,
    #[value(alias = "false")]
    Off,
}

/// Whether S3 is served over TLS, and with which certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TlsCertificates {
    None,
    Files(Vec<TlsPemFiles>),
    SelfSigned,
    /// A certificate obtained by ACME. `ca` holds the CA certificates for verifying the ACME server.
    Acme {
        order: Box<AcmeSettings>,
        ca: Option<PathBuf>,
    },
}

/// The effective, validated settings of a process.
#[derive(Debug, Clone)]
pub struct ProcessSettings {
    pub listen: SocketAddr,
    pub rpc_address: SocketAddr,
    pub rpc_settings: super::rpc::RpcSettings,
    pub advertise: Option<String>,
    pub join: Vec<String>,
    pub tls: TlsCertificates,
    pub tls_options: TlsOptions,
    pub connections_per_address: Option<usize>,
    pub trusted_proxies: Vec<IpNetwork>,
    /// Minimum bytes per second that a client must send or receive; 0 disables the check.
    pub min_rate: u64,
    /// Maximum requests per second per access key; 0 is unlimited.
    pub requests_per_key: u32,
    /// Maximum open multipart uploads per bucket; 0 is unlimited.
    pub open_uploads: u32,
    /// Maximum size of an object, in bytes.
    pub max_object_size: u64,
    pub limits: super::limits::RequestLimits,
    pub lease_settings: super::leases::LeaseSettings,
    pub audit: AuditDestinations,
    pub events: events::EventTargetSettings,
    pub replication: super::replication::ReplicationArgs,
    pub metrics: Option<SocketAddr>,
    pub mdns: bool,
    pub bootstrap_expect: Option<usize>,
    pub metadata_groups: u32,
    /// How many simultaneous failures to survive. If `None`, the cluster's value applies.
    pub failures: Option<u8>,
    /// How chunks are stored. If `None`, the cluster's value applies.
    pub redundancy: Option<StorageForm>,
    /// How long a disk may be unreachable before its data is rebuilt elsewhere. If `None`, the cluster's value applies.
    pub out_after: Option<Duration>,
    pub rack: String,
    pub domains: Vec<String>,
    pub website_domains: Vec<String>,
    pub storage_classes: Vec<String>,
    pub region: String,
    /// Whether signatures for any region are accepted, which is the case if no region was configured.
    pub accepts_any_region: bool,
    pub sigv2: bool,
    pub object_ownership: ObjectOwnership,
    pub oidc: Option<OidcSettings>,
    pub oidc_networks: Vec<IpNetwork>,
    pub ldap: Option<LdapDirectory>,
    /// Maximum size of a chunk, in bytes.
    pub chunk_size: usize,
    pub memory: MemorySettings,
    /// Free space to keep on each disk, in bytes. By default it depends on the size of the disk.
    pub reserve: Option<u64>,
    pub metadata_directories: Vec<PathBuf>,
    /// Maximum bytes per second that this node copies for repair and rebalancing.
    pub repair_rate: u64,
    pub lifecycle_day: Duration,
    /// Time within which the space of deleted data is reclaimed. If `None`, the cluster's value applies.
    pub gc_grace: Option<Duration>,
    pub master_keys: MasterKeySource,
    /// Source of the SSE-KMS keys.
    pub kms: crate::secrets::kms::KmsSettings,
    pub console: ConsolePort,
    pub console_options: cairn_gateway::gateway::ConsoleOptions,
    pub encrypt: bool,
    pub access_log_interval: Duration,
    pub log_format: LogFormat,
    pub compatibility: super::compatibility::CompatibilitySettings,
    pub startup: super::startup::StartupSettings,
}

impl ProcessSettings {
    /// Whether a server with these settings forms a cluster by itself.
    pub fn is_single_server(&self) -> bool {
        self.join.is_empty() && !self.mdns && self.bootstrap_expect.unwrap_or(1) <= 1
    }
}

impl SettingArgs {
    /// Reads settings from a TOML configuration file.
    ///
    /// # Errors
    /// The file cannot be read, is not valid TOML, or contains an unknown key.
    pub fn from_file(path: &Path) -> Result<Self> {
        let text = text_file::read(path)?;
        toml::from_str(&text).with_context(|| format!("{} is not a valid configuration", path.display()))
    }

    /// Fills unset settings from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            listen: self.listen.or(other.listen),
            rpc: self.rpc.or(other.rpc),
            rpc_tls: self.rpc_tls.or(other.rpc_tls),
            rpc_http: self.rpc_http.or(other.rpc_http),
            rpc_ca: self.rpc_ca.or(other.rpc_ca),
            rpc_certificate: self.rpc_certificate.or(other.rpc_certificate),
            rpc_key: self.rpc_key.or(other.rpc_key),
            advertise: self.advertise.or(other.advertise),
            join: self.join.or(other.join),
            tls_certificate: self.tls_certificate.or(other.tls_certificate),
            tls_key: self.tls_key.or(other.tls_key),
            tls_self_signed: self.tls_self_signed.or(other.tls_self_signed),
            https: self.https.or(other.https),
            connections: self.connections.or(other.connections),
            connections_per_address: self.connections_per_address.or(other.connections_per_address),
            trusted_proxy: self.trusted_proxy.or(other.trusted_proxy),
            min_rate: self.min_rate.or(other.min_rate),
            requests_per_key: self.requests_per_key.or(other.requests_per_key),
            open_uploads: self.open_uploads.or(other.open_uploads),
            max_object_size: self.max_object_size.or(other.max_object_size),
            limits: self.limits.or(other.limits),
            leases: self.leases.or(other.leases),
            audit_file: self.audit_file.or(other.audit_file),
            audit_max_size: self.audit_max_size.or(other.audit_max_size),
            audit_webhook: self.audit_webhook.or(other.audit_webhook),
            audit_syslog: self.audit_syslog.or(other.audit_syslog),
            event_webhook: self.event_webhook.or(other.event_webhook),
            event_token_file: self.event_token_file.or(other.event_token_file),
            event_ca: self.event_ca.or(other.event_ca),
            services: self.services.or(other.services),
            replication: self.replication.or(other.replication),
            metrics: self.metrics.or(other.metrics),
            mdns: self.mdns.or(other.mdns),
            bootstrap_expect: self.bootstrap_expect.or(other.bootstrap_expect),
            metadata_groups: self.metadata_groups.or(other.metadata_groups),
            failures: self.failures.or(other.failures),
            redundancy: self.redundancy.or(other.redundancy),
            out_after: self.out_after.or(other.out_after),
            rack: self.rack.or(other.rack),
            domain: self.domain.or(other.domain),
            website_domain: self.website_domain.or(other.website_domain),
            storage_class: self.storage_class.or(other.storage_class),
            region: self.region.or(other.region),
            sigv2: self.sigv2.or(other.sigv2),
            object_ownership: self.object_ownership.or(other.object_ownership),
            oidc_issuer: self.oidc_issuer.or(other.oidc_issuer),
            oidc_client_id: self.oidc_client_id.or(other.oidc_client_id),
            oidc_claim: self.oidc_claim.or(other.oidc_claim),
            oidc_network: self.oidc_network.or(other.oidc_network),
            ldap_url: self.ldap_url.or(other.ldap_url),
            ldap_starttls: self.ldap_starttls.or(other.ldap_starttls),
            ldap_bind_dn: self.ldap_bind_dn.or(other.ldap_bind_dn),
            ldap_user_base: self.ldap_user_base.or(other.ldap_user_base),
            ldap_user_filter: self.ldap_user_filter.or(other.ldap_user_filter),
            ldap_group_base: self.ldap_group_base.or(other.ldap_group_base),
            ldap_group_filter: self.ldap_group_filter.or(other.ldap_group_filter),
            chunk_size: self.chunk_size.or(other.chunk_size),
            memory: self.memory.or(other.memory),
            body_pool: self.body_pool.or(other.body_pool),
            recent_chunks: self.recent_chunks.or(other.recent_chunks),
            cache: self.cache.or(other.cache),
            metadata_dir: self.metadata_dir.or(other.metadata_dir),
            reserve: self.reserve.or(other.reserve),
            repair_rate: self.repair_rate.or(other.repair_rate),
            lifecycle_day: self.lifecycle_day.or(other.lifecycle_day),
            gc_grace: self.gc_grace.or(other.gc_grace),
            master_key_file: self.master_key_file.or(other.master_key_file),
            master_key_command: self.master_key_command.or(other.master_key_command),
            kms_key_file: self.kms_key_file.or(other.kms_key_file),
            vault_url: self.vault_url.or(other.vault_url),
            vault_token_file: self.vault_token_file.or(other.vault_token_file),
            vault_ca: self.vault_ca.or(other.vault_ca),
            console: self.console.or(other.console),
            encrypt: self.encrypt.or(other.encrypt),
            access_log_every: self.access_log_every.or(other.access_log_every),
            log_format: self.log_format.or(other.log_format),
            compatibility: self.compatibility.or(other.compatibility),
            startup: self.startup.or(other.startup),
        }
    }

    /// Fills unset settings from the configuration file, then from the fallback variables, then from the defaults of
    /// `role`, and validates the result. Also returns the fallback variables that were used.
    ///
    /// # Errors
    /// The file or a variable is invalid, or a setting is out of range.
    pub fn load(
        self,
        file: Option<&Path>,
        role: ProcessKind,
    ) -> Result<(ProcessSettings, Vec<fallback::FallbackVariable>)> {
        let merged = match file {
            Some(path) => self.or(Self::from_file(path)?),
            None => self,
        };
        let fallbacks = fallback::read_variables(|setting| merged.overrides_fallback_for(setting))?;
        let merged = fallbacks.iter().fold(merged, |merged, fallback| merged.or(fallback.args.clone()));
        Ok((merged.with_defaults_for(role).resolve()?, fallbacks))
    }

    fn with_defaults_for(mut self, role: ProcessKind) -> Self {
        let console =
            if let Some(ConsolePort::Dedicated(address)) = self.console.console { Some(address) } else { None };
        let other_listeners =
            [self.listen, self.metrics, self.https.acme_http].map(|address| address.map(SocketAddr::from));
        let is_taken =
            other_listeners.into_iter().chain([console]).flatten().any(|address| address.port() == DEFAULT_RPC_PORT);
        // MinIO's users put a console on port 9001, possibly that of another server on the same host.
        let avoids_default_port = is_taken
            || self.console.console_address.is_some()
            || (self.startup.ready_file.is_some() && self.listen.is_some_and(|address| address.0.port() == 0));
        if role == ProcessKind::EphemeralServer || (role == ProcessKind::Server && avoids_default_port) {
            self.rpc.get_or_insert(super::RpcListenAddress(SocketAddr::from(([127, 0, 0, 1], 0))));
        }
        if role == ProcessKind::EphemeralServer {
            self.reserve.get_or_insert(bytesize::ByteSize(EPHEMERAL_RESERVE_BYTES));
        }
        self
    }

    /// Fills unset settings from the defaults, and validates the result.
    ///
    /// # Errors
    /// A setting is out of range.
    pub fn resolve(self) -> Result<ProcessSettings> {
        let rpc_settings = self.resolve_rpc()?;
        let tls = resolve_certificates(self.tls_certificate, self.tls_key, self.tls_self_signed.unwrap_or(false))?;
        let (tls, tls_options) = self.https.resolve(tls)?;
        let lease_settings = self.leases.resolve()?;
        let optional_bytes = |size: Option<_>| size.map(|size| size_or_default(Some(size), 0)).transpose();
        let settings = ProcessSettings {
            listen: self.listen.map_or(SocketAddr::from(([127, 0, 0, 1], 9000)), Into::into),
            rpc_address: self.rpc.map_or(SocketAddr::from(([127, 0, 0, 1], DEFAULT_RPC_PORT)), |rpc| rpc.0),
            rpc_settings,
            advertise: self.advertise,
            join: self.join.unwrap_or_default(),
            tls,
            tls_options,
            connections_per_address: self.connections_per_address,
            trusted_proxies: parse_networks("trusted_proxy", &self.trusted_proxy.unwrap_or_default())?,
            min_rate: self.min_rate.map_or(4 << 10, |size| size.as_u64()),
            requests_per_key: self.requests_per_key.unwrap_or(0),
            open_uploads: self.open_uploads.unwrap_or(100_000),
            max_object_size: self.max_object_size.map_or(5 << 40, |size| size.as_u64()),
            limits: self.limits.resolve()?,
            lease_settings,
            audit: AuditDestinations {
                file: self.audit_file,
                max_file_len: self.audit_max_size.map_or(100 << 20, |size| size.as_u64()),
                webhook: self.audit_webhook,
                syslog: self.audit_syslog,
            },
            events: events::EventTargetSettings {
                webhooks: self.event_webhook.unwrap_or_default(),
                token_file: self.event_token_file,
                ca: self.event_ca,
                brokers: self.services.event_broker.unwrap_or_default(),
                identity: self.services.event_identity,
            },
            replication: self.replication,
            metrics: self.metrics.map(Into::into),
            mdns: self.mdns.unwrap_or(false),
            bootstrap_expect: self.bootstrap_expect,
            metadata_groups: self.metadata_groups.unwrap_or(if self.bootstrap_expect > Some(1) { 16 } else { 4 }),
            failures: self.failures,
            redundancy: self.redundancy,
            out_after: self.out_after.map(Into::into),
            rack: self.rack.unwrap_or_else(|| "default".to_owned()),
            domains: normalize_domains(self.domain.unwrap_or_else(|| vec!["localhost".to_owned()])),
            website_domains: normalize_domains(self.website_domain.unwrap_or_default()),
            storage_classes: self.storage_class.unwrap_or_default(),
            accepts_any_region: self.region.is_none(),
            region: self.region.unwrap_or_else(|| "us-east-1".to_owned()),
            sigv2: self.sigv2 != Some(OnOff::Off),
            object_ownership: parse_object_ownership(self.object_ownership.as_deref())?,
            oidc: resolve_oidc(self.oidc_issuer, self.oidc_client_id, self.oidc_claim)?,
            oidc_networks: parse_networks("oidc_network", &self.oidc_network.unwrap_or_default())?,
            ldap: resolve_ldap(LdapSettings {
                url: self.ldap_url,
                starttls: self.ldap_starttls == Some(OnOff::On),
                bind_dn: self.ldap_bind_dn,
                user_base: self.ldap_user_base,
                user_filter: self.ldap_user_filter,
                group_base: self.ldap_group_base,
                group_filter: self.ldap_group_filter,
            })?,
            chunk_size: size_or_default(self.chunk_size, 8 << 20)?,
            memory: MemorySettings {
                total: optional_bytes(self.memory)?,
                body_pool: optional_bytes(self.body_pool)?,
                recent_chunks: optional_bytes(self.recent_chunks)?,
                cache: optional_bytes(self.cache)?,
                read_cache: lease_settings.cache_bytes,
                connections: self.connections,
            },
            metadata_directories: self.metadata_dir.unwrap_or_default(),
            reserve: self.reserve.map(|size| size.as_u64()),
            repair_rate: self.repair_rate.map_or(u64::MAX, |size| size.as_u64()),
            lifecycle_day: self.lifecycle_day.map_or(Duration::from_secs(86_400), Into::into),
            gc_grace: self.gc_grace.map(Into::into),
            master_keys: MasterKeySource { file: self.master_key_file, command: self.master_key_command },
            kms: crate::secrets::kms::KmsSettings {
                key_file: self.kms_key_file,
                vault_url: self.vault_url,
                vault_token_file: self.vault_token_file,
                vault_ca: self.vault_ca,
                kes_url: self.services.kes_url,
                kes_identity: self.services.kes_identity,
                kes_ca: self.services.kes_ca,
            },
            console: self.console.resolve_port()?,
            console_options: self.console.into_options()?,
            encrypt: self.encrypt == Some(OnOff::On),
            access_log_interval: self.access_log_every.map_or(Duration::from_secs(300), Into::into),
            log_format: self.log_format.unwrap_or_default(),
            compatibility: self.compatibility.resolve(),
            startup: self.startup.resolve(),
        };
        settings.validate()?;
        Ok(settings)
    }
}
