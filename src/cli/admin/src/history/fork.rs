//! `cairn fork`: creates, resumes or aborts a fork. The server keeps the position, so every step is the same request.

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::NamedPoint;
use cairn_gateway_admin_types::routes;
use serde_json::json;

use super::api::BucketHistoryClient;
use super::arguments::ForkArgs;
use super::moment::{MomentArgument, ResolvedMoment};
use super::output::HistoryOutput;
use super::target::ForkSourceArgument;

pub async fn run(ForkArgs { source, name, abort, endpoint }: ForkArgs) -> Result<()> {
    match name {
        Some(name) if abort => abort_fork(&endpoint, &name).await,
        Some(name) => create_fork(&endpoint, &source, &name).await,
        None => {
            ensure!(source.at == MomentArgument::Now, "name the unfinished fork, as in `cairn fork --abort NEW`");
            abort_fork(&endpoint, &source.bucket).await
        }
    }
}

async fn create_fork(endpoint: &AdminEndpoint, source: &ForkSourceArgument, name: &str) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: &source.bucket };
    let at = bucket.resolve_moment(&source.at).await?;
    let origin = if at == ResolvedMoment::Now { source.bucket.clone() } else { format!("{}@{at}", source.bucket) };
    let flags = endpoint.flags_for_suggested_command();
    let resume_advice = format!(
        "the fork {name} is unfinished; resume it with `cairn fork {origin} {name}{flags}`, or delete it with \
         `cairn fork --abort {name}{flags}`"
    );
    let request = NamedPoint { name: name.to_owned(), at: Some(at.to_api_string()) };
    let mut output = HistoryOutput::new(endpoint);
    let mut copied = 0_u64;
    let mut bytes = 0_u64;
    let mut has_begun = false;
    loop {
        let step = match bucket.call_with_retries(routes::fork(bucket.name, &request)).await {
            Err(error) if has_begun => return Err(error.context(resume_advice)),
            step => step?,
        };
        has_begun = true;
        (copied, bytes) = (copied.saturating_add(step.copied), bytes.saturating_add(step.bytes));
        output.print_failures(&step.failures)?;
        if !step.failures.is_empty() {
            bail!("{} could not be copied, so {resume_advice}", format_count(step.failures.len() as u64, "key"));
        }
        if step.done {
            break;
        }
        output.set_progress(format!("Forking: {}, {}", format_count(copied, "object"), ByteSize(bytes)));
    }
    output.end_progress();
    let line = format!("Forked {origin} to {name}: {}, {}.", format_count(copied, "object"), ByteSize(bytes));
    let summary =
        json!({ "bucket": name, "source": source.bucket, "at": at.to_string(), "copied": copied, "bytes": bytes });
    output.print_text_or_json(&[line], &summary)
}

async fn abort_fork(endpoint: &AdminEndpoint, name: &str) -> Result<()> {
    let mut output = HistoryOutput::new(endpoint);
    while !(BucketHistoryClient { endpoint, name }.call_with_retries(routes::abort_fork(name)).await?).done {
        output.set_progress(format!("Deleting the objects of {name}"));
    }
    output.end_progress();
    output.print_text_or_json(
        &[format!("Deleted the unfinished fork {name}.")],
        &json!({ "bucket": name, "aborted": true }),
    )
}
