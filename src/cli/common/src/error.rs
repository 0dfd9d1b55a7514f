//! Formats errors for the terminal.

use cairn_gateway_remote::ErrorResponse;
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::image;

/// Formats an error with its causes, skipping a cause that the preceding message already quotes.
pub fn format_error_chain(error: &anyhow::Error) -> String {
    let already_quotes =
        |message: &str, cause: &str| message.ends_with(cause) || message.contains(&format!(": {cause};"));
    let message = error
        .chain()
        .map(ToString::to_string)
        .reduce(|message, cause| if already_quotes(&message, &cause) { message } else { format!("{message}: {cause}") })
        .unwrap_or_default();
    // Many errors only quote their cause, so the advice follows the text that the reader sees.
    let is_denied = message.contains(&Errno::ACCESS.to_string()) && !error.is::<ErrorResponse>();
    if !(is_denied && image::runs_in_image()) {
        return message;
    }
    let user = geteuid().as_raw();
    let remedy = if message.contains("cannot listen on") {
        "choose a port above 1023".to_owned()
    } else {
        format!("mount a file or directory that this user owns (with Docker, run `chown -R {user}` on the host's copy)")
    };
    format!("{message}; in this container, Cairn runs as user {user}: {remedy}")
}
