//! Formats log events and passes them to [`log_output`].

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;

use crate::log_output;

/// Installs the process's subscriber.
///
/// It handles every request's span, so its generic code must be compiled here: the binary's crate is not optimized.
#[inline(never)]
pub fn install(filter: EnvFilter, is_json: bool) {
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogWriter);
    match is_json {
        false => log.with_ansi(io::stderr().is_terminal()).init(),
        true => log.json().flatten_event(true).init(),
    }
}

/// Takes each formatted event in one write. It reports no errors, because the subscriber would pass them to
/// `eprintln!`, which panics.
struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        log_output::queue_for_stderr(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
