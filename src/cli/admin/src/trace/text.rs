//! Renders a traced request as one line of text.

use std::cmp::Reverse;

use cairn_cli_common::terminal::escape_for_terminal;
use cairn_gateway_admin_types::trace::{SlowestDisk, TracedPhases, TracedRequest};

pub(super) fn render_request(request: &TracedRequest) -> String {
    let TracedRequest { time, id, operation, bucket, key, .. } = request;
    let status = request.status.map_or_else(|| "---".to_owned(), |status| status.to_string());
    let path = if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") };
    // Cairn's own APIs have one operation each, so their methods say more.
    let operation = if bucket == "_cairn" { &request.method } else { operation };
    let user = request.user.clone().or_else(|| request.access_key.as_ref().map(|key| format!("key:{key}")));
    let [user, address] = [&user, &request.address].map(|name| quote_if_needed(name.as_deref().unwrap_or("-")));
    let source =
        request.source.as_deref().map(|source| format!(" from {}", quote_if_needed(source))).unwrap_or_default();
    let path = quote_if_needed(&path) + &source;
    let total = format_micros(request.duration_us);
    let mut line =
        format!("{time} {id} {address} {user} {status} {operation} {path} {total} ({})", render_phases(request));
    let mut problem: Vec<&str> = [&request.error, &request.reason].into_iter().flatten().map(String::as_str).collect();
    problem.dedup();
    if !problem.is_empty() {
        line = format!("{line} {}", problem.join(": "));
    }
    escape_for_terminal(&line)
}

/// Lists the phases that took at least a hundredth of the time, the longest first.
fn render_phases(request: &TracedRequest) -> String {
    let TracedPhases { client_us, memory_us, commit_us, lookup_us, chunks_us, other_us } = request.phases;
    let mut phases = [
        ("client", client_us),
        ("memory", memory_us),
        ("commit", commit_us),
        ("lookup", lookup_us),
        ("chunks", chunks_us),
        ("other", other_us),
    ];
    phases.sort_by_key(|(_, time)| Reverse(*time));
    let significant = phases.into_iter().filter(|(_, time)| *time >= request.duration_us / 100 && *time > 0);
    let mut text =
        significant.map(|(name, time)| format!("{name} {}", format_micros(time))).collect::<Vec<_>>().join(", ");
    // Some disk is always the slowest. Naming it when the disks took little time would mislead.
    let is_significant = |slowest: &&SlowestDisk| slowest.duration_us.max(chunks_us) >= request.duration_us / 10;
    if let Some(SlowestDisk { disk, node, duration_us }) = request.slowest_disk.as_ref().filter(is_significant) {
        let node = node.map(|node| format!(" on node {node}")).unwrap_or_default();
        text += &format!("; slowest disk {disk}{node}: {}", format_micros(*duration_us));
    }
    text
}

fn format_micros(microseconds: u64) -> String {
    match microseconds {
        ..1_000 => format!("{microseconds}us"),
        1_000..1_000_000 => format!("{:.1}ms", microseconds as f64 / 1e3),
        _ => format!("{:.2}s", microseconds as f64 / 1e6),
    }
}

/// Quotes a name that could be taken for several fields.
fn quote_if_needed(name: &str) -> String {
    let is_plain =
        |character: char| !character.is_whitespace() && !character.is_control() && !matches!(character, '"' | '\\');
    if name.chars().all(is_plain) { name.to_owned() } else { serde_json::Value::from(name).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_request() -> TracedRequest {
        let [time, id, operation, bucket, key] = ["T", "ID", "PutObject", "b", "k"].map(str::to_owned);
        TracedRequest { time, id, operation, bucket, key, status: Some(200), ..TracedRequest::default() }
    }

    #[test]
    fn the_longest_phase_comes_first_and_negligible_ones_are_left_out() {
        let phases =
            TracedPhases { client_us: 900, commit_us: 30_000, chunks_us: 1_200_000, ..TracedPhases::default() };
        let slowest_disk = Some(SlowestDisk { disk: "D".to_owned(), node: Some(2), duration_us: 999 });
        let line = render_request(&TracedRequest { duration_us: 1_230_900, phases, slowest_disk, ..sample_request() });
        assert_eq!(
            line,
            "T ID - - 200 PutObject /b/k 1.23s (chunks 1.20s, commit 30.0ms; slowest disk D on node 2: 999us)"
        );
    }

    #[test]
    fn a_disk_that_took_little_of_the_time_is_not_named() {
        let phases = TracedPhases { client_us: 990_000, chunks_us: 10_000, ..TracedPhases::default() };
        let slowest_disk = Some(SlowestDisk { disk: "D".to_owned(), node: None, duration_us: 10_000 });
        let line = render_request(&TracedRequest { duration_us: 1_000_000, phases, slowest_disk, ..sample_request() });
        assert!(line.ends_with("1.00s (client 990.0ms, chunks 10.0ms)"), "{line}");
    }

    #[test]
    fn names_and_reasons_stay_text() {
        let [error, reason] = ["NoSuchKey", "no\r\u{1b}[2J"].map(|text| Some(text.to_owned()));
        let line =
            render_request(&TracedRequest { key: "a \"b\"\n\u{202e}".to_owned(), error, reason, ..sample_request() });
        assert!(line.ends_with(r#" "/b/a \"b\"\n\u202e" 0us () NoSuchKey: no\u000d\u001b[2J"#), "{line}");
    }
}
