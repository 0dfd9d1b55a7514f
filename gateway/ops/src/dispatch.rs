//! Binds each row of the operation table to its handler.

use cairn_gateway_core::gate::{self, OperationHandler};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::table::OperationSpec;

use crate::configurations::{ANALYTICS, INVENTORY, METRICS};
use crate::deferred::defer_if_slow;
use crate::object::{self, annotation};
use crate::{bucket, multipart};

/// Authorizes a request and runs its operation's handler.
pub fn authorize_and_dispatch(
    gateway: &Gateway,
    spec: &'static OperationSpec,
    request: GatewayRequest,
) -> impl Future<Output = HandlerResult> {
    gate::authorize_and_run(gateway, spec, handler_for(spec.operation), request)
}

macro_rules! service {
    ($handle:path) => {
        OperationHandler::Service(|gateway, pass, request| Box::pin($handle(gateway, pass, request)))
    };
}

macro_rules! bucket {
    ($handle:path) => {
        OperationHandler::Bucket(|access, request| Box::pin($handle(access, request)))
    };
}

/// Builds a bucket handler for a potentially slow operation, which sends its `200` early if it runs long.
macro_rules! deferred {
    ($handle:path) => {
        OperationHandler::Bucket(|access, request| Box::pin(defer_if_slow(Box::pin($handle(access, request)))))
    };
}

/// Builds a handler for an operation on inventory, metrics or analytics configurations.
macro_rules! configuration {
    ($handle:ident, $kind:ident) => {
        OperationHandler::Bucket(|access, request| Box::pin(bucket::configurations::$handle(&$kind, access, request)))
    };
}

/// Builds a handler for a configuration that Cairn does not support. The handler responds as if it were unset.
macro_rules! unset_configuration {
    (|$access:ident| $handle:ident($($argument:expr),*)) => {
        OperationHandler::Bucket(|$access, _| Box::pin(bucket::unsupported::$handle($($argument),*)))
    };
}

