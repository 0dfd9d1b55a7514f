//! ListMultipartUploads: lists a bucket's open uploads, sorted by object key and then by creation time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::upload::upload_initiator;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::{RequestParams, parse_capped_page_limit};
use cairn_gateway_protocol::xml::{KeyEncoding, XmlDocument};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry};
use cairn_storage_api::meta::record::UploadRecord;
use cairn_storage_base::types::{UploadId, UserId};

use crate::bucket::list::{effective_encoding, non_empty_param, parse_encoding_type};
use crate::object::response::checksum_type_name;
use crate::write_user;

/// The query parameters of a ListMultipartUploads request.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListUploadsParams {
    prefix: String,
    delimiter: Option<String>,
    key_marker: String,
    upload_id_marker: String,
    max_uploads: u32,
    /// The encoding of keys and prefixes in the response.
    encoding: KeyEncoding,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListMultipartUploads.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let mut params = ListUploadsParams::from_query(&request.query)?;
    let (from, after_upload) = params.start_position()?;
    let query = |bucket| queries::Uploads {
        bucket,
        prefix: params.prefix.clone(),
        delimiter: params.delimiter.clone(),
        from: from.clone(),
        after_upload,
        // Request at least one entry, because a metadata query need not support a limit of zero.
        limit: params.max_uploads.max(1),
    };
    let (_, ListingPage { mut entries, more }) = access.query_bucket_group(query).await?;
    if params.max_uploads == 0 {
        entries.clear();
    }
    params.encoding = effective_encoding(
        params.encoding,
        &request.query,
        entries.iter().map(|entry| match entry {
            UploadEntry::Upload(upload) => upload.key.as_str(),
            UploadEntry::CommonPrefix(prefix) => prefix.as_str(),
        }),
    );
    let mut names = BTreeMap::new();
    for entry in &entries {
        let UploadEntry::Upload(upload) = entry else { continue };
        for user in [upload.owner, upload_initiator(upload)] {
            if let Entry::Vacant(vacant) = names.entry(user) {
                vacant.insert(gateway.look_up_display_name(user).await?);
            }
        }
    }
    Ok(build_document(&request.bucket, &params, &entries, more && params.max_uploads > 0, &names).into_response())
}

impl ListUploadsParams {
    fn from_query(query: &RequestParams) -> Result<Self, S3Error> {
        let text = |name| query.get(name).unwrap_or_default().to_owned();
        Ok(Self {
            prefix: text("prefix"),
            delimiter: non_empty_param(query, "delimiter"),
            key_marker: text("key-marker"),
            upload_id_marker: text("upload-id-marker"),
            max_uploads: parse_capped_page_limit(query, "max-uploads")?,
            encoding: parse_encoding_type(query)?,
        })
    }

    /// Returns the position at which the listing resumes. A marker that is a common prefix skips all keys under it.
    fn start_position(&self) -> Result<(ListFrom, Option<UploadId>), S3Error> {
        if self.key_marker.is_empty() {
            return Ok((ListFrom::Start, None));
        }
        let after_upload = match self.upload_id_marker.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| {
                S3Error::with_message(Code::InvalidArgument, "Invalid uploadId marker")
                    .with_detail("ArgumentName", "upload-id-marker")
                    .with_detail("ArgumentValue", text)
            })?),
        };
        let is_common_prefix = self.delimiter.as_ref().is_some_and(|delimiter| {
            let rest = self.key_marker.strip_prefix(&self.prefix);
            rest.is_some_and(|rest| rest.find(delimiter).is_some_and(|at| at + delimiter.len() == rest.len()))
        });
        let marker = self.key_marker.clone();
        if is_common_prefix && after_upload.is_none() {
            return Ok((ListFrom::AfterPrefix(marker), None));
        }
        Ok((ListFrom::AfterKey(marker), after_upload))
    }
}

fn build_document(
    bucket: &str,
    params: &ListUploadsParams,
    entries: &[UploadEntry],
    more: bool,
    names: &BTreeMap<UserId, String>,
) -> XmlDocument {
    let mut document = XmlDocument::with_capacity("ListMultipartUploadsResult", 1024 + 512 * entries.len());
    document
        .text_element("Bucket", bucket)
        .encoded_element("KeyMarker", &params.key_marker, params.encoding)
        .text_element("UploadIdMarker", &params.upload_id_marker);
    // S3 sends these elements on the last page too.
    let (key, upload) = match entries.last().filter(|_| more) {
        Some(UploadEntry::Upload(upload)) => (upload.key.as_str(), upload.id.to_string()),
        Some(UploadEntry::CommonPrefix(prefix)) => (prefix.as_str(), String::new()),
        None => ("", String::new()),
    };
    document.encoded_element("NextKeyMarker", key, params.encoding).text_element("NextUploadIdMarker", &upload);
    document.encoded_element("Prefix", &params.prefix, params.encoding);
    if let Some(delimiter) = &params.delimiter {
        document.encoded_element("Delimiter", delimiter, params.encoding);
    }
    if params.encoding != KeyEncoding::Plain {
        document.text_element("EncodingType", "url");
    }
    document.display_element("MaxUploads", params.max_uploads).display_element("IsTruncated", more);
    for entry in entries {
        if let UploadEntry::Upload(upload) = entry {
            write_upload(&mut document, upload, params.encoding, names);
        }
    }
    for entry in entries {
        if let UploadEntry::CommonPrefix(prefix) = entry {
            document.open("CommonPrefixes").encoded_element("Prefix", prefix, params.encoding).close();
        }
    }
    document
}

