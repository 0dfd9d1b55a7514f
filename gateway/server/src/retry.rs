//! The headers with which the server and the AWS SDKs coordinate retries.
//!
//! Current SDKs make three attempts. They ignore `Retry-After`, and without `x-amz-retry-after` they give up on a 503
//! after about a tenth of a second. Other clients know only `Retry-After`.

use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

/// Like `Retry-After`, but in milliseconds.
const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("x-amz-retry-after");

/// Numbers the attempts of one request, as in `attempt=2; max=3`.
const SDK_REQUEST: HeaderName = HeaderName::from_static("amz-sdk-request");

/// Returns whether the client declares that it is repeating a request. Any client can claim that.
pub(crate) fn is_retry(request: &HeaderMap) -> bool {
    let fields = request.get(SDK_REQUEST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let attempt = fields.split(';').find_map(|field| field.trim().strip_prefix("attempt="));
    attempt.and_then(|number| number.parse::<u32>().ok()).is_some_and(|number| number > 1)
}

/// States the delay before a retry in both headers, if the response is a 503 or already has `Retry-After`.
pub(crate) fn add_retry_after_if_retryable<B>(response: &mut Response<B>) {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        // Only a rate limit knows when a retry will succeed. Otherwise clients back off from one second.
        response.headers_mut().entry(RETRY_AFTER).or_insert(HeaderValue::from_static("1"));
    }
    let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if let Some(seconds) = seconds {
        response.headers_mut().insert(RETRY_AFTER_MS, seconds.saturating_mul(1000).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attempt_above_one_is_a_retry() {
        let is_retry = |value| is_retry(&HeaderMap::from_iter([(SDK_REQUEST, HeaderValue::from_static(value))]));
        assert!(["attempt=2; max=3", "ttl=20270104T000000Z; attempt=10; max=11"].into_iter().all(is_retry));
        assert!(!["attempt=1; max=3", "max=3", "attempt=-2", "attempt=", ""].into_iter().any(is_retry));
    }

    #[test]
    fn both_headers_state_the_same_delay() {
        let delays = |response: http::response::Builder| {
            let mut response = response.body(()).unwrap();
            add_retry_after_if_retryable(&mut response);
            [RETRY_AFTER, RETRY_AFTER_MS]
                .map(|name| Some(response.headers().get(name)?.to_str().ok()?.parse::<u64>().unwrap()))
        };
        assert_eq!(delays(Response::builder().status(503)), [Some(1), Some(1000)]);
        // IAM reports throttling with status 400.
        assert_eq!(delays(Response::builder().status(400).header(RETRY_AFTER, 3)), [Some(3), Some(3000)]);
        assert_eq!(delays(Response::builder().status(403)), [None, None]);
    }
}
