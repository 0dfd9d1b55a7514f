//! The table of the kinds of data that hold the disks' space.

use cairn_gateway_admin_types::usage::{SizeBound, SpaceHolder, SpaceKind};
use maud::{Markup, html};

use super::cluster::render_backticks_as_code;
use crate::formatting::format_size;
use crate::language::{t, tf};

pub(super) fn render_space_table(holders: &[SpaceHolder]) -> Markup {
    html! {
        h2.part { (t("Space in use")) }
        p.hint { (t("Marked chunks and other files are measured on the disks, the rest before redundancy, deduplication and compression.")) }
        table id="space" {
            thead { tr { th { (t("Held by")) } th.number { (t("Size")) } } }
            tbody { @for holder in holders.iter().filter(|holder| !holder.is_empty()) {
                tr {
                    td { (kind_label(holder.kind)) div.hint lang="en" { (render_backticks_as_code(&holder.action)) } }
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
        SpaceKind::Garbage => t("Garbage"),
        SpaceKind::MarkedChunks => t("Chunks marked for deletion"),
        SpaceKind::UnreferencedChunks => t("Recent garbage or uploads in progress"),
        SpaceKind::OtherFiles => t("Other files"),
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
