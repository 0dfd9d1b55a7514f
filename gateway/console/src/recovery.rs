//! Explains whether an object or a bucket can be restored after it is deleted or overwritten.

use cairn_gateway_admin_types::history::SnapshotKind;
use cairn_gateway_console_calls::call::S3Call;
use cairn_storage_base::types::ClusterLevel;
use maud::{Markup, html};

use crate::ConsoleRequest;
use crate::formatting::{format_duration, format_size, render_time};
use crate::language::{t, tf};

/// Renders a paragraph about the bucket's versioning, history window or newest snapshot.
pub(crate) async fn render_recovery_notice(request: &ConsoleRequest, bucket: &str) -> Markup {
    let versioning =
        Box::pin(request.call_s3_xml_unaudited(S3Call::get(bucket, "").with_query("versioning", ""))).await;
    if versioning.as_ref().is_ok_and(|document| document.child_text("Status") == "Enabled") {
        return html! { p.hint { (t("The bucket keeps earlier versions, so these objects can be restored.")) } };
    }
    let history = Box::pin(request.history_overview_unaudited(bucket)).await.ok();
    let window_ms = history.as_ref().map_or(0, |history| history.window_ms.unwrap_or(history.default_window_ms));
    // A job's snapshot disappears when the job ends.
    let newest = history
        .as_ref()
        .and_then(|history| history.snapshots.iter().rfind(|candidate| candidate.kind != SnapshotKind::Job));
    html! {
        @if window_ms > 0 {
            p.hint { (tf("These objects can be restored from the bucket's history for {length}.", &[("length", &format_duration(window_ms / 1000))])) }
        } @else if let Some(snapshot) = newest {
            p.notice.caution {
                (tf("Objects can be restored as they were in the snapshot {name}", &[("name", &snapshot.name)]))
                " (" (render_time(&snapshot.time)) "). " (t("Anything written since then will be lost."))
            }
        } @else if history.is_some() && versioning.is_ok() {
            p.notice.caution { (t("This cannot be undone.")) }
        } @else {
            p.notice.caution { (t("This may be permanent: the bucket's versioning or history could not be read.")) }
        }
    }
}

/// Returns a sentence on whether the bucket itself could be undeleted.
pub(crate) async fn bucket_recovery_text(request: &ConsoleRequest, bucket: &str) -> String {
    let Ok(history) = Box::pin(request.history_overview_unaudited(bucket)).await else {
        return t("This may be permanent: the bucket's versioning or history could not be read.").to_owned();
    };
    let window_ms = history.window_ms.unwrap_or(history.default_window_ms);
    if !history.snapshots.is_empty() {
        t("Delete its snapshots first.").to_owned()
    } else if window_ms == 0 {
        t("This cannot be undone.").to_owned()
    } else if request.gateway.cluster_level() < ClusterLevel::V5 {
        tf("Its history ({size}) is discarded. This cannot be undone.", &[("size", &format_size(history.usage.bytes))])
    } else {
        tf("It can be undeleted for {length}.", &[("length", &format_duration(window_ms / 1000))])
    }
}
