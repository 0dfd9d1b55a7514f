//! Formats errors for the terminal.

/// Formats an error with its causes, skipping a cause that the preceding message already quotes.
pub fn format_error_chain(error: &anyhow::Error) -> String {
    let quotes = |message: &str, cause: &str| message.ends_with(cause) || message.contains(&format!(": {cause};"));
    error
        .chain()
        .map(ToString::to_string)
        .reduce(|message, cause| if quotes(&message, &cause) { message } else { format!("{message}: {cause}") })
        .unwrap_or_default()
}
