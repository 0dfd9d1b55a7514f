//! The S3 gateway, as one library. This crate has no code of its own: it re-exports the public items of the gateway
//! crates under stable paths.

mod deprecated;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzz;

pub use crate::deprecated::*;

/// Server access logs.
pub mod access_log {
    pub use cairn_gateway_core::audit::{AccessLogNotes, LoggedDeletion};
    pub use cairn_gateway_core::bucket::logging::LoggingConfiguration;
    pub use cairn_gateway_core::gateway::access_logs::AccessLogBuffer;
    pub use cairn_gateway_server::access_log::{
        AccessLogEntry, AccessLogTarget, LoggedCopySource, LoggedOutcome, LoggedRequest,
    };

    pub use crate::deprecated::access_log::*;
}

/// Cairn's admin API.
pub mod admin {
    pub use cairn_gateway_admin::api::{MAX_BODY_LEN, handle, run_health_metrics_loop};

    pub use crate::deprecated::admin::*;
}

/// The audit log.
pub mod audit {
    pub use cairn_gateway_core::audit::{AuditDestinations, AuditLog, AuditTrail};

    pub use crate::deprecated::audit::*;
}

/// The object data path.
pub mod data {
    pub use cairn_gateway_data::{
        AgeTimer, DataKey, DataPath, DataSettings, IncomingBody, NonceAndTag, ReadError, ReadPlan, ResponseReservation,
        UploadedBody,
    };

    pub use crate::deprecated::data::*;

    pub mod checksum {
        pub use cairn_gateway_protocol::checksum::{
            ALGORITHMS, ChecksumHasher, DEFAULT_ALGORITHM, ExpectedChecksum, RequestedChecksum, algorithm_from_element,
            algorithm_from_name, algorithm_name, combine_composite, combine_full_object, compute, decode_checksum,
            digest_len, format_checksum_base64, header_name, is_combinable, is_header, parse_algorithm_header,
            parse_content_md5, xml_element_name,
        };

        pub use crate::deprecated::data::checksum::*;
    }
}

/// S3 errors.
pub mod error {
    pub use cairn_gateway_protocol::error::{Code, S3Error};
}

/// Bucket event notifications.
pub mod events {
    pub use cairn_gateway_events::{EventTarget, EventTargets, OutboundCertificates};

    pub use crate::deprecated::events::*;
}

/// Authorization.
pub mod gate {
    pub use cairn_gateway_core::bucket::Bucket;

    pub use cairn_gateway_core::gate::{
        AdminReach, AuthorizedPass, BucketAccess, ExplainedDecision, POLICY_CLAIMS, PolicyOutcome, PolicySimulation,
        authorize_assume_role, authorize_bucket_listener, authorize_copy_source, authorize_create_bucket,
        authorize_delivery_target, authorize_event_object, authorize_federation_token, authorize_global_listener,
        authorize_grants_request, authorize_iam_action, authorize_list_buckets, authorize_listed_object,
        authorize_minio_admin_call, authorize_root_only, authorize_user_table_read, check_own_session_not_denied,
        explain_access, get_or_load_bucket_rate_limited, is_known_condition_key, is_known_trust_policy_key,
        is_transport_confidential, simulate_caller_policies,
    };
    pub use cairn_gateway_core::identity::{
        ACCOUNT_ID, CachedRole, Caller, CallerIdentity, CallerSession, IdentityPolicies, NO_OWN_BUCKETS_KEY_PREFIX,
        PLACEHOLDER_KEY_PREFIX, PolicyLibrary,
    };
    pub use cairn_gateway_ops::dispatch::authorize_and_dispatch;
    pub use cairn_gateway_protocol::public_access::PublicAccessBlock;

    pub use crate::deprecated::gate::*;

    pub mod owner {
        pub use cairn_gateway_core::gate::owner::{authorize_as_owner, list_buckets_with_setting};
        pub use cairn_gateway_ops::as_owner::put_object_as_owner;

        pub use crate::deprecated::gate::owner::*;
    }

    /// Attribute-based access control.
    pub mod abac {
        pub use cairn_gateway_core::gate::abac::*;

