//! A node's identities, secrets and peers, and the planning of cluster map changes.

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

    #[deprecated(note = "renamed to `SavedState`")]
    pub type Kept = SavedState;
}

/// The record of a `cairn recover` run, saved in a data directory until the cluster map reflects it.
pub mod recovery {
    pub use cairn_storage_net::cluster::recovery::{Recovery, SoleVoter};

    #[deprecated(note = "renamed to `SoleVoter`")]
    pub type Alone = SoleVoter;
}

/// Diagnostic details that a node reports for `cairn status`: paths, and the reasons why something is down.
pub mod report {
    pub use cairn_storage_api::cluster::report::{
        ALL_PATH, AddressConflict, DiskReport, NodeReport, PATH, Unreachable,
    };
}
