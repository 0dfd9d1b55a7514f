//! Commands that inspect chunks: `cairn explain`, `cairn fsck` and `cairn scrub`.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{errln, json::show, terminal::print};
use cairn_gateway_admin_types::chunks::{self, Placement};
use cairn_gateway_admin_types::routes;
use clap::Subcommand;
use futures::future::BoxFuture;

pub use crate::fsck::fsck;

#[derive(Debug, Subcommand)]
pub enum Explain {
    /// Show whether a user may perform an action, and which policy statement decides it.
    Access {
        /// User name, or `*` for anonymous requests.
        user: String,
        /// S3 action, as written in a policy.
        #[arg(value_name = "s3:ACTION")]
        action: String,
        /// Bucket or object to check access to.
        #[arg(value_name = "BUCKET[/KEY]")]
        resource: String,
        /// Source IP address of the request.
        #[arg(long, value_name = "IP")]
        from: Option<std::net::IpAddr>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum Scrub {
    /// Start verifying every copy on every disk.
    Start {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Show scrub progress for each disk.
    Status {
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

/// Shows where an object is stored and whether each copy is intact.
///
/// # Errors
/// `object` is not of the form `s3://BUCKET/KEY` or does not exist, or the request fails.
#[inline(never)]
pub fn explain<'a>(object: &'a str, endpoint: &'a Endpoint) -> BoxFuture<'a, Result<()>> {
    Box::pin(explain_unboxed(object, endpoint))
}

async fn explain_unboxed(object: &str, endpoint: &Endpoint) -> Result<()> {
    let mut endpoint = endpoint.clone();
    let (bucket, key) = endpoint.locate_object(object, true)?;
    let endpoint = &endpoint;
    let page =
        |offset| endpoint.call_long(routes::explain().with("bucket", bucket).with("key", key).with("offset", offset));
    let mut whole = page(0).await?;
    while let Some(offset) = whole.next {
        let next = page(offset).await?;
        let same = (&whole.etag, &whole.modified) == (&next.etag, &next.modified);
        ensure!(same, "{object} was overwritten during the check; try again");
        append(&mut whole, next);
    }
    let mut json = serde_json::to_value(&whole)?;
    json.as_object_mut().map(|fields| fields.remove("next"));
    show(endpoint, &json, || print(&render(&whole)));
    Ok(())
}

/// Shows whether a user may perform an action, and why.
///
/// # Errors
/// The user or bucket does not exist, or the request fails.
#[inline(never)]
pub fn explain_access(args: &Explain) -> BoxFuture<'_, Result<()>> {
    Box::pin(explain_access_unboxed(args))
}

async fn explain_access_unboxed(args: &Explain) -> Result<()> {
    let Explain::Access { user, action, resource, from, endpoint } = args;
    let mut endpoint = endpoint.clone();
    let resource = endpoint.locate_path(resource).await?;
    let resource = resource.strip_prefix("s3://").unwrap_or(resource);
    let call = routes::access().with("user", user).with("action", action).with("resource", resource);
    let shown = endpoint.show(call.with_some("from", *from), |decision| {
        let statement = decision.statement.as_ref().map(|statement| format!("{statement}\n")).unwrap_or_default();
        format!("{}: {}\n{statement}", if decision.allowed { "allowed" } else { "denied" }, decision.because)
    });
    shown.await?;
    // Not an error, because a newer server may know more actions.
    if !cairn_gateway_policy::is_s3_action(action) {
        errln!("Warning: {action} is not a known policy action, so no request needs it. Check its name.");
    }
    Ok(())
}

/// Appends the chunks of an `explain` page to `whole`, and adds up the per-node counts of chunks at risk.
fn append(whole: &mut Placement, page: Placement) {
    whole.chunks.extend(page.chunks);
    whole.next = page.next;
    for node in &mut whole.nodes {
        if let Some(more) = page.nodes.iter().find(|other| other.node == node.node) {
            node.lost += more.lost;
            node.last_copy += more.last_copy;
        }
    }
}

fn render(Placement { bucket, key, group, etag, size, modified, inline, chunks, nodes, .. }: &Placement) -> String {
    let mut out = format!(
        "s3://{bucket}/{key}\nETag {etag}, {} ({size} bytes), modified {modified}, in metadata group {group}\n",
        ByteSize(*size)
    );
    if *inline {
        out += "The object's data is stored inline with its metadata.\n";
    }
    for chunk in chunks {
        let coded = chunk.scheme().map(|scheme| format!(", erasure coded {scheme}")).unwrap_or_default();
        let stored = match chunk.stored_length {
            Some(length) if chunk.compressed => format!(", compressed to {length}"),
            Some(length) if length != chunk.length => format!(", {length} encrypted"),
            _ => String::new(),
        };
        out += &format!("\nChunk {} at {}, {} bytes{stored}{coded}\n", chunk.hash, chunk.offset, chunk.length);
        for chunks::Piece { disk, node, home, state, form, shard } in &chunk.copies {
            let elsewhere = match (home, *form == chunk.form) {
                (true, _) => "",
                (false, true) => " (to be moved to its assigned disk)",
                (false, false) => " (another form; being converted)",
            };
            let shard = shard.zip(form.as_ref()).map(|(index, form)| format!("shard {index} of {form} on "));
            let node = node.map_or("?".to_owned(), |node| node.to_string());
            out += &format!("  {state:<12}{}disk {disk} of node {node}{elsewhere}\n", shard.unwrap_or_default());
        }
    }
    out += "\nImpact of losing each node:\n";
    let is_coded = chunks.iter().flat_map(|chunk| &chunk.copies).any(|piece| piece.shard.is_some());
    let at_risk = if is_coded { "left without redundancy" } else { "down to one copy" };
    for chunks::NodeLoss { node, lost, last_copy, groups } in nodes {
        let mut effects = Vec::new();
        effects.extend((*lost > 0).then(|| format!("{lost} chunks LOST")));
        effects.extend((*last_copy > 0).then(|| format!("{last_copy} chunks {at_risk}")));
        effects.extend(groups.iter().map(|group| format!("metadata group {group} stops")));
        let effects = if effects.is_empty() { "no impact".to_owned() } else { effects.join(", ") };
        out += &format!("  {node:<20}{effects}\n");
    }
    out
}

/// Runs `cairn scrub ...`.
///
/// # Errors
/// The admin API request fails, or a disk does not confirm the start.
#[inline(never)]
pub fn scrub(command: Scrub) -> BoxFuture<'static, Result<()>> {
    Box::pin(scrub_unboxed(command))
}

async fn scrub_unboxed(command: Scrub) -> Result<()> {
    let (call, endpoint) = match &command {
        Scrub::Start { endpoint } => (routes::start_scrub(), endpoint),
        Scrub::Status { endpoint } => (routes::scrub(), endpoint),
    };
    let row = |disk: &chunks::Scrub| {
        let state = disk.running.map_or("UNREACHABLE", |is_running| if is_running { "running" } else { "idle" });
        let [checked, chunks, corrupt] = [disk.checked, disk.chunks, disk.corrupt]
            .map(|count| count.map_or("?".to_owned(), |count| count.to_string()));
        let (read, ended) = (format!("{checked} of {chunks}"), disk.finished.as_deref().unwrap_or("-"));
        format!("{:<34}{state:<12}{read:<24}{corrupt:<10}{ended}\n", disk.disk)
    };
    let heading = format!("{:<34}{:<12}{:<24}{:<10}LAST FINISHED\n", "DISK", "STATE", "READ", "CORRUPT");
    let disks = endpoint.show(call, |scrubs| heading + &scrubs.disks.iter().map(row).collect::<String>()).await?.disks;
    let missed = disks.iter().filter(|disk| !disk.reached).count();
    ensure!(
        missed == 0 || matches!(command, Scrub::Status { .. }),
        "{missed} of {} disks did not confirm the start of the scrub; see `cairn status`, and start it again",
        disks.len()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn parsed<T: DeserializeOwned>(json: Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn pages_of_an_explanation_add_up() {
        let page = |offset: u64| {
            json!({
                "bucket": "b", "key": "k", "etag": "e", "size": 20, "modified": "m", "group": 1, "inline": false,
                "chunks": [{"offset": offset, "length": 10, "hash": "aa",
                            "copies": [{"disk": "d", "node": 7, "home": true, "state": "whole"}]}],
                "nodes": [{"node": 7, "lost": 1, "last_copy": 0, "groups": [1]}, {"node": 8, "lost": 0, "last_copy": 0, "groups": []}],
            })
        };
        let mut whole = parsed(page(0));
        append(&mut whole, parsed(page(10)));
        let shown = render(&whole);
        for part in [
            "s3://b/k",
            "aa at 10",
            "whole       disk d of node 7",
            "2 chunks LOST, metadata group 1 stops",
            "8                   no impact",
        ] {
            assert!(shown.contains(part), "{part} is not in\n{shown}");
        }
    }

    #[test]
    fn an_explanation_shows_the_form_and_the_disk_of_each_shard() {
        let shown = render(&parsed(json!({
            "bucket": "b", "key": "k", "etag": "e", "size": 20, "modified": "m", "group": 1, "inline": false,
            "chunks": [{"offset": 0, "length": 20, "hash": "aa", "form": "4+2", "copies": [
                {"disk": "d", "node": 7, "home": true, "state": "whole", "form": "4+2", "shard": 5},
                {"disk": "e", "node": 7, "home": false, "state": "whole", "form": "copies", "shard": null},
            ]}],
            "nodes": [{"node": 7, "lost": 0, "last_copy": 1, "groups": []}],
        })));
        for part in ["coded 4+2", "shard 5 of 4+2 on disk d", "disk e of node 7 (another form", "without redundancy"] {
            assert!(shown.contains(part), "{part} is not in\n{shown}");
        }
    }
}
