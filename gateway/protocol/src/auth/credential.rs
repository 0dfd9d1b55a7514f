//! Parses and checks the credential of a version 4 signature: its access key and its scope.

use http::{HeaderMap, header};

use super::SignatureRules;
use super::date::{self, SigningTime};
use super::error::{AuthError, BAD_CREDENTIAL_PREFIX, SignatureLocation};
use super::signature::{CredentialScope, SCOPE_TERMINATOR};

const SEPARATORS: [char; 3] = [' ', '\t', ','];

/// Splits an `Authorization` header at spaces and commas, except those in the access key, where MinIO allows them.
pub(super) fn split_authorization(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(SEPARATORS);
        let terminator = rest.starts_with("Credential=").then(|| rest.find(SCOPE_TERMINATOR)).flatten().unwrap_or(0);
        let component;
        (component, rest) =
            rest.split_at(rest[terminator..].find(SEPARATORS).map_or(rest.len(), |len| terminator + len));
        Some(component).filter(|component| !component.is_empty())
    })
}

/// Returns the unverified `KEY/DATE/REGION/SERVICE/aws4_request` of a request's `Authorization` header.
pub fn claimed_credential(headers: &HeaderMap) -> Option<&str> {
    let authorization = str::from_utf8(headers.get(header::AUTHORIZATION)?.as_bytes()).ok()?;
    split_authorization(authorization).find_map(|component| component.strip_prefix("Credential="))
}

/// Parses `KEY/20130524/us-east-1/s3/aws4_request`. The access key may itself contain slashes.
pub(super) fn parse_credential(
    credential: &str,
    location: SignatureLocation,
    rules: &SignatureRules,
) -> Result<(String, CredentialScope), AuthError> {
    let malformed = |problem: String| match location {
        SignatureLocation::Header => AuthError::malformed(location, problem),
        SignatureLocation::Query => AuthError::malformed(location, format!("{BAD_CREDENTIAL_PREFIX}{problem}")),
    };
    let mut parts = credential.rsplitn(5, '/');
    let (Some(terminator), Some(service), Some(region), Some(date), Some(access_key)) =
        (parts.next(), parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(malformed(
            "the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".".to_owned(),
        ));
    };
    if access_key.is_empty() {
        return Err(malformed("a non-empty Access Key (AKID) must be provided in the credential.".to_owned()));
    }
    if terminator != SCOPE_TERMINATOR {
        return Err(malformed(format!(
            "incorrect terminal \"{terminator}\". This endpoint uses \"{SCOPE_TERMINATOR}\"."
        )));
    }
    if service != rules.service {
        if matches!(service, "s3express" | "s3-object-lambda") {
            return Err(AuthError::ClosedService);
        }
        let expected = &rules.service;
        return Err(malformed(format!("incorrect service \"{service}\". This endpoint belongs to \"{expected}\".")));
    }
    if !date::is_valid_date(date) {
        return Err(malformed(format!(
            "incorrect date format \"{date}\". This date in the credential must be in the format \"yyyyMMdd\"."
        )));
    }
    if region != rules.region && !rules.any_region {
        return Err(AuthError::WrongRegion {
            place: location,
            given: region.to_owned(),
            expected: rules.region.clone(),
        });
    }
    let scope = CredentialScope { date: date.to_owned(), region: region.to_owned(), service: service.to_owned() };
    Ok((access_key.to_owned(), scope))
}

pub(super) fn check_scope_date(
    scope: &CredentialScope,
    signing_time: SigningTime,
    location: SignatureLocation,
) -> Result<(), AuthError> {
    if signing_time.is_on_date(&scope.date) {
        return Ok(());
    }
    let scope_date = &scope.date;
    let timestamp = signing_time.to_iso_basic();
    let problem =
        format!("Invalid credential date \"{scope_date}\". This date is not the same as X-Amz-Date: \"{timestamp}\".");
    Err(AuthError::malformed(location, problem))
}
