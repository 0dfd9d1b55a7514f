//! A request to one of the [`routes`](crate::routes), with the type of its response.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A request whose response is an `R`. Nothing in it is percent-encoded yet.
pub struct AdminCall<R> {
    pub request: AdminRequestParts,
    /// Decodes the response's body. As a pointer, each decoder is compiled once instead of in every crate that calls.
    pub decode: fn(&[u8]) -> serde_json::Result<R>,
}

/// The parts of a [`AdminCall`] that are sent. The body may hold a secret.
#[derive(Clone)]
pub struct AdminRequestParts {
    pub route: &'static AdminRouteSpec,
    /// The path below `/_cairn/`.
    pub segments: Vec<String>,
    pub query: BTreeMap<&'static str, String>,
    pub body: Vec<u8>,
}

/// A row of the table of routes.
#[derive(Debug)]
pub struct AdminRouteSpec {
    pub method: &'static str,
    /// The path below `/_cairn/`, with its parameters in braces.
    pub path: &'static str,
    /// The names of the query parameters.
    pub query: &'static [&'static str],
    /// The `admin:` action that allows the request. Empty for an admin route that only root may use, and for the routes
    /// that are authorized against a bucket.
    pub action: &'static str,
}

impl AdminRouteSpec {
    /// Returns the route's paths: one for each value of a parameter that has a fixed set of values.
    pub fn paths(&self) -> Vec<String> {
        let choices =
            [("{kind}", ["nodes", "disks"]), ("{holders}", ["users", "groups"]), ("{switch}", ["enable", "disable"])];
        match choices.into_iter().find(|(parameter, _)| self.path.contains(parameter)) {
            Some((parameter, values)) => values.map(|value| self.path.replace(parameter, value)).into(),
            None => vec![self.path.to_owned()],
        }
    }
}

impl AdminRequestParts {
    pub(crate) fn new(route: &'static AdminRouteSpec, parameters: &[&str], body: Vec<u8>) -> Self {
        let mut parameters = parameters.iter().copied();
        let fill = |segment: &'static str| if segment.starts_with('{') { parameters.next() } else { Some(segment) };
        let segments = route.path.split('/').filter_map(fill).map(str::to_owned).collect();
        Self { route, segments, query: BTreeMap::new(), body }
    }
}

impl<R> Clone for AdminCall<R> {
    fn clone(&self) -> Self {
        Self { request: self.request.clone(), decode: self.decode }
    }
}

impl<R> AdminCall<R> {
    /// Sets a query parameter.
    pub fn with_query(self, name: &'static str, value: impl ToString) -> Self {
        self.with_optional_query(name, Some(value))
    }

    /// Sets a query parameter if there is a value.
    pub fn with_optional_query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        debug_assert!(self.request.route.query.contains(&name), "{name} is not a parameter of this route");
        self.request.query.extend(value.map(|value| (name, value.to_string())));
        self
    }

    /// Sets a query parameter that has no value, if `is_set`.
    pub fn with_flag(self, name: &'static str, is_set: bool) -> Self {
        self.with_optional_query(name, is_set.then_some(""))
    }
}

/// Decodes a response body. An empty one is `()`.
///
/// # Errors
/// The body is not JSON, or a field is missing or has another type.
pub fn parse_json_body<R: DeserializeOwned>(body: &[u8]) -> serde_json::Result<R> {
    serde_json::from_slice(if body.is_empty() { b"null" } else { body })
}

/// Encodes a body, with its fields sorted by name. The types of this crate have only strings as keys, so this cannot
/// fail for them.
pub fn to_sorted_json(body: &impl Serialize) -> String {
    serde_json::to_value(body).unwrap_or_default().to_string()
}

/// A body that is sent as it is: a policy document, a chunk, a frame of metadata or a step of a restore.
pub struct RawBody(pub Vec<u8>);

/// The body of a response.
pub(crate) trait AdminResponse: Sized {
    fn decode(body: &[u8]) -> serde_json::Result<Self>;
}

impl<T: DeserializeOwned> AdminResponse for T {
    fn decode(body: &[u8]) -> serde_json::Result<Self> {
        parse_json_body(body)
    }
}

impl AdminResponse for RawBody {
    fn decode(body: &[u8]) -> serde_json::Result<Self> {
        Ok(Self(body.to_vec()))
    }
}

/// The body of a request.
pub trait AdminPayload {
    fn to_bytes(&self) -> Vec<u8>;
}

impl<T: Serialize> AdminPayload for T {
    fn to_bytes(&self) -> Vec<u8> {
        to_sorted_json(self).into_bytes()
    }
}

impl AdminPayload for RawBody {
    fn to_bytes(&self) -> Vec<u8> {
        self.0.clone()
    }
}

bodies! {
    /// A response without fields.
    #[cfg_attr(test, schemars(rename = "Empty"))]
    pub struct EmptyResponse {}

    /// The body of every error response.
    #[cfg_attr(test, schemars(rename = "Error"))]
    pub struct AdminErrorBody {
        /// An S3 error code.
        pub code: String,
        pub message: String,
        #[serde(default)]
        pub request_id: String,
        /// Further facts, such as the `Region` that signatures must name.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub details: BTreeMap<String, String>,
    }
}

#[test]
fn a_status_without_its_groups_is_an_error() {
    let status = |rest| {
        parse_json_body::<crate::status::HealthReport>(
            format!(r#"{{"health":"healthy","nodes":[],"disks":[]{rest}}}"#).as_bytes(),
        )
    };
    assert!(
        status(r#","groups":[{"group":1}]"#).is_ok() && status(r#","groups":[{}]"#).is_err() && status("").is_err()
    );
}
