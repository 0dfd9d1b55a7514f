//! Fetches documents from identity providers. The operator's provider may be at any address. A provider created through
//! IAM has a user-chosen URL, which must not lead into the gateway's own network (server-side request forgery).

mod thumbprints;

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_outbound::{
    CallFailure, CallFailureKind, OutboundCertificates, RequestTimeout, TrustError, client_builder,
};
use cairn_gateway_policy::IpNetwork;
use cairn_storage_api::meta::record::OidcProvider;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};

/// Timeout for each request to a provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a response document from an identity provider, in bytes.
const MAX_DOCUMENT_LEN: usize = 256 << 10;

/// The networks that contain all unicast addresses. An address is public if it is in one of these and not in
/// [`SPECIAL_PURPOSE_NETWORKS`].
const UNICAST_NETWORKS: [&str; 2] = ["0.0.0.0/0", "2000::/3"];

/// Special-purpose networks (private, loopback, link-local and so on), whose addresses are not public. Source: IANA's
/// registries of special-purpose addresses (RFC 6890).
const SPECIAL_PURPOSE_NETWORKS: [&str; 16] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "224.0.0.0/3",
    "2001::/23",
    "2001:db8::/32",
    "2002::/16",
];

/// Restricts connections to an identity provider created through IAM: HTTPS only, no proxy or redirects, and a public
/// address or one in `networks`.
#[derive(Clone)]
pub struct EgressPolicy {
    pub record: Arc<OidcProvider>,
    pub networks: Vec<IpNetwork>,
}

impl EgressPolicy {
    fn build_client(&self, url: &str) -> Result<Client, Box<dyn Error + Send + Sync>> {
        // IP literals bypass the resolver, so check them here, with the same URL parser that the request uses.
        let url = Url::parse(url)?;
        if let Ok(address) = url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse() {
            check_address_allowed(address, &self.networks)?;
        }
        let tls = || thumbprints::pinned_tls_config(&self.record.thumbprints).map_err(TrustError::Tls);
        let builder = client_builder(&url, RequestTimeout::Total(REQUEST_TIMEOUT), tls)?;
        Ok(builder.https_only(true).no_proxy().dns_resolver(self.clone()).build()?)
    }
}

/// Checks the addresses that are actually connected to, which defeats DNS rebinding.
impl Resolve for EgressPolicy {
    fn resolve(&self, name: Name) -> Resolving {
        let networks = self.networks.clone();
        Box::pin(async move {
            let addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.iter().try_for_each(|addresses| check_address_allowed(addresses.ip(), &networks))?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

fn check_address_allowed(address: IpAddr, networks: &[IpNetwork]) -> Result<(), String> {
    let is_in =
        |texts: &[&str]| texts.iter().copied().filter_map(IpNetwork::parse).any(|range| range.contains(address));
    match is_in(&UNICAST_NETWORKS) && !is_in(&SPECIAL_PURPOSE_NETWORKS)
        || networks.iter().any(|network| network.contains(address))
    {
        true => Ok(()),
        false => Err(format!("{address} is neither public nor in a network of --oidc-network")),
    }
}

/// Fetches a JSON document from a provider. The error is meant for the log.
pub(crate) async fn fetch_json<T: serde::de::DeserializeOwned>(
    url: &str,
    egress_policy: Option<&EgressPolicy>,
) -> Result<T, String> {
    let client =
        egress_policy.map_or_else(|| build_operator_client(url), |egress_policy| egress_policy.build_client(url));
    let client = client.map_err(|error| format!("{url}: {error}"))?;
    send_and_parse_json(client.get(url)).await.map_err(|failure| format!("{url}: {failure}"))
}

/// Posts a form to the operator's provider, with optional HTTP Basic credentials, and parses the JSON response. The
/// error is meant for the log.
pub async fn post_form<T: serde::de::DeserializeOwned>(
    url: &str,
    basic_auth: Option<(String, String)>,
    form: String,
) -> Result<T, String> {
    let mut request = build_operator_client(url).map_err(|error| format!("{url}: {error}"))?.post(url).body(form);
    if let Some((name, password)) = basic_auth {
        request = request.basic_auth(name, Some(password));
    }
    let request = request.header(http::header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    send_and_parse_json(request).await.map_err(|failure| format!("{url}: {failure}"))
}

async fn send_and_parse_json<T: serde::de::DeserializeOwned>(request: RequestBuilder) -> Result<T, CallFailure> {
    let invalid = |problem: String| CallFailure::new(CallFailureKind::Misconfigured, problem);
    let mut response = request.send().await?;
    if !response.status().is_success() {
        return Err(CallFailure::from_response(response.status(), response.headers()));
    }
    let mut document = Vec::new();
    while let Some(bytes) = response.chunk().await? {
        document.extend_from_slice(&bytes);
        if document.len() > MAX_DOCUMENT_LEN {
            return Err(invalid(format!("the response is longer than {MAX_DOCUMENT_LEN} bytes")));
        }
    }
    serde_json::from_slice(&document).map_err(|error| invalid(error.to_string()))
}

/// Builds a client for the provider that the operator has configured.
fn build_operator_client(url: &str) -> Result<Client, Box<dyn Error + Send + Sync>> {
    let url = Url::parse(url)?;
    let builder =
        client_builder(&url, RequestTimeout::Total(REQUEST_TIMEOUT), || OutboundCertificates::default().tls_config())?;
    // An HTTPS URL must not be downgraded by a redirect.
    Ok(builder.redirect(Policy::limited(3)).https_only(url.scheme() == "https").build()?)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_public_addresses_and_those_of_the_named_networks_are_reached() {
        assert!(SPECIAL_PURPOSE_NETWORKS.iter().all(|text| IpNetwork::parse(text).is_some()));
        let is_allowed = |address: &str| {
            check_address_allowed(address.parse().unwrap(), &[IpNetwork::parse("10.1.0.0/16").unwrap()]).is_ok()
        };
        for address in ["8.8.8.8", "2606:4700::1", "10.1.2.3"] {
            assert!(is_allowed(address), "{address}");
        }
        for address in "10.2.0.1 0.0.0.0 169.254.169.254 :: ::1 ::ffff:127.0.0.1 fd00::1 64:ff9b::a00:1".split(' ') {
            assert!(!is_allowed(address), "{address}");
        }
    }
}
