//! Logging setup: human-readable lines or JSON, always on standard error. Logging never blocks or fails.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;

use anyhow::{Context, Result};
use cairn_cli_common::{errln, log_output, log_subscriber};
use tracing_subscriber::EnvFilter;

use crate::options::LogFormat;

/// Log targets of earlier releases, and the modules that now log in their place. `RUST_LOG` accepts both.
const MOVED_TARGETS: &[(&str, &str)] = &[
    ("cairn::ending", "cairn_cli_common::shutdown"),
    ("cairn_gateway::access_log", "cairn_gateway_server::access_log"),
    ("cairn_gateway::acl", "cairn_gateway_protocol::acl"),
    ("cairn_gateway::admin", "cairn_gateway_admin::api"),
    ("cairn_gateway::audit", "cairn_gateway_core::audit"),
    ("cairn_gateway::console", "cairn_gateway_console"),
    ("cairn_gateway::cors", "cairn_gateway_protocol::cors"),
    ("cairn_gateway::data", "cairn_gateway_data"),
    ("cairn_gateway::error", "cairn_gateway_protocol::error"),
    ("cairn_gateway::events", "cairn_gateway_events"),
    ("cairn_gateway::gate", "cairn_gateway_core::gate"),
    ("cairn_gateway::gateway", "cairn_gateway_core::gateway"),
    ("cairn_gateway::iam", "cairn_gateway_admin::iam"),
    ("cairn_gateway::inventory", "cairn_gateway_ops::inventory"),
    ("cairn_gateway::middleware", "cairn_gateway_server::middleware"),
    ("cairn_gateway::middleware", "cairn_gateway_server::api"),
    ("cairn_gateway::minio", "cairn_gateway_admin::minio"),
    ("cairn_gateway::ops", "cairn_gateway_ops"),
    ("cairn_gateway::request", "cairn_gateway_core::request"),
    ("cairn_gateway::server", "cairn_gateway_server::server"),
    ("cairn_gateway::server::tls", "cairn_gateway_server::tls"),
    ("cairn_gateway::sse", "cairn_gateway_sse"),
    ("cairn_gateway::sts", "cairn_gateway_admin::sts"),
    ("cairn_gateway::sts", "cairn_gateway_federation"),
    ("cairn_gateway::tags", "cairn_gateway_protocol::tags"),
    ("cairn_gateway::users", "cairn_gateway_core::users"),
    ("cairn_gateway::website", "cairn_gateway_protocol::website"),
    ("cairn_gateway_server::middleware", "cairn_gateway_server::api"),
    ("cairn_gateway_server::middleware", "cairn_gateway_server::cors"),
    ("cairn_storage::ballast", "cairn_storage_base::ballast"),
    ("cairn_storage::chunk", "cairn_storage_chunk"),
    ("cairn_storage::client", "cairn_storage_api::client"),
    ("cairn_storage::client", "cairn_storage_net::remote"),
    ("cairn_storage::cluster", "cairn_storage_net::cluster"),
    ("cairn_storage::raft", "cairn_storage_raft"),
    ("cairn_storage::repair", "cairn_storage_repair"),
    ("cairn_storage::server", "cairn_storage_net::server"),
];

/// Modules that left a crate or the binary's top level after release 0.4.0, and their targets now. It applies to the
/// results of [`MOVED_TARGETS`] too.
const REGROUPED_TARGETS: &[(&str, &str)] = &[
    ("cairn::descriptors", "cairn::startup::descriptors"),
    ("cairn::first_start", "cairn::startup::first_start"),
    ("cairn::kms", "cairn::secrets::kms"),
    ("cairn::process", "cairn::startup::process"),
    ("cairn::provision", "cairn::startup::provision"),
    ("cairn::readiness", "cairn::startup::readiness"),
    ("cairn::ready_file", "cairn::startup::ready_file"),
    ("cairn::rejoin", "cairn::startup::rejoin"),
    ("cairn::self_signed", "cairn::startup::self_signed"),
    ("cairn::serve", "cairn::startup::serve"),
    ("cairn_gateway_admin::api::backup", "cairn_gateway_maintenance::routes::backup"),
    ("cairn_gateway_admin::api::restore", "cairn_gateway_maintenance::routes::restore"),
    ("cairn_gateway_admin::api::restore::cluster", "cairn_gateway_maintenance::restore::cluster"),
    ("cairn_gateway_admin::api::rotate", "cairn_gateway_maintenance::rotate"),
    ("cairn_gateway_admin::history", "cairn_gateway_history"),
    ("cairn_gateway_admin::iam", "cairn_gateway_iam::iam"),
    ("cairn_gateway_admin::identities", "cairn_gateway_iam::identities"),
    ("cairn_gateway_admin::minio", "cairn_gateway_minio"),
    ("cairn_gateway_admin::sts", "cairn_gateway_iam::sts"),
    ("cairn_storage::node", "cairn_storage_node::node"),
];

