//! The facade of Cairn's storage layer, which knows nothing of S3 requests.
//!
//! Every module only re-exports items of the `cairn-storage-*` crates, under the paths that earlier releases published.
//! [`node`] is the place to start.

mod deprecated;
#[cfg(test)]
mod exit_test;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzz;

pub use cairn_storage_base::runtime::max_blocking_threads;

/// The chunk store of one disk.
pub mod chunk {
    pub use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, record_header_len};
    pub use cairn_storage_chunk::*;

    pub use crate::deprecated::chunk::*;
}

/// The cluster client: metadata groups and disks, local or remote.
pub mod client {
    pub use cairn_storage_api::client::{
        Client, ClusterDisks, DiskError, DiskService, MetaService, RepairService, ServiceError, chunk_page_offset,
    };

    pub use crate::deprecated::client::*;

    /// `cairn upgrade`: surveys the levels of all nodes, and raises the cluster to the newest level.
    pub mod upgrade {
        pub use cairn_storage_api::client::upgrade::{
            LevelSurvey, NodeLevelSurvey, OLD_GATEWAY_WINDOW, UpgradeError, raise_cluster_to_newest_level,
            survey_levels,
        };

        pub use crate::deprecated::client::upgrade::*;
    }

    /// Node discovery on the LAN over mDNS (RFC 6762 and 6763).
    pub mod mdns {
        pub use cairn_storage_net::mdns::*;

        pub use crate::deprecated::client::mdns::*;
    }

    /// The cluster client.
    pub mod remote {
        pub use cairn_storage_net::remote::*;

        pub use crate::deprecated::client::remote::*;

        /// Compares the nodes at the `--join` addresses (seeds), which need not all belong to one cluster.
        pub mod seeds {
            pub use cairn_storage_net::remote::seeds::*;

            pub use crate::deprecated::client::remote::seeds::*;
        }
    }

    /// Reads a chunk block by block from several copies, none of which is intact.
    pub mod blocks {
        pub use cairn_storage_api::client::blocks::*;

        pub use crate::deprecated::client::blocks::*;
    }
}

/// A node's identities, secrets and peers, and the planning of cluster map changes.
pub mod cluster {
    pub use cairn_storage_api::cluster::{ClusterSecret, RootCredentials, StartError};
    pub use cairn_storage_net::cluster::{
        CertificateFiles, ClaimedDirectories, ClusterCredentials, DiskIdentity, FirstStartMode, FormationBallot,
        FoundingVoter, LockedDirectory, SiblingDisk, claim_directories, find_cluster_id,
    };

    pub use crate::deprecated::cluster::*;

    /// The data directories of a node: inspects and locks them, and assigns identities to new ones.
    pub mod directory {
        pub use cairn_storage_net::cluster::directory::{
            AbsentDirectory, ClaimedDirectories, FirstStartMode, LOCK_FILE, LockedDirectory, claim_directories,
            find_cluster_id, rejoin_directory,
        };

        pub use crate::deprecated::cluster::directory::*;
    }

    /// The identity file `cairn.json`: records a directory's cluster, node and disk, and the node's other disks.
    pub mod identity {
        pub use cairn_storage_net::cluster::identity::{
            DirectoryContents, DiskIdentity, FoundingVoter, HIDDEN_DATA_DIRECTORY, IDENTITY_FILE,
            IDENTITY_FORMAT_VERSION, SiblingDisk, inspect_directory, is_ignorable_entry, read,
        };

        pub use crate::deprecated::cluster::identity::*;
    }

    /// Tracks the other nodes: where each disk is, when each node last responded, and what it reported.
    pub mod peers {
        pub use cairn_storage_api::cluster::report::STALE_COPY_MESSAGE;
        pub use cairn_storage_net::cluster::peers::*;

        pub use crate::deprecated::cluster::peers::*;
    }

    /// The record of a `cairn recover` run, saved in a data directory until the cluster map reflects it.
    pub mod recovery {
        pub use cairn_storage_net::cluster::recovery::{RecoveryRecord, SoleVoter};

        pub use crate::deprecated::cluster::recovery::*;
    }

    /// Diagnostic details that a node reports for `cairn status`: paths, and the reasons why something is down.
    pub mod report {
        pub use cairn_storage_api::cluster::report::{
            ALL_REPORTS_PATH, AddressConflict, DiskReport, NODE_REPORT_PATH, NodeReport, UnreachablePeer,
        };

        pub use crate::deprecated::cluster::report::*;
    }

    /// Elects the node that forms the cluster among identically started nodes.
    pub mod ballot {
        pub use cairn_storage_net::cluster::ballot::*;

        pub use crate::deprecated::cluster::ballot::*;
    }

    /// Plans the next cluster map.
    pub mod controller {
        pub use cairn_storage_api::cluster::controller::*;

        pub use crate::deprecated::cluster::controller::*;
    }

