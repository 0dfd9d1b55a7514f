//! The released names of renamed items. Each module here is re-exported by the facade's module of the same path.
//!
//! The compiler warns of a deprecated type alias or constant, but not of a deprecated `pub use`.

pub mod cluster {

    #[deprecated(note = "renamed to `FormationBallot`")]
    pub type Ballot = crate::cluster::FormationBallot;

    #[deprecated(note = "renamed to `ClaimedDirectories`")]
    pub type Claim = crate::cluster::ClaimedDirectories;

    #[deprecated(note = "renamed to `ClusterCredentials`")]
    pub type Credentials = crate::cluster::ClusterCredentials;

    #[deprecated(note = "renamed to `LockedDirectory`")]
    pub type Directory = crate::cluster::LockedDirectory;

    #[deprecated(note = "renamed to `FoundingVoter`")]
    pub type Founder = crate::cluster::FoundingVoter;

    #[deprecated(note = "renamed to `FirstStartMode`")]
    pub use crate::cluster::FirstStartMode as Founding;

    #[deprecated(note = "renamed to `DiskIdentity`")]
    pub type Identity = crate::cluster::DiskIdentity;

    #[deprecated(note = "renamed to `ClusterSecret`")]
    pub use crate::cluster::ClusterSecret as Secret;

    #[deprecated(note = "renamed to `SiblingDisk`")]
    pub type Sibling = crate::cluster::SiblingDisk;

    #[deprecated(note = "renamed to `claim_directories`")]
    pub use crate::cluster::claim_directories as claim;

    #[deprecated(note = "renamed to `find_cluster_id`")]
    pub use crate::cluster::find_cluster_id as survey;

    pub mod peers {
        #[deprecated(note = "renamed to `SavedClusterState`")]
        pub type Kept = crate::cluster::peers::SavedClusterState;

        #[deprecated(note = "renamed to `HeartbeatConflict`")]
        pub use crate::cluster::peers::HeartbeatConflict as Conflict;

        #[deprecated(note = "renamed to `CLUSTER_MAP_FILE`")]
        pub use crate::cluster::peers::CLUSTER_MAP_FILE as FILE;

        #[deprecated(note = "renamed to `STALE_COPY_MESSAGE`")]
        pub use crate::cluster::peers::STALE_COPY_MESSAGE as OLD_COPY;

        #[deprecated(note = "renamed to `PeerTable`")]
        pub type Peers = crate::cluster::peers::PeerTable;

        #[deprecated(note = "renamed to `SavedClusterState`")]
        pub type SavedState = crate::cluster::peers::SavedClusterState;
    }

    pub mod recovery {
        #[deprecated(note = "renamed to `SoleVoter`")]
        pub type Alone = crate::cluster::recovery::SoleVoter;

        #[deprecated(note = "renamed to `RecoveryRecord`")]
        pub type Recovery = crate::cluster::recovery::RecoveryRecord;
    }

    pub mod ballot {
        #[deprecated(note = "renamed to `FormationBallot`")]
        pub type Ballot = crate::cluster::ballot::FormationBallot;

        #[deprecated(note = "renamed to `FounderCandidate`")]
        pub type Candidate = crate::cluster::ballot::FounderCandidate;

        #[deprecated(note = "renamed to `BALLOT_FILE`")]
        pub use crate::cluster::ballot::BALLOT_FILE as FILE;

        #[deprecated(note = "renamed to `BallotAction`")]
        pub use crate::cluster::ballot::BallotAction as Next;
    }

    pub mod controller {
        #[deprecated(note = "renamed to `ObservedHealth`")]
        pub use crate::cluster::controller::ObservedHealth as Observed;

        #[deprecated(note = "renamed to `ReplicaHealth`")]
        pub use crate::cluster::controller::ReplicaHealth as Standing;

        #[deprecated(note = "renamed to `allocation_epoch`")]
        pub use crate::cluster::controller::allocation_epoch as allotted_by;

        #[deprecated(note = "renamed to `pick_leadership_transfer`")]
        pub use crate::cluster::controller::pick_leadership_transfer as group_to_hand_over;

        #[deprecated(note = "renamed to `is_replica_known_by`")]
        pub use crate::cluster::controller::is_replica_known_by as is_known_by;

        #[deprecated(note = "renamed to `plan_next_map`")]
        pub use crate::cluster::controller::plan_next_map as plan;

        #[deprecated(note = "renamed to `plan_next_map_with_space`")]
        pub use crate::cluster::controller::plan_next_map_with_space as plan_with_space;
    }

    pub mod diagnosis {
        #[deprecated(note = "renamed to `ClusterFacts`")]
        pub use crate::cluster::diagnosis::ClusterFacts as Facts;

        #[deprecated(note = "renamed to `ClusterProblem`")]
        pub type Problem = crate::cluster::diagnosis::ClusterProblem;

        #[deprecated(note = "renamed to `address_conflict_problem`")]
        pub use crate::cluster::diagnosis::address_conflict_problem as address_conflict;
    }

    pub mod directory {
        #[deprecated(note = "renamed to `AbsentDirectory`")]
        pub type Absent = crate::cluster::directory::AbsentDirectory;

        #[deprecated(note = "renamed to `ClaimedDirectories`")]
        pub type Claim = crate::cluster::directory::ClaimedDirectories;

        #[deprecated(note = "renamed to `LockedDirectory`")]
        pub type Directory = crate::cluster::directory::LockedDirectory;

        #[deprecated(note = "renamed to `FirstStartMode`")]
        pub use crate::cluster::directory::FirstStartMode as Founding;

        #[deprecated(note = "renamed to `claim_directories`")]
        pub use crate::cluster::directory::claim_directories as claim;

        #[deprecated(note = "renamed to `rejoin_directory`")]
        pub use crate::cluster::directory::rejoin_directory as rejoin;

        #[deprecated(note = "renamed to `find_cluster_id`")]
        pub use crate::cluster::directory::find_cluster_id as survey;
    }

    pub mod identity {
        #[deprecated(note = "renamed to `IDENTITY_FILE`")]
        pub use crate::cluster::identity::IDENTITY_FILE as FILE;

        #[deprecated(note = "renamed to `IDENTITY_FORMAT_VERSION`")]
        pub use crate::cluster::identity::IDENTITY_FORMAT_VERSION as FORMAT;

        #[deprecated(note = "renamed to `DirectoryContents`")]
        pub use crate::cluster::identity::DirectoryContents as Found;

        #[deprecated(note = "renamed to `FoundingVoter`")]
        pub type Founder = crate::cluster::identity::FoundingVoter;

        #[deprecated(note = "renamed to `DiskIdentity`")]
        pub type Identity = crate::cluster::identity::DiskIdentity;

