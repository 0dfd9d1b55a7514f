//! Maps a request to its row in the operation table.
//!
//! A write with an unknown query parameter that has no value (`PUT /bucket/key?new`) is never treated as a plain write,
//! because the parameter could name a subresource.

use http::{HeaderMap, Method};

use crate::error::{Code, S3Error};
use crate::operation::{Level, Target};
use crate::params::Params;
use crate::table::{Mark, OperationSpec, ROWS};

/// Parameters that may be empty in a write without selecting a different operation.
const MAY_BE_EMPTY: &[&str] = &["versionId", "partNumber", "x-id"];

/// Returns the row of the requested operation, whether or not it is implemented.
///
/// Reads ignore unknown parameters. Writes reject an unknown parameter without a value: it could be a future
/// subresource, and running the plain operation instead would be wrong.
pub fn route(method: &Method, target: &Target, headers: &HeaderMap) -> Result<&'static OperationSpec, S3Error> {
    let query = &target.query;
    check_once(query)?;
    let level = target.level();
    // The only HEAD operations are HeadBucket and HeadObject.
    let subresource = if *method == Method::HEAD { "" } else { subresource(query, level)? };
    let fits =
        |row: &&OperationSpec| row.level == level && row.subresource == subresource && row.method == method.as_str();
    let mut rows = ROWS.iter().filter(fits);
    let row = rows.find(|row| row.mark.is_in(query, headers)).ok_or_else(|| not_allowed(method, level))?;
    if let Some(parameter) = row.required.filter(|parameter| !query.has(parameter)) {
        return Err(missing(parameter));
    }
    if row.method == "PUT" && row.level == Level::Object && subresource.is_empty() && query.has("partNumber") {
        return Err(missing("uploadId"));
    }
    if !matches!(*method, Method::GET | Method::HEAD)
        && let Some(name) = unknown(query, subresource, row.required)
    {
        return Err(not_built(name));
    }
    Ok(row)
}

/// Returns the error for an unimplemented operation.
pub fn is_not_built(row: &OperationSpec) -> S3Error {
    not_built(if let Mark::Parameter(name) = row.mark { name } else { row.subresource })
}

impl Mark {
    fn is_in(self, query: &Params, headers: &HeaderMap) -> bool {
        match self {
            Self::Nothing => true,
            Self::Header(name) => headers.contains_key(name),
            Self::Parameter(name) => query.has(name),
            Self::Value(name, value) => query.get(name) == Some(value),
        }
    }
}

/// Returns the subresource that a query names, or an empty string. Two subresources are an error, because the order of
/// parameters is not signed and so must not decide which operation runs.
fn subresource(query: &Params, level: Level) -> Result<&'static str, S3Error> {
    if query.0.is_empty() {
        return Ok("");
    }
    let known = |name: &str| {
        let of_level = ROWS.iter().filter(|row| row.level == level && !row.subresource.is_empty());
        of_level.map(|row| row.subresource).find(|known| *known == name)
    };
    let names = query.0.iter().map(|(name, _)| name.as_str());
    let mut named: Vec<&'static str> = names.filter(|name| !of_signature(name)).filter_map(known).collect();
    named.sort_unstable();
    named.dedup();
    match named[..] {
        [] => Ok(""),
        [name] => Ok(name),
        _ => {
            let conflict = format!("Conflicting query string parameters: {}", named.join(", "));
            Err(S3Error::with(Code::InvalidArgument, conflict).detail("ResourceType", named.join(", ")))
        }
    }
}

/// Whether a query parameter is named `x-amz-*`: part of a presigned URL's signature, or a header given in the query.
fn of_signature(name: &str) -> bool {
    name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
}

/// Returns the first unknown parameter that has no value.
fn unknown<'a>(query: &'a Params, subresource: &str, required: Option<&str>) -> Option<&'a str> {
    let means_nothing = |name: &str| {
        name != subresource && Some(name) != required && !MAY_BE_EMPTY.contains(&name) && !of_signature(name)
    };
    let mut empty = query.0.iter().filter(|(_, value)| value.is_empty()).map(|(name, _)| name.as_str());
    empty.find(|name| means_nothing(name))
}

/// Rejects a parameter that is repeated with different values, because the order of the values is not signed. `events`
/// (MinIO's) and `tagKeys` are lists, and may be repeated.
fn check_once(query: &Params) -> Result<(), S3Error> {
    let is_other = |(name, value): &&(String, String)| query.get(name).is_some_and(|first| first != value);
    match query.0.iter().find(|pair| !matches!(pair.0.as_str(), "events" | "tagKeys") && is_other(pair)) {
        None => Ok(()),
        Some((name, _)) => {
            let problem = "A query parameter is specified more than once with different values.";
            Err(S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", name))
        }
    }
}

fn not_built(name: &str) -> S3Error {
    S3Error::with(Code::NotImplemented, format!("Cairn does not implement this yet: {name}")).detail("Header", name)
}

fn not_allowed(method: &Method, level: Level) -> S3Error {
    let kind = match level {
        Level::Service => "SERVICE",
        Level::Bucket => "BUCKET",
        Level::Object => "OBJECT",
    };
    S3Error::new(Code::MethodNotAllowed).detail("Method", method.as_str()).detail("ResourceType", kind)
}

fn missing(name: &str) -> S3Error {
    S3Error::with(Code::InvalidArgument, format!("The request needs the parameter {name}."))
        .detail("ArgumentName", name)
}

#[cfg(test)]
#[path = "router_test.rs"]
mod tests;