    /// Turns the state of a cluster into a list of problems, each with its cause and the operator's next step.
    pub mod diagnosis {
        pub use cairn_storage_api::cluster::diagnosis::*;

        pub use crate::deprecated::cluster::diagnosis::*;
    }

    /// The cluster secret and the root credentials.
    pub mod secret {
        pub use cairn_storage_api::cluster::secret::*;

        pub use crate::deprecated::cluster::secret::*;
    }
}

/// The metadata state machine, with its commands, queries and records.
pub mod meta {
    pub use cairn_storage_api::meta::{
        CacheScope, Command, CommandBatch, CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection,
        RootCommand, TypedCommand, TypedQuery,
    };
    pub use cairn_storage_meta::*;

    pub use crate::deprecated::meta::*;

    /// Commands that change a group's state, and their outcomes.
    pub mod command {
        pub use cairn_storage_api::meta::command::*;

        pub use crate::deprecated::meta::command::*;
    }

    /// Bucket lifecycle rules and their evaluation.
    pub mod lifecycle {
        pub use cairn_storage_api::meta::lifecycle::*;

        pub use crate::deprecated::meta::lifecycle::*;
    }

    /// The state machine's records, as sent between nodes.
    pub mod record {
        pub use cairn_storage_api::meta::record::*;

        pub use crate::deprecated::meta::record::*;
    }

    /// The metadata in a backup.
    pub mod archive {
        pub use cairn_storage_meta::archive::*;

        pub use crate::deprecated::meta::archive::*;
    }

    /// The commands that return data, each with the type of its response.
    pub mod commands {
        pub use cairn_storage_api::meta::commands::*;

        pub use crate::deprecated::meta::commands::*;
    }

    /// Bucket notification rules.
    pub mod notification {
        pub use cairn_storage_api::meta::notification::*;

        pub use crate::deprecated::meta::notification::*;
    }

    /// Each query with the type of its response.
    pub mod queries {
        pub use cairn_storage_api::meta::queries::*;

        pub use crate::deprecated::meta::queries::*;
    }

    /// Read-only queries to a Raft group, and their results.
    pub mod query {
        pub use cairn_storage_api::meta::query::*;

        pub use crate::deprecated::meta::query::*;
    }

    /// Seeded synthetic load that resembles a gateway's, for tests and benchmarks of a store or a whole group.
    pub mod synthetic {
        pub use cairn_storage_meta::synthetic::*;

        pub use crate::deprecated::meta::synthetic::*;
    }
}

/// A running storage node, and the offline operations on its data directories.
pub mod node {
    pub use cairn_storage_node::*;

    pub use crate::deprecated::node::*;
}

/// Fair scheduling of small and large jobs.
pub mod queue {
    pub use cairn_storage_base::queue::{FairSemaphore, SizeClass};

    pub use crate::deprecated::queue::*;
}

/// Raft consensus for the metadata groups.
pub mod raft {
    pub use cairn_storage_api::meta::StoreError;
    pub use cairn_storage_base::database_error::DatabaseErrorKind;

    pub use cairn_storage_raft::{
        AppliedResults, DiskDb, DiskDbOpenError, DiskDbOptions, FormatError, LocalReplicas, MembershipChangeError,
        OfflineReplicaView, PreparedMetadataRepair, RaftSettings, RaftTransport, RaftTransportError, ReclaimProgress,
        ReclaimUrgency, RepairPatch, ReplicaOrigin, ReplicaRecord, ReplicaStartError, ReplicaStatus, SnapshotFrames,
        SoleVoterError, SpaceLevel, StateMachineFactory, StateMachineStore, StoppedLocalReplica, UnreadableRange,
        WriterStatistics, is_marked_damaged, make_only_voter, read_replica_view, rebuild_damaged_families,
    };

    pub use crate::deprecated::raft::*;
}

/// Repair, scrub and garbage collection.
pub mod repair {
    pub use cairn_storage_repair::{
        DiskScrubber, MaintenanceNode, RepairLimiter, RepairOptions, ScanProgress, refresh_pressure_and_get_grace,
        run_disk_scans, scrub_disk_until_cancelled, start_maintenance,
    };

    pub use crate::deprecated::repair::*;
}

/// Identifiers and the cluster map.
pub mod types {
    pub use cairn_storage_base::types::*;

    pub use crate::deprecated::types::*;
}

/// The internal protocol between processes.
pub mod wire {
    pub use cairn_storage_api::status::*;
    pub use cairn_storage_net::wire::{
        DiskLocation, FullHeartbeat, LeaderClaim, MultiBufferBody, RoutingView, RpcAuthError, RpcContext, RpcProtocol,
        RpcSigner, RpcVerifier, StaleContextError, decode, decode_with_version, encode,
    };

    pub use crate::deprecated::wire::*;

    /// Authentication of internal requests with the cluster secret: HMAC-SHA256 over method, path and query, time, nonce,
    /// context, the receiver's challenge and the hash of the body.
    pub mod auth {
        pub use cairn_storage_net::wire::auth::*;

