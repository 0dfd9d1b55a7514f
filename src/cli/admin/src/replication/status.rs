//! Renders the state of a replicated bucket. Scripts wait for the words "up to date", so no other state contains them.

use std::time::{Duration, UNIX_EPOCH};

use bytesize::ByteSize;
use cairn_cli_common::outln;
use cairn_cli_common::terminal::{escape_for_terminal, print_or_exit};
use cairn_gateway_admin_types::status::ReplicationQueue;

/// The last second of the year 9999, beyond which a time cannot be formatted.
const MAX_UNIX_SECONDS: u64 = 253_402_300_799;

pub(super) fn print_all(queues: &[ReplicationQueue]) {
    if queues.is_empty() {
        outln!("No bucket is replicated.");
    }
    queues.iter().for_each(|queue| print_or_exit(&render_queue(queue)));
}

pub(crate) fn render_queue(queue: &ReplicationQueue) -> String {
    let ReplicationQueue { entries, skipped, failed, .. } = queue;
    let mut facts = Vec::new();
    if *entries > 0 {
        let lag = humantime::format_duration(Duration::from_secs(queue.lag_ms / 1000));
        facts.push(format!("{entries} queued ({}), {failed} failed, {lag} behind", ByteSize(queue.bytes)));
    }
    facts.extend(queue.scanning.then(|| "scanning".to_owned()));
    facts.extend(queue.reasons.iter().map(|reason| escape_for_terminal(reason)));
    let state = if queue.is_up_to_date() { "up to date".to_owned() } else { facts.join(", ") };
    let verified = queue.verified_ms.map_or("never verified".to_owned(), |at_ms| {
        let at = UNIX_EPOCH + Duration::from_secs(MAX_UNIX_SECONDS.min(at_ms / 1000));
        format!("last verified {}", humantime::format_rfc3339_seconds(at))
    });
    let skipped = skipped.map_or("?".to_owned(), |skipped| skipped.to_string());
    let mut text = format!("Replication of {}: {state}\n", queue_label(queue));
    text += &format!("  {entries} queued, {skipped} skipped, {failed} failed; {verified}\n");
    text.extend(queue.last_error.iter().map(|error| format!("  Last error: {}\n", escape_for_terminal(error))));
    text.extend(queue.action.iter().map(|action| format!("  {}\n", escape_for_terminal(action))));
    text
}

pub(super) fn queue_label(queue: &ReplicationQueue) -> String {
    format!("{} to {}/{}", queue.bucket, queue.target, queue.destination)
}

/// Returns a number with a noun in the singular or the plural.
pub(super) fn count_with_noun(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
