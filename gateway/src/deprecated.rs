//! The released names of renamed items. Each module here is re-exported by the facade's module of the same path.
//!
//! The compiler warns of a deprecated type alias or constant, but not of a deprecated `pub use`.

#[deprecated(note = "renamed to `minio_encryption`")]
pub mod sealed {
    pub use crate::minio_encryption::*;
}

pub mod audit {
    #[deprecated(note = "renamed to `AuditDestinations`")]
    pub type Places = crate::audit::AuditDestinations;

    #[deprecated(note = "renamed to `AuditLog`")]
    pub use crate::audit::AuditLog as Audit;

    #[deprecated(note = "renamed to `AuditDestinations`")]
    pub type Destinations = crate::audit::AuditDestinations;

    #[deprecated(note = "renamed to `AuditTrail`")]
    pub use crate::audit::AuditTrail as Trail;
}

pub mod data {
    #[deprecated(note = "renamed to `ResponseReservation`")]
    pub type AnswerRoom = crate::data::ResponseReservation;

    #[deprecated(note = "renamed to `IncomingBody`")]
    pub type Intake = crate::data::IncomingBody;

    #[deprecated(note = "renamed to `NonceAndTag`")]
    pub use crate::data::NonceAndTag as Seal;

    #[deprecated(note = "renamed to `AgeTimer`")]
    pub type Since = crate::data::AgeTimer;

    #[deprecated(note = "renamed to `UploadedBody`")]
    pub type Stored = crate::data::UploadedBody;

    pub mod checksum {
        #[deprecated(note = "renamed to `RequestedChecksum`")]
        pub type Asked = crate::data::checksum::RequestedChecksum;

        #[deprecated(note = "renamed to `DEFAULT_ALGORITHM`")]
        pub use crate::data::checksum::DEFAULT_ALGORITHM as DEFAULT;

        #[deprecated(note = "renamed to `ExpectedChecksum`")]
        pub use crate::data::checksum::ExpectedChecksum as Expected;

        #[deprecated(note = "renamed to `ChecksumHasher`")]
        pub use crate::data::checksum::ChecksumHasher as Hasher;

        #[deprecated(note = "renamed to `is_combinable`")]
        pub use crate::data::checksum::is_combinable as combines;

        #[deprecated(note = "renamed to `combine_composite`")]
        pub use crate::data::checksum::combine_composite as composite;

        #[deprecated(note = "renamed to `parse_content_md5`")]
        pub use crate::data::checksum::parse_content_md5 as content_md5;

        #[deprecated(note = "renamed to `decode_checksum`")]
        pub use crate::data::checksum::decode_checksum as decode;

        #[deprecated(note = "renamed to `xml_element_name`")]
        pub use crate::data::checksum::xml_element_name as element;

        #[deprecated(note = "renamed to `format_checksum_base64`")]
        pub use crate::data::checksum::format_checksum_base64 as encode;

        #[deprecated(note = "renamed to `algorithm_from_element`")]
        pub use crate::data::checksum::algorithm_from_element as from_element;

        #[deprecated(note = "renamed to `algorithm_from_name`")]
        pub use crate::data::checksum::algorithm_from_name as from_name;

        #[deprecated(note = "renamed to `combine_full_object`")]
        pub use crate::data::checksum::combine_full_object as full_object;

        #[deprecated(note = "renamed to `header_name`")]
        pub use crate::data::checksum::header_name as header;

        #[deprecated(note = "renamed to `digest_len`")]
        pub use crate::data::checksum::digest_len as len;

        #[deprecated(note = "renamed to `algorithm_name`")]
        pub use crate::data::checksum::algorithm_name as name;

        #[deprecated(note = "renamed to `compute`")]
        pub use crate::data::checksum::compute as of;

        #[deprecated(note = "renamed to `parse_algorithm_header`")]
        pub use crate::data::checksum::parse_algorithm_header as wanted;
    }
}

pub mod gate {
    #[deprecated(note = "renamed to `authorize_and_dispatch`")]
    pub use crate::gate::authorize_and_dispatch as answer;

    #[allow(deprecated)]
    pub use cairn_gateway_core::deprecated::{
        admit_listener_to_object, admit_to_federation, admit_to_identities, admit_to_role, admit_to_target, explain,
    };

    #[deprecated(note = "renamed to `PolicyOutcome`")]
    pub type Said = crate::gate::PolicyOutcome;

    #[deprecated(note = "renamed to `ACCOUNT_ID`")]
    pub use crate::gate::ACCOUNT_ID as ACCOUNT;

    #[deprecated(note = "renamed to `BucketAccess`")]
    pub type Access = crate::gate::BucketAccess;

