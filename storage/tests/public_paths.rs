//! Compiles only if every public path, inherent method and field of release 0.2.0 still exists.

#![allow(deprecated, unused_imports, reason = "the old names are the subject of this test")]

/// Imports items without binding their names.
macro_rules! items {
    ($($($module:ident)::+ => $names:tt;)*) => { $(items!(@module [$($module)::+] $names);)* };
    (@module $module:tt [$($name:ident)*]) => { $(items!(@item $module $name);)* };
    (@item [$($module:tt)*] $name:ident) => { use cairn_storage::$($module)*::$name as _; };
}

/// Names inherent methods and associated constants.
macro_rules! methods {
    ($($type:ty => $($name:ident)*;)*) => { $($(let _ = <$type>::$name;)*)* };
}

/// Borrows fields.
macro_rules! fields {
    ($($type:ty => [$($name:tt)*];)*) => { $(let _ = |value: &$type| { $(let _ = &value.$name;)* };)* };
}

use cairn_storage::{
    buffer, chunk, client, cluster, durable, meta, node, placement, queue, raft, repair, seal, server, timer, types,
    wire,
};

items! {
    buffer => [BUFFER Buffer Gathered];
    chunk => [ChunkError ChunkInfo ChunkStore Clock Options Report SegmentDir SegmentFile Space Usage hashes_to
        header_len rebuild_index];
    client => [Client DiskError DiskService Disks MetaService RepairService ServiceError place_in_page];
    client::mdns => [Announcement NAME announced is_among];
    client::remote => [CallError ConnectError Remote connect plain resolve];
    cluster => [Ballot CertificateFiles Claim Credentials Directory Founder Founding Identity RootCredentials Secret
        Sibling StartError claim survey];
    cluster::ballot => [Ballot Candidate FILE Next];
    cluster::controller => [Observed Standing allotted_by group_to_hand_over is_known_by plan];
    cluster::directory => [Absent Claim Directory Founding LOCK_FILE claim rejoin survey];
    cluster::identity => [FILE FORMAT Found Founder Identity Sibling inspect read];
    cluster::peers => [Conflict FILE Kept OLD_COPY Peers];
    cluster::recovery => [Alone Recovery];
    cluster::secret => [MIN_SECRET_LEN ROOT_FILE RootCredentials SECRET_FILE Secret cluster_secret kept_cluster_secret
        root_credentials];
    durable => [PRIVATE create_dir remove_if_there rename sync_all sync_data sync_dir write_atomic];
    meta => [Answer Batch Command EntryResults Envelope FRAME_LEN GroupStore MetaError Outcome Query Rejection
        RootCommand Scope SnapshotReader column_families];
    meta::command => [Batch Command DeleteTarget Deletion Envelope Holder JudgedEntity LockChange MAX_JUDGED NamedPart
        NewBody NewContent NewEntity Outcome PutAnnotated Rejection Replaces RootCommand SMALL_SETTING_LEN SealedAnew
        SetAnnotation WriteCondition];
    meta::lifecycle => [Bookmark COLDER_CLASSES Calendar Ending Expiration Noncurrent Rule Tag Transition Walk When
        common_prefix decode has_tags];
    meta::notification => [Rule decode];
    meta::query => [Answer DeleteMarker GroupStatistics ListEntry ListFrom MAX_TABLE_LEN ObjectAnswer ObjectPart
        ObjectQuery PartOfObject Query UploadEntry UploadState UserTable VersionEntry Wanted WantedBytes];
    meta::record => [AccessKey AnnotationSet Attributes AttributesV1 Author Body BucketRecord ChangedAnnotation Checksum
        ChecksumAlgorithm ChecksumKind ChunkEntry ChunkSpan CompletedUpload Cursor DefaultRetention Destination Details
        DirectoryEntry DirectoryState ETag Entity Event EventKind EventQueue FEED_LEASE_MS Feed Group KeyChange Label
        Lock LockMode MAX_ANNOTATIONS MAX_ANNOTATION_LEN MAX_ANNOTATION_NAME_LEN MAX_ATTACHED_POLICIES MAX_CLIENT_IDS
        MAX_DESCRIPTION_LEN MAX_ENTITY_TAGS MAX_FEEDS MAX_GROUPS MAX_GROUPS_OF_USER MAX_IDENTITIES_LEN
        MAX_IDENTITY_NAME_LEN MAX_INLINE_POLICIES_LEN MAX_KEYS_OF_USER MAX_LABELS_LEN MAX_PATH_LEN MAX_POLICIES
        MAX_POLICY_LEN MAX_POLICY_VERSIONS MAX_PROVIDERS MAX_PROVIDER_TEXT_LEN MAX_ROLE_DESCRIPTION_LEN MAX_SEALED_LEN
        MAX_SECRET_KEY_LEN MAX_SETTING_LEN MAX_TAG_KEY_LEN MAX_TAG_VALUE_LEN MAX_THUMBPRINTS MAX_USERS_LEN NamedDetails
        NamedPolicy ObjectLock OidcProvider PartRecord Period PolicyVersion ProviderChange Quota RepairEntry Retention
        Role RoleChange Setting Share ShareChange UploadRecord Usage UserRecord UserRights VersionRecord VersionRecordV1
        VersionRecordV2 Versioning Way Which growth];
    meta::synthetic => [Load];
    node => [Alone DiskStatus Node NodeOptions NodeStatus OfflineError Plan Recovering StartError Watcher
        rebuild_index];
    placement => [homes order];
    queue => [Permits Size];
    raft => [AloneError Applied ChangeError DiskDb DiskDbOptions Ended FormatError Knowledge OpenError Origin
        RemoteTransport ReplicaRecord ReplicaStatus Replicas Room Settings SnapshotFrames StartError StateMachineStore
        StoreError Stores TransportError WriterStatistics knowledge make_only_voter];
    repair => [Pace RepairOptions Scrub WalkProgress World fetch_grace scrub_disk start walk_disk];
    seal => [Keyring MIN_KEY_LEN SealError is_sealed];
    server => [Backend Server Sockets router waiting_router];
    timer => [until_next];
    types => [BucketId ChunkId ClusterId ClusterMap ClusterMapV1 ClusterSettings DiskEntry DiskId DiskState Epoch
        Generation Grace GroupEntry GroupId Joining Life MAX_CHUNKS_PER_BODY MAX_CHUNK_LEN MAX_COMMAND_LEN
        MAX_INLINE_LEN ManifestId NodeEntry NodeId OperationId Pressure PressureChange ROOT_GROUP Recovered Relation
        ReplicaId Stamp UnixMillis UploadId UserId VersionId now_ms];
    wire => [AuthError Context DiskNews EndedNews Hello Lead Listed MAX_WHY_LEN NodeNews Overview Pieces Place Protocol
        RefusedNode Requested ScrubStatus Signer Stale Stat Verifier View WalkStatus decode decode_version encode];
    wire::auth => [AuthError Challenge Said SignedBody Signer Verifier WINDOW_MS];
    wire::context => [Context OLDER Stale];
    wire::message => [DiskNews ERROR_HEADER EndedNews Hello LEADER_HEADER Lead Listed LookedUp MAX_ANSWER_LEN MAX_IDS
        MAX_LOOKUPS MAX_LOOKUPS_LEN MAX_LOOKUP_KEY_LEN MAX_RAFT_LEN MAX_REQUEST_LEN MAX_WHY_LEN MessageError NodeNews
        Overview Place RefusedNode Requested ScrubStatus Stat View WalkStatus decode decode_version disk_error encode
        service_error to_disk_error to_service_error];
    wire::path => [CHALLENGE HEALTH HELLO OVERVIEW RAFT VIEW WAITING chunk chunk_range command hold list lookups query
        scrub stat touch verify walk];
    wire::pieces => [Pieces];
    wire::protocol => [CONNECTION_WINDOW FRAME_LEN MAX_AGE MAX_HEADERS_LEN MAX_STREAMS PING_AFTER PING_TIMEOUT Protocol
        RETIRE_AFTER STREAM_WINDOW];
    wire::quic => [Sending TIMEOUT_HEADER body endpoint transport];
    wire::tls => [Authority FIRST_BYTE MEMBER_NAME READ_LEN RECORD_LEN Tls VALID_MS WRITE_LEN provider];
}

