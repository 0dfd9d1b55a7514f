//! Parsing and validation of individual settings.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_gateway::acl::ObjectOwnership;
use cairn_gateway::policy::IpNetwork;
use cairn_gateway::server::tls::TlsPemFiles;
use cairn_gateway::sts::{LdapDirectory, OidcSettings};
use cairn_storage::meta::lifecycle::TRANSITION_CLASSES;
use serde::{Deserialize, Deserializer};

use super::{ProcessSettings, TlsCertificates};

impl ProcessSettings {
    /// Checks the ranges of the settings, and that they do not contradict each other.
    ///
    /// # Errors
    /// A setting is out of range; the message names it.
    pub(super) fn validate(&self) -> Result<()> {
        ensure!(
            (64 << 10..=8 << 20).contains(&self.chunk_size),
            "chunk_size is {} bytes; it must be from 64KiB to 8MiB",
            self.chunk_size
        );
        for (name, size, min_mib) in [("body_pool", self.memory.body_pool, 32), ("cache", self.memory.cache, 8)] {
            if let Some(size) = size {
                ensure!(size >> 20 >= min_mib, "{name} is {size} bytes; it must be at least {min_mib}MiB");
            }
        }
        if let Some(size) = self.memory.body_pool {
            ensure!(size as u64 <= 2 << 40, "body_pool is {size} bytes; it must be at most 2TiB");
        }
        ensure!(
            !self.gc_grace.is_some_and(|grace| grace.is_zero()),
            "gc_grace must be greater than 0, because it protects uploads in progress"
        );
        ensure!(self.lifecycle_day >= Duration::from_secs(1), "lifecycle_day must be at least a second");
        ensure!(self.repair_rate > 0, "repair_rate must be greater than 0");
        ensure!(self.audit.max_file_len >= 64 << 10, "audit_max_size must be at least 64KiB");
        ensure!(self.memory.connections != Some(0), "connections must be greater than 0");
        let shared_domain = self.website_domains.iter().find(|name| self.domains.contains(name));
        ensure!(
            shared_domain.is_none(),
            "website_domain: {} is also an S3 domain; remove it from one of the two settings",
            shared_domain.map_or("", String::as_str)
        );
        for class in &self.storage_classes {
            ensure!(
                TRANSITION_CLASSES.contains(&class.as_str()),
                "storage_class: {class} is not one of {}",
                TRANSITION_CLASSES.join(", ")
            );
        }
        ensure!(!self.region.is_empty(), "region must not be empty");
        ensure!(!self.rack.is_empty(), "rack must not be empty");
        Ok(())
    }
}

pub(super) fn size_or_default(configured: Option<ByteSize>, default: usize) -> Result<usize> {
    configured.map_or(Ok(default), |size| {
        usize::try_from(size.as_u64())
            .with_context(|| format!("a size is too large for this machine: {size}; the limit is {} bytes", usize::MAX))
    })
}

/// Strips whitespace and trailing dots from domain names, because hosts are matched without them.
pub(super) fn normalize_domains(configured: Vec<String>) -> Vec<String> {
    configured.iter().map(|domain| domain.trim().trim_end_matches('.').to_owned()).collect()
}

pub(super) fn resolve_certificates(
    certificates: Option<Vec<PathBuf>>,
    keys: Option<Vec<PathBuf>>,
    self_signed: bool,
) -> Result<TlsCertificates> {
    let certificates = certificates.unwrap_or_default();
    let keys = keys.unwrap_or_default();
    let certificate_count = certificates.len();
    let key_count = keys.len();
    ensure!(
        certificate_count == key_count,
        "tls_certificate and tls_key must be set in pairs: found {certificate_count} certificates and {key_count} keys"
    );
    match (certificates.is_empty(), self_signed) {
        (true, false) => Ok(TlsCertificates::None),
        (true, true) => Ok(TlsCertificates::SelfSigned),
        (false, true) => bail!("tls_certificate and tls_self_signed are mutually exclusive: set only one"),
        (false, false) => {
            let pairs = certificates.into_iter().zip(keys);
            Ok(TlsCertificates::Files(pairs.map(|(certificate, key)| TlsPemFiles { certificate, key }).collect()))
        }
    }
}

pub(super) fn parse_networks(setting: &str, configured: &[String]) -> Result<Vec<IpNetwork>> {
    let network = |text: &String| {
        IpNetwork::parse(text.trim())
            .with_context(|| format!("{setting}: {text:?} is not an IP address or CIDR network"))
    };
    configured.iter().map(network).collect()
}

