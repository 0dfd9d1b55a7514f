//! Configuration of a node.

use std::net::SocketAddr;
use std::path::PathBuf;

use cairn_storage_api::cluster::{ClusterSecret, RootCredentials, StartError};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{ClusterSettings, DataLayout, StorageForm};
use cairn_storage_chunk as chunk;
use cairn_storage_net::cluster::CertificateFiles;
use cairn_storage_net::wire::RpcProtocol;
use cairn_storage_raft as raft;
use cairn_storage_repair as repair;

use super::reserve::{self, ReserveRule};

/// The settings of a storage node. The defaults are those of the `cairn` command line.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The data directories, one for each disk, in the order of the command line.
    pub directories: Vec<PathBuf>,
    /// Existing directories over which the metadata of new disks is spread. If empty, it stays in their data directories.
    pub metadata_directories: Vec<PathBuf>,
    /// The `host:port` on which the internal HTTP server listens. Port 0 selects any free port.
    pub rpc: String,
    /// The address that other processes use, if it differs from `rpc`. Port 0 stands for the port that was bound.
    pub advertise: Option<String>,
    /// Addresses of other nodes, as `host:port`. If any are given, a node with new directories joins their cluster, and
    /// forms one only through `bootstrap_expect`.
    pub join: Vec<String>,
    /// Whether to announce the node over mDNS. Implied if `join` contains [`cairn_storage_net::mdns::MDNS_JOIN_KEYWORD`].
    pub mdns: bool,
    /// The number of identically started nodes that list each other in `join`. The node that collects this many of
    /// their votes forms the cluster.
    pub bootstrap_expect: Option<usize>,
    /// Settings for a new cluster. An existing cluster uses those in its cluster map, and differences are logged.
    pub settings: ClusterSettings,
    /// How many simultaneous failures a new cluster survives: 1, the default, or 2. Treated like `settings`.
    pub failures: Option<u8>,
    /// How a new cluster stores its chunks; by default as copies. Treated like `settings`.
    pub redundancy: Option<StorageForm>,
    /// Whether a new cluster starts with the setting `minio-defaults` on.
    pub minio_defaults: bool,
    /// The protocol of outgoing internal requests. Callers choose the protocol of incoming ones.
    pub protocol: RpcProtocol,
    /// The operator's certificate files for internal TLS. By default, certificates are derived from the cluster secret.
    pub certificates: Option<CertificateFiles>,
    /// The name of this node's rack. Nodes in the same rack are assumed to fail together.
    pub rack: String,
    /// The cluster secret. By default it is read from the directories, or generated.
    pub secret: Option<ClusterSecret>,
    /// The root user's access key and secret key. By default they are read from the directories, or generated.
    pub root: Option<RootCredentials>,
    /// The master keys that encrypt the root user's secret key, not including the master key derived from the cluster
    /// secret.
    pub master_keys: Keyring,
    /// How many metadata groups a new cluster has beside the root group, 1 to 64.
    pub metadata_groups: u32,
    /// The size in bytes at which a segment file is closed; see [`chunk::ChunkStoreOptions::segment_len`].
    pub segment_len: u64,
    /// The bytes to keep free on each disk; see [`chunk::ChunkStoreOptions::reserve_bytes`]. The default value shrinks on
    /// volumes under 10 GiB, unless it is passed to [`Node::start_with_reserve`](super::Node::start_with_reserve).
    pub reserve_bytes: u64,
    /// The memory budget in bytes that all RocksDB instances of the process share for cached blocks and write buffers.
    pub cache_bytes: usize,
    /// The part of `cache_bytes` that write buffers may use before they are flushed.
    pub write_buffer_bytes: usize,
    /// Whether `cairn restore` runs this node to load a backup. It then accepts directories with an unfinished restore,
    /// creates no root user, and neither collects metadata nor applies lifecycle rules.
    pub is_restoring: bool,
    pub raft: raft::RaftSettings,
    pub repair: repair::RepairOptions,
}

