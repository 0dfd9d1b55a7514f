//! The cluster's health report. The server computes all conclusions, and everything else only renders them. `None` means
//! unknown. Older releases lack many fields, so only those are required that a command cannot do without.

keywords! {
    /// The state of a cluster, for scripts. It has only these three values.
    #[derive(Default, PartialOrd, Ord)]
    Health {
        /// Everything is up, and every chunk is known to be complete and in place.
        Healthy = "healthy",
        /// Something is down, full, damaged, moving or unchecked.
        Degraded = "degraded",
        /// Some requests fail until a node or disk returns.
        #[default]
        Unavailable = "unavailable",
    }
}

keywords! {
    /// A disk is `out` once it has been down for so long that other disks take over.
    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "DiskState"))]
    ReportedDiskState { #[default] Active = "active", Draining = "draining", Out = "out", Removed = "removed" }
}

impl Health {
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Unavailable];
}

bodies! {
    /// The most serious thing to say about a cluster, as a headline. Later releases may add values.
    #[derive(Copy, Default, Eq)]
    #[serde(rename_all = "kebab-case")]
    #[cfg_attr(test, schemars(rename = "Condition"))]
    pub enum ClusterCondition {
        MetadataUnavailable,
        DataUnavailable,
        DataLost,
        /// Some chunks have yet to be restored from a backup.
        Restoring,
        /// Too few disks have space, or too many nodes are out.
        WritesFail,
        NoTolerance,
        ToleranceUnknown,
        NearlyFull,
        /// Requests succeed, and there is a problem or a warning.
        NeedsAttention,
        Good,
        #[default]
        #[serde(other)]
        Unknown,
    }

    #[derive(Default, Eq)]
    #[cfg_attr(test, schemars(rename = "Status"))]
    pub struct HealthReport {
        pub health: Health,
        #[serde(default)] pub condition: ClusterCondition,
        /// The most serious first.
        #[serde(default)] pub problems: Vec<ReportedProblem>,
        /// Risks in the cluster's layout, each a sentence without its period.
        #[serde(default)] pub warnings: Vec<String>,
        #[serde(default)] pub tolerance: ReportedTolerance,

        #[serde(default)] pub cluster: String,
        #[serde(default)] pub epoch: u64,
        /// How many times the root group was recovered.
        #[serde(default)] pub generation: u64,
        #[serde(default)] pub level: u32,
        #[serde(default)] pub newest_level: u32,
        /// The copies of each chunk that is not erasure coded.
        #[serde(default)] pub copies: u64,
        #[serde(default)] pub failures: u8,
        #[serde(default)] pub placement: String,
        #[serde(default)] pub redundancy: String,
        /// Differs from `redundancy` while a scheme waits for disks.
        #[serde(default)] pub redundancy_in_effect: String,

        pub nodes: Vec<ReportedNode>,
        /// Omits removed disks.
        pub disks: Vec<ReportedDisk>,
        pub groups: Vec<ReportedGroup>,
        #[serde(default)] pub refused: Vec<RefusedNode>,
        #[serde(default)] pub space: SpaceTotals,
        /// Each kind of data that can hold space. The sizes are cached briefly.
        #[serde(default)] pub space_holders: Vec<crate::usage::SpaceHolder>,

        /// Lower bounds of the needed chunks that no disk can restore, that only disks which are down may restore, and that
        /// have a corrupt piece but can be repaired.
        #[serde(default)] pub lost_chunks: u64,
        #[serde(default)] pub unreadable_chunks: u64,
        #[serde(default)] pub corrupt_chunks: u64,

        /// Includes lost chunks, and those whose last piece is still in flight.
        #[serde(default)] pub queued_repairs: u64,
        /// The pieces that disks have yet to fetch, hand over or convert.
        #[serde(default)] pub misplaced: u64,
        /// Whether a disk has not finished checking its pieces since the last change.
        #[serde(default)] pub checking: bool,
        #[serde(default)] pub settled_per_minute: u64,
        /// `None` if there is no work, nothing has moved in the last minute, or some of the work is blocked.
        pub seconds_left: Option<u64>,
        pub conversion: Option<ConversionProgress>,
        /// The hash ranges of the placement tables, those that a disk is fetching, and those that a disk is handing over.
        #[serde(default)] pub rows: u64,
        #[serde(default)] pub rows_filling: u64,
        #[serde(default)] pub rows_leaving: u64,

        #[serde(default)] pub events: Vec<EventQueue>,
        #[serde(default)] pub replication: Vec<ReplicationQueue>,
        pub backup: Option<ReportedBackup>,
        pub deleted_buckets: Option<crate::deleted_buckets::DeletedBucketTotals>,
    }

    /// Something that makes requests fail, puts data at risk, or is in progress.
    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Problem"))]
    pub struct ReportedProblem {
        /// A stable name for scripts, listed in `docs/reference/status.md`.
        pub kind: String,
        pub cause: String,
        /// What the operator should do. Commands are in backticks.
        pub action: String,
    }

    /// How many disks, nodes or racks may fail now, whichever they are, with all data still readable.
    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Tolerance"))]
    pub struct ReportedTolerance {
        pub disks: u64,
        pub nodes: u64,
        pub racks: u64,
        /// If set, the counts are zero and `text` gives the reason.
        pub unknown: bool,
        pub text: String,
        /// Why the cluster survives less than its `failures` setting asks for.
        pub shortfall: Option<String>,
    }

    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Node"))]
    pub struct ReportedNode {
        pub id: u64,
        pub address: String,
        pub rack: String,
        pub up: bool,
        pub version: Option<String>,
    }

    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Disk"))]
    pub struct ReportedDisk {
        pub id: String,
        pub node: u64,
        pub state: ReportedDiskState,
        pub up: bool,
        pub path: Option<String>,
        /// Why the disk is down.
        pub reason: Option<String>,
        pub weight: u32,
        /// Of the whole file system.
        pub capacity: Option<u64>,
        pub used: Option<u64>,
        /// Whether the rest of the disk's space is left to client writes.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub nearly_full: Option<bool>,
        pub chunks: Option<u64>,
        pub misplaced: Option<u64>,
        pub checked: Option<bool>,
        /// Includes garbage.
        pub corrupt_copies: Option<u64>,
        /// The damaged column families.
        pub damaged_metadata: Option<Vec<String>>,
        pub lost_segments: Option<Vec<String>>,
    }

    /// A Raft group. Its counts are `None` if it does not respond.
    #[derive(Default, Eq)]
    #[cfg_attr(test, schemars(rename = "Group"))]
    pub struct ReportedGroup {
        pub group: u32,
        pub leader: Option<ReportedReplica>,
        #[serde(default)] pub voters: Vec<ReportedReplica>,
        #[serde(default)] pub ended: Vec<StoppedReplica>,
        /// Whether voters are being added or removed.
        #[serde(default)] pub changing: bool,
        pub queued_repairs: Option<u64>,
        pub buckets: Option<u64>,
        pub objects: Option<u64>,
        pub object_bytes: Option<u64>,
        /// An estimate of the space that each voter takes. This and the next three are null for the root group, and
        /// below cluster level 7.
        pub metadata_bytes: Option<u64>,
        /// The part of `metadata_bytes` that the bodies of small objects take.
        pub inline_bytes: Option<u64>,
        /// Averaged over about half a minute.
        pub writes_per_second: Option<u64>,
        pub reads_per_second: Option<u64>,
        /// Whether new objects over 1 KiB are stored as chunks.
        #[serde(default)] pub at_inline_limit: bool,
        /// The disks that the operator has chosen for the voters.
        #[serde(default)] pub pinned_disks: Vec<String>,
    }

    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Replica"))]
    pub struct ReportedReplica {
        pub replica: u64,
        pub disk: String,
    }

    /// A replica that does not run although its disk is up.
    #[derive(Default, Eq)]
    #[serde(default)]
    pub struct StoppedReplica {
        pub replica: u64,
        pub disk: String,
        /// Whether it failed on data that its whole group shares.
        pub broken: bool,
        pub why: String,
    }

    /// A node whose heartbeats or disks are rejected.
    #[derive(Default, Eq)]
    #[serde(default)]
    pub struct RefusedNode {
        pub node: u64,
        pub address: String,
        pub why: String,
    }

    #[derive(Copy, Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Space"))]
    pub struct SpaceTotals {
        /// The size of all versions.
        pub logical_bytes: Option<u64>,
        /// The size of the copies and shards on all disks.
        pub physical_bytes: Option<u64>,
        /// What the versions would take without deduplication and compression.
        pub unreduced_bytes: Option<u64>,
    }

    #[derive(Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Conversion"))]
    pub struct ConversionProgress {
        pub to: String,
        /// The earlier schemes. Empty if only copies are converted.
        pub retiring: Vec<String>,
        /// A lower bound.
        pub pieces_left: u64,
    }

    #[derive(Default, Eq)]
    #[serde(default)]
    pub struct EventQueue {
        pub target: String,
        pub waiting: u64,
        /// The events that were ever dropped, because the queue was full or the target refused them.
        pub lost: u64,
    }

    /// The backlog of one replicated bucket for one destination.
    #[derive(Default, Eq)]
    #[serde(default)]
    pub struct ReplicationQueue {
        pub bucket: String,
        pub target: String,
        pub destination: String,
        pub entries: u64,
        pub bytes: u64,
        /// The entries whose last attempt failed, plus `refused`.
        pub failed: u64,
        /// The age of the oldest entry.
        pub lag_ms: u64,
        pub scanning: bool,
        /// As far as the responding gateway knows.
        pub last_error: Option<String>,
        /// The versions that the target refused for good. They are no longer queued.
        pub refused: u64,
        /// The changes that a rule selects, but that were not queued. `None` below cluster level 5.
        pub skipped: Option<u64>,
        /// Whether all rules for the destination are disabled.
        pub disabled: bool,
        pub paused: bool,
        /// Whether nothing is sent because the destination lacks approval.
        pub held: bool,
        /// When the sides were last compared, in milliseconds since the Unix epoch.
        pub verified_ms: Option<u64>,
        /// How many differences that comparison found.
        pub differences: u64,
        /// Whether nothing is queued or being scanned, and `reasons` is empty.
        pub up_to_date: bool,
        /// Whether the sides may still differ once the queue is empty.
        pub needs_resync: bool,
        /// Why the destination may be behind, apart from its queue. For people to read.
        pub reasons: Vec<String>,
        /// The remedy for `reasons`.
        pub action: Option<String>,
    }

    #[derive(Copy, Default, Eq)]
    #[serde(default)]
    #[cfg_attr(test, schemars(rename = "Backup"))]
    pub struct ReportedBackup {
        pub running: bool,
        /// In milliseconds since the Unix epoch; `None` if no online backup has ever completed.
        pub last_completed_ms: Option<u64>,
        /// The number of chunks that the newest backup lacks, if it is partial.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lost_chunks: Option<u64>,
    }
}

impl ReplicationQueue {
    /// Computes `up_to_date`, which older releases do not report.
    pub fn is_up_to_date(&self) -> bool {
        self.entries == 0 && !self.scanning && self.reasons.is_empty()
    }
}

impl HealthReport {
    pub fn node(&self, id: u64) -> Option<&ReportedNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn disk(&self, id: &str) -> Option<&ReportedDisk> {
        self.disks.iter().find(|disk| disk.id == id)
    }

    /// The erasure coding scheme of long chunks, if there is one.
    pub fn scheme(&self) -> Option<&str> {
        Some(self.redundancy_in_effect.as_str()).filter(|form| !["", "copies"].contains(form))
    }

    /// The queued chunks that repair can complete. In a healthy cluster all queued chunks are only in flight.
    pub fn repairs_left(&self) -> u64 {
        if self.health == Health::Healthy { 0 } else { self.queued_repairs.saturating_sub(self.lost_chunks) }
    }
}
