//! Startup and shutdown of the three process roles: server, storage node and gateway.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::shutdown::ShutdownSignal;
use cairn_gateway::admin::run_health_metrics_loop;
use cairn_gateway::audit::{AuditDestinations, AuditLog};
use cairn_gateway::data::{DataPath, DataSettings};
use cairn_gateway::events::EventTargets;
use cairn_gateway::gateway::Gateway;
use cairn_gateway::replication::{self, ReplicationSender, TargetLink};
use cairn_gateway::server::tls::TlsTerminator;
use cairn_gateway::server::{ServerHooks, ServerPorts, StartupHandle, StartupOptions, serve_during_startup};
use cairn_gateway::sse::KmsKeys;
use cairn_storage::client::{Client, remote};
use cairn_storage::cluster::ClusterCredentials;
use cairn_storage::memory::{self, MemoryPart};
use cairn_storage::node::{Node, NodeOptions, StartStageObserver};
use cairn_storage::seal::Keyring;
use cairn_storage::supervisor::tasks;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::banner::{BannerEndpoints, SecretKeyLocation};
use super::first_start::{MinioFirstStart, PathStyleServerUrl};
use super::limits::{connection_options, http_limits, install_budgets};
use super::minio_import::MinioImport;
use super::node_options::build_node_options;
use super::provision::Provisioning;
use super::ready_file::ReadyFile;
use super::rejoin::WrongClusterWatch;
use super::self_signed::SelfSignedCertificate;
use super::tls::{load_or_create_self_signed_tls, load_tls_files_or_set_up_acme, provisional_tls};
use super::{banner, listeners, metrics, process, readiness};
use crate::image::own_server;
use crate::logging;
use crate::memory::{DefaultMemoryBudget, ProcessRoles};
use crate::options::{ConsolePort, ProcessSettings, TlsCertificates};
use crate::secrets::credentials::{self, RootKeysFromEnv};

/// How long a starting gateway tries to reach a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a starting gateway waits for the users to load, which shows whether its master key decrypts their secrets.
const USER_LOAD_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the audit log, and for the access logs, to be flushed.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long shutdown waits for replication transfers that are in flight.
const REPLICATION_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long shutdown waits for the storage node to stop. Unfinished work is then abandoned, as if the process were
/// killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The reasons that clients get during the stages of startup that are not the node's; see [`StartupHandle`].
const LOADING_KEYS_REASON: &str = "It is waiting for its master keys.";
const DERIVING_KEYS_REASON: &str = "It is deriving its internal certificates.";
const CONNECTING_REASON: &str = "It is waiting for a storage node at the --join addresses. Its log has the errors.";
const LOADING_USERS_REASON: &str = "It is loading the users and buckets.";

