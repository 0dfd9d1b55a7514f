//! Configures the S3 client: endpoint, credentials, region and TLS trust.
//!
//! Without an alias or `--endpoint`, [`endpoint::choose_endpoint_from_env`] selects the store. AWS's profiles are supported without SSO.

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
use cairn_cli_common::alias::ClientCredentials;
use cairn_cli_common::endpoint::{self, CommandKind, ConnectOptions};
use cairn_storage_base::text_file;
use reqwest::Url;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::history::HistoryApiConnection;
use super::{SdkStore, profiles};
use crate::alias::EndpointAlias;
use crate::arguments::ClientOptions;
use crate::environment::non_empty_var;
use crate::names::NameCipher;
use crate::output::ClientOutput;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a response body may stall.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Parses the URL of an S3 endpoint.
///
/// # Errors
/// `text` is not an HTTP or HTTPS URL, or has more than a host, port and path.
pub fn parse_endpoint(text: &str) -> Result<Url> {
    ensure!(!text.contains(['@', '?', '#']), "an endpoint URL must not include a user, password, query or fragment");
    endpoint::parse_http_url(text)
}

impl SdkStore {
    /// Creates a client for the store of `alias` or, without one, for the store of `s3://` paths. Sends no request.
    pub async fn create_client(
        label: String,
        alias: Option<&EndpointAlias>,
        options: &ClientOptions,
        names: Arc<NameCipher>,
        out: &ClientOutput,
    ) -> Result<Self> {
        let alias_settings = alias.cloned().unwrap_or_default();
        let profile = alias_settings.profile.or(options.profile.clone());
        let has_profile = profile.is_some();
        let root_keys = endpoint::root_keys_for_objects(has_profile).filter(|_| alias.is_none());
        let is_set = |names: &[&str]| names.iter().any(|name| non_empty_var(name).is_some());
        let has_keys = options.no_sign_request
            || alias_settings.secret_key.is_some()
            || (profile.is_none() && is_set(&["AWS_ACCESS_KEY_ID"]));
        let has_endpoint = alias.is_some()
            || options.endpoint.is_some()
            || is_set(&["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "CAIRN_ENDPOINT"]);
        let files = profiles::load(root_keys.is_none() && !(has_keys && has_endpoint), out).await?;
        let region =
            resolve_region(alias_settings.region.or(options.region.clone()), profile.as_deref(), files.clone()).await;
        let mut loader =
            aws_config::defaults(BehaviorVersion::latest()).region(region.clone()).profile_files(files.clone());
        if let Some(profile) = profile {
            // As in the aws CLI, an explicit profile takes precedence over keys in the environment.
            loader = loader.credentials_provider(profile_provider(&profile, files, region)).profile_name(profile);
        }
        if options.no_sign_request {
            loader = loader.no_credentials();
        } else if let Some((access_key, secret_key)) =
            alias_settings.access_key.zip(alias_settings.secret_key).or(root_keys)
        {
            loader = loader.credentials_provider(Credentials::new(access_key, secret_key, None, None, "cairn"));
        }
        let sdk_config = Box::pin(loader.load()).await;

        let explicit_url = alias.map(|alias| alias.url.clone()).or(options.endpoint.clone());
        let url = explicit_url.or_else(|| {
            let aws_url = configured_endpoint(&sdk_config);
            let choice =
                endpoint::choose_endpoint_from_env(CommandKind::Objects { has_profile, aws_url: aws_url.as_deref() });
            choice.notice.inspect(|notice| out.warn(notice));
            choice.url
        });
        let url = url.as_deref().map(parse_endpoint).transpose()?;
        let ca = alias_settings.ca.or(options.ca.clone()).or(non_empty_var("AWS_CA_BUNDLE").map(PathBuf::from));
        let timeouts = TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(*options.timeout);
        let stall_protection =
            StalledStreamProtectionConfig::enabled().upload_enabled(false).grace_period(STALL_TIMEOUT);
        let mut config = aws_sdk_s3::config::Builder::from(&sdk_config)
            .http_client(build_http_client(url.as_ref(), ca.as_deref())?)
            .force_path_style(url.is_some() && !alias_settings.virtual_hosts)
            .timeout_config(timeouts.build())
            .stalled_stream_protection(stall_protection.build())
            // Disable the SDK's checksums, which cover one request. This client computes checksums of whole objects.
            .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
            .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
        let endpoint = url.map(|url| url.as_str().trim_end_matches('/').to_owned());
        config.set_endpoint_url(endpoint.clone());
        let credentials = sdk_config.credentials_provider().filter(|_| endpoint.is_some());
        let history = credentials
            .map(|keys| HistoryApiConnection::new(keys, ConnectOptions { ca, timeout: Some(options.timeout) }));
        let client = aws_sdk_s3::Client::from_conf(config.build());
        let endpoint = endpoint.unwrap_or("AWS".to_owned());
        let flags = match alias {
            Some(_) => endpoint::alias_flags(label.trim_end_matches('/'), options.ca.as_deref()),
            None => endpoint::url_flags(&endpoint, options.ca.as_deref()),
        };
        Ok(Self { label, endpoint, command_flags: flags, client, names, content_md5: options.content_md5, history })
    }
}

fn profile_provider(
    profile: &str,
    files: profiles::AwsProfileFiles,
    region: Option<Region>,
) -> ProfileFileCredentialsProvider {
    let builder = ProfileFileCredentialsProvider::builder().configure(&ProviderConfig::default().with_region(region));
    builder.profile_files(files).profile_name(profile).build()
}

/// Reads the keys of an AWS profile, or of the default one, for the commands that do not use the SDK.
///
/// # Errors
/// The profile does not exist or has no keys.
pub fn load_profile_keys(profile: Option<&str>) -> Result<ClientCredentials> {
    let profile = profile.map(str::to_owned).or_else(|| non_empty_var("AWS_PROFILE")).unwrap_or("default".to_owned());
    // The caller may be on a thread of another runtime.
    let reader = std::thread::Builder::new().spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let out = ClientOutput::new(crate::output::OutputMode { quiet: true, ..Default::default() });
            let files = profiles::load(true, &out).await?;
            let region = resolve_region(None, Some(&profile), files.clone()).await;
            anyhow::Ok(profile_provider(&profile, files, region).provide_credentials().await?)
        })
    });
    let credentials = reader?.join().ok().context("failed to read the AWS profile")??;
    let pair = (credentials.access_key_id().to_owned(), credentials.secret_access_key().to_owned());
    Ok(ClientCredentials { pair, session_token: credentials.session_token().map(str::to_owned) })
}

