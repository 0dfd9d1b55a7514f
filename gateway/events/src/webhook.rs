//! Posts events to a webhook. An event counts as delivered when the response is 2xx.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use cairn_gateway_outbound::{CallFailure, CallFailureKind, HttpService, OutboundCertificates};
use cairn_storage_api::meta::record::{BucketEvent, EventKind};
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::limits::RESPONSE_TIMEOUT;
use crate::message;
use crate::notification::EventNotification;

/// How many responses with status 400 in a row count as refusals, after the webhook has accepted an event. Beyond that,
/// it must accept a test event first, because a wrong scheme or host name gives every request this status.
const MAX_UNCHECKED_REFUSALS: u32 = 16;

pub(crate) struct Webhook {
    service: HttpService,
    headers: HeaderMap,
    /// The unused part of [`MAX_UNCHECKED_REFUSALS`]. Zero at first, and after any failure that is not a refusal.
    unchecked_refusals_left: AtomicU32,
}

impl Webhook {
    /// See [`crate::EventTarget::webhook`].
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
        let service = HttpService::new(url, RESPONSE_TIMEOUT, OutboundCertificates { trusted, identity: None })?;
        Ok(Self { service, headers, unchecked_refusals_left: AtomicU32::new(0) })
    }

    pub(crate) async fn post_and_confirm_refusal(&self, event: &EventNotification) -> Result<(), CallFailure> {
        match self.post(event).await {
            Err(PostFailure::BadRequest(mut failure)) if !self.try_spend_refusal_allowance() => {
                let test_event =
                    EventNotification::from(BucketEvent { kind: EventKind::Test, ..BucketEvent::clone(event) });
                if event.kind != EventKind::Test && self.post(&test_event).await.is_ok() {
                    // The webhook may have been corrected in between.
                    return self.post(event).await.map_err(PostFailure::into_inner);
                }
                failure.kind = CallFailureKind::Misconfigured;
                failure.message += ", and accepts no test event; check its URL, or make it refuse events with 422";
                Err(failure)
            }
            result => result.map_err(PostFailure::into_inner),
        }
    }

    fn try_spend_refusal_allowance(&self) -> bool {
        let decrement = |left: u32| left.checked_sub(1);
        self.unchecked_refusals_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok()
    }

    async fn post(&self, event: &EventNotification) -> Result<(), PostFailure> {
        let failure = match self.service.post(self.headers.clone(), message::encode_for_webhook(event)).await {
            Ok((status, _)) if status.is_success() => {
                self.unchecked_refusals_left.store(MAX_UNCHECKED_REFUSALS, Ordering::Relaxed);
                return Ok(());
            }
            Ok((status @ StatusCode::BAD_REQUEST, headers)) => {
                return Err(PostFailure::BadRequest(CallFailure::from_response(status, &headers)));
            }
            Ok((status, headers)) => CallFailure::from_response(status, &headers),
            Err(failure) => failure,
        };
        if failure.kind != CallFailureKind::Refused {
            self.unchecked_refusals_left.store(0, Ordering::Relaxed);
        }
        Err(PostFailure::Other(failure))
    }
}

enum PostFailure {
    /// Status 400, which may concern the event or every request.
    BadRequest(CallFailure),
    Other(CallFailure),
}

impl PostFailure {
    fn into_inner(self) -> CallFailure {
        let (Self::BadRequest(failure) | Self::Other(failure)) = self;
        failure
    }
}

#[cfg(test)]
#[path = "webhook_test.rs"]
mod tests;
