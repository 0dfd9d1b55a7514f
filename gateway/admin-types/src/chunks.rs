//! The placement of an object's chunks, and the results of fsck, garbage collection and the scrub.

keywords! {
    /// The state of a copy or shard on one disk. A disk keeps a bad piece until it is replaced.
    PieceState {
        /// It exists and, if it was verified, is intact.
        Whole = "whole",
        Missing = "missing",
        /// It fails its checksum. The disk still serves its good blocks.
        Corrupt = "corrupt",
        /// Reading it gave an I/O error.
        Unreadable = "unreadable",
        /// The disk does not respond.
        Unreachable = "unreachable",
    }
}

keywords! {
    FindingKind {
        Lost = "lost",
        Unreachable = "unreachable",
        Unreadable = "unreadable",
        Corrupt = "corrupt",
        Missing = "missing",
        UnknownGroup = "of an unknown group",
        DamagedMetadata = "damaged metadata",
        UncheckedMetadata = "unchecked metadata",
        /// Added by `cairn fsck`.
        DiskDown = "a disk that is down",
        /// Added by `cairn fsck`.
        Unchecked = "unchecked",
    }
}

keywords! {
    /// The state of the last requested scan or sweep.
    #[cfg_attr(test, schemars(rename = "Run"))]
    RunState { Never = "never", Waiting = "waiting", Running = "running", Done = "done", Failed = "failed" }
}

