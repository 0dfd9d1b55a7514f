//! The settings of a bucket that are XML documents, with their fields.
//!
//! Source: Amazon S3 API Reference, the request syntax of each PutBucket… operation.

use cairn_storage_api::meta::lifecycle::COLDER_CLASSES;

use crate::editor::Field;
use crate::editor::Input::{
    Always, Checks, Date, Fixed, Flag, Group, Lines, Number, Options, Rows, Select, Shown, Text,
};
use crate::language::msg;

pub(super) struct Setting {
    /// The S3 subresource (query parameter) of the setting, such as `lifecycle`.
    pub name: &'static str,
    /// The root element of the setting's XML document.
    pub root: &'static str,
    pub kept: SettingKind,
    pub title: &'static str,
    pub help: &'static str,
    pub fields: &'static [Field],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SettingKind {
    /// A setting that S3 has no operation to delete.
    Permanent,
    Deletable,
    /// A setting of which a bucket can have many configurations, each with its own ID.
    ById,
}

pub(crate) const PAIR: &[Field] = &[Field("Key", msg("Name"), Text("")), Field("Value", msg("Value"), Always)];
pub(crate) const TAGS: &[Field] = &[Field("TagSet", "", Fixed("")), Field("TagSet/Tag", msg("Tag"), Rows(PAIR))];

const ID: Field = Field("Id", msg("Name"), Text(""));
const PREFIX: Field = Field("Filter/Prefix", msg("Key prefix"), Text(""));
const TAGGED: Field = Field("Filter/Tag", msg("Required tag"), Rows(PAIR));
const HOST: Field = Field("HostName", msg("Host"), Text("www.example.org"));
const PROTOCOL: Field = Field("Protocol", msg("Protocol"), Select(&["https", "http"]));
const DAYS: Field = Field("Days", msg("Days after upload"), Number);
const DATE: Field = Field("Date", msg("Or from this date"), Date);
const CLASS: Field = Field("StorageClass", msg("Storage class"), Select(&COLDER_CLASSES));
const NONCURRENT_DAYS: Field = Field("NoncurrentDays", msg("Days after being replaced"), Number);
const NEWER_VERSIONS: Field = Field("NewerNoncurrentVersions", msg("Number of newer versions to keep"), Number);
const TARGET: Field = Field("Bucket", msg("Bucket ARN"), Text("arn:aws:s3:::reports"));
const TARGET_PREFIX: Field = Field("Prefix", msg("Destination prefix"), Text(""));

const fn boolean(path: &'static str, label: &'static str) -> Field {
    Field(path, label, Flag("true", Some("false")))
}

#[rustfmt::skip]
const fn notification(target: &'static str) -> [Field; 4] {
    [
        ID,
        Field(target, msg("Target ARN"), Text("arn:cairn:sqs::NAME:webhook")),
        Field("Event", msg("Events"), Checks(&[
            "s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*", "s3:ObjectAnnotation:*", "s3:ObjectAcl:Put",
            "s3:ObjectRetention:Put", "s3:LifecycleExpiration:*", "s3:LifecycleTransition",
        ])),
        Field("Filter/S3Key/FilterRule", msg("Key filter"), Rows(&const {
            [Field("Name", msg("Part of the key"), Select(&["prefix", "suffix"])), Field("Value", msg("Value"), Always)]
        })),
    ]
}

