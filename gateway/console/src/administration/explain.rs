//! Storage locations page: draws the output of `cairn explain`, with a row per disk and a column per chunk.

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::chunks::{ChunkPlacement, NodeLoss, ObjectPlacement, PiecePlacement, PieceState};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::{HealthReport, ReportedDisk};
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::cluster::{NodeOrDisk, node_address};
use super::{INSPECT_DATA, authorize_admin_action, next_page_link, render_breadcrumbs};
use crate::formatting::format_size;
use crate::language::{msg, t, tf, tn};
use crate::{ConsolePage, ConsoleRequest, console_url};

/// The diagram's dimensions in pixels: the row height and (below) the width of the metadata column and the maximum
/// width of all chunk columns.
const ROW_HEIGHT_PX: usize = 46;
const METADATA_WIDTH_PX: usize = 90;
const MAX_CHUNKS_WIDTH_PX: usize = 700;

/// The states of a chunk's copy. Each has its symbol and its label.
const PIECE_STATE_SYMBOLS: [(PieceState, &str, &str); 4] = [
    (PieceState::Whole, "✓", msg("intact")),
    (PieceState::Unreachable, "?", msg("not responding")),
    (PieceState::Missing, "–", msg("missing")),
    (PieceState::Corrupt, "×", msg("corrupt")),
];

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let object_params = ["bucket", "key"].map(|name| (name, request.query_param_or_empty(name)));
    let call = routes::explain().with_query("bucket", object_params[0].1).with_query("key", object_params[1].1);
    let placement = request.call_api(call.with_query("offset", request.query.get("after").unwrap_or("0"))).await?;
    let status = api::fetch_health_report(&request.gateway, authorize_admin_action(request, INSPECT_DATA)?).await?;
    let chunks = &placement.chunks;
    let title = t("Storage locations").to_owned();
    let is_coded = chunks.iter().any(|chunk| chunk.scheme().is_some());
    let (severity, verdict) =
        if is_coded { verdict_on_shards(chunks) } else { verdict_on_copies(chunks, status.copies) };
    let risks: Vec<_> = placement
        .nodes
        .iter()
        .filter_map(|node| Some((node_loss_risk(node, is_coded)?, node_address(&status, node.node))))
        .collect();
    let content = html! {
        (render_breadcrumbs(&console_url("object", &object_params), &format!("{}/{}", object_params[0].1, object_params[1].1), &title))
        h1 { (title) }
        section class={ "card glance " (severity) } {
            h2 { (verdict) }
            p { (tf("The current version is {size}; its metadata is in group {group}.", &[("size", &format_size(placement.size)), ("group", &placement.group)])) }
        }
        section.card {
            div.placement tabindex="0" role="group" aria-label=(title) { (render_diagram(&placement, &status)) }
            p.hint { @for (_, sign, name) in PIECE_STATE_SYMBOLS { (sign) "\u{a0}" (t(name)) " · " } "★\u{a0}" (t("Leader")) }
        }
        (next_page_link("explain", &object_params, &placement.next.map(|next| next.to_string()).unwrap_or_default()))
        @if !risks.is_empty() {
            section.card {
                h2 { (t("If a node were lost")) }
                ul.entries { @for (risk, address) in risks { li { strong { (address) } span { (risk) } } } }
            }
        }
    };
    Ok(ConsolePage { title, content })
}

