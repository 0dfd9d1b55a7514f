//! Overview page: health, the last backup, capacity and traffic. Without `admin:ServerInfo` it shows only the user's
//! number of buckets.

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::status::{Backup, Status};
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_base::types::now_ms;
use maud::{Markup, html};

use super::cluster::{self, Unit};
use super::{SERVER_INFO, admit, is_allowed, plots, space};
use crate::formatting::{duration, size, time};
use crate::language::{grouped, t, tf};
use crate::{ConsoleRequest, HOME, Page, link, quick_start};

/// The number of disks shown under capacity.
const MAX_DISKS: usize = 6;

/// The number of buckets up to which a user's buckets are counted.
const MAX_BUCKETS: &str = "1000";

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (is_administrator, is_poll) = (is_allowed(visit, SERVER_INFO), visit.param("poll") == "1");
    // Polls update only the administrator's figures. They are not logged: an open tab would fill the audit log.
    if is_poll {
        admit(visit, SERVER_INFO)?;
        visit.trail().forget();
    }
    let buckets = if is_poll { None } else { count_buckets(visit).await };
    let start = html! {
        @if buckets == Some((0, false)) {
            p.notice { (t("There are no buckets yet.")) " " a href=(HOME) { (t("Create one in the console")) } }
            (quick_start::show(visit))
        }
    };
    let content = if is_administrator {
        let status = tokio::time::timeout(cluster::TIMEOUT, api::status(&visit.gateway, admit(visit, SERVER_INFO)?));
        let status = status.await.ok().and_then(Result::ok);
        html! {
            (cluster::live_heading(t("Overview"), status.as_ref()))
            div id="advice" data-live {
                @if let Some(status) = &status { (cluster::problems(status)) }
                (last_backup(status.as_ref().and_then(|status| status.backup)))
            }
            (start)
            div id="capacity" data-live { @if let Some(status) = &status { (cluster::figures(status)) (capacity(status)) } }
            div id="traffic" data-live { (plots::show()) }
        }
    } else {
        let count =
            buckets.map(|(count, is_partial)| format!("{}{}", if is_partial { "≥ " } else { "" }, grouped(count)));
        html! {
            h1 { (t("Overview")) }
            (start)
            dl.totals {
                div.card { dt { (t("Buckets")) } dd { a href=(HOME) { (count.as_deref().unwrap_or(t("unknown"))) } } }
                @for name in [t("Health"), t("Capacity"), t("Traffic")] { div.card { dt { (name) } dd.unknown { (t("unknown")) } } }
            }
            p.hint.footnote { (t("Health, capacity and traffic require the permission admin:ServerInfo.")) }
        }
    };
    Ok(Page { title: t("Overview").to_owned(), content })
}

/// Returns the number of buckets that the user can list, and whether there are more.
async fn count_buckets(visit: &ConsoleRequest) -> Option<(u64, bool)> {
    let listing = Box::pin(visit.read_unrecorded(Call::get("", "").with("max-buckets", MAX_BUCKETS)));
    let list = tokio::time::timeout(cluster::TIMEOUT, listing).await.ok()?.ok()?;
    let count = list.find("Buckets").map_or(0, |buckets| buckets.children.len());
    Some((count as u64, !list.get("ContinuationToken").is_empty()))
}

/// Renders the time of the last completed backup. `backup` is `None` if the cluster did not report it.
fn last_backup(backup: Option<Backup>) -> Markup {
    let completed_ms = backup.and_then(|backup| backup.last_completed_ms);
    html! {
        p.notice.caution[completed_ms.is_none()] {
            @if let Some(at_ms) = completed_ms {
                (t("Last completed backup:")) " " (time(&iso_8601(at_ms)))
                " (" (tf("{length} ago", &[("length", &duration(now_ms().saturating_sub(at_ms) / 1000))])) "). "
            } @else if backup.is_some() {
                (t("No backup of this cluster has completed.")) " "
            } @else {
                (t("Last completed backup:")) " " (t("unknown")) ". "
            }
            @if backup.is_some_and(|backup| backup.running) { (t("A backup is running.")) " " }
            a href=(link("protection", &[])) { (t("Backup and replication")) }
        }
    }
}

/// Renders the fullest disks. Disks may share a file system, so their sizes are not added up.
fn capacity(status: &Status) -> Markup {
    let all = &status.disks;
    let mut disks: Vec<_> = all.iter().filter(|disk| disk.capacity.unwrap_or(0) > 0).collect();
    disks.sort_by_key(|disk| std::cmp::Reverse(disk.used.unwrap_or(0) / (disk.capacity.unwrap_or(0) / 100).max(1)));
    disks.truncate(MAX_DISKS);
    html! {
        h2.part { (t("Capacity")) }
        p.hint {
            @if disks.len() < all.len() { (tf("The fullest {shown} of {count} disks.", &[("shown", &disks.len()), ("count", &all.len())])) " " }
            (t("Each bar shows a disk's whole file system.")) " "
            a href=(link("cluster", &[])) { (t("Nodes and disks")) }
        }
        div.machines.capacity { @for disk in disks {
            @let (unit, free) = (Unit::disk(disk), disk.capacity.unwrap_or(0).saturating_sub(disk.used.unwrap_or(0)));
            div.card.machine {
                div.row { strong { (tf("{size} free", &[("size", &size(free))])) } (unit.badge()) }
                (cluster::fill(disk))
                p.hint { (unit.title()) " · " (cluster::address(status, disk.node)) }
            }
        } }
        (space::holders(&status.space_holders))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreported_backup_is_unknown_and_not_missing() {
        assert!(last_backup(None).into_string().contains("Last completed backup: unknown."));
        assert!(last_backup(Some(Backup::default())).into_string().contains("No backup"));
    }
}