        #[deprecated(note = "renamed to `SiblingDisk`")]
        pub type Sibling = crate::cluster::identity::SiblingDisk;

        #[deprecated(note = "renamed to `inspect_directory`")]
        pub use crate::cluster::identity::inspect_directory as inspect;

        #[deprecated(note = "renamed to `is_ignorable_entry`")]
        pub use crate::cluster::identity::is_ignorable_entry as is_harmless;
    }

    pub mod report {
        #[deprecated(note = "renamed to `ALL_REPORTS_PATH`")]
        pub use crate::cluster::report::ALL_REPORTS_PATH as ALL_PATH;

        #[deprecated(note = "renamed to `NODE_REPORT_PATH`")]
        pub use crate::cluster::report::NODE_REPORT_PATH as PATH;

        #[deprecated(note = "renamed to `UnreachablePeer`")]
        pub type Unreachable = crate::cluster::report::UnreachablePeer;
    }

    pub mod secret {
        #[deprecated(note = "renamed to `ROOT_CREDENTIALS_FILE`")]
        pub use crate::cluster::secret::ROOT_CREDENTIALS_FILE as ROOT_FILE;

        #[deprecated(note = "renamed to `ClusterSecret`")]
        pub use crate::cluster::secret::ClusterSecret as Secret;

        #[deprecated(note = "renamed to `resolve_and_save_cluster_secret`")]
        pub use crate::cluster::secret::resolve_and_save_cluster_secret as cluster_secret;

        #[deprecated(note = "renamed to `load_cluster_secret`")]
        pub use crate::cluster::secret::load_cluster_secret as kept_cluster_secret;

        #[deprecated(note = "renamed to `resolve_and_save_root_credentials`")]
        pub use crate::cluster::secret::resolve_and_save_root_credentials as root_credentials;

        #[deprecated(note = "renamed to `load_root_credentials`")]
        pub use crate::cluster::secret::load_root_credentials as saved_root_credentials;
    }
}

pub mod meta {

    #[deprecated(note = "renamed to `QueryResponse`")]
    pub use crate::meta::QueryResponse as Answer;

    #[deprecated(note = "renamed to `CommandBatch`")]
    pub type Batch = crate::meta::CommandBatch;

    #[deprecated(note = "renamed to `CommandEnvelope`")]
    pub type Envelope = crate::meta::CommandEnvelope;

    #[deprecated(note = "renamed to `TARGET_FRAME_LEN`")]
    pub use crate::meta::TARGET_FRAME_LEN as FRAME_LEN;

    #[deprecated(note = "renamed to `CommandOutcome`")]
    pub use crate::meta::CommandOutcome as Outcome;

    #[deprecated(note = "renamed to `CacheScope`")]
    pub use crate::meta::CacheScope as Scope;

    pub mod command {
        #[deprecated(note = "renamed to `AuthorizedEntity`")]
        pub type JudgedEntity = crate::meta::command::AuthorizedEntity;

        #[deprecated(note = "renamed to `MAX_AUTHORIZING_BUCKETS`")]
        pub const MAX_JUDGED: usize = crate::meta::command::MAX_AUTHORIZING_BUCKETS;

        #[deprecated(note = "renamed to `ResealedSecret`")]
        pub type SealedAnew = crate::meta::command::ResealedSecret;

        #[deprecated(note = "renamed to `CommandBatch`")]
        pub type Batch = crate::meta::command::CommandBatch;

        #[deprecated(note = "renamed to `DeleteOutcome`")]
        pub use crate::meta::command::DeleteOutcome as Deletion;

        #[deprecated(note = "renamed to `CommandEnvelope`")]
        pub type Envelope = crate::meta::command::CommandEnvelope;

        #[deprecated(note = "renamed to `PolicyHolderName`")]
        pub use crate::meta::command::PolicyHolderName as Holder;

        #[deprecated(note = "renamed to `CompletedPartRef`")]
        pub type NamedPart = crate::meta::command::CompletedPartRef;

        #[deprecated(note = "renamed to `CommandOutcome`")]
        pub use crate::meta::command::CommandOutcome as Outcome;

        #[deprecated(note = "renamed to `PREFETCH_TIMEOUT`")]
        pub use crate::meta::command::PREFETCH_TIMEOUT as PREFETCH_WAIT;

        #[deprecated(note = "renamed to `RenameOverwrite`")]
        pub use crate::meta::command::RenameOverwrite as Replaces;

        #[deprecated(note = "renamed to `MAX_SETTING_LEN_WHEN_FULL`")]
        pub use crate::meta::command::MAX_SETTING_LEN_WHEN_FULL as SMALL_SETTING_LEN;
    }

    pub mod lifecycle {
        #[deprecated(note = "renamed to `DueExpiration`")]
        pub type Ending = crate::meta::lifecycle::DueExpiration;

        #[deprecated(note = "renamed to `LifecycleBookmark`")]
        pub type Bookmark = crate::meta::lifecycle::LifecycleBookmark;

        #[deprecated(note = "renamed to `TRANSITION_CLASSES`")]
        pub use crate::meta::lifecycle::TRANSITION_CLASSES as COLDER_CLASSES;

        #[deprecated(note = "renamed to `LifecycleClock`")]
        pub type Calendar = crate::meta::lifecycle::LifecycleClock;

        #[deprecated(note = "renamed to `NoncurrentAge`")]
        pub type Noncurrent = crate::meta::lifecycle::NoncurrentAge;

        #[deprecated(note = "renamed to `LifecycleRule`")]
        pub type Rule = crate::meta::lifecycle::LifecycleRule;

        #[deprecated(note = "renamed to `TagPair`")]
        pub use crate::meta::lifecycle::TagPair as Tag;

        #[deprecated(note = "renamed to `LifecycleEvaluator`")]
        pub use crate::meta::lifecycle::LifecycleEvaluator as Walk;

        #[deprecated(note = "renamed to `TransitionTime`")]
        pub use crate::meta::lifecycle::TransitionTime as When;

        #[deprecated(note = "renamed to `common_rule_prefix`")]
        pub use crate::meta::lifecycle::common_rule_prefix as common_prefix;

        #[deprecated(note = "renamed to `decode_lifecycle_rules`")]
        pub use crate::meta::lifecycle::decode_lifecycle_rules as decode;

        #[deprecated(note = "renamed to `has_all_tags`")]
        pub use crate::meta::lifecycle::has_all_tags as has_tags;
    }

    pub mod record {
        #[deprecated(note = "renamed to `EventOrigin`")]
        pub use crate::meta::record::EventOrigin as Way;

        #[deprecated(note = "renamed to `VersionSelector`")]
        pub use crate::meta::record::VersionSelector as Which;

