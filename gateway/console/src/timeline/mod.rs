//! A bucket's history: a timeline of its snapshots and its history window, from which the user browses, compares,
//! restores and forks. It calls the API that `cairn snapshot` uses.

mod compare;
mod jobs;

use cairn_gateway_admin_types::history::{NamedPoint, NewSchedule, NewWindow, Overview, Snapshot, SnapshotKind};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use crate::form::{self, hidden};
use crate::formatting::{duration, size, time};
use crate::language::{t, tf, tn};
use crate::objects::tabs;
use crate::{ConsoleRequest, Done, Page, link};

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The units in which a form takes a duration.
const UNITS_MS: [u64; 4] = [24 * HOUR_MS, HOUR_MS, 60_000, 1_000];

pub(crate) async fn show(visit: &ConsoleRequest<'_>) -> Result<Page, S3Error> {
    let bucket = visit.bucket()?;
    let point = match visit.param("time") {
        "" => visit.param("from").to_owned(),
        time => point_of_time(time)?,
    };
    if !point.is_empty() {
        return Box::pin(compare::show(visit, bucket, &point)).await;
    }
    let history = visit.api(routes::overview(bucket)).await?;
    let (objects, bytes) = (history.usage.objects, history.usage.bytes);
    let content = html! {
        (tabs(bucket, "", "history"))
        div.head {
            h1 { (t("History")) }
            details.new open[visit.field("do") == "snapshot"] {
                summary.button.main { (t("New snapshot")) }
                (form::post(&here(bucket), "card", html! {
                    (name_field(visit, t("Snapshot name")))
                    button.main name="do" value="snapshot" { (t("Take snapshot")) }
                }))
            }
        }
        p.lead { (tf("History keeps {objects} from the past, with {size}.", &[("objects", &tn("{count} object", "{count} objects", objects)), ("size", &size(bytes))])) }
        @if history.snapshots.is_empty() {
            div.empty { p { (t("This bucket has no snapshots.")) } p.hint { (t("A snapshot keeps all objects as they are now, without copying them.")) } }
        } @else {
            ol.card.entries aria-label=(t("Snapshots, newest first")) {
                @for snapshot in history.snapshots.iter().rev() { (snapshot_row(bucket, snapshot)) }
            }
        }
        (window(bucket, &history))
        (schedules(visit, bucket, &history))
    };
    Ok(Page { title: format!("{} · {bucket}", t("History")), content })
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
                    p { (t("This cannot be undone.")) }
                    (form::post(&here(bucket), "", html! { (hidden("name", name)) button.bad name="do" value="delete" { (t("Yes, delete it")) } }))
                }
            }
        }
    }
}

fn window(bucket: &str, history: &Overview) -> Markup {
    html! {
        section.card {
            h2 { (t("History window")) }
            @if let Some(oldest) = &history.oldest {
                p { (t("You can return to any second since:")) " " (time(oldest)) }
                form.controls method="get" action=(link("history", &[])) {
                    (hidden("bucket", bucket))
                    label { (t("Time (UTC)")) input type="datetime-local" step="1" name="time" required; }
                    button { (t("Compare or rewind…")) }
                }
            } @else {
                p { (t("With a history window, you can return the bucket to any second within it.")) }
            }
            (form::post(&here(bucket), "controls", html! {
                (duration_fields(t("Window length"), history.window_ms, false))
                button name="do" value="window" { (t("Save")) }
            }))
            p.hint { (tf("0 turns the window off. Leave the field empty for the cluster's default: {length}.", &[("length", &duration(history.default_window_ms / 1000))])) }
            p.hint { (t("Shortening the window discards the history outside it. Snapshots stay.")) }
        }
    }
}

