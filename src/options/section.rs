//! Headings that group the settings in `--help` and in `docs/reference/configuration.md`.
//!
//! Every role accepts every setting, so that one file can serve them all. A heading names the roles that use its
//! settings. Settings without a heading are used by all roles.

pub const S3: &str = "S3 endpoint (server, gateway)";
pub const STARTUP: &str = "Provisioning and testing (server, gateway)";
pub const TLS: &str = "TLS (server, gateway)";
pub const NETWORK: &str = "Internal network (server, storage, gateway)";
pub const CLUSTER: &str = "Cluster membership (server, storage)";
pub const STORAGE: &str = "Storage (server, storage)";
pub const DATA_PATH: &str = "Data path (server, gateway)";
pub const LIMITS: &str = "Limits and timeouts (server, gateway)";
pub const MASTER_KEY: &str = "Master key (server, storage, gateway)";
pub const ENCRYPTION: &str = "Object encryption (server, gateway)";
pub const EVENTS: &str = "Events (server, gateway)";
pub const REPLICATION: &str = "Replication (server, gateway)";
pub const AUDIT: &str = "Audit and access logs (server, gateway)";
pub const CONSOLE: &str = "Console (server, gateway)";
pub const OIDC: &str = "OpenID Connect (server, gateway)";
pub const LDAP: &str = "LDAP (server, gateway)";
