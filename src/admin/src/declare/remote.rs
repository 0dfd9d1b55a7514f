//! The HTTP transport of `cairn apply` and `cairn export`.

use std::time::Duration;

use anyhow::{Error, Result, ensure};
use bytes::{Bytes, BytesMut};
use cairn_cli_common::endpoint::session_token;
use cairn_cli_common::endpoint::{self, Endpoint};
use futures::future::BoxFuture;
use http::{Request, Response};

use super::client::{Client, MAX_RESPONSE_LEN, Transport};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates a client for the endpoint, with the keys from the environment. Sends no request.
pub(super) fn connect(endpoint: &Endpoint) -> Result<Client> {
    let (access_key, secret_key) = endpoint::credentials()?;
    let url = endpoint::parse(&endpoint.endpoint)?;
    ensure!(
        url.query().is_none() && url.fragment().is_none() && url.username().is_empty() && url.password().is_none(),
        "invalid endpoint: it must not have credentials, a query or a fragment"
    );
    let transport = Http {
        client: endpoint::client(&url, &endpoint.connection)?,
        origin: url.origin().ascii_serialization(),
        timeout: endpoint.connection.timeout.map_or(RESPONSE_TIMEOUT, Into::into),
    };
    let region = endpoint.region.as_deref().unwrap_or("us-east-1");
    let mut client = Client::new(Box::new(transport), (&access_key, &secret_key), region);
    let host = url.host_str().unwrap_or_default();
    client.host = url.port().map_or(host.to_owned(), |port| format!("{host}:{port}"));
    client.prefix = url.path().trim_end_matches('/').to_owned();
    client.session_token = session_token().filter(|token| !token.is_empty());
    Ok(client)
}

struct Http {
    client: reqwest::Client,
    origin: String,
    timeout: Duration,
}

impl Transport for Http {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>>> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let request = self.client.request(head.method, format!("{}{}", self.origin, head.uri));
            let sent = request.headers(head.headers).body(body).timeout(self.timeout).send().await;
            let mut received = sent.map_err(|error| self.explain(error))?;
            let mut body = BytesMut::new();
            while let Some(chunk) = received.chunk().await.map_err(|error| self.explain(error))? {
                ensure!(body.len() + chunk.len() <= MAX_RESPONSE_LEN, "the response of {} is too large", self.origin);
                body.extend_from_slice(&chunk);
            }
            let mut response = Response::new(body.freeze());
            *response.status_mut() = received.status();
            *response.headers_mut() = received.headers().clone();
            Ok(response)
        })
    }
}

impl Http {
    fn explain(&self, error: reqwest::Error) -> Error {
        let (error, origin) = (Error::from(error.without_url()), &self.origin);
        match error.root_cause().to_string().contains("invalid peer certificate") {
            true => error.context(format!("the certificate of {origin} is not trusted (pass its CA with `--ca FILE`)")),
            false => error.context(format!("no response from {origin}")),
        }
    }
}
