//! The failure of a call to another service, classified by what the caller must do about it.

use std::error::Error;
use std::io;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode, header};
use tokio_rustls::rustls;

/// Whether and when to repeat a failed request. Only `Refused` allows the caller to give up on its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFailureKind {
    /// The service is down, slow or unreachable. The request may have taken effect, and may succeed in a moment.
    Temporary,
    /// The service limits the request rate, so all requests should pause.
    Throttled,
    /// The request fails until an operator corrects an address, a certificate, a permission or a lack of space.
    Misconfigured,
    /// The service has rejected this request's content, and would do so again.
    Refused,
}

impl CallFailureKind {
    /// Classifies an HTTP status that is not a success. Source: RFC 9110, section 15; RFC 6585.
    pub fn from_status(status: StatusCode) -> Self {
        match status {
            StatusCode::TOO_MANY_REQUESTS => Self::Throttled,
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => Self::Refused,
            StatusCode::NOT_IMPLEMENTED | StatusCode::INSUFFICIENT_STORAGE => Self::Misconfigured,
            StatusCode::REQUEST_TIMEOUT => Self::Temporary,
            _ if status.is_server_error() => Self::Temporary,
            _ => Self::Misconfigured,
        }
    }

    /// Classifies an error that left a request without a response.
    pub fn from_transport_error(error: &(dyn Error + 'static)) -> Self {
        let mut chain = std::iter::successors(Some(error), |&error| error.source());
        if chain.any(is_untrusted_certificate) { Self::Misconfigured } else { Self::Temporary }
    }

    /// Returns whether the same request may succeed without anyone's intervention.
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::Temporary | Self::Throttled)
    }
}

/// A failed call. The message contains no URL, because a URL may hold a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallFailure {
    pub kind: CallFailureKind,
    /// How long the service wants its clients to wait, if it has said so.
    pub retry_after: Option<Duration>,
    pub message: String,
}

impl CallFailure {
    pub fn new(kind: CallFailureKind, message: impl Into<String>) -> Self {
        Self { kind, retry_after: None, message: message.into() }
    }

    /// Describes an HTTP response that is not a success.
    pub fn from_response(status: StatusCode, headers: &HeaderMap) -> Self {
        let message = format!("the server responded with {status}");
        Self { kind: CallFailureKind::from_status(status), retry_after: parse_retry_after(headers), message }
    }
}

impl From<reqwest::Error> for CallFailure {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        Self::new(CallFailureKind::from_transport_error(&error), format_with_causes(&error))
    }
}

/// Returns the delay in a `Retry-After` header, which holds seconds or a date. The caller must bound it.
pub fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    match value.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(SystemTime::now()).ok(),
    }
}

/// Formats an error followed by its causes, which client libraries often omit from the error's own message.
pub fn format_with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

fn is_untrusted_certificate(error: &(dyn Error + 'static)) -> bool {
    // `io::Error::source` skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => is_untrusted_certificate(wrapped),
        None => matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statuses_about_the_content_are_refusals() {
        let statuses_of = |kind| -> Vec<u16> {
            (300..600)
                .filter(|code| CallFailureKind::from_status(StatusCode::from_u16(*code).unwrap()) == kind)
                .collect()
        };
        assert_eq!(statuses_of(CallFailureKind::Refused), [400, 413, 422]);
        assert_eq!(statuses_of(CallFailureKind::Throttled), [429]);
        assert_eq!(statuses_of(CallFailureKind::Temporary)[..5], [408, 500, 502, 503, 504]);
    }

    #[test]
    fn an_untrusted_certificate_is_recognized_by_its_type() {
        let untrusted = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        assert_eq!(
            CallFailureKind::from_transport_error(&io::Error::other(untrusted.to_string())),
            CallFailureKind::Temporary
        );
        let wrapped = io::Error::other(io::Error::other(untrusted));
        assert_eq!(CallFailureKind::from_transport_error(&wrapped), CallFailureKind::Misconfigured);
    }

    #[test]
    fn retry_after_holds_seconds_or_a_date() {
        let parse =
            |value: &str| parse_retry_after(&HeaderMap::from_iter([(header::RETRY_AFTER, value.parse().unwrap())]));
        assert_eq!(parse("3"), Some(Duration::from_secs(3)));
        let in_an_hour = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(3_600));
        assert!((3_000..=3_600).contains(&parse(&in_an_hour).unwrap().as_secs()));
        for value in ["", "-1", "soon", "Sun, 06 Nov 1994 08:49:37 GMT"] {
            assert_eq!(parse(value), None, "{value}");
        }
    }
}
