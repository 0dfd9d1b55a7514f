//! Names every public path, method, field and variant of release 0.2.0, so that removing one fails to compile.

#![allow(deprecated, unused_imports, reason = "the old names are what is being checked")]

/// Imports items without bringing their names into scope, since some names occur in several modules.
macro_rules! paths {
    ($($($module:ident)::+ => $names:tt)*) => { $(paths!(@import [$($module)::+] $names);)* };
    (@import [$($module:tt)+] { $($name:ident)* }) => { use cairn_gateway::$($module)+::{$($name as _),*}; };
}

paths! {
    access_log => { AccessLogs Deleted Ended Entry Log Logging Notes Seen Source }
    acl => { Acl Asked Canned Grantee MAX_GRANTS Ownership Permission Who invalid_id }
    admin => { MAX_BODY_LEN handle }
    audit => { Audit Places Trail }
    auth => { AuthError BadForm ChunkedPayload Decoder KeyCache Mismatch Parsed Payload Place RequestHead Rules
        SignedForm SignedRequest parse signing_key }
    auth::sign => { Credentials UNSIGNED_PAYLOAD Unsigned payload_hash presign sign_headers uri_encode }
    data => { AnswerRoom DataKey DataPath DataSettings Intake ReadError ReadPlan Seal Since Stored }
    data::checksum => { ALGORITHMS Asked DEFAULT Expected Hasher combines composite content_md5 decode element encode
        from_element from_name full_object header is_header len name of wanted }
    error => { Code S3Error }
    events => { Certificates Events Target }
    gate => { ACCOUNT Access Bucket CLAIMS Caller Explained Identity Library NO_KEY NO_KEY_NOR_BUCKETS Pass
        PublicAccessBlock Reach Rehearsal Rights Role Said Session admit_by_minio admit_listener admit_listener_to_all
        admit_to_admin admit_to_buckets admit_to_entry admit_to_federation admit_to_grants admit_to_identities
        admit_to_new_bucket admit_to_role admit_to_session admit_to_source admit_to_table admit_to_target answer
        bucket_for_browsers explain is_confidential is_key is_key_of_trust would }
    gate::abac => { Facts TAG_KEYS TRANSITIVE_TAG_KEYS asks_for_entity check_bucket_tags check_distinct of_entity
        of_request }
    gate::grants => { Grant Grants Of Right }
    gate::owner => { admit buckets_with put }
    gateway => { Bounds ConsoleOptions Gateway Settings no_such_bucket unexpected }
    inventory => { run }
    lock => { Asked KEYS hold_name insert mode_name read_configuration read_legal_hold read_retention wants_bypass }
    middleware => { Outbound Service }
    operation => { MAX_KEY_LEN Operation Target Version parse_query website_of_host }
    ops => { write_user }
    ops::annotation::delete => { handle }
    ops::annotation::get => { handle }
    ops::annotation::list => { handle }
    ops::annotation::put => { handle }
    ops::bucket::abac => { get put }
    ops::bucket::create_bucket => { handle }
    ops::bucket::delete_bucket => { handle }
    ops::bucket::delete_bucket_cors => { handle }
    ops::bucket::delete_bucket_ownership_controls => { handle }
    ops::bucket::delete_bucket_policy => { handle }
    ops::bucket::delete_bucket_tagging => { handle }
    ops::bucket::delete_public_access_block => { handle }
    ops::bucket::encryption => { delete get put }
    ops::bucket::get_bucket_acl => { handle }
    ops::bucket::get_bucket_cors => { handle }
    ops::bucket::get_bucket_location => { handle }
    ops::bucket::get_bucket_ownership_controls => { handle }
    ops::bucket::get_bucket_policy => { handle }
    ops::bucket::get_bucket_policy_status => { handle }
    ops::bucket::get_bucket_tagging => { handle }
    ops::bucket::get_bucket_versioning => { handle }
    ops::bucket::get_object_lock_configuration => { handle }
    ops::bucket::get_public_access_block => { handle }
    ops::bucket::head_bucket => { handle }
    ops::bucket::lifecycle => { delete get put }
    ops::bucket::list => { ListParams MAX_KEYS Owners Page encoding max_entries non_empty with_need write_version }
    ops::bucket::list_buckets => { handle }
    ops::bucket::list_object_versions => { handle }
    ops::bucket::list_objects => { handle }
    ops::bucket::list_objects_v2 => { handle }
    ops::bucket::listen => { handle to_bucket }
    ops::bucket::logging => { get put }
    ops::bucket::not_there => { empty empty_list missing owner_pays put_acceleration put_payer }
    ops::bucket::notification => { get put }
    ops::bucket::put_bucket_acl => { handle }
    ops::bucket::put_bucket_cors => { handle }
    ops::bucket::put_bucket_ownership_controls => { handle }
    ops::bucket::put_bucket_policy => { handle }
    ops::bucket::put_bucket_tagging => { handle }
    ops::bucket::put_bucket_versioning => { handle }
    ops::bucket::put_object_lock_configuration => { handle }
    ops::bucket::put_public_access_block => { handle }
    ops::bucket::resource_tags => { list tag untag }
    ops::bucket::token => { decode encode }
    ops::bucket::website => { delete get put }
    ops::grants => { handle }
    ops::multipart => { initiator no_such_upload }
    ops::multipart::abort => { handle }
    ops::multipart::complete => { handle location }
    ops::multipart::create => { handle }
    ops::multipart::list_parts => { handle }
    ops::multipart::list_uploads => { handle }
    ops::multipart::upload_part => { handle }
    ops::multipart::upload_part_copy => { handle }
    ops::object::attributes => { DEFAULT_CONTENT_TYPE MAX_USER_METADATA_LEN as_sent from_headers override_headers
        to_headers website_redirect }
    ops::object::copy_object => { handle }
    ops::object::delete_object => { handle }
    ops::object::delete_object_tagging => { handle }
    ops::object::delete_objects => { MAX_BODY_LEN handle }
    ops::object::get_object => { handle }
    ops::object::get_object_acl => { handle }
    ops::object::get_object_attributes => { handle }
    ops::object::get_object_tagging => { handle }
    ops::object::head_object => { handle }
    ops::object::lock => { get_legal_hold get_retention put_legal_hold put_retention }
    ops::object::post_object => { handle }
    ops::object::put_object => { handle }
    ops::object::put_object_acl => { handle }
    ops::object::put_object_tagging => { handle }
    ops::object::refused => { closed restore }
    ops::object::rename_object => { handle }
    ops::object::update_object_encryption => { handle }
    origin => { Origin Peer }
    policy => { Asked Because Context Decision Fault Grantee Grounds Identity Kind Lookup MAX_LEN Network Owner Policy
        Principal Session Source StatementRef Value Verdict decide is_public }
    policy::builtin => { ALL CONSOLE_ADMIN DIAGNOSTICS READ_ONLY READ_WRITE WRITE_ONLY find }
    request => { Content Params Reply Request SignatureFacts Unread }
    router => { is_not_built route }
    sealed => { open overhead seal }
    server => { Hooks LATENCY_BUCKETS Limits Ports serve }
    server::tls => { AcmeSettings Certificate Files Tls TlsError TlsOptions is_host }
    sse => { Anew Annotated Asked BucketEncryption Customer KeyService Kind NamedKeys Opened Sealing Token as_asked
        changed check_growth check_key_id guarded holds insert insert_new insert_of_annotation is_asked_for kept
        kept_checksum not_here of_parts of_upload open open_checksum seal_anew sealed_anew }
    sts => { Directory Oidc }
    xml => { AccessControlPolicy CONTENT_TYPE CONTROL_NAMESPACE CompleteMultipartUpload CompletedPart Content
        CreateBucketConfiguration DeleteRequest Document Element Encoding MAX_DELETE_KEYS MAX_DEPTH MAX_DOCUMENT_LEN
        MAX_PARTS NAMESPACE ObjectToDelete Occurs PROLOG Reader Schema can_carry check_depth error event_name http_date
        iso_8601 malformed once read_cors read_grants read_lifecycle read_notification read_object_ownership
        read_public_access_block read_resource_tags read_tagging read_versioning read_website trim url_encode write_acl
        write_cors write_grants write_lifecycle write_notification write_resource_tags write_tagging write_website }
}

