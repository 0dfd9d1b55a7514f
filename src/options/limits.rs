//! Settings that limit individual requests.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_gateway::gateway::RequestBounds;
use cairn_gateway::server::ServerLimits;
use clap::Args;
use serde::Deserialize;

use super::read::{deserialize_from_str, size_or_default};
use super::section;

/// Longer than the two minutes for which Caddy keeps a connection, so that a proxy never reuses one that is closing.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// Unresolved request limits.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct LimitArgs {
    /// Maximum open multipart uploads per user or role; 0 is unlimited [default: 100000]
    ///
    /// Further uploads get `InvalidRequest`. Uploads started within seconds in different buckets may exceed it.
    #[arg(long, env = "CAIRN_OPEN_UPLOADS_PER_USER", value_name = "N", help_heading = section::LIMITS)]
    open_uploads_per_user: Option<u32>,

    /// Highest part number, 1 to 10000 [default: 10000]
    ///
    /// A higher number gets `InvalidArgument`, and an append beyond the limit gets `TooManyParts`.
    #[arg(long, env = "CAIRN_MAX_PARTS", value_name = "N", help_heading = section::LIMITS)]
    max_parts: Option<usize>,

    /// Maximum number of request headers, 16 to 10000 [default: 1000]
    ///
    /// Requests with more get `RequestHeaderSectionTooLarge`.
    #[arg(long, env = "CAIRN_MAX_HEADERS", value_name = "N", help_heading = section::LIMITS)]
    max_headers: Option<usize>,

    /// Maximum size of a request's URL and headers together, 4KiB to 1MiB [default: 64KiB]
    ///
    /// Larger requests get `RequestHeaderSectionTooLarge`.
    #[arg(long, env = "CAIRN_MAX_HEADER_SIZE", value_name = "SIZE", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    max_header_size: Option<ByteSize>,

    /// Maximum length of a request's path and query, 1KiB to 64KiB [default: 64KiB]
    ///
    /// Longer URLs get `InvalidURI`.
    #[arg(long, env = "CAIRN_MAX_URL_LENGTH", value_name = "SIZE", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    max_url_length: Option<ByteSize>,

    /// Maximum size of an S3 request's XML or policy document, 1KiB to 8MiB [default: 8MiB]
    ///
    /// An operation's own limit applies if it is lower. Larger documents get `MaxMessageLengthExceeded`.
    #[arg(long, env = "CAIRN_MAX_XML_SIZE", value_name = "SIZE", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    max_xml_size: Option<ByteSize>,

    /// Maximum nesting depth of XML elements, 4 to 16 [default: 16]
    ///
    /// Deeper documents get `MalformedXML`.
    #[arg(long, env = "CAIRN_MAX_XML_DEPTH", value_name = "N", help_heading = section::LIMITS)]
    max_xml_depth: Option<usize>,

    /// How long a connection may take to send request headers, 1s to 1h [default: 1m]
    #[arg(long, env = "CAIRN_HEADER_TIMEOUT", value_name = "TIME", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    header_timeout: Option<humantime::Duration>,

    /// How long a connection may idle between requests, 1s to 1h [default: --header-timeout if set, or 3m]
    #[arg(long, env = "CAIRN_IDLE_TIMEOUT", value_name = "TIME", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    idle_timeout: Option<humantime::Duration>,

    /// How long a request body may stall, 1s to 1h [default: 1m]
    ///
    /// Also the total time allowed for an XML or policy document. Slower requests get `RequestTimeout`.
    #[arg(long, env = "CAIRN_BODY_TIMEOUT", value_name = "TIME", help_heading = section::LIMITS)]
    #[serde(deserialize_with = "deserialize_from_str")]
    body_timeout: Option<humantime::Duration>,
}

/// Effective request limits.
#[derive(Debug, Clone, Copy)]
pub struct RequestLimits {
    /// The HTTP server's default limits, overridden by the configured header and body limits.
    pub server: ServerLimits,
    pub idle_timeout: Duration,
    pub bounds: RequestBounds,
}

impl LimitArgs {
    /// Fills unset limits from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            open_uploads_per_user: self.open_uploads_per_user.or(other.open_uploads_per_user),
            max_parts: self.max_parts.or(other.max_parts),
            max_headers: self.max_headers.or(other.max_headers),
            max_header_size: self.max_header_size.or(other.max_header_size),
            max_url_length: self.max_url_length.or(other.max_url_length),
            max_xml_size: self.max_xml_size.or(other.max_xml_size),
            max_xml_depth: self.max_xml_depth.or(other.max_xml_depth),
            header_timeout: self.header_timeout.or(other.header_timeout),
            idle_timeout: self.idle_timeout.or(other.idle_timeout),
            body_timeout: self.body_timeout.or(other.body_timeout),
        }
    }

    /// Fills unset limits with their defaults, and checks their ranges.
    ///
    /// # Errors
    /// A limit is out of its range; the message names it.
    pub(super) fn resolve(self) -> Result<RequestLimits> {
        let server = ServerLimits::default();
        let defaults = RequestBounds::default();
        let bounds = RequestBounds {
            url_len: check_range(
                "max_url_length",
                size_or_default(self.max_url_length, defaults.url_len)?,
                1 << 10,
                defaults.url_len,
            )?,
            document_len: check_range(
                "max_xml_size",
                size_or_default(self.max_xml_size, defaults.document_len)?,
                1 << 10,
                defaults.document_len,
            )?,
            xml_depth: check_range(
                "max_xml_depth",
                self.max_xml_depth.unwrap_or(defaults.xml_depth),
                4,
                defaults.xml_depth,
            )?,
            parts: check_range("max_parts", self.max_parts.unwrap_or(defaults.parts), 1, defaults.parts)?,
            open_uploads_per_user: self.open_uploads_per_user.unwrap_or(defaults.open_uploads_per_user),
            body_timeout: resolve_timeout("body_timeout", self.body_timeout, defaults.body_timeout)?,
        };
        let server = ServerLimits {
            headers: check_range("max_headers", self.max_headers.unwrap_or(server.headers), 16, 10_000)?,
            head_bytes: check_range(
                "max_header_size",
                size_or_default(self.max_header_size, server.head_bytes)?,
                4 << 10,
                1 << 20,
            )?,
            head_timeout: resolve_timeout("header_timeout", self.header_timeout, server.head_timeout)?,
            read_window: bounds.body_timeout,
            ..server
        };
        let idle_timeout =
            resolve_timeout("idle_timeout", self.idle_timeout.or(self.header_timeout), DEFAULT_IDLE_TIMEOUT)?;
        Ok(RequestLimits { server, idle_timeout, bounds })
    }
}

fn check_range(name: &str, value: usize, min: usize, max: usize) -> Result<usize> {
    ensure!((min..=max).contains(&value), "{name} is {value}; it must be from {min} to {max}");
    Ok(value)
}

fn resolve_timeout(name: &str, configured: Option<humantime::Duration>, default: Duration) -> Result<Duration> {
    let time = configured.map_or(default, Into::into);
    ensure!(
        (1..=3_600).contains(&time.as_secs()),
        "{name} must be from 1s to 1h, not {}",
        humantime::format_duration(time)
    );
    Ok(time)
}
