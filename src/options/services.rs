//! Settings for event brokers and KES.

use std::path::PathBuf;

use clap::Args;
use serde::Deserialize;

use super::section;

// Unresolved broker and KES settings. Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct BrokerAndKesArgs {
    /// KES server that holds more SSE-KMS keys: `https://HOST:7373`
    ///
    /// Requires `--kes-identity`. Cannot be combined with `--vault-url`.
    #[arg(long, env = "CAIRN_KES_URL", value_name = "URL", help_heading = section::ENCRYPTION)]
    pub kes_url: Option<String>,

    /// Client certificate and private key for KES, in one PEM file (mode 0600)
    ///
    /// It is read only at startup. The API keys of KES are not supported.
    #[arg(long, env = "CAIRN_KES_IDENTITY", value_name = "FILE", help_heading = section::ENCRYPTION)]
    pub kes_identity: Option<PathBuf>,

    /// CA certificates (PEM) for verifying KES [default: system trust store]
    #[arg(long, env = "CAIRN_KES_CA", value_name = "FILE", help_heading = section::ENCRYPTION)]
    pub kes_ca: Option<PathBuf>,

    /// Message brokers and databases that receive bucket events
    ///
    /// The URL's scheme selects `amqp`, `kafka`, `mqtt`, `nats`, `postgresql` or `redis`.
    ///
    /// Use the same value on all gateways. If a URL contains a password, use the variable, not the flag.
    #[arg(
        long,
        env = "CAIRN_EVENT_BROKER",
        value_name = "NAME=URL,...",
        value_delimiter = ',',
        hide_env_values = true,
        help_heading = section::EVENTS
    )]
    pub event_broker: Option<Vec<String>>,

    /// Client certificate and private key for brokers, in one PEM file (mode 0600)
    #[arg(long, env = "CAIRN_EVENT_IDENTITY", value_name = "FILE", help_heading = section::EVENTS)]
    pub event_identity: Option<PathBuf>,
}

impl BrokerAndKesArgs {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            event_broker: self.event_broker.or(other.event_broker),
            event_identity: self.event_identity.or(other.event_identity),
            kes_url: self.kes_url.or(other.kes_url),
            kes_identity: self.kes_identity.or(other.kes_identity),
            kes_ca: self.kes_ca.or(other.kes_ca),
        }
    }
}