macro_rules! methods {
    ($($type:ty => { $($name:tt)* })*) => { $($(let _ = <$type>::$name;)*)* };
}

#[test]
fn methods_and_associated_constants_exist() {
    use cairn_gateway::*;
    methods! {
        access_log::AccessLogs => { want finish }
        access_log::Entry => { new }
        access_log::Log => { of }
        access_log::Logging => { decode encode parse acl write day key }
        access_log::Source => { of }
        acl::Acl => { of_owner encode decode grants is_public headers }
        acl::Asked => { from_headers is_owners }
        acl::Canned => { named list }
        acl::Grantee => { uri group }
        acl::Ownership => { NAMES named name has_acls encode decode }
        acl::Permission => { name named of_bucket of_object }
        audit::Audit => { start finish }
        auth::ChunkedPayload => { is_signed trailers }
        auth::Decoder => { new push finish }
        auth::SignedForm => { signed_ms verify }
        auth::SignedRequest => { access_key place is_version2 presigned_headers verify verify_cached signed_ms }
        data::DataKey => { new random secret tells_md5 etag seal_inline open_inline seal_apart open_apart }
        data::DataPath => { new store read open retouch }
        data::DataSettings => { validate }
        data::Intake => { from_headers up_to }
        data::checksum::Asked => { computed from_headers or }
        data::checksum::Hasher => { new update finish }
        error::Code => { as_str status message }
        error::S3Error => { new header message }
        events::Events => { new }
        events::Target => { webhook broker name }
        gate::Access => { find gateway caller bucket key entry owner version is_confidential pass also allow missing
            admit_acl admit_tags admit_with_new admit_lock with_tags with_lock admit_to_upload admit_to_read take_in
            settings done found may_also }
        gate::Bucket => { check_lockable check_acl check_kept_acl take_in is_fresh is_of weight }
        gate::Identity => { anonymous stand_in in_session guest federated tagged needs_policy is_federated with_rights
            rights is_root is_anonymous session is_guest user_id arn principal of_user }
        gate::Library => { new rights rights_of role has }
        gate::Rehearsal => { new judge }
        gate::Rights => { is_empty narrowed_by narrowed }
        gate::Role => { arn }
        gate::grants::Grants => { decode encode has_room count users set tidy list find could_allow }
        gate::grants::Of => { named text }
        gateway::Gateway => { new data settings finish_access_logs display_name forget_users forget_bucket }
        lock::Asked => { from_headers tell label_of_upload label }
        middleware::Service => { new }
        operation::Operation => { as_str }
        operation::Target => { level parse of_website }
        operation::Version => { parse which }
        ops::bucket::list::ListParams => { parse after_marker encode_where_needed write_echo }
        ops::bucket::list::Owners => { name write }
        ops::bucket::list::Page => { fetch next next_marker document owners }
        origin::Origin => { of }
        policy::Context => { new with_capacity leave_open look_up }
        policy::Network => { parse contains }
        policy::Policy => { parse nothing statement text kind mentions could_allow evaluate check_bucket
            check_principals names_owners }
        request::Params => { get has }
        request::Request => { read_document without_body }
        request::Unread => { new into_body take }
        server::tls::Certificate => { load is_for begins expires }
        server::tls::Tls => { load by_acme }
        sse::Annotated => { new open sealing open_annotation }
        sse::Asked => { from_headers }
        sse::BucketEncryption => { decode encode parse write }
        sse::Customer => { keyring }
        sse::KeyService => { vault kes }
        sse::NamedKeys => { parse with_service find first }
        sse::Sealing => { new of_copy key takes share holds }
        sts::Oidc => { name }
        xml::AccessControlPolicy => { parse }
        xml::CompleteMultipartUpload => { parse }
        xml::CreateBucketConfiguration => { parse }
        xml::DeleteRequest => { parse }
        xml::Document => { new with_capacity within plain open open_with close text named content text_opt word number
            id etag encoded time finish finish_without_prolog reply }
        xml::Element => { parse find all get }
        xml::Reader => { of_setting new child text skip finish }
        xml::Schema => { read write write_into }
    }
}

