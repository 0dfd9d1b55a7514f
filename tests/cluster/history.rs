//! A timestamped history of client operations and their outcomes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// An operation on a key. Values are unique within a history; 0 means that the key is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeyAction {
    Read,
    Write(u64),
    /// Writes only if the key is absent.
    Create(u64),
    /// Writes the second value only if the key holds the first.
    Replace(u64, u64),
    Delete,
}

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeyActionOutcome {
    /// A read returned this value.
    Observed(u64),
    /// A listing contained the key.
    Listed,
    Succeeded,
    /// The condition did not hold.
    ConditionFailed,
    /// The operation may take effect at any time after its call, or never.
    Unknown,
}

/// One request. Times are relative to the start of the history.
#[derive(Debug, Clone, Copy)]
pub struct KeyEvent {
    pub action: KeyAction,
    pub outcome: KeyActionOutcome,
    pub called_at: Duration,
    pub returned_at: Duration,
}

/// The events of each key; cheap to clone.
#[derive(Clone)]
pub struct OperationHistory {
    started: Instant,
    keys: Arc<Vec<Mutex<Vec<KeyEvent>>>>,
}

impl OperationHistory {
    pub fn new(keys: usize) -> Self {
        Self { started: Instant::now(), keys: Arc::new((0..keys).map(|_| Mutex::default()).collect()) }
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn record(&self, key: usize, event: KeyEvent) {
        self.keys[key].lock().push(event);
    }

    /// The events of each key so far.
    pub fn events_by_key(&self) -> Vec<Vec<KeyEvent>> {
        self.keys.iter().map(|events| events.lock().clone()).collect()
    }
}
