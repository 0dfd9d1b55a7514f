//! Metadata, tags and locks of an object version. These can change without any change in the version's listing entry.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use cairn_cli_common::store::{S3Request, Store, code_of, elements, with_md5};
use cairn_gateway_protocol::attributes::{from_headers, to_headers};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::xml::Document;
use http::{HeaderMap, HeaderValue, Method};
use time::format_description::well_known::Rfc3339;

use super::extras::{Extras, checksum_mode};
use super::locks::{self, LEGAL_HOLD, MODE, Retention, UNTIL};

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

type Tags = BTreeMap<String, String>;

/// Selects the metadata that a copy gets from the headers of a version.
pub fn copied_metadata(headers: &HeaderMap) -> HeaderMap {
    let is_kept = |name: &str| COPIED_HEADERS.contains(&name) || name.starts_with("x-amz-meta-");
    let kept = headers.iter().filter(|(name, _)| is_kept(name.as_str()));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns whether `copy` is the `original` metadata, either verbatim or as Cairn normalizes it.
pub fn is_same_metadata(original: &HeaderMap, copy: &HeaderMap) -> bool {
    original == copy
        || from_headers(original).is_ok_and(|stored| {
            let mut normalized = HeaderMap::new();
            to_headers(&stored, &mut normalized);
            normalized == *copy
        })
}

pub struct Attributes {
    metadata: HeaderMap,
    tags: Tags,
    pub retention: Option<Retention>,
    pub legal_hold: bool,
    pub extras: Extras,
}

impl Attributes {
    /// Removes the retention and the legal hold, for a target bucket without Object Lock. Returns descriptions of those
    /// that were set.
    pub fn drop_locks(&mut self) -> Vec<String> {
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
            headers.insert(MODE, HeaderValue::from_static(retention.mode()));
            headers.insert(UNTIL, retention.until.format(&Rfc3339)?.try_into()?);
        }
        if self.legal_hold {
            headers.insert(LEGAL_HOLD, HeaderValue::from_static("ON"));
        }
        Ok(headers)
    }

    pub fn has_metadata_of(&self, copy: &Self) -> bool {
        is_same_metadata(&self.metadata, &copy.metadata)
    }

    /// Describes the first attribute in which `copy` differs, if any.
    pub fn difference(&self, copy: &Self) -> Option<&'static str> {
        let same = [
            (self.has_metadata_of(copy), "the metadata differs"),
            (self.tags == copy.tags, "the tags differ"),
            (self.retention == copy.retention, "the retention differs"),
            (self.legal_hold == copy.legal_hold, "the legal hold differs"),
        ];
        same.into_iter().find(|(is_same, _)| !is_same).map(|(_, what)| what)
    }

    /// Strengthens the locks to at least those of `copy`, so that applying them never unlocks anything.
    pub fn keep_locks_of(&mut self, copy: &Self) {
        self.legal_hold |= copy.legal_hold;
        self.retention = match (self.retention, copy.retention) {
            (Some(own), Some(other)) => Some(Retention {
                // A long GOVERNANCE retention must not turn into an equally long COMPLIANCE retention that nobody
                // requested.
                is_compliance: other.is_compliance || own.is_compliance && own.until >= other.until,
                until: if other.is_compliance && !own.is_compliance { other.until } else { own.until.max(other.until) },
            }),
            (own, other) => own.or(other),
        };
    }
}

/// Identifies one object version in the source or the target store.
#[derive(Clone, Copy)]
pub struct VersionRef<'a> {
    pub store: &'a Store,
    pub bucket: &'a str,
    pub key: &'a str,
    /// The version ID; empty if the store has no version IDs.
    pub version_id: &'a str,
    /// Whether the version may have a retention or legal hold that the headers of a GET or HEAD response omit.
    pub may_hide_locks: bool,
}