macro_rules! fields {
    ($($type:ty => { $($name:tt)* })*) => { $($(let _ = |value: &$type| { let _ = &value.$name; };)*)* };
}

#[test]
fn fields_exist() {
    use cairn_gateway::*;
    fields! {
        access_log::Deleted => { key version error }
        access_log::Ended => { id host_id at_ms status error sent object_len total_ms turn_around_ms version by_acl step
            }
        access_log::Entry => { log source seen ended }
        access_log::Logging => { bucket prefix }
        access_log::Notes => { by_acl deleted source_len }
        access_log::Seen => { row method uri protocol bucket key origin referer user_agent host caller signature }
        acl::Acl => { 0 }
        acl::Who => { user ignore_public }
        audit::Places => { file max_file_len webhook syslog }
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
        data::checksum::Asked => { algorithm expected }
        error::S3Error => { code message details headers }
        events::Certificates => { trusted identity }
        gate::Bucket => { entry owner epoch policy is_public block ownership acl versioning lifecycle lock cors website
            grants encryption keys logging tells tags abac }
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
            object_ownership keyring named_keys encrypt oidc oidc_networks directory requests_per_key open_uploads
            max_object_len bounds console console_options audit access_log_every events }
        lock::Asked => { retention legal_hold }
        operation::Target => { bucket key query virtual_host }
        ops::bucket::list::ListParams => { prefix delimiter max_keys encoding }
        ops::bucket::list::Page => { entries more }
        origin::Origin => { address secure }
        origin::Peer => { address secure }
        policy::Asked => { principal action resource context }
        policy::Decision => { allowed because }
        policy::Fault => { path problem }
        policy::Grounds => { user groups narrowing bucket owner }
        policy::Identity => { arn account canonical_id name id in_session tags }
        policy::Owner => { account canonical_id }
        policy::Session => { arn id of }
        policy::StatementRef => { index sid grantee }
        request::Params => { 0 }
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
        sse::Anew => { value is_locked }
        sse::BucketEncryption => { kind blocks_customers }
        sse::Opened => { record bytes key }
        sts::Directory => { url lookup user_base user_filter group_base group_filter }
        sts::Oidc => { issuer client_ids claim }
        xml::AccessControlPolicy => { owner list }
        xml::CompleteMultipartUpload => { parts }
        xml::CompletedPart => { number etag checksums }
        xml::CreateBucketConfiguration => { location_constraint tags }
        xml::DeleteRequest => { objects quiet }
        xml::Element => { name text children }
        xml::ObjectToDelete => { key version_id etag last_modified size }
        xml::Schema => { 0 }
    }
}

