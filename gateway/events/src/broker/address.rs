//! Parses broker URLs. Errors never quote the URL, because any part of a mistyped URL may belong to the password.

use std::sync::Arc;

use cairn_gateway_outbound::OutboundCertificates;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use tokio_rustls::rustls::ClientConfig;

use super::Result;

/// Maximum length in bytes of the path and of each parameter value. This is AMQP's limit.
const MAX_VALUE_LEN: usize = 255;

/// A broker's address and login credentials.
pub(super) struct BrokerAddress {
    /// The host name or IP address. An IPv6 address is in brackets.
    pub host: String,
    pub port: u16,
    /// The user name, which is empty if the URL has none.
    pub user: String,
    pub password: Option<String>,
    pub tls: Option<Arc<ClientConfig>>,
}

impl BrokerAddress {
    /// Returns the host as certificates name it, without IPv6 brackets.
    pub(super) fn server_name(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Returns the address as `HOST:PORT`.
    pub(super) fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Masks the password in an error message, because a server may echo what it was sent.
    pub(super) fn mask_password(&self, text: String) -> String {
        match &self.password {
            Some(password) => text.replace(password, "***"),
            None => text,
        }
    }
}

/// A parsed URL from which each protocol consumes the parts it supports. Leftover parts are an error.
pub(super) struct BrokerUrl {
    url: Url,
    path: String,
    parameters: Vec<(String, String)>,
}

/// The ports that a protocol uses if its URL names none.
pub(super) struct DefaultPorts {
    pub(super) plain: u16,
    pub(super) tls: u16,
}

impl BrokerUrl {
    pub(super) fn parse(text: &str) -> Result<Self> {
        // An `@` after the host indicates a password that contains an unescaped `/` or `?`.
        let has_stray_at_sign =
            |url: &Url| url.path().contains('@') || url.query().is_some_and(|query| query.contains('@'));
        let url =
            Url::parse(text).ok().filter(|url| url.has_host() && url.fragment().is_none() && !has_stray_at_sign(url));
        let url = url.ok_or("not a valid URL with a host; percent-encode `/?#@,` in passwords and parameters")?;
        let path = percent_decode(url.path().strip_prefix('/').unwrap_or_default())?;
        let parameters: Vec<_> = url.query_pairs().into_owned().collect();
        if parameters.iter().map(|(_, value)| value).chain([&path]).any(|value| value.len() > MAX_VALUE_LEN) {
            return Err(format!("the path or a parameter is longer than {MAX_VALUE_LEN} bytes").into());
        }
        Ok(Self { url, path, parameters })
    }

    /// Returns the protocol and whether it uses TLS.
    pub(super) fn protocol_and_tls(&self) -> (&str, bool) {
        let scheme = self.url.scheme();
        let suffix = if matches!(scheme, "amqps" | "mqtts" | "rediss") { "s" } else { "+tls" };
        scheme.strip_suffix(suffix).map_or((scheme, false), |plain| (plain, true))
    }

    pub(super) fn take_path(&mut self) -> Option<String> {
        Some(std::mem::take(&mut self.path)).filter(|path| !path.is_empty())
    }

    pub(super) fn take_parameter(&mut self, name: &str) -> Option<String> {
        let index = self.parameters.iter().position(|(parameter, _)| parameter == name)?;
        Some(self.parameters.remove(index).1)
    }

    pub(super) fn take_required_parameter(&mut self, name: &str, is_valid: impl Fn(&str) -> bool) -> Result<String> {
        let value = self.take_parameter(name).filter(|value| !value.is_empty() && is_valid(value));
        value.ok_or_else(|| format!("the parameter `{name}` is missing or not valid").into())
    }

    /// Takes a URL parameter whose value must be one of `choices`. The first entry is the default.
    pub(super) fn take_choice<T: Copy, const N: usize>(&mut self, name: &str, choices: [(&str, T); N]) -> Result<T> {
        let value = self.take_parameter(name);
        match choices.iter().find(|(word, _)| value.as_deref().is_none_or(|value| value == *word)) {
            Some((_, chosen)) => Ok(*chosen),
            None => {
                Err(format!("the parameter `{name}` must be one of {}", choices.map(|(word, _)| word).join(", "))
                    .into())
            }
        }
    }

    /// Checks that the whole URL was consumed and returns the address.
    pub(super) fn into_address(
        self,
        default_ports: DefaultPorts,
        password: Option<&str>,
        tls: OutboundCertificates<'_>,
    ) -> Result<BrokerAddress> {
        if !self.path.is_empty() || !self.parameters.is_empty() {
            return Err("the URL has a path or a parameter that this kind of target does not support".into());
        }
        let password = match (self.url.password(), password) {
            (Some(_), Some(_)) => {
                return Err("the target has a password both in its URL and in CAIRN_EVENT_TOKENS or \
                            event_token_file; set only one"
                    .into());
            }
            (Some(encoded), None) => Some(percent_decode(encoded)?),
            (None, configured) => configured.map(str::to_owned),
        };
        let (_, is_secure) = self.protocol_and_tls();
        Ok(BrokerAddress {
            host: self.url.host_str().unwrap_or_default().to_owned(),
            port: self.url.port().unwrap_or(if is_secure { default_ports.tls } else { default_ports.plain }),
            user: percent_decode(self.url.username())?,
            password: password.filter(|password| !password.is_empty()),
            tls: is_secure.then(|| tls.tls_config()).transpose()?.map(Arc::new),
        })
    }
}

fn percent_decode(text: &str) -> Result<String> {
    Ok(percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| "the URL is not in UTF-8 after percent-decoding")?
        .into_owned())
}
