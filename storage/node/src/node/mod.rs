//! A storage node: opens its disks, starts their replicas and background tasks, and wires the modules together. It
//! holds no logic about chunks, commands or messages.

mod advertise;
mod background;
mod control;
mod disk;
mod form;
mod formation;
mod gauges;
mod groups;
mod heartbeat;
mod identity_file;
mod inner;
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
mod status;
mod store;
mod supervise;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use background::Background;
use cairn_storage_api::client::{Client, Disks};
pub use cairn_storage_api::cluster::StartError;
use cairn_storage_api::cluster::diagnosis::{Facts, Problem};
use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::{RootCredentials, Secret, secret};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterMap, Epoch, GroupId, NodeEntry};
use cairn_storage_net::cluster::directory::claim_for_failures;
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::recovery::Recovery;
use cairn_storage_net::cluster::{Claim, Credentials, Directory, Identity};
use cairn_storage_net::remote::Remote;
use cairn_storage_net::server::{self, Server, Sockets};
use cairn_storage_net::{mdns, wire};
use cairn_storage_raft::Replicas;
use disk::{LocalDisk, Memory};
use futures::future::{BoxFuture, join_all};
use inner::{Inner, Parts, View};
use reserve::Reserve;

pub use metadata_dir::{MetadataMove, MoveKind};
pub use offline::{OfflineError, rebuild_index};
pub use options::NodeOptions;
pub use recover::{Plan, Recovering, Salvage, Salvaging, SoleVoter, Survivor};
pub use restoring::RESTORING_FILE;
pub use stage::{StageObserver, StartStage};
pub use status::{DiskStatus, NodeStatus};