        pub use crate::deprecated::gate::abac::*;
    }

    /// Grants on a bucket's objects.
    pub mod grants {
        pub use cairn_gateway_core::bucket::grants::*;

        pub use crate::deprecated::gate::grants::*;
    }
}

/// The gateway's shared state and settings.
pub mod gateway {
    pub use cairn_gateway_core::gateway::Gateway;
    pub use cairn_gateway_core::settings::{ConsoleOptions, GatewaySettings, RequestBounds};
    pub use cairn_gateway_core::space::MinioFiles;
    pub use cairn_gateway_protocol::error::{log_unexpected_state, no_such_bucket};

    pub use crate::deprecated::gateway::*;
}

/// Inventory reports.
pub mod inventory {
    pub use cairn_gateway_ops::inventory::run_inventory_scheduler;

    pub use crate::deprecated::inventory::*;
}

/// Object Lock.
pub mod lock {
    pub use cairn_gateway_protocol::lock::{
        LOCK_CONDITION_KEYS, RequestedLock, insert_lock_headers, legal_hold_name, lock_mode_name, parse_retention_xml,
        read_legal_hold, read_lock_configuration, requests_governance_bypass,
    };

    pub use crate::deprecated::lock::*;
}

/// The middleware around every operation.
pub mod middleware {
    pub use cairn_gateway_server::middleware::{GatewayService, OutboundBody};

    pub use crate::deprecated::middleware::*;
}

/// Request targets and operation names.
pub mod operation {
    pub use cairn_gateway_protocol::operation::{
        MAX_KEY_LEN, Operation, RequestTarget, RequestedVersion, parse_query, website_bucket_of_host,
    };

    pub use crate::deprecated::operation::*;
}

/// The S3 operations.
pub mod ops {
    pub use cairn_gateway_iam::grants;
    pub use cairn_gateway_ops::object::annotation;
    pub use cairn_gateway_ops::write_user;

    pub mod bucket {
        pub use cairn_gateway_ops::bucket::{
            abac, delete_bucket, delete_bucket_cors, delete_bucket_ownership_controls, delete_bucket_policy,
            delete_bucket_tagging, delete_public_access_block, encryption, get_bucket_acl, get_bucket_cors,
            get_bucket_location, get_bucket_ownership_controls, get_bucket_policy, get_bucket_policy_status,
            get_bucket_tagging, get_bucket_versioning, get_object_lock_configuration, get_public_access_block,
            head_bucket, lifecycle, list_buckets, list_object_versions, list_objects, list_objects_v2, logging,
            notification, put_bucket_acl, put_bucket_cors, put_bucket_ownership_controls, put_bucket_tagging,
            put_bucket_versioning, put_object_lock_configuration, put_public_access_block, resource_tags, website,
        };

        pub use crate::deprecated::ops::bucket::*;

        pub mod list {
            pub use cairn_gateway_ops::bucket::list::{
                ListParams, ObjectListPage, OwnerNames, effective_encoding, non_empty_param, parse_encoding_type,
                write_version_fields,
            };
            pub use cairn_gateway_protocol::params::{MAX_KEYS, parse_capped_page_limit};

            pub use crate::deprecated::ops::bucket::list::*;
        }

        pub mod unsupported {
            pub use cairn_gateway_ops::bucket::unsupported::{
                accept_only_bucket_owner_payer, accept_suspended_acceleration, get_request_payment,
                require_bucket_then_fail_with, serve_empty_configuration, serve_empty_configuration_list,
            };

            pub use crate::deprecated::ops::bucket::unsupported::*;
        }

        pub mod put_bucket_policy {
            pub use cairn_gateway_ops::bucket::put_bucket_policy::handle;
        }

        /// CreateBucket, in three steps.
        pub mod create_bucket {
            pub use cairn_gateway_ops::bucket::create_bucket::*;

            /// S3's bucket naming rules, and the names of Cairn's views of a bucket's past.
            pub mod bucket_name {
                pub use cairn_gateway_protocol::bucket_name::*;