        pub use crate::deprecated::wire::auth::*;
    }

    /// The messages about cluster levels.
    pub mod level {
        pub use cairn_storage_api::status::LevelReport;
    }

    /// The internal messages and errors, and their encoding.
    pub mod message {
        pub use cairn_storage_api::status::{
            ChunkCopyStat, ClusterOverview, DiskHeartbeatState, ListedChunk, MAX_REASON_LEN, NodeHeartbeatState,
            RefusedNode, ScanRequestState, ScanStatus, ScrubStatus, StoppedReplicaReport,
        };
        pub use cairn_storage_net::wire::message::*;

        pub use crate::deprecated::wire::message::*;
    }

    /// Mutual TLS 1.3 between the nodes and the gateways of a cluster, and the cluster's own certificate authority.
    pub mod tls {
        pub use cairn_storage_api::tls::{MAX_TLS_RECORD_LEN, crypto_provider};
        pub use cairn_storage_net::wire::tls::*;

        pub use crate::deprecated::wire::tls::*;
    }

    /// The signed context of every internal request.
    pub mod context {
        pub use cairn_storage_net::wire::context::*;

        pub use crate::deprecated::wire::context::*;
    }

    /// The paths of the internal HTTP API, routed by `server`.
    pub mod path {
        pub use cairn_storage_net::wire::path::*;

        pub use crate::deprecated::wire::path::*;
    }

    /// An HTTP body of known length that consists of several buffers, so that chunks are sent without being copied
    /// into one.
    pub mod pieces {
        pub use cairn_storage_net::wire::pieces::*;

        pub use crate::deprecated::wire::pieces::*;
    }

    /// The HTTP versions used between processes, and the connection limits that both ends rely on.
    pub mod protocol {
        pub use cairn_storage_net::wire::protocol::*;

        pub use crate::deprecated::wire::protocol::*;
    }

    /// Code shared by the HTTP/3 (RFC 9114) client and server.
    pub mod quic {
        pub use cairn_storage_net::wire::quic::*;

        pub use crate::deprecated::wire::quic::*;
    }
}

/// A pool of reusable buffers for large chunks.
pub mod buffer {
    pub use cairn_storage_base::buffer::*;

    pub use crate::deprecated::buffer::*;
}

/// Prepares the opening of a RocksDB database, so that everything it recovers is durable.
pub mod database_opening {
    pub use cairn_storage_base::database_opening::*;
}

/// Divides the process's file descriptors between storage and connections, and recognizes their exhaustion.
pub mod descriptors {
    pub use cairn_storage_base::descriptors::*;

    pub use crate::deprecated::descriptors::*;
}

/// Crash-safe file operations.
pub mod durable {
    pub use cairn_storage_base::durable::*;

    pub use crate::deprecated::durable::*;
}

/// The memory budget of the process.
pub mod memory {
    pub use cairn_storage_base::memory::*;

    pub use crate::deprecated::memory::*;
}

/// Chunk placement.
pub mod placement {
    pub use cairn_storage_base::placement::*;

    pub use crate::deprecated::placement::*;
}

/// Passes an operator's request to reload, SIGHUP, to the tasks that poll files.
pub mod reload {
    pub use cairn_storage_base::reload::*;

    pub use crate::deprecated::reload::*;
}

/// Metrics whose subject can go away, such as a replica, the leadership of a group or a disk.
pub mod scrape {
    pub use cairn_storage_base::scrape::*;

    pub use crate::deprecated::scrape::*;
}

/// Encryption of secrets that are stored on disks or given to clients, under the cluster's master keys.
pub mod seal {
    pub use cairn_storage_api::seal::*;

    pub use crate::deprecated::seal::*;

    /// Encrypts one message to a receiver's ephemeral key, so that a proxy or a capture of plain HTTP does not
    /// reveal it.
    pub mod transport {
        pub use cairn_storage_api::seal::transport::*;

        pub use crate::deprecated::seal::transport::*;
    }
}

/// The internal HTTP server of a node.
pub mod server {
    pub use cairn_storage_net::server::*;

    pub use crate::deprecated::server::*;
}

/// The supervisor of a process's long-lived tasks and threads.
pub mod supervisor {
    pub use cairn_storage_base::supervisor::*;

    pub use crate::deprecated::supervisor::*;

    /// Makes supervised tasks panic or stall, for tests.
    pub mod faults {
        pub use cairn_storage_base::supervisor::faults::*;

        pub use crate::deprecated::supervisor::faults::*;
    }
}

/// The one reader for text files.
pub mod text_file {
    pub use cairn_storage_base::text_file::*;

    pub use crate::deprecated::text_file::*;
}

/// Timer coalescing.
pub mod timer {
    pub use cairn_storage_base::timer::*;

    pub use crate::deprecated::timer::*;
}