/// Returns the severity and the headline for chunks that should each have `copies` copies.
fn verdict_on_copies(chunks: &[ChunkPlacement], copies: u64) -> (&'static str, String) {
    let is_intact = |copy: &&PiecePlacement| copy.state == PieceState::Whole && copy.shard.is_none();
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
fn verdict_on_shards(chunks: &[ChunkPlacement]) -> (&'static str, String) {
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

fn node_loss_risk(node: &NodeLoss, is_coded: bool) -> Option<&'static str> {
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

fn render_diagram(placement: &ObjectPlacement, status: &HealthReport) -> Markup {
    let chunks = &placement.chunks;
    let group = status.groups.iter().find(|group| placement.group == group.group).cloned().unwrap_or_default();
    let is_voter = |disk: &ReportedDisk| group.voters.iter().any(|voter| voter.disk == disk.id);
    let piece_on = |chunk: &ChunkPlacement, disk: &ReportedDisk| {
        chunk.copies.iter().find(|piece_label| piece_label.disk == disk.id).cloned()
    };
    let is_involved =
        |disk: &&ReportedDisk| is_voter(disk) || chunks.iter().any(|chunk| piece_on(chunk, disk).is_some());
    let mut rows: Vec<_> =
        status.disks.iter().filter(is_involved).filter_map(|disk| Some((status.node(disk.node)?, disk))).collect();
    rows.sort_by_key(|(node, _)| (node.rack.as_str(), node.address.as_str()));
    let longest_label = rows.iter().map(|(node, _)| node.address.len().max(node.rack.len() + 11)).max();
    let left = 8 * longest_label.unwrap_or(0) + 12;
    let step = (MAX_CHUNKS_WIDTH_PX / chunks.len().max(1)).clamp(20, 68);
    let x = |column: usize| left + METADATA_WIDTH_PX + 12 + column * step;
    let range = |first: &ChunkPlacement, last: &ChunkPlacement| {
        format!("{} – {}", format_size(first.offset), format_size(last.offset + last.length))
    };
    let piece_label = |chunk: &ChunkPlacement, copy: &PiecePlacement| match copy.shard {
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
        svg width=(x(chunks.len()).max(x(0) + 200 * chunks.len().min(1))) height=(ROW_HEIGHT_PX * (rows.len() + 1) + 8) {
            text.middle.faint x=(left + METADATA_WIDTH_PX / 2) y="40" { (t("Metadata")) }
            @if let Some((first, last)) = chunks.first().zip(chunks.last()) { text.faint x=(x(0)) y="14" { (t("Chunks")) ": " (range(first, last)) } }
            @for (column, chunk) in chunks.iter().enumerate() {
                rect.piece x=(x(column)) y="24" width=(step - 3) height="22" rx="4" {}
                @if step >= 64 { text.middle.reverse x=(x(column) + step / 2) y="40" { (format_size(chunk.length)) } }
            }
            @for (row, (node, disk)) in rows.iter().enumerate() {
                g transform={ "translate(0 " (ROW_HEIGHT_PX * (row + 1) + 8) ")" } {
                    path d={ "M0 0H" (x(chunks.len())) } {}
                    text y="20" { (node.address) }
                    text.faint y="37" { (NodeOrDisk::from_disk(disk).name) " · " (node.rack) }
                    @if is_voter(disk) {
                        (render_cell(left, METADATA_WIDTH_PX, if disk.up { PieceState::Whole } else { PieceState::Unreachable }, t("Metadata"), group.leader.as_ref().is_some_and(|leader| leader.disk == disk.id)))
                    }
                    @for (column, chunk) in chunks.iter().enumerate() {
                        @if let Some(copy) = piece_on(chunk, disk) { (render_cell(x(column), step, copy.state, &piece_label(chunk, &copy), false)) }
                    }
                }
            }
        }
    }
}

fn render_cell(x: usize, width: usize, state: PieceState, label: &str, is_leader: bool) -> Markup {
    let state = if state == PieceState::Unreadable { PieceState::Corrupt } else { state };
    let (class, sign, name) =
        PIECE_STATE_SYMBOLS.into_iter().find(|(candidate, ..)| *candidate == state).unwrap_or(PIECE_STATE_SYMBOLS[1]);
    html! {
        g class={ "replica " (class) } role="img" {
            title { (label) ": " (t(name)) @if is_leader { ", " (t("Leader")) } }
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
        let piece =
            |state| PiecePlacement { disk: String::new(), node: None, home: true, state, form: None, shard: None };
        let chunk = |spare, state| ChunkPlacement { spare, copies: vec![piece(state)], ..ChunkPlacement::default() };
        let severity = |other| verdict_on_shards(&[chunk(Some(2), PieceState::Whole), other]).0;
        let others =
            [chunk(Some(2), PieceState::Whole), chunk(Some(1), PieceState::Missing), chunk(None, PieceState::Whole)];
        assert_eq!(others.map(severity), ["good", "fair", "bad"]);
    }
}
