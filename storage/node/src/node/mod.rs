//! A storage node: opens its disks, starts their replicas and background tasks, and wires the modules together. It
//! holds no logic about chunks, commands or messages.

mod advertise;
mod background;
mod control;
mod disk;
mod disk_start;
mod footprint;
mod form;
mod formation;
mod gauges;
mod group_growth;
mod groups;
mod heartbeat;
mod identity_file;
mod join;
mod level;
mod lost_index;
mod metadata_dir;
mod offline;
mod options;
mod reachability;
mod recover;
mod replace;
mod report;
mod reserve;
mod restoring;
mod rollback;
mod root_leader;
mod space;
mod stage;
mod state;
mod status;
mod store;
mod supervise;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use background::BackgroundTasks;
use cairn_storage_api::client::{Client, ClusterDisks};
pub use cairn_storage_api::cluster::StartError;
use cairn_storage_api::cluster::diagnosis::{ClusterFacts, ClusterProblem};
use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::{ClusterSecret, RootCredentials, secret};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterMap, Epoch, GroupId, NodeEntry};
use cairn_storage_net::cluster::directory::claim_with_failure_tolerance;
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::recovery::RecoveryRecord;
use cairn_storage_net::cluster::{ClaimedDirectories, ClusterCredentials, DiskIdentity, LockedDirectory};
use cairn_storage_net::remote::RpcClient;
use cairn_storage_net::server::{self, RpcServer, RpcSockets};
use cairn_storage_net::{mdns, wire};
use cairn_storage_raft::LocalReplicas;
use disk::{DiskResources, LocalDisk};
use futures::future::{BoxFuture, join_all};
pub use reserve::ReserveRule;
use state::{NodeContext, NodeState, NodeStateParts};

pub use footprint::{PlannedBodies, PlannedDisk, PlannedObjects, estimate_footprints};
pub use metadata_dir::{MetadataMove, MetadataMoveKind};
pub use offline::{OfflineError, rebuild_index};
pub use options::NodeOptions;
pub use recover::{PlannedRecovery, PlannedSalvage, RecoveryPlan, SalvageReport, SoleVoter, SurvivingReplica};
pub use restoring::RESTORING_FILE;
pub use stage::{StartStage, StartStageObserver};
pub use status::{DiskStatus, NodeStatus};

/// How long a new cluster's first start waits for its Raft groups to form.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long shutdown waits for requests from other processes.
const SERVER_SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// How long shutdown waits for operations that hold a database open. Changing a database's options alone takes about 20
/// fsyncs.
const DB_CLOSE_GRACE: Duration = Duration::from_secs(5);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running node. Dropping it without [`Node::shutdown`] is equivalent to a crash.
pub struct Node {
    context: Arc<NodeContext>,
    server: RpcServer,
    secret: ClusterSecret,
    root_credentials: Option<RootCredentials>,
    is_root_generated: bool,
    background: BackgroundTasks,
    _announcement: Option<mdns::MdnsAnnouncement>,
}

