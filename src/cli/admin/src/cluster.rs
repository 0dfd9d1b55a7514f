//! Admin commands for the cluster: `status`, `node`, `disk`, `config`, `quota` and `clock`.

use anyhow::{Context, Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{errln, json::print_json_or_text, terminal::print_or_exit};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::{self, ClusterSettingsReport};
use cairn_gateway_admin_types::status::{HealthReport, ReportedDisk};
use cairn_storage_base::types::StorageRule;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;

use crate::redundancy::{self, ConfigChangeFlags};
use crate::report;

/// The cluster-wide settings that make up the default storage rule.
const STORAGE_RULE_SETTINGS: [&str; 3] = ["dedup", "average-chunk", "compression"];

/// Subcommands shared by `cairn node` and `cairn disk`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the nodes or disks.
    List {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Move all data off a node or disk. It keeps serving until the move is complete.
    ///
    /// A forced drain pauses when the other disks are nearly full, and leaves the shards that no other disk can take.
    /// If fewer than three disks remain, the loss of one more stops the cluster.
    Drain {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        /// Drain even if too few disks remain for the copies or shards, or the data does not fit.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Return a draining or drained node or disk to service, or take back a removed one that is intact.
    Undrain {
        /// ID of the node or disk, as shown by `cairn status`.
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a drained node or disk from the cluster. A removal that would lose data is refused.
    ///
    /// So is a removal whose check takes over 20 seconds. No flag allows one that takes the majority from a metadata
    /// group, or leaves too few disks with space for uploads.
    ///
    /// A disk that is out needs no --force once its data is rebuilt.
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
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Args)]
pub struct QuotaArgs {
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
    pub endpoint: AdminEndpoint,
}

#[derive(Debug, Subcommand)]
pub enum ClockCommand {
    /// Show each metadata group's clock.
    Show {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Reset each group's clock to its leader's system time.
    ///
    /// Use this after a system clock was wrong, once all clocks are correct again.
    Reset {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

/// Runs `cairn status`.
///
/// # Errors
/// The admin API request fails.
#[inline(never)]
pub fn show_status(endpoint: &AdminEndpoint) -> BoxFuture<'_, Result<()>> {
    Box::pin(async { endpoint.call_and_print(routes::status(), report::render_status).await.map(drop) })
}

/// Runs `cairn node ...` and `cairn disk ...`; `kind` is `nodes` or `disks`.
///
/// # Errors
/// The admin API request fails. The cluster rejects changes that would lose data.
#[inline(never)]
pub fn run_member_command(kind: &str, command: MemberCommand) -> BoxFuture<'_, Result<()>> {
    Box::pin(run_member_command_unboxed(kind, command))
}

async fn run_member_command_unboxed(kind: &str, command: MemberCommand) -> Result<()> {
    let (id, call, endpoint) = match &command {
        MemberCommand::List { endpoint } => {
            let status = endpoint.call(routes::status()).await?;
            match kind {
                "nodes" => {
                    print_json_or_text(endpoint, &status.nodes, || print_or_exit(&report::render_nodes(&status)))
                }
                _ => print_json_or_text(endpoint, &status.disks, || print_or_exit(&report::render_disks(&status))),
            }
            return Ok(());
        }
        MemberCommand::Drain { id, force, endpoint } => {
            (id, routes::drain(kind, id).with_flag("force", *force), endpoint)
        }
        MemberCommand::Undrain { id, endpoint } => (id, routes::undrain(kind, id), endpoint),
        MemberCommand::Remove { id, force, accept_data_loss, endpoint, .. } => {
            let call = routes::remove(kind, id).with_flag("force", *force || *accept_data_loss);
            (id, call.with_flag("accept-data-loss", *accept_data_loss), endpoint)
        }
    };
    ensure!(
        id.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "{id} is not a valid ID; `cairn status` lists the IDs"
    );
    if let MemberCommand::Remove { force, accept_data_loss, yes, .. } = command
        && (force || accept_data_loss)
        && needs_confirmation(yes)
    {
        require_typed_yes(&removal_warning(&endpoint.call(routes::status()).await?, kind, id, accept_data_loss)?)?;
    }
    let outcome = if matches!(command, MemberCommand::Drain { .. }) { "Draining in the background" } else { "Done" };
    let render_outcome = |status: &HealthReport| {
        format!("{outcome}. The cluster is {}; run `cairn status` to follow progress.\n", status.health)
    };
    endpoint
        .call_and_print(call, render_outcome)
        .await?
        .warnings
        .iter()
        .for_each(|warning| errln!("Warning: {warning}."));
    Ok(())
}

/// Describes the removal of a node or disk that has not been drained.
fn removal_warning(status: &HealthReport, kind: &str, id: &str, accepts_loss: bool) -> Result<String> {
    let node = status.nodes.iter().find(|node| kind == "nodes" && id.parse() == Ok(node.id));
    let is_removed = |disk: &&ReportedDisk| node.map_or(disk.id.eq_ignore_ascii_case(id), |node| disk.node == node.id);
    let disks: Vec<_> = status.disks.iter().filter(is_removed).collect();
    let subject = match (node, disks.first()) {
        (Some(node), _) => format!("node {id} ({}) and its {}", node.address, format_count(disks.len() as u64, "disk")),
        (None, Some(disk)) => format!("disk {id} ({}) of node {}", disk.path.as_deref().unwrap_or("down"), disk.node),
        (None, None) => bail!("none of the {kind} has the ID {id}; `cairn status` lists the IDs"),
    };
    let chunks: Option<u64> = disks.iter().map(|disk| disk.chunks).sum();
    let chunks = chunks.map_or("an unknown number of chunks".to_owned(), |chunks| format_count(chunks, "chunk"));
    let loss = if accepts_loss { " Data that the other disks cannot rebuild is lost." } else { "" };
    Ok(format!("This removes {subject}, with {chunks}, without draining.{loss}"))
}

/// Runs `cairn config show` for the cluster-wide settings.
///
/// # Errors
/// The admin API request fails.
#[inline(never)]
pub fn show_config(endpoint: &AdminEndpoint) -> BoxFuture<'_, Result<()>> {
    Box::pin(async { endpoint.call_and_print(routes::config(), render_config).await.map(drop) })
}

/// Runs `cairn config set` without flags.
///
/// # Errors
/// See [`set_config_with`].
pub async fn set_config(endpoint: &AdminEndpoint, name: &str, value: &str) -> Result<()> {
    set_config_with(endpoint, name, value, ConfigChangeFlags { dry_run: false, yes: false, force: false }).await
}

/// Runs `cairn config set`.
///
/// # Errors
/// The name or the value is invalid, or the admin API request fails.
#[inline(never)]
pub fn set_config_with<'a>(
    endpoint: &'a AdminEndpoint,
    name: &'a str,
    value: &'a str,
    confirmation: ConfigChangeFlags,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(set_config_with_unboxed(endpoint, name, value, confirmation))
}

async fn set_config_with_unboxed(
    endpoint: &AdminEndpoint,
    name: &str,
    value: &str,
    confirmation: ConfigChangeFlags,
) -> Result<()> {
    if redundancy::SETTINGS.contains(&name) {
        let config = redundancy::preview_then_set_unless_dry_run(endpoint, name, value, confirmation).await?;
        if endpoint.json || !confirmation.dry_run {
            print_json_or_text(endpoint, &config, || print_or_exit(&render_config(&config)));
        }
        return Ok(());
    }
    ensure!(!confirmation.dry_run, "--dry-run applies only to failures, placement and redundancy; nothing was changed");
    ensure!(
        name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'),
        "{name} is not a setting; see `cairn config show`"
    );
    let call = routes::set_config(name);
    let call = if name == "gc-pressure" {
        call.with_query("percent", value.strip_suffix('%').unwrap_or(value))
    } else if name == "inline-limit" && value != "auto" {
        let size = value.parse::<ByteSize>().ok();
        call.with_query(
            "value",
            size.with_context(|| format!("{value:?} is not a size, such as 64GiB, or auto"))?.as_u64(),
        )
    } else if STORAGE_RULE_SETTINGS.contains(&name) || matches!(name, "inline-limit" | "minio-defaults" | "own-buckets")
    {
        call.with_query("value", value)
    } else {
        let time =
            humantime::parse_duration(value).with_context(|| format!("{value:?} is not a duration, such as 12h"))?;
        call.with_query("ms", time.as_millis())
    };
    endpoint.call_and_print(call, render_config).await.map(drop)
}

/// Leaves out the settings that an older server does not have.
fn render_config(config: &ClusterSettingsReport) -> String {
    let format_ms = |ms| humantime::format_duration(std::time::Duration::from_millis(ms)).to_string();
    let is_partial = config.history_window_consistent == Some(false);
    let warning = if is_partial { " (not confirmed by every metadata group; set it again)" } else { "" };
    let on_or_off = |is_on| if is_on { "on" } else { "off" }.to_owned();
    let rule_setting = |part: fn(StorageRule) -> String| config.storage_rule.map(part);
    let rows = [
        ("gc-grace", Some(format_ms(config.gc_grace_ms))),
        ("gc-pressure", Some(config.gc_pressure_percent.map_or("off".to_owned(), |percent| format!("{percent}%")))),
        ("gc-pressure-grace", Some(format_ms(config.gc_pressure_grace_ms))),
        (
            "history-window",
            config.history_window_ms.map(|ms| if ms == 0 { "off".to_owned() } else { format_ms(ms) } + warning),
        ),
        ("out-after", Some(format_ms(config.out_after_ms))),
        ("failures", config.failures.map(|failures| failures.to_string())),
        ("placement", config.placement.clone()),
        ("redundancy", config.redundancy.clone()),
        ("dedup", rule_setting(|rule| rule.dedup.to_string())),
        ("average-chunk", rule_setting(|rule| rule.average_chunk.to_string())),
        ("compression", rule_setting(|rule| rule.compression.to_string())),
        (
            "inline-limit",
            config.inline_limit.clone().map(|limit| limit.parse().map_or(limit, |bytes| ByteSize(bytes).to_string())),
        ),
        ("minio-defaults", config.minio_defaults.map(on_or_off)),
        ("own-buckets", config.own_buckets.map(on_or_off)),
    ];
    rows.into_iter().filter_map(|(name, value)| Some(format!("{name:<19}{}\n", value?))).collect()
}

/// Runs `cairn quota ...`.
///
/// # Errors
/// The admin API request fails.
#[inline(never)]
pub fn run_quota(command: QuotaArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_quota_unboxed(command))
}