    #[deprecated(note = "renamed to `POLICY_CLAIMS`")]
    pub use crate::gate::POLICY_CLAIMS as CLAIMS;

    #[deprecated(note = "renamed to `ExplainedDecision`")]
    pub type Explained = crate::gate::ExplainedDecision;

    #[deprecated(note = "renamed to `CallerIdentity`")]
    pub type Identity = crate::gate::CallerIdentity;

    #[deprecated(note = "renamed to `PolicyLibrary`")]
    pub type Library = crate::gate::PolicyLibrary;

    #[deprecated(note = "renamed to `PLACEHOLDER_KEY_PREFIX`")]
    pub use crate::gate::PLACEHOLDER_KEY_PREFIX as NO_KEY;

    #[deprecated(note = "renamed to `NO_OWN_BUCKETS_KEY_PREFIX`")]
    pub use crate::gate::NO_OWN_BUCKETS_KEY_PREFIX as NO_KEY_NOR_BUCKETS;

    #[deprecated(note = "renamed to `AuthorizedPass`")]
    pub use crate::gate::AuthorizedPass as Pass;

    #[deprecated(note = "renamed to `AdminReach`")]
    pub use crate::gate::AdminReach as Reach;

    #[deprecated(note = "renamed to `PolicySimulation`")]
    pub type Rehearsal = crate::gate::PolicySimulation;

    #[deprecated(note = "renamed to `IdentityPolicies`")]
    pub type Rights = crate::gate::IdentityPolicies;

    #[deprecated(note = "renamed to `CachedRole`")]
    pub type Role = crate::gate::CachedRole;

    #[deprecated(note = "renamed to `CallerSession`")]
    pub type Session = crate::gate::CallerSession;

    #[deprecated(note = "renamed to `authorize_minio_admin_call`")]
    pub use crate::gate::authorize_minio_admin_call as admit_by_minio;

    #[deprecated(note = "renamed to `authorize_bucket_listener`")]
    pub use crate::gate::authorize_bucket_listener as admit_listener;

    #[deprecated(note = "renamed to `authorize_global_listener`")]
    pub use crate::gate::authorize_global_listener as admit_listener_to_all;

    #[deprecated(note = "renamed to `authorize_root_only`")]
    pub use crate::gate::authorize_root_only as admit_to_admin;

    #[deprecated(note = "renamed to `authorize_list_buckets`")]
    pub use crate::gate::authorize_list_buckets as admit_to_buckets;

    #[deprecated(note = "renamed to `authorize_listed_object`")]
    pub use crate::gate::authorize_listed_object as admit_to_entry;

    #[deprecated(note = "renamed to `authorize_grants_request`")]
    pub use crate::gate::authorize_grants_request as admit_to_grants;

    #[deprecated(note = "renamed to `authorize_create_bucket`")]
    pub use crate::gate::authorize_create_bucket as admit_to_new_bucket;

    #[deprecated(note = "renamed to `check_own_session_not_denied`")]
    pub use crate::gate::check_own_session_not_denied as admit_to_session;

    #[deprecated(note = "renamed to `authorize_copy_source`")]
    pub use crate::gate::authorize_copy_source as admit_to_source;

    #[deprecated(note = "renamed to `authorize_user_table_read`")]
    pub use crate::gate::authorize_user_table_read as admit_to_table;

    #[deprecated(note = "renamed to `get_or_load_bucket_rate_limited`")]
    pub use crate::gate::get_or_load_bucket_rate_limited as bucket_for_browsers;

    #[deprecated(note = "renamed to `is_transport_confidential`")]
    pub use crate::gate::is_transport_confidential as is_confidential;

    #[deprecated(note = "renamed to `is_known_condition_key`")]
    pub use crate::gate::is_known_condition_key as is_key;

    #[deprecated(note = "renamed to `is_known_trust_policy_key`")]
    pub use crate::gate::is_known_trust_policy_key as is_key_of_trust;

    #[deprecated(note = "renamed to `simulate_caller_policies`")]
    pub use crate::gate::simulate_caller_policies as would;

    pub mod abac {
        #[deprecated(note = "renamed to `ConditionFacts`")]
        pub use crate::gate::abac::ConditionFacts as Facts;

        #[deprecated(note = "renamed to `uses_entity_tags`")]
        pub use crate::gate::abac::uses_entity_tags as asks_for_entity;

        #[deprecated(note = "renamed to `check_distinct_tag_keys`")]
        pub use crate::gate::abac::check_distinct_tag_keys as check_distinct;

        #[deprecated(note = "renamed to `entity_tag_facts`")]
        pub use crate::gate::abac::entity_tag_facts as of_entity;

