//! Requests to the history routes of one bucket.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_gateway_admin_types::call::Call;
use cairn_gateway_admin_types::history::Overview;
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::code_of;
use cairn_gateway_remote::list::Lister;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::moment::{Moment, Point};

/// Delays before the retries of a step while the cluster is busy or elects a leader.
const RETRY_DELAYS_MS: [u64; 6] = [250, 500, 1_000, 2_000, 4_000, 8_000];

#[derive(Clone, Copy)]
pub struct Bucket<'a> {
    pub endpoint: &'a Endpoint,
    pub name: &'a str,
}

impl Bucket<'_> {
    /// Sends one step of a long operation, which must be safe to repeat, and retries it after a temporary error.
    pub async fn step<T: DeserializeOwned>(self, call: Call<T>) -> Result<T> {
        let mut delays = RETRY_DELAYS_MS.into_iter();
        loop {
            match (self.endpoint.call(call.request.clone().into()).await, delays.next()) {
                (Err(error), Some(delay)) if status_of(&error) == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                    tokio::time::sleep(Duration::from_millis(delay)).await;
                }
                (response, _) => return response,
            }
        }
    }

    pub async fn overview(self) -> Result<Overview> {
        self.endpoint.call(routes::overview(self.name)).await
    }

    /// Returns `None` if the caller lacks `s3:ListSnapshots`, which commands that change history do not require.
    pub async fn overview_if_allowed(self) -> Result<Option<Overview>> {
        match self.overview().await {
            Err(error) if code_of(&error) == Some("AccessDenied") => Ok(None),
            overview => overview.map(Some),
        }
    }

    /// Returns the lowest key that starts with `prefix` at `point`.
    pub async fn first_key_at(self, point: &Point, prefix: &str) -> Result<Option<String>> {
        let view =
            if *point == Point::Now { self.name.to_owned() } else { format!("{}_at_{}", self.name, point.encoded()) };
        let store = self.endpoint.connect()?;
        let mut lister = Lister::of_current(&store, &view).resume(prefix.to_owned(), (String::new(), None));
        Ok(lister.take(None).await?.map(|(key, _)| key))
    }

    /// Returns whether a prefix or, if `exact`, a key is known to select nothing at `point`, as a mistyped one does.
    pub async fn matches_nothing(self, point: &Point, prefix: &str, exact: bool) -> bool {
        !prefix.is_empty()
            && self.first_key_at(point, prefix).await.is_ok_and(|first| first.is_none_or(|key| exact && key != prefix))
    }

    /// Resolves a relative time by the server's clock, because history is recorded by that clock.
    pub async fn resolve(self, moment: &Moment) -> Result<Point> {
        match moment.point() {
            Ok(point) => Ok(point),
            Err(duration) => {
                let overview = self.overview().await.context("failed to read the server's time for a relative time")?;
                Point::before(&overview.now, duration)
            }
        }
    }
}