        #[deprecated(note = "renamed to `UsageAmount`")]
        pub type Amount = crate::meta::record::UsageAmount;

        #[deprecated(note = "renamed to `ObjectAttributes`")]
        pub type Attributes = crate::meta::record::ObjectAttributes;

        #[deprecated(note = "renamed to `ObjectAttributesV1`")]
        pub type AttributesV1 = crate::meta::record::ObjectAttributesV1;

        #[deprecated(note = "renamed to `EventAuthor`")]
        pub type Author = crate::meta::record::EventAuthor;

        #[deprecated(note = "renamed to `StoredBody`")]
        pub use crate::meta::record::StoredBody as Body;

        #[deprecated(note = "renamed to `FeedCursor`")]
        pub type Cursor = crate::meta::record::FeedCursor;

        #[deprecated(note = "renamed to `TransitionTarget`")]
        pub type Destination = crate::meta::record::TransitionTarget;

        #[deprecated(note = "renamed to `EntityDetails`")]
        pub type Details = crate::meta::record::EntityDetails;

        #[deprecated(note = "renamed to `IamEntityKind`")]
        pub use crate::meta::record::IamEntityKind as Entity;

        #[deprecated(note = "renamed to `BucketEvent`")]
        pub type Event = crate::meta::record::BucketEvent;

        #[deprecated(note = "renamed to `EventFeed`")]
        pub type Feed = crate::meta::record::EventFeed;

        #[deprecated(note = "renamed to `IamGroup`")]
        pub type Group = crate::meta::record::IamGroup;

        #[deprecated(note = "renamed to `AccessKeyChange`")]
        pub type KeyChange = crate::meta::record::AccessKeyChange;

        #[deprecated(note = "renamed to `VersionLabel`")]
        pub use crate::meta::record::VersionLabel as Label;

        #[deprecated(note = "renamed to `VersionLock`")]
        pub type Lock = crate::meta::record::VersionLock;

        #[deprecated(note = "renamed to `MAX_KEY_DESCRIPTION_LEN`")]
        pub use crate::meta::record::MAX_KEY_DESCRIPTION_LEN as MAX_DESCRIPTION_LEN;

        #[deprecated(note = "renamed to `MAX_IAM_GROUPS`")]
        pub use crate::meta::record::MAX_IAM_GROUPS as MAX_GROUPS;

        #[deprecated(note = "renamed to `MAX_GROUPS_PER_USER`")]
        pub use crate::meta::record::MAX_GROUPS_PER_USER as MAX_GROUPS_OF_USER;

        #[deprecated(note = "renamed to `MAX_KEYS_PER_USER`")]
        pub use crate::meta::record::MAX_KEYS_PER_USER as MAX_KEYS_OF_USER;

        #[deprecated(note = "renamed to `MAX_IAM_PATH_LEN`")]
        pub use crate::meta::record::MAX_IAM_PATH_LEN as MAX_PATH_LEN;

        #[deprecated(note = "renamed to `MAX_RESEALED_TABLE_LEN`")]
        pub use crate::meta::record::MAX_RESEALED_TABLE_LEN as MAX_SEALED_LEN;

        #[deprecated(note = "renamed to `NamedEntityDetails`")]
        pub use crate::meta::record::NamedEntityDetails as NamedDetails;

        #[deprecated(note = "renamed to `BucketObjectLock`")]
        pub type ObjectLock = crate::meta::record::BucketObjectLock;

        #[deprecated(note = "renamed to `EventOrigin`")]
        pub use crate::meta::record::EventOrigin as Origin;

        #[deprecated(note = "renamed to `RetentionPeriod`")]
        pub use crate::meta::record::RetentionPeriod as Period;

        #[deprecated(note = "renamed to `IamRole`")]
        pub type Role = crate::meta::record::IamRole;

        #[deprecated(note = "renamed to `BucketSetting`")]
        pub use crate::meta::record::BucketSetting as Setting;

        #[deprecated(note = "renamed to `QuotaShare`")]
        pub type Share = crate::meta::record::QuotaShare;

        #[deprecated(note = "renamed to `QuotaShareChange`")]
        pub use crate::meta::record::QuotaShareChange as ShareChange;

        #[deprecated(note = "renamed to `ShareableChunks`")]
        pub type Shareable = crate::meta::record::ShareableChunks;

        #[deprecated(note = "renamed to `BucketUsage`")]
        pub type Usage = crate::meta::record::BucketUsage;

        #[deprecated(note = "renamed to `net_growth`")]
        pub use crate::meta::record::net_growth as growth;
    }

    pub mod archive {
        #[deprecated(note = "renamed to `MetadataArchive`")]
        pub type Archive = crate::meta::archive::MetadataArchive;

        #[deprecated(note = "renamed to `ArchiveGroupReader`")]
        pub use crate::meta::archive::ArchiveGroupReader as GroupReader;

        #[deprecated(note = "renamed to `list_frame_chunks`")]
        pub use crate::meta::archive::list_frame_chunks as chunks_in;

        #[deprecated(note = "renamed to `frame_has_objects`")]
        pub use crate::meta::archive::frame_has_objects as has_objects;

        #[deprecated(note = "renamed to `list_frame_secrets`")]
        pub use crate::meta::archive::list_frame_secrets as secrets_in;
    }

    pub mod commands {
        #[deprecated(note = "renamed to `CreatedEntity`")]
        pub type Created = crate::meta::commands::CreatedEntity;

        #[deprecated(note = "renamed to `DeleteResults`")]
        pub use crate::meta::commands::DeleteResults as Deletions;

        #[deprecated(note = "renamed to `StepProgress`")]
        pub type Progress = crate::meta::commands::StepProgress;

        #[deprecated(note = "renamed to `ReplicaWriteOutcome`")]
        pub use crate::meta::commands::ReplicaWriteOutcome as Written;
    }

    pub mod notification {
        #[deprecated(note = "renamed to `NotificationRule`")]
        pub type Rule = crate::meta::notification::NotificationRule;

        #[deprecated(note = "renamed to `decode_notification_rules`")]
        pub use crate::meta::notification::decode_notification_rules as decode;
    }

    pub mod queries {
        #[deprecated(note = "renamed to `AnnotationsLookup`")]
        pub use crate::meta::queries::AnnotationsLookup as Annotated;

        #[deprecated(note = "renamed to `ObjectLookup`")]
        pub type Lookup = crate::meta::queries::ObjectLookup;

        #[deprecated(note = "renamed to `ListingPage`")]
        pub use crate::meta::queries::ListingPage as Page;

        #[deprecated(note = "renamed to `ObjectPartsPage`")]
        pub type PartsOfObject = crate::meta::queries::ObjectPartsPage;

