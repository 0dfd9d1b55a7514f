//! Names the inherent methods and associated constants of release 0.4.0's public types.

use cairn_gateway::*;

macro_rules! methods {
    ($($type:ty => { $($name:ident)* })*) => { $($(let _ = <$type>::$name;)*)* };
}

#[test]
fn methods_and_associated_constants_exist() {
    methods! {
        access_log::AccessLogs => { want are_wanted push finish }
        access_log::Entry => { new }
        access_log::Log => { of }
        access_log::Logging => { decode encode parse acl write day key }
        access_log::Source => { of }
        acl::Acl => { of_owner encode decode grants grants_without is_public headers }
        acl::Asked => { from_headers is_owners needs_acl_permission }
        acl::Canned => { named list }
        acl::Grantee => { uri group }
        acl::Ownership => { NAMES named name has_acls encode decode }
        acl::Permission => { name named of_bucket of_object }
        audit::Audit => { start finish has_files begin begin_traced }
        audit::Trail => { iam_parameters command existing_key about place subject operation claimed certified signed_by
            watch source_opened failed version ended key changed_key further failed_on_page page_error for_trace forget
            }
        auth::ChunkedPayload => { is_signed trailers }
        auth::Decoder => { new push finish }
        auth::Mismatch => { signed_headers }
        auth::SignedForm => { signed_ms verify }
        auth::SignedRequest => { access_key place is_version2 presigned_headers verify verify_cached signed_ms }
        data::DataKey => { new random secret tells_md5 etag seal_inline open_inline seal_apart open_apart }
        data::DataPath => { new with_rule default_rule level check_second_node store store_with_digests store_to_quorum
            read digest open reserve_response reserve_backup_response protect protect_source wait_for_space retouch }
        data::DataSettings => { validate }
        data::Intake => { from_headers up_to }
        data::ResponseReservation => { hold }
        data::Since => { now }
        data::checksum::Hasher => { new update finish }
        data::checksum::RequestedChecksum => { computed from_headers or check }
        error::S3Error => { new header of_destination message }
        events::Events => { new start target wake }
        events::Target => { webhook broker name }
        gate::Access => { find gateway caller bucket key entry owner version is_confidential pass missing admit_acl
            admit_tags admit_with_new admit_lock new_object_owner_and_acl take_in settings done found with_tags
            with_lock resolve_tags resolve_acl resolve_kms_key resolve_object admit_to_upload also also_if allow
            allow_if admit_to_read admit_to_read_version may_also may_on admit_to_kms_key is_view site
            admit_to_replicate admit_destinations }
        gate::Bucket => { record_no_quota recently_had_no_quota check_lockable check_acl check_kept_acl
            new_object_owner_and_acl take_in is_fresh is_of weight }
        gate::Identity => { anonymous stand_in in_session guest federated tagged needs_policy has_owner_rights
            is_federated with_signer signer with_rights rights is_root is_anonymous session is_guest user_id arn
            principal of_user }
        gate::Library => { new rights rights_of role has }
        gate::Pass => { with_location }
        gate::PublicAccessBlock => { ALL union }
        gate::Rehearsal => { new judge }
        gate::Rights => { is_empty narrowed_by narrowed }
        gate::Role => { arn }
        gate::grants::Grants => { decode encode has_room limits count users set tidy list find could_allow }
        gate::grants::Of => { named text }
        gateway::Gateway => { client directory_entry free_bucket_name sealed root_query root_command new server_errors
            space allow_faults faults has_minio_defaults ignores_acl cluster_id level data settings users providers
            documents rates uploads_left access_logs listeners tracer node_of logged_out finish_access_logs
            user_by_access_key user_by_name display_name user_by_id check_grantees refresh_users forget_users
            has_identity_provider is_locked_out known_bucket forget_bucket bucket_key_check master_key_problem
            missing_master_keys set_status_credentials configured_root }
        lock::Asked => { from_headers tell label_of_upload label }
        middleware::Service => { new handle_boxed }
        operation::Target => { level parse of_website }
        operation::Version => { parse which }
        ops::bucket::list::ListParams => { parse after_marker encode_where_needed write_echo }
        ops::bucket::list::Owners => { name write }
        ops::bucket::list::Page => { fetch next next_marker document owners }
        origin::Origin => { of }
        origin::Peer => { client_tls_version }
        policy::Context => { new with_capacity leave_open for_every_resource restrict cache_in look_up }
        policy::Network => { parse contains }
        policy::Policy => { check_bucket check_principals allows_explicitly could_allow_explicitly could_deny
            denies_equivalent parse nothing statement text kind mentions could_allow evaluate parse_shared names_owners
            }
        replication::Link => { new }
        replication::Sender => { start finish }
        replication::Store => { with_client with_transport send_raw with_session_token send read read_once document put
            send_once once presigned signing_as name is_cairn credentials signing_region list_bucket_names probe }
        replication::Targets => { new all allows names approves usable_by set_comparer comparer access_key wake signal
            last_error set_last_error }
        request::Params => { get has }
        request::Request => { read_document unsigned without_body }
        request::Unread => { new into_body take }
        server::tls::Certificate => { load is_for begins expires }
        server::tls::Tls => { load by_acme }
        sse::Annotated => { new open sealing open_annotation }
        sse::BucketEncryption => { decode encode parse write }
        sse::Customer => { keyring }
        sse::KeyService => { vault kes generate open }
        sse::NamedKeys => { parse with_service service find first }
        sse::RequestedEncryption => { from_headers }
        sse::Sealing => { new of_copy key takes share holds }
        sts::Directory => { with_starttls server_url }
        sts::Oidc => { name }
        xml::AccessControlPolicy => { parse }
        xml::CompleteMultipartUpload => { parse }
        xml::CreateBucketConfiguration => { parse }
        xml::DeleteRequest => { parse }
        xml::Document => { new with_capacity within plain open open_with close text named content text_opt word number
            id etag encoded time finish finish_without_prolog reply }
        xml::Element => { parse find all get }
        xml::Reader => { of_setting new child text skip finish end }
        xml::Schema => { read write write_into }
    }
}
