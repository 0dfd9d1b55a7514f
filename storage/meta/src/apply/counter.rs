//! Arithmetic on stored counters. It saturates, because a wrong statistic must never fail an apply.

use std::panic::Location;

use parking_lot::Mutex;

/// The places in the source whose underflow has been logged.
static LOGGED_UNDERFLOWS: Mutex<Vec<&Location<'static>>> = Mutex::new(Vec::new());

/// Returns `count - amount`, or zero. An underflow proves that the counter was wrong, so it is reported.
#[track_caller]
pub(super) fn subtract_or_report_underflow<T: Copy + Ord + std::ops::Sub<Output = T>>(count: T, amount: T) -> T {
    if amount > count {
        report_underflow(Location::caller());
    }
    count - amount.min(count)
}

#[track_caller]
pub(super) fn subtract_saturating(count: &mut u64, amount: u64) {
    *count = subtract_or_report_underflow(*count, amount);
}

pub(super) fn add_saturating(count: &mut u64, amount: u64) {
    *count = count.saturating_add(amount);
}

#[cold]
fn report_underflow(location: &'static Location<'static>) {
    metrics::counter!("cairn_meta_counter_underflows_total").increment(1);
    let mut reported = LOGGED_UNDERFLOWS.lock();
    if !reported.contains(&location) {
        reported.push(location);
        tracing::error!(at = %location, "a metadata counter fell below zero, so usage figures may be wrong; report this as a bug");
    }
    // The models must never cause one.
    #[cfg(test)]
    assert_eq!(location.file(), file!(), "a counter underflowed at {location}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_underflow_saturates_and_is_logged_once() {
        let mut count = 5;
        for (amount, left, reports) in [(5, 0, 0), (1, 0, 1), (1, 0, 1)] {
            subtract_saturating(&mut count, amount);
            assert_eq!((count, LOGGED_UNDERFLOWS.lock().len()), (left, reports));
        }
    }
}
