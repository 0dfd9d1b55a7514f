//! GetObjectAttributes: returns selected attributes of an object, including its parts.

use std::collections::BTreeSet;

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error, lost_race};
use cairn_gateway_protocol::xml::{Document, http_date};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::PartsOfObject;
use cairn_storage_api::meta::query::{ObjectPart, Wanted};
use cairn_storage_api::meta::record::VersionRecord;
use http::HeaderMap;
use http::header::LAST_MODIFIED;

use super::response::write_checksum;
use super::{group, version};

/// Maximum parts per response.
const MAX_PARTS: u32 = 1_000;

/// Maximum attempts when the object changes between the query for its metadata and the query for its parts.
const MAX_TRIES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    ETag,
    Checksum,
    ObjectParts,
    StorageClass,
    ObjectSize,
}

/// The requested page of parts: up to `max` parts with numbers above `after`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Page {
    after: u16,
    max: u32,
}

/// One page of an object's parts.
struct Parts {
    page: Page,
    parts: Vec<ObjectPart>,
    more: bool,
    total: u16,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAttributes.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let which = request.version.which()?;
    let requested = requested_attributes(&request.headers)?;
    let page = Page::from_headers(&request.headers)?;
    let customer = Customer::from_headers(&request.headers, || access.is_confidential())?;
    for _ in 0..MAX_TRIES {
        let (_, object) = group::open(&access, Wanted::Nothing, customer.as_ref()).await?;
        let record = object.record;
        if !requested.contains(&Attribute::ObjectParts) || record.etag.parts.is_none() {
            return Ok(build_response(&requested, &access.found(), &record, None));
        }
        // Request one extra part, because a metadata query need not support a limit of zero.
        let key = || access.key().to_owned();
        let query = |bucket| queries::ObjectParts { bucket, key: key(), which, after: page.after, limit: page.max + 1 };
        if let Some(PartsOfObject { record: again, page: queries::Page { entries: mut parts, more }, total }) =
            access.read(query).await?.1
            && again.version == record.version
        {
            parts.iter_mut().for_each(|part| sse::open_checksum(object.key.as_ref(), &mut part.checksum));
            let parts = Parts::new(page, parts, more, total);
            return Ok(build_response(&requested, &access.found(), &record, Some(parts)));
        }
    }
    Err(lost_race(None))
}

impl Page {
    fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let max = number(headers, "x-amz-max-parts")?.unwrap_or(MAX_PARTS).min(MAX_PARTS);
        let after = number(headers, "x-amz-part-number-marker")?.unwrap_or(0);
        Ok(Self { after: u16::try_from(after).unwrap_or(u16::MAX), max })
    }
}

impl Parts {
    fn new(page: Page, mut parts: Vec<ObjectPart>, more: bool, total: u16) -> Self {
        let max = usize::try_from(page.max).unwrap_or(usize::MAX);
        let more = more || parts.len() > max;
        parts.truncate(max);
        Self { page, parts, more, total }
    }
}

/// Parses `x-amz-object-attributes`, a comma-separated list that may be spread over several headers.
fn requested_attributes(headers: &HeaderMap) -> Result<BTreeSet<Attribute>, S3Error> {
    const NAME: &str = "x-amz-object-attributes";
    let mut requested = BTreeSet::new();
    let lists = headers.get_all(NAME).iter().map(|value| value.to_str().unwrap_or("?"));
    for name in lists.flat_map(|list| list.split(',')).map(str::trim).filter(|name| !name.is_empty()) {
        requested.insert(match name {
            "ETag" => Attribute::ETag,
            "Checksum" => Attribute::Checksum,
            "ObjectParts" => Attribute::ObjectParts,
            "StorageClass" => Attribute::StorageClass,
            "ObjectSize" => Attribute::ObjectSize,
            other => {
                return Err(S3Error::with(Code::InvalidArgument, "Invalid attribute name specified.")
                    .detail("ArgumentName", NAME)
                    .detail("ArgumentValue", other));
            }
        });
    }
    if requested.is_empty() {
        let message =
            "The x-amz-object-attributes header specifying the attributes to be retrieved is either missing or empty";
        return Err(S3Error::with(Code::InvalidArgument, message).detail("ArgumentName", NAME));
    }
    Ok(requested)
}

