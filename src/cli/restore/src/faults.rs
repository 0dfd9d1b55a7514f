//! Collects what a restore could not do, so that one error reports all of it.

use anyhow::{Error, Result, bail};
use cairn_cli_backup::repository::Fault;
use cairn_cli_common::errln;
use cairn_cli_common::terminal::printable;

/// The most faults that are listed. All are counted.
const MAX_LISTED: usize = 20;

#[derive(Debug, Default)]
pub struct Faults {
    count: u64,
    listed: Vec<String>,
}

impl Faults {
    pub fn add(&mut self, description: &str) {
        self.count += 1;
        if self.listed.len() < MAX_LISTED {
            self.listed.push(printable(description));
        }
    }

    /// Records `error` if it means that the repository lacks intact data, and returns any other error.
    pub fn add_if_of_repository(&mut self, error: Error) -> Result<()> {
        if !error.is::<Fault>() {
            return Err(error);
        }
        self.add(&format!("{error:#}"));
        Ok(())
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Prints the message of [`Self::ensure_none`] as a warning.
    pub fn warn(&self, what: &str, advice: &str) {
        if let Err(message) = self.ensure_none(what, advice) {
            errln!("warning: {message}");
        }
    }

    /// Fails if there are faults. `what` names them in the plural, and `advice` says what to do next.
    pub fn ensure_none(&self, what: &str, advice: &str) -> Result<()> {
        if self.count == 0 {
            return Ok(());
        }
        let unlisted = self.count - self.listed.len() as u64;
        let more = if unlisted > 0 { format!("\n  and {unlisted} more") } else { String::new() };
        bail!("{what} ({}):\n  {}{more}\n{advice}", self.count, self.listed.join("\n  "))
    }
}