/// Resolves the region. Avoids the SDK's default chain, because that queries EC2's metadata service, which takes
/// seconds outside EC2.
async fn resolve_region(
    explicit_region: Option<String>,
    profile: Option<&str>,
    files: profiles::AwsProfileFiles,
) -> Option<Region> {
    let mut profile_region = ProfileFileRegionProvider::builder().profile_files(files);
    if let Some(profile) = profile {
        profile_region = profile_region.profile_name(profile);
    }
    let chain = RegionProviderChain::first_try(explicit_region.map(Region::new))
        .or_else(EnvironmentVariableRegionProvider::new())
        .or_else(profile_region.build())
        .or_else(non_empty_var("CAIRN_REGION").map(Region::new))
        .or_else("us-east-1");
    chain.region().await
}

fn configured_endpoint(sdk_config: &SdkConfig) -> Option<String> {
    let key = ServiceConfigKey::builder().service_id("S3").env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let s3_url = sdk_config.service_config().and_then(|config| config.load_config(key.ok()?));
    s3_url.or(sdk_config.endpoint_url().map(str::to_owned))
}

fn build_http_client(url: Option<&Url>, ca: Option<&Path>) -> Result<SharedHttpClient> {
    let trust_store = match ca {
        _ if url.is_some_and(|url| url.scheme() == "http") => TrustStore::empty(),
        Some(file) => {
            load_trust_store(file).with_context(|| format!("cannot load the CA certificates in {}", file.display()))?
        }
        None => TrustStore::default(),
    };
    let tls = TlsContext::builder().with_trust_store(trust_store).build()?;
    let bypasses_proxy = url.is_some_and(endpoint::is_loopback);
    Ok(aws_smithy_http_client::Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = aws_smithy_http_client::Connector::builder()
            .tls_provider(Provider::Rustls(CryptoMode::AwsLc))
            .tls_context(tls.clone())
            .proxy_config(if bypasses_proxy { ProxyConfig::disabled() } else { ProxyConfig::from_env() });
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.build()
    }))
}

/// Loads CA certificates. Parses each one first, because the SDK panics on an invalid certificate.
fn load_trust_store(file: &Path) -> Result<TrustStore> {
    let pem = text_file::read_pem(file).map_err(|error| error.problem)?.as_bytes().to_vec();
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate?)?;
    }
    ensure!(!roots.is_empty(), "the file contains no PEM certificate");
    Ok(TrustStore::empty().with_pem_certificate(pem))
}
