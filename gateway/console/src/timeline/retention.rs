//! The forms for a bucket's history window and snapshot schedules. A change that discards history asks first.

use cairn_gateway_admin_types::history::{HistoryOverview, NewSchedule, NewWindow};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{describe_history_usage, history_url};
use crate::form::{self, hidden_input};
use crate::formatting::{format_duration, render_time};
use crate::language::{t, tf};
use crate::{ConsoleRequest, FormOutcome, confirm, console_url};

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The units in which a form takes a duration.
const UNITS_MS: [u64; 4] = [24 * HOUR_MS, HOUR_MS, 60_000, 1_000];

pub(super) fn render_window_form(bucket: &str, history: &HistoryOverview) -> Markup {
    html! {
        section.card {
            h2 { (t("History window")) }
            @if let Some(oldest) = &history.oldest {
                p { (t("You can return to any second since:")) " " (render_time(oldest)) }
                form.controls method="get" action=(console_url("history", &[])) {
                    (hidden_input("bucket", bucket))
                    label { (t("Time (UTC)")) input type="datetime-local" step="1" name="time" required; }
                    button { (t("Compare or rewind…")) }
                }
            } @else {
                p { (t("With a history window, you can return the bucket to any second within it.")) }
            }
            (form::render_post_form(&history_url(bucket), "controls", html! {
                (duration_fields(t("Window length"), Some(history.window_ms.unwrap_or(history.default_window_ms))))
                button name="do" value="window" { (t("Save")) }
                @if history.window_ms.is_some() { button.quiet name="do" value="default-window" formnovalidate { (t("Use the default")) } }
            }))
            p.hint { (tf("0 turns the window off. The cluster's default is {length}.", &[("length", &format_duration(history.default_window_ms / 1000))])) }
            p.hint { (t("Shortening the window discards the history outside it. Snapshots stay.")) }
        }
    }
}

pub(super) fn render_schedules_form(request: &ConsoleRequest, bucket: &str, history: &HistoryOverview) -> Markup {
    html! {
        section.card {
            h2 { (t("Snapshot schedules")) }
            @if !history.schedules.is_empty() {
                ul.entries {
                    @for schedule in &history.schedules {
                        li {
                            span {
                                strong { (&schedule.name) } " "
                                (describe_schedule(schedule.every_ms, schedule.keep))
                            }
                            (form::render_post_form(&history_url(bucket), "inline", html! { (hidden_input("name", &schedule.name)) button name="do" value="unschedule" { (t("Remove")) } }))
                        }
                    }
                }
            }
            (form::render_post_form(&history_url(bucket), "controls", html! {
                (name_field(request, t("Schedule name")))
                (duration_fields(t("Interval"), None))
                label { (t("Snapshots to keep")) input name="keep" type="number" min="1" required; }
                button name="do" value="schedule" { (t("Add")) }
            }))
        }
    }
}

pub(super) fn name_field(request: &ConsoleRequest, label: &str) -> Markup {
    html! {
        label {
            (label)
            input name="name" value=(request.form_field_or_empty("name")) required maxlength="63" pattern="[a-z0-9]([a-z0-9\\-]*[a-z0-9])?"
                title=(t("Lowercase letters, digits and hyphens")) autocapitalize="none" spellcheck="false" autocomplete="off";
        }
    }
}

/// Renders a number and a unit, which [`posted_duration_ms`] reads. Shows `stored_ms` in the largest unit that divides it.
fn duration_fields(label: &str, stored_ms: Option<u64>) -> Markup {
    let unit = UNITS_MS.into_iter().find(|unit| stored_ms.unwrap_or(0).is_multiple_of(*unit)).unwrap_or(1_000);
    let names = [t("Days"), t("Hours"), t("Minutes"), t("Seconds")];
    html! {
        label { (label) input name="length" type="number" min="0" value=[stored_ms.map(|ms| ms.div_ceil(unit))] required; }
        label { (t("Unit")) select name="unit" { @for (ms, name) in UNITS_MS.into_iter().zip(names) { option value=(ms) selected[ms == unit] { (name) } } } }
    }
}

