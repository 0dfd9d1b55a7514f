//! The released names of renamed items. Each module here is re-exported by the facade's module of the same path.
//!
//! The compiler warns of a deprecated type alias or constant, but not of a deprecated `pub use`.

pub mod cluster {
    pub mod peers {
        #[deprecated(note = "renamed to `SavedState`")]
        pub type Kept = crate::cluster::peers::SavedState;
    }

    pub mod recovery {
        #[deprecated(note = "renamed to `SoleVoter`")]
        pub type Alone = crate::cluster::recovery::SoleVoter;
    }
}

pub mod meta {
    pub mod command {
        #[deprecated(note = "renamed to `AuthorizedEntity`")]
        pub type JudgedEntity = crate::meta::command::AuthorizedEntity;

        #[deprecated(note = "renamed to `MAX_AUTHORIZING_BUCKETS`")]
        pub const MAX_JUDGED: usize = crate::meta::command::MAX_AUTHORIZING_BUCKETS;

        #[deprecated(note = "renamed to `ResealedSecret`")]
        pub type SealedAnew = crate::meta::command::ResealedSecret;
    }

    pub mod lifecycle {
        #[deprecated(note = "renamed to `DueExpiration`")]
        pub type Ending = crate::meta::lifecycle::DueExpiration;
    }

    pub mod record {
        #[deprecated(note = "renamed to `Origin`")]
        pub use crate::meta::record::Origin as Way;

        #[deprecated(note = "renamed to `VersionSelector`")]
        pub use crate::meta::record::VersionSelector as Which;
    }
}

pub mod node {
    #[deprecated(note = "renamed to `SoleVoter`")]
    pub type Alone = crate::node::SoleVoter;
}

pub mod raft {
    #[allow(deprecated, reason = "a released name")]
    pub use cairn_storage_raft::is_corruption;

    #[deprecated(note = "renamed to `ReplicaView`")]
    pub type Knowledge = crate::raft::ReplicaView;

    #[deprecated(note = "renamed to `SpaceLevel`")]
    pub use crate::raft::SpaceLevel as Room;
}

pub mod types {
    #[deprecated(note = "renamed to `Incarnation`")]
    pub type Life = crate::types::Incarnation;
}

pub mod wire {
    pub mod auth {
        #[deprecated(note = "renamed to `SignedClaims`")]
        pub type Said = crate::wire::auth::SignedClaims;
    }
}
