//! Commands that inspect chunks: `cairn explain`, `cairn fsck` and `cairn scrub`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::{Endpoint, is_response_timeout};
use cairn_cli_common::{errln, json::show, terminal::print};
use cairn_gateway_admin_types::call::Call;
use cairn_gateway_admin_types::chunks::{self, Check, Finding, FindingKind, Placement};
use cairn_gateway_admin_types::routes;
use clap::Subcommand;
use futures::future::BoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Number of progress bar steps that the check of one metadata group or one disk takes up.
const STEPS: u64 = 1000;
/// Maximum number of findings to print. All findings are counted.
const SHOWN: usize = 100;
/// Number of lost chunks whose objects are looked up in one batch. Each batch scans all objects.
const CHUNKS_PER_BATCH: usize = 10_000;
/// Total retries per run, one second apart, for disks that the gateway cannot reach. A gateway that has just started
/// does not know yet which disks are up.
const UNREACHABLE_RETRIES: u32 = 3;
/// Maximum attempts to fetch a page of `fsck` results. Failures are retried because a leader election may cause them.
const ATTEMPTS: usize = 5;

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

/// Accumulated results of an `fsck` run.
#[derive(Default, Serialize)]
struct FsckResults {
    chunks: u64,
    copies: u64,
    unreachable_copies: u64,
    garbage_chunks: u64,
    garbage_bytes: u64,
    misplaced: u64,
    findings: Vec<Finding>,
    /// Objects found so far that reference a lost chunk.
    damaged: Vec<String>,
    /// Whether more objects may be damaged than `damaged` lists, because a metadata group reached its limit of objects
    /// reported for one chunk.
    #[serde(rename = "damaged_unnamed")]
    unnamed: bool,
}

impl FsckResults {
    fn add(&mut self, page: Check, is_group: bool) {
        *if is_group { &mut self.chunks } else { &mut self.copies } += page.checked.unwrap_or(0);
        self.unreachable_copies += page.unreachable_copies.unwrap_or(0);
        self.garbage_chunks += page.garbage_chunks.unwrap_or(0);
        self.garbage_bytes += page.garbage_bytes.unwrap_or(0);
        self.misplaced += page.misplaced.unwrap_or(0);
        self.findings.extend(page.findings);
        self.damaged.extend(page.damaged.into_iter().flatten());
    }

    fn count(&self, kinds: &[FindingKind]) -> usize {
        self.findings.iter().filter(|finding| kinds.contains(&finding.problem)).count()
    }

    fn is_clean(&self) -> bool {
        self.findings.is_empty() && self.unreachable_copies == 0
    }

    fn json(&self) -> Value {
        let mut report = json!(self);
        report["clean"] = self.is_clean().into();
        report
    }