async fn run_quota_unboxed(mut command: QuotaArgs) -> Result<()> {
    if !command.user {
        command.endpoint.select_alias_and_reduce_to_bucket(&mut command.name)?;
    }
    let QuotaArgs { name, user, bytes, objects, remove, endpoint } = &command;
    ensure!(!name.is_empty() && !name.contains(['/', '?', '#', '%']), "{name:?} is not a valid user name");
    let is_set = bytes.is_some() || objects.is_some();
    let bytes = bytes.map(|size| size.as_u64());
    if *user {
        let set_call =
            routes::set_user_quota(name).with_optional_query("bytes", bytes).with_optional_query("objects", *objects);
        let call = if *remove {
            routes::remove_user_quota(name)
        } else if is_set {
            set_call
        } else {
            routes::user_quota(name)
        };
        return endpoint.call_and_print(call, |response| render_quota(name, &response.quota)).await.map(drop);
    }
    let set_call = routes::set_quota(name).with_optional_query("bytes", bytes).with_optional_query("objects", *objects);
    let call = if *remove {
        routes::remove_quota(name)
    } else if is_set {
        set_call
    } else {
        routes::quota(name)
    };
    endpoint.call_and_print(call, |response| render_quota(name, &response.quota)).await.map(drop)
}

fn render_quota(name: &str, quota: &settings::QuotaReport) -> String {
    let Some(is_counted) = quota.counted else { return format!("{name} has no quota\n") };
    let row = |name: &str, used: Option<u64>, limit: Option<u64>| {
        format!(
            "{name:<9}{} of {}\n",
            used.unwrap_or(0),
            limit.map_or("unlimited".to_owned(), |limit| limit.to_string())
        )
    };
    let note = "Existing objects are still being counted. Until that finishes, writes may exceed the quota.\n";
    row("bytes", quota.used_bytes, quota.bytes)
        + &row("objects", quota.used_objects, quota.objects)
        + if is_counted { "" } else { note }
}