/// Runs a storage node and a gateway in one process until a shutdown signal arrives. `is_ephemeral` tells that the
/// caller removes the directory afterwards.
///
/// # Errors
/// A port is in use, a directory is unusable, the settings conflict, or the declared state cannot be applied.
pub async fn run_server(
    mut directories: Vec<PathBuf>,
    mut settings: ProcessSettings,
    is_ephemeral: bool,
) -> Result<()> {
    let (shutdown, metrics_handle) = process::init_signals_metrics_watchdog()?;
    let Some(minio_import) = shutdown.run_until_requested(MinioImport::detect(&mut directories, &mut settings)).await
    else {
        return Ok(());
    };
    let mut minio_import = minio_import?;
    let Some(first_start) =
        shutdown.run_until_requested(MinioFirstStart::detect_and_rename_bucket_dirs(&directories, &settings)).await
    else {
        return Ok(());
    };
    let Some(adopted_url) =
        shutdown.run_until_requested(PathStyleServerUrl::adopt_as_domain_or_warn(&directories, &mut settings)).await
    else {
        return Ok(());
    };
    let first_start = first_start?;
    let adopted_url = adopted_url?;
    let buckets: Vec<_> = settings.startup.buckets.iter().cloned().chain(first_start.buckets_to_create()).collect();
    let provisioning = Provisioning::load(settings.startup.apply.as_deref(), &buckets)?;
    if let Some(provisioning) = provisioning.as_ref().filter(|_| settings.join.is_empty()) {
        let root = credentials::root_keys_from_env()?.map(|root| root.credentials).or(first_start.root.clone());
        provisioning.reject_conflict_with_new_cluster(&directories, root.as_ref()).await?;
    }
    install_budgets(
        &settings,
        ProcessRoles { serves_s3: true, disks: directories.len(), has_peers: !settings.join.is_empty() },
    )?;
    metrics::spawn_server_if_configured(settings.metrics, metrics_handle.clone()).await?;
    let (listener, mut endpoints) = listeners::bind(&settings).await?;
    let ready_file = settings.startup.ready_file.as_deref().map(ReadyFile::check_path_and_remove_stale).transpose()?;
    let configured_tls = load_tls_files_or_set_up_acme(&settings).await?;
    let audit = start_audit_log(&settings)?;
    let events = settings.events.load_targets()?;
    let named_keys = settings.kms.load()?;
    let links = settings.replication.load_targets()?;
    let tls_directories = directories.clone();
    let early_tls = match settings.tls {
        TlsCertificates::SelfSigned => {
            match shutdown.run_until_requested(provisional_tls(directories.clone(), &settings)).await {
                Some(tls) => Some(tls?),
                None => return Ok(()),
            }
        }
        _ => configured_tls.clone(),
    };
    let (startup, server_task) =
        start_serving_during_startup(listener, &settings, early_tls, shutdown.clone().wait_until_requested().boxed());
    startup.report_blocked_and_shorten_hold(LOADING_KEYS_REASON);
    let Some(options) = shutdown.run_until_requested(build_node_options(directories.clone(), &settings)).await else {
        return Ok(());
    };
    let options = options.map(|options| NodeOptions { root: first_start.root.clone().or(options.root), ..options });
    let options = options?;
    if let Some(import) = &mut minio_import {
        let Some(result) = shutdown.run_until_requested(import.survey_and_check_space(&settings, &startup)).await
        else {
            return Ok(());
        };
        result?;
    }
    let node_start = Node::start_observed(options, settings.reserve, stage_observer(startup.clone()));
    let Some(node) = shutdown.run_until_requested(node_start).await else { return Ok(()) };
    let node = node?;
    startup.report_startup_work(LOADING_USERS_REASON);
    first_start.save_adopted_keys_or_warn(&directories, node.root_credentials().0)?;
    if let Some(url) = adopted_url {
        url.write_markers(directories.clone()).await;
    }
    match directories.len() {
        _ if is_ephemeral => tracing::info!("the data is temporary, and is removed at exit"),
        _ if !settings.join.is_empty() => {}
        1 => tracing::warn!(
            "only one data directory, so only one copy is stored; use three to survive the loss of a disk"
        ),
        2 => tracing::warn!("only two data directories: losing one stops the server until `cairn recover`; use three"),
        _ => {}
    }
    let (self_signed, tls) = match settings.tls {
        TlsCertificates::SelfSigned => {
            match shutdown.run_until_requested(load_or_create_self_signed_tls(tls_directories, &settings)).await {
                Some(Ok((certificate, tls))) => (Some(certificate), Some(tls)),
                none_or_failed => {
                    shut_down_node_with_timeout(node).await;
                    return none_or_failed.map_or(Ok(()), |result| result.map(drop));
                }
            }
        }
        _ => (None, configured_tls),
    };
    endpoints.certificate = self_signed.as_ref().map(|certificate| certificate.files.certificate.clone());
    let has_saved_keys = node.root_credentials().0.is_some() && matches!(credentials::root_keys_from_env(), Ok(None));
    let _record =
        has_saved_keys.then(|| own_server::record_server_if_in_image(&directories, endpoints.certificate.clone()));
    let (gateway, replication_sender) =
        build_gateway(node.client(), node.keyring(), &settings, audit.clone(), events, named_keys, links)?;
    // Report ready only after the banner is printed, because a script that waits for the health check and then reads
    // the output must find the credentials in it.
    let is_announced = Arc::new(AtomicBool::new(false));
    let hooks = ServerHooks {
        ready: {
            let watcher = node.status_handle();
            let client = node.client();
            let is_announced = is_announced.clone();
            Arc::new(move || {
                let is_ready = is_announced.load(Ordering::Acquire) && watcher.is_ready();
                let client = client.clone();
                async move { is_ready && readiness::probe_cluster_ready(&client).await }.boxed()
            })
        },
        metrics: Some(metrics_handle),
        limits: http_limits(&settings),
        tls,
    };
    let _renewal_task = self_signed.clone().map(|certificate| {
        AbortOnDropHandle::new(tasks::SELF_SIGNED_RENEWAL.spawn(certificate, SelfSignedCertificate::renew_periodically))
    });
    if let (Some(root), _) = node.root_credentials() {
        gateway.set_status_credentials(root)?;
    }
    let gateway_handle = gateway.clone();
    // Loading the users shows whether the master key is right. If possible, do that before the first health check.
    let was_ready = node.is_ready();
    if was_ready {
        shutdown.run_until_requested(gateway_handle.refresh_users()).await;
    }
    // MinIO's users wait for the liveness check and then expect their buckets, so a first start holds their requests
    // until those exist. No client may see part of an import either.
    if !first_start.is_new && !minio_import.as_ref().is_some_and(MinioImport::is_pending) {
        startup.start_serving(gateway.clone(), hooks.clone());
    }
    let finish_startup = async {
        if !was_ready {
            readiness::wait_for_node(&node).await;
            gateway_handle.refresh_users().await;
        }
        readiness::wait_for_master_key(&gateway_handle).await;
        let (root, _) = node.root_credentials();
        if let Some(import) = minio_import {
            import.complete(&gateway_handle, root, &startup).await?;
        }
        if let Some(provisioning) = &provisioning {
            provisioning.apply(&gateway_handle, root).await?;
        }
        settings.compatibility.log(gateway_handle.has_minio_defaults());
        first_start.remove_markers()?;
        if settings.startup.quiet {
            log_ready(&endpoints, &node);
            logging::flush().await;
        } else {
            logging::print_after_log(render_banner(&endpoints, &node, &directories)).await;
        }
        is_announced.store(true, Ordering::Release);
        startup.start_serving(gateway, hooks);
        ready_file.as_ref().map_or(Ok(()), |file| file.write(&endpoints, root))
    };
    let result = finish_startup_and_serve(finish_startup, server_task, &shutdown).await;
    drop(ready_file);
    replication_sender.shut_down(REPLICATION_DRAIN_TIMEOUT).await;
    gateway_handle.flush_access_logs(LOG_FLUSH_TIMEOUT).await;
    audit.shut_down(LOG_FLUSH_TIMEOUT).await;
    shut_down_node_with_timeout(node).await;
    result
}

