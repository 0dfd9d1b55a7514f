//! Commands that inspect chunks: `cairn explain`, `cairn fsck` and `cairn scrub`.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{errln, json::print_json_or_text, terminal::print_or_exit};
use cairn_gateway_admin_types::chunks::{self, ObjectPlacement};
use cairn_gateway_admin_types::routes;
use clap::Subcommand;
use futures::future::BoxFuture;

pub use crate::fsck::run_fsck;

#[derive(Debug, Subcommand)]
pub enum ExplainCommand {
    /// Show whether a user or an access key may perform an action, and which policy statement decides it.
    Access {
        /// User name, access key, or `*` for anonymous requests. Only an access key is checked against its own policy.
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
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum ScrubCommand {
    /// Start verifying every copy on every disk.
    Start {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show scrub progress for each disk.
    Status {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

/// Shows where an object is stored and whether each copy is intact.
///
/// # Errors
/// `object` is not of the form `s3://BUCKET/KEY` or does not exist, or the request fails.
#[inline(never)]
pub fn explain_object<'a>(object: &'a str, endpoint: &'a AdminEndpoint) -> BoxFuture<'a, Result<()>> {
    Box::pin(explain_object_unboxed(object, endpoint))
}

async fn explain_object_unboxed(object: &str, endpoint: &AdminEndpoint) -> Result<()> {
    let mut endpoint = endpoint.clone();
    let (bucket, key) = endpoint.select_alias_and_split_object_path(object, true)?;
    let endpoint = &endpoint;
    let fetch_page = |offset| {
        endpoint.call_with_long_timeout(
            routes::explain().with_query("bucket", bucket).with_query("key", key).with_query("offset", offset),
        )
    };
    let mut placement = fetch_page(0).await?;
    while let Some(offset) = placement.next {
        let next = fetch_page(offset).await?;
        let is_unchanged = (&placement.etag, &placement.modified) == (&next.etag, &next.modified);
        ensure!(is_unchanged, "{object} was overwritten during the check; try again");
        append_placement_page(&mut placement, next);
    }
    let mut json = serde_json::to_value(&placement)?;
    json.as_object_mut().map(|fields| fields.remove("next"));
    print_json_or_text(endpoint, &json, || print_or_exit(&render_placement(&placement)));
    Ok(())
}

/// Shows whether a user may perform an action, and why.
///
/// # Errors
/// The user or bucket does not exist, or the request fails.
#[inline(never)]
pub fn explain_access(args: &ExplainCommand) -> BoxFuture<'_, Result<()>> {
    Box::pin(explain_access_unboxed(args))
}

async fn explain_access_unboxed(args: &ExplainCommand) -> Result<()> {
    let ExplainCommand::Access { user, action, resource, from, endpoint } = args;
    let mut endpoint = endpoint.clone();
    let resource = endpoint.select_alias_unless_bucket_exists(resource).await?;
    let resource = resource.strip_prefix("s3://").unwrap_or(resource);
    let call = routes::access().with_query("user", user).with_query("action", action).with_query("resource", resource);
    let response = endpoint.call_and_print(call.with_optional_query("from", *from), |decision| {
        let statement = decision.statement.as_ref().map(|statement| format!("{statement}\n")).unwrap_or_default();
        format!("{}: {}\n{statement}", if decision.allowed { "allowed" } else { "denied" }, decision.because)
    });
    // This fails for an access key, and for a caller who may not see the user.
    if response.await?.allowed
        && let Ok(details) = endpoint.call(routes::user(user)).await
    {
        for key in details.keys.iter().filter(|key| key.policy.is_some()) {
            errln!("Note: the key {} has its own policy. To check it, pass it in place of the user.", key.access_key);
        }
    }
    // Not an error, because a newer server may know more actions.
    if !cairn_gateway_policy::is_s3_action(action) {
        errln!("Warning: {action} is not a known policy action, so no request needs it. Check its name.");
    }
    Ok(())
}

/// Appends the chunks of an `explain` page to `placement`, and adds up the per-node counts of chunks at risk.
fn append_placement_page(placement: &mut ObjectPlacement, page: ObjectPlacement) {
    placement.chunks.extend(page.chunks);
    placement.next = page.next;
    for node in &mut placement.nodes {
        if let Some(page_node) = page.nodes.iter().find(|other| other.node == node.node) {
            node.lost += page_node.lost;
            node.last_copy += page_node.last_copy;
        }
    }
}

fn render_placement(
    ObjectPlacement { bucket, key, group, etag, size, modified, inline, chunks, nodes, .. }: &ObjectPlacement,
) -> String {
    let mut out = format!(
        "s3://{bucket}/{key}\nETag {etag}, {} ({size} bytes), modified {modified}, in metadata group {group}\n",
        ByteSize(*size)
    );
    if *inline {
        out += "The object's data is stored inline with its metadata.\n";
    }
    for chunk in chunks {
        let scheme_note = chunk.scheme().map(|scheme| format!(", erasure coded {scheme}")).unwrap_or_default();
        let length_note = match chunk.stored_length {
            Some(length) if chunk.compressed => format!(", compressed to {length}"),
            Some(length) if length != chunk.length => format!(", {length} encrypted"),
            _ => String::new(),
        };
        out +=
            &format!("\nChunk {} at {}, {} bytes{length_note}{scheme_note}\n", chunk.hash, chunk.offset, chunk.length);
        for chunks::PiecePlacement { disk, node, home, state, form, shard } in &chunk.copies {
            let placement_note = match (home, *form == chunk.form) {
                (true, _) => "",
                (false, true) => " (to be moved to its assigned disk)",
                (false, false) => " (being converted to the current redundancy scheme)",
            };
            let shard = shard.zip(form.as_ref()).map(|(index, form)| format!("shard {index} of {form} on "));
            let node = node.map_or("?".to_owned(), |node| node.to_string());
            out += &format!("  {state:<12}{}disk {disk} of node {node}{placement_note}\n", shard.unwrap_or_default());
        }
    }
    out += "\nImpact of losing each node:\n";
    let is_coded = chunks.iter().flat_map(|chunk| &chunk.copies).any(|piece| piece.shard.is_some());
    let at_risk = if is_coded { "left without redundancy" } else { "down to one copy" };
    for chunks::NodeLoss { node, lost, last_copy, groups } in nodes {
        let mut effects = Vec::new();
        effects.extend((*lost > 0).then(|| format!("{} LOST", format_count(*lost, "chunk"))));
        effects.extend((*last_copy > 0).then(|| format!("{} {at_risk}", format_count(*last_copy, "chunk"))));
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
pub fn run_scrub(command: ScrubCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_scrub_unboxed(command))
}

async fn run_scrub_unboxed(command: ScrubCommand) -> Result<()> {
    let (call, endpoint) = match &command {
        ScrubCommand::Start { endpoint } => (routes::start_scrub(), endpoint),
        ScrubCommand::Status { endpoint } => (routes::scrub(), endpoint),
    };
    let row = |disk: &chunks::DiskScrubReport| {
        let state = disk.running.map_or("UNREACHABLE", |is_running| if is_running { "running" } else { "idle" });
        let [checked, chunks, corrupt] = [disk.checked, disk.chunks, disk.corrupt]
            .map(|count| count.map_or("?".to_owned(), |count| count.to_string()));
        let read = format!("{checked} of {chunks}");
        let ended = disk.finished.as_deref().unwrap_or("-");
        format!("{:<34}{state:<12}{read:<24}{corrupt:<10}{ended}\n", disk.disk)
    };
    let heading = format!("{:<34}{:<12}{:<24}{:<10}LAST FINISHED\n", "DISK", "STATE", "READ", "CORRUPT");
    let disks = endpoint
        .call_and_print(call, |scrubs| heading + &scrubs.disks.iter().map(row).collect::<String>())
        .await?
        .disks;
    let unconfirmed = disks.iter().filter(|disk| !disk.reached).count();
    ensure!(
        unconfirmed == 0 || matches!(command, ScrubCommand::Status { .. }),
        "{unconfirmed} of {} disks did not confirm the start of the scrub; see `cairn status`, and start it again",
        disks.len()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn from_json<T: DeserializeOwned>(json: Value) -> T {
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
        let mut placement = from_json(page(0));
        append_placement_page(&mut placement, from_json(page(10)));
        let text = render_placement(&placement);
        for part in [
            "s3://b/k",
            "aa at 10",
            "whole       disk d of node 7",
            "2 chunks LOST, metadata group 1 stops",
            "8                   no impact",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }

    #[test]
    fn an_explanation_shows_the_form_and_the_disk_of_each_shard() {
        let text = render_placement(&from_json(json!({
            "bucket": "b", "key": "k", "etag": "e", "size": 20, "modified": "m", "group": 1, "inline": false,
            "chunks": [{"offset": 0, "length": 20, "hash": "aa", "form": "4+2", "copies": [
                {"disk": "d", "node": 7, "home": true, "state": "whole", "form": "4+2", "shard": 5},
                {"disk": "e", "node": 7, "home": false, "state": "whole", "form": "copies", "shard": null},
            ]}],
            "nodes": [{"node": 7, "lost": 0, "last_copy": 1, "groups": []}],
        })));
        for part in ["coded 4+2", "shard 5 of 4+2 on disk d", "disk e of node 7 (being converted", "without redundancy"]
        {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }
}