impl Node {
    /// Opens the directories, which takes seconds, and starts the node. If all are empty, it forms a new cluster, or
    /// joins one and waits until a member responds. Missing disks are skipped with a warning. If all disks are too full
    /// to open, it waits for space. Returns when every group has a leader, or after 15 seconds.
    ///
    /// # Errors
    /// See [`StartError`]. Directories that are rejected are left untouched.
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_with_reserve(options, None)
    }

    /// Like [`Self::start`]. If given, `reserve_bytes` overrides [`NodeOptions::reserve_bytes`] and applies to volumes of
    /// every size. It is raised to 8 MiB if it is less.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub fn start_with_reserve(
        options: NodeOptions,
        reserve_bytes: Option<u64>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_observed(options, reserve_bytes, Arc::new(|_| ()))
    }

    /// Like [`Self::start_with_reserve`], and tells `observer` what the node is doing meanwhile.
    ///
    /// # Errors
    /// As for [`Self::start`].
    #[inline(never)]
    pub fn start_observed(
        options: NodeOptions,
        reserve_bytes: Option<u64>,
        observer: StartStageObserver,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        let reserve = reserve_bytes.map_or_else(|| options.reserve_rule(), ReserveRule::from_configured);
        Box::pin(Self::start_unboxed(options, reserve, observer))
    }

    async fn start_unboxed(
        mut options: NodeOptions,
        reserve: ReserveRule,
        observer: StartStageObserver,
    ) -> Result<Self, StartError> {
        observer(StartStage::Opening);
        options.validate()?;
        let options_to_check = options.clone();
        run_blocking(move || {
            restoring::reject_unfinished_restore(&options_to_check)?;
            metadata_dir::check_settings(&options_to_check)?;
            form::check_redundancy(&options_to_check)
        })
        .await??;
        let sockets = RpcSockets::bind(&options.rpc, options.protocol).await?;
        let address = sockets.address;
        let advertised_address = match &options.advertise {
            Some(advertised) => with_bound_port(advertised, address.port()),
            None if address.ip().is_unspecified() => {
                advertise::wait_for_address_to_advertise(&options.join, address).await
            }
            None => address.to_string(),
        };
        let announcement = if options.mdns || mdns::is_requested(&options.join) {
            announce_over_mdns(&advertised_address)
        } else {
            None
        };
        if let Some(path) = RecoveryRecord::find_unreadable_file(&options.directories) {
            let message = "this recovery file is damaged; delete it and run `cairn recover` again".to_owned();
            return Err(StartError::Directory { path, message });
        }
        let (mode, cluster_view) =
            join::decide_first_start_mode(&options, &sockets, &advertised_address, &observer).await?;
        observer(StartStage::Opening);
        let full = space::wait_for_space_and_list_full_disks(&options.directories, reserve, &observer).await;
        observer(StartStage::Opening);
        let claim_options = options.clone();
        let mut paths = options.directories.clone();
        paths.retain(|path| full.iter().all(|(full, _)| full != path));
        let claim = move || {
            // A restore may have begun while the node waited for its cluster.
            restoring::reject_unfinished_restore(&claim_options)?;
            let claim = claim_with_failure_tolerance(&paths, mode, claim_options.requested_layout().failures)?;
            metadata_dir::assign_to_new_disks(&claim.present, &claim_options.metadata_directories).map(|()| claim)
        };
        let ClaimedDirectories { present, absent, forming } = run_blocking(claim).await??;
        for absent in &absent {
            tracing::warn!(path = %absent.path.display(), reason = absent.reason, "a disk is missing");
        }
        let secrets = NodeSecrets::load_or_generate(&present, &options, forming).await?;
        let keyring = options.master_keys.with_cluster_keys(&secrets.cluster);
        options.master_keys = keyring.map_err(|error| StartError::Settings(error.to_string()))?;
        let mut resources = DiskResources::new(&options);
        resources.reserve = reserve;
        let fallback_identity = present.first().map(|directory| directory.identity.clone());
        let (present, deferred) = run_blocking(move || lost_index::split_off_deferred(present)).await?;
        // Deriving the internal CA's key is slow by design, so open the disks meanwhile.
        let secret = secrets.cluster.clone();
        let certificates = options.certificates.clone();
        let derive_credentials = run_blocking(move || ClusterCredentials::new(&secret, certificates.as_ref()));
        let (credentials, opened) = tokio::join!(derive_credentials, open_disks(present, &options, &resources));
        let credentials = credentials??;
        let (disks, failed) = opened?;
        // Start even if no disk opened, as long as one of the damaged disks can be repaired.
        let fallback_identity = fallback_identity
            .filter(|_| !deferred.is_empty() || failed.iter().any(|(_, why)| is_repairable(why, &options)));
        let is_damaged = failed.iter().any(|(_, why)| why.kind == DiskFailureKind::MetadataLost);
        let Some(identity) = disks.first().map(|disk| disk.identity().clone()).or(fallback_identity) else {
            let causes =
                failed.iter().map(|(_, why)| metadata_dir::describe_with_advice(why)).collect::<Vec<_>>().join("; ");
            let advice = if is_damaged { ". Run `cairn recover` on the data directories to salvage it" } else { "" };
            return Err(StartError::NoDisk(causes + advice));
        };
        if let Some((path, why)) = failed.first().filter(|_| forming) {
            return Err(StartError::Directory { path: path.clone(), message: why.to_string() });
        }

        let entry = NodeEntry { id: identity.node, address: advertised_address, rack: options.rack.clone() };
        let context = build_context(&identity, entry, cluster_view, options, resources, credentials.clone())?;
        for absent in absent {
            context.state.mark_disk_absent(absent.path, absent.kind.with_reason(absent.reason));
        }
        for path in deferred {
            context.state.mark_disk_absent(path, lost_index::rebuilding_failure());
        }
        for (path, why) in full {
            tracing::error!(path = %path.display(), %why, "a disk cannot be used");
            context.state.mark_disk_absent(path, why);
        }
        for (path, why) in failed {
            context.state.mark_disk_absent(path, why);
        }
        let node = Self {
            server: RpcServer::start(&sockets, server::rpc_router(context.clone(), &secrets.cluster), credentials)?,
            context,
            secret: secrets.cluster,
            root_credentials: secrets.root,
            is_root_generated: secrets.is_root_generated,
            background: BackgroundTasks::default(),
            _announcement: announcement,
        };
        node.finish_start(disks, forming, &observer).await
    }

    async fn finish_start(
        self,
        disks: Vec<Arc<LocalDisk>>,
        forming: bool,
        observer: &StartStageObserver,
    ) -> Result<Self, StartError> {
        let context = self.context.clone();
        let expected = disks.len();
        let disks = disk_start::announce_disks_and_close_stale(&context.state, disks).await;
        level::adopt_level_from_peers(&context.state, &disks).await;
        // Forming a cluster writes little, and must succeed even if less than the reserve is free.
        if !forming {
            self.background.start_space_monitor(&context.state);
        }
        let started = disk_start::start_all_replicas(&context.state, disks, forming).await;
        for disk in &started {
            context.state.add_disk(disk.clone());
        }
        if forming {
            if let Err(error) = self.form_cluster(&started, expected).await {
                self.shutdown().await;
                return Err(error);
            }
            self.background.start_space_monitor(&context.state);
        }
        self.background
            .start_and_await_registration(&context, &started, self.root_credentials.clone(), forming, observer)
            .await;
        Ok(self)
    }

    async fn form_cluster(&self, disks: &[Arc<LocalDisk>], expected: usize) -> Result<(), StartError> {
        if disks.len() != expected {
            return Err(StartError::Metadata("all disks must be usable at the first start".to_owned()));
        }
        formation::record_formation(&self.context.state).await;
        let entry = self.context.state.node_entry.clone();
        let formation = form::form_cluster(&self.context, disks, entry, self.root_credentials.as_ref());
        let text = match tokio::time::timeout(FORMATION_TIMEOUT, formation).await {
            Ok(Ok(())) => return mark_formed(disks).await,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out waiting for the metadata groups to elect leaders".to_owned(),
        };
        Err(StartError::Metadata(text))
    }

    /// Returns the client for this process's gateway. It calls local disks and replicas directly.
    pub fn client(&self) -> Client {
        self.context.client.clone()
    }

    pub fn map(&self) -> Arc<ClusterMap> {
        self.context.state.map()
    }

    /// Returns each Raft group, and whether it has a leader and a majority of its voters is running.
    pub fn group_readiness(&self) -> Vec<(GroupId, bool)> {
        self.context.state.group_readiness()
    }

    /// Whether every Raft group is [ready](Self::group_readiness), and no other cluster claims this node's address.
    pub fn is_ready(&self) -> bool {
        self.context.state.is_ready()
    }

    /// Returns the cluster's problems, as far as this node can tell without querying a Raft group.
    #[inline(never)]
    pub fn problems(&self) -> BoxFuture<'_, Vec<ClusterProblem>> {
        Box::pin(self.problems_unboxed())
    }

    async fn problems_unboxed(&self) -> Vec<ClusterProblem> {
        let reports = self.context.client.node_reports().await;
        let Ok(overview) = self.context.client.fetch_overview().await else { return Vec::new() };
        let unavailable: Vec<_> =
            self.group_readiness().into_iter().filter(|(_, ready)| !ready).map(|(group, _)| group).collect();
        ClusterFacts { overview: &overview, reports: &reports, unavailable: &unavailable }.problems()
    }

    /// Returns the address on which the internal HTTP server listens.
    pub fn rpc_address(&self) -> SocketAddr {
        self.server.address
    }

    pub fn secret(&self) -> &ClusterSecret {
        &self.secret
    }

    /// Returns the configured master keys, plus the master key derived from the cluster secret.
    pub fn keyring(&self) -> Keyring {
        self.context.state.options.master_keys.clone()
    }

    /// Returns the root user's access key and secret key if this node knows them, and whether this start generated
    /// them, in which case they must be shown to the operator.
    pub fn root_credentials(&self) -> (Option<&RootCredentials>, bool) {
        (self.root_credentials.as_ref(), self.is_root_generated)
    }

    /// Returns the current status of the node's disks, Raft groups and replicas.
    pub fn status(&self) -> NodeStatus {
        status::node_status(&self.context.state)
    }

    /// Returns a handle that reports status and readiness, and may outlive the node.
    pub fn status_handle(&self) -> NodeStatusHandle {
        NodeStatusHandle(self.context.state.clone())
    }

    /// Stops accepting requests from other processes, stops the background tasks and replicas, and closes the disks.
    #[inline(never)]
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.shutdown_unboxed())
    }

    async fn shutdown_unboxed(self) {
        self.server.stop(SERVER_SHUTDOWN_GRACE).await;
        self.background.stop().await;
        let disks = self.context.state.open_local_disks();
        for disk in &disks {
            disk.stop.cancel();
        }
        self.context.state.replicas.shutdown().await;
        join_all(disks.iter().map(|disk| disk.close())).await;
        // A remaining `Client` must not keep the directories locked.
        self.context.state.clear_disks();
        let databases: Vec<_> = disks.iter().map(|disk| disk.db.clone()).collect();
        drop(disks);
        let unused = async {
            while databases.iter().any(|db| Arc::strong_count(db) > 1) {
                tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(DB_CLOSE_GRACE, unused).await.is_err() {
            tracing::warn!("a database is still in use; its directory stays locked until the process exits");
        }
        let _ = run_blocking(move || drop(databases)).await;
        tracing::info!("the node has stopped");
    }
}

/// Reports a node's status and readiness. Cheap to clone.
#[derive(Clone)]
pub struct NodeStatusHandle(Arc<NodeState>);

impl NodeStatusHandle {
    /// Whether the node is ready; see [`Node::is_ready`].
    pub fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    pub fn status(&self) -> NodeStatus {
        status::node_status(&self.0)
    }
}

/// Replaces port 0 in an advertised address with the port that was bound.
fn with_bound_port(advertised: &str, port: u16) -> String {
    advertised.strip_suffix(":0").map_or_else(|| advertised.to_owned(), |host| format!("{host}:{port}"))
}

/// Announces the node over mDNS. A failure does not prevent the start.
fn announce_over_mdns(address: &str) -> Option<mdns::MdnsAnnouncement> {
    let announced = mdns::MdnsAnnouncement::new(address);
    announced.inspect_err(|error| tracing::warn!(%error, "failed to announce the node over mDNS")).ok()
}

struct NodeSecrets {
    cluster: ClusterSecret,
    root: Option<RootCredentials>,
    is_root_generated: bool,
}

impl NodeSecrets {
    /// Loads the cluster secret and the root user's credentials. The credentials are generated only when a cluster is
    /// formed; a joining node need not know them, and a restored cluster gets its root user from the backup.
    async fn load_or_generate(
        present: &[LockedDirectory],
        options: &NodeOptions,
        forming: bool,
    ) -> Result<Self, StartError> {
        let paths: Vec<PathBuf> = present.iter().map(|directory| directory.path.clone()).collect();
        let secret = options.secret.clone();
        let root = options.root.clone();
        let generates_root = forming && !options.is_restoring;
        run_blocking(move || {
            let cluster = secret::resolve_and_save_cluster_secret(&paths, secret)?;
            let (root, is_root_generated) = secret::resolve_and_save_root_credentials(&paths, root, generates_root)?;
            Ok(Self { cluster, root, is_root_generated })
        })
        .await?
    }
}

/// Opens all disks concurrently. Unusable ones are returned with the reason.
async fn open_disks(
    present: Vec<LockedDirectory>,
    options: &NodeOptions,
    resources: &DiskResources,
) -> Result<(Vec<Arc<LocalDisk>>, Vec<(PathBuf, DiskFailure)>), StartError> {
    let openings = present.into_iter().map(|directory| {
        let options = options.clone();
        let resources = resources.clone();
        let path = directory.path.clone();
        async move { (path, run_blocking(move || LocalDisk::open(directory, &options, &resources)).await) }
    });
    let mut disks = Vec::new();
    let mut failed = Vec::new();
    for (path, opened) in join_all(openings).await {
        match opened? {
            Ok(disk) => disks.push(disk),
            Err(why) => {
                tracing::error!(path = %path.display(), %why, "a disk cannot be used");
                failed.push((path, why));
            }
        }
    }
    Ok((disks, failed))
}

/// Whether `supervise` can repair a disk that failed to open: by rebuilding its chunk index from the segments or its
/// metadata from other nodes, or by waiting for space.
fn is_repairable(why: &DiskFailure, options: &NodeOptions) -> bool {
    match why.kind {
        DiskFailureKind::MetadataLost => {
            SavedClusterState::load(&options.directories).is_some_and(|saved| saved.map.nodes.len() > 1)
        }
        kind => matches!(kind, DiskFailureKind::IndexDamaged | DiskFailureKind::Full),
    }
}

/// Builds the node's shared state. The cluster map is the newer of the one received when joining and the saved one; if
/// there is neither, it is a placeholder built from `identity`.
fn build_context(
    identity: &DiskIdentity,
    node_entry: NodeEntry,
    cluster_view: Option<wire::RoutingView>,
    options: NodeOptions,
    resources: DiskResources,
    credentials: Arc<ClusterCredentials>,
) -> Result<Arc<NodeContext>, StartError> {
    let rpc = Arc::new(RpcClient::new(credentials, &format!("node-{}", identity.node), options.protocol));
    let levels = Arc::new(level::NodeLevels::new(identity.levels));
    let transport = Arc::new(join::RaftRpcTransport { rpc: rpc.clone(), levels: Some(levels.clone()) });
    let replicas =
        LocalReplicas::new(identity.cluster, Some(transport), options.raft.clone(), Arc::new(store::open_group_store))
            .map_err(StartError::Settings)?;
    let saved = SavedClusterState::load(&options.directories).filter(|saved| saved.map.cluster == identity.cluster);
    let received = cluster_view
        .map(|received_view| SavedClusterState { map: (*received_view.map).clone(), places: received_view.places });
    let saved = SavedClusterState::merge_newest([saved, received].into_iter().flatten());
    let SavedClusterState { map, places: locations } = saved.unwrap_or_else(|| SavedClusterState {
        map: form::initial_map(identity, node_entry.clone(), Epoch(0), |_| 1),
        places: Vec::new(),
    });
    let session = rand::random();
    let is_recovering =
        RecoveryRecord::load(&options.directories).is_some_and(|recovery| recovery.generation.is_some());
    let parts = NodeStateParts {
        node_entry,
        session,
        options,
        resources,
        replicas,
        rpc,
        levels,
        map,
        locations,
        is_recovering,
    };
    let state = Arc::new(NodeState::new(identity, parts));
    let client = Client::new(Arc::new(groups::OwnMetaService(state.clone())), state.clone());
    Ok(Arc::new(NodeContext { state, client }))
}

/// Records in every disk's identity file that the cluster has been formed.
async fn mark_formed(disks: &[Arc<LocalDisk>]) -> Result<(), StartError> {
    let disks = disks.to_vec();
    run_blocking(move || {
        for disk in disks {
            let formed = DiskIdentity { formed: true, ..disk.identity().clone() };
            formed.write(disk.path()).map_err(|error| StartError::from_io(disk.path(), &error))?;
        }
        Ok(())
    })
    .await?
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    runtime::spawn_blocking(work).await.map_err(|error| StartError::Metadata(error.to_string()))
}

#[cfg(test)]
#[path = "node_test.rs"]
mod tests;

#[cfg(test)]
#[path = "join_test.rs"]
mod join_tests;

#[cfg(test)]
#[path = "voters_test.rs"]
mod voters_tests;

#[cfg(test)]
#[path = "incarnations_test.rs"]
mod incarnations_tests;

#[cfg(test)]
#[path = "recovery_test.rs"]
mod recovery_tests;

#[cfg(test)]
#[path = "overload_test.rs"]
mod overload_tests;

#[cfg(test)]
#[path = "scale_test.rs"]
mod scale_tests;

#[cfg(test)]
#[path = "relay_test.rs"]
mod relay_tests;

#[cfg(test)]
#[path = "groups_test.rs"]
mod groups_tests;

#[cfg(test)]
#[path = "failures_test.rs"]
mod failures_tests;

#[cfg(test)]
#[path = "undelete_test.rs"]
mod undelete_tests;