/// Starts responding on the S3 port, and returns the server's handle and its task, which ends after `stop`.
fn start_serving_during_startup(
    ports: ServerPorts,
    settings: &ProcessSettings,
    tls: Option<Arc<TlsTerminator>>,
    stop: BoxFuture<'static, ()>,
) -> (StartupHandle, JoinHandle<()>) {
    let mut options = StartupOptions::new(http_limits(settings), connection_options(settings));
    options.tls = tls;
    options.domains.clone_from(&settings.domains);
    options.website_domains.clone_from(&settings.website_domains);
    options.console = settings.console != ConsolePort::Off;
    let (startup, server_task) = serve_during_startup(ports, options, stop);
    (startup, tasks::S3_LISTENER.spawn(server_task))
}

fn stage_observer(startup: StartupHandle) -> StartStageObserver {
    Arc::new(move |stage| match stage.may_wait_forever() {
        true => startup.report_blocked_and_shorten_hold(stage.description()),
        false => startup.report_startup_work(stage.description()),
    })
}

/// Waits until `server_task` has shut down, and meanwhile runs the last steps of startup. If those fail, the process shuts down.
async fn finish_startup_and_serve(
    startup: impl Future<Output = Result<()>>,
    server_task: JoinHandle<()>,
    shutdown: &ShutdownSignal,
) -> Result<()> {
    let startup_result = shutdown.run_until_requested(Box::pin(startup)).await.unwrap_or(Ok(()));
    if startup_result.is_err() {
        shutdown.request();
    }
    server_task.await.context("the S3 server task failed")?;
    startup_result
}

fn log_ready(endpoints: &BannerEndpoints, node: &Node) {
    let (_, is_generated) = node.root_credentials();
    if is_generated {
        tracing::info!("generated the root user's keys, and saved them in root-credentials in the first directory");
    }
    tracing::info!(endpoint = endpoints.s3, "the server is ready");
}

