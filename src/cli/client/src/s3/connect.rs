//! Configures the S3 client: endpoint, credentials, region and TLS trust.
//!
//! Without an alias or `--endpoint`, [`endpoint::choose`] selects the store. AWS's profiles are supported without SSO.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileFileRegionProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::config::{
    Credentials, ProvideCredentials, RequestChecksumCalculation, ResponseChecksumValidation, SharedHttpClient,
    StalledStreamProtectionConfig,
};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_types::service_config::ServiceConfigKey;
use cairn_cli_client_arguments::Common;
use cairn_cli_common::alias::Keys;
use cairn_cli_common::endpoint::{self, CommandKind, ConnectOptions};
use cairn_storage_base::text_file;
use reqwest::Url;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::history::HistoryApi;
use super::{Store, profiles};
use crate::alias::Alias;
use crate::environment::variable;
use crate::names::Names;
use crate::output::Output;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a response body may stall.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Parses the URL of an S3 endpoint.
///
/// # Errors
/// `text` is not an HTTP or HTTPS URL, or has more than a host, port and path.
pub fn parse_endpoint(text: &str) -> Result<Url> {
    ensure!(!text.contains(['@', '?', '#']), "an endpoint URL must not include a user, password, query or fragment");
    endpoint::parse(text)
}

impl Store {
    /// Creates a client for the store of `alias` or, without one, for the store of `s3://` paths. Sends no request.
    pub async fn connect(
        label: String,
        alias: Option<&Alias>,
        options: &Common,
        names: Arc<Names>,
        out: &Output,
    ) -> Result<Self> {
        let own = alias.cloned().unwrap_or_default();
        let profile = own.profile.or(options.profile.clone());
        let has_profile = profile.is_some();
        let root = endpoint::root_keys_for_objects(has_profile).filter(|_| alias.is_none());
        let is_set = |names: &[&str]| names.iter().any(|name| variable(name).is_some());
        let has_keys = options.no_sign_request
            || own.secret_key.is_some()
            || (profile.is_none() && is_set(&["AWS_ACCESS_KEY_ID"]));
        let has_endpoint = alias.is_some()
            || options.endpoint.is_some()
            || is_set(&["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "CAIRN_ENDPOINT"]);
        let files = profiles::load(root.is_none() && !(has_keys && has_endpoint), out).await?;
        let region = region(own.region.or(options.region.clone()), profile.as_deref(), files.clone()).await;
        let mut loader =
            aws_config::defaults(BehaviorVersion::latest()).region(region.clone()).profile_files(files.clone());
        if let Some(profile) = profile {
            // As in the aws CLI, an explicit profile takes precedence over keys in the environment.
            loader = loader.credentials_provider(profile_provider(&profile, files, region)).profile_name(profile);
        }
        if options.no_sign_request {
            loader = loader.no_credentials();
        } else if let Some((access_key, secret_key)) = own.access_key.zip(own.secret_key).or(root) {
            loader = loader.credentials_provider(Credentials::new(access_key, secret_key, None, None, "cairn"));
        }
        let shared = Box::pin(loader.load()).await;

        let named = alias.map(|alias| alias.url.clone()).or(options.endpoint.clone());
        let url = named.or_else(|| {
            let aws_url = configured_endpoint(&shared);
            let choice = endpoint::choose(CommandKind::Objects { has_profile, aws_url: aws_url.as_deref() });
            choice.notice.inspect(|notice| out.warn(notice));
            choice.url
        });
        let url = url.as_deref().map(parse_endpoint).transpose()?;
        let ca = own.ca.or(options.ca.clone()).or(variable("AWS_CA_BUNDLE").map(PathBuf::from));
        let timeouts = TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(*options.timeout);
        let stalls = StalledStreamProtectionConfig::enabled().upload_enabled(false).grace_period(STALL_TIMEOUT);
        let mut config = aws_sdk_s3::config::Builder::from(&shared)
            .http_client(http_client(url.as_ref(), ca.as_deref())?)
            .force_path_style(url.is_some() && !own.virtual_hosts)
            .timeout_config(timeouts.build())
            .stalled_stream_protection(stalls.build())
            // Disable the SDK's checksums, which cover one request. This client computes checksums of whole objects.
            .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
            .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
        let endpoint = url.map(|url| url.as_str().trim_end_matches('/').to_owned());
        config.set_endpoint_url(endpoint.clone());
        let credentials = shared.credentials_provider().filter(|_| endpoint.is_some());
        let history =
            credentials.map(|keys| HistoryApi::new(keys, ConnectOptions { ca, timeout: Some(options.timeout) }));
        let (client, endpoint) = (aws_sdk_s3::Client::from_conf(config.build()), endpoint.unwrap_or("AWS".to_owned()));
        let flags = match alias {
            Some(_) => endpoint::alias_flags(label.trim_end_matches('/'), options.ca.as_deref()),
            None => endpoint::flags(&endpoint, options.ca.as_deref()),
        };
        Ok(Self { label, endpoint, flags, client, names, content_md5: options.content_md5, history })
    }
}

fn profile_provider(profile: &str, files: profiles::Files, region: Option<Region>) -> ProfileFileCredentialsProvider {
    let builder = ProfileFileCredentialsProvider::builder().configure(&ProviderConfig::default().with_region(region));
    builder.profile_files(files).profile_name(profile).build()
}

/// Reads the keys of an AWS profile, or of the default one, for the commands that do not use the SDK.
///
/// # Errors
/// The profile does not exist or has no keys.
pub fn profile_keys(profile: Option<&str>) -> Result<Keys> {
    let profile = profile.map(str::to_owned).or_else(|| variable("AWS_PROFILE")).unwrap_or("default".to_owned());
    // The caller may be on a thread of another runtime.
    let reader = std::thread::Builder::new().spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let files = profiles::load(true, &Output::new(false, true, false)).await?;
            let region = region(None, Some(&profile), files.clone()).await;
            anyhow::Ok(profile_provider(&profile, files, region).provide_credentials().await?)
        })
    });
    let found = reader?.join().ok().context("failed to read the AWS profile")??;
    let pair = (found.access_key_id().to_owned(), found.secret_access_key().to_owned());
    Ok(Keys { pair, session_token: found.session_token().map(str::to_owned) })
}