fn schedules(visit: &ConsoleRequest<'_>, bucket: &str, history: &Overview) -> Markup {
    html! {
        section.card {
            h2 { (t("Snapshot schedules")) }
            @if !history.schedules.is_empty() {
                ul.entries {
                    @for schedule in &history.schedules {
                        li {
                            span {
                                strong { (&schedule.name) } " "
                                (tf("every {period}, keeping {count}", &[("period", &duration(schedule.every_ms / 1000)), ("count", &schedule.keep)]))
                            }
                            (form::post(&here(bucket), "inline", html! { (hidden("name", &schedule.name)) button name="do" value="unschedule" { (t("Remove")) } }))
                        }
                    }
                }
            }
            (form::post(&here(bucket), "controls", html! {
                (name_field(visit, t("Schedule name")))
                (duration_fields(t("Interval"), None, true))
                label { (t("Snapshots to keep")) input name="keep" type="number" min="1" required; }
                button name="do" value="schedule" { (t("Add")) }
            }))
        }
    }
}

fn name_field(visit: &ConsoleRequest<'_>, label: &str) -> Markup {
    html! {
        label {
            (label)
            input name="name" value=(visit.field("name")) required maxlength="63" pattern="[a-z0-9]([a-z0-9\\-]*[a-z0-9])?"
                title=(t("Lowercase letters, digits and hyphens")) autocapitalize="none" spellcheck="false" autocomplete="off";
        }
    }
}

/// Renders a number and a unit, which [`posted_duration`] reads. Shows `stored_ms` in the largest unit that divides it.
fn duration_fields(label: &str, stored_ms: Option<u64>, is_required: bool) -> Markup {
    let unit = UNITS_MS.into_iter().find(|unit| stored_ms.unwrap_or(0).is_multiple_of(*unit)).unwrap_or(1_000);
    let names = [t("Days"), t("Hours"), t("Minutes"), t("Seconds")];
    html! {
        label { (label) input name="length" type="number" min="0" value=[stored_ms.map(|ms| ms.div_ceil(unit))] required[is_required]; }
        label { (t("Unit")) select name="unit" { @for (ms, name) in UNITS_MS.into_iter().zip(names) { option value=(ms) selected[ms == unit] { (name) } } } }
    }
}

/// Returns the posted duration in milliseconds, or `None` if its field is empty.
fn posted_duration(visit: &ConsoleRequest<'_>) -> Result<Option<u64>, S3Error> {
    if visit.field("length").trim().is_empty() {
        return Ok(None);
    }
    posted_number(visit, "length")?.checked_mul(posted_number(visit, "unit")?).map(Some).ok_or_else(not_a_number)
}

fn posted_number(visit: &ConsoleRequest<'_>, field: &str) -> Result<u64, S3Error> {
    visit.field(field).trim().parse().map_err(|_| not_a_number())
}

fn not_a_number() -> S3Error {
    S3Error::with(Code::InvalidArgument, t("Enter a whole number."))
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

pub(crate) async fn act(visit: &ConsoleRequest<'_>) -> Result<Done, S3Error> {
    let (bucket, name) = (visit.bucket()?, visit.field("name").trim());
    let done = match visit.field("do") {
        "restore" => return Box::pin(jobs::restore(visit, bucket)).await,
        "fork" => return Box::pin(jobs::fork(visit, bucket)).await,
        "snapshot" => visit
            .api(routes::add_snapshot(bucket, &NamedPoint { name: name.to_owned(), at: None }))
            .await
            .map(|_| "saved"),
        "delete" => visit.api(routes::remove_snapshot(bucket, name)).await.map(|_| "removed"),
        "window" => visit
            .api(routes::set_window(bucket, &NewWindow { window_ms: posted_duration(visit)? }))
            .await
            .map(|_| "saved"),
        "schedule" => {
            let every_ms = posted_duration(visit)?.ok_or_else(not_a_number)?;
            let keep = posted_number(visit, "keep")?.try_into().unwrap_or(u32::MAX);
            visit.api(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep })).await.map(|_| "saved")
        }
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

    #[test]
    fn a_stored_duration_is_shown_without_rounding() {
        let shown = duration_fields("", Some(90 * 60_000), false).into_string();
        assert!(shown.contains("value=\"90\"") && shown.contains("value=\"60000\" selected"), "{shown}");
    }
}
