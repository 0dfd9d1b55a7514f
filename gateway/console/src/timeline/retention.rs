//! The forms for a bucket's history window and snapshot schedules. A change that discards history asks first.

use cairn_gateway_admin_types::history::{NewSchedule, NewWindow, Overview};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{here, usage};
use crate::form::{self, hidden};
use crate::formatting::{duration, time};
use crate::language::{t, tf};
use crate::{ConsoleRequest, Done, confirm, link};

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The units in which a form takes a duration.
const UNITS_MS: [u64; 4] = [24 * HOUR_MS, HOUR_MS, 60_000, 1_000];

pub(super) fn window(bucket: &str, history: &Overview) -> Markup {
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
                (duration_fields(t("Window length"), Some(history.window_ms.unwrap_or(history.default_window_ms))))
                button name="do" value="window" { (t("Save")) }
                @if history.window_ms.is_some() { button.quiet name="do" value="default-window" formnovalidate { (t("Use the default")) } }
            }))
            p.hint { (tf("0 turns the window off. The cluster's default is {length}.", &[("length", &duration(history.default_window_ms / 1000))])) }
            p.hint { (t("Shortening the window discards the history outside it. Snapshots stay.")) }
        }
    }
}

pub(super) fn schedules(visit: &ConsoleRequest, bucket: &str, history: &Overview) -> Markup {
    html! {
        section.card {
            h2 { (t("Snapshot schedules")) }
            @if !history.schedules.is_empty() {
                ul.entries {
                    @for schedule in &history.schedules {
                        li {
                            span {
                                strong { (&schedule.name) } " "
                                (summary(schedule.every_ms, schedule.keep))
                            }
                            (form::post(&here(bucket), "inline", html! { (hidden("name", &schedule.name)) button name="do" value="unschedule" { (t("Remove")) } }))
                        }
                    }
                }
            }
            (form::post(&here(bucket), "controls", html! {
                (name_field(visit, t("Schedule name")))
                (duration_fields(t("Interval"), None))
                label { (t("Snapshots to keep")) input name="keep" type="number" min="1" required; }
                button name="do" value="schedule" { (t("Add")) }
            }))
        }
    }
}

pub(super) fn name_field(visit: &ConsoleRequest, label: &str) -> Markup {
    html! {
        label {
            (label)
            input name="name" value=(visit.field("name")) required maxlength="63" pattern="[a-z0-9]([a-z0-9\\-]*[a-z0-9])?"
                title=(t("Lowercase letters, digits and hyphens")) autocapitalize="none" spellcheck="false" autocomplete="off";
        }
    }
}

/// Renders a number and a unit, which [`posted_duration`] reads. Shows `stored_ms` in the largest unit that divides it.
fn duration_fields(label: &str, stored_ms: Option<u64>) -> Markup {
    let unit = UNITS_MS.into_iter().find(|unit| stored_ms.unwrap_or(0).is_multiple_of(*unit)).unwrap_or(1_000);
    let names = [t("Days"), t("Hours"), t("Minutes"), t("Seconds")];
    html! {
        label { (label) input name="length" type="number" min="0" value=[stored_ms.map(|ms| ms.div_ceil(unit))] required; }
        label { (t("Unit")) select name="unit" { @for (ms, name) in UNITS_MS.into_iter().zip(names) { option value=(ms) selected[ms == unit] { (name) } } } }
    }
}

/// Returns the posted duration in milliseconds.
pub(super) fn posted_duration(visit: &ConsoleRequest) -> Result<u64, S3Error> {
    posted_number(visit, "length")?.checked_mul(posted_number(visit, "unit")?).ok_or_else(not_a_number)
}

fn posted_number(visit: &ConsoleRequest, field: &str) -> Result<u64, S3Error> {
    visit.field(field).trim().parse().map_err(|_| not_a_number())
}

fn not_a_number() -> S3Error {
    S3Error::with(Code::InvalidArgument, t("Enter a whole number."))
}

/// Sets the window to `window_ms`, or to the cluster's default.
pub(super) async fn set_window(visit: &ConsoleRequest, bucket: &str, window_ms: Option<u64>) -> Result<Done, S3Error> {
    if !confirm::is_given(visit) {
        let history = visit.api(routes::overview(bucket)).await?;
        let [old_ms, new_ms] = [history.window_ms, window_ms].map(|ms| ms.unwrap_or(history.default_window_ms));
        if new_ms < old_ms {
            let consequences = html! {
                p { (tf("The window shrinks from {old} to {new}.", &[("old", &duration(old_ms / 1000)), ("new", &duration(new_ms / 1000))])) }
                @if let Some(oldest) = &history.oldest { p { (t("It now reaches back to:")) " " (time(oldest)) } }
                p { (usage(&history)) }
                p.notice.caution { (t("Shortening the window discards the history outside it. Snapshots stay.")) " " (t("This cannot be undone.")) }
            };
            return Ok(confirm::ask(visit, &here(bucket), t("Discard history"), &consequences));
        }
    }
    visit.api(routes::set_window(bucket, &NewWindow { window_ms })).await.map(|_| saved(bucket))
}

pub(super) async fn put_schedule(visit: &ConsoleRequest, bucket: &str, name: &str) -> Result<Done, S3Error> {
    let every_ms = posted_duration(visit)?;
    let keep: u32 = posted_number(visit, "keep")?.try_into().unwrap_or(u32::MAX);
    if !confirm::is_given(visit) {
        let history = visit.api(routes::overview(bucket)).await?;
        // A new schedule also takes over the snapshots of a removed one with the same name.
        let taken = history.snapshots.iter().filter(|snapshot| snapshot.schedule.as_deref() == Some(name)).count();
        if taken > 0 || history.schedules.iter().any(|schedule| schedule.name == name) {
            let consequences = html! {
                p { strong { (name) } " " (summary(every_ms, keep)) }
                p.notice.caution {
                    (tf("Snapshots of this schedule: {total}. Deleted at once: {count}. The others are deleted as new ones are taken.", &[("total", &taken), ("count", &taken.saturating_sub(keep as usize))]))
                }
            };
            return Ok(confirm::ask(visit, &here(bucket), t("Replace the schedule"), &consequences));
        }
    }
    visit.api(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep })).await.map(|_| saved(bucket))
}

fn summary(every_ms: u64, keep: u32) -> String {
    tf("every {period}, keeping {count}", &[("period", &duration(every_ms / 1000)), ("count", &keep)])
}

fn saved(bucket: &str) -> Done {
    Done::Next(link("history", &[("bucket", bucket), ("done", "saved")]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_duration_is_shown_without_rounding() {
        let shown = duration_fields("", Some(90 * 60_000)).into_string();
        assert!(shown.contains("value=\"90\"") && shown.contains("value=\"60000\" selected"), "{shown}");
    }
}