fn number(headers: &HeaderMap, name: &'static str) -> Result<Option<u32>, S3Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.trim().parse::<u64>().ok());
    match number {
        Some(number) => Ok(Some(u32::try_from(number).unwrap_or(u32::MAX))),
        None => {
            Err(S3Error::with(Code::InvalidArgument, format!("The value of {name} must be a non-negative integer."))
                .detail("ArgumentName", name)
                .detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes())))
        }
    }
}

fn build_response(
    requested: &BTreeSet<Attribute>,
    found: &Bucket,
    record: &VersionRecord,
    parts: Option<Parts>,
) -> http::Response<axum::body::Body> {
    let mut document = Document::new("GetObjectAttributesResponse");
    for attribute in requested {
        match (attribute, &record.checksum, &parts) {
            // This is the only response in which S3 omits the ETag's quotes.
            (Attribute::ETag, ..) => {
                document.display("ETag", record.etag);
            }
            (Attribute::Checksum, Some(checksum), _) => {
                document.open("Checksum");
                // This is the only response in which a composite checksum has no part count.
                write_checksum(&mut document, checksum, None, true);
                document.close();
            }
            (Attribute::ObjectParts, _, Some(parts)) => write_parts(&mut document, parts),
            (Attribute::StorageClass, ..) => {
                document.text("StorageClass", storage_class::name(&record.attributes));
            }
            (Attribute::ObjectSize, ..) => {
                document.display("ObjectSize", record.size);
            }
            (Attribute::Checksum, None, _) | (Attribute::ObjectParts, _, None) => {}
        }
    }
    let mut response = document.reply();
    response.headers_mut().insert(LAST_MODIFIED, http_date(record.modified_ms));
    version::insert_of(response.headers_mut(), found, record);
    response
}

fn write_parts(document: &mut Document, parts: &Parts) {
    let next = parts.parts.last().map_or(parts.page.after, |part| part.number);
    document
        .open("ObjectParts")
        .display("IsTruncated", parts.more)
        .display("MaxParts", parts.page.max)
        .display("NextPartNumberMarker", next)
        .display("PartNumberMarker", parts.page.after);
    for part in &parts.parts {
        document.open("Part").display("PartNumber", part.number).display("Size", part.size);
        if let Some(checksum) = &part.checksum {
            write_checksum(document, checksum, None, false);
        }
        document.close();
    }
    document.display("PartsCount", parts.total).close();
}

#[cfg(test)]
mod tests {

    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn attributes_come_in_one_header_or_several() {
        let both = headers(&[("x-amz-object-attributes", "ETag, ObjectSize"), ("x-amz-object-attributes", "Checksum")]);
        assert_eq!(
            requested_attributes(&both).unwrap(),
            [Attribute::ETag, Attribute::Checksum, Attribute::ObjectSize].into()
        );
        for wrong in [headers(&[]), headers(&[("x-amz-object-attributes", "ETag,Colour")])] {
            assert_eq!(requested_attributes(&wrong).unwrap_err().code, Code::InvalidArgument);
        }
    }

    #[test]
    fn a_page_of_parts_is_bounded() {
        assert_eq!(Page::from_headers(&headers(&[])).unwrap(), Page { after: 0, max: 1_000 });
        let given = headers(&[("x-amz-max-parts", "5000"), ("x-amz-part-number-marker", "99999999")]);
        assert_eq!(Page::from_headers(&given).unwrap(), Page { after: u16::MAX, max: 1_000 });
        assert!(Page::from_headers(&headers(&[("x-amz-max-parts", "-1")])).is_err());
    }

    #[test]
    fn a_page_is_truncated_to_what_was_asked_for() {
        let part = |number| ObjectPart { number, size: 1, checksum: None };
        let parts = Parts::new(Page { after: 3, max: 1 }, vec![part(4), part(5)], false, 6);
        assert!(parts.more);
        let mut document = Document::plain("R");
        write_parts(&mut document, &parts);
        let shown = document.finish();
        assert!(shown.contains("<IsTruncated>true</IsTruncated><MaxParts>1</MaxParts><NextPartNumberMarker>4<"));
        assert!(shown.contains("<Part><PartNumber>4</PartNumber><Size>1</Size></Part><PartsCount>6</PartsCount>"));
    }
}
