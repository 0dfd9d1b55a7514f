//! Timer coalescing: periodic tasks wake at common instants, because waking a thread costs more than most of the tasks
//! do.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The instant from which all periods are counted. Taken from the real clock, because a test's clock may be paused and
/// hours ahead.
static ORIGIN: LazyLock<Instant> = LazyLock::new(|| std::time::Instant::now().into());

/// The time until the next multiple of `period`, counted from one instant for the whole process. At most `period`, and
/// possibly almost zero, so do not use it for a backoff or for any wait that needs a minimum.
pub fn until_next_tick(period: Duration) -> Duration {
    remaining_in_period(period, ORIGIN.elapsed())
}

fn remaining_in_period(period: Duration, elapsed: Duration) -> Duration {
    let passed = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    period.saturating_sub(Duration::from_nanos(passed as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_at_the_next_multiple_of_its_period() {
        let ms = Duration::from_millis;
        for (period, elapsed, expected) in [(200, 0, 200), (200, 400, 200), (200, 930, 70), (500, 930, 70), (0, 5, 0)] {
            assert_eq!(remaining_in_period(ms(period), ms(elapsed)), ms(expected));
        }
    }
}
