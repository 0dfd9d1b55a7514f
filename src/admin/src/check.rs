//! Commands that inspect chunks: `cairn explain`, `cairn fsck` and `cairn scrub`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::{Endpoint, call, call_long, call_with, is_response_timeout};
use cairn_cli_common::json::{array, text};
use cairn_gateway_protocol::auth::sign::uri_encode;
use clap::Subcommand;
use futures::future::BoxFuture;
use http::Method;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

const API: &str = "/_cairn/admin/v1";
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
/// `object` is not of the form `s3://BUCKET/KEY` or does not exist, or the request fails; see [`call`].
#[inline(never)]
pub fn explain<'a>(object: &'a str, endpoint: &'a Endpoint) -> BoxFuture<'a, Result<()>> {
    Box::pin(explain_unboxed(object, endpoint))
}

async fn explain_unboxed(object: &str, endpoint: &Endpoint) -> Result<()> {
    let named = object.strip_prefix("s3://").and_then(|rest| rest.split_once('/')).filter(|(_, key)| !key.is_empty());
    let (bucket, key) = named.with_context(|| format!("{object} is not of the form s3://BUCKET/KEY"))?;
    let place = format!("bucket={}&key={}", uri_encode(bucket), uri_encode(key));
    let mut whole = Value::Null;
    let mut offset = 0;
    loop {
        let query = format!("{place}&offset={offset}");
        let page = call_long(endpoint, Method::GET, &format!("{API}/explain"), &query, Vec::new()).await?;
        let next = page["next"].as_u64();
        if whole.is_null() {
            whole = page;
        } else {
            let same = whole["etag"] == page["etag"] && whole["modified"] == page["modified"];
            ensure!(same, "{object} was overwritten during the check; try again");
            append(&mut whole, page);
        }
        match next {
            Some(next) => offset = next,
            None => break,
        }
    }
    if let Some(object) = whole.as_object_mut() {
        object.remove("next");
    }
    if endpoint.json {
        println!("{whole}");
    } else {
        print!("{}", render(&whole));
    }
    Ok(())
}

/// Shows whether a user may perform an action, and why.
///
/// # Errors
/// The user or bucket does not exist, or the request fails; see [`call`].
#[inline(never)]
pub fn explain_access(args: &Explain) -> BoxFuture<'_, Result<()>> {
    Box::pin(explain_access_unboxed(args))
}

async fn explain_access_unboxed(args: &Explain) -> Result<()> {
    let Explain::Access { user, action, resource, from, endpoint } = args;
    let resource = resource.strip_prefix("s3://").unwrap_or(resource);
    let [user, action, resource] = [user.as_str(), action, resource].map(uri_encode);
    let mut query = format!("action={action}&resource={resource}&user={user}");
    if let Some(from) = from {
        query = format!("action={action}&from={}&resource={resource}&user={user}", uri_encode(&from.to_string()));
    }
    let verdict = call_with(endpoint, Method::GET, &format!("{API}/access"), &query, Vec::new()).await?;
    if endpoint.json {
        println!("{verdict}");
        return Ok(());
    }
    let is = if verdict["allowed"] == json!(true) { "allowed" } else { "denied" };
    println!("{is}: {}", text(&verdict, "because"));
    if let Some(statement) = verdict["statement"].as_str() {
        println!("{statement}");
    }
    Ok(())
}

/// Appends the chunks of an `explain` page to `whole`, and adds up the per-node counts of chunks at risk.
fn append(whole: &mut Value, mut page: Value) {
    if let (Some(chunks), Some(more)) = (whole["chunks"].as_array_mut(), page["chunks"].as_array_mut()) {
        chunks.append(more);
    }
    for node in whole["nodes"].as_array_mut().into_iter().flatten() {
        let same = array(&page, "nodes").find(|other| other["node"] == node["node"]);
        for field in ["lost", "last_copy"] {
            let more = same.and_then(|other| other[field].as_u64()).unwrap_or(0);
            node[field] = json!(node[field].as_u64().unwrap_or(0) + more);
        }
    }
}