        #[deprecated(note = "renamed to `request_tag_facts`")]
        pub use crate::gate::abac::request_tag_facts as of_request;

        #[deprecated(note = "renamed to `check_bucket_tag_keys_distinct`")]
        pub use crate::gate::abac::check_bucket_tag_keys_distinct as check_bucket_tags;
    }

    pub mod grants {
        #[deprecated(note = "renamed to `ObjectGrant`")]
        pub type Grant = crate::gate::grants::ObjectGrant;

        #[deprecated(note = "renamed to `ObjectGrants`")]
        pub use crate::gate::grants::ObjectGrants as Grants;

        #[deprecated(note = "renamed to `GrantScope`")]
        pub use crate::gate::grants::GrantScope as Of;

        #[deprecated(note = "renamed to `ObjectGrantRight`")]
        pub use crate::gate::grants::ObjectGrantRight as Right;
    }

    pub mod owner {
        #[deprecated(note = "renamed to `authorize_as_owner`")]
        pub use crate::gate::owner::authorize_as_owner as admit;

        #[deprecated(note = "renamed to `list_buckets_with_setting`")]
        pub use crate::gate::owner::list_buckets_with_setting as buckets_with;

        #[deprecated(note = "renamed to `put_object_as_owner`")]
        pub use crate::gate::owner::put_object_as_owner as put;
    }
}

pub mod ops {
    pub mod bucket {
        #[deprecated(note = "renamed to `unsupported`")]
        pub mod not_there {
            pub use crate::ops::bucket::unsupported::*;
        }

        pub mod create_bucket {
            pub mod bucket_name {
                #[deprecated(note = "renamed to `history_view_name`")]
                pub use crate::ops::bucket::create_bucket::bucket_name::history_view_name as of_view;

                #[deprecated(note = "renamed to `parse_history_point`")]
                pub use crate::ops::bucket::create_bucket::bucket_name::parse_history_point as parse_point;

                #[deprecated(note = "renamed to `parse_history_view_name`")]
                pub use crate::ops::bucket::create_bucket::bucket_name::parse_history_view_name as parse_view;

                #[deprecated(note = "renamed to `strip_view_suffix`")]
                pub use crate::ops::bucket::create_bucket::bucket_name::strip_view_suffix as without_view;
            }
        }

        pub mod list {
            #[deprecated(note = "renamed to `OwnerNames`")]
            pub use crate::ops::bucket::list::OwnerNames as Owners;

            #[deprecated(note = "renamed to `ObjectListPage`")]
            pub type Page = crate::ops::bucket::list::ObjectListPage;

            #[deprecated(note = "renamed to `parse_encoding_type`")]
            pub use crate::ops::bucket::list::parse_encoding_type as encoding;

            #[deprecated(note = "renamed to `parse_capped_page_limit`")]
            pub use crate::ops::bucket::list::parse_capped_page_limit as max_entries;

            #[deprecated(note = "renamed to `non_empty_param`")]
            pub use crate::ops::bucket::list::non_empty_param as non_empty;

            #[deprecated(note = "renamed to `effective_encoding`")]
            pub use crate::ops::bucket::list::effective_encoding as with_need;

            #[deprecated(note = "renamed to `write_version_fields`")]
            pub use crate::ops::bucket::list::write_version_fields as write_version;
        }

        pub mod listen {
            #[deprecated(note = "renamed to `listen_to_bucket`")]
            pub use crate::ops::bucket::listen::listen_to_bucket as to_bucket;
        }

        pub mod token {
            #[deprecated(note = "renamed to `decode_continuation_token`")]
            pub use crate::ops::bucket::token::decode_continuation_token as decode;

            #[deprecated(note = "renamed to `encode_continuation_token`")]
            pub use crate::ops::bucket::token::encode_continuation_token as encode;
        }

        pub mod unsupported {
            #[deprecated(note = "renamed to `serve_empty_configuration`")]
            pub use crate::ops::bucket::unsupported::serve_empty_configuration as empty;

            #[deprecated(note = "renamed to `serve_empty_configuration_list`")]
            pub use crate::ops::bucket::unsupported::serve_empty_configuration_list as empty_list;

            #[deprecated(note = "renamed to `require_bucket_then_fail_with`")]
            pub use crate::ops::bucket::unsupported::require_bucket_then_fail_with as missing;

            #[deprecated(note = "renamed to `get_request_payment`")]
            pub use crate::ops::bucket::unsupported::get_request_payment as owner_pays;

            #[deprecated(note = "renamed to `accept_only_bucket_owner_payer`")]
            pub use crate::ops::bucket::unsupported::accept_only_bucket_owner_payer as put_payer;

