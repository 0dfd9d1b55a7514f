//! The comparison of a replicated bucket with its destination, and the approval of a destination.

keywords! {
    /// How a destination differs from its source.
    Divergence {
        /// The destination lacks a version or a delete marker.
        Missing = "missing",
        /// The copy has older content, tags or legal hold, or a weaker retention.
        Changed = "changed",
        /// Only the destination has the key.
        Extra = "extra",
        /// The destination has a later change of the key.
        Newer = "newer",
    }
}

keywords! {
    /// The remedy for a difference.
    #[cfg_attr(test, schemars(rename = "Remedy"))]
    DivergenceRemedy {
        /// The version is queued already.
        Wait = "wait",
        /// A resync sends the version.
        Resend = "resend",
        /// Only a forced resync does, because the destination may have the only copy of a write.
        Overwrite = "overwrite",
        /// Replication cannot send the version.
        Manual = "manual",
    }
}

bodies! {
    /// The destination that root approves for a bucket.
    pub struct DestinationApproval {
        pub target: String,
        /// The bucket at the target.
        pub destination: String,
    }

    /// Selects one page of a comparison.
    pub struct ComparisonStep {
        pub target: String,
        /// The bucket at the target.
        pub destination: String,
        /// The `next` of the previous page.
        pub cursor: Option<String>,
    }

    #[derive(Default)]
    pub struct ComparisonPage {
        /// The source's versions and delete markers that were compared.
        pub compared: u64,
        pub differences: Vec<ReplicaDifference>,
        /// The versions that changed while they were being compared.
        pub in_flight: u64,
        /// The versions that a resync queued.
        pub queued: u64,
        /// Whether the destination is known to keep the versions that are overwritten or deleted.
        pub versioned: bool,
        /// The attributes that were not compared, with the reasons.
        pub notes: Vec<String>,
        /// `None` on the last page.
        pub next: Option<String>,
    }

    pub struct ReplicaDifference {
        pub kind: Divergence,
        pub key: String,
        /// The version's id at the source.
        pub version: Option<String>,
        pub detail: String,
        pub remedy: DivergenceRemedy,
    }
}