/// Modules that log and were renamed after release 0.4.0, and their targets now. It applies to the results of
/// [`REGROUPED_TARGETS`] too.
const RENAMED_TARGETS: &[(&str, &str)] = &[
    ("cairn_gateway_data::read::findings", "cairn_gateway_data::read::diagnosis"),
    ("cairn_gateway_iam::sts::code", "cairn_gateway_iam::sts::oidc_login"),
    ("cairn_storage_node::node::inner", "cairn_storage_node::node::state"),
    ("cairn_storage_repair::walk", "cairn_storage_repair::scan"),
];

/// Rewrites `RUST_LOG` directives so that they select the same messages as in earlier releases.
fn with_current_targets(directives: &str) -> String {
    let regrouped = with_renamed_target_directives(REGROUPED_TARGETS, &with_moved_targets(directives));
    with_renamed_target_directives(RENAMED_TARGETS, &regrouped)
}

/// Repeats each directive for the modules of `table` that it selected. A target selects by prefix, so it may name
/// such a module, a module within it, or a parent that the module has left.
fn with_renamed_target_directives(table: &[(&str, &str)], directives: &str) -> String {
    let mut directives_by_target: Vec<(&str, &str)> = directives
        .split(',')
        .map(str::trim)
        .map(|directive| directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len())))
        .collect();
    // Of two directives for one target the later applies, so the more specific one must come last.
    directives_by_target.sort_by_key(|(target, _)| target.len());
    let translated = directives_by_target.into_iter().flat_map(|(target, condition)| {
        table.iter().filter_map(move |(old, new)| match target.strip_prefix(old) {
            Some(child) => Some(format!("{new}{child}{condition},")),
            None => (old.starts_with(target) && !new.starts_with(target)).then(|| format!("{new}{condition},")),
        })
    });
    translated.collect::<String>() + directives
}

/// Rewrites `RUST_LOG` directives: each one that names a moved module, or a module within it, is repeated for the new
/// target. The added directives come first, so that one which names the new target itself takes precedence.
fn with_moved_targets(directives: &str) -> String {
    let translated = directives.split(',').flat_map(|directive| {
        MOVED_TARGETS.iter().filter_map(move |(old, new)| {
            let rest = directive.trim().strip_prefix(old)?;
            (rest.is_empty() || rest.starts_with([':', '=', '['])).then(|| format!("{new}{rest},"))
        })
    });
    translated.collect::<String>() + directives
}

/// Starts logging. `RUST_LOG` chooses what is logged; by default, `info` and above. One line per request is at `debug`:
/// `RUST_LOG=info,cairn_gateway_server::middleware=debug`.
pub fn start(format: LogFormat) -> Result<()> {
    log_output::start().context("failed to start the log")?;
    std::panic::set_hook(Box::new(report_panic));
    // openraft logs every step of every election. Cairn logs the parts that an operator needs itself.
    install_subscriber(format, "info,openraft=error");
    Ok(())
}

/// Starts logging for a command that runs a node only briefly. By default, it logs `warn` and above. Its lines are not
/// queued, so that they stay in order with its prompts.
pub fn start_for_warnings() {
    install_subscriber(LogFormat::Human, "warn,openraft=error");
}

fn install_subscriber(format: LogFormat, default: &str) {
    let directives = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let configured = directives.and_then(|directives| EnvFilter::try_new(with_current_targets(&directives)).ok());
    let filter = configured.unwrap_or_else(|| EnvFilter::new(default));
    // Silence h2 below `error`: any anonymous client can trigger its warnings, and its lower levels log signed URLs.
    let filter = "h2=error".parse().into_iter().fold(filter, EnvFilter::add_directive);
    // Keep the span with the request id, also if RUST_LOG names only other targets.
    let filter = "cairn_storage_base::request_context=error".parse().into_iter().fold(filter, EnvFilter::add_directive);
    // Silence the broker clients: they repeat failures that are already logged with the event, and their traces include
    // credentials.
    let clients = ["async_nats=off", "rskafka=off", "rumqttc=off", "tokio_postgres=off"];
    let filter = clients.into_iter().flat_map(str::parse).fold(filter, EnvFilter::add_directive);
    log_subscriber::install(filter, matches!(format, LogFormat::Json));
}

