//! Makes the reads, writes and fsyncs of a mounted volume hang or fail.

use parking_lot::Mutex;

use super::volume::FsError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoOperation {
    Read,
    Write,
    /// The fsync of a file or a directory.
    Fsync,
}

/// An error for future calls of one operation, whichever file they concern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IoFailure {
    pub operation: IoOperation,
    pub error: FsError,
    /// How many calls still succeed before the first one fails.
    pub after_calls: u32,
    /// Whether all later calls fail too.
    pub repeats: bool,
}

/// A call that an [`IoFailure`] has failed.
pub struct FailedCall {
    pub failure: IoFailure,
    pub inode: u64,
}

/// Replies to a call: with the given error, or else by running it.
type Call = Box<dyn FnOnce(Result<(), FsError>) + Send>;

#[derive(Default)]
struct InjectedFaults {
    /// Has one entry for each hang, so that hangs can overlap.
    hanging: Vec<IoOperation>,
    held_calls: Vec<(IoOperation, u64, Call)>,
    failure: Option<IoFailure>,
    failed_calls: Vec<FailedCall>,
}

#[derive(Default)]
pub struct FaultInjector(Mutex<InjectedFaults>);

impl FaultInjector {
    /// Runs, fails or holds a call on `inode`.
    pub fn submit(&self, operation: IoOperation, inode: u64, call: Call) {
        let mut faults = self.0.lock();
        if faults.hanging.contains(&operation) {
            return faults.held_calls.push((operation, inode, call));
        }
        let failure = faults.count_call(operation);
        faults.failed_calls.extend(failure.map(|failure| FailedCall { failure, inode }));
        drop(faults);
        call(failure.map_or(Ok(()), |failure| Err(failure.error)));
    }

    pub fn begin_hang(&self, operation: IoOperation) {
        self.0.lock().hanging.push(operation);
    }

    pub fn end_hang(&self, operation: IoOperation) {
        let mut faults = self.0.lock();
        let index = faults.hanging.iter().position(|hanging| *hanging == operation).expect("the hang has begun");
        faults.hanging.remove(index);
        let held_calls = std::mem::take(&mut faults.held_calls);
        drop(faults);
        for (operation, inode, call) in held_calls {
            self.submit(operation, inode, call);
        }
    }

    pub fn has_held_calls(&self) -> bool {
        !self.0.lock().held_calls.is_empty()
    }

    /// Ends the held calls without running them. A killed process cannot exit before that.
    pub fn interrupt_held_calls(&self) {
        let held_calls = std::mem::take(&mut self.0.lock().held_calls);
        held_calls.into_iter().for_each(|(_, _, call)| call(Err(FsError::Interrupted)));
    }

    pub fn set_failure(&self, failure: Option<IoFailure>) {
        self.0.lock().failure = failure;
    }

    /// Returns the calls that have failed since this was last called.
    pub fn take_failed_calls(&self) -> Vec<FailedCall> {
        std::mem::take(&mut self.0.lock().failed_calls)
    }
}

impl InjectedFaults {
    /// Counts a call, and returns the failure that is due for it.
    fn count_call(&mut self, operation: IoOperation) -> Option<IoFailure> {
        let failure = self.failure.as_mut().filter(|failure| failure.operation == operation)?;
        if failure.after_calls > 0 {
            failure.after_calls -= 1;
            return None;
        }
        if failure.repeats { self.failure } else { self.failure.take() }
    }
}
