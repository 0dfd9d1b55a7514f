//! A bucket's history: a timeline of its snapshots and its history window, from which the user browses, compares,
//! restores and forks. It calls the API that `cairn snapshot` uses.

mod activity;
mod compare;
mod jobs;
mod mode;
mod plan;
mod retention;
mod scope;

use cairn_gateway_admin_types::history::{HistoryOverview, NamedPoint, SnapshotKind, SnapshotSummary};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

pub(crate) use self::jobs::{exists_again_error, undelete_from_history};
use self::mode::RestoreMode;
use self::scope::RestoreScope;
use crate::form::{self, hidden_input};
use crate::formatting::{format_size, render_time};
use crate::language::{t, tf, tn};
use crate::objects::render_bucket_tabs;
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url};

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let point = match request.query_param_or_empty("time") {
        "" if request.query.has("before") => Box::pin(activity::find_point_before_burst(request, bucket)).await?,
        "" => request.query_param_or_empty("from").to_owned(),
        time => datetime_input_to_point(time)?,
    };
    if !point.is_empty() {
        return Box::pin(compare::render_changes_page(request, bucket, &point)).await;
    }
    let history = request.call_api(routes::overview(bucket)).await?;
    let chart = if history.oldest.is_some() {
        Box::pin(activity::render_window_chart(request, bucket)).await
    } else {
        html! {}
    };
    let undo = history.snapshots.iter().find(|snapshot| snapshot.name == request.query_param_or_empty("undo"));
    let content = html! {
        @if let Some(undo) = undo { p { (jobs::undo_link(bucket, &RestoreScope::from_query(request)?, &undo.name)) } }
        (render_bucket_tabs(bucket, "", "history"))
        div.head {
            h1 { (t("History")) }
            details.new open[request.form_field_or_empty("do") == "snapshot"] {
                summary.button.main { (t("New snapshot")) }
                (form::render_post_form(&history_url(bucket), "card", html! {
                    (retention::name_field(request, t("Snapshot name")))
                    button.main name="do" value="snapshot" { (t("Take snapshot")) }
                }))
            }
        }
        p.lead { (describe_history_usage(&history)) }
        (chart)
        @if history.snapshots.is_empty() {
            div.empty { p { (t("This bucket has no snapshots.")) } p.hint { (t("A snapshot keeps all objects as they are now, without copying them.")) } }
        } @else {
            ol.card.entries aria-label=(t("Snapshots, newest first")) {
                @for snapshot in history.snapshots.iter().rev() { (render_snapshot_row(bucket, snapshot)) }
            }
        }
        (retention::render_window_form(bucket, &history))
        (retention::render_schedules_form(request, bucket, &history))
    };
    Ok(ConsolePage { title: format!("{} · {bucket}", t("History")), content })
}

fn describe_history_usage(history: &HistoryOverview) -> String {
    let objects = tn("{count} object", "{count} objects", history.usage.objects);
    tf(
        "History keeps {objects} from the past, with {size}.",
        &[("objects", &objects), ("size", &format_size(history.usage.bytes))],
    )
}

fn render_snapshot_row(bucket: &str, snapshot: &SnapshotSummary) -> Markup {
    let name = &snapshot.name;
    html! {
        li {
            span {
                (render_time(&snapshot.time)) " " strong { (name) } " "
                @match snapshot.kind {
                    SnapshotKind::Scheduled => span.badge { (t("scheduled")) },
                    SnapshotKind::Undo => span.badge.fair { (t("taken before a restore")) },
                    SnapshotKind::Job => span.badge { (t("used by a restore or fork")) },
                    SnapshotKind::Manual => {}
                }
                @if let Some(expires) = &snapshot.expires { " " span.hint { (t("until")) " " (render_time(expires)) } }
            }
            div.row {
                a.button href=(console_url("objects", &[("bucket", &snapshot.bucket)])) { (t("Browse")) }
                a.button href=(console_url("history", &[("bucket", bucket), ("from", name)])) { (t("Compare or restore…")) }
                details.confirm {
                    summary.button.quiet { (t("Delete…")) }
                    p { (t("Past objects that only this snapshot holds are lost.")) " " (t("This cannot be undone.")) }
                    (form::render_post_form(&history_url(bucket), "", html! { (hidden_input("name", name)) button.bad name="do" value="delete" { (t("Yes, delete it")) } }))
                }
            }
        }
    }
}

/// Converts the value of a `datetime-local` input, whose seconds are optional, to the API's form of a time.
fn datetime_input_to_point(time: &str) -> Result<String, S3Error> {
    let compact: String = time.chars().filter(|character| !matches!(character, '-' | ':')).collect();
    match compact.len() {
        13 => Ok(format!("{compact}00Z")),
        15 => Ok(format!("{compact}Z")),
        _ => Err(S3Error::with_message(Code::InvalidArgument, t("Enter a date and a time."))),
    }
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let bucket = request.require_bucket_param()?;
    let name = request.form_field_or_empty("name").trim();
    let done = match request.form_field_or_empty("do") {
        "plan" => return Box::pin(plan::run_dry_run_step(request, bucket, RestoreMode::Everything)).await,
        "plan-missing" => return Box::pin(plan::run_dry_run_step(request, bucket, RestoreMode::MissingOnly)).await,
        "restore" => return Box::pin(jobs::run_restore_step(request, bucket, RestoreMode::Everything)).await,
        "restore-missing" => return Box::pin(jobs::run_restore_step(request, bucket, RestoreMode::MissingOnly)).await,
        "undelete" => {
            return Box::pin(undelete_from_history(request, bucket, request.form_field_or_empty("point"))).await;
        }
        "fork" => return Box::pin(jobs::run_fork_step(request, bucket)).await,
        "snapshot" => request
            .call_api(routes::add_snapshot(bucket, &NamedPoint { name: name.to_owned(), at: None }))
            .await
            .map(|_| "saved"),
        "delete" => request.call_api(routes::remove_snapshot(bucket, name)).await.map(|_| "removed"),
        "window" => {
            return Box::pin(retention::confirm_or_set_window(
                request,
                bucket,
                Some(retention::posted_duration_ms(request)?),
            ))
            .await;
        }
        "default-window" => return Box::pin(retention::confirm_or_set_window(request, bucket, None)).await,
        "schedule" => return Box::pin(retention::confirm_or_put_schedule(request, bucket, name)).await,
        "unschedule" => request.call_api(routes::remove_schedule(bucket, name)).await.map(|_| "removed"),
        _ => return Err(Code::InvalidArgument.into()),
    }?;
    Ok(FormOutcome::Redirect(console_url("history", &[("bucket", bucket), ("done", done)])))
}

fn history_url(bucket: &str) -> String {
    console_url("history", &[("bucket", bucket)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_accepted_with_or_without_seconds() {
        assert_eq!(datetime_input_to_point("2026-12-27T10:15").unwrap(), "20261227T101500Z");
        assert_eq!(datetime_input_to_point("2026-12-27T10:15:09").unwrap(), "20261227T101509Z");
        assert!(datetime_input_to_point("2026-12-27").is_err());
    }
}
