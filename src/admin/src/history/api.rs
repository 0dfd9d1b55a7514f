//! Requests to the history routes of one bucket.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::{Endpoint, call_with, status_of};
use cairn_cli_common::json::text;
use cairn_gateway_protocol::auth::sign::uri_encode;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::moment::{Moment, Point};

/// Delays before the retries of a step while the cluster is busy or elects a leader.
const RETRY_DELAYS_MS: [u64; 6] = [250, 500, 1_000, 2_000, 4_000, 8_000];

/// A key that a restore or fork could not copy.
#[derive(Debug, Deserialize)]
pub struct Failure {
    pub key: String,
    pub code: String,
    pub message: String,
}

#[derive(Clone, Copy)]
pub struct Bucket<'a> {
    pub endpoint: &'a Endpoint,
    pub name: &'a str,
}

impl Bucket<'_> {
    /// Sends one request. `route` is the rest of the path, and may end with an encoded query. A null body is omitted.
    pub async fn send(self, method: Method, route: &str, body: &Value) -> Result<Value> {
        let (route, query) = route.split_once('?').unwrap_or((route, ""));
        let path = format!("/_cairn/history/{}{route}", uri_encode(self.name));
        let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? };
        call_with(self.endpoint, method, &path, query, body).await
    }

    /// Sends one step of a long operation, which must be safe to repeat, and retries it after a temporary error.
    pub async fn step<T: DeserializeOwned>(self, method: Method, route: &str, body: &Value) -> Result<T> {
        let mut delays = RETRY_DELAYS_MS.into_iter();
        loop {
            match (self.send(method.clone(), route, body).await, delays.next()) {
                (Err(error), Some(delay)) if status_of(&error) == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                    tokio::time::sleep(Duration::from_millis(delay)).await;
                }
                (response, _) => return decode(response?),
            }
        }
    }

    pub async fn overview(self) -> Result<Value> {
        self.send(Method::GET, "", &Value::Null).await
    }

    /// Resolves a relative time by the server's clock, because history is recorded by that clock.
    pub async fn resolve(self, moment: &Moment) -> Result<Point> {
        match moment.point() {
            Ok(point) => Ok(point),
            Err(duration) => {
                let overview = self.overview().await.context("failed to read the server's time for a relative time")?;
                Point::before(text(&overview, "now"), duration)
            }
        }
    }
}

/// Decodes a response strictly, so that an unexpected one is never taken for a completed operation.
pub fn decode<T: DeserializeOwned>(response: Value) -> Result<T> {
    serde_json::from_value(response).context("the server's response has an unexpected form")
}
