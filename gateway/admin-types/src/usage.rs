//! The part of the health report that shows which kinds of data hold the disks' space.

bodies! {
    /// Later releases may add values.
    #[derive(Copy, Eq)]
    #[serde(rename_all = "kebab-case")]
    pub enum SpaceKind {
        Objects,
        OldVersions,
        History,
        DeletedBuckets,
        Uploads,
        /// Deleted objects in the first part of the grace time.
        Garbage,
        /// Copies and shards that nothing references, as of each disk's last scan.
        MarkedChunks,
        /// The chunks that no other kind accounts for. Listed only if they are a large part of all chunks.
        UnreferencedChunks,
        /// Everything on the disks' file systems except chunks and metadata.
        OtherFiles,
        /// The files of the MinIO whose volumes this server has taken over. They count as other files too.
        MinioFiles,
        #[serde(other)]
        Unknown,
    }

    /// How the true size relates to the reported one.
    #[derive(Copy, Eq)]
    #[serde(rename_all = "kebab-case")]
    pub enum SizeBound {
        Exact,
        AtLeast,
        AtMost,
        #[serde(other)]
        Unknown,
    }

    #[derive(Eq)]
    pub struct SpaceHolder {
        pub kind: SpaceKind,
        /// Marked chunks and other files are measured on the disks. The other kinds are measured before redundancy and
        /// compression, and data that they share counts for each.
        pub bytes: u64,
        pub bound: SizeBound,
        /// How to free the space. Commands are in backticks.
        pub action: String,
    }
}

impl SpaceKind {
    /// The kind's name within a sentence.
    pub fn label(self) -> &'static str {
        match self {
            Self::Objects => "objects",
            Self::OldVersions => "old versions",
            Self::History => "history",
            Self::DeletedBuckets => "deleted buckets",
            Self::Uploads => "unfinished uploads",
            Self::Garbage => "garbage",
            Self::MarkedChunks => "chunks marked for deletion",
            Self::UnreferencedChunks => "recent garbage or uploads in progress",
            Self::OtherFiles => "other files",
            Self::MinioFiles => "MinIO's files",
            Self::Unknown => "other data",
        }
    }
}

impl SpaceHolder {
    /// Whether this kind is known to hold nothing.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0 && matches!(self.bound, SizeBound::Exact | SizeBound::AtMost)
    }
}
