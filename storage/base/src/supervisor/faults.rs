//! Makes supervised tasks panic or stall, for tests.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::registry;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskFault {
    Panic,
    /// The task never runs again.
    Stall,
}

static IS_IN_USE: AtomicBool = AtomicBool::new(false);
static PENDING_FAULTS: Mutex<Vec<(String, TaskFault)>> = Mutex::new(Vec::new());

/// Applies `fault` to one task of this name: at once, at the next step of a thread, or when such a task starts.
pub fn inject_fault(task: &str, fault: TaskFault) {
    PENDING_FAULTS.lock().push((task.to_owned(), fault));
    IS_IN_USE.store(true, Ordering::Release);
    registry::wake_tasks_named(task);
}

/// Takes the next fault for `task`, and panics if that is the fault.
pub(super) fn take_injected_fault_or_panic(task: &str) -> Option<TaskFault> {
    if !IS_IN_USE.load(Ordering::Acquire) {
        return None;
    }
    let (_, fault) = PENDING_FAULTS.lock().extract_if(.., |(name, _)| name == task).next()?;
    assert!(fault != TaskFault::Panic, "injected fault");
    Some(fault)
}
