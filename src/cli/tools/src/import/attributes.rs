//! Metadata, tags and locks of an object version. These can change without any change in the version's listing entry.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use cairn_cli_common::store::{RemoteRequest, RemoteStore, content_md5_headers, for_each_xml_child, s3_error_code};
use cairn_gateway_protocol::attributes::{insert_attribute_headers, parse_attribute_headers};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::xml::XmlDocument;
use http::{HeaderMap, HeaderValue, Method};
use time::format_description::well_known::Rfc3339;

use super::extras::{OptionalAttributes, checksum_mode_headers};
use super::locks::{self, ImportedRetention, LEGAL_HOLD_HEADER, LOCK_MODE_HEADER, RETAIN_UNTIL_HEADER};

/// Metadata headers that are copied in addition to `x-amz-meta-*`.
const COPIED_HEADERS: &[&str] = &[
    "content-type",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    "x-amz-website-redirect-location",
];

type ImportTags = BTreeMap<String, String>;

/// Whether a copy gets the metadata header with this lower-case name.
pub fn is_copied_header(name: &str) -> bool {
    COPIED_HEADERS.contains(&name) || name.starts_with("x-amz-meta-")
}

/// Selects the metadata that a copy gets from the headers of a version.
pub fn copied_metadata(headers: &HeaderMap) -> HeaderMap {
    let copied_headers = headers.iter().filter(|(name, _)| is_copied_header(name.as_str()));
    copied_headers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns whether `copy` is the `original` metadata, either verbatim or as Cairn normalizes it.
pub fn is_same_metadata(original: &HeaderMap, copy: &HeaderMap) -> bool {
    original == copy
        || parse_attribute_headers(original).is_ok_and(|stored| {
            let mut normalized = HeaderMap::new();
            insert_attribute_headers(&stored, &mut normalized);
            normalized == *copy
        })
}

pub struct VersionAttributes {
    metadata: HeaderMap,
    tags: ImportTags,
    pub retention: Option<ImportedRetention>,
    pub legal_hold: bool,
    pub extras: OptionalAttributes,
}

impl VersionAttributes {
    /// Removes the retention and the legal hold, for a target bucket without Object Lock. Returns descriptions of those
    /// that were set.
    pub fn remove_and_describe_locks(&mut self) -> Vec<String> {
        let retention = self.retention.take().map(|retention| format!("the {} retention", retention.mode()));
        let legal_hold = std::mem::take(&mut self.legal_hold).then(|| "the legal hold".to_owned());
        retention.into_iter().chain(legal_hold).collect()
    }

    /// Returns the request headers that set these attributes on a new version.
    pub fn into_headers(self) -> Result<HeaderMap> {
        let mut headers = self.metadata;
        if !self.tags.is_empty() {
            let tags = self.tags.iter().map(|(name, value)| format!("{}={}", uri_encode(name), uri_encode(value)));
            headers.insert("x-amz-tagging", tags.collect::<Vec<_>>().join("&").try_into()?);
        }
        if let Some(retention) = self.retention {
            headers.insert(LOCK_MODE_HEADER, HeaderValue::from_static(retention.mode()));
            headers.insert(RETAIN_UNTIL_HEADER, retention.until.format(&Rfc3339)?.try_into()?);
        }
        if self.legal_hold {
            headers.insert(LEGAL_HOLD_HEADER, HeaderValue::from_static("ON"));
        }
        Ok(headers)
    }

    pub fn has_same_metadata(&self, copy: &Self) -> bool {
        is_same_metadata(&self.metadata, &copy.metadata)
    }

    /// Describes the first attribute in which `copy` differs, if any.
    pub fn first_difference(&self, copy: &Self) -> Option<&'static str> {
        let comparisons = [
            (self.has_same_metadata(copy), "the metadata differs"),
            (self.tags == copy.tags, "the tags differ"),
            (self.retention == copy.retention, "the retention differs"),
            (self.legal_hold == copy.legal_hold, "the legal hold differs"),
        ];
        comparisons.into_iter().find(|(is_same, _)| !is_same).map(|(_, description)| description)
    }

    /// Strengthens the locks to at least those of `copy`, so that applying them never unlocks anything.
    pub fn merge_locks_from(&mut self, copy: &Self) {
        self.legal_hold |= copy.legal_hold;
        self.retention = match (self.retention, copy.retention) {
            (Some(original), Some(other)) => Some(ImportedRetention {
                // A long GOVERNANCE retention must not turn into an equally long COMPLIANCE retention that nobody
                // requested.
                is_compliance: other.is_compliance || original.is_compliance && original.until >= other.until,
                until: if other.is_compliance && !original.is_compliance {
                    other.until
                } else {
                    original.until.max(other.until)
                },
            }),
            (original, other) => original.or(other),
        };
    }
}

/// Identifies one object version in the source or the target store.
#[derive(Clone, Copy)]
pub struct VersionRef<'a> {
    pub store: &'a RemoteStore,
    pub bucket: &'a str,
    pub key: &'a str,
    /// The version ID; empty if the store has no version IDs.
    pub version_id: &'a str,
    /// Whether the version may have a retention or legal hold that the headers of a GET or HEAD response omit.
    pub may_hide_locks: bool,
}

