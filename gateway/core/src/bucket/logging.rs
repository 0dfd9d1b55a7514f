//! A bucket's access logging configuration: the target bucket, key format and grants. Does no I/O.
//!
//! Source: API Reference, PutBucketLogging.

use bytes::Bytes;
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{
    XmlDocument, XmlReader, malformed_xml, read_grants, set_once, trim_xml_whitespace, write_grants,
};
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_base::types::UserId;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::identity::ACCOUNT_ID;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Maximum prefix length in bytes, chosen so that a log object's key still has space for the generated suffix.
const MAX_PREFIX_LEN: usize = 800;

/// The format of a log object's key after the prefix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum LogKeyFormat {
    #[default]
    Simple,
    /// Partitioned by account, region, bucket and the date of the requests.
    ByEventTime,
    /// Partitioned by account, region, bucket and the date of delivery.
    ByDeliveryTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggingConfiguration {
    pub bucket: String,
    pub prefix: String,
    format: LogKeyFormat,
    /// The grants on each log object, from `TargetGrants`. `None` rather than an empty list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grants: Option<Acl>,
}

impl LoggingConfiguration {
    /// Decodes the stored bucket setting. An unreadable setting gives `None`, which disables logging.
    pub fn decode(setting: &[u8]) -> Option<Self> {
        serde_json::from_slice(setting).ok()
    }

    /// Encodes the configuration as a bucket setting.
    ///
    /// # Errors
    /// `InternalError`.
    pub fn encode(&self) -> Result<Bytes, S3Error> {
        Ok(serde_json::to_vec(self).map_err(|_| Code::InternalError)?.into())
    }

    /// Parses the body of PutBucketLogging. `None` disables logging.
    ///
    /// # Errors
    /// `MalformedXML`, or `InvalidArgument` for an invalid grantee.
    pub fn parse(document: &[u8]) -> Result<Option<Self>, S3Error> {
        XmlReader::for_setting(document, "BucketLoggingStatus")?.parse_with(|reader| {
            let Some(name) = reader.enter_next_child()? else {
                reader.expect_end()?;
                return Ok(None);
            };
            if name != "LoggingEnabled" {
                return Err(malformed_xml());
            }
            let mut bucket = None;
            let mut prefix = None;
            let mut format = None;
            let mut grants = None;
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "TargetBucket" => {
                        set_once(&mut bucket, trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned())?
                    }
                    "TargetPrefix" => set_once(&mut prefix, reader.read_text_and_leave()?)?,
                    "TargetObjectKeyFormat" => set_once(&mut format, LogKeyFormat::read_xml(reader)?)?,
                    "TargetGrants" => set_once(&mut grants, read_grants(reader)?)?,
                    _ => return Err(malformed_xml()),
                }
            }
            if reader.enter_next_child()?.is_some() {
                return Err(malformed_xml());
            }
            reader.expect_end()?;
            let (bucket, prefix) = bucket.zip(prefix).ok_or_else(malformed_xml)?;
            if prefix.len() > MAX_PREFIX_LEN {
                return Err(Code::KeyTooLongError.into());
            }
            let grants = grants.filter(|grants| !grants.0.is_empty());
            Ok(Some(Self { bucket, prefix, format: format.unwrap_or_default(), grants }))
        })
    }

    /// Returns the ACL for log objects, or `None` if no target grants are configured.
    pub fn log_object_acl(&self, owner: UserId) -> Option<Acl> {
        self.grants.as_ref().map(|grants| Acl([&grants.0[..], &Acl::owner_only(owner).0].concat()))
    }

    /// Builds the response to GetBucketLogging.
    pub fn to_xml(logging: Option<&Self>) -> XmlDocument {
        let mut document = XmlDocument::new("BucketLoggingStatus");
        if let Some(Self { bucket, prefix, format, grants }) = logging {
            document.open("LoggingEnabled").text_element("TargetBucket", bucket).text_element("TargetPrefix", prefix);
            if let Some(grants) = grants {
                write_grants(document.open("TargetGrants"), grants, |_| String::new());
                document.close();
            }
            document.open("TargetObjectKeyFormat");
            let date_source = match format {
                LogKeyFormat::Simple => None,
                LogKeyFormat::ByEventTime => Some("EventTime"),
                LogKeyFormat::ByDeliveryTime => Some("DeliveryTime"),
            };
            match date_source {
                None => document.open("SimplePrefix").close(),
                Some(date_source) => {
                    document.open("PartitionedPrefix").text_element("PartitionDateSource", date_source).close()
                }
            };
            document.close().close();
        }
        document
    }

    /// Returns the day (since the Unix epoch) under which a line logged at `at_ms` is filed. `None` if the key format
    /// lets one log object hold lines of several days.
    pub fn partition_day(&self, at_ms: u64) -> Option<u64> {
        (self.format == LogKeyFormat::ByEventTime).then_some(at_ms / DAY_MS)
    }

    /// Returns the key for a log object that is delivered at `now_ms` and holds the lines of `day`.
    pub fn log_object_key(
        &self,
        source: &DirectoryEntry,
        day: Option<u64>,
        now_ms: u64,
        unique_suffix: &str,
    ) -> String {
        let at_ms = day.map_or(now_ms, |day| day * DAY_MS);
        let time = OffsetDateTime::from_unix_timestamp(i64::try_from(at_ms / 1000).unwrap_or(0));
        let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let timestamp =
            time.format(format_description!("[year]-[month]-[day]-[hour]-[minute]-[second]")).unwrap_or_default();
        let folder = match self.format {
            LogKeyFormat::Simple => String::new(),
            LogKeyFormat::ByEventTime | LogKeyFormat::ByDeliveryTime => {
                let day = time.format(format_description!("[year]/[month]/[day]")).unwrap_or_default();
                format!("{ACCOUNT_ID}/{}/{}/{day}/", source.region, source.name)
            }
        };
        format!("{}{folder}{timestamp}-{unique_suffix}", self.prefix)
    }
}

