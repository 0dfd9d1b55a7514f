//! The period whose changes `cairn undo` reverses.

use std::time::SystemTime;

use anyhow::{Result, ensure};
use cairn_cli_client_arguments::Undo;

use crate::s3::Object;

/// The start of the period, or `None` for all time.
#[derive(Clone, Copy)]
pub struct Period(Option<SystemTime>);

impl Period {
    pub const ALL: Self = Self(None);

    pub fn of(args: &Undo) -> Self {
        let recent = args.newer_than.and_then(|age| SystemTime::now().checked_sub(*age));
        Self(args.since.as_deref().copied().or(recent))
    }

    pub fn is_bounded(self) -> bool {
        self.0.is_some()
    }

    /// A change at an unknown time is in no bounded period.
    pub fn contains(self, changed: Option<SystemTime>) -> bool {
        changed >= self.0
    }

    pub fn check(self, object: &Object, changed: Option<SystemTime>) -> Result<()> {
        let verb = if changed.is_some() { "was not changed" } else { "is not known to have changed" };
        ensure!(self.contains(changed), "{object} {verb} within that time (--newer-than, --since); nothing to undo");
        Ok(())
    }
}
