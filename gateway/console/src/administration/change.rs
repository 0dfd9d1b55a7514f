//! Drain, undrain and remove pages. They preview the change with the code that applies it, then call the admin API.

use std::collections::HashSet;

use cairn_gateway_admin::api;
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState};
use http::Method;
use maud::{Markup, html};
use serde_json::Value;

use super::cluster::Unit;
use super::{DECOMMISSION, ROOT_ONLY, admit, by_id, crumbs, input, items, number};
use crate::language::{t, tf, tn};
use crate::{ConsoleRequest, Done, Page, form, link};

fn named<'a>(visit: &ConsoleRequest<'_>, status: &'a Value) -> Result<Unit<'a>, S3Error> {
    let nodes = items(&status["nodes"]).iter().map(|node| Unit::node(status, node));
    let mut units = nodes.chain(items(&status["disks"]).iter().map(Unit::disk));
    let found = units.find(|unit| unit.kind == visit.param("kind") && unit.id == visit.param("id"));
    found.ok_or_else(|| S3Error::with(Code::InvalidArgument, t("The cluster has no such node or disk.")))
}

fn admit_to_change(visit: &ConsoleRequest<'_>) -> Result<Pass, S3Error> {
    admit(visit, if matches!(visit.param("action"), "drain" | "undrain") { DECOMMISSION } else { ROOT_ONLY })
}

pub(super) async fn show(visit: &ConsoleRequest<'_>) -> Result<Page, S3Error> {
    let (pass, action) = (admit_to_change(visit)?, visit.param("action"));
    let status = api::status(visit.gateway, pass).await?;
    let unit = named(visit, &status)?;
    let preview = |force| {
        let asked = api::cluster_change(unit.kind, &format!("{}/{action}", unit.id), force);
        asked.map(|(target, change)| api::preview(visit.gateway, pass, target, change))
    };
    let mut after = preview(false)?.await;
    let is_forced = action == "remove" && !unit.is_up && after.is_err();
    if is_forced {
        after = preview(true)?.await;
    }
    let (verb, effect) = match action {
        "drain" => (
            t("Drain"),
            t(
                "The node or disk stops receiving new data, and its chunks and metadata move to the other disks. The cluster keeps serving requests. Undrain reverses this.",
            ),
        ),
        "undrain" => {
            (t("Undrain"), t("The node or disk accepts data again, and its share of the chunks is copied back to it."))
        }
        _ => (
            t("Remove"),
            t(
                "The node or disk leaves the cluster permanently, and its data is never read again. This cannot be undone.",
            ),
        ),
    };
    let (title, back) = (format!("{verb}: {}", unit.title()), link("cluster", &[]));
    let chunks = unit.disks.iter().map(|disk| number(disk, "chunks")).sum();
    let content = html! {
        (crumbs(&back, t("Cluster"), &unit.title()))
        h1 { (title) }
        section.card {
            h2 { (t("What will happen")) }
            p { (effect) }
            @if action == "drain" && unit.is_up { p { (tn("It currently holds {count} chunk.", "It currently holds {count} chunks.", chunks)) } }
            @match &after {
                Err(error) => {
                    div.notice.bad { p { (t("The cluster cannot make this change right now.")) } p lang="en" { (error.message()) } }
                    a.button href=(unit.link(action)) { (t("Check again")) }
                }
                Ok(after) => {
                    (consequences(&status, after))
                    @if action == "drain" && may_lack_space(&status, &unit) {
                        p.notice.caution { (t("The other disks may not have enough free space for its data.")) }
                    }
                    (form::post(&unit.link(action), "", html! {
                        @if is_forced || action == "remove" && may_hold_last_copy(&status, &unit) {
                            p.notice.bad { (t("This node or disk was not drained. Data that has no copy elsewhere will be lost.")) }
                            (input(visit, &tf("Type {name} to confirm", &[("name", &unit.name)]), "force"))
                        }
                        div.actions { button class=(if action == "remove" { "bad" } else { "main" }) { (verb) } a.button href=(back) { (t("Cancel")) } }
                    }))
                }
            }
        }
        p.hint.long { (t("Equivalent command:")) " " code { "cairn " (unit.kind.trim_end_matches('s')) " " (action) " " (unit.id) @if is_forced { " --force" } } }
    };
    Ok(Page { title, content })
}

fn takes_data(disk: &Value) -> bool {
    disk["state"] == "active" && disk["up"] == true
}

/// Estimates whether the other disks lack the free space to take the data of the node or disk being drained. The sizes
/// are those of whole file systems, which a disk may share with other disks and other files.
fn may_lack_space(status: &Value, unit: &Unit<'_>) -> bool {
    let others = items(&status["disks"]).iter().filter(|disk| takes_data(disk) && !unit.disks.contains(disk));
    let free = others.map(|disk| number(disk, "capacity").saturating_sub(number(disk, "used")));
    let used = unit.disks.iter().map(|disk| number(disk, "used"));
    used.fold(0, u64::saturating_add) > free.fold(0, u64::saturating_add)
}

