//! Adds up a whole dry run of a restore, one step per request, and asks for confirmation with the totals.

use cairn_gateway_admin_types::history::{Action, Failure, RestoreStep};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::html;
use serde::{Deserialize, Serialize};

use super::jobs::{failure_list, progress};
use super::mode::Mode;
use super::scope::Scope;
use crate::form::{self, hidden};
use crate::formatting::{point_label, size};
use crate::language::{grouped, t, tf, tn};
use crate::{ConsoleRequest, Done, Page};

/// The most deleted keys, and the most failures, that the confirmation names.
const MAX_SAMPLES: usize = 10;

#[derive(Default, Serialize, Deserialize)]
struct Total {
    objects: u64,
    bytes: u64,
}

/// The totals so far, which the progress page carries to the next request.
#[derive(Default, Serialize, Deserialize)]
struct Plan {
    restored: Total,
    deleted: Total,
    failed: u64,
    deleted_keys: Vec<String>,
    failures: Vec<Failure>,
    warning: Option<String>,
}

impl Plan {
    fn add(&mut self, step: RestoreStep) {
        for change in step.changes {
            let total = match change.action {
                Action::Restore => &mut self.restored,
                Action::Delete => {
                    self.deleted_keys.push(change.key);
                    &mut self.deleted
                }
            };
            *total = Total { objects: total.objects.saturating_add(1), bytes: total.bytes.saturating_add(change.size) };
        }
        self.failed = self.failed.saturating_add(step.failures.len() as u64);
        self.failures.extend(step.failures);
        self.failures.truncate(MAX_SAMPLES);
        self.deleted_keys.truncate(MAX_SAMPLES);
        self.warning = step.warning.or(self.warning.take());
    }
}

pub(super) async fn step(visit: &ConsoleRequest, bucket: &str, mode: Mode) -> Result<Done, S3Error> {
    let scope = Scope::of(visit)?;
    let mut plan = Plan::default();
    if visit.form.has("cursor") {
        plan = serde_json::from_str(visit.field("plan")).map_err(|_| Code::InvalidArgument)?;
    }
    let mut step = visit.api(routes::restore(bucket, &scope.step(visit, mode, true))).await?;
    let (cursor, checked) = (step.cursor.take(), step.changes.len() + step.failures.len());
    plan.add(step);
    let Some(cursor) = cursor else {
        return Ok(Done::Show(confirmation(bucket, visit.param("from"), &scope, mode, &plan)));
    };
    let plan = serde_json::to_string(&plan).map_err(|_| Code::InternalError)?;
    let fields = html! { p { (t("Counting the changes. Nothing is changed yet.")) } (hidden("cursor", &cursor)) (hidden("plan", &plan)) };
    Ok(progress(visit, checked as u64, &[], &fields))
}

fn confirmation(bucket: &str, point: &str, scope: &Scope, mode: Mode, plan: &Plan) -> Page {
    let (title, totals) = match mode {
        Mode::Everything => (
            tf("Return to {point}?", &[("point", &point_label(point))]),
            vec![(t("To restore or overwrite"), &plan.restored), (t("To delete"), &plan.deleted)],
        ),
        Mode::MissingOnly => (
            tf("Restore missing objects from {point}?", &[("point", &point_label(point))]),
            vec![(t("To restore"), &plan.restored)],
        ),
    };
    let has_changes = plan.restored.objects > 0 || plan.deleted.objects > 0;
    let url = scope.url(bucket, point);
    let unnamed = plan.deleted.objects.saturating_sub(plan.deleted_keys.len() as u64);
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.long { strong { (bucket) } ": " (scope.label()) }
            table {
                @for (label, total) in totals {
                    tr { th scope="row" { (label) } td.number { (tn("{count} object", "{count} objects", total.objects)) } td.number { (size(total.bytes)) } }
                }
            }
            @if plan.deleted.objects > 0 {
                p.notice.caution { (t("These objects were added since, and will be deleted:")) }
                ul.plain {
                    @for key in &plan.deleted_keys { li { code { (key) } } }
                    @if unnamed > 0 { li { (tf("and {count} more", &[("count", &grouped(unnamed))])) } }
                }
            }
            @if plan.failed > 0 {
                p.notice.bad role="alert" { (tf("Objects that cannot be changed: {count}.", &[("count", &grouped(plan.failed))])) }
                (failure_list(&plan.failures))
            }
            @if let Some(warning) = &plan.warning { p.notice.caution lang="en" { (warning) } }
            @if has_changes {
                @if mode == Mode::MissingOnly { p { (t("Objects that were added or changed since then stay as they are.")) } }
                p.hint { (t("A snapshot is taken first, so that you can undo this too.")) }
            } @else if plan.failed == 0 {
                p.notice.caution role="status" { (t("There is nothing to restore.")) }
            }
            (form::post(&url, "row", html! {
                @if has_changes { (mode.restore_button(if plan.failed > 0 { t("Restore the rest") } else { t("Restore") })) }
                @if mode == Mode::Everything && plan.restored.objects > 0 { (Mode::MissingOnly.plan_button()) }
                a.button.quiet href=(url) { (t("Cancel")) }
            }))
        }
    };
    Page { title, content }
}
