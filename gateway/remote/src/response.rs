//! Reads the responses of a store: errors, XML documents and the name of its software.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use cairn_gateway_admin_types::call;
use cairn_gateway_protocol::error::DESTINATION_ERROR_HEADER;
use cairn_gateway_protocol::xml::XmlReader;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use reqwest::Response;

/// Maximum size of an error, or of another response that lists nothing, in bytes.
const MAX_SHORT_BODY_LEN: usize = 1 << 20;

/// An error response from a store.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", if message.is_empty() { code.clone() } else { format!("{message} ({code})") })]
pub struct ErrorResponse {
    pub status: StatusCode,
    pub code: String,
    pub message: String,
    /// The delay in a `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// The target of a redirect.
    pub location: Option<String>,
    /// Whether the body has the form of an error of Cairn's admin API.
    pub is_admin_api_error: bool,
    /// Whether a Cairn cluster refused a replica because of its bucket or its level, and not the replica itself.
    pub concerns_destination: bool,
}

impl ErrorResponse {
    /// Parses an error in XML or JSON. Also returns the region that the store requires, if the error names it.
    pub fn parse(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> (Self, Option<String>) {
        let retry_after = cairn_gateway_outbound::parse_retry_after(headers);
        let location = headers.get(header::LOCATION).filter(|_| status.is_redirection());
        let location = location.and_then(|to| to.to_str().ok()).map(str::to_owned);
        if let Ok(call::AdminErrorBody { code, message, mut details, .. }) = call::parse_json_body(body) {
            return (
                Self {
                    status,
                    code,
                    message,
                    retry_after,
                    location,
                    is_admin_api_error: true,
                    concerns_destination: false,
                },
                details.remove("Region"),
            );
        }
        // MinIO's admin API sends JSON, and S3 sends XML.
        let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let [mut code, mut message] =
            ["Code", "Message"].map(|name| json[name].as_str().unwrap_or_default().to_owned());
        let mut region = None;
        let _ = for_each_xml_child(body, "Error", |name, reader| {
            match name {
                "Code" => code = reader.read_text_and_leave()?,
                "Message" => message = reader.read_text_and_leave()?,
                "Region" => region = Some(reader.read_text_and_leave()?),
                _ => reader.skip_element()?,
            }
            Ok(())
        });
        if code.is_empty() {
            code = status.to_string();
        }
        // Releases up to 0.3.0 do not send the header.
        let concerns_destination = headers.contains_key(DESTINATION_ERROR_HEADER)
            || ["versioning enabled", "cluster level"].iter().any(|words| message.contains(words));
        (Self { status, code, message, retry_after, location, is_admin_api_error: false, concerns_destination }, region)
    }
}

/// The software of a store, according to its `Server` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreProduct {
    Cairn,
    Minio,
    Seaweedfs,
    Other,
}

impl StoreProduct {
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let server = headers.get(header::SERVER).map_or(&[][..], HeaderValue::as_bytes);
        let products = [("Cairn", Self::Cairn), ("MinIO", Self::Minio), ("SeaweedFS", Self::Seaweedfs)];
        products
            .into_iter()
            .find(|(name, _)| server.starts_with(name.as_bytes()))
            .map_or(Self::Other, |products| products.1)
    }
}

/// Reads the body of an error, or of another response that lists nothing.
///
/// # Errors
/// The body is truncated, or longer than 1 MiB.
pub async fn read_short_body(response: Response) -> Result<Vec<u8>> {
    read_body_up_to(response, MAX_SHORT_BODY_LEN).await
}

/// Reads a body of at most `limit` bytes, which is a whole number of MiB.
///
/// # Errors
/// The body is truncated or too long.
pub async fn read_body_up_to(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(bytes) = response.chunk().await.map_err(reqwest::Error::without_url)? {
        ensure!(body.len() + bytes.len() <= limit, "the response is longer than {} MiB", limit >> 20);
        body.extend_from_slice(&bytes);
    }
    Ok(body)
}

/// Appends the names in a page of ListBuckets to `buckets`. Returns the continuation token, which is empty on the last
/// page.
pub fn read_bucket_names(page: &[u8], buckets: &mut Vec<String>) -> Result<String> {
    let mut token = String::new();
    for_each_xml_child(page, "ListAllMyBucketsResult", |name, reader| {
        match name {
            "ContinuationToken" => token = reader.read_text_and_leave()?,
            "Buckets" => {
                while reader.enter_next_child()?.is_some() {
                    while let Some(name) = reader.enter_next_child()? {
                        if name == "Name" {
                            buckets.push(reader.read_text_and_leave()?)
                        } else {
                            reader.skip_element()?
                        }
                    }
                }
            }
            _ => reader.skip_element()?,
        }
        Ok(())
    })?;
    Ok(token)
}

/// Returns the HTTP status with which a store rejected a request; `None` if there was no response.
pub fn error_status(error: &anyhow::Error) -> Option<StatusCode> {
    error.downcast_ref::<ErrorResponse>().map(|response| response.status)
}

/// Returns the S3 error code with which a store rejected a request; `None` if there was no response.
pub fn s3_error_code(error: &anyhow::Error) -> Option<&str> {
    error.downcast_ref::<ErrorResponse>().map(|response| response.code.as_str())
}

/// Calls `visit` for every child of the document's root element.
pub fn for_each_xml_child(
    document: &[u8],
    root: &str,
    mut visit: impl FnMut(&str, &mut XmlReader<'_>) -> Result<(), cairn_gateway_protocol::error::S3Error>,
) -> Result<()> {
    let mut read = || {
        let mut reader = XmlReader::new(document, root)?;
        while let Some(name) = reader.enter_next_child()? {
            visit(&name, &mut reader)?;
        }
        Ok::<_, cairn_gateway_protocol::error::S3Error>(())
    };
    read().map_err(|_| anyhow!("the response is not a valid {root} document"))
}
