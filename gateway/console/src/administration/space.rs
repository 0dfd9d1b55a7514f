//! The table of the kinds of data that hold the disks' space.

use cairn_gateway_admin_types::usage::{SizeBound, SpaceHolder, SpaceKind};
use maud::{Markup, html};

use super::cluster::render_backticks_as_code;
use crate::formatting::format_size;
use crate::language::{t, tf};

/// Renders the table. It says how to free each kind only if `is_space_short`.
pub(super) fn render_space_table(holders: &[SpaceHolder], is_space_short: bool) -> Markup {
    html! {
        h2.part { (t("Space in use")) }
        p.hint { (t("Sizes are as clients see them. Only other files and chunks marked for deletion are measured on the disks.")) }
        table id="space" {
            thead { tr { th { (t("Held by")) } th.number { (t("Size")) } } }
            tbody { @for holder in holders.iter().filter(|holder| !holder.is_empty()) {
                tr {
                    td { (kind_label(holder.kind)) @if is_space_short { div.hint lang="en" { (render_backticks_as_code(&holder.action)) } } }
                    td.number { (format_amount(holder)) }
                }
            } }
        }
    }
}

fn kind_label(kind: SpaceKind) -> &'static str {
    match kind {
        SpaceKind::Objects => t("Objects"),
        SpaceKind::OldVersions => t("Earlier versions"),
        SpaceKind::History => t("History"),
        SpaceKind::DeletedBuckets => t("Deleted buckets"),
        SpaceKind::Uploads => t("Unfinished uploads"),
        SpaceKind::Garbage => t("Deleted data, not yet freed"),
        SpaceKind::MarkedChunks => t("Chunks marked for deletion"),
        SpaceKind::UnreferencedChunks => t("Recently deleted data, or uploads in progress"),
        SpaceKind::OtherFiles => t("Other files on the same file systems"),
        SpaceKind::MinioFiles => t("MinIO files"),
        SpaceKind::Unknown => t("unknown"),
    }
}

fn format_amount(holder: &SpaceHolder) -> String {
    let amount = format_size(holder.bytes);
    match holder.bound {
        SizeBound::Exact => amount,
        SizeBound::AtLeast => tf("at least {amount}", &[("amount", &amount)]),
        SizeBound::AtMost => tf("at most {amount}", &[("amount", &amount)]),
        SizeBound::Unknown => t("unknown").to_owned(),
    }
}
