//! Limits the warnings that any client can cause.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cairn_gateway_core::rates::{Holder, Rates};

static WARNINGS: LazyLock<Rates> = LazyLock::new(|| Rates::every(Duration::from_secs(600), 1));

/// Returns whether a warning of this kind may be logged now.
pub(crate) fn may_warn(kind: &'static str) -> bool {
    WARNINGS.take(Instant::now(), || Holder::Key(kind.to_owned())).is_ok()
}