fn write_upload(
    document: &mut XmlDocument,
    upload: &UploadRecord,
    encoding: KeyEncoding,
    names: &BTreeMap<UserId, String>,
) {
    document.open("Upload").encoded_element("Key", &upload.key, encoding).display_element("UploadId", upload.id);
    for (role, user) in [("Initiator", upload_initiator(upload)), ("Owner", upload.owner)] {
        write_user(document, role, user, names.get(&user).map_or("", String::as_str));
    }
    let class = storage_class::from_attributes(&upload.attributes);
    document.text_element("StorageClass", class).time_element("Initiated", upload.initiated_ms);
    if let Some((algorithm, kind)) = upload.checksum {
        document
            .text_element("ChecksumAlgorithm", checksum::algorithm_name(algorithm))
            .text_element("ChecksumType", checksum_type_name(kind));
    }
    document.close();
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::ObjectAttributes;

    use super::*;

    fn parse_params(pairs: &[(&str, &str)]) -> ListUploadsParams {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        ListUploadsParams::from_query(&RequestParams(pairs)).unwrap()
    }

    #[test]
    fn markers_select_the_start_position() {
        let id = UploadId([7; 16]);
        let key = |key: &str| ListFrom::AfterKey(key.to_owned());
        assert_eq!(parse_params(&[]).start_position().unwrap(), (ListFrom::Start, None));
        assert_eq!(
            parse_params(&[("upload-id-marker", &id.to_string())]).start_position().unwrap(),
            (ListFrom::Start, None)
        );
        assert_eq!(parse_params(&[("key-marker", "a/")]).start_position().unwrap(), (key("a/"), None));
        let both = parse_params(&[("key-marker", "a"), ("upload-id-marker", &id.to_string())]);
        assert_eq!(both.start_position().unwrap(), (key("a"), Some(id)));
        let wrong = parse_params(&[("key-marker", "a"), ("upload-id-marker", "x")]);
        assert_eq!(wrong.start_position().unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn a_common_prefix_as_marker_skips_all_below_it() {
        let from = |prefix, marker| {
            parse_params(&[("prefix", prefix), ("delimiter", "/"), ("key-marker", marker)]).start_position()
        };
        let below = |prefix: &str| (ListFrom::AfterPrefix(prefix.to_owned()), None);
        assert_eq!(from("", "a/").unwrap(), below("a/"));
        assert_eq!(from("a/", "a/b/").unwrap(), below("a/b/"));
        assert_eq!(from("", "a/b").unwrap(), (ListFrom::AfterKey("a/b".into()), None));
        assert_eq!(from("", "a/b/").unwrap(), (ListFrom::AfterKey("a/b/".into()), None));
        assert_eq!(from("a/", "a/").unwrap(), (ListFrom::AfterKey("a/".into()), None));
    }

    #[test]
    fn a_page_ends_with_its_next_markers() {
        let upload = |key: &str| {
            UploadEntry::Upload(UploadRecord {
                id: UploadId([7; 16]),
                key: key.to_owned(),
                owner: UserId([2; 16]),
                initiated_ms: 0,
                attributes: ObjectAttributes::default(),
                checksum: None,
            })
        };
        let names = BTreeMap::from([(UserId([2; 16]), "Ann".to_owned())]);
        let params = parse_params(&[("delimiter", "/"), ("encoding-type", "url"), ("max-uploads", "2")]);
        let entries = [UploadEntry::CommonPrefix("a b/".into()), upload("c d")];
        let xml = build_document("bucket", &params, &entries, true, &names).finish();
        for expected in [
            "<NextKeyMarker>c%20d</NextKeyMarker><NextUploadIdMarker>07070707070707070707070707070707<",
            "<MaxUploads>2</MaxUploads><IsTruncated>true</IsTruncated><Upload><Key>c%20d</Key>",
            "<Owner><ID>02020202020202020202020202020202</ID><DisplayName>Ann</DisplayName></Owner>",
            "<CommonPrefixes><Prefix>a%20b/</Prefix></CommonPrefixes>",
        ] {
            assert!(xml.contains(expected), "{expected} in {xml}");
        }
        let last = build_document("bucket", &params, &entries, false, &names).finish();
        assert!(last.contains("<NextKeyMarker></NextKeyMarker><NextUploadIdMarker></NextUploadIdMarker>"));
    }
}
