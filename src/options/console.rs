//! Web console settings.

use std::net::SocketAddr;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use cairn_gateway::gateway::ConsoleOptions;
use clap::Args;
use serde::Deserialize;

use super::read::deserialize_from_str;
use super::{ListenAddress, section};

/// Where the console is served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConsolePort {
    Off,
    #[default]
    SharedWithS3,
    Dedicated(SocketAddr),
}

impl FromStr for ConsolePort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "on" | "true" => Ok(Self::SharedWithS3),
            "off" | "false" => Ok(Self::Off),
            _ if !text.contains(':') => Err("console must be on, off, or an address such as 127.0.0.1:9090".to_owned()),
            _ => text.parse().map(|ListenAddress(address)| Self::Dedicated(address)),
        }
    }
}

// Unresolved console settings. Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct ConsoleArgs {
    /// Serve the web console at `/_cairn/console` [default: on]
    ///
    /// `on` serves it on the S3 port. With an address, it is served only there.
    ///
    /// Among the gateways behind one host name, set `off` on all or on none.
    #[arg(long, env = "CAIRN_CONSOLE", value_name = "on|off|ADDR", help_heading = section::CONSOLE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub console: Option<ConsolePort>,

    /// Serve the console only on this address, unless `--console` is `off`
    ///
    /// This is MinIO's spelling. It moves the default of `--rpc` to a free loopback port.
    #[arg(long, env = "CAIRN_CONSOLE_ADDRESS", value_name = "ADDR", help_heading = section::CONSOLE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub console_address: Option<ListenAddress>,

    /// S3 endpoint for shared links, as `https://HOST[:PORT]` [default: the console's host and the S3 port]
    #[arg(long, env = "CAIRN_CONSOLE_S3_URL", value_name = "URL", help_heading = section::CONSOLE)]
    pub console_s3_url: Option<String>,

    /// Lifetime of a console login, 1s to 12h [default: 12h]
    #[arg(long, env = "CAIRN_CONSOLE_SESSION", value_name = "TIME", help_heading = section::CONSOLE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    pub console_session: Option<humantime::Duration>,

    /// Scopes that the console requests from the provider besides `openid` [default: profile,email]
    #[arg(
        long,
        env = "CAIRN_OIDC_SCOPE",
        value_name = "SCOPE,...",
        value_delimiter = ',',
        help_heading = section::OIDC
    )]
    pub oidc_scope: Option<Vec<String>>,
}

impl ConsoleArgs {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            console: self.console.or(other.console),
            console_address: self.console_address.or(other.console_address),
            console_s3_url: self.console_s3_url.or(other.console_s3_url),
            console_session: self.console_session.or(other.console_session),
            oidc_scope: self.oidc_scope.or(other.oidc_scope),
        }
    }

    /// Returns whether either setting gives the console an address of its own.
    pub(super) fn has_address(&self) -> bool {
        self.console_address.is_some() || matches!(self.console, Some(ConsolePort::Dedicated(_)))
    }

    pub(super) fn resolve_port(&self) -> Result<ConsolePort> {
        Ok(match (self.console.unwrap_or_default(), self.console_address) {
            (ConsolePort::Dedicated(dedicated), Some(ListenAddress(other))) if dedicated != other => {
                bail!("console is {dedicated} and console_address is {other}: set only one of them")
            }
            (ConsolePort::SharedWithS3, Some(ListenAddress(address))) => ConsolePort::Dedicated(address),
            (port, _) => port,
        })
    }

    pub(super) fn into_options(self) -> Result<ConsoleOptions> {
        let default = ConsoleOptions::default();
        let session = self.console_session.map_or(default.session, Into::into);
        ensure!(
            (1..=12 * 3_600).contains(&session.as_secs()),
            "console_session must be from 1s to 12h, not {}",
            humantime::format_duration(session)
        );
        let secret = std::env::var("CAIRN_OIDC_CLIENT_SECRET").ok().filter(|secret| !secret.is_empty());
        Ok(ConsoleOptions {
            s3_url: self.console_s3_url.as_deref().map(parse_origin).transpose()?,
            session,
            oidc_scopes: self.oidc_scope.unwrap_or(default.oidc_scopes),
            oidc_secret: secret.map(Into::into),
        })
    }
}

/// Normalizes a URL to its origin as a browser would (lower case, no default port). Shared links sign the host, so it
/// must match what the browser sends.
fn parse_origin(text: &str) -> Result<String> {
    let url = reqwest::Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    let origin = url.as_ref().map(|url| url.origin().ascii_serialization()).unwrap_or_default();
    let is_bare = url.is_some_and(|url| url.as_str() == format!("{origin}/"));
    ensure!(is_bare, "console_s3_url must be of the form https://HOST[:PORT]");
    Ok(origin)
}
