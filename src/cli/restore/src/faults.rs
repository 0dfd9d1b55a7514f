//! Collects what a restore could not do, so that one error reports all of it.

use anyhow::{Error, Result, bail};
use cairn_cli_backup::repository::RepositoryFault;
use cairn_cli_common::errln;
use cairn_cli_common::terminal::escape_for_terminal;

/// The most faults that are listed. All are counted.
const MAX_LISTED_PROBLEMS: usize = 20;

#[derive(Debug, Default)]
pub struct RestoreProblemList {
    count: u64,
    listed: Vec<String>,
}

impl RestoreProblemList {
    pub fn add(&mut self, description: &str) {
        self.count += 1;
        if self.listed.len() < MAX_LISTED_PROBLEMS {
            self.listed.push(escape_for_terminal(description));
        }
    }

    /// Records `error` if it means that the repository lacks intact data, and returns any other error.
    pub fn add_repository_fault_or_propagate(&mut self, error: Error) -> Result<()> {
        if !error.is::<RepositoryFault>() {
            return Err(error);
        }
        self.add(&format!("{error:#}"));
        Ok(())
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Prints the message of [`Self::fail_if_any`] as a warning.
    pub fn warn_if_any(&self, heading: &str, advice: &str) {
        if let Err(message) = self.fail_if_any(heading, advice) {
            errln!("warning: {message}");
        }
    }

    /// Fails if there are faults. `heading` names them in the plural, and `advice` says what to do next.
    pub fn fail_if_any(&self, heading: &str, advice: &str) -> Result<()> {
        if self.count == 0 {
            return Ok(());
        }
        let unlisted = self.count - self.listed.len() as u64;
        let more = if unlisted > 0 { format!("\n  and {unlisted} more") } else { String::new() };
        bail!("{heading} ({}):\n  {}{more}\n{advice}", self.count, self.listed.join("\n  "))
    }
}
