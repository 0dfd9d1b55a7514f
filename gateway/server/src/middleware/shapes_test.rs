//! A sample request for every implemented operation.

use super::*;

/// The parts of a request that select its operation.
pub(super) struct RequestShape {
    pub(super) method: Method,
    /// Whether the request addresses a bucket rather than an object.
    pub(super) targets_bucket: bool,
    pub(super) query: &'static str,
    pub(super) headers: &'static [(&'static str, &'static str)],
    pub(super) body: &'static str,
}

pub(super) fn implemented_operations() -> impl Iterator<Item = Operation> {
    OPERATION_TABLE.iter().filter(|row| row.is_implemented()).map(|row| row.operation)
}

pub(super) fn request_shape(operation: Operation) -> RequestShape {
    use cairn_gateway_protocol::operation::Operation as O;
    const UPLOAD: &str = "uploadId=00000000000000000000000000000001";
    const PART: &str = "partNumber=1&uploadId=00000000000000000000000000000001";
    // The source is in `aaa`, the bucket that all requests address, so that a copy touches no other bucket.
    const COPY: &[(&str, &str)] = &[("x-amz-copy-source", "aaa/source")];
    // This policy grants nothing that is not already allowed, in any bucket.
    const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:root"},
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::aaa/*"}}"#;
    const INVENTORY: &str = "<InventoryConfiguration><Id>a</Id><IsEnabled>true</IsEnabled><Destination><S3BucketDestination>\
         <Bucket>arn:aws:s3:::aaa</Bucket><Format>CSV</Format></S3BucketDestination></Destination><Schedule><Frequency>\
         Daily</Frequency></Schedule><IncludedObjectVersions>All</IncludedObjectVersions></InventoryConfiguration>";
    const TAGS: &str = "<Tagging><TagSet></TagSet></Tagging>";
    const ATTRIBUTES: &[(&str, &str)] = &[("x-amz-object-attributes", "ETag")];
    let (method, targets_bucket, query, headers, body): (_, _, _, &[_], _) = match operation {
        O::ListBuckets => ("GET", true, "", &[], ""),
        O::CreateBucket => ("PUT", true, "", &[], ""),
        O::HeadBucket => ("HEAD", true, "", &[], ""),
        O::DeleteBucket => ("DELETE", true, "", &[], ""),
        O::GetBucketLocation => ("GET", true, "location", &[], ""),
        O::GetBucketVersioning => ("GET", true, "versioning", &[], ""),
        O::GetBucketAcl => ("GET", true, "acl", &[], ""),
        O::PutBucketAcl => ("PUT", true, "acl", &[("x-amz-acl", "private")], ""),
        O::GetBucketOwnershipControls => ("GET", true, "ownershipControls", &[], ""),
        O::PutBucketOwnershipControls => {
            let body = "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>";
            ("PUT", true, "ownershipControls", &[], body)
        }
        O::GetBucketPolicy => ("GET", true, "policy", &[], ""),
        O::PutBucketPolicy => ("PUT", true, "policy", &[], POLICY),
        O::GetBucketPolicyStatus => ("GET", true, "policyStatus", &[], ""),
        O::PutBucketVersioning => {
            let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            ("PUT", true, "versioning", &[], body)
        }
        O::GetBucketLifecycleConfiguration => ("GET", true, "lifecycle", &[], ""),
        O::PutBucketLifecycleConfiguration => {
            let body = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix/><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
            ("PUT", true, "lifecycle", &[], body)
        }
        O::GetObjectLockConfiguration => ("GET", true, "object-lock", &[], ""),
        O::PutObjectLockConfiguration => {
            let body =
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
            ("PUT", true, "object-lock", &[], body)
        }
        O::RestoreObject => ("POST", false, "restore", &[], ""),
        O::SelectObjectContent => ("POST", false, "select&select-type=2", &[], ""),
        O::GetObjectTorrent => ("GET", false, "torrent", &[], ""),
        O::GetObjectRetention => ("GET", false, "retention", &[], ""),
        O::PutObjectRetention => ("PUT", false, "retention", &[], "<Retention/>"),
        O::GetObjectLegalHold => ("GET", false, "legal-hold", &[], ""),
        O::PutObjectLegalHold => ("PUT", false, "legal-hold", &[], "<LegalHold><Status>ON</Status></LegalHold>"),
        O::GetPublicAccessBlock => ("GET", true, "publicAccessBlock", &[], ""),
        O::PutPublicAccessBlock => {
            ("PUT", true, "publicAccessBlock", &[], "<PublicAccessBlockConfiguration></PublicAccessBlockConfiguration>")
        }
        O::ListObjects => ("GET", true, "prefix=p", &[], ""),
        O::ListObjectsV2 => ("GET", true, "list-type=2", &[], ""),
        O::ListObjectVersions => ("GET", true, "versions", &[], ""),
        O::ListMultipartUploads => ("GET", true, "uploads", &[], ""),
        O::DeleteObjects => {
            let body = "<Delete><Object><Key>x</Key></Object><Object><Key>y</Key></Object></Delete>";
            ("POST", true, "delete", &[], body)
        }
        O::GetObject => ("GET", false, "response-content-type=text/plain", &[], ""),
        O::HeadObject => ("HEAD", false, "", &[], ""),
        O::PutObject => ("PUT", false, "", &[], "body"),
        O::CopyObject => ("PUT", false, "", COPY, ""),
        O::RenameObject => ("PUT", false, "renameObject", &[("x-amz-rename-source", "source")], ""),
        O::DeleteObject => ("DELETE", false, "", &[], ""),
        O::GetObjectAttributes => ("GET", false, "attributes", ATTRIBUTES, ""),
        O::GetObjectAcl => ("GET", false, "acl", &[], ""),
        O::PutObjectAcl => ("PUT", false, "acl", &[("x-amz-acl", "private")], ""),
        O::CreateMultipartUpload => ("POST", false, "uploads", &[], ""),
        O::UploadPart => ("PUT", false, PART, &[], "part"),
        O::UploadPartCopy => ("PUT", false, PART, COPY, ""),
        O::CompleteMultipartUpload => {
            let body = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag></Part></CompleteMultipartUpload>";
            ("POST", false, UPLOAD, &[], body)
        }
        O::AbortMultipartUpload => ("DELETE", false, UPLOAD, &[], ""),
        O::ListParts => ("GET", false, UPLOAD, &[], ""),
        O::GetBucketTagging => ("GET", true, "tagging", &[], ""),
        O::PutBucketTagging => ("PUT", true, "tagging", &[], TAGS),
        O::PutBucketAbac => ("PUT", true, "abac", &[], "<AbacStatus><Status>Disabled</Status></AbacStatus>"),
        O::TagResource => ("POST", true, "resourceTags", &[], "<TagResourceRequest><Tags/></TagResourceRequest>"),
        O::UntagResource => ("DELETE", true, "resourceTags&tagKeys=a", &[], ""),
        O::GetObjectTagging => ("GET", false, "tagging", &[], ""),
        O::PutObjectTagging => ("PUT", false, "tagging", &[], TAGS),
        O::DeleteObjectTagging => ("DELETE", false, "tagging", &[], ""),
        O::GetBucketCors => ("GET", true, "cors", &[], ""),
        O::PutBucketCors => {
            let body = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
            ("PUT", true, "cors", &[], body)
        }
        O::DeleteBucketCors => ("DELETE", true, "cors", &[], ""),
        O::PutBucketEncryption => {
            let body = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
            ("PUT", true, "encryption", &[], body)
        }
        O::PutBucketAccelerateConfiguration => {
            let body = "<AccelerateConfiguration><Status>Suspended</Status></AccelerateConfiguration>";
            ("PUT", true, "accelerate", &[], body)
        }
        O::PutBucketRequestPayment => {
            let body = "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>";
            ("PUT", true, "requestPayment", &[], body)
        }
        O::PutBucketLogging => ("PUT", true, "logging", &[], "<BucketLoggingStatus/>"),
        O::DeleteBucketEncryption => ("DELETE", true, "encryption", &[], ""),
        O::UpdateObjectEncryption => {
            let body = "<ObjectEncryption><SSE-KMS><KMSKeyArn>one</KMSKeyArn></SSE-KMS></ObjectEncryption>";
            ("PUT", false, "encryption", &[], body)
        }
        O::PutBucketWebsite => {
            let body = "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument></WebsiteConfiguration>";
            ("PUT", true, "website", &[], body)
        }
        O::PutBucketNotificationConfiguration => {
            ("PUT", true, "notification", &[], "<NotificationConfiguration></NotificationConfiguration>")
        }
        O::PutBucketReplication => {
            let body = "<ReplicationConfiguration><Rule><Status>Enabled</Status><Destination><Bucket>arn:aws:s3:::bbb</Bucket></Destination></Rule></ReplicationConfiguration>";
            ("PUT", true, "replication", &[], body)
        }
        // No event name, so that the response ends.
        O::ListenBucketNotification | O::ListenNotification => ("GET", true, "events", &[], ""),
        // Not a form, because a form cannot have a header signature.
        O::PostObject => ("POST", true, "", &[], ""),
        O::GetBucketAnalyticsConfiguration => ("GET", true, "analytics&id=a", &[], ""),
        O::GetBucketIntelligentTieringConfiguration => ("GET", true, "id=a&intelligent-tiering", &[], ""),
        O::GetBucketInventoryConfiguration => ("GET", true, "id=a&inventory", &[], ""),
        O::GetBucketMetricsConfiguration => ("GET", true, "id=a&metrics", &[], ""),
        O::PutBucketAnalyticsConfiguration => {
            let body = "<AnalyticsConfiguration><Id>a</Id><StorageClassAnalysis/></AnalyticsConfiguration>";
            ("PUT", true, "analytics&id=a", &[], body)
        }
        O::PutBucketInventoryConfiguration => ("PUT", true, "id=a&inventory", &[], INVENTORY),
        O::PutBucketMetricsConfiguration => {
            ("PUT", true, "id=a&metrics", &[], "<MetricsConfiguration><Id>a</Id></MetricsConfiguration>")
        }
        O::DeleteBucketAnalyticsConfiguration => ("DELETE", true, "analytics&id=a", &[], ""),
        O::DeleteBucketInventoryConfiguration => ("DELETE", true, "id=a&inventory", &[], ""),
        O::DeleteBucketMetricsConfiguration => ("DELETE", true, "id=a&metrics", &[], ""),
        O::ListObjectAnnotations => ("GET", false, "annotation", &[], ""),
        O::GetObjectAnnotation => ("GET", false, "annotation&annotationName=n", &[], ""),
        O::PutObjectAnnotation => ("PUT", false, "annotation&annotationName=n", &[], "text"),
        O::DeleteObjectAnnotation => ("DELETE", false, "annotation&annotationName=n", &[], ""),
        other => match OPERATION_TABLE.iter().find(|row| row.operation == other) {
            Some(row) if matches!(row.method, "GET" | "DELETE") && row.level == ResourceLevel::Bucket => {
                (row.method, true, row.subresource, &[], "")
            }
            _ => panic!("{other:?} is implemented but has no sample request"),
        },
    };
    RequestShape { method: method.parse().unwrap(), targets_bucket, query, headers, body }
}
