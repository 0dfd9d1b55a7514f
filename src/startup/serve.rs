//! Startup and shutdown of the three process roles: server, storage node and gateway.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint::ConnectOptions;
use cairn_cli_common::shutdown::Shutdown;
use cairn_gateway::admin::export_metrics;
use cairn_gateway::audit::{Audit, Destinations};
use cairn_gateway::data::{DataPath, DataSettings};
use cairn_gateway::events::Events;
use cairn_gateway::gateway::Gateway;
use cairn_gateway::replication::{self, Link, Sender};
use cairn_gateway::server::tls::Tls;
use cairn_gateway::server::{
    ConnectionOptions, Hooks, Limits, Ports, StartupHandle, StartupOptions, serve_during_startup,
};
use cairn_gateway::sse::NamedKeys;
use cairn_storage::client::{Client, remote};
use cairn_storage::cluster::Credentials;
use cairn_storage::descriptors;
use cairn_storage::memory::{self, Part};
use cairn_storage::node::{Node, NodeOptions, StageObserver};
use cairn_storage::seal::Keyring;
use cairn_storage::supervisor::tasks;
use cairn_storage::types::ClusterSettings;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::banner::{Endpoints, SecretKey};
use super::first_start::{FirstStart, ServerUrl};
use super::provision::Provisioning;
use super::ready_file::ReadyFile;
use super::rejoin::Rejoin;
use super::self_signed::SelfSigned;
use super::{banner, listeners, metrics, process, readiness};
use crate::image::own_server;
use crate::logging;
use crate::memory::{DefaultBudget, Process};
use crate::options::{ConsolePort, Settings, TlsCertificates};
use crate::secrets::credentials::{self, Root};

/// Timeout for preparing the self-signed certificate, in case its disk hangs.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a starting gateway tries to reach a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a starting gateway waits for the users to load, which shows whether its master key decrypts their secrets.
const USERS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the audit log, and for the access logs, to be flushed.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long shutdown waits for replication transfers that are in flight.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long shutdown waits for the storage node to stop. Unfinished work is then abandoned, as if the process were
/// killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The reasons that clients get during the stages of startup that are not the node's; see [`StartupHandle`].
const LOADING_KEYS: &str = "It is waiting for its master keys.";
const DERIVING_KEYS: &str = "It is deriving its internal certificates.";
const CONNECTING: &str = "It is waiting for a storage node at the --join addresses. Its log has the errors.";
const LOADING_USERS: &str = "It is loading the users and buckets.";