fn render_banner(endpoints: &BannerEndpoints, node: &Node, directories: &[PathBuf]) -> String {
    let (root, is_generated) = node.root_credentials();
    let from_environment = credentials::root_keys_from_env().ok().flatten();
    let secret_key = match (root, &from_environment, directories.first()) {
        (Some(root), _, _) if is_generated => SecretKeyLocation::Generated(&root.secret_key),
        (_, Some(RootKeysFromEnv { secret_file: Some(file), .. }), _) => SecretKeyLocation::File(file),
        (_, Some(RootKeysFromEnv { variables: [_, variable], .. }), _) => SecretKeyLocation::Variable(variable),
        (Some(_), None, Some(directory)) => SecretKeyLocation::Saved(directory.join("root-credentials")),
        _ => SecretKeyLocation::Unknown,
    };
    banner::render(endpoints, root.map(|root| root.access_key.as_str()), &secret_key)
}

/// Runs a storage node, which serves only internal requests, until a shutdown signal arrives.
///
/// # Errors
/// As [`run_server`].
pub async fn run_storage_node(directories: Vec<PathBuf>, settings: ProcessSettings) -> Result<()> {
    let (shutdown, metrics_handle) = process::init_signals_metrics_watchdog()?;
    let Some(result) = shutdown.run_until_requested(MinioImport::refuse_unfinished(directories.clone())).await else {
        return Ok(());
    };
    result?;
    install_budgets(&settings, ProcessRoles { serves_s3: false, disks: directories.len(), has_peers: true })?;
    metrics::spawn_server_if_configured(settings.metrics, metrics_handle).await?;
    let Some(options) = shutdown.run_until_requested(build_node_options(directories, &settings)).await else {
        return Ok(());
    };
    let Some(node) = shutdown.run_until_requested(Node::start_with_reserve(options?, settings.reserve)).await else {
        return Ok(());
    };
    let node = node?;
    crate::image::health::record_health_url_if_in_image("http", node.rpc_address(), "/v1/health");
    if shutdown.run_until_requested(readiness::wait_for_node(&node)).await.is_some() {
        let address = node.rpc_address();
        logging::print_after_log(format!("Cairn's storage node is ready. Its internal address is {address}.")).await;
    }
    shutdown.wait_until_requested().await;
    shut_down_node_with_timeout(node).await;
    Ok(())
}