/// How long a new cluster's first start waits for its Raft groups to form.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// How long shutdown waits for requests from other processes.
const SERVER_GRACE: Duration = Duration::from_secs(5);
/// How long shutdown waits for operations that hold a database open. Changing a database's options alone takes about 20
/// fsyncs.
const DB_CLOSE_GRACE: Duration = Duration::from_secs(5);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running node. Dropping it without [`Node::shutdown`] is equivalent to a crash.
pub struct Node {
    view: Arc<View>,
    server: Server,
    secret: Secret,
    root: Option<RootCredentials>,
    root_made: bool,
    background: Background,
    _announcement: Option<mdns::Announcement>,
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
        observer: StageObserver,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        let reserve = reserve_bytes.map_or_else(|| options.reserve(), Reserve::configured);
        Box::pin(Self::start_unboxed(options, reserve, observer))
    }

    async fn start_unboxed(
        mut options: NodeOptions,
        reserve: Reserve,
        observer: StageObserver,
    ) -> Result<Self, StartError> {
        observer(StartStage::Opening);
        options.validate()?;
        let checked = options.clone();
        blocking(move || {
            restoring::refuse_unfinished(&checked)?;
            metadata_dir::check_settings(&checked)?;
            form::check_redundancy(&checked)
        })
        .await??;
        let sockets = Sockets::bind(&options.rpc, options.protocol).await?;
        let address = sockets.address;
        let reached_at = match &options.advertise {
            Some(advertised) => with_bound_port(advertised, address.port()),
            None if address.ip().is_unspecified() => advertise::infer(&options.join, address).await,
            None => address.to_string(),
        };
        let announcement = if options.mdns || mdns::is_among(&options.join) { announce(&reached_at) } else { None };
        if let Some(path) = Recovery::unreadable(&options.directories) {
            let message = "this recovery file is damaged; delete it and run `cairn recover` again".to_owned();
            return Err(StartError::Directory { path, message });
        }
        let (founding, known) = join::introduce(&options, &sockets, &reached_at, &observer).await?;
        observer(StartStage::Opening);
        let full = space::wait_for_any_disk(&options.directories, reserve, &observer).await;
        observer(StartStage::Opening);
        let claimed = options.clone();
        let mut paths = options.directories.clone();
        paths.retain(|path| full.iter().all(|(full, _)| full != path));
        let claim = move || {
            // A restore may have begun while the node waited for its cluster.
            restoring::refuse_unfinished(&claimed)?;
            let claim = claim_for_failures(&paths, founding, claimed.layout().failures)?;
            metadata_dir::assign(&claim.present, &claimed.metadata_directories).map(|()| claim)
        };
        let Claim { present, absent, forming } = blocking(claim).await??;
        for absent in &absent {
            tracing::warn!(path = %absent.path.display(), reason = absent.reason, "a disk is missing");
        }
        let secrets = Secrets::load(&present, &options, forming).await?;
        let keyring = options.master_keys.with_that_of_cluster(&secrets.cluster);
        options.master_keys = keyring.map_err(|error| StartError::Settings(error.to_string()))?;
        let mut memory = Memory::new(&options);
        memory.reserve = reserve;
        let unopened = present.first().map(|directory| directory.identity.clone());
        let (present, deferred) = blocking(move || lost_index::defer(present)).await?;
        // Deriving the internal CA's key is slow by design, so open the disks meanwhile.
        let (secret, certificates) = (secrets.cluster.clone(), options.certificates.clone());
        let deriving = blocking(move || Credentials::new(&secret, certificates.as_ref()));
        let (credentials, opened) = tokio::join!(deriving, open_disks(present, &options, &memory));
        let (credentials, (disks, failed)) = (credentials??, opened?);
        // Start even if no disk opened, as long as one of the damaged disks can be repaired.
        let unopened =
            unopened.filter(|_| !deferred.is_empty() || failed.iter().any(|(_, why)| is_repairable(why, &options)));
        let is_damaged = failed.iter().any(|(_, why)| why.kind == FailureKind::MetadataLost);
        let Some(identity) = disks.first().map(|disk| disk.identity().clone()).or(unopened) else {
            let causes = failed.iter().map(|(_, why)| metadata_dir::with_advice(why)).collect::<Vec<_>>().join("; ");
            let advice = if is_damaged { ". Run `cairn recover` on the data directories to salvage it" } else { "" };
            return Err(StartError::NoDisk(causes + advice));
        };
        if let Some((path, why)) = failed.first().filter(|_| forming) {
            return Err(StartError::Directory { path: path.clone(), message: why.to_string() });
        }

        let entry = NodeEntry { id: identity.node, address: reached_at, rack: options.rack.clone() };
        let view = wire(&identity, entry, known, options, memory, credentials.clone())?;
        for absent in absent {
            view.inner.set_absent(absent.path, absent.kind.because(absent.reason));
        }
        for path in deferred {
            view.inner.set_absent(path, lost_index::failure());
        }
        for (path, why) in full {
            tracing::error!(path = %path.display(), %why, "a disk cannot be used");
            view.inner.set_absent(path, why);
        }
        for (path, why) in failed {
            view.inner.set_absent(path, why);
        }
        let node = Self {
            server: Server::start(&sockets, server::router(view.clone(), &secrets.cluster), credentials)?,
            view,
            secret: secrets.cluster,
            root: secrets.root,
            root_made: secrets.root_made,
            background: Background::default(),
            _announcement: announcement,
        };
        node.run(disks, forming, &observer).await
    }

    async fn run(
        self,
        disks: Vec<Arc<LocalDisk>>,
        forming: bool,
        observer: &StageObserver,
    ) -> Result<Self, StartError> {
        let (view, expected) = (self.view.clone(), disks.len());
        let disks = exclude_stale_disks(&view.inner, disks).await;
        level::adopt_from_peers(&view.inner, &disks).await;
        let started = start_all_replicas(&view.inner, disks, forming).await;
        for disk in &started {
            view.inner.add_disk(disk.clone());
        }
        if forming && let Err(error) = self.form(&started, expected).await {
            self.shutdown().await;
            return Err(error);
        }
        self.background.start(&view, &started, self.root.clone(), forming, observer).await;
        Ok(self)
    }

    async fn form(&self, disks: &[Arc<LocalDisk>], expected: usize) -> Result<(), StartError> {
        if disks.len() != expected {
            return Err(StartError::Metadata("all disks must be usable at the first start".to_owned()));
        }
        formation::begin(&self.view.inner).await;
        let entry = self.view.inner.entry.clone();
        let forming = form::form(&self.view, disks, entry, self.root.as_ref());
        let text = match tokio::time::timeout(FORM_TIMEOUT, forming).await {
            Ok(Ok(())) => return mark_formed(disks).await,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out waiting for the metadata groups to elect leaders".to_owned(),
        };
        Err(StartError::Metadata(text))
    }

    /// Returns the client for this process's gateway. It calls local disks and replicas directly.
    pub fn client(&self) -> Client {
        self.view.client.clone()
    }

    pub fn map(&self) -> Arc<ClusterMap> {
        self.view.inner.map()
    }

    /// Returns each Raft group, and whether it has a leader and a majority of its voters is running.
    pub fn ready(&self) -> Vec<(GroupId, bool)> {
        self.view.inner.ready()
    }

    /// Whether every Raft group is [ready](Self::ready), and no other cluster claims this node's address.
    pub fn is_ready(&self) -> bool {
        self.view.inner.is_ready()
    }

    /// Returns the cluster's problems, as far as this node can tell without querying a Raft group.
    #[inline(never)]
    pub fn problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(self.problems_unboxed())
    }

    async fn problems_unboxed(&self) -> Vec<Problem> {
        let reports = self.view.client.reports().await;
        let Ok(overview) = self.view.client.overview().await else { return Vec::new() };
        let unavailable: Vec<_> =
            self.ready().into_iter().filter(|(_, ready)| !ready).map(|(group, _)| group).collect();
        Facts { overview: &overview, reports: &reports, unavailable: &unavailable }.problems()
    }

    /// Returns the address on which the internal HTTP server listens.
    pub fn rpc_address(&self) -> SocketAddr {
        self.server.address
    }

    pub fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Returns the configured master keys, plus the master key derived from the cluster secret.
    pub fn keyring(&self) -> Keyring {
        self.view.inner.options.master_keys.clone()
    }

    /// Returns the root user's access key and secret key if this node knows them, and whether this start generated
    /// them, in which case they must be shown to the operator.
    pub fn root_credentials(&self) -> (Option<&RootCredentials>, bool) {
        (self.root.as_ref(), self.root_made)
    }

    /// Returns the current status of the node's disks, Raft groups and replicas.
    pub fn status(&self) -> NodeStatus {
        status::status(&self.view.inner)
    }

    /// Returns a handle that reports status and readiness, and may outlive the node.
    pub fn watcher(&self) -> Watcher {
        Watcher(self.view.inner.clone())
    }

    /// Stops accepting requests from other processes, stops the background tasks and replicas, and closes the disks.
    #[inline(never)]
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.shutdown_unboxed())
    }

    async fn shutdown_unboxed(self) {
        self.server.stop(SERVER_GRACE).await;
        self.background.stop().await;
        let disks = self.view.inner.local_disks();
        for disk in &disks {
            disk.stop.cancel();
        }
        self.view.inner.replicas.shutdown().await;
        join_all(disks.iter().map(|disk| disk.close())).await;
        // A remaining `Client` must not keep the directories locked.
        self.view.inner.forget_disks();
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
        let _ = blocking(move || drop(databases)).await;
        tracing::info!("the node has stopped");
    }
}

