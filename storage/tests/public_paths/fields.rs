//! Names the public fields of release 0.4.0's public structs.

use cairn_storage::*;

macro_rules! fields {
    ($($type:ty => { $($name:ident)* })*) => { $(let _ = |value: &$type| { $(let _ = &value.$name;)* };)* };
}

#[test]
fn fields_exist() {
    fields! {
        chunk::ChunkInfo => { len stored_ms touched_ms condemned_ms }
        chunk::Damage => { bad_blocks lost_segment }
        chunk::Options => { label segment_len reserve_bytes ballast readers block_cache write_buffer_manager clock
            segments }
        chunk::Report => { segments records bytes torn unreadable_segments }
        chunk::Space => { capacity free }
        chunk::Usage => { capacity free chunks bytes }
        chunk::WorkItem => { list id }
        client::remote::seeds::Seed => { address view formation }
        client::remote::seeds::Seeds => { members failures }
        client::upgrade::NodeSurvey => { node report }
        client::upgrade::Survey => { level nodes }
        cluster::Ballot => { own granted }
        cluster::CertificateFiles => { ca certificate key }
        cluster::Claim => { present absent forming }
        cluster::Directory => { path identity }
        cluster::Founder => { group replica disk }
        cluster::Identity => { cluster disk node lives superseded formed siblings founders levels }
        cluster::RootCredentials => { access_key secret_key }
        cluster::Sibling => { disk path mounted }
        cluster::ballot::Candidate => { node round }
        cluster::diagnosis::Facts => { overview reports unavailable }
        cluster::diagnosis::Problem => { kind cause action }
        cluster::directory::Absent => { path reason kind }
        cluster::peers::SavedState => { map places }
        cluster::recovery::Recovery => { alone lost generation }
        cluster::recovery::SoleVoter => { group replica disk voters }
        cluster::report::AddressConflict => { cluster caller expected }
        cluster::report::DiskReport => { disk path down down_kind replaced_by full space work metadata }
        cluster::report::NodeReport => { node disks unreachable conflict lagging stalled voters unreached_by
            expected_nodes tasks lost_replicas }
        cluster::report::Unreachable => { address why other_cluster unauthorized }
        descriptors::Budget => { per_cache client_connections overflow_connections internal_connections
            auxiliary_connections optional_connections covers_disks }
        memory::Budget => { total parts }
        meta::Batch => { stamped_ms envelopes }
        meta::Envelope => { operation command judged author }
        meta::command::AuthorizedEntity => { entity name path tags user }
        meta::command::CopyChunks => { source id put }
        meta::command::DeleteTarget => { key condition modified_ms size }
        meta::command::NamedPart => { number id }
        meta::command::NewContent => { size etag checksum attributes body }
        meta::command::PutAnnotated => { bucket key condition owner object read annotations }
        meta::command::ResealedSecret => { access_key old new }
        meta::command::SetAnnotation => { bucket key version while_current name content bypass }
        meta::command::SharedChunks => { bucket key version manifest range }
        meta::command::StorePart => { bucket key upload number id size digests checksum head shared tail }
        meta::commands::AppendObject => { bucket key condition version moved size part_checksum body manifest etag
            checksum }
        meta::commands::CollectGarbage => { limit grace_ms }
        meta::commands::CompleteUpload => { bucket key upload condition parts manifest size etag checksum request_digest
            }
        meta::commands::Copy => { source at bucket owner keys }
        meta::commands::CopyObject => { source_bucket source_key source_version bucket key condition owner attributes
            labels inline_id checksum }
        meta::commands::CreateSnapshot => { bucket name at kind lifetime_ms }
        meta::commands::Created => { at_ms version }
        meta::commands::DeleteVersions => { bucket owner targets bypass }
        meta::commands::ExpireVersions => { bucket owner targets }
        meta::commands::Mark => { bucket key owner replica }
        meta::commands::Progress => { taken more }
        meta::commands::Purge => { bucket key limit }
        meta::commands::PurgeBucket => { bucket limit }
        meta::commands::PutObject => { bucket key condition owner size etag checksum attributes body }
        meta::commands::PutPart => { bucket key upload number id size md5 checksum body }
        meta::commands::ReceiveMarker => { bucket key owner condition replica arrival }
        meta::commands::ReclaimBucket => { bucket group incarnation }
        meta::commands::ReplaceMap => { expected map }
        meta::commands::Resend => { bucket destination versions }
        meta::commands::ReserveBucket => { name owner region group }
        meta::commands::Scan => { bucket limit }
        meta::commands::SealAnew => { secret_keys }
        meta::commands::SetBucketSetting => { bucket setting value }
        meta::commands::Share => { user change }
        meta::commands::Supersede => { bucket destination owner conflicts }
        meta::lifecycle::Bookmark => { of after }
        meta::lifecycle::Calendar => { now_ms day_ms }
        meta::lifecycle::DueExpiration => { which tags }
        meta::lifecycle::Noncurrent => { days kept }
        meta::lifecycle::Rule => { id enabled prefix larger_than smaller_than tags expiration noncurrent
            abort_after_days is_old_style transitions keeps_delete_markers varies_by_storage_class }
        meta::lifecycle::Transition => { when class }
        meta::notification::Rule => { id target events filters arn element }
        meta::queries::Activity => { bucket from_s to_s bins }
        meta::queries::Annotations => { bucket key which prefix after limit with_bytes }
        meta::queries::Bookmark => { bucket }
        meta::queries::Bucket => { bucket }
        meta::queries::BucketSettings => { bucket }
        meta::queries::BucketsWith => { setting }
        meta::queries::Chunks => { manifest offset limit }
        meta::queries::Collectable => { hashes }
        meta::queries::DeletedBucket => { bucket }
        meta::queries::DeletedBuckets => { after limit }
        meta::queries::DeletedKeys => { bucket prefix delimiter start limit }
        meta::queries::Diff => { bucket from to prefix after limit }
        meta::queries::Directory => { name }
        meta::queries::DirectoryList => { owner prefix after limit }
        meta::queries::DueGarbage => { now_ms grace_ms limit }
        meta::queries::Entries => { bucket destination after limit }
        meta::queries::Events => { target limit }
        meta::queries::Feeds => { cursors limit }
        meta::queries::FindCopy => { bucket key lineage }
        meta::queries::LabeledVersions => { bucket prefix delimiter from after limit }
        meta::queries::List => { bucket prefix delimiter from limit }
        meta::queries::Lookup => { settings object marker }
        meta::queries::Needed => { hashes }
        meta::queries::Object => { bucket key which wanted limit }
        meta::queries::ObjectParts => { bucket key which after limit }
        meta::queries::OfUser => { user }
        meta::queries::Overview => { bucket }
        meta::queries::Page<u8> => { entries more }
        meta::queries::Parts => { bucket key upload after limit }
        meta::queries::PartsOfObject => { record page total }
        meta::queries::PendingChunks => { limit }
        meta::queries::Previous => { bucket key }
        meta::queries::Referenced => { hashes }
        meta::queries::References => { after limit }
        meta::queries::Referrers => { hashes limit }
        meta::queries::Repairs => { limit }
        meta::queries::Saved => { bucket after limit }
        meta::queries::Settings => { epoch values }
        meta::queries::Shareable => { manifest range }
        meta::queries::Upload => { bucket key upload }
        meta::queries::Uploads => { bucket prefix delimiter from after_upload limit }
        meta::queries::Usage => { bucket }
        meta::queries::UserByAccessKey => { access_key }
        meta::queries::UserById => { id }
        meta::queries::UserEpoch => { known }
        meta::queries::UserTable => { known }
        meta::queries::Versions => { bucket prefix delimiter from after limit }
        meta::query::DeleteMarker => { version modified_ms null }
        meta::query::GroupStatistics => { buckets objects object_bytes open_uploads manifests garbage_manifests
            queued_repairs }
        meta::query::ObjectAnswer => { record bytes }
        meta::query::ObjectPart => { number size checksum }
        meta::query::ObjectQuery => { bucket key which wanted limit }
        meta::query::PartOfObject => { number count checksum }
        meta::query::UserTable => { users rights keys groups policies roles details providers }
        meta::record::AccessKey => { access_key secret_key user description created_ms disabled expires_ms policy }
        meta::record::Amount => { objects bytes }
        meta::record::AnnotationSet => { id changed count bytes }
        meta::record::Attributes => { content_type cache_control content_disposition content_encoding content_language
            expires website_redirect user labels }
        meta::record::AttributesV1 => { content_type cache_control content_disposition content_encoding content_language
            expires website_redirect user }
        meta::record::Author => { way user address request }
        meta::record::BucketRecord => { id name owner region created_ms sealed }
        meta::record::ChangedAnnotation => { name content }
        meta::record::Checksum => { algorithm kind value }
        meta::record::ChunkEntry => { hash len compressed_len }
        meta::record::ChunkSpan => { offset hash len compressed_len }
        meta::record::CompletedUpload => { id key completed_ms request_digest etag version size checksum }
        meta::record::Cursor => { began next }
        meta::record::DefaultRetention => { mode period }
        meta::record::Destination => { class }
        meta::record::Details => { path description tags first_name default_version last_version other_versions }
        meta::record::DirectoryEntry => { name id group owner region created_ms state }
        meta::record::ETag => { md5 parts }
        meta::record::Event => { kind at_ms place ordinal bucket owner region key object version rule author }
        meta::record::EventQueue => { first next lost server until_ms }
        meta::record::Feed => { bucket began first next until_ms }
        meta::record::Group => { name created_ms members policies inline disabled }
        meta::record::KeyChange => { disabled expires_ms policy description }
        meta::record::Lock => { legal_hold retention }
        meta::record::NamedPolicy => { name text created_ms updated_ms }
        meta::record::ObjectLock => { default }
        meta::record::OidcProvider => { name client_ids thumbprints created_ms }
        meta::record::PartDigests => { md5 crc64 }
        meta::record::PartRecord => { number id modified_ms size md5 checksum body }
        meta::record::PolicyVersion => { number text created_ms }
        meta::record::Quota => { bytes objects }
        meta::record::RepairEntry => { hash queued_ms known }
        meta::record::Retention => { mode until_ms }
        meta::record::Role => { id name created_ms description trust max_session_seconds policies inline }
        meta::record::RoleChange => { description trust max_session_seconds }
        meta::record::Share => { quota held allotted lapses_ms uncounted ticket }
        meta::record::Shareable => { range chunks part }
        meta::record::UploadRecord => { id key owner initiated_ms attributes checksum }
        meta::record::Usage => { quota bytes objects counts_from }
        meta::record::UserRecord => { id name display_name access_key secret_key root created_ms }
        meta::record::UserRights => { disabled policies inline }
        meta::record::VersionRecord => { version modified_ms size etag checksum owner attributes body null }
        meta::record::VersionRecordV1 => { version modified_ms size etag checksum owner attributes body }
        meta::record::VersionRecordV2 => { version modified_ms size etag checksum owner attributes body }
        node::DiskStatus => { id path up usage }
        node::NodeOptions => { directories metadata_directories rpc advertise join mdns bootstrap_expect settings
            failures redundancy minio_defaults protocol certificates rack secret root master_keys metadata_groups
            segment_len reserve_bytes cache_bytes write_buffer_bytes is_restoring raft repair }
        node::NodeStatus => { cluster node epoch disks absent groups replicas }
        node::Plan => { alone left_out lost_nodes lost_disks survivors unrecovered newer_elsewhere damaged }
        node::Salvage => { directory damage corrected lost_records last_write_ms }
        node::Survivor => { path last_write_ms is_complete }
        placement::Tolerance => { disks nodes racks }
        raft::DiskDbOptions => { cache write_buffers column_families reserve }
        raft::Ended => { group replica disk broken is_lost why }
        raft::Hole => { family from to }
        raft::Patch => { obstacle }
        raft::ReplicaRecord => { cluster group replica retired }
        raft::ReplicaStatus => { group replica disk leads term leader last_index committed_index applied_index
            purged_index log_bytes proposed_entries proposed_commands installed_snapshots voters members broken }
        raft::ReplicaView => { voters is_joint last last_write_ms }
        raft::Settings => { heartbeat_ms election_min_ms election_max_ms leases retry_for entry_commands entry_bytes
            entries_in_flight queued_commands queued_bytes queued_queries log_cache_bytes log_bytes log_entries
            log_held_bytes append_bytes upkeep_every }
        raft::WriterStatistics => { requests syncs }
        repair::RepairOptions => { settle_ms copies_at_a_time rate least_rate lifecycle_day }
        server::Server => { address }
        server::Sockets => { address }
        supervisor::TaskProblem => { task disk panic seconds }
        text_file::Error => { path problem }
        types::BucketRule => { prefix suffix dedup average_chunk compression }
        types::ChunkId => { group hash }
        types::ClusterMap => { cluster epoch nodes disks groups generation settings layout storage_rule minio_defaults }
        types::ClusterSettings => { gc_grace_ms out_after_ms }
        types::DataLayout => { failures redundancy epoch copies shards retiring extra_copies shares }
        types::DiskEntry => { id node weight state }
        types::GroupEntry => { id replicas joining leaving }
        types::Incarnation => { incarnation instance }
        types::Joining => { replica disk replaces }
        types::Leaver => { disk position }
        types::LevelTooLow => { feature needed current }
        types::Levels => { required active }
        types::NodeEntry => { id address rack }
        types::OperationId => { issued_ms random }
        types::Pressure => { percent grace_ms active }
        types::Recovered => { id last first }
        types::Row => { epoch slots leaving }
        types::ShardTable => { scheme table }
        types::Slot => { disk filling }
        types::Stamp => { number id }
        types::StorageRule => { dedup average_chunk compression }
        types::VersionId => { log_index position }
        wire::Context => { cluster from to }
        wire::DamagedCopy => { len bad_blocks }
        wire::DiskCondition => { path file_system can_punch corrupt_copies corrupt_sample lost_segments
            has_unqueued_loss metadata }
        wire::DiskNews => { id lives began synced up capacity free chunks misplaced settled ended }
        wire::EndedNews => { group replica broken why }
        wire::Hello => { cluster node session version epoch generation disks old_copies places settled_per_minute leads
            }
        wire::Lead => { group term replica disk }
        wire::LevelReport => { cluster node supported levels disks old_gateways }
        wire::Listed => { id len touched_ms condemned_ms }
        wire::MetadataDamage => { families ranges objects obstacle }
        wire::NodeNews => { id up version epoch settled_per_minute disks }
        wire::Overview => { map nodes leaders refused }
        wire::PieceInfo => { id len stored_ms touched_ms is_marked }
        wire::Place => { disk node address life synced }
        wire::RangeReport => { filled released retired is_refilling }
        wire::RefusedNode => { node address why }
        wire::Release => { id epoch touched_ms }
        wire::RowVersion => { form rows number epoch }
        wire::ScrubStatus => { started_ms finished_ms checked corrupt chunks }
        wire::Stat => { len stored_ms }
        wire::View => { map up places }
        wire::WalkStatus => { requested finished_ms checked chunks condemned_bytes freed_bytes }
        wire::auth::SignedClaims => { context }
        wire::quic::Sending<u8> => { stream }
    }
}