            #[deprecated(note = "renamed to `accept_suspended_acceleration`")]
            pub use crate::ops::bucket::unsupported::accept_suspended_acceleration as put_acceleration;
        }
    }

    pub mod multipart {

        #[deprecated(note = "renamed to `upload_initiator`")]
        pub use crate::ops::multipart::upload_initiator as initiator;

        pub mod complete {
            #[deprecated(note = "renamed to `object_url`")]
            pub use crate::ops::multipart::complete::object_url as location;
        }
    }

    pub mod object {
        pub mod attributes {
            #[deprecated(note = "renamed to `to_header_value`")]
            pub use crate::ops::object::attributes::to_header_value as as_sent;

            #[deprecated(note = "renamed to `parse_attribute_headers`")]
            pub use crate::ops::object::attributes::parse_attribute_headers as from_headers;

            #[deprecated(note = "renamed to `insert_attribute_headers`")]
            pub use crate::ops::object::attributes::insert_attribute_headers as to_headers;

            #[deprecated(note = "renamed to `parse_website_redirect`")]
            pub use crate::ops::object::attributes::parse_website_redirect as website_redirect;
        }

        pub mod refused {
            #[deprecated(note = "renamed to `reject_retired_operation`")]
            pub use crate::ops::object::refused::reject_retired_operation as closed;

            #[deprecated(note = "renamed to `reject_restore`")]
            pub use crate::ops::object::refused::reject_restore as restore;
        }
    }
}

pub mod policy {
    #[deprecated(note = "renamed to `decide_request`")]
    pub use crate::policy::decide_request as decide;

    #[deprecated(note = "renamed to `PolicySet`")]
    pub type Grounds<'a> = crate::policy::PolicySet<'a>;

    #[deprecated(note = "renamed to `PolicyRequest`")]
    pub use crate::policy::PolicyRequest as Asked;

    #[deprecated(note = "renamed to `DecisionReason`")]
    pub use crate::policy::DecisionReason as Because;

    #[deprecated(note = "renamed to `ConditionContext`")]
    pub use crate::policy::ConditionContext as Context;

    #[deprecated(note = "renamed to `AccessDecision`")]
    pub use crate::policy::AccessDecision as Decision;

    #[deprecated(note = "renamed to `PolicyError`")]
    pub type Fault = crate::policy::PolicyError;

    #[deprecated(note = "renamed to `PrincipalMatch`")]
    pub use crate::policy::PrincipalMatch as Grantee;

    #[deprecated(note = "renamed to `PrincipalIdentity`")]
    pub use crate::policy::PrincipalIdentity as Identity;

    #[deprecated(note = "renamed to `PolicyKind`")]
    pub use crate::policy::PolicyKind as Kind;

    #[deprecated(note = "renamed to `ConditionLookup`")]
    pub use crate::policy::ConditionLookup as Lookup;

    #[deprecated(note = "renamed to `MAX_POLICY_LEN`")]
    pub use crate::policy::MAX_POLICY_LEN as MAX_LEN;

    #[deprecated(note = "renamed to `IpNetwork`")]
    pub type Network = crate::policy::IpNetwork;

    #[deprecated(note = "renamed to `ResourceOwner`")]
    pub use crate::policy::ResourceOwner as Owner;

    #[deprecated(note = "renamed to `PrincipalSession`")]
    pub use crate::policy::PrincipalSession as Session;

    #[deprecated(note = "renamed to `PolicySource`")]
    pub use crate::policy::PolicySource as Source;

    #[deprecated(note = "renamed to `ConditionValue`")]
    pub use crate::policy::ConditionValue as Value;

    #[deprecated(note = "renamed to `PolicyVerdict`")]
    pub use crate::policy::PolicyVerdict as Verdict;

    #[deprecated(note = "renamed to `is_policy_public`")]
    pub use crate::policy::is_policy_public as is_public;

    pub mod builtin {
        #[deprecated(note = "renamed to `BUILTIN_POLICIES`")]
        pub use crate::policy::builtin::BUILTIN_POLICIES as ALL;

        #[deprecated(note = "renamed to `find_builtin_policy`")]
        pub use crate::policy::builtin::find_builtin_policy as find;
    }

    pub mod minio {
        #[deprecated(note = "renamed to `standardize_policy`")]
        pub use crate::policy::minio::standardize_policy as standardize;
    }
}

pub mod sse {
    #[deprecated(note = "renamed to `ResealedBucketKeys`")]
    pub type Anew = crate::sse::ResealedBucketKeys;

    #[deprecated(note = "renamed to `RequestedEncryption`")]
    pub type Asked = crate::sse::RequestedEncryption;

