//! The settings of a bucket that are XML documents, with their fields.
//!
//! Source: Amazon S3 API Reference, the request syntax of each PutBucket… operation.

use cairn_storage_api::meta::lifecycle::TRANSITION_CLASSES;

use crate::editor::FieldInput::{
    Checkboxes, Date, Fixed, Flag, Group, Lines, Number, Options, ReadOnly, Rows, Select, Text, TextEvenIfEmpty,
};
use crate::editor::FormField;
use crate::language::msg;

pub(super) struct XmlSettingForm {
    /// The S3 subresource (query parameter) of the setting, such as `lifecycle`.
    pub name: &'static str,
    /// The root element of the setting's XML document.
    pub root_element: &'static str,
    pub kind: SettingKind,
    pub title: &'static str,
    pub help: &'static str,
    pub fields: &'static [FormField],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SettingKind {
    /// A setting that S3 has no operation to delete.
    Permanent,
    Deletable,
    /// A setting of which a bucket can have many configurations, each with its own ID.
    ById,
}

pub(crate) const KEY_VALUE_FIELDS: &[FormField] =
    &[FormField("Key", msg("Name"), Text("")), FormField("Value", msg("Value"), TextEvenIfEmpty)];
pub(crate) const TAG_FIELDS: &[FormField] =
    &[FormField("TagSet", "", Fixed("")), FormField("TagSet/Tag", msg("Tag"), Rows(KEY_VALUE_FIELDS))];

const ID: FormField = FormField("Id", msg("Name"), Text(""));
const PREFIX: FormField = FormField("Filter/Prefix", msg("Key prefix"), Text(""));
const TAG_FILTER: FormField = FormField("Filter/Tag", msg("Required tag"), Rows(KEY_VALUE_FIELDS));
const HOST: FormField = FormField("HostName", msg("Host"), Text("www.example.org"));
const PROTOCOL: FormField = FormField("Protocol", msg("Protocol"), Select(&["https", "http"]));
const DAYS: FormField = FormField("Days", msg("Days after upload"), Number);
const DATE: FormField = FormField("Date", msg("Or from this date"), Date);
const CLASS: FormField = FormField("StorageClass", msg("Storage class"), Select(&TRANSITION_CLASSES));
const NONCURRENT_DAYS: FormField = FormField("NoncurrentDays", msg("Days after being replaced"), Number);
const NEWER_VERSIONS: FormField = FormField("NewerNoncurrentVersions", msg("Number of newer versions to keep"), Number);
const TARGET: FormField = FormField("Bucket", msg("Bucket ARN"), Text("arn:aws:s3:::reports"));
const TARGET_PREFIX: FormField = FormField("Prefix", msg("Destination prefix"), Text(""));

const fn boolean_field(path: &'static str, label: &'static str) -> FormField {
    FormField(path, label, Flag("true", Some("false")))
}

#[rustfmt::skip]
const fn notification_fields(target: &'static str) -> [FormField; 4] {
    [
        ID,
        FormField(target, msg("Target ARN"), Text("arn:cairn:sqs::NAME:webhook")),
        FormField("Event", msg("Events"), Checkboxes(&[
            "s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*", "s3:ObjectAnnotation:*", "s3:ObjectAcl:Put",
            "s3:ObjectRetention:Put", "s3:LifecycleExpiration:*", "s3:LifecycleTransition",
        ])),
        FormField("Filter/S3Key/FilterRule", msg("Key filter"), Rows(&const {
            [FormField("Name", msg("Part of the key"), Select(&["prefix", "suffix"])), FormField("Value", msg("Value"), TextEvenIfEmpty)]
        })),
    ]
}

