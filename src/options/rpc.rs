//! Settings of the internal network, and validation of their combinations.

use anyhow::{Result, bail};
use cairn_storage::cluster::CertificateFiles;
use cairn_storage::wire::RpcProtocol;
use serde::Deserialize;

use super::{OnOff, SettingArgs};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
pub enum RpcHttpVersion {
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
pub struct RpcSettings {
    pub protocol: RpcProtocol,
    pub certificates: Option<CertificateFiles>,
}

impl SettingArgs {
    pub(super) fn resolve_rpc(&self) -> Result<RpcSettings> {
        let protocol = match (self.rpc_tls, self.rpc_http) {
            (Some(OnOff::Off), None | Some(RpcHttpVersion::One)) => RpcProtocol::Plain,
            (Some(OnOff::Off), _) => bail!("rpc_http must be 1.1 when rpc_tls is off"),
            (_, Some(RpcHttpVersion::One)) => RpcProtocol::Http1,
            (_, None | Some(RpcHttpVersion::Two)) => RpcProtocol::Http2,
            (_, Some(RpcHttpVersion::Three)) => RpcProtocol::Http3,
        };
        let certificates = match (self.rpc_ca.clone(), self.rpc_certificate.clone(), self.rpc_key.clone()) {
            (None, None, None) => None,
            _ if protocol == RpcProtocol::Plain => bail!("rpc_ca, rpc_certificate and rpc_key need rpc_tls to be on"),
            (Some(ca), Some(certificate), Some(key)) => Some(CertificateFiles { ca, certificate, key }),
            _ => bail!("rpc_ca, rpc_certificate and rpc_key must be given together"),
        };
        Ok(RpcSettings { protocol, certificates })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_internal_network_that_contradict_each_other_are_refused() {
        let resolve = |text: &str| SettingArgs::default().or(toml::from_str(text).unwrap()).resolve_rpc();
        assert_eq!(resolve("").unwrap().protocol, RpcProtocol::Http2);
        assert_eq!(resolve("rpc_http = '1.1'").unwrap().protocol, RpcProtocol::Http1);
        assert_eq!(resolve("rpc_http = '3'").unwrap().protocol, RpcProtocol::Http3);
        assert_eq!(resolve("rpc_tls = 'off'").unwrap().protocol, RpcProtocol::Plain);
        let files = "rpc_ca = 'a'\nrpc_certificate = 'b'\nrpc_key = 'c'";
        let expected = CertificateFiles { ca: "a".into(), certificate: "b".into(), key: "c".into() };
        assert_eq!(resolve(files).unwrap().certificates, Some(expected));
        for bad in ["rpc_tls = 'off'\nrpc_http = '2'", "rpc_ca = 'a'", &format!("rpc_tls = 'off'\n{files}")] {
            assert!(resolve(bad).is_err(), "{bad}");
        }
    }
}