/// Runs a gateway in front of a cluster until a shutdown signal arrives.
///
/// # Errors
/// `--join` or the cluster secret is missing, the port is in use, or no node responds.
pub async fn run_gateway(settings: ProcessSettings) -> Result<()> {
    ensure!(!settings.join.is_empty(), "a gateway needs --join with the internal address of a node");
    let Some(secret) = credentials::cluster_secret_from_env()? else {
        bail!("a gateway needs the cluster's secret in CAIRN_CLUSTER_SECRET; a server keeps it in DIR/cluster-secret");
    };
    if settings.tls == TlsCertificates::SelfSigned {
        bail!("a gateway has no directory for a self-signed certificate: use --tls-certificate and --tls-key");
    }
    let (shutdown, metrics_handle) = process::init_signals_metrics_watchdog()?;
    let provisioning = Provisioning::load(settings.startup.apply.as_deref(), &settings.startup.buckets)?;
    // Without declared state, root's keys are only status credentials, so an incomplete or invalid pair is ignored.
    let root = if provisioning.is_some() {
        credentials::root_keys_from_env()?
    } else {
        credentials::root_keys_from_env().ok().flatten()
    };
    let root = root.map(|root| root.credentials);
    install_budgets(&settings, ProcessRoles { serves_s3: true, disks: 0, has_peers: true })?;
    metrics::spawn_server_if_configured(settings.metrics, metrics_handle.clone()).await?;
    let tls = load_tls_files_or_set_up_acme(&settings).await?;
    let audit = start_audit_log(&settings)?;
    let events = settings.events.load_targets()?;
    let named_keys = settings.kms.load()?;
    let links = settings.replication.load_targets()?;
    let (listener, endpoints) = listeners::bind(&settings).await?;
    let ready_file = settings.startup.ready_file.as_deref().map(ReadyFile::check_path_and_remove_stale).transpose()?;
    let cluster_watch = WrongClusterWatch::default();
    let (startup, server_task) = start_serving_during_startup(
        listener,
        &settings,
        tls.clone(),
        cluster_watch.wait_for_restart_or_shutdown(shutdown.clone()).boxed(),
    );
    startup.report_blocked_and_shorten_hold(LOADING_KEYS_REASON);
    let Some(master_keys) = shutdown.run_until_requested(settings.master_keys.load()).await else { return Ok(()) };
    startup.report_startup_work(DERIVING_KEYS_REASON);
    let keyring = master_keys?.with_cluster_keys(&secret)?;
    let credentials = ClusterCredentials::new(&secret, settings.rpc_settings.certificates.as_ref())?;
    startup.report_blocked_and_shorten_hold(CONNECTING_REASON);
    let connecting = remote::connect_to_cluster(
        &settings.join,
        credentials.clone(),
        settings.rpc_settings.protocol,
        CONNECT_TIMEOUT,
    );
    let Some(client) = shutdown.run_until_requested(connecting).await else { return Ok(()) };
    let client = client?;
    startup.report_startup_work(LOADING_USERS_REASON);
    let (gateway, replication_sender) =
        build_gateway(client.clone(), keyring, &settings, audit.clone(), events, named_keys, links)?;
    let provisioned = Arc::new(AtomicBool::new(provisioning.is_none()));
    let hooks = ServerHooks {
        ready: {
            let client = client.clone();
            let provisioned = provisioned.clone();
            Arc::new(move || {
                let is_provisioned = provisioned.load(Ordering::Acquire);
                let client = client.clone();
                async move { is_provisioned && readiness::probe_cluster_ready(&client).await }.boxed()
            })
        },
        metrics: Some(metrics_handle),
        limits: http_limits(&settings),
        tls,
    };
    if let Some(root) = &root {
        gateway.set_status_credentials(root)?;
    }
    shutdown.run_until_requested(tokio::time::timeout(USER_LOAD_TIMEOUT, gateway.refresh_users())).await;
    settings.compatibility.log(gateway.has_minio_defaults());
    if let Some(url) = PathStyleServerUrl::from_settings(&settings) {
        url.warn_host_names_bucket();
    }
    let announcement = match gateway.all_master_keys_missing_problem() {
        Some(problem) => format!("Cairn's gateway at {} is not ready. {problem}", endpoints.s3),
        None => format!("Cairn's gateway serves S3 at {}.", endpoints.s3),
    };
    logging::print_after_log(announcement).await;
    let gateway_handle = gateway.clone();
    cluster_watch.start_comparing_seeds(client.clone(), &settings, credentials);
    startup.start_serving(gateway, hooks);
    let finish_startup = async {
        if provisioning.is_some() || ready_file.is_some() {
            readiness::wait_for_cluster(&client).await;
            gateway_handle.refresh_users().await;
            readiness::wait_for_master_key(&gateway_handle).await;
        }
        if let Some(provisioning) = &provisioning {
            provisioning.apply(&gateway_handle, root.as_ref()).await?;
            logging::flush().await;
            provisioned.store(true, Ordering::Release);
        }
        ready_file.as_ref().map_or(Ok(()), |file| file.write(&endpoints, root.as_ref()))
    };
    let result =
        finish_startup_and_serve(cluster_watch.run_unless_restarting(finish_startup), server_task, &shutdown).await;
    drop(ready_file);
    replication_sender.shut_down(REPLICATION_DRAIN_TIMEOUT).await;
    gateway_handle.flush_access_logs(LOG_FLUSH_TIMEOUT).await;
    audit.shut_down(LOG_FLUSH_TIMEOUT).await;
    cluster_watch.reexec_if_restart_requested(&shutdown).and(result)
}

/// Validates the keys, tokens and certificates that startup would read, without opening a port or a disk.
///
/// # Errors
/// The first error that startup would fail with.
pub async fn check_settings(settings: &ProcessSettings) -> Result<()> {
    if matches!(settings.tls, TlsCertificates::Files(_)) {
        load_tls_files_or_set_up_acme(settings).await?;
    }
    Provisioning::load(settings.startup.apply.as_deref(), &settings.startup.buckets)?;
    settings
        .memory
        .plan_budget(ProcessRoles { serves_s3: true, disks: 1, has_peers: false }, DefaultMemoryBudget::uniform(0))?;
    settings.events.load_targets()?;
    settings.replication.load_targets()?;
    settings.kms.load()?;
    check_audit(&settings.audit).context("failed to open the audit log")?;
    build_node_options(Vec::new(), settings).await.map(drop)
}