impl LogKeyFormat {
    /// Parses a `TargetObjectKeyFormat` element, consuming its end tag.
    fn read_xml(reader: &mut XmlReader<'_>) -> Result<Self, S3Error> {
        let format = match reader.enter_next_child()?.as_deref() {
            Some("SimplePrefix") => Self::Simple,
            Some("PartitionedPrefix") => Self::ByEventTime,
            _ => return Err(malformed_xml()),
        };
        let mut partitioning = None;
        while let Some(name) = reader.enter_next_child()? {
            match (name.as_str(), trim_xml_whitespace(&reader.read_text_and_leave()?), format) {
                (_, _, Self::Simple) => return Err(malformed_xml()),
                ("PartitionDateSource", "EventTime", _) => set_once(&mut partitioning, Self::ByEventTime)?,
                ("PartitionDateSource", "DeliveryTime", _) => set_once(&mut partitioning, Self::ByDeliveryTime)?,
                _ => return Err(malformed_xml()),
            }
        }
        if reader.enter_next_child()?.is_some() { Err(malformed_xml()) } else { Ok(partitioning.unwrap_or(format)) }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::bucket::Bucket;

    fn parse(inner: &str) -> Result<Option<LoggingConfiguration>, Code> {
        let document = format!("<BucketLoggingStatus>{inner}</BucketLoggingStatus>");
        LoggingConfiguration::parse(document.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn a_configuration_round_trips_and_an_empty_one_disables_logging() {
        assert_eq!(parse(""), Ok(None));
        assert_eq!(LoggingConfiguration::parse(LoggingConfiguration::to_xml(None).finish().as_bytes()).unwrap(), None);
        for format in [LogKeyFormat::Simple, LogKeyFormat::ByEventTime, LogKeyFormat::ByDeliveryTime] {
            let logging =
                LoggingConfiguration { bucket: "logs".to_owned(), prefix: "a/".to_owned(), format, grants: None };
            assert_eq!(
                LoggingConfiguration::parse(LoggingConfiguration::to_xml(Some(&logging)).finish().as_bytes()).unwrap(),
                Some(logging.clone())
            );
            assert_eq!(LoggingConfiguration::decode(&logging.encode().unwrap()), Some(logging));
        }
        let target = "<TargetBucket>logs</TargetBucket>";
        for invalid in [
            target.to_owned(),
            format!("{target}<TargetPrefix/><Other/>"),
            format!("{target}<TargetPrefix/><TargetObjectKeyFormat/>"),
        ] {
            assert_eq!(
                parse(&format!("<LoggingEnabled>{invalid}</LoggingEnabled>")),
                Err(Code::MalformedXML),
                "{invalid}"
            );
        }
    }

    #[test]
    fn keys_contain_the_time_and_if_partitioned_the_bucket_and_day() {
        let source = Bucket::for_test(UserId::default(), None, None).entry.clone();
        let key = |format, at_ms| {
            let logging =
                LoggingConfiguration { bucket: "logs".to_owned(), prefix: "p/".to_owned(), format, grants: None };
            logging.log_object_key(&source, logging.partition_day(at_ms), 1_549_411_238_000, "X")
        };
        let yesterday = 1_549_411_238_000 - DAY_MS;
        assert_eq!(key(LogKeyFormat::Simple, yesterday), "p/2019-02-06-00-00-38-X");
        assert_eq!(key(LogKeyFormat::ByDeliveryTime, yesterday), "p/000000000000//b/2019/02/06/2019-02-06-00-00-38-X");
        assert_eq!(key(LogKeyFormat::ByEventTime, yesterday), "p/000000000000//b/2019/02/05/2019-02-05-00-00-00-X");
    }
}