fn render(object: &Value) -> String {
    let size = object["size"].as_u64().unwrap_or(0);
    let mut out = format!(
        "s3://{}/{}\nETag {}, {} ({size} bytes), modified {}, in metadata group {}\n",
        text(object, "bucket"),
        text(object, "key"),
        text(object, "etag"),
        ByteSize(size),
        text(object, "modified"),
        object["group"],
    );
    if object["inline"] == true {
        out += "The object's data is stored inline with its metadata.\n";
    }
    for chunk in array(object, "chunks") {
        let scheme = chunk["form"].as_str().filter(|form| *form != "copies");
        let coded = scheme.map(|scheme| format!(", erasure coded {scheme}")).unwrap_or_default();
        let stored = match &chunk["stored_length"] {
            length if chunk["compressed"] == true => format!(", compressed to {length}"),
            length if length.is_u64() && *length != chunk["length"] => format!(", {length} encrypted"),
            _ => String::new(),
        };
        let (hash, offset, length) = (text(chunk, "hash"), &chunk["offset"], &chunk["length"]);
        out += &format!("\nChunk {hash} at {offset}, {length} bytes{stored}{coded}\n");
        for copy in array(chunk, "copies") {
            let elsewhere = match (copy["home"] == true, copy["form"] == chunk["form"]) {
                (true, _) => "",
                (false, true) => " (to be moved to its assigned disk)",
                (false, false) => " (another form; being converted)",
            };
            let shard = copy["shard"].as_u64().map(|index| format!("shard {index} of {} on ", text(copy, "form")));
            out += &format!(
                "  {:<12}{}disk {} of node {}{elsewhere}\n",
                text(copy, "state"),
                shard.unwrap_or_default(),
                text(copy, "disk"),
                copy["node"]
            );
        }
    }
    out += "\nImpact of losing each node:\n";
    let is_coded = array(object, "chunks").flat_map(|chunk| array(chunk, "copies")).any(|copy| copy["shard"].is_u64());
    let at_risk = if is_coded { "left without redundancy" } else { "down to one copy" };
    for node in array(object, "nodes") {
        let mut effects = Vec::new();
        let count = |field: &str| node[field].as_u64().filter(|count| *count > 0);
        effects.extend(count("lost").map(|count| format!("{count} chunks LOST")));
        effects.extend(count("last_copy").map(|count| format!("{count} chunks {at_risk}")));
        effects.extend(array(node, "groups").map(|group| format!("metadata group {group} stops")));
        let effects = if effects.is_empty() { "no impact".to_owned() } else { effects.join(", ") };
        out += &format!("  {:<20}{effects}\n", node["node"].to_string());
    }
    out
}

/// Runs `cairn scrub ...`.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn scrub(command: Scrub) -> BoxFuture<'static, Result<()>> {
    Box::pin(scrub_unboxed(command))
}

async fn scrub_unboxed(command: Scrub) -> Result<()> {
    let (method, path, endpoint) = match &command {
        Scrub::Start { endpoint } => (Method::POST, "scrub/start", endpoint),
        Scrub::Status { endpoint } => (Method::GET, "scrub", endpoint),
    };
    let status = call(endpoint, method, &format!("{API}/{path}"), Vec::new()).await?;
    if endpoint.json {
        println!("{status}");
        return Ok(());
    }
    println!("{:<34}{:<12}{:<24}{:<10}LAST FINISHED", "DISK", "STATE", "READ", "CORRUPT");
    for disk in array(&status, "disks") {
        let state = match (disk["reached"] == true, disk["running"] == true) {
            (false, _) => "UNREACHABLE",
            (true, true) => "running",
            (true, false) => "idle",
        };
        let read = format!("{} of {}", disk["checked"], disk["chunks"]);
        let ended = disk["finished"].as_str().unwrap_or("-");
        println!("{:<34}{state:<12}{read:<24}{:<10}{ended}", text(disk, "disk"), disk["corrupt"].to_string());
    }
    Ok(())
}

/// Accumulated results of an `fsck` run.
#[derive(Default)]
struct FsckResults {
    chunks: u64,
    copies: u64,
    unreachable_copies: u64,
    garbage_chunks: u64,
    garbage_bytes: u64,
    misplaced: u64,
    findings: Vec<Value>,
    /// Objects found so far that reference a lost chunk.
    damaged: Vec<String>,
    /// Whether more objects may be damaged than `damaged` lists, because a metadata group reached its limit of objects
    /// reported for one chunk.
    unnamed: bool,
}