/// Reports a node's status and readiness. Cheap to clone.
#[derive(Clone)]
pub struct Watcher(Arc<Inner>);

impl Watcher {
    /// Whether the node is ready; see [`Node::is_ready`].
    pub fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    pub fn status(&self) -> NodeStatus {
        status::status(&self.0)
    }
}

/// Replaces port 0 in an advertised address with the port that was bound.
fn with_bound_port(advertised: &str, port: u16) -> String {
    advertised.strip_suffix(":0").map_or_else(|| advertised.to_owned(), |host| format!("{host}:{port}"))
}

/// Announces the node over mDNS. A failure does not prevent the start.
fn announce(address: &str) -> Option<mdns::Announcement> {
    let announced = mdns::Announcement::new(address);
    announced.inspect_err(|error| tracing::warn!(%error, "failed to announce the node over mDNS")).ok()
}

struct Secrets {
    cluster: Secret,
    root: Option<RootCredentials>,
    root_made: bool,
}

impl Secrets {
    /// Loads the cluster secret and the root user's credentials. The credentials are generated only when a cluster is
    /// formed; a joining node need not know them, and a restored cluster gets its root user from the backup.
    async fn load(present: &[Directory], options: &NodeOptions, forming: bool) -> Result<Self, StartError> {
        let paths: Vec<PathBuf> = present.iter().map(|directory| directory.path.clone()).collect();
        let (secret, root) = (options.secret.clone(), options.root.clone());
        let generates_root = forming && !options.is_restoring;
        blocking(move || {
            let cluster = secret::cluster_secret(&paths, secret)?;
            let (root, root_made) = secret::root_credentials(&paths, root, generates_root)?;
            Ok(Self { cluster, root, root_made })
        })
        .await?
    }
}