/// Resolves the region. Avoids the SDK's default chain, because that queries EC2's metadata service, which takes
/// seconds outside EC2.
async fn region(given: Option<String>, profile: Option<&str>, files: profiles::Files) -> Option<Region> {
    let mut of_profile = ProfileFileRegionProvider::builder().profile_files(files);
    if let Some(profile) = profile {
        of_profile = of_profile.profile_name(profile);
    }
    let chain = RegionProviderChain::first_try(given.map(Region::new))
        .or_else(EnvironmentVariableRegionProvider::new())
        .or_else(of_profile.build())
        .or_else(variable("CAIRN_REGION").map(Region::new))
        .or_else("us-east-1");
    chain.region().await
}

fn configured_endpoint(shared: &SdkConfig) -> Option<String> {
    let key = ServiceConfigKey::builder().service_id("S3").env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let of_s3 = shared.service_config().and_then(|config| config.load_config(key.ok()?));
    of_s3.or(shared.endpoint_url().map(str::to_owned))
}

fn http_client(url: Option<&Url>, ca: Option<&Path>) -> Result<SharedHttpClient> {
    let trusted = match ca {
        _ if url.is_some_and(|url| url.scheme() == "http") => TrustStore::empty(),
        Some(file) => trust(file).with_context(|| format!("cannot load the CA certificates in {}", file.display()))?,
        None => TrustStore::default(),
    };
    let tls = TlsContext::builder().with_trust_store(trusted).build()?;
    let direct = url.is_some_and(endpoint::is_loopback);
    Ok(aws_smithy_http_client::Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = aws_smithy_http_client::Connector::builder()
            .tls_provider(Provider::Rustls(CryptoMode::AwsLc))
            .tls_context(tls.clone())
            .proxy_config(if direct { ProxyConfig::disabled() } else { ProxyConfig::from_env() });
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.build()
    }))
}

/// Loads CA certificates. Parses each one first, because the SDK panics on an invalid certificate.
fn trust(file: &Path) -> Result<TrustStore> {
    let (pem, mut roots) =
        (text_file::read_pem(file).map_err(|error| error.problem)?.as_bytes().to_vec(), RootCertStore::empty());
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate?)?;
    }
    ensure!(!roots.is_empty(), "the file contains no PEM certificate");
    Ok(TrustStore::empty().with_pem_certificate(pem))
}