impl Default for NodeOptions {
    fn default() -> Self {
        let chunk::ChunkStoreOptions { segment_len, .. } = chunk::ChunkStoreOptions::default();
        Self {
            directories: Vec::new(),
            metadata_directories: Vec::new(),
            rpc: "127.0.0.1:9001".to_owned(),
            advertise: None,
            join: Vec::new(),
            mdns: false,
            bootstrap_expect: None,
            settings: ClusterSettings::default(),
            failures: None,
            redundancy: None,
            minio_defaults: false,
            protocol: RpcProtocol::default(),
            certificates: None,
            rack: String::new(),
            secret: None,
            root: None,
            master_keys: Keyring::default(),
            metadata_groups: 4,
            segment_len,
            reserve_bytes: reserve::DEFAULT_RESERVE_BYTES,
            cache_bytes: 256 << 20,
            write_buffer_bytes: 128 << 20,
            is_restoring: false,
            raft: raft::RaftSettings::default(),
            repair: repair::RepairOptions::default(),
        }
    }
}

impl NodeOptions {
    /// Checks that the settings are valid and consistent, and that any certificate files can be loaded.
    ///
    /// # Errors
    /// [`StartError::NoDirectory`] if no directory is given; [`StartError::Settings`] for an invalid setting.
    pub fn validate(&self) -> Result<(), StartError> {
        let reject = |text: &str| Err(StartError::Settings(text.to_owned()));
        if self.directories.is_empty() {
            return Err(StartError::NoDirectory);
        }
        if !(1..=64).contains(&self.metadata_groups) {
            return reject(&format!(
                "the number of metadata groups must be between 1 and 64, not {}",
                self.metadata_groups
            ));
        }
        if self.bootstrap_expect.is_some() && self.join.is_empty() {
            return reject("--bootstrap-expect requires --join");
        }
        if self.settings.gc_grace_ms == Some(0) {
            return reject("the grace time must be above zero (--gc-grace)");
        }
        let DataLayout { failures, redundancy, .. } = self.requested_layout();
        if !(1..=2).contains(&failures) {
            return reject(&format!("--failures must be 1 or 2, not {failures}"));
        }
        if let StorageForm::Shards(scheme) = redundancy
            && scheme.parity_shards() < usize::from(failures)
        {
            return reject(&format!(
                "--redundancy {scheme} has too few parity shards to survive {failures} failures; choose a scheme with \
                 at least {failures}, or pass --failures 1"
            ));
        }
        if self.segment_len < 16 << 20 {
            return reject(&format!("the segment size must be at least 16 MiB, not {} bytes", self.segment_len));
        }
        // Load the certificates now, so that a bad file is reported before any directory is changed.
        self.certificates.as_ref().map_or(Ok(()), |files| files.load().map(drop))
    }

    pub(super) fn reserve_rule(&self) -> ReserveRule {
        match self.reserve_bytes {
            reserve::DEFAULT_RESERVE_BYTES => ReserveRule::Scaled,
            bytes => ReserveRule::Fixed(bytes),
        }
    }

    /// The requested layout of a new cluster, without its placement tables.
    pub(super) fn requested_layout(&self) -> DataLayout {
        let default = DataLayout::default();
        let failures = self.failures.unwrap_or(default.failures);
        DataLayout { failures, redundancy: self.redundancy.unwrap_or(default.redundancy), ..default }
    }

    /// Returns the names of the flags whose values differ from the cluster's `layout`.
    pub(super) fn flags_differing_from(&self, layout: &DataLayout) -> impl Iterator<Item = &'static str> {
        let failures = self.failures.is_some_and(|configured| configured != layout.failures).then_some("failures");
        let redundancy =
            self.redundancy.is_some_and(|configured| configured != layout.redundancy).then_some("redundancy");
        failures.into_iter().chain(redundancy)
    }

    /// Whether the node is set up to work with others. The first node of a cluster needs no `join`, but it has an
    /// address at which the others reach it.
    pub(super) fn expects_peers(&self) -> bool {
        let is_reachable = self.rpc.parse().is_ok_and(|address: SocketAddr| !address.ip().is_loopback());
        !self.join.is_empty() || self.mdns || self.advertise.is_some() || is_reachable
    }
}