                pub use crate::deprecated::ops::bucket::create_bucket::bucket_name::*;
            }
        }

        /// MinIO's ListenBucketNotification and ListenNotification.
        pub mod listen {
            pub use cairn_gateway_ops::bucket::listen::*;

            pub use crate::deprecated::ops::bucket::listen::*;
        }

        /// Continuation tokens.
        pub mod token {
            pub use cairn_gateway_ops::token::*;

            pub use crate::deprecated::ops::bucket::token::*;
        }
    }

    pub mod multipart {
        pub use cairn_gateway_core::gate::upload::upload_initiator;
        pub use cairn_gateway_ops::multipart::{
            abort, create, list_parts, list_uploads, upload_part, upload_part_copy,
        };
        pub use cairn_gateway_protocol::error::no_such_upload;

        pub use crate::deprecated::ops::multipart::*;

        /// CompleteMultipartUpload.
        pub mod complete {
            pub use cairn_gateway_ops::multipart::complete::*;

            pub use crate::deprecated::ops::multipart::complete::*;
        }
    }

    pub mod object {
        pub use cairn_gateway_ops::object::{
            copy_object, delete_object, delete_object_tagging, get_object, get_object_acl, get_object_attributes,
            get_object_tagging, head_object, lock, post_object, put_object, put_object_acl, put_object_tagging,
            rename_object, update_object_encryption,
        };

        pub mod attributes {
            pub use cairn_gateway_protocol::attributes::{
                DEFAULT_CONTENT_TYPE, MAX_USER_METADATA_LEN, insert_attribute_headers, override_headers,
                parse_attribute_headers, parse_website_redirect, to_header_value,
            };

            pub use crate::deprecated::ops::object::attributes::*;
        }

        pub mod delete_objects {
            pub use cairn_gateway_ops::object::delete_objects::handle;
            pub use cairn_gateway_protocol::xml::MAX_DELETE_BODY_LEN as MAX_BODY_LEN;
        }

        /// Operations that S3 also rejects.
        pub mod refused {
            pub use cairn_gateway_ops::object::refused::*;

            pub use crate::deprecated::ops::object::refused::*;
        }
    }
}

/// The client's address and scheme.
pub mod origin {
    pub use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};

    pub use crate::deprecated::origin::*;
}

/// The IAM policy language.
pub mod policy {
    pub use cairn_gateway_policy::{
        AccessDecision, ConditionContext, ConditionLookup, ConditionValue, DecisionReason, IpNetwork, MAX_POLICY_LEN,
        Policy, PolicyError, PolicyKind, PolicyRequest, PolicySet, PolicySource, PolicyVerdict, Principal,
        PrincipalIdentity, PrincipalMatch, PrincipalSession, ResourceOwner, StatementRef, decide_request,
        is_policy_public,
    };

    pub use crate::deprecated::policy::*;

    pub mod minio {
        pub use cairn_gateway_policy::minio::standardize_policy;

        pub use crate::deprecated::policy::minio::*;
    }

    /// The built-in policies.
    pub mod builtin {
        pub use cairn_gateway_policy::builtin::*;

        pub use crate::deprecated::policy::builtin::*;
    }
}

/// Replication to other stores.
pub mod replication {
    pub use cairn_gateway_core::replication::{ReplicationTarget, ReplicationTargets};
    pub use cairn_gateway_remote::RemoteStore;
    pub use cairn_gateway_replication::{ReplicationSender, TargetLink, targets_from_links};

    pub use crate::deprecated::replication::*;
}

/// Authenticated requests.
pub mod request {
    pub use cairn_gateway_core::request::{
        GatewayRequest, HandlerResult, SignatureFacts, SignedPayloadKind, UnreadBody,
    };
    pub use cairn_gateway_protocol::params::RequestParams;

    pub use crate::deprecated::request::*;
}