        #[deprecated(note = "renamed to `BucketSettingValues`")]
        pub type Settings = crate::meta::queries::BucketSettingValues;
    }

    pub mod query {
        #[deprecated(note = "renamed to `QueryResponse`")]
        pub use crate::meta::query::QueryResponse as Answer;

        #[deprecated(note = "renamed to `MAX_USER_TABLE_LEN`")]
        pub use crate::meta::query::MAX_USER_TABLE_LEN as MAX_TABLE_LEN;

        #[deprecated(note = "renamed to `LocatedObject`")]
        pub type ObjectAnswer = crate::meta::query::LocatedObject;

        #[deprecated(note = "renamed to `SelectedPart`")]
        pub type PartOfObject = crate::meta::query::SelectedPart;

        #[deprecated(note = "renamed to `ByteSelection`")]
        pub use crate::meta::query::ByteSelection as Wanted;

        #[deprecated(note = "renamed to `LocatedBytes`")]
        pub use crate::meta::query::LocatedBytes as WantedBytes;
    }

    pub mod synthetic {
        #[deprecated(note = "renamed to `SyntheticLoad`")]
        pub type Load = crate::meta::synthetic::SyntheticLoad;
    }
}

pub mod node {
    #[deprecated(note = "renamed to `SoleVoter`")]
    pub type Alone = crate::node::SoleVoter;

    #[deprecated(note = "renamed to `MetadataMoveKind`")]
    pub use crate::node::MetadataMoveKind as MoveKind;

    #[deprecated(note = "renamed to `RecoveryPlan`")]
    pub type Plan = crate::node::RecoveryPlan;

    #[deprecated(note = "renamed to `PlannedRecovery`")]
    pub type Recovering = crate::node::PlannedRecovery;

    #[deprecated(note = "renamed to `SalvageReport`")]
    pub type Salvage = crate::node::SalvageReport;

    #[deprecated(note = "renamed to `PlannedSalvage`")]
    pub type Salvaging = crate::node::PlannedSalvage;

    #[deprecated(note = "renamed to `StartStageObserver`")]
    pub use crate::node::StartStageObserver as StageObserver;

    #[deprecated(note = "renamed to `SurvivingReplica`")]
    pub type Survivor = crate::node::SurvivingReplica;

    #[deprecated(note = "renamed to `NodeStatusHandle`")]
    pub use crate::node::NodeStatusHandle as Watcher;
}

pub mod raft {
    #[deprecated(note = "renamed to `rebuild_damaged_families`")]
    pub use crate::raft::rebuild_damaged_families as rebuild;

    #[allow(deprecated, reason = "a released name")]
    pub use cairn_storage_raft::is_corruption;

    #[deprecated(note = "renamed to `OfflineReplicaView`")]
    pub type Knowledge = crate::raft::OfflineReplicaView;

    #[deprecated(note = "renamed to `SpaceLevel`")]
    pub use crate::raft::SpaceLevel as Room;

    #[deprecated(note = "renamed to `SoleVoterError`")]
    pub type AloneError = crate::raft::SoleVoterError;

    #[deprecated(note = "renamed to `AppliedResults`")]
    pub use crate::raft::AppliedResults as Applied;

    #[deprecated(note = "renamed to `MembershipChangeError`")]
    pub use crate::raft::MembershipChangeError as ChangeError;

    #[deprecated(note = "renamed to `StoppedLocalReplica`")]
    pub type Ended = crate::raft::StoppedLocalReplica;

    #[deprecated(note = "renamed to `UnreadableRange`")]
    pub type Hole = crate::raft::UnreadableRange;

    #[deprecated(note = "renamed to `DiskDbOpenError`")]
    pub use crate::raft::DiskDbOpenError as OpenError;

    #[deprecated(note = "renamed to `ReplicaOrigin`")]
    pub use crate::raft::ReplicaOrigin as Origin;

    #[deprecated(note = "renamed to `RepairPatch`")]
    pub type Patch = crate::raft::RepairPatch;

    #[deprecated(note = "renamed to `PreparedMetadataRepair`")]
    pub type PreparedRepair = crate::raft::PreparedMetadataRepair;

    #[deprecated(note = "renamed to `ReclaimProgress`")]
    pub use crate::raft::ReclaimProgress as Reclaimed;

    #[deprecated(note = "renamed to `RaftTransport`")]
    pub use crate::raft::RaftTransport as RemoteTransport;

    #[deprecated(note = "renamed to `OfflineReplicaView`")]
    pub type ReplicaView = crate::raft::OfflineReplicaView;

    #[deprecated(note = "renamed to `LocalReplicas`")]
    pub type Replicas = crate::raft::LocalReplicas;

    #[deprecated(note = "renamed to `RaftSettings`")]
    pub type Settings = crate::raft::RaftSettings;

    #[deprecated(note = "renamed to `ReplicaStartError`")]
    pub use crate::raft::ReplicaStartError as StartError;

    #[deprecated(note = "renamed to `StateMachineFactory`")]
    pub use crate::raft::StateMachineFactory as Stores;

    #[deprecated(note = "renamed to `RaftTransportError`")]
    pub use crate::raft::RaftTransportError as TransportError;

    #[deprecated(note = "renamed to `ReclaimUrgency`")]
    pub use crate::raft::ReclaimUrgency as Urgency;

    #[deprecated(note = "renamed to `read_replica_view`")]
    pub use crate::raft::read_replica_view as knowledge;
}

pub mod types {
    #[deprecated(note = "renamed to `Incarnation`")]
    pub type Life = crate::types::Incarnation;

    #[deprecated(note = "renamed to `AverageChunkSize`")]
    pub use crate::types::AverageChunkSize as AverageChunk;

    #[deprecated(note = "renamed to `BucketStorageRule`")]
    pub type BucketRule = crate::types::BucketStorageRule;

    #[deprecated(note = "renamed to `BucketStorageRules`")]
    pub use crate::types::BucketStorageRules as BucketRules;

    #[deprecated(note = "renamed to `DedupMode`")]
    pub use crate::types::DedupMode as Dedup;

    #[deprecated(note = "renamed to `StorageForm`")]
    pub use crate::types::StorageForm as Form;

    #[deprecated(note = "renamed to `ClusterGeneration`")]
    pub use crate::types::ClusterGeneration as Generation;

    #[deprecated(note = "renamed to `GcGrace`")]
    pub use crate::types::GcGrace as Grace;

    #[deprecated(note = "renamed to `InvalidStorageRule`")]
    pub use crate::types::InvalidStorageRule as InvalidRule;

    #[deprecated(note = "renamed to `JoiningReplica`")]
    pub type Joining = crate::types::JoiningReplica;

