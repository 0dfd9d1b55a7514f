//! Arithmetic on stored counters. It saturates, because a wrong statistic must never fail an apply.

use std::panic::Location;

use parking_lot::Mutex;

/// The places in the source whose underflow has been logged.
static REPORTED: Mutex<Vec<&Location<'static>>> = Mutex::new(Vec::new());

/// Returns `count - by`, or zero. An underflow proves that the counter was wrong, so it is reported.
#[track_caller]
pub(super) fn less<T: Copy + Ord + std::ops::Sub<Output = T>>(count: T, by: T) -> T {
    if by > count {
        report_underflow(Location::caller());
    }
    count - by.min(count)
}

#[track_caller]
pub(super) fn decrease(count: &mut u64, by: u64) {
    *count = less(*count, by);
}

pub(super) fn increase(count: &mut u64, by: u64) {
    *count = count.saturating_add(by);
}

#[cold]
fn report_underflow(at: &'static Location<'static>) {
    metrics::counter!("cairn_meta_counter_underflows_total").increment(1);
    let mut reported = REPORTED.lock();
    if !reported.contains(&at) {
        reported.push(at);
        tracing::error!(%at, "a metadata counter fell below zero, so usage figures may be wrong; report this as a bug");
    }
    // The models must never cause one.
    #[cfg(test)]
    assert_eq!(at.file(), file!(), "a counter underflowed at {at}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_underflow_saturates_and_is_logged_once() {
        let mut count = 5;
        for (by, left, reports) in [(5, 0, 0), (1, 0, 1), (1, 0, 1)] {
            decrease(&mut count, by);
            assert_eq!((count, REPORTED.lock().len()), (left, reports));
        }
    }
}
