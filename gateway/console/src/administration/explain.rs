//! Storage locations page: draws the output of `cairn explain`, with a row per disk and a column per chunk.

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::chunks::{Chunk, NodeLoss, Piece, PieceState, Placement};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::{Disk, Status};
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::cluster::{Unit, address};
use super::{INSPECT_DATA, admit, crumbs, next_page};
use crate::formatting::size;
use crate::language::{msg, t, tf, tn};
use crate::{ConsoleRequest, Page, link};

/// The diagram's dimensions in pixels: the row height and (below) the width of the metadata column and the maximum
/// width of all chunk columns.
const ROW: usize = 46;
const METADATA: usize = 90;
const CHUNKS: usize = 700;

/// The states of a chunk's copy. Each has its symbol and its label.
const STATES: [(PieceState, &str, &str); 4] = [
    (PieceState::Whole, "✓", msg("intact")),
    (PieceState::Unreachable, "?", msg("not responding")),
    (PieceState::Missing, "–", msg("missing")),
    (PieceState::Corrupt, "×", msg("corrupt")),
];

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let place = ["bucket", "key"].map(|name| (name, visit.param(name)));
    let call = routes::explain().with("bucket", place[0].1).with("key", place[1].1);
    let found = visit.api(call.with("offset", visit.query.get("after").unwrap_or("0"))).await?;
    let status = api::status(&visit.gateway, admit(visit, INSPECT_DATA)?).await?;
    let (chunks, title) = (&found.chunks, t("Storage locations").to_owned());
    let is_coded = chunks.iter().any(|chunk| chunk.scheme().is_some());
    let (severity, verdict) =
        if is_coded { verdict_on_shards(chunks) } else { verdict_on_copies(chunks, status.copies) };
    let risks: Vec<_> =
        found.nodes.iter().filter_map(|node| Some((risk(node, is_coded)?, address(&status, node.node)))).collect();
    let content = html! {
        (crumbs(&link("object", &place), &format!("{}/{}", place[0].1, place[1].1), &title))
        h1 { (title) }
        section class={ "card glance " (severity) } {
            h2 { (verdict) }
            p { (tf("The current version is {size}; its metadata is in group {group}.", &[("size", &size(found.size)), ("group", &found.group)])) }
        }
        section.card {
            div.placement tabindex="0" role="group" aria-label=(title) { (picture(&found, &status)) }
            p.hint { @for (_, sign, name) in STATES { (sign) "\u{a0}" (t(name)) " · " } "★\u{a0}" (t("Leader")) }
        }
        (next_page("explain", &place, &found.next.map(|next| next.to_string()).unwrap_or_default()))
        @if !risks.is_empty() {
            section.card {
                h2 { (t("If a node were lost")) }
                ul.entries { @for (risk, address) in risks { li { strong { (address) } span { (risk) } } } }
            }
        }
    };
    Ok(Page { title, content })
}

/// Returns the severity and the headline for chunks that should each have `copies` copies.
fn verdict_on_copies(chunks: &[Chunk], copies: u64) -> (&'static str, String) {
    let is_intact = |copy: &&Piece| copy.state == PieceState::Whole && copy.shard.is_none();
    match chunks.iter().map(|chunk| chunk.copies.iter().filter(is_intact).count() as u64).min() {
        None => ("good", t("This object is small and is stored inline with its metadata.").to_owned()),
        Some(0) => ("bad", t("Part of this object is currently unreadable.").to_owned()),
        Some(fewest) => (
            if fewest < copies { "fair" } else { "good" },
            tn(
                "Each chunk shown has at least {count} intact copy.",
                "Each chunk shown has at least {count} intact copies.",
                fewest,
            ),
        ),
    }
}

/// Returns the severity and the headline for chunks of which some are erasure coded.
fn verdict_on_shards(chunks: &[Chunk]) -> (&'static str, String) {
    let Some(spare) = chunks.iter().map(|chunk| chunk.spare).min().flatten() else {
        return ("bad", t("Part of this object is currently unreadable.").to_owned());
    };
    let mut pieces = chunks.iter().flat_map(|chunk| &chunk.copies);
    let is_complete = pieces.all(|piece| !piece.home || piece.state == PieceState::Whole);
    let verdict = tn(
        "Each chunk shown survives the loss of {count} more shard or copy.",
        "Each chunk shown survives the loss of {count} more shards or copies.",
        spare,
    );
    (if is_complete { "good" } else { "fair" }, verdict)
}

fn risk(node: &NodeLoss, is_coded: bool) -> Option<&'static str> {
    if node.lost > 0 || !node.groups.is_empty() {
        return Some(t("The object would be unreadable."));
    }
    let at_risk = if is_coded {
        t("Chunks would be left without redundancy.")
    } else {
        t("Chunks would be down to their last copy.")
    };
    (node.last_copy > 0).then_some(at_risk)
}

