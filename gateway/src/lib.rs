//! The S3 gateway, as one library. This crate has no code of its own: it re-exports the public items of the gateway
//! crates under stable paths.

mod deprecated;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzz;

pub use cairn_gateway_protocol::{acl, auth, router, sealed};

/// Server access logs.
pub mod access_log {
    pub use cairn_gateway_core::audit::{Deleted, Notes};
    pub use cairn_gateway_core::bucket::logging::Logging;
    pub use cairn_gateway_core::gateway::access_logs::AccessLogs;
    pub use cairn_gateway_server::access_log::{Ended, Entry, Log, Seen, Source};
}

/// Cairn's admin API.
pub mod admin {
    pub use cairn_gateway_admin::api::{MAX_BODY_LEN, export_metrics, handle};
}

/// The audit log.
pub mod audit {
    pub use cairn_gateway_core::audit::{Audit, Destinations, Trail};

    pub use crate::deprecated::audit::*;
}

/// The object data path.
pub mod data {
    pub use cairn_gateway_data::{
        DataKey, DataPath, DataSettings, Intake, ReadError, ReadPlan, ResponseReservation, Seal, Since, Stored,
    };

    pub use crate::deprecated::data::*;

    pub mod checksum {
        pub use cairn_gateway_protocol::checksum::{
            ALGORITHMS, DEFAULT, Expected, Hasher, RequestedChecksum, combines, composite, content_md5, decode,
            element, encode, from_element, from_name, full_object, header, is_header, len, name, of, wanted,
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
    pub use cairn_gateway_events::{Certificates, Events, Target};
}

/// Authorization.
pub mod gate {
    pub use cairn_gateway_core::bucket::{Bucket, grants};

    pub use cairn_gateway_core::gate::{
        Access, CLAIMS, Explained, Pass, PolicyOutcome, Reach, Rehearsal, abac, admit_by_minio, admit_listener,
        admit_listener_to_all, admit_to_admin, admit_to_buckets, admit_to_entry, admit_to_grants, admit_to_new_bucket,
        admit_to_session, admit_to_source, admit_to_table, authorize_assume_role, authorize_delivery_target,
        authorize_event_object, authorize_federation_token, authorize_iam_action, bucket_for_browsers, explain_access,
        is_confidential, is_key, is_key_of_trust, would,
    };
    pub use cairn_gateway_core::identity::{
        ACCOUNT, Caller, Identity, Library, NO_KEY, NO_KEY_NOR_BUCKETS, Rights, Role, Session,
    };
    pub use cairn_gateway_ops::dispatch::dispatch as answer;
    pub use cairn_gateway_protocol::public_access::PublicAccessBlock;

    pub use crate::deprecated::gate::*;

    pub mod owner {
        pub use cairn_gateway_core::gate::owner::{admit, buckets_with};
        pub use cairn_gateway_ops::as_owner::put;
    }
}

/// The gateway's shared state and settings.
pub mod gateway {
    pub use cairn_gateway_core::gateway::Gateway;
    pub use cairn_gateway_core::settings::{Bounds, ConsoleOptions, Settings};
    pub use cairn_gateway_protocol::error::{no_such_bucket, unexpected};
}

/// Inventory reports.
pub mod inventory {
    pub use cairn_gateway_ops::inventory::run;
}

/// Object Lock.
pub mod lock {
    pub use cairn_gateway_protocol::lock::{
        Asked, KEYS, hold_name, insert, mode_name, read_configuration, read_legal_hold, read_retention, wants_bypass,
    };
}

/// The middleware around every operation.
pub mod middleware {
    pub use cairn_gateway_server::middleware::{Outbound, Service};
}

/// Request targets and operation names.
pub mod operation {
    pub use cairn_gateway_protocol::operation::{
        MAX_KEY_LEN, Operation, Target, Version, parse_query, website_of_host,
    };
}

/// The S3 operations.
pub mod ops {
    pub use cairn_gateway_iam::grants;
    pub use cairn_gateway_ops::object::annotation;
    pub use cairn_gateway_ops::write_user;

    pub mod bucket {
        pub use cairn_gateway_ops::bucket::{
            abac, create_bucket, delete_bucket, delete_bucket_cors, delete_bucket_ownership_controls,
            delete_bucket_policy, delete_bucket_tagging, delete_public_access_block, encryption, get_bucket_acl,
            get_bucket_cors, get_bucket_location, get_bucket_ownership_controls, get_bucket_policy,
            get_bucket_policy_status, get_bucket_tagging, get_bucket_versioning, get_object_lock_configuration,
            get_public_access_block, head_bucket, lifecycle, list_buckets, list_object_versions, list_objects,
            list_objects_v2, listen, logging, notification, put_bucket_acl, put_bucket_cors,
            put_bucket_ownership_controls, put_bucket_tagging, put_bucket_versioning, put_object_lock_configuration,
            put_public_access_block, resource_tags, website,
        };
        pub use cairn_gateway_ops::token;

        pub use crate::deprecated::ops::bucket::*;

