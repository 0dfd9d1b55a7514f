//! Posts events to a webhook. An event counts as delivered when the response is 2xx.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_gateway_outbound::{CallFailure, Certificates, FailureKind, HttpService};
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::limits::RESPONSE_TIMEOUT;
use crate::message;
use crate::notice::Notification;

pub(crate) struct Webhook {
    service: HttpService,
    headers: HeaderMap,
    /// Whether the webhook has accepted an event from this process.
    has_accepted: AtomicBool,
}

impl Webhook {
    /// See [`crate::Target::webhook`].
    pub(crate) fn new(url: &str, token: Option<&str>, trusted: Option<&[u8]>) -> io::Result<Self> {
        let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(token) = token {
            let value = if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") };
            let problem = "the token is not a valid HTTP header value; check CAIRN_EVENT_TOKENS or event_token_file";
            let mut value =
                HeaderValue::from_str(&value).map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, problem))?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        let service = HttpService::new(url, RESPONSE_TIMEOUT, Certificates { trusted, identity: None })?;
        Ok(Self { service, headers, has_accepted: AtomicBool::new(false) })
    }

    pub(crate) async fn send(&self, event: &Notification) -> Result<(), CallFailure> {
        let (status, headers) = self.service.post(self.headers.clone(), message::write(event)).await?;
        if status.is_success() {
            self.has_accepted.store(true, Ordering::Relaxed);
            return Ok(());
        }
        let mut failure = CallFailure::of_response(status, &headers);
        // Servers also respond with 400 to every request if the scheme or the host name is wrong.
        if status == StatusCode::BAD_REQUEST && !self.has_accepted.load(Ordering::Relaxed) {
            failure.kind = FailureKind::Misconfigured;
            failure.message += ", and has accepted no event yet; check the scheme and host of its URL";
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_contains_no_token() {
        let headers = Webhook::new("http://host/", Some("s3cret"), None).unwrap().headers;
        assert_eq!(headers[header::AUTHORIZATION], "Bearer s3cret");
        assert!(!format!("{headers:?}").contains("s3cret"));
    }
}