    fn render(&self, repair: bool) -> String {
        let mut out = String::new();
        for finding in self.findings.iter().take(SHOWN) {
            out += &format!("{}: {} ({})\n", finding.problem, finding.chunk, finding.disks.join(", "));
        }
        if self.findings.len() > SHOWN {
            out += &format!("and {} more\n", self.findings.len() - SHOWN);
        }
        for object in self.damaged.iter().take(SHOWN) {
            out += &format!("damaged: {object}\n");
        }
        if self.damaged.len() > SHOWN {
            out += &format!("and {} more objects; use `--json` to list all\n", self.damaged.len() - SHOWN);
        }
        if self.unnamed {
            out += "More objects may be damaged than could be listed.\n";
        }
        let mut problems: BTreeMap<&str, u64> = BTreeMap::new();
        for finding in &self.findings {
            *problems.entry(finding.problem.name()).or_default() += 1;
        }
        out += &format!("{} chunks are referenced, {} chunk copies are on the disks.\n", self.chunks, self.copies);
        let garbage = ByteSize(self.garbage_bytes);
        out += &format!("{} chunk copies ({garbage} in total) await garbage collection, ", self.garbage_chunks);
        out += &format!("{} are moving to other disks.\n", self.misplaced);
        if self.unreachable_copies > 0 {
            out += &format!("{} copies could not be checked: their disks are down.\n", self.unreachable_copies);
        }
        for (problem, count) in problems {
            out += &format!("{count} {problem}\n");
        }
        let lost = self.count(&[FindingKind::Lost]);
        if lost > 0 {
            out += "Lost chunks cannot be repaired: restore the damaged objects from a backup, or delete them.\n";
        }
        let of_metadata = self.count(&[FindingKind::DamagedMetadata, FindingKind::UncheckedMetadata]);
        if self.count(&[FindingKind::DamagedMetadata]) > 0 {
            out += "Damaged metadata is repaired from other disks automatically; `cairn status` shows what prevents that.\n";
        }
        let of_absent_disks = self.count(&[FindingKind::Unreachable, FindingKind::DiskDown]);
        if of_absent_disks > 0 {
            out += "Bring back the disks that are down; `cairn status` names them.\n";
        }
        match (self.findings.len() == lost + of_metadata + of_absent_disks, repair) {
            (true, _) if self.is_clean() => out += "Clean.\n",
            (true, _) => {}
            (false, true) => {
                out += "Repairable chunks are queued for repair; `cairn status` shows how many are left.\n"
            }
            (false, false) => {
                out += "Run `cairn fsck --repair` to rebuild missing and corrupt chunk copies from intact ones.\n"
            }
        }
        out
    }
}

/// Checks metadata and chunks against each other. Returns the exit status: 0 if the cluster is clean, 1 if problems
/// were found, and 2 if the check could not run.
#[inline(never)]
pub fn fsck(verify: bool, repair: bool, endpoint: &Endpoint) -> BoxFuture<'_, u8> {
    Box::pin(fsck_unboxed(verify, repair, endpoint))
}

async fn fsck_unboxed(verify: bool, repair: bool, endpoint: &Endpoint) -> u8 {
    match check_all(verify, repair, endpoint).await {
        Ok(found) => {
            show(endpoint, &found.json(), || endpoint.print_report(&found.render(repair)));
            u8::from(!found.is_clean())
        }
        Err(error) => {
            errln!("cairn: {error:#}");
            2
        }
    }
}