        pub mod list {
            pub use cairn_gateway_ops::bucket::list::{
                ListParams, Owners, Page, encoding, non_empty, with_need, write_version,
            };
            pub use cairn_gateway_protocol::params::{MAX_KEYS, max_entries};
        }

        pub mod unsupported {
            pub use cairn_gateway_ops::bucket::unsupported::{
                empty, empty_list, missing, owner_pays, put_acceleration, put_payer,
            };
        }

        pub mod put_bucket_policy {
            pub use cairn_gateway_ops::bucket::put_bucket_policy::handle;
        }
    }

    pub mod multipart {
        pub use cairn_gateway_core::gate::upload::initiator;
        pub use cairn_gateway_ops::multipart::{
            abort, complete, create, list_parts, list_uploads, upload_part, upload_part_copy,
        };
        pub use cairn_gateway_protocol::error::no_such_upload;
    }

    pub mod object {
        pub use cairn_gateway_ops::object::{
            copy_object, delete_object, delete_object_tagging, get_object, get_object_acl, get_object_attributes,
            get_object_tagging, head_object, lock, post_object, put_object, put_object_acl, put_object_tagging,
            refused, rename_object, update_object_encryption,
        };

        pub mod attributes {
            pub use cairn_gateway_protocol::attributes::{
                DEFAULT_CONTENT_TYPE, MAX_USER_METADATA_LEN, as_sent, from_headers, override_headers, to_headers,
                website_redirect,
            };
        }

        pub mod delete_objects {
            pub use cairn_gateway_ops::object::delete_objects::handle;
            pub use cairn_gateway_protocol::xml::MAX_DELETE_BODY_LEN as MAX_BODY_LEN;
        }
    }
}

/// The client's address and scheme.
pub mod origin {
    pub use cairn_gateway_protocol::origin::{Origin, Peer};
}

/// The IAM policy language.
pub mod policy {
    pub use cairn_gateway_policy::{
        Asked, Because, Context, Decision, Fault, Grantee, Identity, Kind, Lookup, MAX_LEN, Network, Owner, Policy,
        PolicySet, Principal, Session, Source, StatementRef, Value, Verdict, builtin, decide, is_public,
    };

    pub use crate::deprecated::policy::*;

    pub mod minio {
        pub use cairn_gateway_policy::minio::standardize;
    }
}

/// Replication to other stores.
pub mod replication {
    pub use cairn_gateway_core::replication::{Target, Targets};
    pub use cairn_gateway_remote::Store;
    pub use cairn_gateway_replication::{Link, Sender, targets};
}

/// Authenticated requests.
pub mod request {
    pub use cairn_gateway_core::request::{Content, Reply, Request, SignatureFacts, Unread};
    pub use cairn_gateway_protocol::params::Params;
}

/// The HTTP server.
pub mod server {
    pub use cairn_gateway_server::auxiliary::serve_auxiliary;
    pub use cairn_gateway_server::header_case::HeaderCase;
    pub use cairn_gateway_server::options::{ConnectionOptions, Hooks, Limits, StartupOptions};
    pub use cairn_gateway_server::server::{
        LATENCY_BUCKETS, Ports, StartupHandle, serve, serve_during_startup, serve_with_idle_timeout, serve_with_options,
    };
    pub use cairn_gateway_server::tls;
}

/// Server-side encryption.
pub mod sse {
    pub use cairn_gateway_core::encryption::{
        BucketEncryption, Customer, KeyService, Kind, NamedKeys, RequestedEncryption, Token, as_asked, check_key_id,
        insert, not_here,
    };
    pub use cairn_gateway_sse::{
        Annotated, Opened, Resealed, Sealing, changed, check_growth, guarded, holds, insert_new, insert_of_annotation,
        is_asked_for, kept, kept_checksum, of_parts, of_upload, open, open_checksum, reseal, sealed_anew,
    };

    pub use crate::deprecated::sse::*;
}

/// Identity providers for temporary credentials.
pub mod sts {
    pub use cairn_gateway_federation::ldap::Directory;
    pub use cairn_gateway_federation::oidc::Oidc;
}

/// S3's XML.
pub mod xml {
    pub use cairn_gateway_protocol::url_encoding::url_encode;
    pub use cairn_gateway_protocol::xml::{
        AccessControlPolicy, CONTENT_TYPE, CONTROL_NAMESPACE, CompleteMultipartUpload, CompletedPart, Content,
        CreateBucketConfiguration, DeleteRequest, Document, Element, Encoding, MAX_DELETE_KEYS, MAX_DEPTH,
        MAX_DOCUMENT_LEN, MAX_PARTS, NAMESPACE, ObjectToDelete, Occurs, PROLOG, Reader, Schema, can_carry, check_depth,
        error, event_name, http_date, invalid_element, iso_8601, malformed, malformed_because, once, read_cors,
        read_grants, read_lifecycle, read_notification, read_object_ownership, read_public_access_block,
        read_resource_tags, read_tagging, read_versioning, read_website, too_many, trim, write_acl, write_cors,
        write_grants, write_lifecycle, write_notification, write_resource_tags, write_tagging, write_website,
    };
}
