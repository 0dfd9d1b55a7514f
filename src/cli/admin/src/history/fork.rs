//! `cairn fork`: creates, resumes or aborts a fork. The server keeps the position, so every step is the same request.

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::count;
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::NamedPoint;
use cairn_gateway_admin_types::routes;
use serde_json::json;

use super::api::Bucket;
use super::arguments::Fork;
use super::moment::{Moment, Point};
use super::output::Output;
use super::target::Source;

pub async fn run(Fork { source, name, abort, endpoint }: Fork) -> Result<()> {
    match name {
        Some(name) if abort => delete(&endpoint, &name).await,
        Some(name) => create(&endpoint, &source, &name).await,
        None => {
            ensure!(source.at == Moment::Now, "name the unfinished fork, as in `cairn fork --abort NEW`");
            delete(&endpoint, &source.bucket).await
        }
    }
}

async fn create(endpoint: &Endpoint, source: &Source, name: &str) -> Result<()> {
    let bucket = Bucket { endpoint, name: &source.bucket };
    let at = bucket.resolve(&source.at).await?;
    let origin = if at == Point::Now { source.bucket.clone() } else { format!("{}@{at}", source.bucket) };
    let flags = endpoint.flags();
    let unfinished = format!(
        "the fork {name} is unfinished; resume it with `cairn fork {origin} {name}{flags}`, or delete it with \
         `cairn fork --abort {name}{flags}`"
    );
    let request = NamedPoint { name: name.to_owned(), at: Some(at.encoded()) };
    let (mut output, mut copied, mut bytes, mut has_begun) = (Output::new(endpoint), 0_u64, 0_u64, false);
    loop {
        let step = match bucket.step(routes::fork(bucket.name, &request)).await {
            Err(error) if has_begun => return Err(error.context(unfinished)),
            step => step?,
        };
        has_begun = true;
        (copied, bytes) = (copied.saturating_add(step.copied), bytes.saturating_add(step.bytes));
        output.failures(&step.failures)?;
        if !step.failures.is_empty() {
            bail!("{} could not be copied, so {unfinished}", count(step.failures.len() as u64, "key"));
        }
        if step.done {
            break;
        }
        output.progress(format!("Forking: {}, {}", count(copied, "object"), ByteSize(bytes)));
    }
    output.end_progress();
    let line = format!("Forked {origin} to {name}: {}, {}.", count(copied, "object"), ByteSize(bytes));
    let summary =
        json!({ "bucket": name, "source": source.bucket, "at": at.to_string(), "copied": copied, "bytes": bytes });
    output.result(&[line], &summary)
}

async fn delete(endpoint: &Endpoint, name: &str) -> Result<()> {
    let mut output = Output::new(endpoint);
    while !(Bucket { endpoint, name }.step(routes::abort_fork(name)).await?).done {
        output.progress(format!("Deleting the objects of {name}"));
    }
    output.end_progress();
    output.result(&[format!("Deleted the unfinished fork {name}.")], &json!({ "bucket": name, "aborted": true }))
}
