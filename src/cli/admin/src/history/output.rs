//! Output of the history commands: results on standard output; notes and progress on standard error.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_gateway_admin_types::history::KeyFailure;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::{Value, json};

pub struct HistoryOutput {
    json: bool,
    /// Drawn only if standard error is a terminal.
    progress: ProgressBar,
    is_closed: bool,
}

impl HistoryOutput {
    pub fn new(endpoint: &AdminEndpoint) -> Self {
        Self { json: endpoint.json, progress: ProgressBar::hidden(), is_closed: false }
    }

    /// Shows or updates the progress line.
    pub fn set_progress(&mut self, message: String) {
        if self.progress.is_hidden() && !self.json {
            self.progress = ProgressBar::new_spinner();
        }
        self.progress.set_message(message);
    }

    pub fn end_progress(&mut self) {
        std::mem::replace(&mut self.progress, ProgressBar::hidden()).finish_and_clear();
    }

    /// Prints a result as lines of text, or as one line of JSON.
    pub fn print_text_or_json(&mut self, lines: &[String], json: &impl Serialize) -> Result<()> {
        if self.json { self.print([serde_json::to_string(json)?]) } else { self.print(lines.iter().cloned()) }
    }

    /// Prints one line of text or JSON for each item.
    pub fn print_each<T>(
        &mut self,
        items: &[T],
        text: impl Fn(&T) -> String,
        json: impl Fn(&T) -> Value,
    ) -> Result<()> {
        let as_json = self.json;
        self.print(items.iter().map(|item| if as_json { json(item).to_string() } else { text(item) }))
    }

    /// Reports keys that could not be copied: as JSON on standard output, or as text on standard error.
    pub fn print_failures(&mut self, failures: &[KeyFailure]) -> Result<()> {
        for KeyFailure { key, code, message } in failures {
            if self.json {
                self.print([json!({ "action": "failed", "key": key, "code": code, "message": message }).to_string()])?;
            } else {
                self.print_to_stderr(&format!("failed: {key}: {message} ({code})"));
            }
        }
        Ok(())
    }

    pub fn print_to_stderr(&self, text: &str) {
        // There is nowhere to report a failure of standard error.
        drop(self.progress.suspend(|| writeln!(io::stderr(), "{}", escape_for_terminal(text))));
    }

    /// Whether the reader of standard output has exited, as `head` does.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// A closed pipe is not an error, so that it never leaves a restore half done.
    fn print(&mut self, lines: impl IntoIterator<Item = String>) -> Result<()> {
        let text: String = lines.into_iter().map(|line| escape_for_terminal(&line) + "\n").collect();
        match self.progress.suspend(|| io::stdout().write_all(text.as_bytes())) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.is_closed = true,
            written => written.context("failed to write to standard output")?,
        }
        Ok(())
    }
}

impl Drop for HistoryOutput {
    fn drop(&mut self) {
        self.end_progress();
    }
}

/// Formats a duration, with `min` for minutes because `m` can be read as months.
pub fn format_duration_ms(milliseconds: u64) -> String {
    let text = humantime::format_duration(Duration::from_millis(milliseconds));
    format!("{text} ").replace("m ", "min ").trim_end().to_owned()
}

/// Drops the fraction of a second from an RFC 3339 time in UTC.
pub fn truncate_to_seconds(time: &str) -> String {
    time.split_once('.').map_or_else(|| time.to_owned(), |(seconds, _)| format!("{seconds}Z"))
}