#[rustfmt::skip]
pub(super) const SETTING_FORMS: &[XmlSettingForm] = &[
    XmlSettingForm {
        name: "lifecycle", root_element: "LifecycleConfiguration", kind: SettingKind::Deletable, title: msg("Lifecycle"),
        help: msg("Deletes old objects or changes their storage class, once a day. Preview the rules before you save them."),
        fields: &[FormField("Rule", msg("Rule"), Rows(&[
            FormField("ID", msg("Name"), Text("")),
            FormField("Filter/Prefix", msg("Key prefix"), TextEvenIfEmpty),
            FormField("Filter/ObjectSizeGreaterThan", msg("Larger than (bytes)"), Number),
            FormField("Filter/ObjectSizeLessThan", msg("Smaller than (bytes)"), Number),
            TAG_FILTER,
            FormField("Expiration", msg("Delete objects"), Group(&[
                DAYS, DATE,
                FormField("ExpiredObjectDeleteMarker", msg("Or only expired delete markers"), Flag("true", None)),
            ])),
            FormField("NoncurrentVersionExpiration", msg("Remove earlier versions"), Group(&[NONCURRENT_DAYS, NEWER_VERSIONS])),
            FormField("AbortIncompleteMultipartUpload/DaysAfterInitiation", msg("Abort unfinished uploads after (days)"), Number),
            FormField("Transition", msg("Transition"), Rows(&[DAYS, DATE, CLASS])),
            FormField("NoncurrentVersionTransition", msg("Transition of earlier versions"), Rows(&[NONCURRENT_DAYS, NEWER_VERSIONS, CLASS])),
            FormField("Status", msg("Paused"), Flag("Disabled", Some("Enabled"))),
        ]))],
    },
    XmlSettingForm {
        name: "versioning", root_element: "VersioningConfiguration", kind: SettingKind::Permanent, title: msg("Versioning"),
        help: msg("When on, overwritten and deleted objects can be restored. Turning versioning off keeps existing versions."),
        fields: &[FormField("Status", msg("Keep earlier versions"), Flag("Enabled", Some("Suspended")))],
    },
    XmlSettingForm {
        name: "object-lock", root_element: "ObjectLockConfiguration", kind: SettingKind::Permanent, title: msg("Object Lock"),
        help: msg("When on, protects versions from deletion. Requires versioning. GOVERNANCE mode can be bypassed with a permission; COMPLIANCE mode cannot be bypassed."),
        fields: &[
            FormField("ObjectLockEnabled", msg("Enable Object Lock (cannot be undone)"), Flag("Enabled", None)),
            FormField("Rule/DefaultRetention", msg("Default retention for new versions"), Group(&[
                FormField("Days", msg("Days"), Number),
                FormField("Years", msg("Or years"), Number),
                FormField("Mode", msg("Mode"), Select(&["GOVERNANCE", "COMPLIANCE"])),
            ])),
        ],
    },
    XmlSettingForm {
        name: "replication", root_element: "ReplicationConfiguration", kind: SettingKind::Deletable, title: msg("Replication"),
        help: msg("When on, sends new versions to a bucket in another store. Requires versioning, and a target that the operator allows for this bucket."),
        fields: &[
            FormField("Role", msg("Role"), ReadOnly),
            FormField("Rule", msg("Rule"), Rows(&[
                FormField("ID", msg("Name"), Text("")),
                FormField("Priority", msg("Priority"), Number),
                FormField("Filter/Prefix", msg("Key prefix"), TextEvenIfEmpty),
                TAG_FILTER,
                FormField("Destination/Target", msg("Target"), Options),
                FormField("Destination/Bucket", msg("Destination bucket"), Text("")),
                FormField("Destination/StorageClass", msg("Storage class"), Text("")),
                FormField("DeleteMarkerReplication/Status", msg("Replicate delete markers"), Flag("Enabled", Some("Disabled"))),
                FormField("ExistingObjectReplication/Status", msg("Replicate existing objects"), Flag("Enabled", None)),
                FormField("CairnPaused", msg("Paused: queues writes and sends them later"), Flag("true", None)),
                FormField("Status", msg("Disabled: skips writes"), Flag("Disabled", Some("Enabled"))),
            ])),
        ],
    },
    XmlSettingForm {
        name: "encryption", root_element: "ServerSideEncryptionConfiguration", kind: SettingKind::Deletable, title: msg("Encryption"),
        help: msg("When on, encrypts new objects: AES256 with the cluster's key, aws:kms with a named key. Existing objects stay as they are."),
        fields: &[
            FormField("Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm", msg("Algorithm"), Select(&["AES256", "aws:kms"])),
            FormField("Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID", msg("KMS key name"), Text("")),
            boolean_field("Rule/BucketKeyEnabled", msg("Use a bucket key with KMS")),
            FormField("Rule/BlockedEncryptionTypes/EncryptionType", msg("Block customer-provided keys (SSE-C)"), Flag("SSE-C", None)),
        ],
    },
    XmlSettingForm {
        name: "tagging", root_element: "Tagging", kind: SettingKind::Deletable, title: msg("Tags"),
        help: msg("Up to 50 name-value pairs that describe the bucket, such as its team or project."),
        fields: TAG_FIELDS,
    },
    XmlSettingForm {
        name: "abac", root_element: "AbacStatus", kind: SettingKind::Permanent, title: msg("Access by tags"),
        help: msg("With ABAC, policy conditions can test the bucket's tags. Changing tags then requires s3:TagResource and s3:UntagResource."),
        fields: &[FormField("Status", msg("Let policies see the tags"), Flag("Enabled", Some("Disabled")))],
    },
    XmlSettingForm {
        name: "publicAccessBlock", root_element: "PublicAccessBlockConfiguration", kind: SettingKind::Deletable, title: msg("Block public access"),
        help: msg("When on, prevents policies and ACLs from making the bucket public. Shared links still work."),
        fields: &[
            boolean_field("BlockPublicAcls", msg("Block new public ACLs")),
            boolean_field("IgnorePublicAcls", msg("Ignore existing public ACLs")),
            boolean_field("BlockPublicPolicy", msg("Block new public policies")),
            boolean_field("RestrictPublicBuckets", msg("Deny anonymous access even if the policy is public")),
        ],
    },
    XmlSettingForm {
        name: "ownershipControls", root_element: "OwnershipControls", kind: SettingKind::Deletable, title: msg("Ownership"),
        help: msg("BucketOwnerEnforced gives all objects to the bucket's owner and switches ACLs off. Otherwise uploaders can own objects."),
        fields: &[FormField("Rule/ObjectOwnership", msg("Object ownership"), Select(&["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]))],
    },
    XmlSettingForm {
        name: "acl", root_element: "AccessControlPolicy", kind: SettingKind::Permanent, title: msg("Access control list"),
        help: msg("The legacy way to grant access, available if the ownership setting allows ACLs. READ lists the bucket; WRITE uploads and deletes."),
        fields: &[
            FormField("Owner/DisplayName", msg("Owner"), ReadOnly),
            FormField("Owner/ID", msg("Canonical user ID"), ReadOnly),
            FormField("AccessControlList", "", Fixed("")),
            FormField("AccessControlList/Grant", msg("ACL entry"), Rows(&[
                FormField("Grantee/ID", msg("Canonical user ID"), Text("")),
                FormField("Grantee/URI", msg("Or a group"), Select(&[
                    "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
                    "http://acs.amazonaws.com/groups/global/AllUsers",
                    "http://acs.amazonaws.com/groups/s3/LogDelivery",
                ])),
                FormField("Permission", msg("Permission"), Select(&["READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"])),
                FormField("Grantee/DisplayName", msg("Name"), ReadOnly),
            ])),
        ],
    },
    XmlSettingForm {
        name: "cors", root_element: "CORSConfiguration", kind: SettingKind::Deletable, title: "CORS",
        help: msg("Lets scripts on other websites call the bucket. CORS grants no permissions. Enter one origin or header per line."),
        fields: &[FormField("CORSRule", msg("Rule"), Rows(&[
            FormField("ID", msg("Name"), Text("")),
            FormField("MaxAgeSeconds", msg("Preflight cache time (seconds)"), Number),
            FormField("AllowedMethod", msg("Methods"), Checkboxes(&["GET", "HEAD", "PUT", "POST", "DELETE"])),
            FormField("AllowedOrigin", msg("Origins"), Lines("https://app.example.org")),
            FormField("AllowedHeader", msg("Allowed headers"), Lines("")),
            FormField("ExposeHeader", msg("Exposed headers"), Lines("")),
        ]))],
    },
    XmlSettingForm {
        name: "website", root_element: "WebsiteConfiguration", kind: SettingKind::Deletable, title: msg("Website"),
        help: msg("Serves publicly readable objects as a website, under the server's --website-domain."),
        fields: &[
            FormField("IndexDocument/Suffix", msg("Index document"), Text("index.html")),
            FormField("ErrorDocument/Key", msg("Error document"), Text("error.html")),
            FormField("RoutingRules/RoutingRule", msg("Redirect"), Rows(&[
                FormField("Condition/KeyPrefixEquals", msg("Key prefix"), Text("")),
                FormField("Condition/HttpErrorCodeReturnedEquals", msg("On this error status"), Number),
                FormField("Redirect", msg("Destination"), Group(&[
                    HOST, PROTOCOL,
                    FormField("ReplaceKeyPrefixWith", msg("New prefix"), Text("")),
                    FormField("ReplaceKeyWith", msg("Or new key"), Text("")),
                    FormField("HttpRedirectCode", msg("HTTP status"), Select(&["301", "302", "303", "307", "308"])),
                ])),
            ])),
            FormField("RedirectAllRequestsTo", msg("Or redirect all requests"), Group(&[HOST, PROTOCOL])),
        ],
    },
    XmlSettingForm {
        name: "notification", root_element: "NotificationConfiguration", kind: SettingKind::Permanent, title: msg("Notifications"),
        help: msg("Sends events to a webhook or broker that the operator has set up. Queues, topics and functions work alike."),
        fields: &[
            FormField("QueueConfiguration", msg("Queue"), Rows(&notification_fields("Queue"))),
            FormField("TopicConfiguration", msg("Topic"), Rows(&notification_fields("Topic"))),
            FormField("CloudFunctionConfiguration", msg("Function"), Rows(&notification_fields("CloudFunction"))),
        ],
    },
    XmlSettingForm {
        name: "logging", root_element: "BucketLoggingStatus", kind: SettingKind::Permanent, title: msg("Access log"),
        help: msg("Logs S3 requests to another bucket of the same owner, every five minutes. Clear the fields to stop logging."),
        fields: &[FormField("LoggingEnabled", msg("Destination"), Group(&[
            FormField("TargetBucket", msg("Bucket"), Text("")),
            FormField("TargetPrefix", msg("Destination prefix"), TextEvenIfEmpty),
            FormField("TargetObjectKeyFormat/PartitionedPrefix/PartitionDateSource", msg("Folders by date"), Select(&["EventTime", "DeliveryTime"])),
        ]))],
    },
    XmlSettingForm {
        name: "inventory", root_element: "InventoryConfiguration", kind: SettingKind::ById, title: msg("Inventory"),
        help: msg("Writes a daily or weekly list of the objects into a bucket of the same owner."),
        fields: &[
            ID, PREFIX,
            FormField("Schedule/Frequency", msg("Frequency"), Select(&["Daily", "Weekly"])),
            FormField("IncludedObjectVersions", msg("Include earlier versions"), Flag("All", Some("Current"))),
            FormField("Destination/S3BucketDestination", msg("Destination"), Group(&[
                TARGET, TARGET_PREFIX,
                FormField("Format", msg("Format"), Select(&["CSV", "Parquet"])),
                FormField("AccountId", msg("Account ID (optional)"), Text("")),
                FormField("Encryption/SSE-KMS/KeyId", msg("KMS key name"), Text("")),
                FormField("Encryption/SSE-S3", msg("Or encrypt with the cluster's key"), Flag("", None)),
            ])),
            FormField("OptionalFields/Field", msg("Additional columns"), Checkboxes(&[
                "Size", "LastModifiedDate", "ETag", "StorageClass", "IsMultipartUploaded", "EncryptionStatus", "BucketKeyStatus",
                "ObjectLockRetainUntilDate", "ObjectLockMode", "ObjectLockLegalHoldStatus", "ChecksumAlgorithm", "ObjectOwner",
            ])),
            FormField("IsEnabled", msg("Paused"), Flag("false", Some("true"))),
        ],
    },
    XmlSettingForm {
        name: "metrics", root_element: "MetricsConfiguration", kind: SettingKind::ById, title: msg("Metrics"),
        help: msg("Filters for request metrics. Cairn stores them for tools that expect them, but collects no metrics for them."),
        fields: &[ID, PREFIX, TAG_FILTER],
    },
    XmlSettingForm {
        name: "analytics", root_element: "AnalyticsConfiguration", kind: SettingKind::ById, title: msg("Analytics"),
        help: msg("Storage class analyses. Cairn stores them for tools that expect them, but writes no reports."),
        fields: &[
            ID, PREFIX, TAG_FILTER,
            FormField("StorageClassAnalysis", "", Fixed("")),
            FormField("StorageClassAnalysis/DataExport", msg("Destination"), Group(&[
                FormField("OutputSchemaVersion", "", Fixed("V_1")),
                FormField("Destination/S3BucketDestination/Format", "", Fixed("CSV")),
                FormField("Destination/S3BucketDestination/Bucket", TARGET.1, TARGET.2),
                FormField("Destination/S3BucketDestination/Prefix", TARGET_PREFIX.1, TARGET_PREFIX.2),
            ])),
        ],
    },
];