#[test]
fn the_methods_of_release_0_2_exist() {
    methods! {
        buffer::Buffer => take freeze;
        buffer::Gathered => new memory push finish;
        chunk::ChunkStore => open put get touch condemn drop_condemned stat list verify usage failed failure
            until_failed is_far_from_full close;
        client::Client => new with_cache command command_judged_by command_of send query map disk repair_disk is_up
            is_local overview;
        client::mdns::Announcement => new;
        client::remote::Remote => call call_as new set_cluster note_newer take_newer set_places hello view waiting raft
            repair_disk;
        cluster::Ballot => new place load_or_make store forget next;
        cluster::Credentials => new secret are_given tls;
        cluster::Directory => begin_anew;
        cluster::Identity => write replicas has_sibling life;
        cluster::RootCredentials => new random;
        cluster::Secret => new random as_bytes;
        cluster::peers::Kept => load is_like save;
        cluster::peers::Peers => new introduce superseded admit admit_to note_refused refused hear place_own note_own
            places addresses to_greet up free silent_for ended leader news;
        cluster::recovery::Recovery => load save forget apply leave_out;
        meta::Command => grows scopes;
        meta::GroupStore => snapshot_reader open group applied query query_in_memory wipe;
        meta::SnapshotReader => marker;
        meta::command::DeleteTarget => demands;
        meta::command::NewEntity => named;
        meta::command::WriteCondition => judge;
        meta::lifecycle::Calendar => due;
        meta::lifecycle::Rule => ends_at aborts aborts_at;
        meta::lifecycle::Walk => new transitions step;
        meta::notification::Rule => is_about overlaps;
        meta::record::AnnotationSet => of;
        meta::record::Attributes => label set_label has_good_labels;
        meta::record::DefaultRetention => since;
        meta::record::Details => NONE among;
        meta::record::Entity => as_str is_same_tag;
        meta::record::EventKind => ALL name;
        meta::record::EventQueue => waiting;
        meta::record::Lock => decode encode lets_delete;
        meta::record::ObjectLock => decode encode;
        meta::record::Period => ms;
        meta::record::Quota => has_room;
        meta::record::Retention => lets_change;
        meta::record::Setting => ALL;
        meta::record::Share => PROVISIONAL_MS has_room;
        meta::record::Usage => has_room;
        meta::record::VersionRecord => is_delete_marker;
        meta::record::Versioning => named;
        meta::synthetic::Load => new first batch batch_of_objects object_key;
        node::Node => start client map ready is_ready rpc_address secret keyring root_credentials status watcher
            shutdown;
        node::NodeOptions => validate;
        node::Recovering => plan what go close;
        node::Watcher => is_ready status;
        queue::Permits => new available try_acquire acquire;
        queue::Size => of;
        raft::DiskDb => open disk database statistics began synced failure fail is_compacting set_compacting make_room
            replicas close;
        raft::OpenError => is_loss;
        raft::Replicas => new start_replica remove_disk stop_replica hand_over retire_replica initialize set_members
            prefer_member runs ended local_replicas status leader elected ready shutdown set_rooms leave_disk
            leave_starved add_learner change_membership handle;
        raft::Room => of;
        repair::Pace => new take made settled per_minute;
        repair::Scrub => open start status;
        repair::WalkProgress => request status;
        seal::Keyring => seal_secret_key open_secret_key has_key_of of_cluster with_that_of_cluster seal open seal_text
            open_text;
        server::Server => start stop;
        server::Sockets => bind;
        types::ChunkId => LEN of to_bytes from_bytes;
        types::ClusterId => random;
        types::ClusterMap => copies succeeded_by supersedes metadata_groups places_like group disk node;
        types::ClusterSettings => gc_grace_ms out_after_ms differing or whole;
        types::DiskId => random;
        types::Generation => next last has_lost stamp of_stamp of;
        types::Grace => FLOOR of manifests_ms chunks_ms collect_every walk_every touch_every_ms;
        types::GroupEntry => new all;
        types::Life => begin is was_lived;
        types::ManifestId => random;
        types::OperationId => new;
        types::Pressure => changed is_caused_by;
        types::UploadId => random;
        types::UserId => random;
        wire::Context => check;
        wire::Pieces => new;
        wire::Protocol => alpn;
        wire::Signer => new sign;
        wire::Stale => judge code;
        wire::Stat => is_trusted;
        wire::Verifier => new challenge verify;
        wire::auth::Said => check;
        wire::tls::Authority => new issue;
        wire::tls::Tls => new server client;
    }
}