    #[deprecated(note = "renamed to `ClusterLevel`")]
    pub use crate::types::ClusterLevel as Level;

    #[deprecated(note = "renamed to `UpgradeLevels`")]
    pub type Levels = crate::types::UpgradeLevels;

    #[deprecated(note = "renamed to `SpacePressure`")]
    pub type Pressure = crate::types::SpacePressure;

    #[deprecated(note = "renamed to `RecoveryEvent`")]
    pub type Recovered = crate::types::RecoveryEvent;

    #[deprecated(note = "renamed to `GenerationRelation`")]
    pub use crate::types::GenerationRelation as Relation;

    #[deprecated(note = "renamed to `PlacementRow`")]
    pub type Row = crate::types::PlacementRow;

    #[deprecated(note = "renamed to `ErasureScheme`")]
    pub type Scheme = crate::types::ErasureScheme;

    #[deprecated(note = "renamed to `GenerationStamp`")]
    pub type Stamp = crate::types::GenerationStamp;

    #[deprecated(note = "renamed to `PlacementTable`")]
    pub type Table = crate::types::PlacementTable;
}

pub mod wire {

    #[deprecated(note = "renamed to `RpcAuthError`")]
    pub use crate::wire::RpcAuthError as AuthError;

    #[deprecated(note = "renamed to `RpcContext`")]
    pub type Context = crate::wire::RpcContext;

    #[deprecated(note = "renamed to `DiskHeartbeatState`")]
    pub type DiskNews = crate::wire::DiskHeartbeatState;

    #[deprecated(note = "renamed to `StoppedReplicaReport`")]
    pub type EndedNews = crate::wire::StoppedReplicaReport;

    #[deprecated(note = "renamed to `FullHeartbeat`")]
    pub type Hello = crate::wire::FullHeartbeat;

    #[deprecated(note = "renamed to `LeaderClaim`")]
    pub type Lead = crate::wire::LeaderClaim;

    #[deprecated(note = "renamed to `ListedChunk`")]
    pub type Listed = crate::wire::ListedChunk;

    #[deprecated(note = "renamed to `MAX_REASON_LEN`")]
    pub use crate::wire::MAX_REASON_LEN as MAX_WHY_LEN;

    #[deprecated(note = "renamed to `NodeHeartbeatState`")]
    pub type NodeNews = crate::wire::NodeHeartbeatState;

    #[deprecated(note = "renamed to `ClusterOverview`")]
    pub type Overview = crate::wire::ClusterOverview;

    #[deprecated(note = "renamed to `PieceStat`")]
    pub type PieceInfo = crate::wire::PieceStat;

    #[deprecated(note = "renamed to `MultiBufferBody`")]
    pub type Pieces = crate::wire::MultiBufferBody;

    #[deprecated(note = "renamed to `DiskLocation`")]
    pub type Place = crate::wire::DiskLocation;

    #[deprecated(note = "renamed to `RpcProtocol`")]
    pub use crate::wire::RpcProtocol as Protocol;

    #[deprecated(note = "renamed to `PieceRelease`")]
    pub type Release = crate::wire::PieceRelease;

    #[deprecated(note = "renamed to `ScanRequestState`")]
    pub use crate::wire::ScanRequestState as Requested;

    #[deprecated(note = "renamed to `RpcSigner`")]
    pub type Signer = crate::wire::RpcSigner;

    #[deprecated(note = "renamed to `StaleContextError`")]
    pub use crate::wire::StaleContextError as Stale;

    #[deprecated(note = "renamed to `ChunkCopyStat`")]
    pub type Stat = crate::wire::ChunkCopyStat;

    #[deprecated(note = "renamed to `RpcVerifier`")]
    pub type Verifier = crate::wire::RpcVerifier;

    #[deprecated(note = "renamed to `RoutingView`")]
    pub type View = crate::wire::RoutingView;

    #[deprecated(note = "renamed to `ScanStatus`")]
    pub type WalkStatus = crate::wire::ScanStatus;

    #[deprecated(note = "renamed to `decode_with_version`")]
    pub use crate::wire::decode_with_version as decode_version;

    pub mod auth {
        #[deprecated(note = "renamed to `SignedClaims`")]
        pub type Said = crate::wire::auth::SignedClaims;

        #[deprecated(note = "renamed to `RpcAuthError`")]
        pub use crate::wire::auth::RpcAuthError as AuthError;

        #[deprecated(note = "renamed to `AuthChallenge`")]
        pub use crate::wire::auth::AuthChallenge as Challenge;

        #[deprecated(note = "renamed to `RpcSigner`")]
        pub type Signer = crate::wire::auth::RpcSigner;

        #[deprecated(note = "renamed to `RpcVerifier`")]
        pub type Verifier = crate::wire::auth::RpcVerifier;

        #[deprecated(note = "renamed to `MAX_CLOCK_SKEW_MS`")]
        pub use crate::wire::auth::MAX_CLOCK_SKEW_MS as WINDOW_MS;
    }

    pub mod context {
        #[deprecated(note = "renamed to `RpcContext`")]
        pub type Context = crate::wire::context::RpcContext;

        #[deprecated(note = "renamed to `OLDER_GENERATION_CODE`")]
        pub use crate::wire::context::OLDER_GENERATION_CODE as OLDER;

        #[deprecated(note = "renamed to `StaleContextError`")]
        pub use crate::wire::context::StaleContextError as Stale;
    }

    pub mod message {
        #[deprecated(note = "renamed to `DiskHeartbeatState`")]
        pub type DiskNews = crate::wire::message::DiskHeartbeatState;

        #[deprecated(note = "renamed to `StoppedReplicaReport`")]
        pub type EndedNews = crate::wire::message::StoppedReplicaReport;

        #[deprecated(note = "renamed to `FullHeartbeat`")]
        pub type Hello = crate::wire::message::FullHeartbeat;

        #[deprecated(note = "renamed to `LeaderClaim`")]
        pub type Lead = crate::wire::message::LeaderClaim;

        #[deprecated(note = "renamed to `ListedChunk`")]
        pub type Listed = crate::wire::message::ListedChunk;

        #[deprecated(note = "renamed to `ObjectLookupResult`")]
        pub use crate::wire::message::ObjectLookupResult as LookedUp;

        #[deprecated(note = "renamed to `MAX_RESPONSE_LEN`")]
        pub use crate::wire::message::MAX_RESPONSE_LEN as MAX_ANSWER_LEN;

        #[deprecated(note = "renamed to `MAX_CHUNK_IDS`")]
        pub use crate::wire::message::MAX_CHUNK_IDS as MAX_IDS;