fn handler_for(operation: Operation) -> OperationHandler {
    use cairn_gateway_protocol::operation::Operation as O;
    match operation {
        O::ListBuckets => service!(bucket::list_buckets::handle),
        O::CreateBucket => service!(bucket::create_bucket::handle),
        O::HeadBucket => bucket!(bucket::head_bucket::handle),
        O::DeleteBucket => bucket!(bucket::delete_bucket::handle),
        O::GetBucketLocation => bucket!(bucket::get_bucket_location::handle),
        O::GetBucketVersioning => bucket!(bucket::get_bucket_versioning::handle),
        O::PutBucketVersioning => bucket!(bucket::put_bucket_versioning::handle),
        O::GetBucketLifecycleConfiguration => bucket!(bucket::lifecycle::get),
        O::PutBucketLifecycleConfiguration => bucket!(bucket::lifecycle::put),
        O::DeleteBucketLifecycle => bucket!(bucket::lifecycle::delete),
        O::GetObjectLockConfiguration => bucket!(bucket::get_object_lock_configuration::handle),
        O::PutObjectLockConfiguration => bucket!(bucket::put_object_lock_configuration::handle),
        O::GetBucketAcl => bucket!(bucket::get_bucket_acl::handle),
        O::PutBucketAcl => bucket!(bucket::put_bucket_acl::handle),
        O::GetBucketOwnershipControls => bucket!(bucket::get_bucket_ownership_controls::handle),
        O::PutBucketOwnershipControls => bucket!(bucket::put_bucket_ownership_controls::handle),
        O::DeleteBucketOwnershipControls => bucket!(bucket::delete_bucket_ownership_controls::handle),
        O::ListObjectsV2 => bucket!(bucket::list_objects_v2::handle),
        O::ListObjects => bucket!(bucket::list_objects::handle),
        O::ListObjectVersions => bucket!(bucket::list_object_versions::handle),
        O::ListMultipartUploads => bucket!(multipart::list_uploads::handle),
        O::GetBucketPolicy => bucket!(bucket::get_bucket_policy::handle),
        O::PutBucketPolicy => bucket!(bucket::put_bucket_policy::handle),
        O::DeleteBucketPolicy => bucket!(bucket::delete_bucket_policy::handle),
        O::GetBucketPolicyStatus => bucket!(bucket::get_bucket_policy_status::handle),
        O::GetPublicAccessBlock => bucket!(bucket::get_public_access_block::handle),
        O::PutPublicAccessBlock => bucket!(bucket::put_public_access_block::handle),
        O::DeletePublicAccessBlock => bucket!(bucket::delete_public_access_block::handle),
        O::GetBucketEncryption => bucket!(bucket::encryption::get),
        O::PutBucketEncryption => bucket!(bucket::encryption::put),
        O::DeleteBucketEncryption => bucket!(bucket::encryption::delete),
        O::GetBucketLogging => bucket!(bucket::logging::get),
        O::PutBucketLogging => bucket!(bucket::logging::put),
        O::GetBucketCors => bucket!(bucket::get_bucket_cors::handle),
        O::PutBucketCors => bucket!(bucket::put_bucket_cors::handle),
        O::DeleteBucketCors => bucket!(bucket::delete_bucket_cors::handle),
        O::GetBucketWebsite => bucket!(bucket::website::get),
        O::PutBucketWebsite => bucket!(bucket::website::put),
        O::DeleteBucketWebsite => bucket!(bucket::website::delete),
        O::GetBucketTagging => bucket!(bucket::get_bucket_tagging::handle),
        O::PutBucketTagging => bucket!(bucket::put_bucket_tagging::handle),
        O::DeleteBucketTagging => bucket!(bucket::delete_bucket_tagging::handle),
        O::GetBucketAbac => bucket!(bucket::abac::get),
        O::PutBucketAbac => bucket!(bucket::abac::put),
        O::ListTagsForResource => bucket!(bucket::resource_tags::list),
        O::TagResource => bucket!(bucket::resource_tags::tag),
        O::UntagResource => bucket!(bucket::resource_tags::untag),
        O::GetBucketNotificationConfiguration => bucket!(bucket::notification::get),
        O::PutBucketNotificationConfiguration => bucket!(bucket::notification::put),
        O::GetBucketReplication => bucket!(bucket::replication::get),
        O::PutBucketReplication => bucket!(bucket::replication::put),
        O::DeleteBucketReplication => bucket!(bucket::replication::delete),
        O::ListenBucketNotification => bucket!(bucket::listen::listen_to_bucket),
        O::ListenNotification => service!(bucket::listen::handle),
        O::DeleteObjects => bucket!(object::delete_objects::handle),
        O::GetObject => bucket!(object::get_object::handle),
        O::HeadObject => bucket!(object::head_object::handle),
        O::GetObjectAttributes => bucket!(object::get_object_attributes::handle),
        O::GetObjectAcl => bucket!(object::get_object_acl::handle),
        O::PutObjectAcl => bucket!(object::put_object_acl::handle),
        O::GetObjectRetention => bucket!(object::lock::get_retention),
        O::PutObjectRetention => bucket!(object::lock::put_retention),
        O::GetObjectLegalHold => bucket!(object::lock::get_legal_hold),
        O::PutObjectLegalHold => bucket!(object::lock::put_legal_hold),
        O::GetObjectTagging => bucket!(object::get_object_tagging::handle),
        O::UpdateObjectEncryption => bucket!(object::update_object_encryption::handle),
        O::PutObjectTagging => bucket!(object::put_object_tagging::handle),
        O::DeleteObjectTagging => bucket!(object::delete_object_tagging::handle),
        O::CopyObject => deferred!(object::copy_object::handle),
        O::RenameObject => bucket!(object::rename_object::handle),
        O::PutObject => bucket!(object::put_object::handle),
        O::PostObject => bucket!(object::post_object::handle),
        O::DeleteObject => bucket!(object::delete_object::handle),
        O::GetObjectAnnotation => bucket!(annotation::get::handle),
        O::ListObjectAnnotations => bucket!(annotation::list::handle),
        O::PutObjectAnnotation => bucket!(annotation::put::handle),
        O::DeleteObjectAnnotation => bucket!(annotation::delete::handle),
        O::CreateMultipartUpload => bucket!(multipart::create::handle),
        O::UploadPartCopy => deferred!(multipart::upload_part_copy::handle),
        O::UploadPart => bucket!(multipart::upload_part::handle),
        O::CompleteMultipartUpload => deferred!(multipart::complete::handle),
        O::AbortMultipartUpload => bucket!(multipart::abort::handle),
        O::ListParts => bucket!(multipart::list_parts::handle),
        O::GetBucketInventoryConfiguration => configuration!(get, INVENTORY),
        O::ListBucketInventoryConfigurations => configuration!(list, INVENTORY),
        O::PutBucketInventoryConfiguration => configuration!(put, INVENTORY),
        O::DeleteBucketInventoryConfiguration => configuration!(delete, INVENTORY),
        O::GetBucketMetricsConfiguration => configuration!(get, METRICS),
        O::ListBucketMetricsConfigurations => configuration!(list, METRICS),
        O::PutBucketMetricsConfiguration => configuration!(put, METRICS),
        O::DeleteBucketMetricsConfiguration => configuration!(delete, METRICS),
        O::GetBucketAnalyticsConfiguration => configuration!(get, ANALYTICS),
        O::ListBucketAnalyticsConfigurations => configuration!(list, ANALYTICS),
        O::PutBucketAnalyticsConfiguration => configuration!(put, ANALYTICS),
        O::DeleteBucketAnalyticsConfiguration => configuration!(delete, ANALYTICS),
        O::RestoreObject => bucket!(object::refused::reject_restore),
        O::SelectObjectContent => bucket!(object::refused::reject_retired_operation),
        O::GetObjectTorrent => bucket!(object::refused::reject_retired_operation),
        O::PutBucketAccelerateConfiguration => bucket!(bucket::unsupported::accept_suspended_acceleration),
        O::PutBucketRequestPayment => bucket!(bucket::unsupported::accept_only_bucket_owner_payer),
        O::DeleteBucketIntelligentTieringConfiguration => {
            unset_configuration!(|access| require_bucket_then_fail_with(access, Code::NoSuchConfiguration))
        }
        O::GetBucketAccelerateConfiguration => {
            unset_configuration!(|access| serve_empty_configuration(access, "AccelerateConfiguration"))
        }
        O::GetBucketRequestPayment => unset_configuration!(|access| get_request_payment(access)),
        O::GetBucketIntelligentTieringConfiguration => {
            unset_configuration!(|access| require_bucket_then_fail_with(access, Code::NoSuchConfiguration))
        }
        O::ListBucketIntelligentTieringConfigurations => {
            unset_configuration!(|access| serve_empty_configuration_list(
                access,
                "ListBucketIntelligentTieringConfigurationsOutput"
            ))
        }
        O::GetPart
        | O::GetBucketDefaultStorageClass
        | O::PutBucketDefaultStorageClass
        | O::PutBucketIntelligentTieringConfiguration
        | O::UpdateBucketMetadataAnnotationTableConfiguration
        | O::DeleteBucketMetadataConfiguration
        | O::GetBucketMetadataConfiguration
        | O::CreateBucketMetadataConfiguration
        | O::UpdateBucketMetadataInventoryTableConfiguration
        | O::UpdateBucketMetadataJournalTableConfiguration
        | O::DeleteBucketMetadataTableConfiguration
        | O::GetBucketMetadataTableConfiguration
        | O::CreateBucketMetadataTableConfiguration
        | O::CreateSession => OperationHandler::NotImplemented,
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::table::OPERATION_TABLE;

    use super::*;

    #[test]
    fn an_operation_has_a_handler_exactly_if_its_row_names_actions() {
        for spec in OPERATION_TABLE {
            assert_eq!(
                !matches!(handler_for(spec.operation), OperationHandler::NotImplemented),
                spec.is_implemented(),
                "{:?}",
                spec.operation
            );
        }
    }
}