/// Runs `cairn clock ...`.
///
/// # Errors
/// The admin API request fails, or a group does not confirm the reset.
#[inline(never)]
pub fn run_clock(command: ClockCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_clock_unboxed(command))
}

async fn run_clock_unboxed(command: ClockCommand) -> Result<()> {
    let (endpoint, call) = match &command {
        ClockCommand::Show { endpoint } => (endpoint, routes::clock()),
        ClockCommand::Reset { endpoint } => (endpoint, routes::reset_clock()),
    };
    let row = |clock: &settings::GroupClockReport| {
        let ahead = clock.ahead_ms.map_or("?".to_owned(), |ahead| format!("{:.1} s", ahead as f64 / 1000.0));
        format!("{:<7}{:<27}{ahead}\n", clock.group, clock.time.as_deref().unwrap_or("no response"))
    };
    let heading = format!("{:<7}{:<27}AHEAD OF THE GATEWAY\n", "GROUP", "TIME");
    let clocks =
        endpoint.call_and_print(call, |clocks| heading + &clocks.groups.iter().map(row).collect::<String>()).await?;
    let unconfirmed = clocks.groups.iter().filter(|clock| clock.time.is_none()).count();
    ensure!(
        unconfirmed == 0 || matches!(command, ClockCommand::Show { .. }),
        "{unconfirmed} of {} groups did not confirm the reset; see `cairn status`, and reset again",
        clocks.groups.len()
    );
    Ok(())
}
