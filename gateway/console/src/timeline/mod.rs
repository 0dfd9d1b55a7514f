//! A bucket's history: a timeline of its snapshots and its history window, from which the user browses, compares,
//! restores and forks. It calls the API that `cairn snapshot` uses.

mod activity;
mod compare;
mod jobs;
mod mode;
mod plan;
mod retention;
mod scope;

use cairn_gateway_admin_types::history::{NamedPoint, Overview, Snapshot, SnapshotKind};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

pub(crate) use self::jobs::{exists_again, undelete};
use self::mode::Mode;
use self::scope::Scope;
use crate::form::{self, hidden};
use crate::formatting::{size, time};
use crate::language::{t, tf, tn};
use crate::objects::tabs;
use crate::{ConsoleRequest, Done, Page, link};

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let bucket = visit.bucket()?;
    let point = match visit.param("time") {
        "" if visit.query.has("before") => Box::pin(activity::before_burst(visit, bucket)).await?,
        "" => visit.param("from").to_owned(),
        time => point_of_time(time)?,
    };
    if !point.is_empty() {
        return Box::pin(compare::show(visit, bucket, &point)).await;
    }
    let history = visit.api(routes::overview(bucket)).await?;
    let chart = if history.oldest.is_some() {
        Box::pin(activity::overview(visit, bucket)).await
    } else {
        html! {}
    };
    let undo = history.snapshots.iter().find(|snapshot| snapshot.name == visit.param("undo"));
    let content = html! {
        @if let Some(undo) = undo { p { (jobs::undo_link(bucket, &Scope::of(visit)?, &undo.name)) } }
        (tabs(bucket, "", "history"))
        div.head {
            h1 { (t("History")) }
            details.new open[visit.field("do") == "snapshot"] {
                summary.button.main { (t("New snapshot")) }
                (form::post(&here(bucket), "card", html! {
                    (retention::name_field(visit, t("Snapshot name")))
                    button.main name="do" value="snapshot" { (t("Take snapshot")) }
                }))
            }
        }
        p.lead { (usage(&history)) }
        (chart)
        @if history.snapshots.is_empty() {
            div.empty { p { (t("This bucket has no snapshots.")) } p.hint { (t("A snapshot keeps all objects as they are now, without copying them.")) } }
        } @else {
            ol.card.entries aria-label=(t("Snapshots, newest first")) {
                @for snapshot in history.snapshots.iter().rev() { (snapshot_row(bucket, snapshot)) }
            }
        }
        (retention::window(bucket, &history))
        (retention::schedules(visit, bucket, &history))
    };
    Ok(Page { title: format!("{} · {bucket}", t("History")), content })
}

fn usage(history: &Overview) -> String {
    let objects = tn("{count} object", "{count} objects", history.usage.objects);
    tf(
        "History keeps {objects} from the past, with {size}.",
        &[("objects", &objects), ("size", &size(history.usage.bytes))],
    )
}

fn snapshot_row(bucket: &str, snapshot: &Snapshot) -> Markup {
    let name = &snapshot.name;
    html! {
        li {
            span {
                (time(&snapshot.time)) " " strong { (name) } " "
                @match snapshot.kind {
                    SnapshotKind::Scheduled => span.badge { (t("scheduled")) },
                    SnapshotKind::Undo => span.badge.fair { (t("taken before a restore")) },
                    SnapshotKind::Job => span.badge { (t("used by a restore or fork")) },
                    SnapshotKind::Manual => {}
                }
                @if let Some(expires) = &snapshot.expires { " " span.hint { (t("until")) " " (time(expires)) } }
            }
            div.row {
                a.button href=(link("objects", &[("bucket", &snapshot.bucket)])) { (t("Browse")) }
                a.button href=(link("history", &[("bucket", bucket), ("from", name)])) { (t("Compare or restore…")) }
                details.confirm {
                    summary.button.quiet { (t("Delete…")) }
                    p { (t("Past objects that only this snapshot holds are lost.")) " " (t("This cannot be undone.")) }
                    (form::post(&here(bucket), "", html! { (hidden("name", name)) button.bad name="do" value="delete" { (t("Yes, delete it")) } }))
                }
            }
        }
    }
}

/// Converts the value of a `datetime-local` input, whose seconds are optional, to the API's form of a time.
fn point_of_time(time: &str) -> Result<String, S3Error> {
    let compact: String = time.chars().filter(|character| !matches!(character, '-' | ':')).collect();
    match compact.len() {
        13 => Ok(format!("{compact}00Z")),
        15 => Ok(format!("{compact}Z")),
        _ => Err(S3Error::with(Code::InvalidArgument, t("Enter a date and a time."))),
    }
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let (bucket, name) = (visit.bucket()?, visit.field("name").trim());
    let done = match visit.field("do") {
        "plan" => return Box::pin(plan::step(visit, bucket, Mode::Everything)).await,
        "plan-missing" => return Box::pin(plan::step(visit, bucket, Mode::MissingOnly)).await,
        "restore" => return Box::pin(jobs::restore(visit, bucket, Mode::Everything)).await,
        "restore-missing" => return Box::pin(jobs::restore(visit, bucket, Mode::MissingOnly)).await,
        "undelete" => return Box::pin(undelete(visit, bucket, visit.field("point"))).await,
        "fork" => return Box::pin(jobs::fork(visit, bucket)).await,
        "snapshot" => visit
            .api(routes::add_snapshot(bucket, &NamedPoint { name: name.to_owned(), at: None }))
            .await
            .map(|_| "saved"),
        "delete" => visit.api(routes::remove_snapshot(bucket, name)).await.map(|_| "removed"),
        "window" => {
            return Box::pin(retention::set_window(visit, bucket, Some(retention::posted_duration(visit)?))).await;
        }
        "default-window" => return Box::pin(retention::set_window(visit, bucket, None)).await,
        "schedule" => return Box::pin(retention::put_schedule(visit, bucket, name)).await,
        "unschedule" => visit.api(routes::remove_schedule(bucket, name)).await.map(|_| "removed"),
        _ => return Err(Code::InvalidArgument.into()),
    }?;
    Ok(Done::Next(link("history", &[("bucket", bucket), ("done", done)])))
}

fn here(bucket: &str) -> String {
    link("history", &[("bucket", bucket)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_accepted_with_or_without_seconds() {
        assert_eq!(point_of_time("2026-12-27T10:15").unwrap(), "20261227T101500Z");
        assert_eq!(point_of_time("2026-12-27T10:15:09").unwrap(), "20261227T101509Z");
        assert!(point_of_time("2026-12-27").is_err());
    }
}
