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

pub use cairn_storage_api::seal;
pub use cairn_storage_base::runtime::max_blocking_threads;
pub use cairn_storage_base::{
    buffer, descriptors, durable, memory, placement, reload, scrape, supervisor, text_file, timer,
};
pub use cairn_storage_net::server;

/// The chunk store of one disk.
pub mod chunk {
    pub use cairn_storage_base::layout::{BLOCK, header_len};
    pub use cairn_storage_chunk::*;
}

/// The cluster client: metadata groups and disks, local or remote.
pub mod client {
    pub use cairn_storage_api::client::{
        Client, DiskError, DiskService, Disks, MetaService, RepairService, ServiceError, blocks, place_in_page,
    };
    pub use cairn_storage_net::{mdns, remote};

    /// `cairn upgrade`: surveys the levels of all nodes, and raises the cluster to the newest level.
    pub mod upgrade {
        pub use cairn_storage_api::client::upgrade::{
            NodeSurvey, OLD_GATEWAY_WINDOW, Survey, UpgradeError, finish, survey,
        };
    }
}

/// A node's identities, secrets and peers, and the planning of cluster map changes.
pub mod cluster {
    pub use cairn_storage_api::cluster::{RootCredentials, Secret, StartError, controller, diagnosis, secret};
    pub use cairn_storage_net::cluster::{
        Ballot, CertificateFiles, Claim, Credentials, Directory, Founder, Founding, Identity, Sibling, ballot, claim,
        survey,
    };

    /// The data directories of a node: inspects and locks them, and assigns identities to new ones.
    pub mod directory {
        pub use cairn_storage_net::cluster::directory::{
            Absent, Claim, Directory, Founding, LOCK_FILE, claim, rejoin, survey,
        };
    }

    /// The identity file `cairn.json`: records a directory's cluster, node and disk, and the node's other disks.
    pub mod identity {
        pub use cairn_storage_net::cluster::identity::{
            FILE, FORMAT, Found, Founder, Identity, Sibling, inspect, is_harmless, read,
        };
    }

    /// Tracks the other nodes: where each disk is, when each node last responded, and what it reported.
    pub mod peers {
        pub use cairn_storage_api::cluster::report::OLD_COPY;
        pub use cairn_storage_net::cluster::peers::*;

        pub use crate::deprecated::cluster::peers::*;
    }

    /// The record of a `cairn recover` run, saved in a data directory until the cluster map reflects it.
    pub mod recovery {
        pub use cairn_storage_net::cluster::recovery::{Recovery, SoleVoter};

        pub use crate::deprecated::cluster::recovery::*;
    }

    /// Diagnostic details that a node reports for `cairn status`: paths, and the reasons why something is down.
    pub mod report {
        pub use cairn_storage_api::cluster::report::{
            ALL_PATH, AddressConflict, DiskReport, NodeReport, PATH, Unreachable,
        };
    }
}

/// The metadata state machine, with its commands, queries and records.
pub mod meta {
    pub use cairn_storage_api::meta::{
        Answer, Batch, Command, Envelope, Outcome, Query, Rejection, RootCommand, Scope, TypedCommand, TypedQuery,
        commands, notification, queries, query,
    };
    pub use cairn_storage_meta::*;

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
}

/// A running storage node, and the offline operations on its data directories.
pub mod node {
    pub use cairn_storage_node::*;

    pub use crate::deprecated::node::*;
}

/// Fair scheduling of small and large jobs.
pub mod queue {
    pub use cairn_storage_base::queue::{Permits, Size};
}

/// Raft consensus for the metadata groups.
pub mod raft {
    pub use cairn_storage_api::meta::StoreError;
    pub use cairn_storage_base::database_error::DatabaseErrorKind;

    pub use cairn_storage_raft::{
        AloneError, Applied, ChangeError, DiskDb, DiskDbOptions, Ended, FormatError, Hole, OpenError, Origin, Patch,
        PreparedRepair, Reclaimed, RemoteTransport, ReplicaRecord, ReplicaStatus, ReplicaView, Replicas, Settings,
        SnapshotFrames, SpaceLevel, StartError, StateMachineStore, Stores, TransportError, Urgency, WriterStatistics,
        is_marked_damaged, knowledge, make_only_voter, rebuild,
    };

    pub use crate::deprecated::raft::*;
}

/// Repair, scrub and garbage collection.
pub mod repair {
    pub use cairn_storage_repair::{
        Pace, RepairOptions, Scrub, WalkProgress, World, fetch_grace, scrub_disk, start, walk_disk,
    };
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
        AuthError, Context, Hello, Lead, Pieces, Place, Protocol, Signer, Stale, Verifier, View, context, decode,
        decode_version, encode, path, pieces, protocol, quic,
    };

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
            DiskNews, EndedNews, Listed, MAX_WHY_LEN, NodeNews, Overview, RefusedNode, Requested, ScrubStatus, Stat,
            WalkStatus,
        };
        pub use cairn_storage_net::wire::message::*;
    }

    /// Mutual TLS 1.3 between the nodes and the gateways of a cluster, and the cluster's own certificate authority.
    pub mod tls {
        pub use cairn_storage_api::tls::{RECORD_LEN, provider};
        pub use cairn_storage_net::wire::tls::*;
    }
}
