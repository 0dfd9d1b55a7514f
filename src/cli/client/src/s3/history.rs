//! Requests to Cairn's history API, with the endpoint and credentials of an S3 client.

use anyhow::{Context, Error, Result};
use aws_sdk_s3::config::{ProvideCredentials, SharedCredentialsProvider};
use cairn_cli_common::endpoint::{AdminEndpoint, ConnectOptions, error_status};
use cairn_gateway_admin_types::call::AdminCall;
use cairn_gateway_admin_types::history::HistoryOverview;
use cairn_gateway_admin_types::routes;
use tokio::sync::OnceCell;

use super::{RemoteObject, SdkStore};
use crate::error::{StoreErrorResponse, StoreUnreachable};

/// The connection to the history API, which the first request creates.
pub(super) struct HistoryApiConnection {
    credentials: SharedCredentialsProvider,
    options: ConnectOptions,
    endpoint: OnceCell<AdminEndpoint>,
}

impl HistoryApiConnection {
    pub(super) fn new(credentials: SharedCredentialsProvider, options: ConnectOptions) -> Self {
        Self { credentials, options, endpoint: OnceCell::new() }
    }
}

impl SdkStore {
    /// Sends a request to the history API.
    ///
    /// # Errors
    /// The store is not Cairn, the client is anonymous, or the request fails.
    pub async fn call_history_api<R>(&self, call: AdminCall<R>) -> Result<R> {
        let api = self.history.as_ref().context("history needs a Cairn endpoint and credentials")?;
        let connect = || async {
            let credentials = api.credentials.provide_credentials().await?;
            let keys = (credentials.access_key_id().to_owned(), credentials.secret_access_key().to_owned());
            AdminEndpoint::with_keys(
                &self.endpoint,
                keys,
                credentials.session_token().map(str::to_owned),
                api.options.clone(),
            )
        };
        api.endpoint.get_or_try_init(connect).await?.call(call).await.map_err(to_client_error)
    }
}

/// Converts an error to the type that decides the exit status, and whether the command continues.
fn to_client_error(error: Error) -> Error {
    let text = format!("{error:#}");
    match error_status(&error) {
        Some(status) => StoreErrorResponse { text, ..StoreErrorResponse::new(status.as_u16(), None, None) }.into(),
        None => StoreUnreachable(text).into(),
    }
}

impl RemoteObject {
    /// Returns the history window and the snapshots of the bucket.
    pub async fn fetch_history_overview(&self) -> Result<HistoryOverview> {
        self.store.call_history_api(routes::overview(&self.bucket)).await
    }
}