fn picture(found: &Placement, status: &Status) -> Markup {
    let chunks = &found.chunks;
    let group = status.groups.iter().find(|group| found.group == group.group).cloned().unwrap_or_default();
    let votes = |disk: &Disk| group.voters.iter().any(|voter| voter.disk == disk.id);
    let on = |chunk: &Chunk, disk: &Disk| chunk.copies.iter().find(|piece| piece.disk == disk.id).cloned();
    let has_some = |disk: &&Disk| votes(disk) || chunks.iter().any(|chunk| on(chunk, disk).is_some());
    let mut rows: Vec<_> =
        status.disks.iter().filter(has_some).filter_map(|disk| Some((status.node(disk.node)?, disk))).collect();
    rows.sort_by_key(|(node, _)| (node.rack.as_str(), node.address.as_str()));
    let longest = rows.iter().map(|(node, _)| node.address.len().max(node.rack.len() + 11)).max();
    let left = 8 * longest.unwrap_or(0) + 12;
    let step = (CHUNKS / chunks.len().max(1)).clamp(20, 68);
    let x = |column: usize| left + METADATA + 12 + column * step;
    let range = |first: &Chunk, last: &Chunk| format!("{} – {}", size(first.offset), size(last.offset + last.length));
    let piece = |chunk: &Chunk, copy: &Piece| match copy.shard {
        Some(index) => {
            let shard = tf(
                "Shard {index} of {scheme}",
                &[("index", &index), ("scheme", &copy.form.as_deref().unwrap_or_default())],
            );
            format!("{}, {shard}", range(chunk, chunk))
        }
        None => range(chunk, chunk),
    };
    html! {
        svg width=(x(chunks.len()).max(x(0) + 200 * chunks.len().min(1))) height=(ROW * (rows.len() + 1) + 8) {
            text.middle.faint x=(left + METADATA / 2) y="40" { (t("Metadata")) }
            @if let Some((first, last)) = chunks.first().zip(chunks.last()) { text.faint x=(x(0)) y="14" { (t("Chunks")) ": " (range(first, last)) } }
            @for (column, chunk) in chunks.iter().enumerate() {
                rect.piece x=(x(column)) y="24" width=(step - 3) height="22" rx="4" {}
                @if step >= 64 { text.middle.reverse x=(x(column) + step / 2) y="40" { (size(chunk.length)) } }
            }
            @for (row, (node, disk)) in rows.iter().enumerate() {
                g transform={ "translate(0 " (ROW * (row + 1) + 8) ")" } {
                    path d={ "M0 0H" (x(chunks.len())) } {}
                    text y="20" { (node.address) }
                    text.faint y="37" { (Unit::disk(disk).name) " · " (node.rack) }
                    @if votes(disk) {
                        (cell((left, METADATA), if disk.up { PieceState::Whole } else { PieceState::Unreachable }, t("Metadata"), group.leader.as_ref().is_some_and(|leader| leader.disk == disk.id)))
                    }
                    @for (column, chunk) in chunks.iter().enumerate() {
                        @if let Some(copy) = on(chunk, disk) { (cell((x(column), step), copy.state, &piece(chunk, &copy), false)) }
                    }
                }
            }
        }
    }
}

fn cell((x, width): (usize, usize), state: PieceState, what: &str, is_leader: bool) -> Markup {
    let state = if state == PieceState::Unreadable { PieceState::Corrupt } else { state };
    let (class, sign, name) = STATES.into_iter().find(|(known, ..)| *known == state).unwrap_or(STATES[1]);
    html! {
        g class={ "replica " (class) } role="img" {
            title { (what) ": " (t(name)) @if is_leader { ", " (t("Leader")) } }
            rect x=(x) y="8" width=(width - 3) height="30" rx="6" {}
            text.middle x=(x + width / 2 - 1) y="28" { (sign) @if is_leader { " ★" } }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn intact_shards_are_not_taken_for_copies() {
        let piece = |state| Piece { disk: String::new(), node: None, home: true, state, form: None, shard: None };
        let chunk = |spare, state| Chunk { spare, copies: vec![piece(state)], ..Chunk::default() };
        let severity = |other| verdict_on_shards(&[chunk(Some(2), PieceState::Whole), other]).0;
        let others =
            [chunk(Some(2), PieceState::Whole), chunk(Some(1), PieceState::Missing), chunk(None, PieceState::Whole)];
        assert_eq!(others.map(severity), ["good", "fair", "bad"]);
    }
}