        #[deprecated(note = "renamed to `MAX_RAFT_MESSAGE_LEN`")]
        pub use crate::wire::message::MAX_RAFT_MESSAGE_LEN as MAX_RAFT_LEN;

        #[deprecated(note = "renamed to `MAX_REASON_LEN`")]
        pub use crate::wire::message::MAX_REASON_LEN as MAX_WHY_LEN;

        #[deprecated(note = "renamed to `WireMessageError`")]
        pub use crate::wire::message::WireMessageError as MessageError;

        #[deprecated(note = "renamed to `NodeHeartbeatState`")]
        pub type NodeNews = crate::wire::message::NodeHeartbeatState;

        #[deprecated(note = "renamed to `ClusterOverview`")]
        pub type Overview = crate::wire::message::ClusterOverview;

        #[deprecated(note = "renamed to `DiskLocation`")]
        pub type Place = crate::wire::message::DiskLocation;

        #[deprecated(note = "renamed to `ScanRequestState`")]
        pub use crate::wire::message::ScanRequestState as Requested;

        #[deprecated(note = "renamed to `ChunkCopyStat`")]
        pub type Stat = crate::wire::message::ChunkCopyStat;

        #[deprecated(note = "renamed to `UNKNOWN_ROUTE_TEXT`")]
        pub use crate::wire::message::UNKNOWN_ROUTE_TEXT as UNKNOWN_ROUTE;

        #[deprecated(note = "renamed to `RoutingView`")]
        pub type View = crate::wire::message::RoutingView;

        #[deprecated(note = "renamed to `WRONG_CLUSTER_CODE`")]
        pub use crate::wire::message::WRONG_CLUSTER_CODE as WRONG_CLUSTER;

        #[deprecated(note = "renamed to `ScanStatus`")]
        pub type WalkStatus = crate::wire::message::ScanStatus;

        #[deprecated(note = "renamed to `decode_with_version`")]
        pub use crate::wire::message::decode_with_version as decode_version;

        #[deprecated(note = "renamed to `encode_disk_error`")]
        pub use crate::wire::message::encode_disk_error as disk_error;

        #[deprecated(note = "renamed to `encode_service_error`")]
        pub use crate::wire::message::encode_service_error as service_error;

        #[deprecated(note = "renamed to `decode_disk_error`")]
        pub use crate::wire::message::decode_disk_error as to_disk_error;

        #[deprecated(note = "renamed to `decode_service_error`")]
        pub use crate::wire::message::decode_service_error as to_service_error;
    }

    pub mod path {
        #[deprecated(note = "renamed to `scan`")]
        pub use crate::wire::path::scan as walk;
    }

    pub mod pieces {
        #[deprecated(note = "renamed to `MultiBufferBody`")]
        pub type Pieces = crate::wire::pieces::MultiBufferBody;
    }

    pub mod protocol {
        #[deprecated(note = "renamed to `MAX_CONNECTION_AGE`")]
        pub use crate::wire::protocol::MAX_CONNECTION_AGE as MAX_AGE;

        #[deprecated(note = "renamed to `PING_INTERVAL`")]
        pub use crate::wire::protocol::PING_INTERVAL as PING_AFTER;

        #[deprecated(note = "renamed to `RpcProtocol`")]
        pub use crate::wire::protocol::RpcProtocol as Protocol;

        #[deprecated(note = "renamed to `MAX_CONNECTION_REUSE_AGE`")]
        pub use crate::wire::protocol::MAX_CONNECTION_REUSE_AGE as RETIRE_AFTER;
    }

    pub mod quic {
        #[deprecated(note = "renamed to `ResetOnDrop`")]
        pub use crate::wire::quic::ResetOnDrop as Sending;

        #[deprecated(note = "renamed to `body_from_packets`")]
        pub use crate::wire::quic::body_from_packets as body;

        #[deprecated(note = "renamed to `new_endpoint`")]
        pub use crate::wire::quic::new_endpoint as endpoint;

        #[deprecated(note = "renamed to `transport_config`")]
        pub use crate::wire::quic::transport_config as transport;
    }

    pub mod tls {
        #[deprecated(note = "renamed to `ClusterCa`")]
        pub type Authority = crate::wire::tls::ClusterCa;

        #[deprecated(note = "renamed to `TLS_FIRST_BYTE`")]
        pub use crate::wire::tls::TLS_FIRST_BYTE as FIRST_BYTE;

        #[deprecated(note = "renamed to `MEMBER_DNS_NAME`")]
        pub use crate::wire::tls::MEMBER_DNS_NAME as MEMBER_NAME;

        #[deprecated(note = "renamed to `TLS_READ_BUFFER_LEN`")]
        pub use crate::wire::tls::TLS_READ_BUFFER_LEN as READ_LEN;

        #[deprecated(note = "renamed to `MAX_TLS_RECORD_LEN`")]
        pub use crate::wire::tls::MAX_TLS_RECORD_LEN as RECORD_LEN;

        #[deprecated(note = "renamed to `ClusterTlsConfig`")]
        pub type Tls = crate::wire::tls::ClusterTlsConfig;

        #[deprecated(note = "renamed to `CERTIFICATE_VALIDITY_MS`")]
        pub use crate::wire::tls::CERTIFICATE_VALIDITY_MS as VALID_MS;

        #[deprecated(note = "renamed to `TLS_WRITE_BUFFER_LEN`")]
        pub use crate::wire::tls::TLS_WRITE_BUFFER_LEN as WRITE_LEN;

        #[deprecated(note = "renamed to `crypto_provider`")]
        pub use crate::wire::tls::crypto_provider as provider;
    }
}

pub mod buffer {
    #[deprecated(note = "renamed to `BUFFER_LEN`")]
    pub use crate::buffer::BUFFER_LEN as BUFFER;

    #[deprecated(note = "renamed to `PooledBuffer`")]
    pub use crate::buffer::PooledBuffer as Buffer;

    #[deprecated(note = "renamed to `ChunkAssembler`")]
    pub type Gathered = crate::buffer::ChunkAssembler;
}

pub mod chunk {
    #[deprecated(note = "renamed to `CHECKSUM_BLOCK_LEN`")]
    pub use crate::chunk::CHECKSUM_BLOCK_LEN as BLOCK;

    #[deprecated(note = "renamed to `ChunkStat`")]
    pub type ChunkInfo = crate::chunk::ChunkStat;

    #[deprecated(note = "renamed to `ChunkStoreClock`")]
    pub use crate::chunk::ChunkStoreClock as Clock;

    #[deprecated(note = "renamed to `CopyDamage`")]
    pub type Damage = crate::chunk::CopyDamage;

    #[deprecated(note = "renamed to `DiskOrderCursor`")]
    pub type DiskCursor = crate::chunk::DiskOrderCursor;

