//! Copies and moves (or renames) objects and folders. The selection is counted first, then processed in batches.
//!
//! Nothing is overwritten, and a source is deleted only while it still has the ETag that was copied.

use std::collections::HashSet;
use std::time::Instant;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{Entry, list};
use cairn_gateway_core::encryption;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::bucket_name::without_view;
use cairn_gateway_protocol::error::{Code, S3Error};
use http::{HeaderMap, Method};
use maud::html;

use super::copy_parts::{Upload, part_len, size};
use super::history;
use crate::form::{self, hidden, total};
use crate::language::{grouped, t, tf};
use crate::selection::{BATCH_DURATION, Selection};
use crate::{ConsoleRequest, Done, Page, link};

/// The number of objects copied between checks of the time limit. One copy may be 5 GiB, during which the browser gets
/// no response. This cannot be raised, because the progress page carries the state of only one [`Upload`].
const STEP: usize = 1;

/// Shows the confirmation form with the object count. `action` is `copy` or `move`.
pub(crate) async fn show(visit: &ConsoleRequest, action: &str) -> Result<Page, S3Error> {
    let choice = Selection::posted(visit)?;
    let warning = if action == "move" { history::loss_warning(visit, &choice.bucket).await } else { None };
    let (number, list) = choice.count(visit).await?;
    let title = match action {
        "move" => tf("Move {what}", &[("what", &number)]),
        _ => tf("Copy {what}", &[("what", &number)]),
    };
    let label = if choice.names().len() == 1 { t("New name, including folder") } else { t("Destination folder") };
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            (list)
            (form::post(&link(action, &[]), "", html! {
                (choice.fields())
                label { (t("Destination bucket")) input name="into" value=(visit.form.get("into").unwrap_or(without_view(&choice.bucket))) required autocapitalize="none" spellcheck="false"; }
                label { (label) input name="to" value=(visit.form.get("to").unwrap_or(stem(&choice))) autocapitalize="none" spellcheck="false"; }
                p.hint { (t("Objects at the destination are never overwritten. Metadata and tags are preserved; earlier versions stay where they are.")) }
                label.check { input type="checkbox" name="skip" checked[visit.form.has("skip")]; (t("Skip objects that exist at the destination, and keep their sources")) }
                @if let Some(warning) = warning { p.notice { (warning) } }
                div.row { button.main name="do" value=(action) { (title) } a.button.quiet href=(choice.back("")) { (t("Cancel")) } }
            }))
        }
    };
    Ok(Page { title, content })
}

/// Returns the part of the source keys that the destination replaces: the full name if one object or folder is
/// selected, and otherwise the folder of the selection.
fn stem(choice: &Selection) -> &str {
    if let [only] = choice.names()[..] { only } else { &choice.folder }
}

pub(crate) async fn act(visit: &ConsoleRequest, action: &str) -> Result<Done, S3Error> {
    if visit.field("do") != action {
        return show(visit, action).await.map(Done::Show);
    }
    let choice = Selection::posted(visit)?;
    let (names, stem, into) = (choice.names(), stem(&choice), visit.field("into").trim());
    let mut to = visit.field("to").to_owned();
    let is_folder = to.is_empty() || to.ends_with('/');
    match (names.len() == 1 && choice.prefixes.is_empty(), is_folder) {
        (true, true) => to.push_str(stem.rsplit('/').next().unwrap_or_default()),
        (false, false) => to.push('/'),
        _ => {}
    }
    let (mut at, mut after) = (visit.field("at").parse().unwrap_or(0_usize), visit.field("after").to_owned());
    let skips = visit.form.has("skip");
    // Only a progress page posts a position.
    if !visit.form.has("at") {
        Box::pin(check_destination(visit, &choice, (into, &to), skips)).await?;
        if action == "move" {
            Box::pin(choice.check_deletable(visit, true)).await?;
        }
    }
    let (began, mut done, mut skipped) = (Instant::now(), 0, total(visit, "skipped", 0));
    let mut upload = serde_json::from_str::<Upload>(visit.field("upload")).ok();
    let mut is_between_parts = false;
    while let Some(name) = names.get(at) {
        if is_between_parts || began.elapsed() >= BATCH_DURATION {
            let progress = serde_json::to_string(&upload).map_err(|_| Code::InternalError)?;
            let more = html! {
                (hidden("into", into)) (hidden("to", &to)) (hidden("at", &at.to_string())) (hidden("after", &after))
                (hidden("upload", &progress)) (hidden("part-size", visit.field("part-size")))
                @if skips { (hidden("skip", "on")) (hidden("skipped", &skipped.to_string())) }
            };
            return Ok(choice.progress_page(visit, action, done, more));
        }
        let mut keys = vec![(*name).to_owned()];
        if let Some(upload) = &upload {
            keys = vec![upload.source_key.clone()];
        } else if at >= choice.prefixes.len() {
            after.clear();
        } else {
            let token = std::mem::take(&mut after);
            let listed = list(visit, &choice.bucket, name, (&token, STEP, true)).await?;
            (keys, after) = (listed.objects.into_iter().map(|object| object.key).collect(), listed.next);
        }
        for key in keys {
            let new = format!("{to}{}", key.strip_prefix(stem).unwrap_or(&key));
            check_outside(&choice, &key, (into, &new))?;
            // A folder marker has an empty key at the root of a bucket.
            if !new.is_empty() {
                let sent =
                    Box::pin(transfer(visit, (&choice.bucket, &key), (into, &new), action == "move", &mut upload))
                        .await;
                if sent.is_err()
                    && let Some(failed) = upload.take()
                {
                    Box::pin(failed.abort(visit, (into, new.as_str()))).await;
                }
                // The source is missing if an earlier attempt has already moved it.
                let may_be_taken =
                    sent.as_ref().is_err_and(|error| matches!(error.code, Code::PreconditionFailed | Code::NoSuchKey));
                if skips && may_be_taken && visit.call(Call::new(Method::HEAD, into, &new)).await.is_ok() {
                    skipped = skipped.saturating_add(1);
                    continue;
                }
                sent.map_err(|error| stopped(error, &new))?;
                done += usize::from(upload.is_none());
            }
        }
        is_between_parts = upload.is_some();
        at += usize::from(after.is_empty() && !is_between_parts);
    }
    if skipped > 0 {
        return Ok(Done::Show(skipped_page(&choice, action, total(visit, "count", done as u64), skipped)));
    }
    Ok(choice.finish(visit, if action == "move" { "moved" } else { "copied" }, done))
}

