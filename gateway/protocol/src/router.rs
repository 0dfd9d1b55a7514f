//! Maps a request to its row in the operation table.
//!
//! A write with an unknown query parameter that has no value (`PUT /bucket/key?new`) is never treated as a plain write,
//! because the parameter could name a subresource.

use http::{HeaderMap, Method};

use crate::error::{Code, S3Error};
use crate::operation::{RequestTarget, ResourceLevel};
use crate::params::RequestParams;
use crate::table::{OPERATION_TABLE, OperationSelector, OperationSpec};

/// Parameters that may be empty in a write without selecting a different operation.
const MAY_BE_EMPTY: &[&str] = &["versionId", "partNumber", "x-id"];

/// Returns the row of the requested operation, whether or not it is implemented.
///
/// Reads ignore unknown parameters. Writes reject an unknown parameter without a value: it could be a future
/// subresource, and running the plain operation instead would be wrong.
pub fn find_operation(
    method: &Method,
    target: &RequestTarget,
    headers: &HeaderMap,
) -> Result<&'static OperationSpec, S3Error> {
    let query = &target.query;
    reject_conflicting_parameters(query)?;
    let level = target.resource_level();
    // The only HEAD operations are HeadBucket and HeadObject.
    let subresource = if *method == Method::HEAD { "" } else { find_subresource(query, level)? };
    let is_candidate = |spec: &&OperationSpec| {
        spec.level == level && spec.subresource == subresource && spec.method == method.as_str()
    };
    let mut specs = OPERATION_TABLE.iter().filter(is_candidate);
    let spec = specs
        .find(|spec| spec.mark.matches_request(query, headers))
        .ok_or_else(|| method_not_allowed_error(method, level))?;
    if let Some(parameter) = spec.required.filter(|parameter| !query.has(parameter)) {
        return Err(missing_parameter_error(parameter));
    }
    if spec.method == "PUT" && spec.level == ResourceLevel::Object && subresource.is_empty() && query.has("partNumber")
    {
        return Err(missing_parameter_error("uploadId"));
    }
    if !matches!(*method, Method::GET | Method::HEAD)
        && let Some(name) = find_unknown_valueless_parameter(query, subresource, spec.required)
    {
        return Err(not_implemented_error(name));
    }
    Ok(spec)
}

/// Returns the error for an unimplemented operation.
pub fn unimplemented_operation_error(spec: &OperationSpec) -> S3Error {
    not_implemented_error(if let OperationSelector::Parameter(name) = spec.mark { name } else { spec.subresource })
}

impl OperationSelector {
    fn matches_request(self, query: &RequestParams, headers: &HeaderMap) -> bool {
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
fn find_subresource(query: &RequestParams, level: ResourceLevel) -> Result<&'static str, S3Error> {
    if query.0.is_empty() {
        return Ok("");
    }
    let known = |name: &str| {
        let level_specs = OPERATION_TABLE.iter().filter(|spec| spec.level == level && !spec.subresource.is_empty());
        level_specs.map(|spec| spec.subresource).find(|known| *known == name)
    };
    let names = query.0.iter().map(|(name, _)| name.as_str());
    let mut subresources: Vec<&'static str> = names.filter(|name| !is_amz_parameter(name)).filter_map(known).collect();
    subresources.sort_unstable();
    subresources.dedup();
    match subresources[..] {
        [] => Ok(""),
        [name] => Ok(name),
        _ => {
            let conflict = format!("Conflicting query string parameters: {}", subresources.join(", "));
            Err(S3Error::with_message(Code::InvalidArgument, conflict)
                .with_detail("ResourceType", subresources.join(", ")))
        }
    }
}

/// Whether a query parameter is named `x-amz-*`: part of a presigned URL's signature, or a header given in the query.
fn is_amz_parameter(name: &str) -> bool {
    name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
}

/// Returns the first unknown parameter that has no value.
fn find_unknown_valueless_parameter<'a>(
    query: &'a RequestParams,
    subresource: &str,
    required: Option<&str>,
) -> Option<&'a str> {
    let is_unknown = |name: &str| {
        name != subresource && Some(name) != required && !MAY_BE_EMPTY.contains(&name) && !is_amz_parameter(name)
    };
    let mut empty = query.0.iter().filter(|(_, value)| value.is_empty()).map(|(name, _)| name.as_str());
    empty.find(|name| is_unknown(name))
}

/// Rejects a parameter that is repeated with different values, because the order of the values is not signed. `events`
/// (MinIO's) and `tagKeys` are lists, and may be repeated.
fn reject_conflicting_parameters(query: &RequestParams) -> Result<(), S3Error> {
    let has_other_value = |(name, value): &&(String, String)| query.get(name).is_some_and(|first| first != value);
    match query.0.iter().find(|pair| !matches!(pair.0.as_str(), "events" | "tagKeys") && has_other_value(pair)) {
        None => Ok(()),
        Some((name, _)) => {
            let problem = "A query parameter is specified more than once with different values.";
            Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name))
        }
    }
}

fn not_implemented_error(name: &str) -> S3Error {
    S3Error::with_message(Code::NotImplemented, format!("Cairn does not implement this yet: {name}"))
        .with_detail("Header", name)
}

fn method_not_allowed_error(method: &Method, level: ResourceLevel) -> S3Error {
    let kind = match level {
        ResourceLevel::Service => "SERVICE",
        ResourceLevel::Bucket => "BUCKET",
        ResourceLevel::Object => "OBJECT",
    };
    S3Error::new(Code::MethodNotAllowed).with_detail("Method", method.as_str()).with_detail("ResourceType", kind)
}

fn missing_parameter_error(name: &str) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, format!("The request needs the parameter {name}."))
        .with_detail("ArgumentName", name)
}

#[cfg(test)]
#[path = "router_test.rs"]
mod tests;
