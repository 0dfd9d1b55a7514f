//! Adapts mimalloc to the memory budget.
#![expect(unsafe_code, reason = "the mimalloc crate does not expose the allocator's options")]

use std::ffi::{c_int, c_long};

/// `mi_option_purge_delay`: for how many milliseconds freed memory stays resident, ready for reuse.
const PURGE_DELAY_OPTION: c_int = 15;
/// Busy transfers leave about 40 MiB of freed memory resident, for which a smaller budget has no room.
const MIN_BUDGET_FOR_DELAYED_PURGE: usize = 384 << 20;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Under a small budget, returns freed memory to the system at once, at the cost of more page faults.
/// `MIMALLOC_PURGE_DELAY` overrides this.
pub(super) fn adapt_to_budget(total_bytes: usize) {
    if total_bytes < MIN_BUDGET_FOR_DELAYED_PURGE {
        // SAFETY: The call stores one aligned word, and the allocator works with either value at any time.
        unsafe { mi_option_set_default(PURGE_DELAY_OPTION, 0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    /// The default delay also shows that this version of mimalloc gives the option the expected number.
    #[test]
    fn only_a_small_budget_removes_the_purge_delay() {
        adapt_to_budget(MIN_BUDGET_FOR_DELAYED_PURGE);
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 10);
        adapt_to_budget(MIN_BUDGET_FOR_DELAYED_PURGE - 1);
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 0);
    }
}