macro_rules! variants {
    ($($type:ty => { $($name:tt)* })*) => { $($({ type Enum = $type; let _ = |value: &Enum| matches!(value, Enum::$name { .. }); })*)* };
}

#[test]
fn variants_exist() {
    use cairn_gateway::*;
    variants! {
        acl::Asked => { Nothing Canned Grants }
        acl::Canned => { Private PublicRead PublicReadWrite AuthenticatedRead AwsExecRead BucketOwnerRead
            BucketOwnerFullControl LogDeliveryWrite }
        acl::Grantee => { User AllUsers AuthenticatedUsers LogDelivery }
        acl::Ownership => { BucketOwnerEnforced BucketOwnerPreferred ObjectWriter Unset }
        acl::Permission => { Read Write ReadAcp WriteAcp FullControl }
        auth::AuthError => { TwoMechanisms UnsupportedMechanism UnknownMechanism InvalidVersion2 IncompleteVersion2
            InvalidExpires Malformed WrongRegion NoDate ClosedService TimeTooSkewed NotYetValid Expired HeadersNotSigned
            NoContentSha256 BadContentSha256 BadHeader SignatureDoesNotMatch BodySignatureDoesNotMatch Truncated
            MalformedChunk MalformedTrailer }
        auth::BadForm => { Missing Wrong }
        auth::Parsed => { Anonymous Signed }
        auth::Payload => { Unsigned Sha256 UpTo Chunked }
        auth::Place => { Header Query }
        data::ReadError => { Unavailable Lost Sealed Busy Manifest }
        data::checksum::Expected => { Anything Value Trailer }
        data::checksum::Hasher => { Crc Md5 Sha1 Sha256 Sha512 XxHash64 XxHash3 XxHash128 }
        error::Code => { AccessControlListNotSupported AccessDenied AccessForbidden AnnotationLimitExceeded
            AnnotationNameTooLong AuthorizationHeaderMalformed AuthorizationQueryParametersError BadDigest BadRequest
            BucketAlreadyExists BucketAlreadyOwnedByYou BucketNotEmpty ConditionalRequestConflict EncryptionTypeMismatch
            EntityTooLarge EntityTooSmall ExpiredToken IdempotencyParameterMismatch
            IllegalVersioningConfigurationException IllegalLocationConstraintException IncompleteBody InternalError
            InvalidAccessKeyId InvalidAnnotationName InvalidArgument InvalidBucketAclWithObjectOwnership
            InvalidBucketState InvalidBucketName InvalidDigest InvalidEncryptionAlgorithmError InvalidLocationConstraint
            InvalidPart InvalidPartOrder InvalidPolicyDocument InvalidPrefix InvalidRange InvalidRequest
            InvalidRetentionPeriod InvalidStorageClass InvalidToken InvalidTargetBucketForLogging InvalidTag InvalidURI
            InvalidWriteOffset KMSNotFoundException KeyTooLongError MalformedACLError MalformedPOSTRequest
            MalformedPolicy MalformedTrailerError MalformedXML MaxMessageLengthExceeded MaxPostPreDataLengthExceeded
            MetadataTooLarge InvalidObjectState MethodNotAllowed MissingContentLength MissingRequestBodyError
            MissingSecurityHeader NoSuchAnnotation NoSuchBucket NoSuchBucketPolicy NoSuchCORSConfiguration
            NoSuchConfiguration NoSuchKey NoSuchLifecycleConfiguration NoSuchObjectLockConfiguration
            NoSuchPublicAccessBlockConfiguration NoSuchTagSet NoSuchUpload NoSuchVersion NoSuchWebsiteConfiguration
            NotImplemented NotModified ObjectLockConfigurationNotFoundError OperationAborted
            OwnershipControlsNotFoundError PreconditionFailed QuotaExceeded ReplicationConfigurationNotFoundError
            RequestHeaderSectionTooLarge RequestTimeout RequestTimeTooSkewed
            ServerSideEncryptionConfigurationNotFoundError ServiceUnavailable SignatureDoesNotMatch SlowDown StorageFull
            TooManyConfigurations TooManyParts UnexpectedContent UnresolvableGrantByEmailAddress UnsupportedMediaType
            XAmzContentSHA256Mismatch DeleteConflict EntityAlreadyExists InvalidInput LimitExceeded
            MalformedPolicyDocument NoSuchEntity NoSuchUser UserAlreadyExists UserHasBuckets ExpiredTokenException
            ConcurrentModification PackedPolicyTooLarge InvalidParameterValue IDPCommunicationError InvalidIdentityToken
            XMinioAdminConfigBadJSON XMinioAdminGroupNotEmpty XMinioAdminInvalidArgument XMinioAdminInvalidSecretKey
            XMinioAdminNoSuchGroup XMinioAdminNoSuchPolicy XMinioAdminNoSuchUser XMinioAdminPolicyChangeAlreadyApplied
            XMinioIAMPolicyInUse XMinioInvalidIAMCredentials InvalidAction InvalidClientTokenId
            MissingAuthenticationToken ServiceFailure Throttling UnmodifiableEntity ValidationError }
        gate::Reach => { All Own }
        gate::Said => { Allowed Denied Nothing }
        gate::grants::Of<'static> => { Key Start }
        gate::grants::Right => { Read Write }
        operation::Operation => { ListBuckets CreateBucket HeadBucket DeleteBucket GetBucketLocation GetBucketVersioning
            GetBucketAcl ListObjects ListObjectsV2 ListObjectVersions ListMultipartUploads DeleteObjects GetObject
            HeadObject PutObject CopyObject DeleteObject GetObjectAttributes GetObjectAcl CreateMultipartUpload
            UploadPart UploadPartCopy CompleteMultipartUpload AbortMultipartUpload ListParts PostObject
            PutBucketVersioning PutBucketAcl PutObjectAcl GetBucketAbac PutBucketAbac GetBucketAccelerateConfiguration
            PutBucketAccelerateConfiguration DeleteBucketAnalyticsConfiguration GetBucketAnalyticsConfiguration
            ListBucketAnalyticsConfigurations PutBucketAnalyticsConfiguration DeleteBucketCors GetBucketCors
            PutBucketCors DeleteBucketEncryption GetBucketEncryption PutBucketEncryption
            DeleteBucketIntelligentTieringConfiguration GetBucketIntelligentTieringConfiguration
            ListBucketIntelligentTieringConfigurations PutBucketIntelligentTieringConfiguration
            DeleteBucketInventoryConfiguration GetBucketInventoryConfiguration ListBucketInventoryConfigurations
            PutBucketInventoryConfiguration DeleteBucketLifecycle GetBucketLifecycleConfiguration
            PutBucketLifecycleConfiguration GetBucketLogging PutBucketLogging
            UpdateBucketMetadataAnnotationTableConfiguration DeleteBucketMetadataConfiguration
            GetBucketMetadataConfiguration CreateBucketMetadataConfiguration
            UpdateBucketMetadataInventoryTableConfiguration UpdateBucketMetadataJournalTableConfiguration
            DeleteBucketMetadataTableConfiguration GetBucketMetadataTableConfiguration
            CreateBucketMetadataTableConfiguration DeleteBucketMetricsConfiguration GetBucketMetricsConfiguration
            ListBucketMetricsConfigurations PutBucketMetricsConfiguration GetBucketNotificationConfiguration
            PutBucketNotificationConfiguration GetObjectLockConfiguration PutObjectLockConfiguration
            DeleteBucketOwnershipControls GetBucketOwnershipControls PutBucketOwnershipControls DeleteBucketPolicy
            GetBucketPolicy PutBucketPolicy GetBucketPolicyStatus DeletePublicAccessBlock GetPublicAccessBlock
            PutPublicAccessBlock DeleteBucketReplication GetBucketReplication PutBucketReplication
            GetBucketRequestPayment PutBucketRequestPayment CreateSession DeleteBucketTagging GetBucketTagging
            PutBucketTagging DeleteBucketWebsite GetBucketWebsite PutBucketWebsite DeleteObjectAnnotation
            GetObjectAnnotation ListObjectAnnotations PutObjectAnnotation UpdateObjectEncryption GetObjectLegalHold
            PutObjectLegalHold RenameObject RestoreObject GetObjectRetention PutObjectRetention SelectObjectContent
            DeleteObjectTagging GetObjectTagging PutObjectTagging GetObjectTorrent GetPart GetBucketDefaultStorageClass
            PutBucketDefaultStorageClass TagResource UntagResource ListTagsForResource ListenBucketNotification
            ListenNotification }
        operation::Version => { Current Null Id }
        policy::Because<'static> => { Root Owner Allows Acl Grant Denies SomeKeys Nothing Narrowed OwnAccount
            OtherAccount }
        policy::Grantee => { Caller Everyone Parent Account }
        policy::Kind => { Identity Bucket Session Trust }
        policy::Principal<'static> => { Anonymous Root User Session Service Federated }
        policy::Source => { User Group Narrowing Bucket }
        policy::Value<'static> => { Text Flag Number Address Time Hash }
        policy::Verdict<'static> => { Allow Deny Silent }
        request::Content => { Unsigned Sha256 Chunked }
        server::tls::TlsError => { File Listen Library }
        sse::Asked => { Nothing S3 Kms Customer }
        sse::Kind => { S3 Kms }
        xml::Content => { Text OneOf Children Choice }
        xml::Encoding => { Plain Url Least }
        xml::Occurs => { Once Optional Any }
    }
}