/// Checks the audit destinations without opening the audit file, which a running server may be writing. The webhook and
/// syslog are not contacted, because that happens only when there is a record to send.
fn check_audit(destinations: &AuditDestinations) -> Result<()> {
    if let Some(file) = &destinations.file {
        anyhow::ensure!(!file.is_dir(), "{} is a directory", file.display());
        let path_to_check = if file.exists() { file.clone() } else { file.with_file_name(".") };
        rustix::fs::access(&path_to_check, rustix::fs::Access::WRITE_OK).with_context(|| file.display().to_string())?;
    }
    AuditLog::start(&AuditDestinations { file: None, ..destinations.clone() })?;
    Ok(())
}

async fn shut_down_node_with_timeout(node: Node) {
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, node.shutdown()).await.is_err() {
        tracing::warn!("timed out waiting for the node to shut down; exiting anyway");
    }
}

fn start_audit_log(settings: &ProcessSettings) -> Result<AuditLog> {
    AuditLog::start(&settings.audit).context("failed to open the audit log")
}

fn build_gateway(
    client: Client,
    keyring: Keyring,
    settings: &ProcessSettings,
    audit: AuditLog,
    events: EventTargets,
    named_keys: KmsKeys,
    links: Vec<TargetLink>,
) -> Result<(Gateway, ReplicationSender)> {
    let data = DataSettings {
        chunk_size: settings.chunk_size,
        pool_bytes: memory::limit(MemoryPart::Uploads),
        read_pool_bytes: memory::limit(MemoryPart::Responses),
        recent_bytes: memory::limit(MemoryPart::ChunkCache),
        background_bytes: crate::memory::background_write_limit(memory::limit(MemoryPart::Uploads)),
        // The HTTP server enforces shorter timeouts.
        idle: settings.limits.bounds.body_timeout.max(DataSettings::default().idle),
        ..DataSettings::default()
    };
    data.validate().map_err(anyhow::Error::msg)?;
    let s3 = cairn_gateway::gateway::GatewaySettings {
        region: settings.region.clone(),
        any_region: settings.accepts_any_region,
        sigv2: settings.sigv2,
        domains: settings.domains.clone(),
        website_domains: settings.website_domains.clone(),
        storage_classes: settings.storage_classes.clone(),
        trusted_proxies: settings.trusted_proxies.clone(),
        cors_origins: settings.compatibility.cors_origins.clone(),
        object_ownership: settings.object_ownership,
        keyring,
        named_keys,
        encrypt: settings.encrypt,
        oidc: settings.oidc.clone(),
        oidc_networks: settings.oidc_networks.clone(),
        directory: settings.ldap.clone(),
        requests_per_key: settings.requests_per_key,
        open_uploads: settings.open_uploads,
        max_object_len: settings.max_object_size,
        bounds: settings.limits.bounds,
        console: settings.console != ConsolePort::Off,
        console_options: settings.console_options.clone(),
        audit,
        access_log_every: settings.access_log_interval,
        events,
        replication: replication::targets_from_links(&links),
    };
    let client = client.with_cache(settings.lease_settings.cache_bytes);
    let gateway = Gateway::new(client.clone(), DataPath::new(client.clone(), data), s3);
    if settings.startup.allow_faults {
        tracing::warn!("fault injection is enabled: the root user can make S3 requests fail; use it only for tests");
        gateway.enable_fault_injection();
    }
    // Load the users early, to learn before the first request whether their secrets can be decrypted.
    let gateway_handle = gateway.clone();
    tokio::spawn(async move { gateway_handle.refresh_users().await });
    let day = settings.lifecycle_day;
    tasks::INVENTORY
        .spawn(gateway.clone(), move |gateway| cairn_gateway::inventory::run_inventory_scheduler(gateway, day));
    tasks::HEALTH_METRICS
        .spawn((gateway.clone(), client.clone()), |(gateway, client)| run_health_metrics_loop(gateway, client));
    Ok((gateway.clone(), ReplicationSender::start(gateway, client, links)))
}
