//! Query parameters and form fields.

use crate::error::{Code, S3Error};

/// The query parameters, percent-decoded (`+` is a space), in the order of the request.
#[derive(Debug, Clone, Default)]
pub struct RequestParams(pub Vec<(String, String)>);

impl RequestParams {
    /// The first value of a parameter; empty for one without `=`.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    #[inline]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }
}

/// Maximum entries per page of a listing.
pub const MAX_KEYS: u32 = 1_000;

/// Parses `max-keys` or a similar parameter. An absent or empty value means 1,000, which is also the cap. Fails with
/// `InvalidArgument` if it is negative or not an integer.
pub fn parse_capped_page_limit(query: &RequestParams, name: &'static str) -> Result<u32, S3Error> {
    let Some(text) = query.get(name).filter(|text| !text.is_empty()) else {
        return Ok(MAX_KEYS);
    };
    match text.parse::<i32>().map(u32::try_from) {
        Ok(Ok(count)) => Ok(count.min(MAX_KEYS)),
        Ok(Err(_)) => {
            Err(invalid_parameter(name, text, format!("Argument {name} must be an integer between 0 and 2147483647")))
        }
        Err(_) => Err(invalid_parameter(name, text, format!("Provided {name} not an integer or within integer range"))),
    }
}

fn invalid_parameter(name: &str, value: &str, problem: String) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, problem)
        .with_detail("ArgumentName", name)
        .with_detail("ArgumentValue", value)
}

/// Returns whether the header `name`, which directs what a copy does with `subject`, is `alternative` rather than
/// `COPY`, the default for an absent or empty header.
///
/// # Errors
/// `InvalidArgument` for any other value.
pub fn directive_equals(
    headers: &http::HeaderMap,
    name: &str,
    subject: &str,
    alternative: &str,
) -> Result<bool, S3Error> {
    let value = headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    match value.filter(|value| !value.is_empty() && value != "COPY") {
        Some(value) if value != alternative => {
            Err(invalid_parameter(name, &value, format!("Unknown {subject} directive.")))
        }
        value => Ok(value.is_some()),
    }
}
