//! Confirmation of destructive commands. `docs/reference/destructive-actions.md` states the rule.
//!
//! A command checks its preconditions, counts what it would destroy if [`needs_confirmation`] is true, calls [`require_typed_yes`] with
//! the totals, and only then makes its first change.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use anyhow::{Context, Result, ensure};
pub use cairn_gateway_admin_types::client_settings::shell_quote;

use crate::terminal::escape_for_terminal;

/// Maximum length of a reply, in bytes.
const MAX_REPLY_LEN: u64 = 256;

/// Returns whether a destructive command must ask first. `yes` is its `--yes` flag.
///
/// Scripts without a terminal are not asked.
pub fn needs_confirmation(yes: bool) -> bool {
    !yes && io::stdin().is_terminal()
}

/// Prints `warning`, unless it is empty, and a prompt on standard error. Blocks until the user replies.
///
/// # Errors
/// The reply is not `yes`, or cannot be read.
pub fn require_typed_yes(warning: &str) -> Result<()> {
    let warning = if warning.is_empty() { String::new() } else { escape_for_terminal(warning) + "\n" };
    let reply = prompt_line(&format!("{warning}Continue? Type yes: "))
        .context("failed to read the reply; nothing was changed")?;
    ensure!(reply.trim() == "yes", "canceled; nothing was changed");
    Ok(())
}

/// Like [`require_typed_yes`], but waits on another thread, so that the caller still handles signals and renews its leases.
///
/// # Errors
/// See [`require_typed_yes`].
pub async fn require_typed_yes_async(warning: String) -> Result<()> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Not `spawn_blocking`: after a signal, the runtime's shutdown would wait for the reply.
    std::thread::Builder::new().spawn(move || drop(sender.send(require_typed_yes(&warning))))?;
    receiver.await?
}

/// Lists the `destructive` ones among `total` changes of settings, and asks if there are any.
///
/// # Errors
/// See [`require_typed_yes`].
pub async fn confirm_destructive_changes(destructive: Vec<String>, total: usize) -> Result<()> {
    if destructive.is_empty() {
        return Ok(());
    }
    for change in &destructive {
        writeln!(io::stderr(), "  {}", escape_for_terminal(change))?;
    }
    let total = format_count(total as u64, "change");
    let listed = destructive.len();
    require_typed_yes_async(format!(
        "This makes {total}, of which the {listed} above will replace or remove something."
    ))
    .await
}

/// Prints `prompt` unescaped on standard error, and reads a line. The result is empty at the end of the input.
///
/// # Errors
/// Standard error or standard input fails.
pub fn prompt_line(prompt: &str) -> io::Result<String> {
    io::stderr().write_all(prompt.as_bytes())?;
    let mut reply = String::new();
    io::stdin().lock().take(MAX_REPLY_LEN).read_line(&mut reply)?;
    Ok(reply)
}

/// Formats a number with thousands separators, and a noun that has a regular plural.
pub fn format_count(number: u64, noun: &str) -> String {
    format_count_as(number, noun, &format!("{noun}s"))
}

/// Formats a number with thousands separators, and the words that agree with it: `1 copy is`, `2 copies are`.
pub fn format_count_as(number: u64, singular: &str, plural: &str) -> String {
    let mut digits = number.to_string();
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    format!("{digits} {}", if number == 1 { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_has_separators_and_a_plural() {
        let counts = [0, 1, 999, 1_000, 123_456, 1_234_567].map(|number| format_count(number, "key"));
        assert_eq!(counts, ["0 keys", "1 key", "999 keys", "1,000 keys", "123,456 keys", "1,234,567 keys"]);
        let copies = [1, 1_000].map(|number| format_count_as(number, "copy is", "copies are"));
        assert_eq!(copies, ["1 copy is", "1,000 copies are"]);
    }

    #[test]
    fn a_suggested_argument_survives_the_shell() {
        assert_eq!(shell_quote("s3://b/a-1.txt"), "s3://b/a-1.txt");
        assert_eq!(shell_quote("s3://b/it's $HOME"), r"'s3://b/it'\''s $HOME'");
        assert_eq!(shell_quote(""), "''");
    }
}