/// Runs a storage node and a gateway in one process until a shutdown signal arrives. `is_ephemeral` tells that the
/// caller removes the directory afterwards.
///
/// # Errors
/// A port is in use, a directory is unusable, the settings conflict, or the declared state cannot be applied.
pub async fn server(directories: Vec<PathBuf>, mut settings: Settings, is_ephemeral: bool) -> Result<()> {
    let (shutdown, recorded) = process::start()?;
    let Some(first_start) = shutdown.unless(FirstStart::prepare(&directories, &settings)).await else { return Ok(()) };
    let Some(adopted) = shutdown.unless(ServerUrl::adopt(&directories, &mut settings)).await else { return Ok(()) };
    let (first_start, adopted) = (first_start?, adopted?);
    let buckets: Vec<_> = settings.startup.buckets.iter().cloned().chain(first_start.buckets()).collect();
    let provisioning = Provisioning::load(settings.startup.apply.as_deref(), &buckets)?;
    if let Some(provisioning) = provisioning.as_ref().filter(|_| settings.join.is_empty()) {
        let root = credentials::root()?.map(|root| root.credentials).or(first_start.root.clone());
        provisioning.check_first_start(&directories, root.as_ref()).await?;
    }
    install_budgets(&settings, Process { serves_s3: true, disks: directories.len() })?;
    metrics::serve(settings.metrics, recorded.clone()).await?;
    let (listener, mut endpoints) = listeners::bind(&settings).await?;
    let ready_file = settings.startup.ready_file.as_deref().map(ReadyFile::prepare).transpose()?;
    let given = configured_certificates(&settings).await?;
    let (audit, events) = (audit(&settings)?, settings.events.load()?);
    let (named_keys, links) = (settings.kms.load()?, settings.replication.load()?);
    let own_directories = directories.clone();
    let early_tls = match settings.tls {
        TlsCertificates::SelfSigned => match shutdown.unless(provisional_tls(directories.clone(), &settings)).await {
            Some(tls) => Some(tls?),
            None => return Ok(()),
        },
        _ => given.clone(),
    };
    let (startup, serving) = start_serving(listener, &settings, early_tls, shutdown.clone().requested().boxed());
    startup.report_wait(LOADING_KEYS);
    let Some(options) = shutdown.unless(node_options(directories.clone(), &settings)).await else { return Ok(()) };
    let options = options.map(|options| NodeOptions { root: first_start.root.clone().or(options.root), ..options });
    let starting = Node::start_observed(options?, settings.reserve, stage_observer(startup.clone()));
    let Some(node) = shutdown.unless(starting).await else { return Ok(()) };
    let node = node?;
    startup.report_work(LOADING_USERS);
    first_start.save_keys(&directories, node.root_credentials().0)?;
    if let Some(url) = adopted {
        url.remember(directories.clone()).await;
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
        TlsCertificates::SelfSigned => match shutdown.unless(self_signed(own_directories, &settings)).await {
            Some(Ok((own, tls))) => (Some(own), Some(tls)),
            none_or_failed => {
                end(node).await;
                return none_or_failed.map_or(Ok(()), |failed| failed.map(drop));
            }
        },
        _ => (None, given),
    };
    endpoints.certificate = self_signed.as_ref().map(|own| own.files.certificate.clone());
    let has_saved_keys = node.root_credentials().0.is_some() && matches!(credentials::root(), Ok(None));
    let _record = has_saved_keys.then(|| own_server::record(&directories, endpoints.certificate.clone()));
    let (gateway, sender) =
        build_gateway(node.client(), node.keyring(), &settings, (audit.clone(), events, named_keys, links))?;
    // Report ready only after the banner is printed, because a script that waits for the health check and then reads
    // the output must find the credentials in it.
    let announced = Arc::new(AtomicBool::new(false));
    let hooks = Hooks {
        ready: {
            let (watcher, client, announced) = (node.watcher(), node.client(), announced.clone());
            Arc::new(move || {
                let (is_ready, client) = (announced.load(Ordering::Acquire) && watcher.is_ready(), client.clone());
                async move { is_ready && readiness::can_serve(&client).await }.boxed()
            })
        },
        metrics: Some(recorded),
        limits: limits(&settings),
        tls,
    };
    let _renewing =
        self_signed.clone().map(|own| AbortOnDropHandle::new(tasks::SELF_SIGNED_RENEWAL.spawn(own, SelfSigned::renew)));
    if let (Some(root), _) = node.root_credentials() {
        gateway.set_status_credentials(root)?;
    }
    let logs = gateway.clone();
    // Loading the users shows whether the master key is right. If possible, do that before the first health check.
    let was_ready = node.is_ready();
    if was_ready {
        shutdown.unless(logs.refresh_users()).await;
    }
    // MinIO's users wait for the liveness check and then expect their buckets, so a first start holds their requests
    // until those exist.
    if !first_start.is_new {
        startup.finish(gateway.clone(), hooks.clone());
    }
    let started = async {
        if !was_ready {
            readiness::wait_for_node(&node).await;
            logs.refresh_users().await;
        }
        readiness::wait_for_master_key(&logs).await;
        let (root, _) = node.root_credentials();
        if let Some(provisioning) = &provisioning {
            provisioning.apply(&logs, root).await?;
        }
        settings.compatibility.log(logs.has_minio_defaults());
        first_start.finish()?;
        if settings.startup.quiet {
            log_ready(&endpoints, &node);
            logging::flush().await;
        } else {
            logging::announce(render_banner(&endpoints, &node, &directories)).await;
        }
        announced.store(true, Ordering::Release);
        startup.finish(gateway, hooks);
        ready_file.as_ref().map_or(Ok(()), |file| file.write(&endpoints, root))
    };
    let served = serve_after(started, serving, &shutdown).await;
    drop(ready_file);
    sender.finish(REPLICATION_TIMEOUT).await;
    logs.finish_access_logs(LOG_FLUSH_TIMEOUT).await;
    audit.finish(LOG_FLUSH_TIMEOUT).await;
    end(node).await;
    served
}

