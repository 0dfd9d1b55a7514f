//! Overview page: health, the last backup, capacity and traffic. Without `admin:ServerInfo` it shows only the user's
//! number of buckets.

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::status::{HealthReport, ReportedBackup};
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_base::types::now_ms;
use maud::{Markup, html};

use super::cluster::{self, NodeOrDisk};
use super::{SERVER_INFO, authorize_admin_action, is_admin_action_allowed, largest_buckets, plots, space};
use crate::formatting::{format_duration, format_size, render_time};
use crate::language::{format_number, t, tf};
use crate::{CONSOLE_ROOT, ConsolePage, ConsoleRequest, console_url, quick_start};

/// The number of disks shown under capacity.
const MAX_SHOWN_DISKS: usize = 6;

/// The number of buckets up to which a user's buckets are counted.
const MAX_COUNTED_BUCKETS: &str = "1000";

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let is_administrator = is_admin_action_allowed(request, SERVER_INFO);
    let is_poll = request.query_param_or_empty("poll") == "1";
    // Polls update only the administrator's figures. They are not logged: an open tab would fill the audit log.
    if is_poll {
        authorize_admin_action(request, SERVER_INFO)?;
        request.trail().suppress_line();
    }
    let buckets = if is_poll { None } else { count_buckets(request).await };
    let getting_started = html! {
        @if buckets == Some((0, false)) {
            p.notice { (t("There are no buckets yet.")) " " a href=(CONSOLE_ROOT) { (t("Create one in the console")) } }
            (quick_start::render_quick_start_if_allowed(request))
        }
    };
    let content = if is_administrator {
        let status = tokio::time::timeout(
            cluster::STATUS_TIMEOUT,
            api::fetch_health_report(&request.gateway, authorize_admin_action(request, SERVER_INFO)?),
        );
        let status = status.await.ok().and_then(Result::ok);
        let largest_buckets = match buckets {
            Some((0, _)) => html! {},
            _ if is_poll => html! {},
            _ => Box::pin(largest_buckets::render_table(request)).await,
        };
        html! {
            (cluster::render_live_heading(t("Overview"), status.as_ref()))
            div id="advice" data-live {
                @if let Some(status) = &status { (cluster::render_problems(status)) }
                (render_last_backup(status.as_ref().and_then(|status| status.backup)))
            }
            (getting_started)
            div id="capacity" data-live { @if let Some(status) = &status { (cluster::render_totals(status)) (render_capacity(status)) } }
            (largest_buckets)
            div id="traffic" data-live { (plots::render_traffic_plots()) }
        }
    } else {
        let count = buckets
            .map(|(count, is_partial)| format!("{}{}", if is_partial { "≥ " } else { "" }, format_number(count)));
        html! {
            h1 { (t("Overview")) }
            (getting_started)
            dl.totals {
                div.card { dt { (t("Buckets")) } dd { a href=(CONSOLE_ROOT) { (count.as_deref().unwrap_or(t("unknown"))) } } }
                @for name in [t("Health"), t("Capacity"), t("Traffic")] { div.card { dt { (name) } dd.unknown { (t("unknown")) } } }
            }
            p.hint.footnote { (t("Health, capacity and traffic require the permission admin:ServerInfo.")) }
        }
    };
    Ok(ConsolePage { title: t("Overview").to_owned(), content })
}

/// Returns the number of buckets that the user can list, and whether there are more.
async fn count_buckets(request: &ConsoleRequest) -> Option<(u64, bool)> {
    let listing =
        Box::pin(request.call_s3_xml_unaudited(S3Call::get("", "").with_query("max-buckets", MAX_COUNTED_BUCKETS)));
    let list = tokio::time::timeout(cluster::STATUS_TIMEOUT, listing).await.ok()?.ok()?;
    let count = list.child("Buckets").map_or(0, |buckets| buckets.children.len());
    Some((count as u64, !list.child_text("ContinuationToken").is_empty()))
}

/// Renders the time of the last completed backup. `backup` is `None` if the cluster did not report it.
fn render_last_backup(backup: Option<ReportedBackup>) -> Markup {
    let completed_ms = backup.and_then(|backup| backup.last_completed_ms);
    html! {
        p.notice.caution[completed_ms.is_none()] {
            @if let Some(at_ms) = completed_ms {
                (t("Last completed backup:")) " " (render_time(&format_iso_8601(at_ms)))
                " (" (tf("{length} ago", &[("length", &format_duration(now_ms().saturating_sub(at_ms) / 1000))])) "). "
            } @else if backup.is_some() {
                (t("No backup of this cluster has completed.")) " "
            } @else {
                (t("Last completed backup:")) " " (t("unknown")) ". "
            }
            @if backup.is_some_and(|backup| backup.running) { (t("A backup is running.")) " " }
            a href=(console_url("protection", &[])) { (t("Backup and replication")) }
        }
    }
}

/// Renders the fullest disks. Disks may share a file system, so their sizes are not added up.
fn render_capacity(status: &HealthReport) -> Markup {
    let all_disks = &status.disks;
    let mut disks: Vec<_> = all_disks.iter().filter(|disk| disk.capacity.unwrap_or(0) > 0).collect();
    disks.sort_by_key(|disk| std::cmp::Reverse(disk.used.unwrap_or(0) / (disk.capacity.unwrap_or(0) / 100).max(1)));
    disks.truncate(MAX_SHOWN_DISKS);
    html! {
        h2.part { (t("Capacity")) }
        p.hint {
            @if disks.len() < all_disks.len() { (tf("The fullest {shown} of {count} disks.", &[("shown", &disks.len()), ("count", &all_disks.len())])) " " }
            (t("Each bar shows a disk's whole file system.")) " "
            a href=(console_url("cluster", &[])) { (t("Nodes and disks")) }
        }
        div.machines.capacity { @for disk in disks {
            @let unit = NodeOrDisk::from_disk(disk);
             @let free = disk.capacity.unwrap_or(0).saturating_sub(disk.used.unwrap_or(0));
            div.card.machine {
                div.row { strong { (tf("{size} free", &[("size", &format_size(free))])) } (unit.state_badge()) }
                (cluster::render_usage_bar(disk))
                p.hint { (unit.title()) " · " (cluster::node_address(status, disk.node)) }
            }
        } }
        (space::render_space_table(&status.space_holders, all_disks.iter().any(|disk| disk.nearly_full == Some(true))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreported_backup_is_unknown_and_not_missing() {
        assert!(render_last_backup(None).into_string().contains("Last completed backup: unknown."));
        assert!(render_last_backup(Some(ReportedBackup::default())).into_string().contains("No backup"));
    }
}
