//! Settings of the internal network, and validation of their combinations.

use anyhow::{Result, bail};
use cairn_storage::cluster::CertificateFiles;
use cairn_storage::wire::Protocol;
use serde::Deserialize;

use super::{SettingArgs, Switch};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
pub enum HttpVersion {
    #[value(name = "1.1")]
    #[serde(rename = "1.1")]
    One,
    #[value(name = "2")]
    #[serde(rename = "2")]
    Two,
    #[value(name = "3")]
    #[serde(rename = "3")]
    Three,
}

/// Protocol and certificates for this process's requests to nodes.
#[derive(Debug, Clone)]
pub struct Calls {
    pub protocol: Protocol,
    pub certificates: Option<CertificateFiles>,
}

impl SettingArgs {
    pub(super) fn calls(&self) -> Result<Calls> {
        let protocol = match (self.rpc_tls, self.rpc_http) {
            (Some(Switch::Off), None | Some(HttpVersion::One)) => Protocol::Plain,
            (Some(Switch::Off), _) => bail!("rpc_http must be 1.1 when rpc_tls is off"),
            (_, Some(HttpVersion::One)) => Protocol::Http1,
            (_, None | Some(HttpVersion::Two)) => Protocol::Http2,
            (_, Some(HttpVersion::Three)) => Protocol::Http3,
        };
        let certificates = match (self.rpc_ca.clone(), self.rpc_certificate.clone(), self.rpc_key.clone()) {
            (None, None, None) => None,
            _ if protocol == Protocol::Plain => bail!("rpc_ca, rpc_certificate and rpc_key need rpc_tls to be on"),
            (Some(ca), Some(certificate), Some(key)) => Some(CertificateFiles { ca, certificate, key }),
            _ => bail!("rpc_ca, rpc_certificate and rpc_key must be given together"),
        };
        Ok(Calls { protocol, certificates })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_internal_network_that_contradict_each_other_are_refused() {
        let of = |text: &str| SettingArgs::default().or(toml::from_str(text).unwrap()).calls();
        assert_eq!(of("").unwrap().protocol, Protocol::Http2);
        assert_eq!(of("rpc_http = '1.1'").unwrap().protocol, Protocol::Http1);
        assert_eq!(of("rpc_http = '3'").unwrap().protocol, Protocol::Http3);
        assert_eq!(of("rpc_tls = 'off'").unwrap().protocol, Protocol::Plain);
        let files = "rpc_ca = 'a'\nrpc_certificate = 'b'\nrpc_key = 'c'";
        let expected = CertificateFiles { ca: "a".into(), certificate: "b".into(), key: "c".into() };
        assert_eq!(of(files).unwrap().certificates, Some(expected));
        for bad in ["rpc_tls = 'off'\nrpc_http = '2'", "rpc_ca = 'a'", &format!("rpc_tls = 'off'\n{files}")] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