    #[deprecated(note = "renamed to `reseal`")]
    pub use crate::sse::reseal as seal_anew;

    #[deprecated(note = "renamed to `AnnotationEncryption`")]
    pub use crate::sse::AnnotationEncryption as Annotated;

    #[deprecated(note = "renamed to `CustomerKey`")]
    pub use crate::sse::CustomerKey as Customer;

    #[deprecated(note = "renamed to `DefaultEncryptionKind`")]
    pub use crate::sse::DefaultEncryptionKind as Kind;

    #[deprecated(note = "renamed to `KmsKeys`")]
    pub type NamedKeys = crate::sse::KmsKeys;

    #[deprecated(note = "renamed to `DecryptedObject`")]
    pub type Opened = crate::sse::DecryptedObject;

    #[deprecated(note = "renamed to `ResealedBucketKeys`")]
    pub type Resealed = crate::sse::ResealedBucketKeys;

    #[deprecated(note = "renamed to `ObjectEncryption`")]
    pub type Sealing = crate::sse::ObjectEncryption;

    #[deprecated(note = "renamed to `VaultTokenSource`")]
    pub use crate::sse::VaultTokenSource as Token;

    #[deprecated(note = "renamed to `rebuild_encryption_headers`")]
    pub use crate::sse::rebuild_encryption_headers as as_asked;

    #[deprecated(note = "renamed to `encryption_changed_error`")]
    pub use crate::sse::encryption_changed_error as changed;

    #[deprecated(note = "renamed to `check_append_encryption`")]
    pub use crate::sse::check_append_encryption as check_growth;

    #[deprecated(note = "renamed to `validate_kms_key_id`")]
    pub use crate::sse::validate_kms_key_id as check_key_id;

    #[deprecated(note = "renamed to `noop_if_encryption_changed`")]
    pub use crate::sse::noop_if_encryption_changed as guarded;

    #[deprecated(note = "renamed to `is_encryption_current`")]
    pub use crate::sse::is_encryption_current as holds;

    #[deprecated(note = "renamed to `insert_encryption_headers`")]
    pub use crate::sse::insert_encryption_headers as insert;

    #[deprecated(note = "renamed to `insert_new_object_headers`")]
    pub use crate::sse::insert_new_object_headers as insert_new;

    #[deprecated(note = "renamed to `insert_annotation_headers`")]
    pub use crate::sse::insert_annotation_headers as insert_of_annotation;

    #[deprecated(note = "renamed to `is_encryption_requested`")]
    pub use crate::sse::is_encryption_requested as is_asked_for;

    #[deprecated(note = "renamed to `encrypt_attributes_if_enabled`")]
    pub use crate::sse::encrypt_attributes_if_enabled as kept;

    #[deprecated(note = "renamed to `encrypt_checksum_if_keyed`")]
    pub use crate::sse::encrypt_checksum_if_keyed as kept_checksum;

    #[deprecated(note = "renamed to `unsupported_header_error`")]
    pub use crate::sse::unsupported_header_error as not_here;

    #[deprecated(note = "renamed to `unseal_key_for_stored_parts`")]
    pub use crate::sse::unseal_key_for_stored_parts as of_parts;

    #[deprecated(note = "renamed to `authorize_part_and_unseal_key`")]
    pub use crate::sse::authorize_part_and_unseal_key as of_upload;

    #[deprecated(note = "renamed to `authorize_and_decrypt_object`")]
    pub use crate::sse::authorize_and_decrypt_object as open;

    #[deprecated(note = "renamed to `decrypt_or_clear_checksum`")]
    pub use crate::sse::decrypt_or_clear_checksum as open_checksum;

    #[deprecated(note = "renamed to `reseal_keys_of_bucket`")]
    pub use crate::sse::reseal_keys_of_bucket as reseal;

    #[deprecated(note = "renamed to `reseal_with_kms_key`")]
    pub use crate::sse::reseal_with_kms_key as sealed_anew;
}

pub mod access_log {
    #[deprecated(note = "renamed to `AccessLogBuffer`")]
    pub type AccessLogs = crate::access_log::AccessLogBuffer;

    #[deprecated(note = "renamed to `LoggedDeletion`")]
    pub type Deleted = crate::access_log::LoggedDeletion;

    #[deprecated(note = "renamed to `LoggedOutcome`")]
    pub type Ended = crate::access_log::LoggedOutcome;

    #[deprecated(note = "renamed to `AccessLogEntry`")]
    pub type Entry = crate::access_log::AccessLogEntry;

    #[deprecated(note = "renamed to `AccessLogTarget`")]
    pub use crate::access_log::AccessLogTarget as Log;