/// Prints a server's message on standard output, after the lines logged so far. Waits only briefly for a blocked stream.
pub async fn print_after_log(message: String) {
    flush().await;
    log_output::queue_for_stdout((message + "\n").as_bytes());
    flush().await;
}

/// Waits briefly until the lines logged so far are written.
pub async fn flush() {
    // This fails only if the runtime is shutting down.
    let _ = tokio::task::spawn_blocking(log_output::flush).await;
}

/// Replaces the default hook, which would wait for a blocked standard error for ever.
fn report_panic(panic: &PanicHookInfo<'_>) {
    errln!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        errln!("stack backtrace:\n{backtrace}");
    }
    // The panic may end the process.
    log_output::flush();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_for_a_moved_module_also_applies_to_its_new_target() {
        for (directives, added) in [
            ("", ""),
            ("info,cairn_storage=debug,cairn_storage::node=off", ""),
            ("warn,cairn_storage::raft=debug", "cairn_storage_raft=debug,"),
            ("cairn_storage::chunk", "cairn_storage_chunk,"),
            ("cairn_gateway::ops::object=trace", "cairn_gateway_ops::object=trace,"),
            ("cairn_gateway::gateway=off", "cairn_gateway_core::gateway=off,"),
        ] {
            assert_eq!(with_moved_targets(directives), format!("{added}{directives}"));
        }
    }

    #[test]
    fn a_filter_still_selects_the_modules_that_left_its_target() {
        for (directives, added) in [
            ("info,cairn=debug,cairn_gateway=debug,cairn_storage=debug", ""),
            ("cairn::serve=debug", "cairn::startup::serve=debug,"),
            ("cairn_storage::node::disk[span]=off", "cairn_storage_node::node::disk[span]=off,"),
            (
                "cairn_gateway_admin::api::restore",
                "cairn_gateway_maintenance::routes::restore,cairn_gateway_maintenance::restore::cluster,",
            ),
            ("cairn_gateway::iam=off", "cairn_gateway_iam::iam=off,cairn_gateway_admin::iam=off,"),
            (
                "cairn_storage::node=off,cairn_storage::=debug",
                "cairn_storage_node::node=debug,cairn_storage_node::node=off,",
            ),
        ] {
            assert_eq!(with_current_targets(directives), format!("{added}{directives}"));
        }
        let whole_crate = with_current_targets("cairn_gateway_admin=debug");
        for target in ["iam::sts", "history", "minio", "maintenance::rotate"] {
            assert!(whole_crate.contains(&format!("cairn_gateway_{target}=debug,")), "{whole_crate}");
        }
    }

    #[test]
    fn a_filter_for_a_renamed_module_applies_under_each_of_its_earlier_paths() {
        for (old, new) in [
            ("cairn_gateway::data::read::findings", "cairn_gateway_data::read::diagnosis"),
            ("cairn_gateway_data::read::findings", "cairn_gateway_data::read::diagnosis"),
            ("cairn_gateway::sts::code", "cairn_gateway_iam::sts::oidc_login"),
            ("cairn_gateway_admin::sts::code", "cairn_gateway_iam::sts::oidc_login"),
            ("cairn_gateway_iam::sts::code", "cairn_gateway_iam::sts::oidc_login"),
            ("cairn_storage::node::inner", "cairn_storage_node::node::state"),
            ("cairn_storage::node::inner::maps", "cairn_storage_node::node::state::maps"),
            ("cairn_storage_node::node::inner", "cairn_storage_node::node::state"),
            ("cairn_storage::repair::walk", "cairn_storage_repair::scan"),
            ("cairn_storage_repair::walk", "cairn_storage_repair::scan"),
        ] {
            let directives = with_current_targets(&format!("warn,{old}=debug"));
            assert!(directives.starts_with(&format!("{new}=debug,")), "{directives}");
        }
    }
}
