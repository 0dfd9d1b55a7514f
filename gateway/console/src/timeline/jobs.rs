//! Runs a restore or a fork one step per request, with a progress page in between.

use cairn_gateway_admin_types::history::{Failure, NamedPoint, Restore};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::mode::Mode;
use super::scope::Scope;
use crate::form::{self, hidden, total};
use crate::language::{grouped, t, tf};
use crate::{ConsoleRequest, Done, Page, link};

/// The most failed keys that a page lists.
const MAX_SHOWN: usize = 50;

pub(super) async fn restore(visit: &ConsoleRequest, bucket: &str, mode: Mode) -> Result<Done, S3Error> {
    let scope = Scope::of(visit)?;
    let step = visit.api(routes::restore(bucket, &scope.step(visit, mode, false))).await?;
    let failures = &step.failures;
    let failed = total(visit, "failed", failures.len() as u64);
    if let Some(cursor) = &step.cursor {
        let fields = html! { (hidden("cursor", cursor)) (hidden("failed", &failed.to_string())) };
        return Ok(progress(visit, step.changes.len() as u64, failures, &fields));
    }
    if failed == 0 {
        let done = if total(visit, "count", step.changes.len() as u64) > 0 { "rewound" } else { "nothing-to-restore" };
        return Ok(Done::Next(
            scope.url_with(bucket, &[("done", done), ("undo", step.undo.as_deref().unwrap_or_default())]),
        ));
    }
    let undo = html! { @if let Some(undo) = &step.undo { (undo_link(bucket, &scope, undo)) } };
    Ok(incomplete(visit, bucket, failed, failures, &undo))
}

pub(super) fn undo_link(bucket: &str, scope: &Scope, snapshot: &str) -> Markup {
    html! { a.button href=(scope.url(bucket, snapshot)) { (t("Undo this restore…")) } }
}

/// Restores one deleted object. The key must still be absent, so this needs no confirmation and no undo snapshot.
pub(crate) async fn undelete(visit: &ConsoleRequest, bucket: &str, point: &str) -> Result<Done, S3Error> {
    let key = visit.key()?;
    let request = Restore {
        to: point.to_owned(),
        prefix: key.to_owned(),
        exact: true,
        missing_only: true,
        dry_run: false,
        no_undo: true,
        cursor: None,
    };
    let step = visit.api(routes::restore(bucket, &request)).await?;
    if !step.failures.is_empty() {
        return Ok(incomplete(visit, bucket, 1, &step.failures, &html! {}));
    }
    if step.changes.is_empty() {
        visit.api(routes::previous(bucket).with("key", key)).await?.current.ok_or(Code::NoSuchKey)?;
        return Err(exists_again(key));
    }
    Ok(Done::Next(link("object", &[("bucket", bucket), ("key", key), ("done", "restored")])))
}

/// Returns the error for undeleting a key that has an object.
pub(crate) fn exists_again(key: &str) -> S3Error {
    let problem = t("An object with this name exists again. Nothing was changed.");
    S3Error::with(Code::OperationAborted, problem).detail("Key", key)
}

pub(super) async fn fork(visit: &ConsoleRequest, bucket: &str) -> Result<Done, S3Error> {
    let name = visit.field("name").trim();
    let request = NamedPoint { name: name.to_owned(), at: Some(visit.param("from").to_owned()) };
    let step = visit.api(routes::fork(bucket, &request)).await?;
    Ok(match &step.failures[..] {
        [] if step.done => Done::Next(link("objects", &[("bucket", name), ("done", "made")])),
        [] => progress(visit, step.copied, &[], &hidden("name", name)),
        failures => incomplete(visit, bucket, failures.len() as u64, failures, &html! {}),
    })
}

/// Renders the page that posts the next step. A script submits it, unless there are failures to read first.
pub(super) fn progress(visit: &ConsoleRequest, done: u64, failures: &[Failure], fields: &Markup) -> Done {
    let (done, title) = (total(visit, "count", done), t("Working…"));
    let here = link("history", &["bucket", "from", "prefix", "exact"].map(|name| (name, visit.param(name))));
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p role="status" { (tf("Objects processed so far: {count}. Leaving this page stops the operation.", &[("count", &grouped(done))])) }
            (failure_list(failures))
            (form::post(&here, if failures.is_empty() { "continue" } else { "" }, html! {
                (fields) (hidden("do", visit.field("do"))) (hidden("count", &done.to_string()))
                button { (t("Continue")) }
            }))
        }
    };
    Done::Show(Page { title: title.to_owned(), content })
}

fn incomplete(visit: &ConsoleRequest, bucket: &str, failed: u64, failures: &[Failure], undo: &Markup) -> Done {
    visit.trail().failed(Code::OperationAborted);
    let title = t("The operation is incomplete");
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.notice.bad role="alert" { (tf("Objects that failed: {count}. Remove the cause, then repeat the operation.", &[("count", &grouped(failed))])) }
            (failure_list(failures))
            a.button href=(link("history", &[("bucket", bucket)])) { (t("History")) } " " (undo)
        }
    };
    Done::Show(Page { title: title.to_owned(), content })
}

pub(super) fn failure_list(failures: &[Failure]) -> Markup {
    html! {
        @if !failures.is_empty() {
            ul.plain {
                @for failure in failures.iter().take(MAX_SHOWN) { li { code { (failure.key) } ": " span lang="en" { (failure.message) } } }
                @if failures.len() > MAX_SHOWN { li { (tf("and {count} more", &[("count", &(failures.len() - MAX_SHOWN))])) } }
            }
        }
    }
}
