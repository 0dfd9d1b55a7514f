//! Output that cannot panic, and escaping of text from a store, such as an object key.

use std::io::{self, ErrorKind, Write};

/// Like `println!`, but see [`print_or_exit`].
#[macro_export]
macro_rules! outln {
    ($($argument:tt)+) => { $crate::terminal::print_or_exit(&(format!($($argument)+) + "\n")) };
}

/// Like `eprintln!`, but ignores a failed write. In a process that logs, the line joins the log's queue.
#[macro_export]
macro_rules! errln {
    ($($argument:tt)+) => { $crate::log_output::queue_for_stderr((format!($($argument)+) + "\n").as_bytes()) };
}

/// Writes to standard output. A failure ends the process, so that a lost secret or a truncated result is not taken for
/// success. If the reader has exited, as `head` does, it ends quietly, with the status that SIGPIPE would give.
pub fn print_or_exit(text: &str) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        if error.kind() == ErrorKind::BrokenPipe {
            crate::shutdown::exit_unflushed(141);
        }
        errln!("cairn: failed to write to standard output: {error}");
        crate::log_output::flush();
        crate::shutdown::exit_unflushed(1);
    }
}

/// Escapes control and bidirectional formatting characters as `\uNNNN`. Escaped JSON keeps its meaning.
pub fn escape_for_terminal(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}
