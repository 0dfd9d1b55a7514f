//! Names the inherent methods and associated constants of release 0.4.0's public types.

use cairn_storage::*;

macro_rules! methods {
    ($($type:ty => { $($name:ident)* })*) => { $($(let _ = <$type>::$name;)*)* };
}

#[test]
fn methods_and_associated_constants_exist() {
    methods! {
        buffer::Buffer => { take freeze }
        buffer::Gathered => { new memory push finish }
        chunk::ChunkStore => { add_candidates withdraw_candidates delete_candidates disk_cursor next_on_disk open
            open_with_index put share get touch condemn drop_condemned stat list stat_with_damage list_with_damage
            corrupt_copies lost_segments can_punch removed_bytes inspect verify usage set_reserve failed failure
            check_index until_failed is_far_from_full close start_worklists work_additions losses_scanned work
            change_work list_span delete_untouched note set_note }
        chunk::Damage => { is_gone }
        chunk::LostSegments => { record_loss noticed scanned awaits_scan list }
        chunk::Worklist => { ALL }
        client::Client => { new with_cache send needed level map refreshed_map disk repair_disk is_up is_local
            scarce_memory reports overview query command command_judged_by command_of clock_problem }
        client::mdns::Announcement => { new }
        client::remote::CallError => { is_unknown_route }
        client::remote::Remote => { new set_cluster note_newer take_newer set_places hello view waiting raft repair_disk
            call call_as beat set_place responsive_address newer_map level_report look_up_at_leader batched_to report
            scarce_memory overview relay_overview relay_reports seeds }
        client::remote::seeds::Seeds => { best mistake claims log_outsiders }
        client::upgrade::Survey => { blockers }
        cluster::Ballot => { new place load_or_make store forget next }
        cluster::CertificateFiles => { load }
        cluster::Credentials => { new secret are_given tls }
        cluster::Directory => { begin_anew }
        cluster::Identity => { write replicas has_sibling life }
        cluster::RootCredentials => { new random }
        cluster::Secret => { new random as_bytes corrected }
        cluster::diagnosis::Facts => { problems problems_given report down_reason has_pending_changes is_changing
            tolerance tolerance_given is_data_unavailable late_voters describe }
        cluster::peers::Peers => { new introduce superseded admit admit_to note_refused refused conflicting_process
            other_process note_exit hear place_own note_own place_of responding_address is_up places addresses to_greet
            up free capacity_and_free silent_for ended leader latest_election news depends_on_relays note_failure
            request response hear_beat }
        cluster::peers::SavedState => { load is_like has_places_like save }
        cluster::recovery::Recovery => { load unreadable save forget apply leave_out }
        cluster::report::DiskReport => { failure has_damaged_metadata is_being_repaired }
        cluster::report::NodeReport => { has_lost }
        descriptors::Budget => { plan install table_cache }
        memory::Budget => { limit install }
        memory::Charge => { new bytes }
        memory::Part => { ALL name }
        meta::Command => { deletes grows bodies_mut needs_prefetch level scopes }
        meta::GroupStore => { export_reader snapshot_reader open group applied query query_until query_in_memory wipe
            prefetch key_prefix local_records object_url objects_in }
        meta::Query => { at resume is_point }
        meta::RootCommand => { level }
        meta::SnapshotReader => { marker }
        meta::archive::Archive => { query into_reader }
        meta::archive::ChunkScanner => { push finish }
        meta::archive::GroupReader => { query }
        meta::command::DeleteTarget => { demands }
        meta::command::NewEntity => { named }
        meta::command::WriteCondition => { judge }
        meta::lifecycle::Calendar => { due }
        meta::lifecycle::Rule => { ends_at aborts aborts_at }
        meta::lifecycle::Walk => { new transitions step }
        meta::notification::Rule => { is_about overlaps }
        meta::queries::Settings => { get }
        meta::record::Amount => { object bytes }
        meta::record::AnnotationSet => { of decode encode }
        meta::record::Attributes => { label set_label clear_replication has_good_labels }
        meta::record::ChunkEntry => { new opaque at }
        meta::record::ChunkSpan => { entry }
        meta::record::DefaultRetention => { since }
        meta::record::Details => { NONE among }
        meta::record::Entity => { as_str is_same_tag }
        meta::record::EventQueue => { waiting }
        meta::record::Label => { level }
        meta::record::Lock => { decode encode lets_delete }
        meta::record::ObjectLock => { decode encode }
        meta::record::Period => { ms }
        meta::record::Quota => { allows has_room }
        meta::record::Retention => { strengthen lets_change }
        meta::record::Setting => { ALL level tag from_tag }
        meta::record::Share => { PROVISIONAL_MS allows has_room }
        meta::record::Usage => { allows has_room }
        meta::record::VersionRecord => { is_delete_marker }
        meta::record::Versioning => { named }
        meta::synthetic::Load => { new first batch batch_of_objects object_key }
        node::MetadataMove => { plan directory kind is_relink run }
        node::Node => { start start_with_reserve client map ready is_ready problems rpc_address secret keyring
            root_credentials status watcher shutdown }
        node::NodeOptions => { validate }
        node::Recovering => { plan plan_with_secret what go close }
        node::Salvaging => { plan what adopt }
        node::Watcher => { is_ready status }
        placement::Tolerance => { of promised keeps_promise covers weakest }
        queue::Permits => { new available try_acquire acquire }
        queue::Size => { of }
        raft::AloneError => { is_damage }
        raft::DiskDb => { open disk database share_disk statistics began synced failure fail is_compacting
            set_compacting unflushed_bytes stored_bytes replicas close note_read_error is_damaged holes fatal_damage
            set_repair_obstacle damaged_objects known_damage contain_damage scan_for_damage is_exhausted
            may_be_exhausted measure_space reclaim make_room }
        raft::OpenError => { is_loss }
        raft::PreparedRepair => { fetch }
        raft::Replicas => { relay_election is_caught_up is_stored_by_all_voters is_sending_snapshot lagging_voters
            add_learner_as_leader set_voters_as_leader leads_joint_membership leads_committed_membership
            committed_voters new start_replica remove_disk stop_replica hand_over hand_over_to_any retire_replica
            initialize set_members prefer_member runs ended local_replicas status leader elected ready shutdown
            elect_local_groups add_learner change_membership handle propose_stamped set_space_level set_rooms leave_disk
            leave_starved stalled_leaders }
        raft::Room => { of }
        reload::PollTimer => { new wait }
        repair::Pace => { new take made settled per_minute }
        repair::Scrub => { open start status }
        repair::WalkProgress => { request status request_early_sweep early_sweep }
        seal::Keyring => { parse warning ambiguous_line of_cluster with_that_of_cluster seal open seal_text open_text
            key_ids portable_key with_portable_key seal_secret_key open_secret_key has_key_of }
        seal::PortableKey => { to_bytes from_bytes }
        seal::transport::Receiver => { new public_key open }
        server::Server => { start stop }
        server::Sockets => { bind }
        supervisor::Task<supervisor::Exit> => { run spawn }
        supervisor::Task<supervisor::StopDisk> => { run }
        text_file::Error => { is_not_found }
        text_file::TextFile => { open private mode bytes text pem }
        types::AverageChunk => { ALL bytes }
        types::BucketRule => { is_empty has_filter_of }
        types::BucketRules => { MAX_RULES MAX_FILTER_LEN rules resolve }
        types::ChunkId => { LEN of to_bytes from_bytes with_shard piece shard form chunk }
        types::ClusterMap => { level copies lacks_second_node nodes_up_to_three pins_pieces_on succeeded_by supersedes
            metadata_groups places_like group disk node }
        types::ClusterSettings => { gc_grace_ms out_after_ms differing or whole }
        types::Compression => { ALL }
        types::DataLayout => { FULL_SHARE level wanted_copies share uses_ranges scheme form_for current_tables tables
            table belongs_on assignment_epoch }
        types::Dedup => { ALL }
        types::DiskEntry => { accepts_chunks }
        types::Generation => { next last has_lost stamp of_stamp of }
        types::Grace => { FLOOR of manifests_ms chunks_ms collect_every walk_every touch_every_ms }
        types::GroupEntry => { new all }
        types::Incarnation => { begin is was_lived }
        types::Level => { V1 V2 V3 V4 V5 V6 NEWEST require }
        types::Levels => { at merge }
        types::ManifestId => { ascending }
        types::OperationId => { new }
        types::Pressure => { changed is_caused_by }
        types::Row => { position holders }
        types::Scheme => { MAX_WIDTH new data parity width applies_to shards shard id_span }
        types::Shard => { scheme index }
        types::Table => { MAX_ROWS new rows rows_mut number_of row_of id_span }
        wire::Context => { check }
        wire::DiskCondition => { MAX_LISTED }
        wire::Pieces => { new }
        wire::Protocol => { alpn }
        wire::Signer => { new sign }
        wire::Stale => { judge code }
        wire::Stat => { is_trusted }
        wire::Verifier => { new challenge verify }
        wire::auth::SignedClaims => { check }
        wire::quic::Sending<u8> => { new finished }
        wire::tls::Authority => { new issue }
        wire::tls::Tls => { new server client }
    }
}