bodies! {
    /// The current version of an object, and a page of its chunks.
    #[cfg_attr(test, schemars(rename = "Placement"))]
    pub struct ObjectPlacement {
        pub bucket: String,
        pub key: String,
        pub group: u32,
        pub etag: String,
        pub size: u64,
        pub modified: String,
        /// Whether the bytes are stored with the metadata.
        pub inline: bool,
        pub chunks: Vec<ChunkPlacement>,
        /// The offset of the next page.
        pub next: Option<u64>,
        pub nodes: Vec<NodeLoss>,
    }

    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Chunk"))]
    pub struct ChunkPlacement {
        pub offset: u64,
        pub length: u64,
        /// After compression or encryption, and before redundancy.
        pub stored_length: Option<u64>,
        #[serde(default)]
        pub compressed: bool,
        pub hash: String,
        /// `copies`, or a scheme such as `4+2`.
        pub form: Option<String>,
        /// How many more pieces may be lost; null if the chunk is unreadable.
        pub spare: Option<u64>,
        /// Includes shards.
        pub copies: Vec<PiecePlacement>,
    }

    #[cfg_attr(test, schemars(rename = "Piece"))]
    pub struct PiecePlacement {
        pub disk: String,
        pub node: Option<u64>,
        /// Whether the cluster map assigns the piece to this disk.
        pub home: bool,
        pub state: PieceState,
        pub form: Option<String>,
        /// The index of a shard.
        pub shard: Option<u64>,
    }

    /// The effect of losing a node on the chunks of the page.
    pub struct NodeLoss {
        pub node: u64,
        pub lost: u64,
        /// The chunks that would be left without redundancy.
        pub last_copy: u64,
        /// Those of the object's Raft group and the root group that would lose their majority.
        pub groups: Vec<u32>,
    }

    /// A page of a check. Each kind of check has only the counts that it measures.
    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Check"))]
    pub struct FsckPage {
        pub findings: Vec<FsckFinding>,
        /// The `after` of the next page.
        pub next: Option<String>,
        /// The progress, from 0 to 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub position: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub checked: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unreachable_copies: Option<u64>,
        /// The chunks that an unfinished restore has yet to store, if there are any. They are no findings.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub awaited_chunks: Option<u64>,
        /// Garbage is no finding: it is collected within the grace time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub garbage_chunks: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub garbage_bytes: Option<u64>,
        /// The pieces that have yet to be moved or converted.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub misplaced: Option<u64>,
        /// The small objects whose bodies are in damaged metadata.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub damaged: Option<Vec<String>>,
    }

    #[cfg_attr(test, schemars(rename = "Finding"))]
    pub struct FsckFinding {
        pub problem: FindingKind,
        /// The chunk's id or, for metadata, what is wrong.
        pub chunk: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub form: Option<String>,
        pub disks: Vec<String>,
    }

    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Affected"))]
    pub struct AffectedObjects {
        pub checked: u64,
        /// Each is `s3://BUCKET/KEY`, possibly with `?versionId=ID`, `?uploadId=ID&partNumber=N` or `?history`.
        pub objects: Vec<String>,
        pub next: Option<SearchCursor>,
        /// Whether the chunks have more references than one request examines, so that the client should send fewer.
        pub more: bool,
    }

    /// The query parameters of the next page.
    pub struct SearchCursor {
        pub bucket: String,
        pub after: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub version: Option<String>,
    }

    /// A page of versions that have a multipart ETag. Each is named as `s3://BUCKET/KEY?versionId=ID`.
    #[derive(Default)]
    pub struct ETagPage {
        pub matching: u64,
        /// The versions whose content contradicts their ETag.
        pub contradicting: Vec<String>,
        /// The versions that could not be read or decrypted.
        pub unreadable: Vec<String>,
        /// The versions with SSE-KMS or SSE-C, which are not checked.
        pub sealed: u64,
        pub next: Option<ETagCursor>,
    }

    /// Where the check of ETags continues.
    #[derive(Default)]
    pub struct ETagCursor {
        #[serde(default)]
        pub bucket: String,
        /// The key of the last version that was checked; null once the bucket is finished.
        pub after: Option<String>,
        pub version: Option<String>,
        /// Identifies the content of the next version, if a page ended within it.
        pub body: Option<String>,
        /// The MD5s of that version's first parts, in hexadecimal.
        pub md5s: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Garbage"))]
    pub struct GarbageReport {
        /// Whether a nearly full disk has shortened the grace time.
        pub pressure: bool,
        /// The time within which deleted data is freed: the sum of the next two, and the time between scans.
        pub grace_ms: u64,
        pub manifest_grace_ms: u64,
        pub chunk_grace_ms: u64,
        pub groups: Vec<GroupGarbage>,
        pub disks: Vec<DiskGarbage>,
    }

    pub struct GroupGarbage {
        pub group: u32,
        /// The chunk lists of deleted objects; null if the group did not respond.
        pub garbage_manifests: Option<u64>,
    }

    /// The fields after `reached` are null if the disk was not reached.
    pub struct DiskGarbage {
        pub disk: String,
        pub node: u64,
        pub reached: bool,
        pub run: Option<RunState>,
        pub finished: Option<String>,
        pub checked: Option<u64>,
        pub chunks: Option<u64>,
        /// The bytes that are marked as garbage.
        pub condemned_bytes: Option<u64>,
        pub freed_bytes: Option<u64>,
    }

    #[cfg_attr(test, schemars(rename = "Collected"))]
    pub struct GcStepResponse {
        /// The references to deleted data that were removed.
        pub taken: u64,
        /// Whether to repeat the request.
        pub more: bool,
        /// False if a group did not respond.
        pub complete: bool,
    }

    pub struct EarlyCollection {
        /// The reasons why some group cannot collect now, each with its remedy.
        pub blockers: Vec<String>,
        /// The groups that responded. Any other is named in `blockers`.
        pub groups: Vec<GroupCollection>,
        pub disks: Vec<DiskSweep>,
    }

    pub struct GroupCollection {
        pub group: u32,
        /// Rises every few seconds during a collection, provided that every voter keeps up with the log.
        pub round: u64,
        /// Whether a requested collection has yet to finish.
        pub collecting: bool,
        /// The chunk lists of deleted objects.
        pub garbage_manifests: u64,
    }

    pub struct DiskSweep {
        pub disk: String,
        /// Null if the disk was not reached.
        pub sweep: Option<RunState>,
    }

    pub struct DeletedSize {
        /// Before redundancy, deduplication and compression.
        pub bytes: u64,
        /// Whether some objects were not counted.
        pub partial: bool,
    }

    #[cfg_attr(test, schemars(rename = "Scrubs"))]
    pub struct ScrubReport {
        pub disks: Vec<DiskScrubReport>,
    }

    /// The fields after `reached` are null if the disk was not reached.
    #[cfg_attr(test, schemars(rename = "Scrub"))]
    pub struct DiskScrubReport {
        pub disk: String,
        pub node: u64,
        pub reached: bool,
        pub running: Option<bool>,
        pub started: Option<String>,
        pub finished: Option<String>,
        pub checked: Option<u64>,
        pub corrupt: Option<u64>,
        pub chunks: Option<u64>,
    }
}

impl ChunkPlacement {
    /// The erasure coding scheme, unless the chunk is stored as copies.
    pub fn scheme(&self) -> Option<&str> {
        self.form.as_deref().filter(|form| *form != "copies")
    }
}

impl FsckFinding {
    /// A finding about one disk.
    pub fn on_disk(problem: FindingKind, chunk: impl ToString, disk: impl ToString) -> Self {
        Self { problem, chunk: chunk.to_string(), form: None, disks: vec![disk.to_string()] }
    }
}