/// Starts responding on the S3 port, and returns the server's handle and its task, which ends after `stop`.
fn start_serving(
    ports: Ports,
    settings: &Settings,
    tls: Option<Arc<Tls>>,
    stop: BoxFuture<'static, ()>,
) -> (StartupHandle, JoinHandle<()>) {
    let mut options = StartupOptions::new(limits(settings), connection_options(settings));
    options.tls = tls;
    options.domains.clone_from(&settings.domains);
    options.website_domains.clone_from(&settings.website_domains);
    options.console = settings.console != ConsolePort::Off;
    let (startup, serving) = serve_during_startup(ports, options, stop);
    (startup, tasks::S3_LISTENER.spawn(serving))
}

fn stage_observer(startup: StartupHandle) -> StageObserver {
    Arc::new(move |stage| match stage.is_wait() {
        true => startup.report_wait(stage.description()),
        false => startup.report_work(stage.description()),
    })
}

/// Waits until `serving` has shut down, and meanwhile runs the last steps of startup. If those fail, the process shuts down.
async fn serve_after(
    startup: impl Future<Output = Result<()>>,
    serving: JoinHandle<()>,
    shutdown: &Shutdown,
) -> Result<()> {
    let started = shutdown.unless(Box::pin(startup)).await.unwrap_or(Ok(()));
    if started.is_err() {
        shutdown.request();
    }
    serving.await.context("the S3 server task failed")?;
    started
}

fn log_ready(endpoints: &Endpoints, node: &Node) {
    if node.root_credentials().1 {
        tracing::info!("generated the root user's keys, and saved them in root-credentials in the first directory");
    }
    tracing::info!(endpoint = endpoints.s3, "the server is ready");
}

fn render_banner(endpoints: &Endpoints, node: &Node, directories: &[PathBuf]) -> String {
    let (root, is_generated) = node.root_credentials();
    let from_environment = credentials::root().ok().flatten();
    let secret_key = match (root, &from_environment, directories.first()) {
        (Some(root), _, _) if is_generated => SecretKey::Generated(&root.secret_key),
        (_, Some(Root { secret_file: Some(file), .. }), _) => SecretKey::File(file),
        (_, Some(Root { variables: [_, variable], .. }), _) => SecretKey::Variable(variable),
        (Some(_), None, Some(directory)) => SecretKey::Saved(directory.join("root-credentials")),
        _ => SecretKey::Unknown,
    };
    banner::render(endpoints, root.map(|root| root.access_key.as_str()), &secret_key)
}

/// Runs a storage node, which serves only internal requests, until a shutdown signal arrives.
///
/// # Errors
/// As [`server`].
pub async fn storage(directories: Vec<PathBuf>, settings: Settings) -> Result<()> {
    let (shutdown, recorded) = process::start()?;
    install_budgets(&settings, Process { serves_s3: false, disks: directories.len() })?;
    metrics::serve(settings.metrics, recorded).await?;
    let Some(options) = shutdown.unless(node_options(directories, &settings)).await else { return Ok(()) };
    let Some(node) = shutdown.unless(Node::start_with_reserve(options?, settings.reserve)).await else { return Ok(()) };
    let node = node?;
    crate::image::health::record("http", node.rpc_address(), "/v1/health");
    if shutdown.unless(readiness::wait_for_node(&node)).await.is_some() {
        let address = node.rpc_address();
        logging::announce(format!("Cairn's storage node is ready. Its internal address is {address}.")).await;
    }
    shutdown.requested().await;
    end(node).await;
    Ok(())
}

