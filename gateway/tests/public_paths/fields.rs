//! Names the public fields of release 0.4.0's public structs.

use cairn_gateway::*;

macro_rules! fields {
    ($($type:ty => { $($name:ident)* })*) => { $(let _ = |value: &$type| { $(let _ = &value.$name;)* };)* };
}

#[test]
fn fields_exist() {
    fields! {
        access_log::Deleted => { key version error }
        access_log::Ended => { id host_id at_ms status error sent object_len total_ms turn_around_ms version by_acl step
            }
        access_log::Entry => { log source seen ended }
        access_log::Logging => { bucket prefix }
        access_log::Notes => { by_acl deleted source_len }
        access_log::Seen => { row method uri protocol bucket key origin referer user_agent host caller signature }
        acl::Who => { user ignore_public }
        audit::Destinations => { file max_file_len webhook syslog }
        auth::Mismatch => { access_key signature_provided string_to_sign canonical_request }
        auth::RequestHead => { method raw_path raw_query headers bucket_of_host }
        auth::Rules => { region any_region version2 service normalise_path assumed_body_hash }
        auth::SignedForm => { access_key }
        auth::sign::Credentials => { access_key secret_key }
        auth::sign::Unsigned => { method raw_path raw_query headers }
        data::DataSettings => { chunk_size inline_max pool_bytes background_bytes chunks_in_flight read_ahead_bytes
            read_pool_bytes recent_bytes stall idle pool_wait disk_timeout hedge_after third_copy_wait
            third_copy_patience }
        data::Intake => { body payload length limit content_md5 checksum may_inline key }
        data::ReadPlan => { manifest spans first last key }
        data::Stored => { size md5 checksum body since seal }
        data::checksum::RequestedChecksum => { algorithm expected }
        error::S3Error => { code message details headers }
        events::Certificates => { trusted identity }
        gate::Bucket => { entry owner epoch policy is_public block ownership acl versioning lifecycle lock cors website
            grants encryption keys logging tells tags abac replicates fork storage_rules }
        gate::Explained => { allowed because statement }
        gate::Identity => { id owner name display_name }
        gate::PublicAccessBlock => { block_public_acls ignore_public_acls block_public_policy restrict_public_buckets }
        gate::Rights => { user groups narrowing }
        gate::Role => { id name tags trust rights max_session_seconds }
        gate::Session => { by parent federated_id facts }
        gate::grants::Grant => { right until_ms }
        gateway::Bounds => { url_len document_len xml_depth parts open_uploads_per_user body_timeout }
        gateway::ConsoleOptions => { s3_url session oidc_scopes oidc_secret }
        gateway::Settings => { region any_region sigv2 domains website_domains storage_classes trusted_proxies
            cors_origins object_ownership keyring named_keys encrypt oidc oidc_networks directory requests_per_key
            open_uploads max_object_len bounds console console_options audit access_log_every events replication }
        lock::Asked => { retention legal_hold }
        operation::Target => { bucket key query virtual_host }
        ops::bucket::list::ListParams => { prefix delimiter max_keys encoding }
        ops::bucket::list::Page => { entries more }
        origin::Origin => { address secure }
        origin::Peer => { address secure }
        policy::Asked => { principal action resource context }
        policy::Decision => { allowed because }
        policy::Fault => { path problem }
        policy::Identity => { arn account canonical_id name id in_session tags }
        policy::Owner => { account canonical_id }
        policy::PolicySet => { user groups narrowing bucket owner }
        policy::Session => { arn id of }
        policy::StatementRef => { index sid grantee }
        replication::Target => { name endpoint buckets }
        request::Request => { id caller method bucket key query version document_len virtual_host headers signature peer
            trail payload body }
        request::SignatureFacts => { kind version signed_ms content }
        server::Hooks => { ready metrics limits tls }
        server::Limits => { connections connections_per_address lane lane_time head_bytes headers head_timeout min_rate
            write_window read_window shutdown }
        server::Ports => { s3 console }
        server::tls::AcmeSettings => { domains directory email state http }
        server::tls::Files => { certificate key }
        server::tls::TlsOptions => { http2 client_ca }
        sse::BucketEncryption => { kind blocks_customers }
        sse::Opened => { record bytes key }
        sse::Resealed => { value is_locked }
        sts::Directory => { url lookup user_base user_filter group_base group_filter }
        sts::Oidc => { issuer client_ids claim }
        xml::AccessControlPolicy => { owner list }
        xml::CompleteMultipartUpload => { parts }
        xml::CompletedPart => { number etag checksums }
        xml::CreateBucketConfiguration => { location_constraint tags }
        xml::DeleteRequest => { objects quiet }
        xml::Element => { name text children }
        xml::ObjectToDelete => { key version_id etag last_modified size }
    }
}
