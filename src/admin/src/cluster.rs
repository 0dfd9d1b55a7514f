//! Admin commands for the cluster: `status`, `node`, `disk`, `config`, `quota` and `clock`.

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, call, call_with};
use cairn_cli_common::json::array;
use cairn_gateway_admin_types::status::Status;
use cairn_gateway_protocol::auth::sign::uri_encode;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;
use http::Method;
use serde_json::Value;

use crate::redundancy::{self, Confirmation};
use crate::{report, storage_rules};

const API: &str = "/_cairn/admin/v1";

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
        /// Drain even if too few disks remain for the copies or shards, or the data does not fit.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Return a draining or drained node or disk to service, or take back a removed one that is intact.
    Undrain {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Remove a drained node or disk from the cluster. A removal that would lose data is refused.
    Remove {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        /// Remove it without draining, and rebuild its data from the other disks.
        #[arg(long)]
        force: bool,
        /// Remove it even if the other disks cannot rebuild its data. Implies --force.
        #[arg(long)]
        accept_data_loss: bool,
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
        print!("{}", report::render(&parse(status)?));
    }
    Ok(())
}

fn parse(status: Value) -> Result<Status> {
    serde_json::from_value(status).context("the server's status is not valid; is it a newer release?")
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
    let force = |is_given: &bool| if *is_given { "force=" } else { "" };
    let (id, action, query, endpoint) = match &command {
        Member::List { endpoint } => {
            let status = call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await?;
            if endpoint.json {
                println!("{}", status[kind]);
            } else {
                print!("{}", if kind == "nodes" { report::nodes } else { report::disks }(&parse(status)?));
            }
            return Ok(());
        }
        Member::Drain { id, force: is_forced, endpoint } => (id, "drain", force(is_forced), endpoint),
        Member::Undrain { id, endpoint } => (id, "undrain", "", endpoint),
        Member::Remove { id, accept_data_loss: true, endpoint, .. } => {
            (id, "remove", "accept-data-loss=&force=", endpoint)
        }
        Member::Remove { id, force: is_forced, endpoint, .. } => (id, "remove", force(is_forced), endpoint),
    };
    ensure!(
        id.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "{id} is not a valid ID; `cairn status` lists the IDs"
    );
    let path = format!("{API}/{kind}/{id}/{action}");
    let status = call_with(endpoint, Method::POST, &path, query, Vec::new()).await?;
    let Status { health, warnings, .. } = parse(status.clone())?;
    warnings.iter().for_each(|warning| eprintln!("Warning: {warning}."));
    if endpoint.json {
        println!("{status}");
    } else {
        println!("Done. The cluster is {}; run `cairn status` to follow progress.", health.name());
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
    set_config_with(endpoint, name, value, Confirmation { dry_run: false, yes: false, force: false }).await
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
