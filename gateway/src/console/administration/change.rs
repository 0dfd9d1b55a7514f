//! Drain, undrain and remove: first a page that says what would happen, by the code that would do it; then the admin API.

use std::collections::HashSet;

use cairn_storage::types::{ClusterMap, DiskState};
use http::Method;
use maud::{Markup, html};
use serde_json::Value;

use super::cluster::Unit;
use super::{admit, crumbs, input, items, number};
use crate::admin;
use crate::console::ask::Call;
use crate::console::language::{t, tf, tn};
use crate::console::{Done, Page, Visit, form, link};
use crate::error::{Code, S3Error};

fn named<'a>(visit: &Visit<'_>, status: &'a Value) -> Result<Unit<'a>, S3Error> {
    let nodes = items(&status["nodes"]).iter().map(|node| Unit::node(status, node));
    let mut units = nodes.chain(items(&status["disks"]).iter().map(Unit::disk));
    let found = units.find(|unit| unit.kind == visit.param("kind") && unit.id == visit.param("id"));
    found.ok_or_else(|| S3Error::with(Code::InvalidArgument, t("The cluster has no such node or disk.")))
}

pub(super) async fn show(visit: &Visit<'_>) -> Result<Page, S3Error> {
    let (pass, action) = (admit(visit)?, visit.param("action"));
    let status = admin::status(visit.gateway, pass).await?;
    let unit = named(visit, &status)?;
    let preview = |force| {
        let asked = admin::cluster_change(unit.kind, &format!("{}/{action}", unit.id), force);
        asked.map(|(target, change)| admin::preview(visit.gateway, pass, target, change))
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
                "It gets no new data, and its chunks and metadata move to the other disks. The cluster serves meanwhile. Undrain takes this back.",
            ),
        ),
        "undrain" => (t("Undrain"), t("It takes data again, and its share of the chunks is copied back to it.")),
        _ => (
            t("Remove"),
            t("It leaves the cluster for good, and what is on it is never read again. This cannot be undone."),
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
            @if action == "drain" && unit.is_up { p { (tn("It holds {count} chunk now.", "It holds {count} chunks now.", chunks)) } }
            @match &after {
                Err(error) => {
                    div.notice.bad { p { (t("The cluster refuses this for now.")) } p lang="en" { (error.message()) } }
                    a.button href=(unit.link(action)) { (t("Check again")) }
                }
                Ok(after) => {
                    (consequences(&status, after))
                    (form::post(&unit.link(action), "", html! {
                        @if is_forced {
                            p.notice.bad { (t("It was not drained. Data that has no copy elsewhere will be lost.")) }
                            (input(visit, &tf("Type {name} to confirm", &[("name", &unit.name)]), "force"))
                        }
                        div.actions { button class=(if action == "remove" { "bad" } else { "main" }) { (verb) } a.button href=(back) { (t("Cancel")) } }
                    }))
                }
            }
        }
        p.hint.long { (t("The same on the command line:")) " " code { "cairn " (unit.kind.trim_end_matches('s')) " " (action) " " (unit.id) @if is_forced { " --force" } } }
    };
    Ok(Page { title, content })
}

fn consequences(status: &Value, after: &ClusterMap) -> Markup {
    let active: Vec<_> = after.disks.iter().filter(|disk| disk.state == DiskState::Active).collect();
    let nodes = active.iter().map(|disk| disk.node).collect::<HashSet<_>>().len();
    let (now, then) = (number(status, "copies"), after.copies() as u64);
    html! {
        dl.outcome {
            div { dt { (t("Copies of each chunk")) } dd { (now) " → " (then) } }
            div { dt { (t("Disks that take data")) } dd { (items(&status["disks"]).iter().filter(|disk| disk["state"] == "active").count()) " → " (active.len()) } }
        }
        @if then < now || nodes < 3 && items(&status["nodes"]).len() >= 3 {
            p.notice.caution { (t("Afterwards, one more failure can stop the cluster. Add a replacement first if you can.")) }
        }
    }
}

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    let status = admin::status(visit.gateway, admit(visit)?).await?;
    let unit = named(visit, &status)?;
    let mut call = Call::new(Method::POST, "", &format!("{}/{}/{}", unit.kind, unit.id, visit.param("action")));
    // What has come back since the page was shown is not forced out.
    if let Some(typed) = visit.form.get("force").filter(|_| !unit.is_up) {
        if typed.trim() != unit.name {
            return Err(S3Error::with(Code::InvalidArgument, t("That is not its name. Nothing was changed.")));
        }
        call = call.with("force", "");
    }
    visit.admin(call).await?;
    Ok(Done::Next(link("cluster", &[("done", "saved")])))
}