/// Runs a gateway in front of a cluster until a shutdown signal arrives.
///
/// # Errors
/// `--join` or the cluster secret is missing, the port is in use, or no node responds.
pub async fn gateway(settings: Settings) -> Result<()> {
    ensure!(!settings.join.is_empty(), "a gateway needs --join with the internal address of a node");
    let Some(secret) = credentials::cluster_secret()? else {
        bail!("a gateway needs the cluster's secret in CAIRN_CLUSTER_SECRET; a server keeps it in DIR/cluster-secret");
    };
    if settings.tls == TlsCertificates::SelfSigned {
        bail!("a gateway has no directory for a self-signed certificate: use --tls-certificate and --tls-key");
    }
    let (shutdown, recorded) = process::start()?;
    let provisioning = Provisioning::load(settings.startup.apply.as_deref(), &settings.startup.buckets)?;
    // Without declared state, root's keys are only status credentials, so an incomplete or invalid pair is ignored.
    let root = if provisioning.is_some() { credentials::root()? } else { credentials::root().ok().flatten() };
    let root = root.map(|root| root.credentials);
    install_budgets(&settings, Process { serves_s3: true, disks: 0 })?;
    metrics::serve(settings.metrics, recorded.clone()).await?;
    let tls = configured_certificates(&settings).await?;
    let (audit, events) = (audit(&settings)?, settings.events.load()?);
    let (named_keys, links) = (settings.kms.load()?, settings.replication.load()?);
    let (listener, endpoints) = listeners::bind(&settings).await?;
    let ready_file = settings.startup.ready_file.as_deref().map(ReadyFile::prepare).transpose()?;
    let rejoin = Rejoin::default();
    let (startup, serving) =
        start_serving(listener, &settings, tls.clone(), rejoin.or_shutdown(shutdown.clone()).boxed());
    startup.report_wait(LOADING_KEYS);
    let Some(master_keys) = shutdown.unless(settings.master_keys.load()).await else { return Ok(()) };
    startup.report_work(DERIVING_KEYS);
    let keyring = master_keys?.with_that_of_cluster(&secret)?;
    let credentials = Credentials::new(&secret, settings.calls.certificates.as_ref())?;
    startup.report_wait(CONNECTING);
    let connecting = remote::connect(&settings.join, credentials.clone(), settings.calls.protocol, CONNECT_TIMEOUT);
    let Some(client) = shutdown.unless(connecting).await else { return Ok(()) };
    let client = client?;
    startup.report_work(LOADING_USERS);
    let (gateway, sender) =
        build_gateway(client.clone(), keyring, &settings, (audit.clone(), events, named_keys, links))?;
    let provisioned = Arc::new(AtomicBool::new(provisioning.is_none()));
    let hooks = Hooks {
        ready: {
            let (client, provisioned) = (client.clone(), provisioned.clone());
            Arc::new(move || {
                let (is_provisioned, client) = (provisioned.load(Ordering::Acquire), client.clone());
                async move { is_provisioned && readiness::can_serve(&client).await }.boxed()
            })
        },
        metrics: Some(recorded),
        limits: limits(&settings),
        tls,
    };
    if let Some(root) = &root {
        gateway.set_status_credentials(root)?;
    }
    shutdown.unless(tokio::time::timeout(USERS_TIMEOUT, gateway.refresh_users())).await;
    settings.compatibility.log(gateway.has_minio_defaults());
    if let Some(url) = ServerUrl::of(&settings) {
        url.warn();
    }
    let announcement = match gateway.master_key_problem() {
        Some(problem) => format!("Cairn's gateway at {} is not ready. {problem}", endpoints.s3),
        None => format!("Cairn's gateway serves S3 at {}.", endpoints.s3),
    };
    logging::announce(announcement).await;
    let logs = gateway.clone();
    rejoin.watch(client.clone(), &settings, credentials);
    startup.finish(gateway, hooks);
    let started = async {
        if provisioning.is_some() || ready_file.is_some() {
            readiness::wait_for_cluster(&client).await;
            logs.refresh_users().await;
            readiness::wait_for_master_key(&logs).await;
        }
        if let Some(provisioning) = &provisioning {
            provisioning.apply(&logs, root.as_ref()).await?;
            logging::flush().await;
            provisioned.store(true, Ordering::Release);
        }
        ready_file.as_ref().map_or(Ok(()), |file| file.write(&endpoints, root.as_ref()))
    };
    let served = serve_after(rejoin.interrupting(started), serving, &shutdown).await;
    drop(ready_file);
    sender.finish(REPLICATION_TIMEOUT).await;
    logs.finish_access_logs(LOG_FLUSH_TIMEOUT).await;
    audit.finish(LOG_FLUSH_TIMEOUT).await;
    rejoin.restart_if_due(&shutdown).and(served)
}

fn connection_options(settings: &Settings) -> ConnectionOptions {
    let mut options = ConnectionOptions::new(settings.limits.idle_timeout);
    options.header_case = settings.compatibility.header_case;
    options
}

