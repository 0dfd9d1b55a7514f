//! Fuzz targets for bucket configurations: each input must be rejected, or survive a round trip through Cairn's writer.

use cairn_gateway_core::bucket::logging::LoggingConfiguration;
use cairn_gateway_core::encryption::BucketEncryption;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::tags::TaggedResource;
use cairn_gateway_protocol::xml::{
    XmlDocument, cors_to_xml, lifecycle_to_xml, notification_to_xml, parse_cors_xml, parse_lifecycle_xml,
    parse_notification_xml, parse_tagging_xml, parse_website_xml, tagging_to_xml, website_to_xml,
};
use cairn_storage_testing::inputs::FuzzTarget;

use crate::configurations::{ANALYTICS, ConfigurationKind, INVENTORY, METRICS};
use crate::inventory::InventoryConfig;

pub const WORDS: &[&str] = &[
    "<ID>i</ID>",
    "<Rule>",
    "</Rule>",
    "<Filter>",
    "</Filter>",
    "<And>",
    "</And>",
    "<Prefix>",
    "</Prefix>",
    "<Tag><Key>k</Key><Value>v</Value></Tag>",
    "<Status>Enabled</Status>",
    "<Expiration><Date>2030-01-01</Date></Expiration>",
    "<Days>1</Days>",
    "<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>",
    "<CORSRule>",
    "</CORSRule>",
    "<AllowedHeader>*</AllowedHeader>",
    "<MaxAgeSeconds>",
    "<Event>s3:ObjectRemoved:*</Event>",
    "<FilterRule><Name>suffix</Name><Value>x</Value></FilterRule>",
    "<Protocol>https</Protocol>",
    "<HostName>h</HostName>",
    "<TargetGrants/>",
    "<Mode>GOVERNANCE</Mode>",
    "<Years>1</Years>",
    "-1",
    "99999999999999999999",
    "&#x1;",
    "&lt;",
    "<!-- c -->",
    " ",
    "\n",
];

pub fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        "<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter><And><Prefix>p</Prefix>\
         <Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter>\
         <Expiration><Days>30</Days></Expiration></Rule><Rule><Prefix/><Status>Disabled</Status>\
         <AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
         </Rule></LifecycleConfiguration>",
        "<CORSConfiguration><CORSRule><ID>i</ID><AllowedOrigin>https://*.a</AllowedOrigin><AllowedMethod>GET\
         </AllowedMethod><ExposeHeader>etag</ExposeHeader><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>\
         </CORSConfiguration>",
        "<NotificationConfiguration><QueueConfiguration><Id>i</Id><Queue>arn:cairn:sqs::a:webhook</Queue>\
         <Event>s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>a/</Value></FilterRule>\
         </S3Key></Filter></QueueConfiguration></NotificationConfiguration>",
        "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>e</Key>\
         </ErrorDocument><RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a</KeyPrefixEquals></Condition><Redirect>\
         <ReplaceKeyPrefixWith>b</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>",
        "<Tagging><TagSet><Tag><Key>k</Key><Value>v &amp; w</Value></Tag></TagSet></Tagging>",
        "<BucketLoggingStatus><LoggingEnabled><TargetBucket>b</TargetBucket><TargetPrefix>p/</TargetPrefix>\
         </LoggingEnabled></BucketLoggingStatus>",
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
         </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE\
         </Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
        "<InventoryConfiguration><Id>a</Id><IsEnabled>true</IsEnabled><Destination><S3BucketDestination>\
         <Bucket>arn:aws:s3:::aaa</Bucket><Format>CSV</Format></S3BucketDestination></Destination><Schedule><Frequency>\
         Daily</Frequency></Schedule><IncludedObjectVersions>All</IncludedObjectVersions></InventoryConfiguration>",
        "<MetricsConfiguration><Id>a</Id><Filter><And><Prefix>p</Prefix></And></Filter></MetricsConfiguration>",
    ];
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[allow(clippy::expect_used, reason = "this is a test")]
fn check_round_trip<T: PartialEq + std::fmt::Debug>(
    document: &[u8],
    read: impl Fn(&[u8]) -> Result<T, S3Error>,
    write: impl Fn(&T) -> XmlDocument,
) -> bool {
    let Ok(value) = read(document) else { return false };
    let written = write(&value).finish();
    assert_eq!(read(written.as_bytes()).expect("a rewritten document must parse"), value, "{written}");
    true
}

/// Checks that the stored form of a configuration parses back to the same value.
fn check_configuration(kind: &ConfigurationKind, document: &[u8]) -> bool {
    let to_stored_form = |document: &[u8]| {
        let root = kind.schema.parse(document).ok()?;
        Some((kind.schema.to_document(&root).finish_without_prolog(), InventoryConfig::from_xml(&root).is_ok()))
    };
    let Some(stored_form) = to_stored_form(document) else { return false };
    assert_eq!(to_stored_form(stored_form.0.as_bytes()).as_ref(), Some(&stored_form));
    true
}

pub fn xml_settings(data: &[u8]) -> bool {
    let document = data.split(|byte| *byte == 0).next().unwrap_or_default();
    let is_locked = lock::read_lock_configuration(document).is_ok() | lock::read_legal_hold(document).is_ok();
    is_locked
        | [ANALYTICS, INVENTORY, METRICS].iter().any(|kind| check_configuration(kind, document))
        | lock::parse_retention_xml(document, 0).is_ok()
        | check_round_trip(document, parse_lifecycle_xml, |rules| lifecycle_to_xml(rules))
        | check_round_trip(document, parse_cors_xml, cors_to_xml)
        | check_round_trip(document, parse_notification_xml, |rules| notification_to_xml(rules))
        | check_round_trip(document, parse_website_xml, website_to_xml)
        | check_round_trip(document, |document| parse_tagging_xml(document, TaggedResource::Object), tagging_to_xml)
        | check_round_trip(document, LoggingConfiguration::parse, |logging| {
            LoggingConfiguration::to_xml(logging.as_ref())
        })
        | check_round_trip(document, BucketEncryption::parse, BucketEncryption::to_xml)
}

pub const TARGET: FuzzTarget = FuzzTarget { name: "xml_settings", run: xml_settings, seeds, words: WORDS };

#[cfg(test)]
mod tests {
    #[test]
    fn xml_settings() {
        cairn_storage_testing::inputs::run_fuzz_target(&super::TARGET);
    }
}
