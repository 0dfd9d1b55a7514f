//! Limits the warnings that any client can cause.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cairn_gateway_core::rates::{RateLimitKey, RequestRateLimiter};

static WARNING_RATES: LazyLock<RequestRateLimiter> =
    LazyLock::new(|| RequestRateLimiter::with_interval(Duration::from_secs(600), 1));

/// Returns whether a warning of this kind may be logged now.
pub(crate) fn try_admit_warning(kind: &'static str) -> bool {
    WARNING_RATES.try_admit(Instant::now(), || RateLimitKey::Key(kind.to_owned())).is_ok()
}
