//! The period whose changes `cairn undo` reverses.

use std::time::SystemTime;

use anyhow::{Result, ensure};

use crate::arguments::UndoArgs;
use crate::s3::RemoteObject;

/// The start of the period, or `None` for all time.
#[derive(Clone, Copy)]
pub struct UndoPeriod(Option<SystemTime>);

impl UndoPeriod {
    pub const ALL: Self = Self(None);

    pub fn from_args(args: &UndoArgs) -> Self {
        let relative_start = args.newer_than.and_then(|age| SystemTime::now().checked_sub(*age));
        Self(args.since.as_deref().copied().or(relative_start))
    }

    pub fn is_bounded(self) -> bool {
        self.0.is_some()
    }

    /// A change at an unknown time is in no bounded period.
    pub fn contains(self, changed_at: Option<SystemTime>) -> bool {
        changed_at >= self.0
    }

    pub fn ensure_contains(self, object: &RemoteObject, changed_at: Option<SystemTime>) -> Result<()> {
        let verb = if changed_at.is_some() { "was not changed" } else { "is not known to have changed" };
        ensure!(self.contains(changed_at), "{object} {verb} within that time (--newer-than, --since); nothing to undo");
        Ok(())
    }
}