impl<'a> VersionRef<'a> {
    pub fn request(self, method: Method, subresource: Option<&'a str>) -> S3Request<'a> {
        let mut query = Vec::from_iter(subresource.map(|name| (name, String::new())));
        if !self.version_id.is_empty() {
            query.push(("versionId", self.version_id.to_owned()));
        }
        S3Request { method, bucket: self.bucket, key: self.key, query, headers: HeaderMap::new() }
    }

    /// Reads the attributes from the headers of a GET or HEAD response. Tags need another request, which is skipped if
    /// `counts_tags` is set and the response has no `x-amz-tagging-count`. Set `counts_tags` only for the target,
    /// because S3 omits that header if the caller may not read tags, and not all stores send it for a HEAD.
    pub async fn attributes(self, response: &HeaderMap, counts_tags: bool) -> Result<Attributes> {
        let metadata = copied_metadata(response);
        let may_have_tags = !counts_tags || response.contains_key("x-amz-tagging-count");
        let tags = async { if may_have_tags { self.tags().await } else { Ok(Tags::new()) } };
        let (retention, legal_hold, tags) =
            tokio::join!(locks::retention(self, response), locks::legal_hold(self, response), tags);
        let (retention, legal_hold) = (retention?, legal_hold?);
        Ok(Attributes { metadata, tags: tags?, retention, legal_hold, extras: Extras::of(response) })
    }

    /// Fetches the attributes of this version and of its copy. At cluster level 1, Cairn rounds retention dates up to a
    /// whole second. If the two dates differ only by that rounding, both are returned with the copy's date.
    pub async fn attributes_with_copy(self, copy: Self) -> Result<(Attributes, Attributes)> {
        let (mut wanted, present) = tokio::try_join!(self.head(false), copy.head(true))?;
        if let (Some(own), Some(other)) = (wanted.retention.as_mut(), present.retention)
            && other.until.nanosecond() == 0
            && other.until.unix_timestamp() == own.until.unix_timestamp() + i64::from(own.until.nanosecond() > 0)
        {
            own.until = other.until;
        }
        Ok((wanted, present))
    }

    async fn head(self, counts_tags: bool) -> Result<Attributes> {
        let head =
            self.store.send(&S3Request { headers: checksum_mode(), ..self.request(Method::HEAD, None) }, b"").await?;
        Box::pin(self.attributes(head.headers(), counts_tags)).await
    }

    async fn tags(self) -> Result<Tags> {
        let mut tags = Tags::new();
        let tagging = match self.store.document(&self.request(Method::GET, Some("tagging"))).await {
            Err(error) if matches!(code_of(&error), Some("NoSuchTagSet" | "NotImplemented")) => return Ok(tags),
            tagging => tagging.context("cannot read the tags, which needs s3:GetObjectTagging")?,
        };
        elements(&tagging, "Tagging", |_, reader| {
            while reader.child()?.is_some() {
                let (mut name, mut value) = (String::new(), String::new());
                while let Some(element) = reader.child()? {
                    let text = if element == "Key" { &mut name } else { &mut value };
                    *text = reader.text()?;
                }
                tags.insert(name, value);
            }
            Ok(())
        })?;
        Ok(tags)
    }

    /// Changes the version's tags and locks from `present` to `wanted`. Metadata is left alone, because S3 cannot
    /// update it in place.
    pub async fn update(self, present: &Attributes, wanted: &Attributes) -> Result<()> {
        if present.tags != wanted.tags {
            let mut document = Document::new("Tagging");
            document.open("TagSet");
            for (name, value) in &wanted.tags {
                document.open("Tag").text("Key", name).text("Value", value).close();
            }
            document.close();
            self.put("tagging", document).await?;
        }
        if present.legal_hold != wanted.legal_hold {
            let mut document = Document::new("LegalHold");
            document.text("Status", if wanted.legal_hold { "ON" } else { "OFF" });
            self.put("legal-hold", document).await?;
        }
        if present.retention != wanted.retention {
            self.retain(wanted.retention).await?;
        }
        Ok(())
    }

    /// Sets or removes the retention, bypassing GOVERNANCE.
    pub async fn retain(self, retention: Option<Retention>) -> Result<()> {
        let mut document = Document::new("Retention");
        if let Some(retention) = retention {
            document.text("Mode", retention.mode()).text("RetainUntilDate", &retention.until.format(&Rfc3339)?);
        }
        self.put("retention", document).await
    }

    async fn put(self, subresource: &'a str, document: Document) -> Result<()> {
        let body = document.finish();
        let mut headers = with_md5(body.as_bytes())?;
        if subresource == "retention" {
            headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        self.store
            .send(&S3Request { headers, ..self.request(Method::PUT, Some(subresource)) }, body.as_bytes())
            .await?;
        Ok(())
    }
}