#[rustfmt::skip]
pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        name: "lifecycle", root: "LifecycleConfiguration", kept: SettingKind::Deletable, title: msg("Lifecycle"),
        help: msg("Deletes old objects or changes their storage class, once a day. Preview the rules before you save them."),
        fields: &[Field("Rule", msg("Rule"), Rows(&[
            Field("ID", msg("Name"), Text("")),
            Field("Filter/Prefix", msg("Key prefix"), Always),
            Field("Filter/ObjectSizeGreaterThan", msg("Larger than (bytes)"), Number),
            Field("Filter/ObjectSizeLessThan", msg("Smaller than (bytes)"), Number),
            TAGGED,
            Field("Expiration", msg("Delete objects"), Group(&[
                DAYS, DATE,
                Field("ExpiredObjectDeleteMarker", msg("Or only expired delete markers"), Flag("true", None)),
            ])),
            Field("NoncurrentVersionExpiration", msg("Remove earlier versions"), Group(&[NONCURRENT_DAYS, NEWER_VERSIONS])),
            Field("AbortIncompleteMultipartUpload/DaysAfterInitiation", msg("Abort unfinished uploads after (days)"), Number),
            Field("Transition", msg("Transition"), Rows(&[DAYS, DATE, CLASS])),
            Field("NoncurrentVersionTransition", msg("Transition of earlier versions"), Rows(&[NONCURRENT_DAYS, NEWER_VERSIONS, CLASS])),
            Field("Status", msg("Paused"), Flag("Disabled", Some("Enabled"))),
        ]))],
    },
    Setting {
        name: "versioning", root: "VersioningConfiguration", kept: SettingKind::Permanent, title: msg("Versioning"),
        help: msg("When on, overwritten and deleted objects can be restored. Turning versioning off keeps existing versions."),
        fields: &[Field("Status", msg("Keep earlier versions"), Flag("Enabled", Some("Suspended")))],
    },
    Setting {
        name: "object-lock", root: "ObjectLockConfiguration", kept: SettingKind::Permanent, title: msg("Object Lock"),
        help: msg("When on, protects versions from deletion. Requires versioning. GOVERNANCE mode can be bypassed with a permission; COMPLIANCE mode cannot be bypassed."),
        fields: &[
            Field("ObjectLockEnabled", msg("Enable Object Lock (cannot be undone)"), Flag("Enabled", None)),
            Field("Rule/DefaultRetention", msg("Default retention for new versions"), Group(&[
                Field("Days", msg("Days"), Number),
                Field("Years", msg("Or years"), Number),
                Field("Mode", msg("Mode"), Select(&["GOVERNANCE", "COMPLIANCE"])),
            ])),
        ],
    },
    Setting {
        name: "replication", root: "ReplicationConfiguration", kept: SettingKind::Deletable, title: msg("Replication"),
        help: msg("When on, sends new versions to a bucket in another store. Requires versioning, and a target that the operator allows for this bucket."),
        fields: &[
            Field("Role", msg("Role"), Shown),
            Field("Rule", msg("Rule"), Rows(&[
                Field("ID", msg("Name"), Text("")),
                Field("Priority", msg("Priority"), Number),
                Field("Filter/Prefix", msg("Key prefix"), Always),
                TAGGED,
                Field("Destination/Target", msg("Target"), Options),
                Field("Destination/Bucket", msg("Destination bucket"), Text("")),
                Field("Destination/StorageClass", msg("Storage class"), Text("")),
                Field("DeleteMarkerReplication/Status", msg("Replicate delete markers"), Flag("Enabled", Some("Disabled"))),
                Field("ExistingObjectReplication/Status", msg("Replicate existing objects"), Flag("Enabled", None)),
                Field("CairnPaused", msg("Paused: queues writes and sends them later"), Flag("true", None)),
                Field("Status", msg("Disabled: skips writes"), Flag("Disabled", Some("Enabled"))),
            ])),
        ],
    },
    Setting {
        name: "encryption", root: "ServerSideEncryptionConfiguration", kept: SettingKind::Deletable, title: msg("Encryption"),
        help: msg("When on, encrypts new objects: AES256 with the cluster's key, aws:kms with a named key. Existing objects stay as they are."),
        fields: &[
            Field("Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm", msg("Algorithm"), Select(&["AES256", "aws:kms"])),
            Field("Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID", msg("KMS key name"), Text("")),
            boolean("Rule/BucketKeyEnabled", msg("Use a bucket key with KMS")),
            Field("Rule/BlockedEncryptionTypes/EncryptionType", msg("Block customer-provided keys (SSE-C)"), Flag("SSE-C", None)),
        ],
    },
    Setting {
        name: "tagging", root: "Tagging", kept: SettingKind::Deletable, title: msg("Tags"),
        help: msg("Up to 50 name-value pairs that describe the bucket, such as its team or project."),
        fields: TAGS,
    },
    Setting {
        name: "abac", root: "AbacStatus", kept: SettingKind::Permanent, title: msg("Access by tags"),
        help: msg("With ABAC, policy conditions can test the bucket's tags. Changing tags then requires s3:TagResource and s3:UntagResource."),
        fields: &[Field("Status", msg("Let policies see the tags"), Flag("Enabled", Some("Disabled")))],
    },
    Setting {
        name: "publicAccessBlock", root: "PublicAccessBlockConfiguration", kept: SettingKind::Deletable, title: msg("Block public access"),
        help: msg("When on, prevents policies and ACLs from making the bucket public. Shared links still work."),
        fields: &[
            boolean("BlockPublicAcls", msg("Block new public ACLs")),
            boolean("IgnorePublicAcls", msg("Ignore existing public ACLs")),
            boolean("BlockPublicPolicy", msg("Block new public policies")),
            boolean("RestrictPublicBuckets", msg("Deny anonymous access even if the policy is public")),
        ],
    },
    Setting {
        name: "ownershipControls", root: "OwnershipControls", kept: SettingKind::Deletable, title: msg("Ownership"),
        help: msg("BucketOwnerEnforced gives all objects to the bucket's owner and switches ACLs off. Otherwise uploaders can own objects."),
        fields: &[Field("Rule/ObjectOwnership", msg("Object ownership"), Select(&["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]))],
    },
    Setting {
        name: "acl", root: "AccessControlPolicy", kept: SettingKind::Permanent, title: msg("Access control list"),
        help: msg("The legacy way to grant access, available if the ownership setting allows ACLs. READ lists the bucket; WRITE uploads and deletes."),
        fields: &[
            Field("Owner/DisplayName", msg("Owner"), Shown),
            Field("Owner/ID", msg("Canonical user ID"), Shown),
            Field("AccessControlList", "", Fixed("")),
            Field("AccessControlList/Grant", msg("ACL entry"), Rows(&[
                Field("Grantee/ID", msg("Canonical user ID"), Text("")),
                Field("Grantee/URI", msg("Or a group"), Select(&[
                    "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
                    "http://acs.amazonaws.com/groups/global/AllUsers",
                    "http://acs.amazonaws.com/groups/s3/LogDelivery",
                ])),
                Field("Permission", msg("Permission"), Select(&["READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"])),
                Field("Grantee/DisplayName", msg("Name"), Shown),
            ])),
        ],
    },
    Setting {
        name: "cors", root: "CORSConfiguration", kept: SettingKind::Deletable, title: "CORS",
        help: msg("Lets scripts on other websites call the bucket. CORS grants no permissions. Enter one origin or header per line."),
        fields: &[Field("CORSRule", msg("Rule"), Rows(&[
            Field("ID", msg("Name"), Text("")),
            Field("MaxAgeSeconds", msg("Preflight cache time (seconds)"), Number),
            Field("AllowedMethod", msg("Methods"), Checks(&["GET", "HEAD", "PUT", "POST", "DELETE"])),
            Field("AllowedOrigin", msg("Origins"), Lines("https://app.example.org")),
            Field("AllowedHeader", msg("Allowed headers"), Lines("")),
            Field("ExposeHeader", msg("Exposed headers"), Lines("")),
        ]))],
    },
    Setting {
        name: "website", root: "WebsiteConfiguration", kept: SettingKind::Deletable, title: msg("Website"),
        help: msg("Serves publicly readable objects as a website, under the server's --website-domain."),
        fields: &[
            Field("IndexDocument/Suffix", msg("Index document"), Text("index.html")),
            Field("ErrorDocument/Key", msg("Error document"), Text("error.html")),
            Field("RoutingRules/RoutingRule", msg("Redirect"), Rows(&[
                Field("Condition/KeyPrefixEquals", msg("Key prefix"), Text("")),
                Field("Condition/HttpErrorCodeReturnedEquals", msg("On this error status"), Number),
                Field("Redirect", msg("Destination"), Group(&[
                    HOST, PROTOCOL,
                    Field("ReplaceKeyPrefixWith", msg("New prefix"), Text("")),
                    Field("ReplaceKeyWith", msg("Or new key"), Text("")),
                    Field("HttpRedirectCode", msg("HTTP status"), Select(&["301", "302", "303", "307", "308"])),
                ])),
            ])),
            Field("RedirectAllRequestsTo", msg("Or redirect all requests"), Group(&[HOST, PROTOCOL])),
        ],
    },
    Setting {
        name: "notification", root: "NotificationConfiguration", kept: SettingKind::Permanent, title: msg("Notifications"),
        help: msg("Sends events to a webhook or broker that the operator has set up. Queues, topics and functions work alike."),
        fields: &[
            Field("QueueConfiguration", msg("Queue"), Rows(&notification("Queue"))),
            Field("TopicConfiguration", msg("Topic"), Rows(&notification("Topic"))),
            Field("CloudFunctionConfiguration", msg("Function"), Rows(&notification("CloudFunction"))),
        ],
    },
    Setting {
        name: "logging", root: "BucketLoggingStatus", kept: SettingKind::Permanent, title: msg("Access log"),
        help: msg("Logs S3 requests to another bucket of the same owner, every five minutes. Clear the fields to stop logging."),
        fields: &[Field("LoggingEnabled", msg("Destination"), Group(&[
            Field("TargetBucket", msg("Bucket"), Text("")),
            Field("TargetPrefix", msg("Destination prefix"), Always),
            Field("TargetObjectKeyFormat/PartitionedPrefix/PartitionDateSource", msg("Folders by date"), Select(&["EventTime", "DeliveryTime"])),
        ]))],
    },
    Setting {
        name: "inventory", root: "InventoryConfiguration", kept: SettingKind::ById, title: msg("Inventory"),
        help: msg("Writes a daily or weekly list of the objects into a bucket of the same owner."),
        fields: &[
            ID, PREFIX,
            Field("Schedule/Frequency", msg("Frequency"), Select(&["Daily", "Weekly"])),
            Field("IncludedObjectVersions", msg("Include earlier versions"), Flag("All", Some("Current"))),
            Field("Destination/S3BucketDestination", msg("Destination"), Group(&[
                TARGET, TARGET_PREFIX,
                Field("Format", msg("Format"), Select(&["CSV", "Parquet"])),
                Field("AccountId", msg("Account ID (optional)"), Text("")),
                Field("Encryption/SSE-KMS/KeyId", msg("KMS key name"), Text("")),
                Field("Encryption/SSE-S3", msg("Or encrypt with the cluster's key"), Flag("", None)),
            ])),
            Field("OptionalFields/Field", msg("Additional columns"), Checks(&[
                "Size", "LastModifiedDate", "ETag", "StorageClass", "IsMultipartUploaded", "EncryptionStatus", "BucketKeyStatus",
                "ObjectLockRetainUntilDate", "ObjectLockMode", "ObjectLockLegalHoldStatus", "ChecksumAlgorithm", "ObjectOwner",
            ])),
            Field("IsEnabled", msg("Paused"), Flag("false", Some("true"))),
        ],
    },
    Setting {
        name: "metrics", root: "MetricsConfiguration", kept: SettingKind::ById, title: msg("Metrics"),
        help: msg("Filters for request metrics. Cairn stores them for tools that expect them, but collects no metrics for them."),
        fields: &[ID, PREFIX, TAGGED],
    },
    Setting {
        name: "analytics", root: "AnalyticsConfiguration", kept: SettingKind::ById, title: msg("Analytics"),
        help: msg("Storage class analyses. Cairn stores them for tools that expect them, but writes no reports."),
        fields: &[
            ID, PREFIX, TAGGED,
            Field("StorageClassAnalysis", "", Fixed("")),
            Field("StorageClassAnalysis/DataExport", msg("Destination"), Group(&[
                Field("OutputSchemaVersion", "", Fixed("V_1")),
                Field("Destination/S3BucketDestination/Format", "", Fixed("CSV")),
                Field("Destination/S3BucketDestination/Bucket", TARGET.1, TARGET.2),
                Field("Destination/S3BucketDestination/Prefix", TARGET_PREFIX.1, TARGET_PREFIX.2),
            ])),
        ],
    },
];