/// Returns the posted duration in milliseconds.
pub(super) fn posted_duration_ms(request: &ConsoleRequest) -> Result<u64, S3Error> {
    posted_number(request, "length")?.checked_mul(posted_number(request, "unit")?).ok_or_else(not_a_number_error)
}

fn posted_number(request: &ConsoleRequest, field: &str) -> Result<u64, S3Error> {
    request.form_field_or_empty(field).trim().parse().map_err(|_| not_a_number_error())
}

fn not_a_number_error() -> S3Error {
    S3Error::with_message(Code::InvalidArgument, t("Enter a whole number."))
}

/// Sets the window to `window_ms`, or to the cluster's default.
pub(super) async fn confirm_or_set_window(
    request: &ConsoleRequest,
    bucket: &str,
    window_ms: Option<u64>,
) -> Result<FormOutcome, S3Error> {
    if !confirm::is_confirmed(request) {
        let history = request.call_api(routes::overview(bucket)).await?;
        let [old_ms, new_ms] = [history.window_ms, window_ms].map(|ms| ms.unwrap_or(history.default_window_ms));
        if new_ms < old_ms {
            let consequences = html! {
                p { (tf("The window shrinks from {old} to {new}.", &[("old", &format_duration(old_ms / 1000)), ("new", &format_duration(new_ms / 1000))])) }
                @if let Some(oldest) = &history.oldest { p { (t("It now reaches back to:")) " " (render_time(oldest)) } }
                p { (describe_history_usage(&history)) }
                p.notice.caution { (t("Shortening the window discards the history outside it. Snapshots stay.")) " " (t("This cannot be undone.")) }
            };
            return Ok(confirm::confirmation_page(request, &history_url(bucket), t("Discard history"), &consequences));
        }
    }
    request.call_api(routes::set_window(bucket, &NewWindow { window_ms })).await.map(|_| redirect_as_saved(bucket))
}

pub(super) async fn confirm_or_put_schedule(
    request: &ConsoleRequest,
    bucket: &str,
    name: &str,
) -> Result<FormOutcome, S3Error> {
    let every_ms = posted_duration_ms(request)?;
    let keep: u32 = posted_number(request, "keep")?.try_into().unwrap_or(u32::MAX);
    if !confirm::is_confirmed(request) {
        let history = request.call_api(routes::overview(bucket)).await?;
        // A new schedule also takes over the snapshots of a removed one with the same name.
        let existing_count =
            history.snapshots.iter().filter(|snapshot| snapshot.schedule.as_deref() == Some(name)).count();
        if existing_count > 0 || history.schedules.iter().any(|schedule| schedule.name == name) {
            let consequences = html! {
                p { strong { (name) } " " (describe_schedule(every_ms, keep)) }
                p.notice.caution {
                    (tf("Snapshots of this schedule: {total}. Deleted at once: {count}. The others are deleted as new ones are taken.", &[("total", &existing_count), ("count", &existing_count.saturating_sub(keep as usize))]))
                }
            };
            return Ok(confirm::confirmation_page(
                request,
                &history_url(bucket),
                t("Replace the schedule"),
                &consequences,
            ));
        }
    }
    request
        .call_api(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep }))
        .await
        .map(|_| redirect_as_saved(bucket))
}

fn describe_schedule(every_ms: u64, keep: u32) -> String {
    tf("every {period}, keeping {count}", &[("period", &format_duration(every_ms / 1000)), ("count", &keep)])
}

fn redirect_as_saved(bucket: &str) -> FormOutcome {
    FormOutcome::Redirect(console_url("history", &[("bucket", bucket), ("done", "saved")]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_duration_is_shown_without_rounding() {
        let html = duration_fields("", Some(90 * 60_000)).into_string();
        assert!(html.contains("value=\"90\"") && html.contains("value=\"60000\" selected"), "{html}");
    }
}
