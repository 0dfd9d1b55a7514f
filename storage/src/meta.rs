//! The metadata state machine, with its commands, queries and records.

pub use cairn_storage_api::meta::{
    Answer, Batch, Command, Envelope, Outcome, Query, Rejection, RootCommand, Scope, TypedCommand, TypedQuery,
    commands, notification, queries, query,
};
pub use cairn_storage_meta::*;

/// Commands that change a group's state, and their outcomes.
pub mod command {
    pub use cairn_storage_api::meta::command::*;

    #[deprecated(note = "renamed to `AuthorizedEntity`")]
    pub type JudgedEntity = AuthorizedEntity;

    #[deprecated(note = "renamed to `MAX_AUTHORIZING_BUCKETS`")]
    pub const MAX_JUDGED: usize = MAX_AUTHORIZING_BUCKETS;

    #[deprecated(note = "renamed to `ResealedSecret`")]
    pub type SealedAnew = ResealedSecret;
}

/// Bucket lifecycle rules and their evaluation.
pub mod lifecycle {
    pub use cairn_storage_api::meta::lifecycle::*;

    #[deprecated(note = "renamed to `DueExpiration`")]
    pub type Ending = DueExpiration;
}

/// The state machine's records, as sent between nodes.
pub mod record {
    pub use cairn_storage_api::meta::record::*;

    #[deprecated(note = "renamed to `Origin`")]
    pub use self::Origin as Way;

    #[deprecated(note = "renamed to `VersionSelector`")]
    pub use self::VersionSelector as Which;
}
