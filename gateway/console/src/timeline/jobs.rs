//! Runs a restore or a fork one step per request, with a progress page in between.

use cairn_gateway_admin_types::history::{HistoryRestoreRequest, KeyFailure, NamedPoint};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::mode::RestoreMode;
use super::scope::RestoreScope;
use crate::form::{self, hidden_input, posted_total_plus};
use crate::language::{format_number, t, tf};
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url};

/// The most failed keys that a page lists.
const MAX_SHOWN_FAILURES: usize = 50;

pub(super) async fn run_restore_step(
    request: &ConsoleRequest,
    bucket: &str,
    mode: RestoreMode,
) -> Result<FormOutcome, S3Error> {
    let scope = RestoreScope::from_query(request)?;
    let step = request.call_api(routes::restore(bucket, &scope.restore_request(request, mode, false))).await?;
    let failures = &step.failures;
    let failed = posted_total_plus(request, "failed", failures.len() as u64);
    if let Some(cursor) = &step.cursor {
        let fields = html! { (hidden_input("cursor", cursor)) (hidden_input("failed", &failed.to_string())) };
        return Ok(progress_page(request, step.changes.len() as u64, failures, &fields));
    }
    if failed == 0 {
        let done = if posted_total_plus(request, "count", step.changes.len() as u64) > 0 {
            "rewound"
        } else {
            "nothing-to-restore"
        };
        return Ok(FormOutcome::Redirect(
            scope.changes_url_with(bucket, &[("done", done), ("undo", step.undo.as_deref().unwrap_or_default())]),
        ));
    }
    let undo = html! { @if let Some(undo) = &step.undo { (undo_link(bucket, &scope, undo)) } };
    Ok(audit_and_show_failures(request, bucket, failed, failures, &undo))
}

pub(super) fn undo_link(bucket: &str, scope: &RestoreScope, snapshot: &str) -> Markup {
    html! { a.button href=(scope.changes_url(bucket, snapshot)) { (t("Undo this restore…")) } }
}

/// Restores one deleted object. The key must still be absent, so this needs no confirmation and no undo snapshot.
pub(crate) async fn undelete_from_history(
    request: &ConsoleRequest,
    bucket: &str,
    point: &str,
) -> Result<FormOutcome, S3Error> {
    let key = request.require_key_param()?;
    let body = HistoryRestoreRequest {
        to: point.to_owned(),
        prefix: key.to_owned(),
        exact: true,
        missing_only: true,
        dry_run: false,
        no_undo: true,
        cursor: None,
    };
    let step = request.call_api(routes::restore(bucket, &body)).await?;
    if !step.failures.is_empty() {
        return Ok(audit_and_show_failures(request, bucket, 1, &step.failures, &html! {}));
    }
    if step.changes.is_empty() {
        request.call_api(routes::previous(bucket).with_query("key", key)).await?.current.ok_or(Code::NoSuchKey)?;
        return Err(exists_again_error(key));
    }
    Ok(FormOutcome::Redirect(console_url("object", &[("bucket", bucket), ("key", key), ("done", "restored")])))
}

/// Returns the error for undeleting a key that has an object.
pub(crate) fn exists_again_error(key: &str) -> S3Error {
    let message = t("An object with this name exists again. Nothing was changed.");
    S3Error::with_message(Code::OperationAborted, message).with_detail("Key", key)
}

pub(super) async fn run_fork_step(request: &ConsoleRequest, bucket: &str) -> Result<FormOutcome, S3Error> {
    let name = request.form_field_or_empty("name").trim();
    let body = NamedPoint { name: name.to_owned(), at: Some(request.query_param_or_empty("from").to_owned()) };
    let step = request.call_api(routes::fork(bucket, &body)).await?;
    Ok(match &step.failures[..] {
        [] if step.done => FormOutcome::Redirect(console_url("objects", &[("bucket", name), ("done", "made")])),
        [] => progress_page(request, step.copied, &[], &hidden_input("name", name)),
        failures => audit_and_show_failures(request, bucket, failures.len() as u64, failures, &html! {}),
    })
}

/// Renders the page that posts the next step. A script submits it, unless there are failures to read first.
pub(super) fn progress_page(
    request: &ConsoleRequest,
    done_count: u64,
    failures: &[KeyFailure],
    fields: &Markup,
) -> FormOutcome {
    let done_count = posted_total_plus(request, "count", done_count);
    let title = t("Working…");
    let page_url = console_url(
        "history",
        &["bucket", "from", "prefix", "exact"].map(|name| (name, request.query_param_or_empty(name))),
    );
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p role="status" { (tf("Objects processed so far: {count}. Leaving this page stops the operation.", &[("count", &format_number(done_count))])) }
            (render_failures(failures))
            (form::render_post_form(&page_url, if failures.is_empty() { "continue" } else { "" }, html! {
                (fields) (hidden_input("do", request.form_field_or_empty("do"))) (hidden_input("count", &done_count.to_string()))
                button { (t("Continue")) }
            }))
        }
    };
    FormOutcome::ShowPage(ConsolePage { title: title.to_owned(), content })
}

fn audit_and_show_failures(
    request: &ConsoleRequest,
    bucket: &str,
    failed: u64,
    failures: &[KeyFailure],
    undo: &Markup,
) -> FormOutcome {
    request.trail().record_error(Code::OperationAborted);
    let title = t("The operation is incomplete");
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.notice.bad role="alert" { (tf("Objects that failed: {count}. Remove the cause, then repeat the operation.", &[("count", &format_number(failed))])) }
            (render_failures(failures))
            a.button href=(console_url("history", &[("bucket", bucket)])) { (t("History")) } " " (undo)
        }
    };
    FormOutcome::ShowPage(ConsolePage { title: title.to_owned(), content })
}

pub(super) fn render_failures(failures: &[KeyFailure]) -> Markup {
    html! {
        @if !failures.is_empty() {
            ul.plain {
                @for failure in failures.iter().take(MAX_SHOWN_FAILURES) { li { code { (failure.key) } ": " span lang="en" { (failure.message) } } }
                @if failures.len() > MAX_SHOWN_FAILURES { li { (tf("and {count} more", &[("count", &(failures.len() - MAX_SHOWN_FAILURES))])) } }
            }
        }
    }
}