    #[deprecated(note = "renamed to `DiskOrderStep`")]
    pub use crate::chunk::DiskOrderStep as DiskStep;

    #[deprecated(note = "renamed to `ChunkStoreOptions`")]
    pub type Options = crate::chunk::ChunkStoreOptions;

    #[deprecated(note = "renamed to `ReplayReport`")]
    pub type Report = crate::chunk::ReplayReport;

    #[deprecated(note = "renamed to `FileSystemSpace`")]
    pub type Space = crate::chunk::FileSystemSpace;

    #[deprecated(note = "renamed to `ChunkStoreUsage`")]
    pub type Usage = crate::chunk::ChunkStoreUsage;

    #[deprecated(note = "renamed to `WorklistItem`")]
    pub type WorkItem = crate::chunk::WorklistItem;

    #[deprecated(note = "renamed to `matches_chunk_id`")]
    pub use crate::chunk::matches_chunk_id as hashes_to;

    #[deprecated(note = "renamed to `record_header_len`")]
    pub use crate::chunk::record_header_len as header_len;
}

pub mod client {
    #[deprecated(note = "renamed to `ClusterDisks`")]
    pub use crate::client::ClusterDisks as Disks;

    #[deprecated(note = "renamed to `chunk_page_offset`")]
    pub use crate::client::chunk_page_offset as place_in_page;

    pub mod mdns {
        #[deprecated(note = "renamed to `MdnsAnnouncement`")]
        pub use crate::client::mdns::MdnsAnnouncement as Announcement;

        #[deprecated(note = "renamed to `MDNS_JOIN_KEYWORD`")]
        pub use crate::client::mdns::MDNS_JOIN_KEYWORD as NAME;

        #[deprecated(note = "renamed to `start_and_list_discovered`")]
        pub use crate::client::mdns::start_and_list_discovered as announced;

        #[deprecated(note = "renamed to `is_requested`")]
        pub use crate::client::mdns::is_requested as is_among;
    }

    pub mod remote {
        #[deprecated(note = "renamed to `RpcError`")]
        pub use crate::client::remote::RpcError as CallError;

        #[deprecated(note = "renamed to `ClusterConnectError`")]
        pub use crate::client::remote::ClusterConnectError as ConnectError;

        #[deprecated(note = "renamed to `RpcClient`")]
        pub type Remote = crate::client::remote::RpcClient;

        #[deprecated(note = "renamed to `connect_to_cluster`")]
        pub use crate::client::remote::connect_to_cluster as connect;

        #[deprecated(note = "renamed to `probe_client_builder`")]
        pub use crate::client::remote::probe_client_builder as plain;

        #[deprecated(note = "renamed to `resolve_addresses`")]
        pub use crate::client::remote::resolve_addresses as resolve;

        #[deprecated(note = "renamed to `probe_connection_refused`")]
        pub use crate::client::remote::probe_connection_refused as refuses_connections;

        pub mod seeds {
            #[deprecated(note = "renamed to `SeedNode`")]
            pub type Seed = crate::client::remote::seeds::SeedNode;

            #[deprecated(note = "renamed to `SeedResponses`")]
            pub type Seeds = crate::client::remote::seeds::SeedResponses;

            #[deprecated(note = "renamed to `watch_for_mistaken_cluster`")]
            pub use crate::client::remote::seeds::watch_for_mistaken_cluster as watch;
        }
    }

    pub mod upgrade {
        #[deprecated(note = "renamed to `NodeLevelSurvey`")]
        pub type NodeSurvey = crate::client::upgrade::NodeLevelSurvey;

        #[deprecated(note = "renamed to `LevelSurvey`")]
        pub type Survey = crate::client::upgrade::LevelSurvey;

        #[deprecated(note = "renamed to `raise_cluster_to_newest_level`")]
        pub use crate::client::upgrade::raise_cluster_to_newest_level as finish;

        #[deprecated(note = "renamed to `survey_levels`")]
        pub use crate::client::upgrade::survey_levels as survey;
    }

    pub mod blocks {
        #[deprecated(note = "renamed to `read_blocks_from_any_source`")]
        pub use crate::client::blocks::read_blocks_from_any_source as read_by_block;
    }
}

pub mod descriptors {
    #[deprecated(note = "renamed to `DescriptorLimits`")]
    pub type Budget = crate::descriptors::DescriptorLimits;

    #[deprecated(note = "renamed to `installed_limits`")]
    pub use crate::descriptors::installed_limits as budget;

    #[deprecated(note = "renamed to `is_fd_exhaustion`")]
    pub use crate::descriptors::is_fd_exhaustion as is_exhaustion;

    #[deprecated(note = "renamed to `reports_fd_exhaustion`")]
    pub use crate::descriptors::reports_fd_exhaustion as reports_exhaustion;

    #[deprecated(note = "renamed to `probe_enough_fds_for_disk`")]
    pub use crate::descriptors::probe_enough_fds_for_disk as check_free_for_disk;
}

pub mod durable {
    #[deprecated(note = "renamed to `PRIVATE_MODE`")]
    pub use crate::durable::PRIVATE_MODE as PRIVATE;

    #[deprecated(note = "renamed to `remove_if_exists`")]
    pub use crate::durable::remove_if_exists as remove_if_there;
}

pub mod memory {
    #[deprecated(note = "renamed to `ProcessMemoryBudget`")]
    pub type Budget = crate::memory::ProcessMemoryBudget;

    #[deprecated(note = "renamed to `MemoryCharge`")]
    pub type Charge = crate::memory::MemoryCharge;

    #[deprecated(note = "renamed to `MemoryPart`")]
    pub use crate::memory::MemoryPart as Part;

    #[deprecated(note = "renamed to `step_pressure_and_resize_caches`")]
    pub use crate::memory::step_pressure_and_resize_caches as adjust;

    #[deprecated(note = "renamed to `allow_lending_to_uploads`")]
    pub use crate::memory::allow_lending_to_uploads as allow_lending;

    #[deprecated(note = "renamed to `disk_count`")]
    pub use crate::memory::disk_count as disks;

    #[deprecated(note = "renamed to `shrinkable_cache_bytes`")]
    pub use crate::memory::shrinkable_cache_bytes as elastic_blocks;

    #[deprecated(note = "renamed to `is_at_max_pressure`")]
    pub use crate::memory::is_at_max_pressure as is_exhausted;

    #[deprecated(note = "renamed to `resize_caches_for_uploads`")]
    pub use crate::memory::resize_caches_for_uploads as lend;

    #[deprecated(note = "renamed to `lendable_bytes`")]
    pub use crate::memory::lendable_bytes as lendable;