/// Opens all disks concurrently. Unusable ones are returned with the reason.
async fn open_disks(
    present: Vec<Directory>,
    options: &NodeOptions,
    memory: &Memory,
) -> Result<(Vec<Arc<LocalDisk>>, Vec<(PathBuf, DiskFailure)>), StartError> {
    let openings = present.into_iter().map(|directory| {
        let (options, memory) = (options.clone(), memory.clone());
        let path = directory.path.clone();
        async move { (path, blocking(move || LocalDisk::open(directory, &options, &memory)).await) }
    });
    let (mut disks, mut failed) = (Vec::new(), Vec::new());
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
        FailureKind::MetadataLost => {
            SavedState::load(&options.directories).is_some_and(|kept| kept.map.nodes.len() > 1)
        }
        kind => matches!(kind, FailureKind::IndexDamaged | FailureKind::Full),
    }
}

/// Builds the node's shared state. The cluster map is the newer of the one received when joining and the saved one; if
/// there is neither, it is a placeholder built from `identity`.
fn wire(
    identity: &Identity,
    entry: NodeEntry,
    known: Option<wire::View>,
    options: NodeOptions,
    memory: Memory,
    credentials: Arc<Credentials>,
) -> Result<Arc<View>, StartError> {
    let remote = Arc::new(Remote::new(credentials, &format!("node-{}", identity.node), options.protocol));
    let levels = Arc::new(level::NodeLevels::new(identity.levels));
    let transport = Arc::new(join::Transport(remote.clone(), Some(levels.clone())));
    let replicas = Replicas::new(identity.cluster, Some(transport), options.raft.clone(), Arc::new(store::open))
        .map_err(StartError::Settings)?;
    let kept = SavedState::load(&options.directories).filter(|kept| kept.map.cluster == identity.cluster);
    let received = known.map(|view| SavedState { map: (*view.map).clone(), places: view.places });
    let kept = SavedState::newest([kept, received].into_iter().flatten());
    let SavedState { map, places } = kept.unwrap_or_else(|| SavedState {
        map: form::first_map(identity, entry.clone(), Epoch(0), |_| 1),
        places: Vec::new(),
    });
    let session = rand::random();
    let recovering = Recovery::load(&options.directories).is_some_and(|recovery| recovery.generation.is_some());
    let parts = Parts { entry, session, options, memory, replicas, remote, levels, map, places, recovering };
    let inner = Arc::new(Inner::new(identity, parts));
    let client = Client::new(Arc::new(groups::Groups(inner.clone())), inner.clone());
    Ok(Arc::new(View { inner, client }))
}

/// Closes and excludes stale disks: those of which another node or local disk has seen a newer state.
async fn exclude_stale_disks(inner: &Inner, disks: Vec<Arc<LocalDisk>>) -> Vec<Arc<LocalDisk>> {
    for disk in &disks {
        // Ignore the result: `check_incarnations` checks the disk again after the heartbeats.
        let _ = inner.introduce(disk);
    }
    heartbeat::send_initial_heartbeats(inner).await;
    let mut left = Vec::with_capacity(disks.len());
    for disk in disks {
        match inner.check_incarnations(&disk) {
            Ok(()) => left.push(disk),
            Err(why) => {
                inner.set_absent(disk.path().to_owned(), why);
                disk.close().await;
            }
        }
    }
    left
}

/// Starts the replicas of all disks concurrently. Excludes a disk whose replicas fail to start.
async fn start_all_replicas(inner: &Inner, disks: Vec<Arc<LocalDisk>>, forming: bool) -> Vec<Arc<LocalDisk>> {
    let started = join_all(disks.into_iter().map(|disk| async move {
        match supervise::start_replicas(inner, &disk, forming).await {
            Ok(()) => Some(disk),
            Err(disk::ClassifiedFailure { failure: why, .. }) => {
                tracing::error!(disk = %disk.id(), %why, "a disk cannot be used");
                inner.set_absent(disk.path().to_owned(), why);
                inner.replicas.remove_disk(disk.id()).await;
                disk.close().await;
                None
            }
        }
    }));
    started.await.into_iter().flatten().collect()
}

/// Records in every disk's identity file that the cluster has been formed.
async fn mark_formed(disks: &[Arc<LocalDisk>]) -> Result<(), StartError> {
    let disks = disks.to_vec();
    blocking(move || {
        for disk in disks {
            let formed = Identity { formed: true, ..disk.identity().clone() };
            formed.write(disk.path()).map_err(|error| StartError::io(disk.path(), &error))?;
        }
        Ok(())
    })
    .await?
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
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
#[path = "lives_test.rs"]
mod lives_tests;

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