pub(super) fn parse_object_ownership(configured: Option<&str>) -> Result<ObjectOwnership> {
    let parse_name = |name: &str| {
        let [one, two, three] = ObjectOwnership::NAMES.map(|(name, _)| name);
        let problem = || format!("object_ownership: unknown value {name:?}; expected {one}, {two} or {three}");
        ObjectOwnership::from_name(name).with_context(problem)
    };
    configured.map_or(Ok(ObjectOwnership::default()), parse_name)
}

/// The `ldap_*` settings, before validation.
pub(super) struct LdapSettings {
    pub url: Option<String>,
    pub starttls: bool,
    pub bind_dn: Option<String>,
    pub user_base: Option<String>,
    pub user_filter: Option<String>,
    pub group_base: Option<String>,
    pub group_filter: Option<String>,
}

/// Builds the LDAP configuration from the connection, user search and group search settings.
pub(super) fn resolve_ldap(settings: LdapSettings) -> Result<Option<LdapDirectory>> {
    let LdapSettings { url, starttls, bind_dn, user_base, user_filter, group_base, group_filter } = settings;
    let Some(url) = url else {
        let others = [bind_dn, user_base, user_filter, group_base, group_filter];
        ensure!(!starttls && others.iter().all(Option::is_none), "the other ldap_* settings require ldap_url");
        return Ok(None);
    };
    let is_url = ["ldaps://", "ldap://"].iter().any(|scheme| url.starts_with(scheme)) && url.len() > 8;
    ensure!(is_url, "ldap_url: {url:?} is not of the form ldaps://HOST[:PORT]");
    ensure!(!starttls || url.starts_with("ldap://"), "ldap_starttls needs an ldap:// URL; ldaps:// uses TLS already");
    let user_base = user_base.context("ldap_user_base must be set to the base DN of user searches")?;
    let user_filter = user_filter.unwrap_or_else(|| "(uid=%s)".to_owned());
    ensure!(user_filter.contains("%s"), "ldap_user_filter must contain %s, the placeholder for the user name");
    let group_filter = group_filter.unwrap_or_else(|| "(member=%d)".to_owned());
    let names_user = ["%d", "%s"].iter().any(|placeholder| group_filter.contains(placeholder));
    ensure!(names_user, "ldap_group_filter must contain %d (the user's DN) or %s (the user name)");
    let password = std::env::var("CAIRN_LDAP_BIND_PASSWORD").ok().filter(|password| !password.is_empty());
    let lookup = match (bind_dn, password) {
        (None, _) => None,
        (Some(dn), Some(password)) => Some((dn, password.into())),
        (Some(_), None) => bail!("the password of ldap_bind_dn must be in CAIRN_LDAP_BIND_PASSWORD"),
    };
    let group_base = group_base.unwrap_or_else(|| user_base.clone());
    let directory = LdapDirectory { url, lookup, user_base, user_filter, group_base, group_filter };
    Ok(Some(if starttls { directory.with_starttls() } else { directory }))
}

pub(super) fn resolve_oidc(
    issuer: Option<String>,
    client_ids: Option<Vec<String>>,
    claim: Option<String>,
) -> Result<Option<OidcSettings>> {
    let Some(issuer) = issuer else {
        ensure!(client_ids.is_none() && claim.is_none(), "oidc_client_id and oidc_claim require oidc_issuer");
        return Ok(None);
    };
    let is_url = issuer.parse().is_ok_and(|url: http::Uri| url.host().is_some() && url.query().is_none());
    ensure!(
        is_url && ["https://", "http://"].iter().any(|scheme| issuer.starts_with(scheme)),
        "oidc_issuer: {issuer:?} is not an issuer URL; use the tokens' `iss` claim, such as https://id.example.com"
    );
    let client_ids = client_ids.unwrap_or_default();
    let has_client_ids = !client_ids.is_empty() && client_ids.iter().all(|id| !id.is_empty());
    ensure!(has_client_ids, "oidc_client_id must list the client IDs whose ID tokens are accepted");
    let claim = claim.unwrap_or_else(|| "policy".to_owned());
    ensure!(!claim.is_empty(), "oidc_claim must not be empty");
    Ok(Some(OidcSettings { issuer, client_ids, claim }))
}

/// Deserializes a TOML string with the same syntax as the flag, such as `"8MiB"` or `"24h"`.
pub(super) fn deserialize_from_str<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: std::str::FromStr,
    T::Err: std::fmt::Display,
{
    Option::<String>::deserialize(deserializer)?.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
}
