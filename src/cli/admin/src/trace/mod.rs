//! `cairn trace`: prints a gateway's requests as they end.

mod text;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_cli_common::errln;
use cairn_cli_common::place::parse_bucket_name;
use cairn_cli_common::terminal::{escape_for_terminal, print_or_exit};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::trace::TraceLine;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::future::BoxFuture;
use http::StatusCode;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A gateway sends at least an empty line every two seconds, unless it is waiting for the cluster.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The lines that may wait for standard output. A gateway closes a connection that is not read, so more are left out.
const OUTPUT_QUEUE_LEN: usize = 8_192;
const MAX_LINE_LEN: usize = 1 << 20;

const SELECTION_HEADING: &str = "Requests to show";

#[derive(Debug, Args)]
pub struct TraceArgs {
    /// Only requests that were refused or did not complete.
    #[arg(long, help_heading = SELECTION_HEADING)]
    errors: bool,

    /// Only requests that took at least this long, such as 500ms.
    #[arg(long, value_name = "TIME", help_heading = SELECTION_HEADING)]
    min_duration: Option<humantime::Duration>,

    /// Only requests to this bucket.
    #[arg(long, value_name = "NAME", value_parser = parse_bucket_name, help_heading = SELECTION_HEADING)]
    bucket: Option<String>,

    /// Only requests of this user or access key. A request with a wrong signature has no user.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = SELECTION_HEADING)]
    user: Option<String>,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

/// Runs `cairn trace` until it is interrupted.
///
/// # Errors
/// The caller may not trace, or the gateway ends the trace or stops responding.
#[inline(never)]
pub fn run(command: TraceArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let (lines, mut queue) = mpsc::channel::<String>(OUTPUT_QUEUE_LEN);
        let printer = tokio::task::spawn_blocking(move || {
            while let Some(line) = queue.blocking_recv() {
                print_or_exit(&line);
            }
        });
        let mut output = TraceOutput { lines, is_json: command.endpoint.json, lost: 0 };
        let result = follow_trace(&command, &mut output).await;
        output.flush_lost_notice().await;
        printer.await?;
        result
    })
}

async fn follow_trace(
    TraceArgs { errors, min_duration, bucket, user, endpoint }: &TraceArgs,
    output: &mut TraceOutput,
) -> Result<()> {
    let call = routes::trace()
        .with_flag("errors", *errors)
        .with_optional_query("bucket", bucket.as_ref())
        .with_optional_query("user", user.as_ref());
    let min_duration_us = min_duration.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    let url = &endpoint.url;
    let mut response = endpoint
        .call_streaming(call.with_optional_query("min-duration-us", min_duration_us))
        .await
        .map_err(|error| match error_status(&error) {
            Some(StatusCode::METHOD_NOT_ALLOWED) => {
                error.context(format!("{url} cannot trace: it needs Cairn 0.4 or later"))
            }
            _ => error,
        })?;
    // This reveals a mistaken unit: 500m is over eight hours.
    let duration_note = min_duration.map(|time| format!(" and take at least {time}")).unwrap_or_default();
    errln!("Tracing the requests that begin on {url} from now on{duration_note}. Press Ctrl-C to stop.");
    let idle_timeout = endpoint.connection.timeout.map_or(IDLE_TIMEOUT, |time| IDLE_TIMEOUT.max(*time));
    let mut received = Vec::new();
    loop {
        let idle_error = |_| anyhow!("{url} has sent nothing for {}", humantime::format_duration(idle_timeout));
        let bytes = timeout(idle_timeout, response.chunk()).await.map_err(idle_error)?.ok().flatten();
        received.extend_from_slice(&bytes.with_context(|| format!("the connection to {url} was lost"))?);
        let complete_len = received.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        for line in String::from_utf8_lossy(&received[..complete_len]).lines() {
            output.queue_line_or_count_lost(line)?;
        }
        received.drain(..complete_len);
        ensure!(received.len() <= MAX_LINE_LEN, "the response is not a trace: is {url} a Cairn gateway?");
    }
}

/// Queues lines for standard output, and counts the requests that are left out there or by the gateway.
struct TraceOutput {
    lines: mpsc::Sender<String>,
    is_json: bool,
    /// The requests whose loss has not been reported yet.
    lost: u64,
}

impl TraceOutput {
    /// Handles one line from the gateway, and fails if it ends the trace.
    fn queue_line_or_count_lost(&mut self, line: &str) -> Result<()> {
        let parsed = (!line.is_empty()).then(|| serde_json::from_str(line)).transpose();
        let text =
            match parsed.context("the response is not a trace: is the endpoint a gateway of a compatible release?")? {
                Some(TraceLine::End { reason }) => bail!("the trace has ended: {}", escape_for_terminal(&reason)),
                Some(TraceLine::Request { request }) => {
                    Some(if self.is_json { escape_for_terminal(line) } else { text::render_request(&request) })
                }
                Some(TraceLine::Lost { count }) => {
                    self.lost = self.lost.saturating_add(count);
                    None
                }
                None => None,
            };
        // Waiting for space in the queue keeps a slow output from filling with notices.
        if self.lost > 0
            && self.lines.capacity() >= OUTPUT_QUEUE_LEN / 2
            && self.lines.try_send(self.lost_notice()).is_ok()
        {
            self.lost = 0;
        }
        if text.is_some_and(|text| self.lost > 0 || self.lines.try_send(text + "\n").is_err()) {
            self.lost = self.lost.saturating_add(1);
        }
        Ok(())
    }

    async fn flush_lost_notice(self) {
        if self.lost > 0 {
            // This fails only if the printer has panicked, which the caller reports.
            let _ = self.lines.send(self.lost_notice()).await;
        }
    }

    fn lost_notice(&self) -> String {
        match self.is_json {
            true => serde_json::to_string(&TraceLine::Lost { count: self.lost }).unwrap_or_default() + "\n",
            false => {
                format!("Requests left out, because this output is read too slowly: {}. Try a filter.\n", self.lost)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_request_is_printed_or_counted_as_lost() {
        let (lines, mut queue) = mpsc::channel(OUTPUT_QUEUE_LEN);
        let mut output = TraceOutput { lines, is_json: true, lost: 0 };
        let request = serde_json::to_string(&TraceLine::Request { request: Box::default() }).unwrap();
        (0..OUTPUT_QUEUE_LEN + 3).for_each(|_| output.queue_line_or_count_lost(&request).unwrap());
        output.queue_line_or_count_lost(r#"{"type":"lost","count":4}"#).unwrap();
        let mut printed = Vec::new();
        assert_eq!(queue.recv_many(&mut printed, 2 * OUTPUT_QUEUE_LEN).await, OUTPUT_QUEUE_LEN);
        output.queue_line_or_count_lost("").unwrap();
        output.queue_line_or_count_lost(&request).unwrap();
        assert_eq!(queue.try_recv().unwrap(), "{\"type\":\"lost\",\"count\":7}\n");
        assert_eq!(queue.try_recv().unwrap(), request + "\n");
        assert!(
            output
                .queue_line_or_count_lost(r#"{"type":"end","reason":"why"}"#)
                .unwrap_err()
                .to_string()
                .ends_with("why")
        );
    }
}