/// Validates the keys, tokens and certificates that startup would read, without opening a port or a disk.
///
/// # Errors
/// The first error that startup would fail with.
pub async fn check(settings: &Settings) -> Result<()> {
    if matches!(settings.tls, TlsCertificates::Files(_)) {
        configured_certificates(settings).await?;
    }
    Provisioning::load(settings.startup.apply.as_deref(), &settings.startup.buckets)?;
    settings.memory.plan(Process { serves_s3: true, disks: 1 }, DefaultBudget::uniform(0))?;
    settings.events.load()?;
    settings.replication.load()?;
    settings.kms.load()?;
    check_audit(&settings.audit).context("failed to open the audit log")?;
    node_options(Vec::new(), settings).await.map(drop)
}

/// Checks the audit destinations without opening the audit file, which a running server may be writing. The webhook and
/// syslog are not contacted, because that happens only when there is a record to send.
fn check_audit(places: &Destinations) -> Result<()> {
    if let Some(file) = &places.file {
        anyhow::ensure!(!file.is_dir(), "{} is a directory", file.display());
        let written = if file.exists() { file.clone() } else { file.with_file_name(".") };
        rustix::fs::access(&written, rustix::fs::Access::WRITE_OK).with_context(|| file.display().to_string())?;
    }
    Audit::start(&Destinations { file: None, ..places.clone() })?;
    Ok(())
}

async fn end(node: Node) {
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, node.shutdown()).await.is_err() {
        tracing::warn!("timed out waiting for the node to shut down; exiting anyway");
    }
}

fn audit(settings: &Settings) -> Result<Audit> {
    Audit::start(&settings.audit).context("failed to open the audit log")
}

fn build_gateway(
    client: Client,
    keyring: Keyring,
    settings: &Settings,
    (audit, events, named_keys, links): (Audit, Events, NamedKeys, Vec<Link>),
) -> Result<(Gateway, Sender)> {
    let data = DataSettings {
        chunk_size: settings.chunk_size,
        pool_bytes: memory::limit(Part::Uploads),
        read_pool_bytes: memory::limit(Part::Responses),
        recent_bytes: memory::limit(Part::ChunkCache),
        background_bytes: crate::memory::background_write_limit(memory::limit(Part::Uploads)),
        // The HTTP server enforces shorter timeouts.
        idle: settings.limits.bounds.body_timeout.max(DataSettings::default().idle),
        ..DataSettings::default()
    };
    data.validate().map_err(anyhow::Error::msg)?;
    let s3 = cairn_gateway::gateway::Settings {
        region: settings.region.clone(),
        any_region: settings.any_region,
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
        directory: settings.directory.clone(),
        requests_per_key: settings.requests_per_key,
        open_uploads: settings.open_uploads,
        max_object_len: settings.max_object_size,
        bounds: settings.limits.bounds,
        console: settings.console != ConsolePort::Off,
        console_options: settings.console_options.clone(),
        audit,
        access_log_every: settings.access_log_every,
        events,
        replication: replication::targets(&links),
    };
    let client = client.with_cache(settings.reads.cache_bytes);
    let gateway = Gateway::new(client.clone(), DataPath::new(client.clone(), data), s3);
    if settings.startup.allow_faults {
        tracing::warn!("fault injection is enabled: the root user can make S3 requests fail; use it only for tests");
        gateway.allow_faults();
    }
    // Load the users early, to learn before the first request whether their secrets can be decrypted.
    let known = gateway.clone();
    tokio::spawn(async move { known.refresh_users().await });
    let day = settings.lifecycle_day;
    tasks::INVENTORY.spawn(gateway.clone(), move |gateway| cairn_gateway::inventory::run(gateway, day));
    tasks::HEALTH_METRICS.spawn((gateway.clone(), client.clone()), |(gateway, client)| export_metrics(gateway, client));
    Ok((gateway.clone(), Sender::start(gateway, client, links)))
}

/// Loads the configured certificates or sets up ACME. An invalid file fails startup before any other work begins.
async fn configured_certificates(settings: &Settings) -> Result<Option<Arc<Tls>>> {
    match &settings.tls {
        TlsCertificates::Files(files) => Ok(Some(Tls::load(files.clone(), &settings.tls_options).context("TLS")?)),
        TlsCertificates::Acme { order, ca } => {
            let client = cairn_cli_common::endpoint::client(
                &order.directory,
                &ConnectOptions { ca: ca.clone(), ..ConnectOptions::default() },
            );
            let tls = Tls::by_acme(*order.clone(), client.context("acme_ca")?, &settings.tls_options);
            Ok(Some(tls.await.context("TLS")?))
        }
        TlsCertificates::None | TlsCertificates::SelfSigned => Ok(None),
    }
}