    #[deprecated(note = "renamed to `LoggingConfiguration`")]
    pub type Logging = crate::access_log::LoggingConfiguration;

    #[deprecated(note = "renamed to `AccessLogNotes`")]
    pub type Notes = crate::access_log::AccessLogNotes;

    #[deprecated(note = "renamed to `LoggedRequest`")]
    pub type Seen = crate::access_log::LoggedRequest;

    #[deprecated(note = "renamed to `LoggedCopySource`")]
    pub type Source = crate::access_log::LoggedCopySource;
}

pub mod acl {
    #[deprecated(note = "renamed to `RequestedAcl`")]
    pub use crate::acl::RequestedAcl as Asked;

    #[deprecated(note = "renamed to `CannedAcl`")]
    pub use crate::acl::CannedAcl as Canned;

    #[deprecated(note = "renamed to `EXACT_OWNER_HEADER`")]
    pub use crate::acl::EXACT_OWNER_HEADER as EXACT_OWNER;

    #[deprecated(note = "renamed to `ObjectOwnership`")]
    pub use crate::acl::ObjectOwnership as Ownership;

    #[deprecated(note = "renamed to `AclPermission`")]
    pub use crate::acl::AclPermission as Permission;

    #[deprecated(note = "renamed to `AclCaller`")]
    pub type Who = crate::acl::AclCaller;

    #[deprecated(note = "renamed to `invalid_grantee_id_error`")]
    pub use crate::acl::invalid_grantee_id_error as invalid_id;
}

pub mod auth {
    #[deprecated(note = "renamed to `FormSignatureError`")]
    pub use crate::auth::FormSignatureError as BadForm;

    #[deprecated(note = "renamed to `AwsChunkedDecoder`")]
    pub type Decoder = crate::auth::AwsChunkedDecoder;

    #[deprecated(note = "renamed to `SigningKeyCache`")]
    pub use crate::auth::SigningKeyCache as KeyCache;

    #[deprecated(note = "renamed to `SignatureMismatch`")]
    pub type Mismatch = crate::auth::SignatureMismatch;

    #[deprecated(note = "renamed to `ParsedAuth`")]
    pub use crate::auth::ParsedAuth as Parsed;

    #[deprecated(note = "renamed to `PayloadEncoding`")]
    pub use crate::auth::PayloadEncoding as Payload;

    #[deprecated(note = "renamed to `SignatureLocation`")]
    pub use crate::auth::SignatureLocation as Place;

    #[deprecated(note = "renamed to `SignatureRules`")]
    pub type Rules = crate::auth::SignatureRules;

    #[deprecated(note = "renamed to `parse_and_precheck_auth`")]
    pub use crate::auth::parse_and_precheck_auth as parse;

    #[deprecated(note = "renamed to `derive_signing_key`")]
    pub use crate::auth::derive_signing_key as signing_key;

    pub mod sign {
        #[deprecated(note = "renamed to `SigningCredentials`")]
        pub use crate::auth::sign::SigningCredentials as Credentials;

        #[deprecated(note = "renamed to `RequestToSign`")]
        pub use crate::auth::sign::RequestToSign as Unsigned;

        #[deprecated(note = "renamed to `presigned_query`")]
        pub use crate::auth::sign::presigned_query as presign;

        #[deprecated(note = "renamed to `build_signature_headers`")]
        pub use crate::auth::sign::build_signature_headers as sign_headers;
    }
}

pub mod events {
    #[deprecated(note = "renamed to `OutboundCertificates`")]
    pub use crate::events::OutboundCertificates as Certificates;

    #[deprecated(note = "renamed to `EventTargets`")]
    pub use crate::events::EventTargets as Events;

    #[deprecated(note = "renamed to `EventTarget`")]
    pub type Target = crate::events::EventTarget;
}

pub mod gateway {
    #[deprecated(note = "renamed to `RequestBounds`")]
    pub type Bounds = crate::gateway::RequestBounds;

    #[deprecated(note = "renamed to `GatewaySettings`")]
    pub type Settings = crate::gateway::GatewaySettings;

    #[deprecated(note = "renamed to `log_unexpected_state`")]
    pub use crate::gateway::log_unexpected_state as unexpected;
}

pub mod inventory {
    #[deprecated(note = "renamed to `run_inventory_scheduler`")]
    pub use crate::inventory::run_inventory_scheduler as run;
}

pub mod lock {
    #[deprecated(note = "renamed to `RequestedLock`")]
    pub type Asked = crate::lock::RequestedLock;

    #[deprecated(note = "renamed to `LOCK_CONDITION_KEYS`")]
    pub use crate::lock::LOCK_CONDITION_KEYS as KEYS;

