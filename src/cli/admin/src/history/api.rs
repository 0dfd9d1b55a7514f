//! Requests to the history routes of one bucket.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_gateway_admin_types::call::AdminCall;
use cairn_gateway_admin_types::history::HistoryOverview;
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::list::BucketLister;
use cairn_gateway_remote::s3_error_code;
use http::StatusCode;

use super::moment::{MomentArgument, ResolvedMoment};

/// Delays before the retries of a step while the cluster is busy or elects a leader.
const RETRY_DELAYS_MS: [u64; 6] = [250, 500, 1_000, 2_000, 4_000, 8_000];

#[derive(Clone, Copy)]
pub struct BucketHistoryClient<'a> {
    pub endpoint: &'a AdminEndpoint,
    pub name: &'a str,
}

impl BucketHistoryClient<'_> {
    /// Sends one step of a long operation, which must be safe to repeat, and retries it after a temporary error.
    pub async fn call_with_retries<T>(self, call: AdminCall<T>) -> Result<T> {
        let mut delays = RETRY_DELAYS_MS.into_iter();
        loop {
            match (self.endpoint.call(call.clone()).await, delays.next()) {
                (Err(error), Some(delay)) if error_status(&error) == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                    tokio::time::sleep(Duration::from_millis(delay)).await;
                }
                (response, _) => return response,
            }
        }
    }

    pub async fn fetch_overview(self) -> Result<HistoryOverview> {
        self.endpoint.call(routes::overview(self.name)).await
    }

    /// Returns `None` if the caller lacks `s3:ListSnapshots`, which commands that change history do not require.
    pub async fn fetch_overview_if_allowed(self) -> Result<Option<HistoryOverview>> {
        match self.fetch_overview().await {
            Err(error) if s3_error_code(&error) == Some("AccessDenied") => Ok(None),
            overview => overview.map(Some),
        }
    }

    /// Returns the lowest key that starts with `prefix` at `point`.
    pub async fn fetch_first_key_at(self, point: &ResolvedMoment, prefix: &str) -> Result<Option<String>> {
        let view = if *point == ResolvedMoment::Now {
            self.name.to_owned()
        } else {
            format!("{}_at_{}", self.name, point.to_api_string())
        };
        let store = self.endpoint.create_client()?;
        let mut lister =
            BucketLister::for_current_objects(&store, &view).resume_after(prefix.to_owned(), String::new(), None);
        Ok(lister.next_version(None).await?.map(|(key, _)| key))
    }

    /// Returns whether a prefix or, if `exact`, a key is known to select nothing at `point`, as a mistyped one does.
    pub async fn query_matches_nothing(self, point: &ResolvedMoment, prefix: &str, exact: bool) -> bool {
        !prefix.is_empty()
            && self
                .fetch_first_key_at(point, prefix)
                .await
                .is_ok_and(|first| first.is_none_or(|key| exact && key != prefix))
    }

    /// Resolves a relative time by the server's clock, because history is recorded by that clock.
    pub async fn resolve_moment(self, moment: &MomentArgument) -> Result<ResolvedMoment> {
        match moment.to_resolved() {
            Ok(point) => Ok(point),
            Err(duration) => {
                let overview =
                    self.fetch_overview().await.context("failed to read the server's time for a relative time")?;
                ResolvedMoment::from_time_ago(&overview.now, duration)
            }
        }
    }
}