/// Methods with generic parameters cannot be named without arguments. The closures are never called.
#[test]
fn generic_methods_exist() {
    use cairn_gateway::ops::bucket::list::{Owners, Page};
    use cairn_gateway::*;

    fn any<T>() -> T {
        unreachable!()
    }

    let _ = || {
        let _ = auth::SignedForm::parse(|_| None, &auth::Rules::s3(""));
        let _ = error::S3Error::with(any(), "").detail("", "");
        let _ = policy::Policy::check_keys(any(), |_| true);
        any::<policy::Context<'_>>().with("", "").push("", "");
        let _ = sse::Customer::from_headers(any(), || true);
        let _ = sse::Customer::of_source(any(), || true);
        xml::Document::display(any(), "", 0);
        Page::write(any(), any(), any(), |_, _, _| ());
    };
    let _ = async |access: &gate::Access| {
        let _ = data::DataPath::store_stream(any(), any(), futures::stream::empty(), 0, any(), true, None).await;
        let _ = Owners::of(any(), std::iter::empty()).await;
        let _ = access.query(|_| any()).await;
        let _ = access.command(|_| any()).await;
        let _ = access.command_from(access, |_| any()).await;
        let _ = access.command_as(any(), |_| any()).await;
        let _ = access.set(any(), None, |_| any()).await;
        let _ = access.change(any(), |_| any()).await;
    };
}

#[test]
fn a_routed_row_has_a_handler_field() {
    let _ = || cairn_gateway::router::route(unreachable(), unreachable(), unreachable()).map(|row| &row.handler);

    fn unreachable<T>() -> T {
        unreachable!()
    }
}

#[test]
fn an_exhaustive_literal_of_stored_compiles() {
    let _ =
        |size, md5, checksum, body, since, seal| cairn_gateway::data::Stored { size, md5, checksum, body, since, seal };
}
