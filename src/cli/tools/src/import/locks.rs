//! Reads the retention and the legal hold of a version.
//!
//! S3 and MinIO leave the lock headers out of a GET or HEAD response if the caller lacks `s3:GetObjectRetention` or
//! `s3:GetObjectLegalHold`. A missing header therefore proves nothing, and the subresource is requested instead.

use anyhow::{Context, Result, bail};
use cairn_cli_common::store::{ErrorResponse, for_each_xml_child};
use http::{HeaderMap, Method};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::attributes::VersionRef;

pub const LOCK_MODE_HEADER: &str = "x-amz-object-lock-mode";
pub const RETAIN_UNTIL_HEADER: &str = "x-amz-object-lock-retain-until-date";
pub const LEGAL_HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportedRetention {
    pub is_compliance: bool,
    pub until: OffsetDateTime,
}

impl ImportedRetention {
    /// Parses a mode and a retain-until date. Returns `None` if both are empty, or if the date has passed: a store
    /// still shows such a retention, but none accepts it in a write.
    fn parse_unexpired(mode: &str, until: &str) -> Result<Option<Self>> {
        let is_compliance = match mode.to_ascii_uppercase().as_str() {
            "" if until.is_empty() => return Ok(None),
            "COMPLIANCE" => true,
            "GOVERNANCE" => false,
            _ => bail!("the retention has the unknown mode {mode:?}"),
        };
        let until = OffsetDateTime::parse(until, &Rfc3339)
            .with_context(|| format!("the retention has the invalid date {until:?}"))?;
        // Truncate to milliseconds, the precision that Cairn stores.
        let until = until.replace_millisecond(until.millisecond())?;
        Ok((until > OffsetDateTime::now_utc()).then_some(Self { is_compliance, until }))
    }

    pub fn mode(self) -> &'static str {
        if self.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" }
    }
}

/// Returns the retention of a version, given the headers of its GET or HEAD response.
///
/// # Errors
/// The store refuses to show the retention, or shows an invalid one.
pub async fn parse_or_fetch_retention(
    version: VersionRef<'_>,
    headers: &HeaderMap,
) -> Result<Option<ImportedRetention>> {
    let [mode, until] = [LOCK_MODE_HEADER, RETAIN_UNTIL_HEADER].map(|name| header_text(headers, name));
    match ImportedRetention::parse_unexpired(mode, until) {
        Ok(retention) if !mode.is_empty() => Ok(retention),
        parsed if !version.may_hide_locks => parsed,
        _ => {
            let fields = fetch_lock_fields(version, "retention", "Retention", ["Mode", "RetainUntilDate"]).await;
            let [mode, until] = fields.context("cannot read the retention, which needs s3:GetObjectRetention")?;
            ImportedRetention::parse_unexpired(&mode, &until)
        }
    }
}

/// Whether a version is under a legal hold, given the headers of its GET or HEAD response.
///
/// # Errors
/// The store refuses to show the legal hold.
pub async fn parse_or_fetch_legal_hold(version: VersionRef<'_>, headers: &HeaderMap) -> Result<bool> {
    let mut status = header_text(headers, LEGAL_HOLD_HEADER).to_owned();
    if status.is_empty() && version.may_hide_locks {
        let fields = fetch_lock_fields(version, "legal-hold", "LegalHold", ["Status"]).await;
        [status] = fields.context("cannot read the legal hold, which needs s3:GetObjectLegalHold")?;
    }
    Ok(status.eq_ignore_ascii_case("ON"))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Fetches a version's `retention` or `legal-hold` subresource, and returns the text of the elements in `names`. The
/// texts are empty if the version has no such lock.
async fn fetch_lock_fields<'a, const N: usize>(
    version: VersionRef<'a>,
    subresource: &'a str,
    root: &str,
    names: [&str; N],
) -> Result<[String; N]> {
    let mut values = names.map(|_| String::new());
    let document = match version.store.fetch_document(&version.build_request(Method::GET, Some(subresource))).await {
        Err(error) if means_no_lock(&error) => return Ok(values),
        document => document?,
    };
    let mut read = |root: &str| {
        for_each_xml_child(&document, root, |name, reader| {
            match names.iter().zip(&mut values).find(|(element, _)| **element == name) {
                Some((_, value)) => *value = reader.read_text_and_leave()?,
                None => reader.skip_element()?,
            }
            Ok(())
        })
    };
    // Some stores name the root element after the type in S3's API reference.
    read(root).or_else(|error| read(&format!("ObjectLock{root}")).map_err(|_| error))?;
    Ok(values)
}

fn means_no_lock(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ErrorResponse>().is_some_and(|response| match response.code.as_str() {
        // The code of S3 and MinIO, and the variants of other stores.
        "NoSuchObjectLockConfiguration" | "ObjectLockConfigurationNotFoundError" | "NoSuchObjectLegalHold" => true,
        // The bucket has no Object Lock.
        "InvalidRequest" => response.message.contains("missing"),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_that_cannot_be_parsed_is_an_error_and_not_absent() {
        assert_eq!(ImportedRetention::parse_unexpired("", "").unwrap(), None);
        assert_eq!(ImportedRetention::parse_unexpired("COMPLIANCE", "2001-01-01T00:00:00Z").unwrap(), None);
        assert!(
            ImportedRetention::parse_unexpired("compliance", "2999-01-01T00:00:00.000Z")
                .unwrap()
                .unwrap()
                .is_compliance
        );
        for (mode, until) in [("COMPLIANCE", "tomorrow"), ("COMPLIANCE", ""), ("STRICT", "2999-01-01T00:00:00Z")] {
            assert!(ImportedRetention::parse_unexpired(mode, until).is_err(), "{mode} {until}");
        }
    }
}