impl<'a> VersionRef<'a> {
    pub fn build_request(self, method: Method, subresource: Option<&'a str>) -> RemoteRequest<'a> {
        let mut query = Vec::from_iter(subresource.map(|name| (name, String::new())));
        if !self.version_id.is_empty() {
            query.push(("versionId", self.version_id.to_owned()));
        }
        RemoteRequest { method, bucket: self.bucket, key: self.key, query, headers: HeaderMap::new() }
    }

    /// Reads the attributes from the headers of a GET or HEAD response. Tags need another request, which is skipped if
    /// `trusts_tag_count` is set and the response has no `x-amz-tagging-count`. Set `trusts_tag_count` only for the target,
    /// because S3 omits that header if the caller may not read tags, and not all stores send it for a HEAD.
    pub async fn parse_or_fetch_attributes(
        self,
        response: &HeaderMap,
        trusts_tag_count: bool,
    ) -> Result<VersionAttributes> {
        let metadata = copied_metadata(response);
        let may_have_tags = !trusts_tag_count || response.contains_key("x-amz-tagging-count");
        let tags = async { if may_have_tags { self.fetch_tags().await } else { Ok(ImportTags::new()) } };
        let (retention, legal_hold, tags) = tokio::join!(
            locks::parse_or_fetch_retention(self, response),
            locks::parse_or_fetch_legal_hold(self, response),
            tags
        );
        let retention = retention?;
        let legal_hold = legal_hold?;
        Ok(VersionAttributes {
            metadata,
            tags: tags?,
            retention,
            legal_hold,
            extras: OptionalAttributes::from_headers(response),
        })
    }

    /// Fetches the attributes of this version and of its copy. At cluster level 1, Cairn rounds retention dates up to a
    /// whole second. If the two dates differ only by that rounding, both are returned with the copy's date.
    pub async fn fetch_both_attributes(self, copy: Self) -> Result<(VersionAttributes, VersionAttributes)> {
        let (mut desired, current) = tokio::try_join!(self.fetch_attributes(false), copy.fetch_attributes(true))?;
        if let (Some(original), Some(other)) = (desired.retention.as_mut(), current.retention)
            && other.until.nanosecond() == 0
            && other.until.unix_timestamp()
                == original.until.unix_timestamp() + i64::from(original.until.nanosecond() > 0)
        {
            original.until = other.until;
        }
        Ok((desired, current))
    }

    async fn fetch_attributes(self, trusts_tag_count: bool) -> Result<VersionAttributes> {
        let head = self
            .store
            .send_with_retries(
                &RemoteRequest { headers: checksum_mode_headers(), ..self.build_request(Method::HEAD, None) },
                b"",
            )
            .await?;
        Box::pin(self.parse_or_fetch_attributes(head.headers(), trusts_tag_count)).await
    }

    async fn fetch_tags(self) -> Result<ImportTags> {
        let mut tags = ImportTags::new();
        let tagging = match self.store.fetch_document(&self.build_request(Method::GET, Some("tagging"))).await {
            Err(error) if matches!(s3_error_code(&error), Some("NoSuchTagSet" | "NotImplemented")) => return Ok(tags),
            tagging => tagging.context("cannot read the tags, which needs s3:GetObjectTagging")?,
        };
        for_each_xml_child(&tagging, "Tagging", |_, reader| {
            while reader.enter_next_child()?.is_some() {
                let mut name = String::new();
                let mut value = String::new();
                while let Some(element) = reader.enter_next_child()? {
                    let text = if element == "Key" { &mut name } else { &mut value };
                    *text = reader.read_text_and_leave()?;
                }
                tags.insert(name, value);
            }
            Ok(())
        })?;
        Ok(tags)
    }

    /// Changes the version's tags and locks from `current` to `desired`. Metadata is left alone, because S3 cannot
    /// update it in place.
    pub async fn update_tags_and_locks(self, current: &VersionAttributes, desired: &VersionAttributes) -> Result<()> {
        if current.tags != desired.tags {
            let mut document = XmlDocument::new("Tagging");
            document.open("TagSet");
            for (name, value) in &desired.tags {
                document.open("Tag").text_element("Key", name).text_element("Value", value).close();
            }
            document.close();
            self.put_subresource("tagging", document).await?;
        }
        if current.legal_hold != desired.legal_hold {
            let mut document = XmlDocument::new("LegalHold");
            document.text_element("Status", if desired.legal_hold { "ON" } else { "OFF" });
            self.put_subresource("legal-hold", document).await?;
        }
        if current.retention != desired.retention {
            self.put_retention(desired.retention).await?;
        }
        Ok(())
    }

    /// Sets or removes the retention, bypassing GOVERNANCE.
    pub async fn put_retention(self, retention: Option<ImportedRetention>) -> Result<()> {
        let mut document = XmlDocument::new("Retention");
        if let Some(retention) = retention {
            document
                .text_element("Mode", retention.mode())
                .text_element("RetainUntilDate", &retention.until.format(&Rfc3339)?);
        }
        self.put_subresource("retention", document).await
    }

    async fn put_subresource(self, subresource: &'a str, document: XmlDocument) -> Result<()> {
        let body = document.finish();
        let mut headers = content_md5_headers(body.as_bytes())?;
        if subresource == "retention" {
            headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        self.store
            .send_with_retries(
                &RemoteRequest { headers, ..self.build_request(Method::PUT, Some(subresource)) },
                body.as_bytes(),
            )
            .await?;
        Ok(())
    }
}