impl FsckResults {
    fn add(&mut self, page: &mut Value, is_group: bool) {
        let figure = |field: &str| page[field].as_u64().unwrap_or(0);
        *if is_group { &mut self.chunks } else { &mut self.copies } += figure("checked");
        self.unreachable_copies += figure("unreachable_copies");
        self.garbage_chunks += figure("garbage_chunks");
        self.garbage_bytes += figure("garbage_bytes");
        self.misplaced += figure("misplaced");
        if let Some(findings) = page["findings"].as_array_mut() {
            self.findings.append(findings);
        }
        self.damaged.extend(array(page, "damaged").filter_map(Value::as_str).map(str::to_owned));
    }

    fn is_clean(&self) -> bool {
        self.findings.is_empty() && self.unreachable_copies == 0
    }

    fn json(&self) -> Value {
        json!({
            "clean": self.is_clean(),
            "chunks": self.chunks,
            "copies": self.copies,
            "unreachable_copies": self.unreachable_copies,
            "garbage_chunks": self.garbage_chunks,
            "garbage_bytes": self.garbage_bytes,
            "misplaced": self.misplaced,
            "findings": self.findings,
            "damaged": self.damaged,
            "damaged_unnamed": self.unnamed,
        })
    }

    fn render(&self, repair: bool) -> String {
        let mut out = String::new();
        for finding in self.findings.iter().take(SHOWN) {
            let disks: Vec<&str> = array(finding, "disks").filter_map(Value::as_str).collect();
            out += &format!("{}: {} ({})\n", text(finding, "problem"), text(finding, "chunk"), disks.join(", "));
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
            *problems.entry(text(finding, "problem")).or_default() += 1;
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
        let lost = self.findings.iter().filter(|finding| finding["problem"] == "lost").count();
        if lost > 0 {
            out += "Lost chunks cannot be repaired: restore the damaged objects from a backup, or delete them.\n";
        }
        let is_of_metadata = |finding: &&Value| text(finding, "problem").ends_with(" metadata");
        let of_metadata = self.findings.iter().filter(is_of_metadata).count();
        if self.findings.iter().any(|finding| finding["problem"] == "damaged metadata") {
            out += "Damaged metadata is repaired from other disks automatically; `cairn status` shows what prevents that.\n";
        }
        let is_of_absent_disk =
            |finding: &&Value| matches!(text(finding, "problem"), "unreachable" | "a disk that is down");
        let of_absent_disks = self.findings.iter().filter(is_of_absent_disk).count();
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
            if endpoint.json {
                println!("{}", found.json());
            } else {
                print!("{}", found.render(repair));
            }
            u8::from(!found.is_clean())
        }
        Err(error) => {
            eprintln!("cairn: {error:#}");
            2
        }
    }
}