    #[deprecated(note = "renamed to `legal_hold_name`")]
    pub use crate::lock::legal_hold_name as hold_name;

    #[deprecated(note = "renamed to `insert_lock_headers`")]
    pub use crate::lock::insert_lock_headers as insert;

    #[deprecated(note = "renamed to `lock_mode_name`")]
    pub use crate::lock::lock_mode_name as mode_name;

    #[deprecated(note = "renamed to `read_lock_configuration`")]
    pub use crate::lock::read_lock_configuration as read_configuration;

    #[deprecated(note = "renamed to `requests_governance_bypass`")]
    pub use crate::lock::requests_governance_bypass as wants_bypass;

    #[deprecated(note = "renamed to `parse_retention_xml`")]
    pub use crate::lock::parse_retention_xml as read_retention;
}

pub mod middleware {
    #[deprecated(note = "renamed to `OutboundBody`")]
    pub type Outbound = crate::middleware::OutboundBody;

    #[deprecated(note = "renamed to `GatewayService`")]
    pub type Service = crate::middleware::GatewayService;
}

pub mod operation {
    #[deprecated(note = "renamed to `RequestTarget`")]
    pub type Target = crate::operation::RequestTarget;

    #[deprecated(note = "renamed to `RequestedVersion`")]
    pub use crate::operation::RequestedVersion as Version;

    #[deprecated(note = "renamed to `website_bucket_of_host`")]
    pub use crate::operation::website_bucket_of_host as website_of_host;
}

pub mod origin {
    #[deprecated(note = "renamed to `ClientOrigin`")]
    pub type Origin = crate::origin::ClientOrigin;

    #[deprecated(note = "renamed to `RemotePeer`")]
    pub type Peer = crate::origin::RemotePeer;
}

pub mod replication {
    #[deprecated(note = "renamed to `TargetLink`")]
    pub type Link = crate::replication::TargetLink;

    #[deprecated(note = "renamed to `ReplicationSender`")]
    pub type Sender = crate::replication::ReplicationSender;

    #[deprecated(note = "renamed to `RemoteStore`")]
    pub type Store = crate::replication::RemoteStore;

    #[deprecated(note = "renamed to `ReplicationTarget`")]
    pub type Target = crate::replication::ReplicationTarget;

    #[deprecated(note = "renamed to `ReplicationTargets`")]
    pub use crate::replication::ReplicationTargets as Targets;

    #[deprecated(note = "renamed to `targets_from_links`")]
    pub use crate::replication::targets_from_links as targets;
}

pub mod request {
    #[deprecated(note = "renamed to `SignedPayloadKind`")]
    pub use crate::request::SignedPayloadKind as Content;

    #[deprecated(note = "renamed to `RequestParams`")]
    pub use crate::request::RequestParams as Params;

    #[deprecated(note = "renamed to `HandlerResult`")]
    pub use crate::request::HandlerResult as Reply;

    #[deprecated(note = "renamed to `GatewayRequest`")]
    pub type Request = crate::request::GatewayRequest;

    #[deprecated(note = "renamed to `UnreadBody`")]
    pub use crate::request::UnreadBody as Unread;
}

pub mod router {
    #[deprecated(note = "renamed to `unimplemented_operation_error`")]
    pub use crate::router::unimplemented_operation_error as is_not_built;

    #[deprecated(note = "renamed to `find_operation`")]
    pub use crate::router::find_operation as route;
}

pub mod minio_encryption {
    #[deprecated(note = "renamed to `decrypt_payload`")]
    pub use crate::minio_encryption::decrypt_payload as open;

    #[deprecated(note = "renamed to `encryption_overhead`")]
    pub use crate::minio_encryption::encryption_overhead as overhead;

    #[deprecated(note = "renamed to `encrypt_payload`")]
    pub use crate::minio_encryption::encrypt_payload as seal;
}

pub mod server {
    #[deprecated(note = "renamed to `ServerHooks`")]
    pub type Hooks = crate::server::ServerHooks;

    #[deprecated(note = "renamed to `ServerLimits`")]
    pub type Limits = crate::server::ServerLimits;

    #[deprecated(note = "renamed to `ServerPorts`")]
    pub type Ports = crate::server::ServerPorts;

    pub mod tls {
        #[deprecated(note = "renamed to `TlsCertificate`")]
        pub type Certificate = crate::server::tls::TlsCertificate;

        #[deprecated(note = "renamed to `TlsPemFiles`")]
        pub type Files = crate::server::tls::TlsPemFiles;

        #[deprecated(note = "renamed to `TlsTerminator`")]
        pub type Tls = crate::server::tls::TlsTerminator;