/// The HTTP server.
pub mod server {
    pub use cairn_gateway_server::auxiliary::serve_auxiliary;
    pub use cairn_gateway_server::header_case::HeaderCase;
    pub use cairn_gateway_server::options::{ConnectionOptions, ServerHooks, ServerLimits, StartupOptions};
    pub use cairn_gateway_server::server::{
        LATENCY_BUCKETS, ServerPorts, StartupHandle, serve, serve_during_startup, serve_with_idle_timeout,
        serve_with_options,
    };

    pub use crate::deprecated::server::*;

    /// TLS termination.
    pub mod tls {
        pub use cairn_gateway_server::tls::*;

        pub use crate::deprecated::server::tls::*;
    }
}

/// Server-side encryption.
pub mod sse {
    pub use cairn_gateway_core::encryption::{
        BucketEncryption, CustomerKey, DefaultEncryptionKind, KeyService, KmsKeys, RequestedEncryption,
        VaultTokenSource, insert_encryption_headers, rebuild_encryption_headers, unsupported_header_error,
        validate_kms_key_id,
    };
    pub use cairn_gateway_sse::{
        AnnotationEncryption, DecryptedObject, ObjectEncryption, ResealedBucketKeys, authorize_and_decrypt_object,
        authorize_part_and_unseal_key, check_append_encryption, decrypt_or_clear_checksum,
        encrypt_attributes_if_enabled, encrypt_checksum_if_keyed, encryption_changed_error, insert_annotation_headers,
        insert_new_object_headers, is_encryption_current, is_encryption_requested, noop_if_encryption_changed,
        reseal_keys_of_bucket, reseal_with_kms_key, unseal_key_for_stored_parts,
    };

    pub use crate::deprecated::sse::*;
}

/// Identity providers for temporary credentials.
pub mod sts {
    pub use cairn_gateway_federation::ldap::LdapDirectory;
    pub use cairn_gateway_federation::oidc::OidcSettings;

    pub use crate::deprecated::sts::*;
}

/// S3's XML.
pub mod xml {
    pub use cairn_gateway_protocol::url_encoding::push_url_encoded;
    pub use cairn_gateway_protocol::xml::{
        AccessControlPolicy, CONTENT_TYPE, CONTROL_NAMESPACE, CompleteMultipartUpload, CompletedPart,
        CreateBucketConfiguration, DeleteRequest, KeyEncoding, MAX_DELETE_KEYS, MAX_DEPTH, MAX_DOCUMENT_LEN, MAX_PARTS,
        NAMESPACE, ObjectToDelete, XML_PROLOG, XmlContent, XmlDocument, XmlElement, XmlOccurs, XmlReader, XmlSchema,
        acl_to_xml, check_depth, cors_to_xml, error_document, format_http_date, format_iso_8601, invalid_element_error,
        is_xml_representable, lifecycle_to_xml, malformed_because, malformed_xml, notification_to_xml, parse_cors_xml,
        parse_lifecycle_xml, parse_notification_xml, parse_tagging_xml, parse_versioning_xml, parse_website_xml,
        read_grants, read_object_ownership, read_public_access_block, read_resource_tags, resource_tags_to_xml,
        set_once, tagging_to_xml, too_many_elements_error, trim_xml_whitespace, validate_event_name, website_to_xml,
        write_grants,
    };

    pub use crate::deprecated::xml::*;
}

/// Access control lists (ACLs) of buckets and objects, and the object ownership setting.
pub mod acl {
    pub use cairn_gateway_protocol::acl::*;

    pub use crate::deprecated::acl::*;
}

/// Authentication.
pub mod auth {
    pub use cairn_gateway_protocol::auth::*;

    pub use crate::deprecated::auth::*;

    /// Client-side request signing, for the command line's admin commands and for tests.
    pub mod sign {
        pub use cairn_gateway_protocol::auth::sign::*;

        pub use crate::deprecated::auth::sign::*;
    }
}

/// Maps a request to its row in the operation table.
pub mod router {
    pub use cairn_gateway_protocol::router::*;

    pub use crate::deprecated::router::*;
}

/// Encryption of MinIO admin API payloads with the secret key that signs the request.
pub mod minio_encryption {
    pub use cairn_gateway_protocol::minio_encryption::*;

    pub use crate::deprecated::minio_encryption::*;
}