/// Reports a finished copy or move that skipped objects.
fn skipped_page(choice: &Selection, action: &str, done: u64, skipped: u64) -> Page {
    let title = t("Objects were skipped");
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.notice.caution role="status" {
                @if action == "move" { (tf("Moved: {count}.", &[("count", &grouped(done))])) }
                @else { (tf("Copied: {count}.", &[("count", &grouped(done))])) }
                " " (tf("Skipped because the destination exists: {count}.", &[("count", &grouped(skipped))]))
            }
            a.button href=(choice.back("")) { (t("Back to the folder")) }
        }
    };
    Page { title: title.to_owned(), content }
}

/// Checks, before the first change, that the destination is outside the selection and that no new name is taken. Names
/// that [`Selection::scan`] does not reach are protected by the condition on each write.
async fn check_destination(
    visit: &ConsoleRequest,
    choice: &Selection,
    (into, to): (&str, &str),
    skips: bool,
) -> Result<(), S3Error> {
    let renamed = |key: &String| format!("{to}{}", key.strip_prefix(stem(choice)).unwrap_or(key));
    for name in choice.prefixes.iter().chain(&choice.keys) {
        check_outside(choice, name, (into, &renamed(name)))?;
    }
    if skips {
        return Ok(());
    }
    let [keys, prefixes] = [&choice.keys, &choice.prefixes].map(|names| names.iter().map(renamed).collect());
    let destination = Selection { bucket: into.to_owned(), folder: String::new(), keys, prefixes, view: String::new() };
    let mut existing = HashSet::new();
    let scanned = destination.scan(visit, &mut |object| existing.extend([blake3::hash(object.key.as_bytes())])).await;
    match scanned {
        Err(error) if error.code != Code::AccessDenied => return Err(error),
        _ if existing.is_empty() => return Ok(()),
        _ => {}
    }
    let (mut taken, mut first) = (0, None);
    let mut check = |object: Entry| {
        let new = renamed(&object.key);
        if existing.contains(&blake3::hash(new.as_bytes())) {
            taken += 1;
            first.get_or_insert(new);
        }
    };
    choice.scan(visit, &mut check).await?;
    let Some(key) = first else { return Ok(()) };
    let problem = tf(
        "The destination already exists for {count} of the objects. Nothing was changed.",
        &[("count", &grouped(taken))],
    );
    Err(S3Error::with(Code::PreconditionFailed, problem).detail("Destination", key))
}

fn check_outside(choice: &Selection, key: &str, (into, new): (&str, &str)) -> Result<(), S3Error> {
    // A copy inside a selected folder would be listed and copied again.
    let is_inside = new == key || choice.prefixes.iter().any(|prefix| new.starts_with(prefix));
    if into.is_empty() || (into == choice.bucket && is_inside) {
        return Err(S3Error::with(Code::InvalidArgument, t("Choose a destination outside the selection.")));
    }
    Ok(())
}

fn stopped(error: S3Error, key: &str) -> S3Error {
    let taken = t(
        "The destination already exists, or the source has just changed. The objects that come before this one (folders first, then by name) were copied or moved. This one and the rest were not.",
    );
    let error = if error.code == Code::PreconditionFailed { S3Error::with(error.code, taken) } else { error };
    error.detail("Destination", key)
}

