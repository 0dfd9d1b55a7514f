//! Client output: results on standard output, errors and progress on standard error, and the exit status.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashSet;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::{Error, Result};
use bytesize::ByteSize;
use cairn_cli_common::error::format_error_chain;
use cairn_cli_common::shutdown::{self, ShutdownSignal};
pub use cairn_cli_common::terminal::escape_for_terminal;
use cairn_storage_base::runtime;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::error::{NotFoundError, StoreErrorResponse};

/// How long to wait for a blocked write to standard output after a signal.
const STDOUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of errors and warnings that are remembered, so that the next pass does not repeat them.
const MAX_REMEMBERED_MESSAGES: usize = 10_000;

/// Exit statuses. clap uses 2 for an invalid command line.
pub mod status {
    pub const FAILED: u8 = 1;
    pub const NOT_FOUND: u8 = 3;
    pub const DENIED: u8 = 4;
    /// `diff` found differences. Never the process's exit status, because `diff` maps it to 1.
    pub const DIFFERENT: u8 = 5;
    pub const INTERRUPTED: u8 = 130;
    pub const BROKEN_PIPE: u8 = 141;
}

#[derive(Default)]
pub struct ClientOutput {
    json: bool,
    quiet: bool,
    dry_run: bool,
    progress_bar: OnceCell<ProgressBar>,
    status: Cell<u8>,
    has_results: Cell<bool>,
    notes: RefCell<Vec<String>>,
    stdout_closed: CancellationToken,
    is_writing: Arc<AtomicBool>,
    /// The errors and warnings of the previous pass and of this one; `None` unless the command repeats its work.
    reported_messages: RefCell<Option<ReportedMessages>>,
}

/// The flags that change what a command prints.
#[derive(Clone, Copy, Default)]
pub struct OutputMode {
    pub json: bool,
    pub quiet: bool,
    pub dry_run: bool,
}

/// The messages reported in the previous round and in the current one.
#[derive(Default)]
struct ReportedMessages {
    previous: HashSet<String>,
    current: HashSet<String>,
}

impl ClientOutput {
    pub fn new(mode: OutputMode) -> Self {
        let OutputMode { json, quiet, dry_run } = mode;
        Self { json, quiet, dry_run, ..Self::default() }
    }

    /// Writes raw bytes to standard output. If that fails, [`Self::wait_until_stdout_closed`] resolves.
    pub fn write_to_stdout(&self, bytes: &[u8]) {
        if self.stdout_closed.is_cancelled() {
            return;
        }
        let mut out = io::stdout();
        self.is_writing.store(true, Ordering::Relaxed);
        let write_result = out.write_all(bytes).and_then(|()| out.flush());
        self.is_writing.store(false, Ordering::Relaxed);
        if let Err(error) = write_result {
            self.stdout_closed.cancel();
            match error.kind() {
                ErrorKind::BrokenPipe => self.set_exit_status(status::BROKEN_PIPE),
                _ => self
                    .set_exit_status(self.print_error_and_map_to_status(&Error::new(error).context("standard output"))),
            }
        }
    }

    /// Spawns a task that exits the process after a signal if the command's thread is blocked on standard output.
    pub fn spawn_blocked_stdout_watchdog(&self, shutdown: ShutdownSignal) {
        let is_writing = self.is_writing.clone();
        runtime::spawn(async move {
            shutdown.wait_until_requested().await;
            loop {
                tokio::time::sleep(STDOUT_TIMEOUT).await;
                if is_writing.load(Ordering::Relaxed) {
                    shutdown::exit_unflushed(status::INTERRUPTED);
                }
            }
        });
    }

    pub async fn wait_until_stdout_closed(&self) {
        self.stdout_closed.cancelled().await;
    }

    /// Prints one result, as a line of text or JSON.
    pub fn print_result(&self, text: &str, json: &Value) {
        self.has_results.set(true);
        let line = self.render(text, json);
        match self.progress_bar.get() {
            Some(bar) if io::stdout().is_terminal() => bar.suspend(|| self.write_to_stdout(line.as_bytes())),
            _ => self.write_to_stdout(line.as_bytes()),
        }
    }

    /// Prints a change that was made, or that a dry run would make. `json` must be an object.
    pub fn print_change_unless_quiet(&self, action: &str, text: &str, mut json: Value) {
        if !self.quiet {
            json["action"] = action.into();
            json["dry_run"] = self.dry_run.into();
            self.print_result(&format!("{}{action}: {text}", if self.dry_run { "(dry run) " } else { "" }), &json);
        }
    }

    pub fn shows_notes(&self) -> bool {
        !(self.json || self.quiet || self.dry_run)
    }

    /// Adds a line of advice, which is printed on standard error when the command ends, even if it is interrupted.
    pub fn add_exit_note(&self, text: &str) {
        if self.shows_notes() {
            self.notes.borrow_mut().push(escape_for_terminal(text));
        }
    }

