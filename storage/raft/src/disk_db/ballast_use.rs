//! Lets deletes request a part of an exhausted disk's ballast, which `group::space` releases.

use std::sync::atomic::{AtomicBool, Ordering};

/// The use of an exhausted disk's ballast for deletes.
#[derive(Default)]
pub(crate) struct BallastDemand {
    /// Whether a delete was rejected since the last measurement.
    pub(crate) is_requested: AtomicBool,
    /// Whether the rest of the ballast would end the exhaustion.
    pub(crate) is_enough: AtomicBool,
}

impl BallastDemand {
    /// Requests space for a delete, and returns whether it is expected to come.
    pub(crate) fn request_space(&self) -> bool {
        self.is_requested.store(true, Ordering::Relaxed);
        self.is_enough.load(Ordering::Relaxed)
    }
}