/// Copies or moves an object. If `upload` is set afterwards, the object is being copied in parts and more parts remain.
async fn transfer(
    visit: &ConsoleRequest,
    (bucket, key): (&str, &str),
    to: (&str, &str),
    is_move: bool,
    upload: &mut Option<Upload>,
) -> Result<(), S3Error> {
    let put = || Call::new(Method::PUT, to.0, to.1).text("if-none-match", "*");
    let head = visit.call(Call::new(Method::HEAD, bucket, key)).await?.into_parts().0.headers;
    if is_move && upload.is_none() && bucket == to.0 && !head.contains_key("x-amz-version-id") {
        let rename =
            put()?.with("renameObject", "").text("x-amz-rename-source", &format!("/{bucket}/{}", uri_encode(key)))?;
        match visit.read(rename).await {
            // The bucket is versioned: fall back to copying and deleting.
            Err(error) if error.code == Code::InvalidBucketState => {}
            renamed => return renamed.map(drop),
        }
    }
    if upload.is_none() && size(&head) > part_len(visit) {
        *upload = Some(Box::pin(Upload::begin(visit, (bucket, key), to, &head)).await?);
    }
    if let Some(open) = upload.as_mut() {
        if !Box::pin(open.advance(visit, bucket, to, &head)).await? {
            return Ok(());
        }
        *upload = None;
    } else {
        visit.read(from(put()?, (bucket, key, ""), &head)?).await?;
    }
    if is_move {
        let deleted = visit.read(Call::new(Method::DELETE, bucket, key).text("if-match", header(&head, "etag"))?).await;
        // A changed source must not be mistaken for an existing destination and skipped.
        deleted.map_err(
            |error| if error.code == Code::PreconditionFailed { Code::OperationAborted.into() } else { error },
        )?;
    }
    Ok(())
}

/// Returns a response header, or an empty string if it is missing or not ASCII.
pub(super) fn header<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Turns a PUT into a CopyObject of the source version whose HeadObject response headers are `head`.
pub(super) fn from(put: Call, source: (&str, &str, &str), head: &HeaderMap) -> Result<Call, S3Error> {
    with_source(keep_storage(put, head), source, head)
}

/// Sets the source of a copy or part copy. The source must still have the ETag in `head`.
pub(super) fn with_source(
    put: Call,
    (bucket, key, version): (&str, &str, &str),
    head: &HeaderMap,
) -> Result<Call, S3Error> {
    let mut source = format!("{}/{}", uri_encode(bucket), uri_encode(key));
    if !version.is_empty() {
        source = format!("{source}?versionId={}", uri_encode(version));
    }
    put.text("x-amz-copy-source", &source)?.text("x-amz-copy-source-if-match", header(head, "etag"))
}

/// Copies the storage class, the KMS key and the website redirect from the source's headers `head` to `put`, because S3
/// would otherwise reset them in a copy.
pub(super) fn keep_storage(mut put: Call, head: &HeaderMap) -> Call {
    let is_kms = header(head, encryption::SSE) == "aws:kms";
    for (name, value) in head {
        if ["x-amz-storage-class", "x-amz-website-redirect-location"].contains(&name.as_str())
            || is_kms && name.as_str().starts_with(encryption::SSE)
        {
            put = put.header(name.clone(), value.clone());
        }
    }
    put
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use cairn_gateway_core::audit::Trail;
    use cairn_gateway_iam::sts::Login;
    use cairn_gateway_protocol::operation::parse_query;
    use cairn_gateway_testing::Cluster;

    use super::*;

    #[tokio::test]
    async fn a_source_that_changes_during_its_move_is_kept_and_not_skipped_as_a_taken_name() {
        let cluster = Cluster::new().await;
        cluster.send("PUT", "/other", &[], "").await.unwrap();
        cluster.send("PUT", "/bucket/from", &[], "old").await.unwrap();
        let login = Login::begin(&cluster.gateway, "AK", "SK").await.unwrap();
        let (who, head) = ((login, cluster.caller.clone(), String::new()), http::Request::new(()).into_parts().0);
        let mut visit = ConsoleRequest::new(
            cluster.gateway.clone(),
            who,
            ("id".into(), Trail::default()),
            &head,
            Default::default(),
        );
        visit.form.0.extend(parse_query("do=move&bucket=bucket&key=from&into=other&to=to&skip=on").unwrap().0);

        let copied = cluster.pause_next_command();
        let rewrite = async {
            copied.wait().await;
            cluster.send("PUT", "/bucket/from", &[], "new").await.unwrap();
            copied.wait().await;
        };
        let both = futures::future::join(Box::pin(act(&visit, "move")), Box::pin(rewrite));
        let (moved, ()) = tokio::time::timeout(Duration::from_secs(100), both).await.unwrap();
        assert_eq!(moved.err().map(|error| error.code), Some(Code::OperationAborted));
        for (path, body) in [("/bucket/from", "new"), ("/other/to", "old")] {
            assert_eq!(cluster.send("GET", path, &[], "").await.unwrap().text(), body);
        }
    }
}