        #[deprecated(note = "renamed to `is_valid_host`")]
        pub use crate::server::tls::is_valid_host as is_host;
    }
}

pub mod sts {
    #[deprecated(note = "renamed to `LdapDirectory`")]
    pub type Directory = crate::sts::LdapDirectory;

    #[deprecated(note = "renamed to `OidcSettings`")]
    pub type Oidc = crate::sts::OidcSettings;
}

pub mod xml {
    #[deprecated(note = "renamed to `XmlContent`")]
    pub use crate::xml::XmlContent as Content;

    #[deprecated(note = "renamed to `XmlDocument`")]
    pub type Document = crate::xml::XmlDocument;

    #[deprecated(note = "renamed to `XmlElement`")]
    pub type Element = crate::xml::XmlElement;

    #[deprecated(note = "renamed to `KeyEncoding`")]
    pub use crate::xml::KeyEncoding as Encoding;

    #[deprecated(note = "renamed to `XmlOccurs`")]
    pub use crate::xml::XmlOccurs as Occurs;

    #[deprecated(note = "renamed to `XML_PROLOG`")]
    pub use crate::xml::XML_PROLOG as PROLOG;

    #[deprecated(note = "renamed to `XmlReader`")]
    pub use crate::xml::XmlReader as Reader;

    #[deprecated(note = "renamed to `XmlSchema`")]
    pub use crate::xml::XmlSchema as Schema;

    #[deprecated(note = "renamed to `is_xml_representable`")]
    pub use crate::xml::is_xml_representable as can_carry;

    #[deprecated(note = "renamed to `error_document`")]
    pub use crate::xml::error_document as error;

    #[deprecated(note = "renamed to `validate_event_name`")]
    pub use crate::xml::validate_event_name as event_name;

    #[deprecated(note = "renamed to `format_http_date`")]
    pub use crate::xml::format_http_date as http_date;

    #[deprecated(note = "renamed to `invalid_element_error`")]
    pub use crate::xml::invalid_element_error as invalid_element;

    #[deprecated(note = "renamed to `format_iso_8601`")]
    pub use crate::xml::format_iso_8601 as iso_8601;

    #[deprecated(note = "renamed to `malformed_xml`")]
    pub use crate::xml::malformed_xml as malformed;

    #[deprecated(note = "renamed to `set_once`")]
    pub use crate::xml::set_once as once;

    #[deprecated(note = "renamed to `too_many_elements_error`")]
    pub use crate::xml::too_many_elements_error as too_many;

    #[deprecated(note = "renamed to `trim_xml_whitespace`")]
    pub use crate::xml::trim_xml_whitespace as trim;

    #[deprecated(note = "renamed to `parse_cors_xml`")]
    pub use crate::xml::parse_cors_xml as read_cors;

    #[deprecated(note = "renamed to `parse_lifecycle_xml`")]
    pub use crate::xml::parse_lifecycle_xml as read_lifecycle;

    #[deprecated(note = "renamed to `parse_notification_xml`")]
    pub use crate::xml::parse_notification_xml as read_notification;

    #[deprecated(note = "renamed to `parse_tagging_xml`")]
    pub use crate::xml::parse_tagging_xml as read_tagging;

    #[deprecated(note = "renamed to `parse_versioning_xml`")]
    pub use crate::xml::parse_versioning_xml as read_versioning;

    #[deprecated(note = "renamed to `parse_website_xml`")]
    pub use crate::xml::parse_website_xml as read_website;

    #[deprecated(note = "renamed to `push_url_encoded`")]
    pub use crate::xml::push_url_encoded as url_encode;

    #[deprecated(note = "renamed to `acl_to_xml`")]
    pub use crate::xml::acl_to_xml as write_acl;

    #[deprecated(note = "renamed to `cors_to_xml`")]
    pub use crate::xml::cors_to_xml as write_cors;

    #[deprecated(note = "renamed to `lifecycle_to_xml`")]
    pub use crate::xml::lifecycle_to_xml as write_lifecycle;

    #[deprecated(note = "renamed to `notification_to_xml`")]
    pub use crate::xml::notification_to_xml as write_notification;

    #[deprecated(note = "renamed to `tagging_to_xml`")]
    pub use crate::xml::tagging_to_xml as write_tagging;

    #[deprecated(note = "renamed to `website_to_xml`")]
    pub use crate::xml::website_to_xml as write_website;

    #[deprecated(note = "renamed to `resource_tags_to_xml`")]
    pub use crate::xml::resource_tags_to_xml as write_resource_tags;
}

pub mod admin {
    #[deprecated(note = "renamed to `run_health_metrics_loop`")]
    pub use crate::admin::run_health_metrics_loop as export_metrics;
}
