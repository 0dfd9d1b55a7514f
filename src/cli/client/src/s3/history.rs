//! Requests to Cairn's history API, with the endpoint and credentials of an S3 client.

use anyhow::{Context, Error, Result};
use aws_sdk_s3::config::{ProvideCredentials, SharedCredentialsProvider};
use cairn_cli_common::endpoint::{ConnectOptions, Endpoint, status_of};
use cairn_gateway_admin_types::call::Call;
use cairn_gateway_admin_types::history::Overview;
use cairn_gateway_admin_types::routes;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

use super::{Object, Store};
use crate::error::{ErrorResponse, Unreachable};

/// The connection to the history API, which the first request creates.
pub(super) struct HistoryApi {
    credentials: SharedCredentialsProvider,
    options: ConnectOptions,
    endpoint: OnceCell<Endpoint>,
}

impl HistoryApi {
    pub(super) fn new(credentials: SharedCredentialsProvider, options: ConnectOptions) -> Self {
        Self { credentials, options, endpoint: OnceCell::new() }
    }
}

impl Store {
    /// Sends a request to the history API.
    ///
    /// # Errors
    /// The store is not Cairn, the client is anonymous, or the request fails.
    pub async fn call<R: DeserializeOwned>(&self, call: Call<R>) -> Result<R> {
        let api = self.history.as_ref().context("history needs a Cairn endpoint and credentials")?;
        let connect = || async {
            let found = api.credentials.provide_credentials().await?;
            let keys = (found.access_key_id().to_owned(), found.secret_access_key().to_owned());
            Endpoint::with_keys(&self.endpoint, keys, found.session_token().map(str::to_owned), api.options.clone())
        };
        api.endpoint.get_or_try_init(connect).await?.call(call).await.map_err(classify)
    }
}

/// Converts an error to the type that decides the exit status, and whether the command continues.
fn classify(error: Error) -> Error {
    let text = format!("{error:#}");
    match status_of(&error) {
        Some(status) => ErrorResponse { text, ..ErrorResponse::new(status.as_u16(), None, None) }.into(),
        None => Unreachable(text).into(),
    }
}

impl Object {
    /// Returns the history window and the snapshots of the bucket.
    pub async fn history(&self) -> Result<Overview> {
        self.store.call(routes::overview(&self.bucket)).await
    }
}
