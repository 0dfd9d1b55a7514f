//! Admin commands for the cluster: `status`, `node`, `disk`, `config`, `quota` and `clock`.

use std::io::IsTerminal;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::{Endpoint, call, call_with};
use cairn_cli_common::json::{array, text};
use cairn_gateway_protocol::auth::sign::uri_encode;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;
use http::Method;
use serde_json::Value;

use crate::redundancy::{self, Confirmation};
use crate::storage_rules;

const API: &str = "/_cairn/admin/v1";
/// Width of a disk usage bar, in characters.
const BAR: usize = 20;

/// Subcommands shared by `cairn node` and `cairn disk`.
#[derive(Debug, Subcommand)]
pub enum Member {
    /// List the nodes or disks.
    List {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Move all data off a node or disk. It keeps serving until the move is complete.
    Drain {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        /// Drain even if too few disks remain for the current number of copies or shards.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Return a draining or drained node or disk to service.
    Undrain {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Permanently remove a drained node or disk from the cluster.
    Remove {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        /// Remove it without draining, and treat its data as lost.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

#[derive(Debug, Args)]
pub struct Quota {
    /// Bucket name, or user name with --user.
    pub name: String,
    /// Treat NAME as a user. The quota covers all of the user's buckets together.
    #[arg(long)]
    pub user: bool,
    /// Maximum total size of all versions and open multipart uploads, such as 10GiB.
    #[arg(long, value_name = "SIZE")]
    pub bytes: Option<bytesize::ByteSize>,
    /// Maximum number of object versions, not counting delete markers.
    #[arg(long, value_name = "N")]
    pub objects: Option<u64>,
    /// Remove the quota.
    #[arg(long, conflicts_with_all = ["bytes", "objects"])]
    pub remove: bool,
    #[command(flatten)]
    pub endpoint: Endpoint,
}

#[derive(Debug, Subcommand)]
pub enum Clock {
    /// Show each metadata group's clock.
    Show {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Reset each group's clock to its leader's system time.
    ///
    /// Use this after a system clock was wrong, once all clocks are correct again.
    Reset {
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

/// Runs `cairn status`.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn status(endpoint: &Endpoint) -> BoxFuture<'_, Result<()>> {
    Box::pin(status_unboxed(endpoint))
}

async fn status_unboxed(endpoint: &Endpoint) -> Result<()> {
    let status = call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await?;
    if endpoint.json {
        println!("{status}");
    } else {
        print!("{}", render(&status));
    }
    Ok(())
}

/// Runs `cairn node ...` and `cairn disk ...`; `kind` is `nodes` or `disks`.
///
/// # Errors
/// The admin API request fails; see [`call`]. The cluster rejects changes that would lose data.
#[inline(never)]
pub fn member(kind: &str, command: Member) -> BoxFuture<'_, Result<()>> {
    Box::pin(member_unboxed(kind, command))
}

async fn member_unboxed(kind: &str, command: Member) -> Result<()> {
    let (id, action, force, endpoint) = match &command {
        Member::List { endpoint } => {
            let status = call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await?;
            if endpoint.json {
                println!("{}", status[kind]);
            } else {
                print!("{}", if kind == "nodes" { nodes(&status) } else { disks(&status) });
            }
            return Ok(());
        }
        Member::Drain { id, force, endpoint } => (id, "drain", *force, endpoint),
        Member::Undrain { id, endpoint } => (id, "undrain", false, endpoint),
        Member::Remove { id, force, endpoint } => (id, "remove", *force, endpoint),
    };
    ensure!(
        id.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "{id} is not a valid ID; `cairn status` lists the IDs"
    );
    let query = if force { "force=" } else { "" };
    let path = format!("{API}/{kind}/{id}/{action}");
    let status = call_with(endpoint, Method::POST, &path, query, Vec::new()).await?;
    warnings(&status).for_each(|warning| eprintln!("Warning: {warning}."));
    if endpoint.json {
        println!("{status}");
    } else {
        println!("Done. The cluster is {}; run `cairn status` to follow progress.", text(&status, "health"));
    }
    Ok(())
}

/// Runs `cairn config show` for the cluster-wide settings.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn show_config(endpoint: &Endpoint) -> BoxFuture<'_, Result<()>> {
    Box::pin(show_config_unboxed(endpoint))
}

async fn show_config_unboxed(endpoint: &Endpoint) -> Result<()> {
    let config = call(endpoint, Method::GET, &format!("{API}/config"), Vec::new()).await?;
    print_config(&config, endpoint.json);
    Ok(())
}

/// Runs `cairn config set` without flags.
///
/// # Errors
/// See [`set_config_with`].
pub async fn set_config(endpoint: &Endpoint, name: &str, value: &str) -> Result<()> {
    set_config_with(endpoint, name, value, Confirmation { dry_run: false, yes: false }).await
}

/// Runs `cairn config set`.
///
/// # Errors
/// The name or the value is invalid, or the admin API request fails; see [`call`].
#[inline(never)]
pub fn set_config_with<'a>(
    endpoint: &'a Endpoint,
    name: &'a str,
    value: &'a str,
    confirmation: Confirmation,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(set_config_with_unboxed(endpoint, name, value, confirmation))
}

async fn set_config_with_unboxed(
    endpoint: &Endpoint,
    name: &str,
    value: &str,
    confirmation: Confirmation,
) -> Result<()> {
    if redundancy::SETTINGS.contains(&name) {
        let config = redundancy::set(endpoint, name, value, confirmation).await?;
        if endpoint.json || !confirmation.dry_run {
            print_config(&config, endpoint.json);
        }
        return Ok(());
    }
    ensure!(!confirmation.dry_run, "--dry-run applies only to failures, placement and redundancy; nothing was changed");
    ensure!(
        name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'),
        "{name} is not a setting; see `cairn config show`"
    );
    let query = if name == "gc-pressure" {
        format!("percent={}", uri_encode(value.strip_suffix('%').unwrap_or(value)))
    } else if storage_rules::SETTINGS.contains(&name) {
        format!("value={}", uri_encode(value))
    } else {
        let time =
            humantime::parse_duration(value).with_context(|| format!("{value:?} is not a duration, such as 12h"))?;
        format!("ms={}", time.as_millis())
    };
    let path = format!("{API}/config/{name}");
    let config = call_with(endpoint, Method::POST, &path, &query, Vec::new()).await?;
    print_config(&config, endpoint.json);
    Ok(())
}

fn print_config(config: &Value, json: bool) {
    if json {
        println!("{config}");
    } else {
        let time = |field: &str| {
            let time = config[field].as_u64().map(std::time::Duration::from_millis);
            time.map_or("?".to_owned(), |time| humantime::format_duration(time).to_string())
        };
        let percent = config["gc_pressure_percent"].as_u64().map_or("off".to_owned(), |percent| format!("{percent}%"));
        println!("gc-grace           {}", time("gc_grace_ms"));
        println!("gc-pressure        {percent}");
        println!("gc-pressure-grace  {}", time("gc_pressure_grace_ms"));
        if let Some(window_ms) = config["history_window_ms"].as_u64() {
            let window = if window_ms == 0 { "off".to_owned() } else { time("history_window_ms") };
            let is_partial = config["history_window_consistent"] == false;
            let warning = if is_partial { " (not confirmed by every metadata group; set it again)" } else { "" };
            println!("history-window     {window}{warning}");
        }
        println!("out-after          {}", time("out_after_ms"));
        // An older server does not have these.
        for name in redundancy::SETTINGS.into_iter().filter(|name| !config[name].is_null()) {
            println!("{name:<19}{}", config[name].as_str().map_or_else(|| config[name].to_string(), str::to_owned));
        }
        print!("{}", storage_rules::describe_default(config));
    }
}

/// Runs `cairn quota ...`.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn quota(command: Quota) -> BoxFuture<'static, Result<()>> {
    Box::pin(quota_unboxed(command))
}

async fn quota_unboxed(command: Quota) -> Result<()> {
    let Quota { name, user, bytes, objects, remove, endpoint } = &command;
    ensure!(!name.is_empty() && !name.contains(['/', '?', '#', '%']), "{name:?} is not a valid bucket or user name");
    let path = format!("{API}/{}/{}", if *user { "user-quota" } else { "quota" }, uri_encode(name));
    let bounds = [("bytes", bytes.map(|size| size.as_u64())), ("objects", *objects)];
    let bounds: Vec<_> = bounds.iter().filter_map(|(name, bound)| Some(format!("{name}={}", (*bound)?))).collect();
    let method = match (remove, bounds.is_empty()) {
        (true, _) => Method::DELETE,
        (false, true) => Method::GET,
        (false, false) => Method::POST,
    };
    let quota = call_with(endpoint, method, &path, &bounds.join("&"), Vec::new()).await?;
    if endpoint.json {
        println!("{quota}");
        return Ok(());
    }
    if quota["counted"].is_null() {
        println!("{name} has no quota");
        return Ok(());
    }
    for (name, used) in [("bytes", "used_bytes"), ("objects", "used_objects")] {
        let bound = quota[name].as_u64().map_or("unlimited".to_owned(), |bound| bound.to_string());
        println!("{name:<9}{} of {bound}", quota[used]);
    }
    if quota["counted"] == false {
        println!("Existing objects are still being counted. Until that finishes, writes may exceed the quota.");
    }
    Ok(())
}

/// Runs `cairn clock ...`.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn clock(command: Clock) -> BoxFuture<'static, Result<()>> {
    Box::pin(clock_unboxed(command))
}

async fn clock_unboxed(command: Clock) -> Result<()> {
    let (endpoint, method, path) = match &command {
        Clock::Show { endpoint } => (endpoint, Method::GET, format!("{API}/clock")),
        Clock::Reset { endpoint } => (endpoint, Method::POST, format!("{API}/clock/reset")),
    };
    let clocks = call(endpoint, method, &path, Vec::new()).await?;
    if endpoint.json {
        println!("{clocks}");
    } else {
        println!("{:<7}{:<27}AHEAD OF THE GATEWAY", "GROUP", "TIME");
        for group in array(&clocks, "groups") {
            let ahead =
                group["ahead_ms"].as_i64().map_or("?".to_owned(), |ahead| format!("{:.1} s", ahead as f64 / 1000.0));
            println!("{:<7}{:<27}{ahead}", group["group"].to_string(), group["time"].as_str().unwrap_or("no response"));
        }
    }
    Ok(())
}

fn render(status: &Value) -> String {
    let colour = |code: &str, text: &str| {
        if std::io::stdout().is_terminal() { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    };
    let health = text(status, "health");
    let health = match health {
        "healthy" => colour("32", health),
        "degraded" => colour("33", health),
        _ => colour("31", health),
    };
    let mut out = format!("Cluster {} is {health}; {}\n", text(status, "cluster"), redundancy::protection(status));
    out += &nodes(status);
    out.push('\n');
    out += &disks(status);
    out += "\nGROUP  LEADER ON DISK                     VOTERS  OBJECTS     STORED      TO REPAIR\n";
    for group in array(status, "groups") {
        let leader = group["leader"]["disk"].as_str().unwrap_or("none");
        let voters = array(group, "voters").count();
        let changing = if group["changing"] == true { "*" } else { "" };
        let stored = group["object_bytes"].as_u64().map_or("?".to_owned(), |bytes| ByteSize(bytes).to_string());
        out += &format!(
            "{:<7}{leader:<35}{:<8}{:<12}{stored:<12}{}\n",
            group["group"].to_string(),
            format!("{voters}{changing}"),
            figure(&group["objects"]),
            figure(&group["queued_repairs"]),
        );
    }
    out += &storage_rules::describe_space(status);
    let count = |field: &str| status[field].as_u64().unwrap_or(0);
    let (queued, misplaced) = (count("queued_repairs").saturating_sub(count("lost_chunks")), count("misplaced"));
    if queued + misplaced > 0 && status["health"] != "healthy" {
        out += &format!("\n{queued} chunks to repair, {misplaced} to move; {} a minute", count("settled_per_minute"));
        let left = status["seconds_left"].as_u64().map(std::time::Duration::from_secs);
        out += &left.map_or("\n".to_owned(), |left| format!(", about {} left\n", humantime::format_duration(left)));
    }
    out += &redundancy::progress(status);
    for events in array(status, "events") {
        let [waiting, lost] = ["waiting", "lost"].map(|field| events[field].as_u64().unwrap_or(0));
        if waiting + lost > 0 {
            out += &format!("\n{waiting} events are queued for {}; {lost} were lost\n", text(events, "target"));
        }
    }
    out += &replication(status);
    for refused in array(status, "refused") {
        let node = refused["node"].to_string();
        out += &format!("\nNode {node} at {} is refused: {}\n", text(refused, "address"), text(refused, "why"));
    }
    let hints = hints(status);
    if !hints.is_empty() {
        out += "\nWhat to do next:\n";
        hints.iter().for_each(|hint| out += &format!("- {hint}\n"));
    }
    out
}

/// Describes the backlog of each replicated bucket, one line for each destination.
fn replication(status: &Value) -> String {
    let mut out = String::new();
    for queue in array(status, "replication") {
        let [bucket, target, destination] = ["bucket", "target", "destination"].map(|field| text(queue, field));
        let [entries, bytes, failed, lag_ms] =
            ["entries", "bytes", "failed", "lag_ms"].map(|field| queue[field].as_u64().unwrap_or(0));
        let mut facts = Vec::new();
        if entries > 0 {
            let lag = humantime::format_duration(std::time::Duration::from_secs(lag_ms / 1000));
            facts.push(format!("{entries} queued ({}), {failed} failed, {lag} behind", ByteSize(bytes)));
        }
        if queue["scanning"] == true {
            facts.push("scanning".to_owned());
        }
        let state = if facts.is_empty() { "up to date".to_owned() } else { facts.join(", ") };
        out += &format!("Replication of {bucket} to {target}/{destination}: {state}\n");
        if let Some(error) = queue["last_error"].as_str() {
            out += &format!("  Last error: {error}\n");
        }
    }
    if out.is_empty() { out } else { format!("\n{out}") }
}

fn figure(value: &Value) -> String {
    value.as_u64().map_or("?".to_owned(), |figure| figure.to_string())
}

fn nodes(status: &Value) -> String {
    let mut out = format!("{:<18}{:<26}{:<16}{:<8}VERSION\n", "NODE", "ADDRESS", "RACK", "UP");
    for node in array(status, "nodes") {
        let up = if node["up"] == true { "up" } else { "DOWN" };
        let (id, version) = (node["id"].to_string(), node["version"].as_str().unwrap_or("?"));
        out += &format!("{id:<18}{:<26}{:<16}{up:<8}{version}\n", text(node, "address"), text(node, "rack"));
    }
    out
}

fn disks(status: &Value) -> String {
    let mut out = format!("{:<34}{:<18}{:<10}{:<6}{:<30}{:<10}PATH\n", "DISK", "NODE", "STATE", "UP", "USED", "CHUNKS");
    for disk in array(status, "disks") {
        let up = if disk["up"] == true { "up" } else { "DOWN" };
        let fill = match (disk["used"].as_u64(), disk["capacity"].as_u64()) {
            (Some(used), Some(capacity)) if capacity > 0 => {
                let share = used as f64 / capacity as f64;
                let cells = ((share * BAR as f64).round() as usize).min(BAR);
                format!("[{}{}] {:>3.0}%", "#".repeat(cells), ".".repeat(BAR - cells), share * 100.0)
            }
            _ => "?".to_owned(),
        };
        let misplaced = disk["misplaced"].as_u64().filter(|count| *count > 0);
        let moving = misplaced.map_or(String::new(), |count| format!(" ({count} moving to other disks)"));
        let (node, path) = (disk["node"].to_string(), disk["path"].as_str().unwrap_or("?"));
        let reason = disk["reason"].as_str().map_or(String::new(), |reason| format!(" ({reason})"));
        out += &format!(
            "{:<34}{node:<18}{:<10}{up:<6}{fill:<30}{:<10}{path}{reason}{moving}\n",
            text(disk, "id"),
            text(disk, "state"),
            figure(&disk["chunks"]),
        );
    }
    out
}

fn warnings(status: &Value) -> impl Iterator<Item = &str> {
    array(status, "warnings").filter_map(Value::as_str)
}

/// Derives advice from the status of an older server that does not report `problems`.
fn derived_problems(status: &Value) -> Vec<String> {
    let mut hints = Vec::new();
    for disk in array(status, "disks") {
        let id = text(disk, "id");
        let empty = disk["chunks"] == 0;
        match (text(disk, "state"), disk["up"] == true) {
            ("active", false) => hints.push(format!("disk {id} is down: restart its node, or run `cairn disk remove {id} --force` if the disk is lost")),
            ("out", _) => hints.push(format!("disk {id} was unreachable for too long and is marked out: it rejoins when its node returns; if it is lost, run `cairn disk remove {id}`")),
            ("draining", true) if empty => hints.push(format!("disk {id} is drained: run `cairn disk remove {id}`")),
            _ => {}
        }
    }
    for group in array(status, "groups") {
        for ended in array(group, "ended") {
            let (id, disk, why) = (&group["group"], text(ended, "disk"), text(ended, "why"));
            let then = if ended["broken"] == true {
                "the group's data causes the failure, so the voter is not replaced: please report this bug"
            } else {
                "it is replaced as soon as a majority of the group's voters is running"
            };
            hints.push(format!("a voter of group {id} on disk {disk} has stopped ({why}): {then}"));
        }
    }
    if array(status, "groups").any(|group| group["leader"].is_null()) {
        hints.push("a metadata group has no leader: more than half of its voters must be up".to_owned());
    }
    hints
}

/// Returns the advice listed under "What to do next".
fn hints(status: &Value) -> Vec<String> {
    let line = |problem: &Value| format!("{}\n  {}", text(problem, "cause"), text(problem, "action"));
    let mut hints = match status["problems"].as_array() {
        Some(problems) => problems.iter().map(line).collect(),
        None => derived_problems(status),
    };
    hints.extend(warnings(status).map(str::to_owned));
    hints.extend(status["tolerance"]["shortfall"].as_str().map(str::to_owned));
    if array(status, "groups").any(|group| group["changing"] == true) && status["health"] == "degraded" {
        hints.push("Metadata voters are being added or moved. No action needed.".to_owned());
    }
    hints.extend(crate::upgrade::hint(status));
    if status["checking"] == true && status["health"] != "unavailable" {
        hints.push("Checking chunk placement after a cluster change. No action needed.".to_owned());
    }
    // Leave lost chunks out of the count, because the warnings already report them.
    let lost = status["lost_chunks"].as_u64().unwrap_or(0);
    let queued = status["queued_repairs"].as_u64().unwrap_or(0).saturating_sub(lost);
    if queued > 0 && status["health"] != "healthy" {
        let when = match (lost > 0, array(status, "disks").all(|disk| disk["up"] == true)) {
            (true, _) => "`cairn fsck` shows whether any of them are lost too",
            (false, true) => "repair is in progress; if the number does not fall, `cairn fsck` shows the cause",
            (false, false) => "copies assigned to a disk that is down are repaired when it returns or is marked out",
        };
        hints.push(format!("{queued} chunks have fewer copies than they should; {when}"));
    }
    hints
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_shows_failures_with_advice() {
        let status = json!({
            "health": "degraded", "cluster": "c", "copies": 3, "queued_repairs": 2, "misplaced": 1, "settled_per_minute": 6, "seconds_left": 90,
            "nodes": [{"id": 7, "address": "a:1", "rack": "r", "up": false, "version": null}],
            "disks": [{"id": "d1", "node": 7, "state": "active", "up": false, "used": null, "capacity": null, "chunks": null},
                      {"id": "d2", "node": 8, "state": "draining", "up": true, "used": 5, "capacity": 10, "chunks": 0}],
            "groups": [{"group": 0, "leader": null, "voters": [], "queued_repairs": null,
                        "ended": [{"replica": 5, "disk": "d2", "broken": false, "why": "no memory"},
                                  {"replica": 6, "disk": "d3", "broken": true, "why": "a panic"}]}],
            "refused": [{"node": 9, "address": "b:1", "why": "it is older"}],
        });
        let shown = render(&status);
        for part in [
            "DOWN",
            "[##########..........]  50%",
            "cairn disk remove d1 --force",
            "d2 is drained",
            "no leader",
            "2 chunks to repair, 1 to move; 6 a minute, about 1m 30s left",
            "2 chunks",
            "a voter of group 0 on disk d2 has stopped (no memory): it is replaced",
            "a voter of group 0 on disk d3 has stopped (a panic): the group's data causes the failure",
            "Node 9 at b:1 is refused: it is older",
        ] {
            assert!(shown.contains(part), "{part} is not in\n{shown}");
        }
    }
}
