//! Imports every public path of release 0.4.0.

/// Imports items without binding their names, since some names occur in several modules.
macro_rules! paths {
    ($($($module:ident)::+ => $names:tt)*) => { $(paths!(@import [$($module)::+] $names);)* };
    (@import [$($module:tt)+] { $($name:ident)* }) => { use $($module)+::{$($name as _),*}; };
}

paths! {
    cairn_storage => { buffer chunk client cluster descriptors durable max_blocking_threads memory meta node placement
        queue raft reload repair seal server supervisor text_file timer types wire }
    cairn_storage::buffer => { BUFFER Buffer Gathered }
    cairn_storage::chunk => { BLOCK ChunkError ChunkInfo ChunkStore Clock Damage DiskCursor DiskStep LostSegments
        Options Report SegmentDir SegmentFile Space StoredPiece Usage WorkItem Worklist hashes_to header_len index_path
        needs_index_rebuild rebuild_index rebuild_index_at segment_path simulate_segments }
    cairn_storage::client => { Client DiskError DiskService Disks MetaService RepairService ServiceError blocks mdns
        place_in_page remote upgrade }
    cairn_storage::client::blocks => { BLOCK_LEN can_rebuild read_by_block }
    cairn_storage::client::mdns => { Announcement NAME announced is_among }
    cairn_storage::client::remote => { CallError ConnectError Remote connect plain refuses_connections resolve seeds }
    cairn_storage::client::remote::seeds => { Seed Seeds watch }
    cairn_storage::client::upgrade => { NodeSurvey OLD_GATEWAY_WINDOW Survey UpgradeError finish survey }
    cairn_storage::cluster => { Ballot CertificateFiles Claim Credentials Directory Founder Founding Identity
        RootCredentials Secret Sibling StartError ballot claim controller diagnosis directory identity peers recovery
        report secret survey }
    cairn_storage::cluster::ballot => { Ballot Candidate FILE Next }
    cairn_storage::cluster::controller => { Observed Standing allotted_by group_to_hand_over is_known_by plan
        plan_with_space }
    cairn_storage::cluster::diagnosis => { Facts Problem address_conflict task_problem }
    cairn_storage::cluster::directory => { Absent Claim Directory Founding LOCK_FILE claim rejoin survey }
    cairn_storage::cluster::identity => { FILE FORMAT Found Founder Identity Sibling inspect is_harmless read }
    cairn_storage::cluster::peers => { Conflict FILE Kept OLD_COPY Peers SavedState }
    cairn_storage::cluster::recovery => { Alone Recovery SoleVoter }
    cairn_storage::cluster::report => { ALL_PATH AddressConflict DiskReport NodeReport PATH Unreachable }
    cairn_storage::cluster::secret => { MIN_SECRET_LEN ROOT_FILE RootCredentials SECRET_FILE Secret cluster_secret
        kept_cluster_secret root_credentials save_root_credentials saved_root_credentials }
    cairn_storage::descriptors => { Budget budget check_free_for_disk is_exhaustion reports_exhaustion }
    cairn_storage::durable => { PRIVATE create_dir remove_if_there rename sync_all sync_data sync_dir write_atomic }
    cairn_storage::memory => { Budget Charge Part adjust allow_lending cache_allowance disks elastic_blocks is_exhausted
        lend lendable limit meter on_pressure_change scaled semaphore set_disks usage write_buffer }
    cairn_storage::meta => { Answer Batch Command EntryResults Envelope FRAME_LEN GroupStore MetaError Outcome Query
        Rejection RootCommand Scope SnapshotReader TypedCommand TypedQuery archive column_families command commands
        lifecycle notification queries query record synthetic }
    cairn_storage::meta::archive => { Archive ChunkScanner ExportReader GroupReader StoredSecret chunks_in has_objects
        secrets_in split_frame }
    cairn_storage::meta::command => { AuthorizedEntity Batch Command CopyChunks DeleteTarget Deletion Envelope Holder
        JudgedEntity LockChange MAX_AUTHORIZING_BUCKETS MAX_JUDGED MAX_PROPOSED_DELETES NamedPart NewBody NewContent
        NewEntity Outcome PREFETCH_WAIT PutAnnotated Rejection Replaces ResealedSecret RootCommand SMALL_SETTING_LEN
        SealedAnew SetAnnotation SharedChunks StorePart WriteCondition }
    cairn_storage::meta::commands => { AppendObject CollectGarbage CompleteUpload Copy CopyObject CreateSnapshot Created
        DeleteVersions Deletions ExpireVersions Mark MaybeReplica Progress Purge PurgeBucket PutObject PutPart
        ReceiveMarker ReclaimBucket ReplaceMap Resend ReserveBucket Scan SealAnew SetBucketSetting Share Supersede
        Written }
    cairn_storage::meta::lifecycle => { Bookmark COLDER_CLASSES Calendar DueExpiration Ending Expiration Noncurrent Rule
        Tag Transition Walk When common_prefix decode has_tags }
    cairn_storage::meta::notification => { Rule decode }
    cairn_storage::meta::queries => { Activity Annotated Annotations Audits Backlogs Backup BackupDestinations Bookmark
        Bucket BucketSettings BucketsWith Chunks Clock Collectable DefaultWindow DeletedBucket DeletedBuckets
        DeletedKeys Diff Directory DirectoryList DirectoryUnfinished DueGarbage Entries EventQueues Events Feeds
        FindCopy LabeledVersions Level List Lookup Map Needed Object ObjectParts OfUser Overview Page Parts
        PartsOfObject PendingChunks PendingWrites Pressure Previous Referenced References Referrers Repairs Saved
        SealedBuckets Settings Shareable SpaceUsage Statistics UnfinishedRestore Upload Uploads Usage UserByAccessKey
        UserById UserEpoch UserTable Users Versions }
    cairn_storage::meta::query => { Answer DeleteMarker GroupStatistics ListEntry ListFrom MAX_TABLE_LEN ObjectAnswer
        ObjectPart ObjectQuery PartOfObject Query UploadEntry UploadState UserTable VersionEntry Wanted WantedBytes }
    cairn_storage::meta::record => { AccessKey Amount AnnotationSet Attributes AttributesV1 Author Body BucketRecord
        ChangedAnnotation Checksum ChecksumAlgorithm ChecksumKind ChunkEntry ChunkSpan CompletedUpload Cursor
        DefaultRetention Destination Details DirectoryEntry DirectoryState ETag Entity Event EventKind EventQueue
        FEED_LEASE_MS Feed Group KeyChange Label Lock LockMode MAX_ANNOTATIONS MAX_ANNOTATION_LEN
        MAX_ANNOTATION_NAME_LEN MAX_ATTACHED_POLICIES MAX_CLIENT_IDS MAX_DESCRIPTION_LEN MAX_ENTITY_TAGS MAX_FEEDS
        MAX_GROUPS MAX_GROUPS_OF_USER MAX_IDENTITIES_LEN MAX_IDENTITY_NAME_LEN MAX_INLINE_POLICIES_LEN MAX_KEYS_OF_USER
        MAX_LABELS_LEN MAX_PATH_LEN MAX_POLICIES MAX_POLICY_LEN MAX_POLICY_VERSIONS MAX_PROVIDERS MAX_PROVIDER_TEXT_LEN
        MAX_ROLE_DESCRIPTION_LEN MAX_SEALED_LEN MAX_SECRET_KEY_LEN MAX_SETTING_LEN MAX_TAG_KEY_LEN MAX_TAG_VALUE_LEN
        MAX_THUMBPRINTS MAX_USERS_LEN NamedDetails NamedPolicy ObjectLock OidcProvider Origin PartDigests PartRecord
        Period PolicyVersion ProviderChange Quota RepairEntry Retention Role RoleChange Setting Share ShareChange
        Shareable UploadRecord Usage UserRecord UserRights VersionRecord VersionRecordV1 VersionRecordV2 VersionSelector
        Versioning Way Which growth }
    cairn_storage::meta::synthetic => { Load }
    cairn_storage::node => { Alone DiskStatus MetadataMove MoveKind Node NodeOptions NodeStatus OfflineError Plan
        RESTORING_FILE Recovering Salvage Salvaging SoleVoter StartError Survivor Watcher rebuild_index }
    cairn_storage::placement => { Tolerance homes order rendezvous }
    cairn_storage::queue => { Permits Size }
    cairn_storage::raft => { AloneError Applied ChangeError DiskDb DiskDbOptions Ended FormatError Hole Knowledge
        OpenError Origin Patch PreparedRepair Reclaimed RemoteTransport ReplicaRecord ReplicaStatus ReplicaView Replicas
        Room Settings SnapshotFrames SpaceLevel StartError StateMachineStore StoreError Stores TransportError Urgency
        WriterStatistics is_corruption is_marked_damaged knowledge make_only_voter rebuild }
    cairn_storage::reload => { PollTimer request }
    cairn_storage::repair => { Pace RepairOptions Scrub WalkProgress World fetch_grace scrub_disk start walk_disk }
    cairn_storage::seal => { KeyFileError Keyring MIN_KEY_LEN PortableKey SealError is_sealed key_id_of
        key_id_of_secret_key transport }
    cairn_storage::seal::transport => { Receiver seal_to }
    cairn_storage::server => { Backend Server Sockets router waiting_router }
    cairn_storage::supervisor => { Exit Panicked Restart StopDisk StopReplica Task TaskProblem faults idle problems
        start tasks working }
    cairn_storage::supervisor::faults => { Fault inject }
    cairn_storage::text_file => { BOM Error MAX_LEN Problem TextFile decode entries is_comment read read_pem secret }
    cairn_storage::timer => { until_next }
    cairn_storage::types => { AverageChunk BucketId BucketRule BucketRules ChunkId ClusterId ClusterMap ClusterMapV1
        ClusterSettings Compression DataLayout Dedup DiskEntry DiskId DiskState EARLIEST_SET_CLOCK_MS Epoch Form
        Generation Grace GroupEntry GroupId Incarnation InvalidForm InvalidRule Joining Leaver Level LevelTooLow Levels
        Life MAX_CHUNKS_PER_BODY MAX_CHUNK_LEN MAX_COMMAND_LEN MAX_INLINE_LEN ManifestId NodeEntry NodeId OperationId
        Pressure PressureChange ROOT_GROUP Recovered Relation ReplicaId Row Scheme Shard ShardTable Slot Stamp
        StorageRule Table UnixMillis UploadId UserId VersionId now_ms }
    cairn_storage::wire => { AuthError Context DamagedCopy DiskCondition DiskNews EndedNews Hello Lead LevelReport
        Listed MAX_WHY_LEN MetadataCheck MetadataDamage NodeNews Overview PieceInfo Pieces Place Protocol RangeReport
        RefusedNode Release Requested RowVersion ScrubStatus Signer Stale Stat Verifier View WalkStatus auth context
        decode decode_version encode level message path pieces protocol quic tls }
    cairn_storage::wire::auth => { AuthError Challenge Said SignedBody SignedClaims Signer Verifier WINDOW_MS }
    cairn_storage::wire::context => { Context OLDER Stale }
    cairn_storage::wire::level => { LevelReport }
    cairn_storage::wire::message => { DiskNews ERROR_HEADER EndedNews Hello LEADER_HEADER Lead Listed LookedUp
        MAX_ANSWER_LEN MAX_IDS MAX_LOOKUPS MAX_LOOKUPS_LEN MAX_LOOKUP_KEY_LEN MAX_RAFT_LEN MAX_REQUEST_LEN MAX_WHY_LEN
        MessageError NodeNews Overview Place RefusedNode Requested ScrubStatus Stat UNKNOWN_ROUTE View WRONG_CLUSTER
        WalkStatus decode decode_version disk_error encode service_error to_disk_error to_service_error }
    cairn_storage::wire::path => { BEAT CHALLENGE FORMATION HEALTH HELLO LEVEL MAP_CHANGES OVERVIEW OWN_OVERVIEW
        OWN_REPORTS RAFT RAISE_LEVEL SCARCE_MEMORY VIEW VIEW_CHANGES WAITING check_metadata chunk chunk_bytes
        chunk_range command condition damaged early_sweep hold list lookups pieces query scrub stat touch verify walk }
    cairn_storage::wire::pieces => { Pieces }
    cairn_storage::wire::protocol => { CONNECTION_WINDOW FRAME_LEN MAX_AGE MAX_HEADERS_LEN MAX_STREAMS PING_AFTER
        PING_TIMEOUT Protocol RETIRE_AFTER STREAM_WINDOW }
    cairn_storage::wire::quic => { Sending TIMEOUT_HEADER body endpoint transport }
    cairn_storage::wire::tls => { Authority FIRST_BYTE MEMBER_NAME READ_LEN RECORD_LEN Tls VALID_MS WRITE_LEN provider }
}