async fn check_all(verify: bool, repair: bool, endpoint: &Endpoint) -> Result<FsckResults> {
    let mut retries_left = UNREACHABLE_RETRIES;
    let mut status = call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await?;
    while array(&status, "disks").any(|disk| disk["up"] != true) && wait(&mut retries_left).await {
        status = call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await?;
    }
    let groups = array(&status, "groups").filter_map(|group| group["group"].as_u64()).filter(|group| *group > 0);
    let mut parts: Vec<(bool, String)> = groups.map(|group| (true, format!("groups/{group}"))).collect();
    let mut found = FsckResults::default();
    for disk in array(&status, "disks") {
        let id = text(disk, "id");
        if disk["up"] == true {
            // Check metadata first, because the other checks read it. A gateway that reports no cluster level is too
            // old to have this check.
            if !status["level"].is_null() {
                parts.insert(0, (false, format!("metadata/{id}")));
            }
            parts.push((false, format!("disks/{id}")));
        } else {
            found.findings.push(json!({ "problem": "a disk that is down", "chunk": "all", "disks": [id] }));
        }
    }
    let flags = [(verify, "verify"), (repair, "repair")];
    let flags: Vec<String> = flags.iter().filter(|(wish, _)| *wish).map(|(_, name)| format!("{name}=")).collect();

    let bar = ProgressBar::new(parts.len() as u64 * STEPS);
    if let Ok(style) = ProgressStyle::with_template("{msg:<40} [{bar:30}] {percent:>3}%  {eta} left") {
        bar.set_style(style.progress_chars("#>."));
    }
    for (number, (is_group, part)) in parts.iter().enumerate() {
        bar.set_message(part.clone());
        let mut after: Option<String> = None;
        loop {
            let after_query = after.iter().map(|after| format!("after={}", uri_encode(after)));
            let query: Vec<String> = flags.iter().cloned().chain(after_query).collect();
            let (path, query) = (format!("{API}/fsck/{part}"), query.join("&"));
            let mut response = match page(endpoint, &path, &query, Vec::new()).await {
                // The metadata damage may have caused this error, and must still be reported.
                Err(error) if found.findings.iter().any(|finding| finding["problem"] == "damaged metadata") => {
                    json!({ "findings": [{ "problem": "unchecked", "chunk": part, "disks": [error.to_string()] }] })
                }
                response => response?,
            };
            while response["unreachable_copies"].as_u64().unwrap_or(0) > 0 && wait(&mut retries_left).await {
                response = page(endpoint, &path, &query, Vec::new()).await?;
            }
            found.add(&mut response, *is_group);
            let position = response["position"].as_f64().unwrap_or(1.0);
            bar.set_position(number as u64 * STEPS + (position * STEPS as f64) as u64);
            after = response["next"].as_str().map(str::to_owned);
            if after.is_none() {
                break;
            }
        }
    }
    let lost = found.findings.iter().filter(|finding| finding["problem"] == "lost");
    let lost: Vec<&str> = lost.map(|finding| text(finding, "chunk")).collect();
    let mut batches: Vec<&[&str]> = lost.chunks(CHUNKS_PER_BATCH).collect();
    while let Some(batch) = batches.pop() {
        bar.set_message("finding damaged objects");
        let mut query = String::new();
        loop {
            let page = page(endpoint, &format!("{API}/fsck/objects"), &query, json!(batch).to_string().into()).await?;
            found.damaged.extend(array(&page, "objects").filter_map(Value::as_str).map(str::to_owned));
            if page["more"] == true && batch.len() > 1 {
                let (left, right) = batch.split_at(batch.len() / 2);
                batches.extend([left, right]);
                break;
            }
            found.unnamed |= page["more"] == true;
            let Some(bucket) = page["next"]["bucket"].as_str() else { break };
            query = format!("bucket={}", uri_encode(bucket));
            if let Some(after) = page["next"]["after"].as_str() {
                query = format!("after={}&{query}&version={}", uri_encode(after), text(&page["next"], "version"));
            }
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

async fn page(endpoint: &Endpoint, path: &str, query: &str, body: Vec<u8>) -> Result<Value> {
    let mut attempt = 1;
    loop {
        match call_long(endpoint, Method::POST, path, query, body.clone()).await {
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
        let mut whole = page(0);
        append(&mut whole, page(10));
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
        let shown = render(&json!({
            "chunks": [{"form": "4+2", "copies": [
                {"disk": "d", "node": 7, "home": true, "state": "whole", "form": "4+2", "shard": 5},
                {"disk": "e", "node": 7, "home": false, "state": "whole", "form": "copies", "shard": null},
            ]}],
            "nodes": [{"node": 7, "last_copy": 1}],
        }));
        for part in ["coded 4+2", "shard 5 of 4+2 on disk d", "disk e of node 7 (another form", "without redundancy"] {
            assert!(shown.contains(part), "{part} is not in\n{shown}");
        }
    }

    #[test]
    fn fsck_is_clean_only_if_every_copy_was_checked_and_intact() {
        let mut found = FsckResults::default();
        found.add(&mut json!({"checked": 5, "unreachable_copies": 0, "findings": []}), true);
        found.add(
            &mut json!({"checked": 15, "garbage_chunks": 2, "garbage_bytes": 10, "misplaced": 0, "findings": []}),
            false,
        );
        assert!(found.is_clean() && found.render(false).contains("Clean."));
        assert_eq!((found.chunks, found.copies), (5, 15));
        found.add(&mut json!({"checked": 5, "unreachable_copies": 1, "findings": []}), true);
        assert!(!found.is_clean() && found.render(false).contains("1 copies could not be checked"));
        found.add(
            &mut json!({"checked": 1, "findings": [{"problem": "lost", "chunk": "c", "disks": ["d missing"]}]}),
            true,
        );
        assert!(found.render(false).contains("lost: c (d missing)") && found.render(true).contains("restore"));
        assert!(!found.render(true).contains("queued"));
        found.add(&mut json!({"findings": [{"problem": "corrupt", "chunk": "e", "disks": ["d corrupt"]}]}), true);
        assert!(found.render(true).contains("queued"));
        assert!(!found.render(false).contains("More objects"));
        found.unnamed = true;
        assert!(found.render(false).contains("More objects") && found.json()["damaged_unnamed"] == true);
    }
}
