//! Imports every public path of release 0.4.0.

/// Imports items without binding their names, since some names occur in several modules.
macro_rules! paths {
    ($($($module:ident)::+ => $names:tt)*) => { $(paths!(@import [$($module)::+] $names);)* };
    (@import [$($module:tt)+] { $($name:ident)* }) => { use $($module)+::{$($name as _),*}; };
}

paths! {
    cairn_gateway => { access_log acl admin audit auth data error events gate gateway inventory lock middleware
        operation ops origin policy replication request router sealed server sse sts xml }
    cairn_gateway::access_log => { AccessLogs Deleted Ended Entry Log Logging Notes Seen Source }
    cairn_gateway::acl => { Acl Asked Canned EXACT_OWNER Grantee MAX_GRANTS Ownership Permission Who invalid_id }
    cairn_gateway::admin => { MAX_BODY_LEN export_metrics handle }
    cairn_gateway::audit => { Audit Destinations Places Trail }
    cairn_gateway::auth => { AuthError BadForm ChunkedPayload Decoder KeyCache Mismatch Parsed Payload Place RequestHead
        Rules SignedForm SignedRequest parse sign signing_key }
    cairn_gateway::auth::sign => { Credentials UNSIGNED_PAYLOAD Unsigned payload_hash presign sign_headers uri_encode }
    cairn_gateway::data => { AnswerRoom DataKey DataPath DataSettings Intake ReadError ReadPlan ResponseReservation Seal
        Since Stored checksum }
    cairn_gateway::data::checksum => { ALGORITHMS Asked DEFAULT Expected Hasher RequestedChecksum combines composite
        content_md5 decode element encode from_element from_name full_object header is_header len name of wanted }
    cairn_gateway::error => { Code S3Error }
    cairn_gateway::events => { Certificates Events Target }
    cairn_gateway::gate => { ACCOUNT Access Bucket CLAIMS Caller Explained Identity Library NO_KEY NO_KEY_NOR_BUCKETS
        Pass PolicyOutcome PublicAccessBlock Reach Rehearsal Rights Role Said Session abac admit_by_minio admit_listener
        admit_listener_to_all admit_listener_to_object admit_to_admin admit_to_buckets admit_to_entry
        admit_to_federation admit_to_grants admit_to_identities admit_to_new_bucket admit_to_role admit_to_session
        admit_to_source admit_to_table admit_to_target answer bucket_for_browsers explain grants is_confidential is_key
        is_key_of_trust owner would }
    cairn_gateway::gate::abac => { Facts TAG_KEYS TRANSITIVE_TAG_KEYS asks_for_entity check_bucket_tags check_distinct
        of_entity of_request }
    cairn_gateway::gate::grants => { Grant Grants Of Right }
    cairn_gateway::gate::owner => { admit buckets_with put }
    cairn_gateway::gateway => { Bounds ConsoleOptions Gateway Settings no_such_bucket unexpected }
    cairn_gateway::inventory => { run }
    cairn_gateway::lock => { Asked KEYS hold_name insert mode_name read_configuration read_legal_hold read_retention
        wants_bypass }
    cairn_gateway::middleware => { Outbound Service }
    cairn_gateway::operation => { MAX_KEY_LEN Operation Target Version parse_query website_of_host }
    cairn_gateway::ops => { annotation bucket grants multipart object write_user }
    cairn_gateway::ops::annotation => { delete get list put }
    cairn_gateway::ops::annotation::delete => { handle }
    cairn_gateway::ops::annotation::get => { handle }
    cairn_gateway::ops::annotation::list => { handle }
    cairn_gateway::ops::annotation::put => { handle }
    cairn_gateway::ops::bucket => { abac create_bucket delete_bucket delete_bucket_cors delete_bucket_ownership_controls
        delete_bucket_policy delete_bucket_tagging delete_public_access_block encryption get_bucket_acl get_bucket_cors
        get_bucket_location get_bucket_ownership_controls get_bucket_policy get_bucket_policy_status get_bucket_tagging
        get_bucket_versioning get_object_lock_configuration get_public_access_block head_bucket lifecycle list
        list_buckets list_object_versions list_objects list_objects_v2 listen logging not_there notification
        put_bucket_acl put_bucket_cors put_bucket_ownership_controls put_bucket_policy put_bucket_tagging
        put_bucket_versioning put_object_lock_configuration put_public_access_block resource_tags token unsupported
        website }
    cairn_gateway::ops::bucket::abac => { get put }
    cairn_gateway::ops::bucket::create_bucket => { bucket_name handle }
    cairn_gateway::ops::bucket::create_bucket::bucket_name => { is_valid of_view parse_point parse_view without_view }
    cairn_gateway::ops::bucket::delete_bucket => { handle }
    cairn_gateway::ops::bucket::delete_bucket_cors => { handle }
    cairn_gateway::ops::bucket::delete_bucket_ownership_controls => { handle }
    cairn_gateway::ops::bucket::delete_bucket_policy => { handle }
    cairn_gateway::ops::bucket::delete_bucket_tagging => { handle }
    cairn_gateway::ops::bucket::delete_public_access_block => { handle }
    cairn_gateway::ops::bucket::encryption => { delete get put }
    cairn_gateway::ops::bucket::get_bucket_acl => { handle }
    cairn_gateway::ops::bucket::get_bucket_cors => { handle }
    cairn_gateway::ops::bucket::get_bucket_location => { handle }
    cairn_gateway::ops::bucket::get_bucket_ownership_controls => { handle }
    cairn_gateway::ops::bucket::get_bucket_policy => { handle }
    cairn_gateway::ops::bucket::get_bucket_policy_status => { handle }
    cairn_gateway::ops::bucket::get_bucket_tagging => { handle }
    cairn_gateway::ops::bucket::get_bucket_versioning => { handle }
    cairn_gateway::ops::bucket::get_object_lock_configuration => { handle }
    cairn_gateway::ops::bucket::get_public_access_block => { handle }
    cairn_gateway::ops::bucket::head_bucket => { handle }
    cairn_gateway::ops::bucket::lifecycle => { delete get put }
    cairn_gateway::ops::bucket::list => { ListParams MAX_KEYS Owners Page encoding max_entries non_empty with_need
        write_version }
    cairn_gateway::ops::bucket::list_buckets => { handle }
    cairn_gateway::ops::bucket::list_object_versions => { handle }
    cairn_gateway::ops::bucket::list_objects => { handle }
    cairn_gateway::ops::bucket::list_objects_v2 => { handle }
    cairn_gateway::ops::bucket::listen => { handle to_bucket }
    cairn_gateway::ops::bucket::logging => { get put }
    cairn_gateway::ops::bucket::not_there => { empty empty_list missing owner_pays put_acceleration put_payer }
    cairn_gateway::ops::bucket::notification => { get put }
    cairn_gateway::ops::bucket::put_bucket_acl => { handle }
    cairn_gateway::ops::bucket::put_bucket_cors => { handle }
    cairn_gateway::ops::bucket::put_bucket_ownership_controls => { handle }
    cairn_gateway::ops::bucket::put_bucket_policy => { handle }
    cairn_gateway::ops::bucket::put_bucket_tagging => { handle }
    cairn_gateway::ops::bucket::put_bucket_versioning => { handle }
    cairn_gateway::ops::bucket::put_object_lock_configuration => { handle }
    cairn_gateway::ops::bucket::put_public_access_block => { handle }
    cairn_gateway::ops::bucket::resource_tags => { list tag untag }
    cairn_gateway::ops::bucket::token => { decode encode }
    cairn_gateway::ops::bucket::unsupported => { empty empty_list missing owner_pays put_acceleration put_payer }
    cairn_gateway::ops::bucket::website => { delete get put }
    cairn_gateway::ops::grants => { handle }
    cairn_gateway::ops::multipart => { abort complete create initiator list_parts list_uploads no_such_upload
        upload_part upload_part_copy }
    cairn_gateway::ops::multipart::abort => { handle }
    cairn_gateway::ops::multipart::complete => { handle location }
    cairn_gateway::ops::multipart::create => { handle }
    cairn_gateway::ops::multipart::list_parts => { handle }
    cairn_gateway::ops::multipart::list_uploads => { handle }
    cairn_gateway::ops::multipart::upload_part => { handle }
    cairn_gateway::ops::multipart::upload_part_copy => { handle }
    cairn_gateway::ops::object => { attributes copy_object delete_object delete_object_tagging delete_objects get_object
        get_object_acl get_object_attributes get_object_tagging head_object lock post_object put_object put_object_acl
        put_object_tagging refused rename_object update_object_encryption }
    cairn_gateway::ops::object::attributes => { DEFAULT_CONTENT_TYPE MAX_USER_METADATA_LEN as_sent from_headers
        override_headers to_headers website_redirect }
    cairn_gateway::ops::object::copy_object => { handle }
    cairn_gateway::ops::object::delete_object => { handle }
    cairn_gateway::ops::object::delete_object_tagging => { handle }
    cairn_gateway::ops::object::delete_objects => { MAX_BODY_LEN handle }
    cairn_gateway::ops::object::get_object => { handle }
    cairn_gateway::ops::object::get_object_acl => { handle }
    cairn_gateway::ops::object::get_object_attributes => { handle }
    cairn_gateway::ops::object::get_object_tagging => { handle }
    cairn_gateway::ops::object::head_object => { handle }
    cairn_gateway::ops::object::lock => { get_legal_hold get_retention put_legal_hold put_retention }
    cairn_gateway::ops::object::post_object => { handle }
    cairn_gateway::ops::object::put_object => { handle }
    cairn_gateway::ops::object::put_object_acl => { handle }
    cairn_gateway::ops::object::put_object_tagging => { handle }
    cairn_gateway::ops::object::refused => { closed restore }
    cairn_gateway::ops::object::rename_object => { handle }
    cairn_gateway::ops::object::update_object_encryption => { handle }
    cairn_gateway::origin => { Origin Peer }
    cairn_gateway::policy => { Asked Because Context Decision Fault Grantee Grounds Identity Kind Lookup MAX_LEN Network
        Owner Policy PolicySet Principal Session Source StatementRef Value Verdict builtin decide is_public minio }
    cairn_gateway::policy::builtin => { ALL CONSOLE_ADMIN DIAGNOSTICS READ_ONLY READ_WRITE WRITE_ONLY find }
    cairn_gateway::policy::minio => { standardize }
    cairn_gateway::replication => { Link Sender Store Target Targets targets }
    cairn_gateway::request => { Content Params Reply Request SignatureFacts Unread }
    cairn_gateway::router => { is_not_built route }
    cairn_gateway::sealed => { open overhead seal }
    cairn_gateway::server => { Hooks LATENCY_BUCKETS Limits Ports serve serve_auxiliary serve_with_idle_timeout tls }
    cairn_gateway::server::tls => { AcmeSettings Certificate Files Tls TlsError TlsOptions is_host }
    cairn_gateway::sse => { Anew Annotated Asked BucketEncryption Customer KeyService Kind NamedKeys Opened
        RequestedEncryption Resealed Sealing Token as_asked changed check_growth check_key_id guarded holds insert
        insert_new insert_of_annotation is_asked_for kept kept_checksum not_here of_parts of_upload open open_checksum
        reseal seal_anew sealed_anew }
    cairn_gateway::sts => { Directory Oidc }
    cairn_gateway::xml => { AccessControlPolicy CONTENT_TYPE CONTROL_NAMESPACE CompleteMultipartUpload CompletedPart
        Content CreateBucketConfiguration DeleteRequest Document Element Encoding MAX_DELETE_KEYS MAX_DEPTH
        MAX_DOCUMENT_LEN MAX_PARTS NAMESPACE ObjectToDelete Occurs PROLOG Reader Schema can_carry check_depth error
        event_name http_date invalid_element iso_8601 malformed malformed_because once read_cors read_grants
        read_lifecycle read_notification read_object_ownership read_public_access_block read_resource_tags read_tagging
        read_versioning read_website too_many trim url_encode write_acl write_cors write_grants write_lifecycle
        write_notification write_resource_tags write_tagging write_website }
}