    #[deprecated(note = "renamed to `register_meter`")]
    pub use crate::memory::register_meter as meter;

    #[deprecated(note = "renamed to `scale_to_budget`")]
    pub use crate::memory::scale_to_budget as scaled;

    #[deprecated(note = "renamed to `metered_semaphore`")]
    pub use crate::memory::metered_semaphore as semaphore;

    #[deprecated(note = "renamed to `set_disk_count`")]
    pub use crate::memory::set_disk_count as set_disks;

    #[deprecated(note = "renamed to `usage_by_part`")]
    pub use crate::memory::usage_by_part as usage;

    #[deprecated(note = "renamed to `scale_memtable_size`")]
    pub use crate::memory::scale_memtable_size as write_buffer;
}

pub mod placement {
    #[deprecated(note = "renamed to `FailureTolerance`")]
    pub type Tolerance = crate::placement::FailureTolerance;

    #[deprecated(note = "renamed to `assigned_disks`")]
    pub use crate::placement::assigned_disks as homes;

    #[deprecated(note = "renamed to `ranked_disks`")]
    pub use crate::placement::ranked_disks as order;

    #[deprecated(note = "renamed to `rendezvous_ranking`")]
    pub use crate::placement::rendezvous_ranking as rendezvous;
}

pub mod queue {
    #[deprecated(note = "renamed to `FairSemaphore`")]
    pub type Permits = crate::queue::FairSemaphore;

    #[deprecated(note = "renamed to `SizeClass`")]
    pub use crate::queue::SizeClass as Size;
}

pub mod reload {
    #[deprecated(note = "renamed to `ReloadTimer`")]
    pub type PollTimer = crate::reload::ReloadTimer;

    #[deprecated(note = "renamed to `request_reload`")]
    pub use crate::reload::request_reload as request;
}

pub mod repair {
    #[deprecated(note = "renamed to `RepairLimiter`")]
    pub type Pace = crate::repair::RepairLimiter;

    #[deprecated(note = "renamed to `DiskScrubber`")]
    pub type Scrub = crate::repair::DiskScrubber;

    #[deprecated(note = "renamed to `ScanProgress`")]
    pub type WalkProgress = crate::repair::ScanProgress;

    #[deprecated(note = "renamed to `MaintenanceNode`")]
    pub use crate::repair::MaintenanceNode as World;

    #[deprecated(note = "renamed to `start_maintenance`")]
    pub use crate::repair::start_maintenance as start;

    #[deprecated(note = "renamed to `run_disk_scans`")]
    pub use crate::repair::run_disk_scans as walk_disk;

    #[deprecated(note = "renamed to `refresh_pressure_and_get_grace`")]
    pub use crate::repair::refresh_pressure_and_get_grace as fetch_grace;

    #[deprecated(note = "renamed to `scrub_disk_until_cancelled`")]
    pub use crate::repair::scrub_disk_until_cancelled as scrub_disk;
}

pub mod scrape {
    #[deprecated(note = "renamed to `GaugeCollector`")]
    pub type Collector = crate::scrape::GaugeCollector;

    #[deprecated(note = "renamed to `ScrapedGauges`")]
    pub type Scrape = crate::scrape::ScrapedGauges;

    #[deprecated(note = "renamed to `render_metrics`")]
    pub use crate::scrape::render_metrics as render;
}

pub mod seal {
    #[deprecated(note = "renamed to `MIN_MASTER_KEY_LEN`")]
    pub use crate::seal::MIN_MASTER_KEY_LEN as MIN_KEY_LEN;

    #[deprecated(note = "renamed to `sealing_key_id`")]
    pub use crate::seal::sealing_key_id as key_id_of;

    #[deprecated(note = "renamed to `secret_sealing_key_id`")]
    pub use crate::seal::secret_sealing_key_id as key_id_of_secret_key;

    pub mod transport {
        #[deprecated(note = "renamed to `EphemeralKeyPair`")]
        pub type Receiver = crate::seal::transport::EphemeralKeyPair;

        #[deprecated(note = "renamed to `seal_to_public_key`")]
        pub use crate::seal::transport::seal_to_public_key as seal_to;
    }
}

pub mod server {
    #[deprecated(note = "renamed to `RpcBackend`")]
    pub use crate::server::RpcBackend as Backend;

    #[deprecated(note = "renamed to `RpcServer`")]
    pub type Server = crate::server::RpcServer;

    #[deprecated(note = "renamed to `RpcSockets`")]
    pub type Sockets = crate::server::RpcSockets;

    #[deprecated(note = "renamed to `rpc_router`")]
    pub use crate::server::rpc_router as router;
}

pub mod supervisor {
    #[deprecated(note = "renamed to `ExitProcess`")]
    pub use crate::supervisor::ExitProcess as Exit;

    #[deprecated(note = "renamed to `TaskPanic`")]
    pub type Panicked = crate::supervisor::TaskPanic;

    #[deprecated(note = "renamed to `RestartTask`")]
    pub use crate::supervisor::RestartTask as Restart;

    #[deprecated(note = "renamed to `SupervisedTask`")]
    pub use crate::supervisor::SupervisedTask as Task;

    #[deprecated(note = "renamed to `mark_thread_idle`")]
    pub use crate::supervisor::mark_thread_idle as idle;

    #[deprecated(note = "renamed to `task_problems`")]
    pub use crate::supervisor::task_problems as problems;

    #[deprecated(note = "renamed to `start_watchdog`")]
    pub use crate::supervisor::start_watchdog as start;

    #[deprecated(note = "renamed to `mark_thread_busy`")]
    pub use crate::supervisor::mark_thread_busy as working;

    pub mod faults {
        #[deprecated(note = "renamed to `TaskFault`")]
        pub use crate::supervisor::faults::TaskFault as Fault;

        #[deprecated(note = "renamed to `inject_fault`")]
        pub use crate::supervisor::faults::inject_fault as inject;
    }
}

pub mod text_file {
    #[deprecated(note = "renamed to `TextFileError`")]
    pub type Error = crate::text_file::TextFileError;

    #[deprecated(note = "renamed to `MAX_TEXT_FILE_LEN`")]
    pub use crate::text_file::MAX_TEXT_FILE_LEN as MAX_LEN;

    #[deprecated(note = "renamed to `TextProblem`")]
    pub use crate::text_file::TextProblem as Problem;

    #[deprecated(note = "renamed to `content_lines`")]
    pub use crate::text_file::content_lines as entries;

    #[deprecated(note = "renamed to `extract_secret`")]
    pub use crate::text_file::extract_secret as secret;
}

pub mod timer {
    #[deprecated(note = "renamed to `until_next_tick`")]
    pub use crate::timer::until_next_tick as until_next;
}