#[test]
fn the_generic_methods_of_release_0_2_exist() {
    let _ = || cluster::peers::Kept::newest(std::iter::empty());
    let _ = |peers: &mut cluster::peers::Peers| peers.see_own(std::iter::empty());
    let _ = |store: &meta::GroupStore| store.install([], &[]);
    let _ = meta::GroupStore::apply::<meta::Batch>;
    let _ = || (seal::Keyring::new([]), seal::Keyring::of_secrets([]));
    let _ = (wire::quic::Sending::<()>::new, wire::quic::Sending::<()>::finished);
}

#[test]
fn the_fields_of_release_0_2_exist() {
    fields! {
        chunk::ChunkInfo => [len stored_ms touched_ms condemned_ms];
        chunk::Options => [label segment_len reserve_bytes ballast readers block_cache write_buffer_manager clock
            segments];
        chunk::Report => [segments records bytes torn unreadable_segments];
        chunk::Space => [capacity free];
        chunk::Usage => [capacity free chunks bytes];
        cluster::Ballot => [own granted];
        cluster::CertificateFiles => [ca certificate key];
        cluster::Claim => [present absent forming];
        cluster::Directory => [path identity];
        cluster::Founder => [group replica disk];
        cluster::Identity => [cluster disk node lives superseded formed siblings founders];
        cluster::RootCredentials => [access_key secret_key];
        cluster::Sibling => [disk path mounted];
        cluster::ballot::Candidate => [node round];
        cluster::directory::Absent => [path reason];
        cluster::peers::Kept => [map places];
        cluster::recovery::Recovery => [alone lost generation];
        meta::Batch => [stamped_ms envelopes];
        meta::Envelope => [operation command judged author];
        meta::command::DeleteTarget => [key condition modified_ms size];
        meta::command::JudgedEntity => [entity name path tags user];
        meta::command::NamedPart => [number id];
        meta::command::NewContent => [size etag checksum attributes body];
        meta::command::PutAnnotated => [bucket key condition owner object read annotations];
        meta::command::SealedAnew => [access_key old new];
        meta::command::SetAnnotation => [bucket key version while_current name content bypass];
        meta::lifecycle::Bookmark => [of after];
        meta::lifecycle::Calendar => [now_ms day_ms];
        meta::lifecycle::Ending => [which tags];
        meta::lifecycle::Noncurrent => [days kept];
        meta::lifecycle::Rule => [id enabled prefix larger_than smaller_than tags expiration noncurrent abort_after_days
            is_old_style transitions];
        meta::lifecycle::Transition => [when class];
        meta::notification::Rule => [id target events filters arn element];
        meta::query::DeleteMarker => [version modified_ms null];
        meta::query::GroupStatistics => [buckets objects object_bytes open_uploads manifests garbage_manifests
            queued_repairs];
        meta::query::ObjectAnswer => [record bytes];
        meta::query::ObjectPart => [number size checksum];
        meta::query::ObjectQuery => [bucket key which wanted limit];
        meta::query::PartOfObject => [number count checksum];
        meta::query::UserTable => [users rights keys groups policies roles details providers];
        meta::record::AccessKey => [access_key secret_key user description created_ms disabled expires_ms policy];
        meta::record::AnnotationSet => [id changed count bytes];
        meta::record::Attributes => [content_type cache_control content_disposition content_encoding content_language
            expires website_redirect user labels];
        meta::record::AttributesV1 => [content_type cache_control content_disposition content_encoding content_language
            expires website_redirect user];
        meta::record::Author => [way user address request];
        meta::record::BucketRecord => [id name owner region created_ms sealed];
        meta::record::ChangedAnnotation => [name content];
        meta::record::Checksum => [algorithm kind value];
        meta::record::ChunkEntry => [hash len];
        meta::record::ChunkSpan => [offset hash len];
        meta::record::CompletedUpload => [id key completed_ms request_digest etag version size checksum];
        meta::record::Cursor => [began next];
        meta::record::DefaultRetention => [mode period];
        meta::record::Destination => [class];
        meta::record::Details => [path description tags first_name default_version last_version other_versions];
        meta::record::DirectoryEntry => [name id group owner region created_ms state];
        meta::record::ETag => [md5 parts];
        meta::record::Event => [kind at_ms place ordinal bucket owner region key object version rule author];
        meta::record::EventQueue => [first next lost server until_ms];
        meta::record::Feed => [bucket began first next until_ms];
        meta::record::Group => [name created_ms members policies inline disabled];
        meta::record::KeyChange => [disabled expires_ms policy description];
        meta::record::Lock => [legal_hold retention];
        meta::record::NamedPolicy => [name text created_ms updated_ms];
        meta::record::ObjectLock => [default];
        meta::record::OidcProvider => [name client_ids thumbprints created_ms];
        meta::record::PartRecord => [number id modified_ms size md5 checksum body];
        meta::record::PolicyVersion => [number text created_ms];
        meta::record::Quota => [bytes objects];
        meta::record::RepairEntry => [hash queued_ms known];
        meta::record::Retention => [mode until_ms];
        meta::record::Role => [id name created_ms description trust max_session_seconds policies inline];
        meta::record::RoleChange => [description trust max_session_seconds];
        meta::record::Share => [quota held allotted lapses_ms uncounted ticket];
        meta::record::UploadRecord => [id key owner initiated_ms attributes checksum];
        meta::record::Usage => [quota bytes objects counts_from];
        meta::record::UserRecord => [id name display_name access_key secret_key root created_ms];
        meta::record::UserRights => [disabled policies inline];
        meta::record::VersionRecord => [version modified_ms size etag checksum owner attributes body null];
        meta::record::VersionRecordV1 => [version modified_ms size etag checksum owner attributes body];
        meta::record::VersionRecordV2 => [version modified_ms size etag checksum owner attributes body];
        node::Alone => [group replica disk voters];
        node::DiskStatus => [id path up usage];
        node::NodeOptions => [directories rpc advertise join mdns bootstrap_expect settings protocol certificates rack
            secret root master_keys metadata_groups segment_len reserve_bytes cache_bytes write_buffer_bytes raft
            repair];
        node::NodeStatus => [cluster node epoch disks absent groups replicas];
        node::Plan => [alone left_out lost_nodes];
        raft::DiskDbOptions => [cache write_buffers column_families reserve];
        raft::Ended => [group replica disk broken why];
        raft::Knowledge => [voters last];
        raft::ReplicaRecord => [cluster group replica retired];
        raft::ReplicaStatus => [group replica disk leads term leader last_index committed_index applied_index
            purged_index log_bytes proposed_entries proposed_commands installed_snapshots voters members broken];
        raft::Settings => [heartbeat_ms election_min_ms election_max_ms leases retry_for entry_commands entry_bytes
            entries_in_flight queued_commands queued_bytes queued_queries log_cache_bytes log_bytes log_entries
            log_held_bytes append_bytes upkeep_every];
        raft::TransportError => [0];
        raft::WriterStatistics => [requests syncs];
        repair::RepairOptions => [settle_ms copies_at_a_time rate least_rate lifecycle_day];
        server::Server => [address];
        server::Sockets => [address];
        types::BucketId => [0];
        types::ChunkId => [group hash];
        types::ClusterId => [0];
        types::ClusterMap => [cluster epoch nodes disks groups generation settings];
        types::ClusterSettings => [gc_grace_ms out_after_ms];
        types::DiskEntry => [id node weight state];
        types::DiskId => [0];
        types::Epoch => [0];
        types::Grace => [0];
        types::GroupEntry => [id replicas joining leaving];
        types::GroupId => [0];
        types::Joining => [replica disk replaces];
        types::Life => [incarnation instance];
        types::ManifestId => [0];
        types::NodeEntry => [id address rack];
        types::NodeId => [0];
        types::OperationId => [issued_ms random];
        types::Pressure => [percent grace_ms active];
        types::Recovered => [id last first];
        types::ReplicaId => [0];
        types::Stamp => [number id];
        types::UploadId => [0];
        types::UserId => [0];
        types::VersionId => [log_index position];
        wire::Context => [cluster from to];
        wire::DiskNews => [id lives began synced up capacity free chunks misplaced settled ended];
        wire::EndedNews => [group replica broken why];
        wire::Hello => [cluster node session version epoch generation disks old_copies places settled_per_minute leads];
        wire::Lead => [group term replica disk];
        wire::Listed => [id len touched_ms condemned_ms];
        wire::NodeNews => [id up version epoch settled_per_minute disks];
        wire::Overview => [map nodes leaders refused];
        wire::Place => [disk node address life synced];
        wire::RefusedNode => [node address why];
        wire::ScrubStatus => [started_ms finished_ms checked corrupt chunks];
        wire::Stat => [len stored_ms];
        wire::View => [map up places];
        wire::WalkStatus => [requested finished_ms checked chunks condemned_bytes freed_bytes];
        wire::auth::Said => [context];
    }
}

/// Builds a struct from exactly these fields, so that adding one fails to compile.
macro_rules! literal {
    ($($type:ident)::+ => [$($name:ident)*]) => {
        let _ = |value: $($type)::+| $($type)::+ { $($name: value.$name),* };
    };
}

#[test]
fn an_exhaustive_literal_of_node_options_compiles() {
    literal! {
        cairn_storage::node::NodeOptions => [directories metadata_directories rpc advertise join mdns bootstrap_expect
            settings failures redundancy minio_defaults protocol certificates rack secret root master_keys
            metadata_groups segment_len reserve_bytes cache_bytes write_buffer_bytes is_restoring raft repair]
    }
}
