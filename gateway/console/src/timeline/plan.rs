//! Adds up a whole dry run of a restore, one step per request, and asks for confirmation with the totals.

use cairn_gateway_admin_types::history::{KeyFailure, RestoreAction, RestoreStep};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::html;
use serde::{Deserialize, Serialize};

use super::jobs::{progress_page, render_failures};
use super::mode::RestoreMode;
use super::scope::RestoreScope;
use crate::form::{self, hidden_input};
use crate::formatting::{format_size, point_label};
use crate::language::{format_number, t, tf, tn};
use crate::{ConsolePage, ConsoleRequest, FormOutcome};

/// The most deleted keys, and the most failures, that the confirmation names.
const MAX_SAMPLES: usize = 10;

#[derive(Default, Serialize, Deserialize)]
struct ChangeTotal {
    objects: u64,
    bytes: u64,
}

/// The totals so far, which the progress page carries to the next request.
#[derive(Default, Serialize, Deserialize)]
struct RestorePreview {
    restored: ChangeTotal,
    deleted: ChangeTotal,
    failed: u64,
    deleted_keys: Vec<String>,
    failures: Vec<KeyFailure>,
    warning: Option<String>,
}

impl RestorePreview {
    fn add_step(&mut self, step: RestoreStep) {
        for change in step.changes {
            let total = match change.action {
                RestoreAction::Restore => &mut self.restored,
                RestoreAction::Delete => {
                    self.deleted_keys.push(change.key);
                    &mut self.deleted
                }
            };
            *total = ChangeTotal {
                objects: total.objects.saturating_add(1),
                bytes: total.bytes.saturating_add(change.size),
            };
        }
        self.failed = self.failed.saturating_add(step.failures.len() as u64);
        self.failures.extend(step.failures);
        self.failures.truncate(MAX_SAMPLES);
        self.deleted_keys.truncate(MAX_SAMPLES);
        self.warning = step.warning.or(self.warning.take());
    }
}

pub(super) async fn run_dry_run_step(
    request: &ConsoleRequest,
    bucket: &str,
    mode: RestoreMode,
) -> Result<FormOutcome, S3Error> {
    let scope = RestoreScope::from_query(request)?;
    let mut plan = RestorePreview::default();
    if request.form.has("cursor") {
        plan = serde_json::from_str(request.form_field_or_empty("plan")).map_err(|_| Code::InvalidArgument)?;
    }
    let mut step = request.call_api(routes::restore(bucket, &scope.restore_request(request, mode, true))).await?;
    let cursor = step.cursor.take();
    let checked_count = step.changes.len() + step.failures.len();
    plan.add_step(step);
    let Some(cursor) = cursor else {
        return Ok(FormOutcome::ShowPage(confirmation_page(
            bucket,
            request.query_param_or_empty("from"),
            &scope,
            mode,
            &plan,
        )));
    };
    let plan = serde_json::to_string(&plan).map_err(|_| Code::InternalError)?;
    let fields = html! { p { (t("Counting the changes. Nothing is changed yet.")) } (hidden_input("cursor", &cursor)) (hidden_input("plan", &plan)) };
    Ok(progress_page(request, checked_count as u64, &[], &fields))
}

fn confirmation_page(
    bucket: &str,
    point: &str,
    scope: &RestoreScope,
    mode: RestoreMode,
    plan: &RestorePreview,
) -> ConsolePage {
    let (title, totals) = match mode {
        RestoreMode::Everything => (
            tf("Return to {point}?", &[("point", &point_label(point))]),
            vec![(t("To restore or overwrite"), &plan.restored), (t("To delete"), &plan.deleted)],
        ),
        RestoreMode::MissingOnly => (
            tf("Restore missing objects from {point}?", &[("point", &point_label(point))]),
            vec![(t("To restore"), &plan.restored)],
        ),
    };
    let has_changes = plan.restored.objects > 0 || plan.deleted.objects > 0;
    let url = scope.changes_url(bucket, point);
    let unnamed = plan.deleted.objects.saturating_sub(plan.deleted_keys.len() as u64);
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.long { strong { (bucket) } ": " (scope.label()) }
            table {
                @for (label, total) in totals {
                    tr { th scope="row" { (label) } td.number { (tn("{count} object", "{count} objects", total.objects)) } td.number { (format_size(total.bytes)) } }
                }
            }
            @if plan.deleted.objects > 0 {
                p.notice.caution { (t("These objects were added since, and will be deleted:")) }
                ul.plain {
                    @for key in &plan.deleted_keys { li { code { (key) } } }
                    @if unnamed > 0 { li { (tf("and {count} more", &[("count", &format_number(unnamed))])) } }
                }
            }
            @if plan.failed > 0 {
                p.notice.bad role="alert" { (tf("Objects that cannot be changed: {count}.", &[("count", &format_number(plan.failed))])) }
                (render_failures(&plan.failures))
            }
            @if let Some(warning) = &plan.warning { p.notice.caution lang="en" { (warning) } }
            @if has_changes {
                @if mode == RestoreMode::MissingOnly { p { (t("Objects that were added or changed since then stay as they are.")) } }
                p.hint { (t("A snapshot is taken first, so that you can undo this too.")) }
            } @else if plan.failed == 0 {
                p.notice.caution role="status" { (t("There is nothing to restore.")) }
            }
            (form::render_post_form(&url, "row", html! {
                @if has_changes { (mode.restore_button(if plan.failed > 0 { t("Restore the rest") } else { t("Restore") })) }
                @if mode == RestoreMode::Everything && plan.restored.objects > 0 { (RestoreMode::MissingOnly.plan_button()) }
                a.button.quiet href=(url) { (t("Cancel")) }
            }))
        }
    };
    ConsolePage { title, content }
}