/// Returns the TLS configuration for the time before the node has started, when no certificate can be saved yet.
async fn provisional_tls(directories: Vec<PathBuf>, settings: &Settings) -> Result<Arc<Tls>> {
    let saved = tokio::task::spawn_blocking(move || SelfSigned::find_saved(&directories)).await?;
    Tls::provisional(saved, &settings.tls_options).context("TLS")
}

/// Loads or creates the self-signed certificate. A hung disk delays this by at most `CERTIFICATE_TIMEOUT`.
async fn self_signed(directories: Vec<PathBuf>, settings: &Settings) -> Result<(SelfSigned, Arc<Tls>)> {
    let (listen, domains) = (settings.listen, [&settings.domains[..], &settings.website_domains].concat());
    let options = settings.tls_options.clone();
    let prepare = move || {
        let own = SelfSigned::prepare(&directories, listen, &domains)?;
        let tls = Tls::load(vec![own.files.clone()], &options)?;
        Ok((own, tls))
    };
    let prepared = tokio::time::timeout(CERTIFICATE_TIMEOUT, tokio::task::spawn_blocking(prepare)).await;
    prepared.context("timed out accessing the directory of the TLS certificate")??
}

/// Installs the budgets for memory and file descriptors.
fn install_budgets(settings: &Settings, process: Process) -> Result<()> {
    crate::memory::start(&settings.memory, process)?;
    // A default that is lowered, but still allows thousands of connections, needs no warning.
    let enough = crate::memory::max_connections(&settings.memory).min(Limits::default().connections);
    crate::startup::descriptors::install(process, settings.memory.connections.unwrap_or(enough))
}

fn limits(settings: &Settings) -> Limits {
    let budget = descriptors::budget();
    let connections = crate::memory::max_connections(&settings.memory).min(budget.client_connections);
    // Leave an eighth of the connections to other addresses, except of a small number that the operator chose.
    let mut per_address = connections / 8 * 7;
    if settings.memory.connections == Some(connections) {
        per_address = per_address.max(Limits::default().connections_per_address);
    }
    Limits {
        connections,
        connections_per_address: settings.connections_per_address.unwrap_or(per_address),
        lane: budget.overflow_connections,
        min_rate: settings.min_rate,
        ..settings.limits.server
    }
}

async fn node_options(directories: Vec<PathBuf>, settings: &Settings) -> Result<NodeOptions> {
    let mut options = NodeOptions {
        directories,
        rpc: settings.rpc.to_string(),
        advertise: settings.advertise.clone(),
        join: settings.join.clone(),
        mdns: settings.mdns,
        bootstrap_expect: settings.bootstrap_expect,
        settings: ClusterSettings {
            gc_grace_ms: settings.gc_grace.map(milliseconds),
            out_after_ms: settings.out_after.map(milliseconds),
        },
        failures: settings.failures,
        redundancy: settings.redundancy,
        minio_defaults: settings.compatibility.initial_minio_defaults(),
        metadata_groups: settings.metadata_groups,
        protocol: settings.calls.protocol,
        certificates: settings.calls.certificates.clone(),
        rack: settings.rack.clone(),
        secret: credentials::cluster_secret()?,
        root: credentials::root()?.map(|root| root.credentials),
        master_keys: settings.master_keys.load().await?,
        metadata_directories: settings.metadata_directories.clone(),
        cache_bytes: memory::limit(Part::BlockCache) + memory::limit(Part::WriteBuffers),
        write_buffer_bytes: memory::limit(Part::WriteBuffers),
        ..NodeOptions::default()
    };
    options.raft.queued_bytes = memory::scaled(options.raft.queued_bytes, 4 << 20);
    options.raft.leases = settings.reads.leases;
    options.raft.election_min_ms = settings.reads.election_timeout_ms;
    options.raft.election_max_ms = settings.reads.election_timeout_ms * 3 / 2;
    options.repair.rate = settings.repair_rate;
    options.repair.lifecycle_day = settings.lifecycle_day;
    Ok(options)
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