/// Returns whether the node or disk to be removed may hold the last copy of a chunk. This is possible because, under
/// rendezvous hashing, the admin API allows removing a disk that is marked out, even before its chunks have been
/// re-replicated.
fn may_hold_last_copy(status: &Value, unit: &Unit<'_>) -> bool {
    let is_copying = number(status, "queued_repairs") > 0 || number(status, "misplaced") > 0;
    let is_unknown = status["checking"] == true || status["health"] == "unavailable";
    (is_copying || is_unknown) && unit.disks.iter().any(|disk| disk["state"] == "out")
}

fn consequences(status: &Value, after: &ClusterMap) -> Markup {
    let is_up = |id: DiskId| by_id(&status["disks"], &Value::from(id.to_string()))["up"] == true;
    let active: Vec<_> = after.disks.iter().filter(|disk| disk.state == DiskState::Active && is_up(disk.id)).collect();
    let nodes = active.iter().map(|disk| disk.node).collect::<HashSet<_>>().len();
    let (now, then) = (number(status, "copies"), after.copies() as u64);
    let scheme = after.layout.scheme();
    html! {
        dl.outcome {
            @if let Some(scheme) = scheme { div { dt { (t("Erasure coding")) } dd { (scheme.to_string()) } } }
            @else { div { dt { (t("Copies of each chunk")) } dd { (now) " → " (then) } } }
            div { dt { (t("Disks accepting data")) } dd { (items(&status["disks"]).iter().filter(|disk| takes_data(disk)).count()) " → " (active.len()) } }
        }
        @if scheme.is_some_and(|scheme| active.len() < scheme.width()) {
            p.notice.caution { (t("Afterwards, too few disks remain for all shards. Add a replacement first if you can.")) }
        }
        @if then < now || active.len() < after.copies() || nodes < 3 && items(&status["nodes"]).len() >= 3 {
            p.notice.caution { (t("Afterwards, one more failure can stop the cluster. Add a replacement first if you can.")) }
        }
    }
}

pub(super) async fn act(visit: &ConsoleRequest<'_>) -> Result<Done, S3Error> {
    let status = api::status(visit.gateway, admit_to_change(visit)?).await?;
    let unit = named(visit, &status)?;
    let mut call = Call::new(Method::POST, "", &format!("{}/{}/{}", unit.kind, unit.id, visit.param("action")));
    if let Some(typed) = visit.form.get("force") {
        if typed.trim() != unit.name {
            return Err(S3Error::with(Code::InvalidArgument, t("The name does not match. Nothing was changed.")));
        }
        // Do not force out a node or disk that has come back since the page was shown.
        if !unit.is_up {
            call = call.with("force", "");
        }
    }
    visit.admin(call).await?;
    Ok(Done::Next(link("cluster", &[("done", "saved")])))
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::{DiskEntry, NodeId};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_disk_that_is_down_takes_no_data_and_offers_no_free_space() {
        let entry = |node| DiskEntry { id: DiskId::random(), node: NodeId(node), weight: 1, state: DiskState::Active };
        let mut after = ClusterMap { disks: (0..4).map(entry).collect(), ..ClusterMap::default() };
        after.disks[0].state = DiskState::Draining;
        let disk = |disk: &DiskEntry| json!({ "id": disk.id.to_string(), "state": "active", "up": true, "capacity": 10, "used": 7 });
        let mut status = json!({ "copies": 3, "disks": after.disks.iter().map(disk).collect::<Vec<_>>() });
        for (is_down, disks) in [(false, "4 → 3"), (true, "3 → 2")] {
            status["disks"][3]["up"] = Value::Bool(!is_down);
            let said = consequences(&status, &after).into_string();
            assert!(said.contains(disks) && said.contains("one more failure") == is_down, "{said}");
            assert_eq!(may_lack_space(&status, &Unit::disk(&status["disks"][0])), is_down);
        }
    }

    #[test]
    fn a_disk_marked_out_may_hold_the_last_copy_until_repair_is_done() {
        let (out, draining) = (json!({ "state": "out" }), json!({ "state": "draining" }));
        for status in [json!({ "queued_repairs": 1 }), json!({ "misplaced": 1 }), json!({ "checking": true })] {
            assert!(may_hold_last_copy(&status, &Unit::disk(&out)));
            assert!(!may_hold_last_copy(&status, &Unit::disk(&draining)));
        }
        assert!(!may_hold_last_copy(&json!({ "health": "degraded" }), &Unit::disk(&out)));
    }
}