async fn check_all(verify: bool, repair: bool, endpoint: &Endpoint) -> Result<FsckResults> {
    let mut retries_left = UNREACHABLE_RETRIES;
    let mut status = endpoint.call(routes::status()).await?;
    while status.disks.iter().any(|disk| !disk.up) && wait(&mut retries_left).await {
        status = endpoint.call(routes::status()).await?;
    }
    let groups = status.groups.iter().filter(|group| group.group > 0);
    let mut parts: Vec<(&str, String)> = groups.map(|group| ("groups", group.group.to_string())).collect();
    ensure!(!parts.is_empty(), "the cluster reports no metadata groups; see `cairn status`");
    let mut found = FsckResults::default();
    for disk in status.disks {
        if disk.up {
            // Check metadata first, because the other checks read it. A gateway that reports no cluster level is too
            // old to have this check.
            if status.level > 0 {
                parts.insert(0, ("metadata", disk.id.clone()));
            }
            parts.push(("disks", disk.id));
        } else {
            found.findings.push(Finding::on_disk(FindingKind::DiskDown, "all", disk.id));
        }
    }

    let bar = ProgressBar::new(parts.len() as u64 * STEPS);
    if let Ok(style) = ProgressStyle::with_template("{msg:<40} [{bar:30}] {percent:>3}%  {eta} left") {
        bar.set_style(style.progress_chars("#>."));
    }
    for (number, (kind, id)) in parts.iter().enumerate() {
        let (part, mut after) = (format!("{kind}/{id}"), None::<String>);
        bar.set_message(part.clone());
        loop {
            let call = || {
                let call = match *kind {
                    "groups" => routes::fsck_group(id).flag("verify", verify).flag("repair", repair),
                    "metadata" => routes::fsck_metadata(id).flag("verify", verify),
                    _ => routes::fsck_disk(id),
                };
                call.with_some("after", after.as_ref())
            };
            let mut response = match page(endpoint, call()).await {
                // The metadata damage may have caused this error, and must still be reported.
                Err(error) if found.count(&[FindingKind::DamagedMetadata]) > 0 => {
                    Check { findings: vec![Finding::on_disk(FindingKind::Unchecked, &part, error)], ..Check::default() }
                }
                response => response?,
            };
            while response.unreachable_copies > Some(0) && wait(&mut retries_left).await {
                response = page(endpoint, call()).await?;
            }
            bar.set_position(number as u64 * STEPS + (response.position.unwrap_or(1.0) * STEPS as f64) as u64);
            after = response.next.take();
            found.add(response, *kind == "groups");
            if after.is_none() {
                break;
            }
        }
    }
    let lost = found.findings.iter().filter(|finding| finding.problem == FindingKind::Lost);
    let lost: Vec<String> = lost.map(|finding| finding.chunk.clone()).collect();
    let mut batches: Vec<&[String]> = lost.chunks(CHUNKS_PER_BATCH).collect();
    while let Some(batch) = batches.pop() {
        bar.set_message("finding damaged objects");
        let first = || routes::fsck_objects(&batch.to_vec());
        let mut call = first();
        loop {
            let page = page(endpoint, call).await?;
            found.damaged.extend(page.objects);
            if page.more && batch.len() > 1 {
                let (left, right) = batch.split_at(batch.len() / 2);
                batches.extend([left, right]);
                break;
            }
            found.unnamed |= page.more;
            let Some(next) = page.next else { break };
            call =
                first().with("bucket", next.bucket).with_some("after", next.after).with_some("version", next.version);
        }
    }
    found.damaged.sort();
    found.damaged.dedup();
    bar.finish_and_clear();
    Ok(found)
}

/// Uses up one retry: waits one second and returns true. Returns false at once if no retry is left.
async fn wait(retries_left: &mut u32) -> bool {
    let may_retry = *retries_left > 0;
    if may_retry {
        *retries_left -= 1;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    may_retry
}

async fn page<R: DeserializeOwned>(endpoint: &Endpoint, call: Call<R>) -> Result<R> {
    let mut attempt = 1;
    loop {
        match endpoint.call_long(call.request.clone().into()).await {
            Err(error) if attempt < ATTEMPTS && !is_response_timeout(&error) => {
                tokio::time::sleep(Duration::from_secs(1)).await
            }
            response => return response,
        }
        attempt += 1;
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn fsck_is_clean_only_if_every_copy_was_checked_and_intact() {
        let mut found = FsckResults::default();
        found.add(parsed(json!({"checked": 5, "unreachable_copies": 0, "findings": []})), true);
        found.add(
            parsed(json!({"checked": 15, "garbage_chunks": 2, "garbage_bytes": 10, "misplaced": 0, "findings": []})),
            false,
        );
        assert!(found.is_clean() && found.render(false).contains("Clean."));
        assert_eq!((found.chunks, found.copies), (5, 15));
        found.add(parsed(json!({"checked": 5, "unreachable_copies": 1, "findings": []})), true);
        assert!(!found.is_clean() && found.render(false).contains("1 copies could not be checked"));
        found.add(
            parsed(json!({"checked": 1, "findings": [{"problem": "lost", "chunk": "c", "disks": ["d missing"]}]})),
            true,
        );
        assert!(found.render(false).contains("lost: c (d missing)") && found.render(true).contains("restore"));
        assert!(!found.render(true).contains("queued"));
        found.add(parsed(json!({"findings": [{"problem": "corrupt", "chunk": "e", "disks": ["d corrupt"]}]})), true);
        assert!(found.render(true).contains("queued"));
        assert!(!found.render(false).contains("More objects"));
        found.unnamed = true;
        assert!(found.render(false).contains("More objects") && found.json()["damaged_unnamed"] == true);
    }
}