    /// Withdraws the notes that were added so far.
    pub fn clear_notes(&self) {
        self.notes.borrow_mut().clear();
    }

    pub fn warn(&self, text: &str) {
        self.with_progress_suspended(|| self.print_error_unless_repeated(text, &json!({ "warning": text })));
    }

    /// Warns that an argument selected nothing, unless `--quiet` is given. This is not a failure, because a script may
    /// repeat a command whose work is done.
    pub fn report_no_match(&self, text: &str) {
        if !self.quiet {
            self.warn(text);
        }
    }

    /// Calls [`Self::report_no_match`] if the command has printed neither a result nor an error.
    pub fn report_if_no_results(&self, text: &str) {
        if !self.has_results.get() && !self.has_failed() {
            self.report_no_match(text);
        }
    }

    /// Reports a non-fatal error. The command may continue, but will not exit with 0.
    pub fn print_error_and_set_status(&self, error: &Error) {
        let error_status = self.with_progress_suspended(|| self.print_error_and_map_to_status(error));
        self.set_exit_status(if [0, error_status].contains(&self.status.get()) {
            error_status
        } else {
            status::FAILED
        });
    }

    pub fn has_failed(&self) -> bool {
        self.status.get() != 0
    }

    pub fn set_exit_status(&self, status: u8) {
        self.status.set(status);
    }

    /// Returns the progress bar of all transfers, in bytes. The first call shows it, if standard error is a terminal.
    pub fn get_or_show_progress_bar(&self) -> &ProgressBar {
        self.progress_bar.get_or_init(|| {
            if self.json || self.quiet || self.dry_run || !io::stderr().is_terminal() {
                return ProgressBar::hidden();
            }
            let style =
                ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left");
            let bar = ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar.enable_steady_tick(Duration::from_millis(200));
            bar
        })
    }

    /// Removes the progress bar, or keeps it from appearing.
    pub fn hide_progress(&self) {
        self.progress_bar.get_or_init(ProgressBar::hidden).finish_and_clear();
    }

    /// Starts a pass of a command that repeats its work. Resets the exit status, and suppresses the errors and warnings
    /// that the previous pass has reported.
    pub fn reset_for_next_pass(&self) {
        self.set_exit_status(0);
        let previous = self.reported_messages.take().unwrap_or_default().current;
        self.reported_messages.replace(Some(ReportedMessages { previous, current: HashSet::new() }));
    }

    /// Reports the command's result and returns the exit status.
    pub fn report_and_get_exit_status(&self, result: Result<()>) -> u8 {
        if let Some(bar) = self.progress_bar.get() {
            bar.finish_and_clear();
        }
        if let Err(error) = result {
            self.print_error_and_set_status(&error);
        }
        for note in self.notes.take() {
            cairn_cli_common::errln!("{note}");
        }
        self.status.get()
    }

    fn print_error_and_map_to_status(&self, error: &Error) -> u8 {
        let text = format_error_chain(error);
        let response = error.downcast_ref::<StoreErrorResponse>();
        self.print_error_unless_repeated(
            &text,
            &json!({ "error": text, "code": response.map(|response| &response.code) }),
        );
        match response.map(|response| response.status) {
            Some(401 | 403) => status::DENIED,
            Some(404) => status::NOT_FOUND,
            _ if error.is::<NotFoundError>() => status::NOT_FOUND,
            _ => status::FAILED,
        }
    }

    fn print_error_unless_repeated(&self, text: &str, json: &Value) {
        if let Some(ReportedMessages { previous, current }) = &mut *self.reported_messages.borrow_mut() {
            let is_repeated = previous.contains(text) || current.contains(text);
            if current.len() < MAX_REMEMBERED_MESSAGES {
                current.insert(text.to_owned());
            }
            if is_repeated {
                return;
            }
        }
        // There is nowhere left to report a failure of this write.
        let _ = io::stderr().write_all(self.render(&format!("cairn: {text}"), json).as_bytes());
    }

    fn with_progress_suspended<T>(&self, print: impl FnOnce() -> T) -> T {
        match self.progress_bar.get() {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    fn render(&self, text: &str, json: &Value) -> String {
        (if self.json { escape_for_terminal(&json.to_string()) } else { escape_for_terminal(text) }) + "\n"
    }
}

pub fn format_size(bytes: u64) -> String {
    ByteSize(bytes).to_string()
}

/// Converts a time to whole seconds since 1970, or 0 if it is earlier.
pub fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since_epoch| since_epoch.as_secs())
}

/// Formats a time as RFC 3339 in UTC, clamped to the years 1970 to 9999.
pub fn format_time(time: SystemTime) -> String {
    let since_epoch = Duration::from_secs(unix_seconds(time).min(253_402_300_799));
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + since_epoch).to_string()
}
