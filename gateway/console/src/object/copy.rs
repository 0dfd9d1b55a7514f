//! Copies and moves (or renames) objects and folders. The selection is counted first, then processed in batches.
//!
//! Nothing is overwritten, and a source is deleted only while it still has the ETag that was copied.

use std::collections::HashSet;
use std::time::Instant;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListedObject, ListingDepth, list_objects_page};
use cairn_gateway_core::encryption;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::bucket_name::strip_view_suffix;
use cairn_gateway_protocol::error::{Code, S3Error};
use http::{HeaderMap, Method};
use maud::html;

use super::copy_parts::{MultipartCopy, content_length, copy_part_len};
use super::history;
use crate::form::{self, hidden_input, posted_total_plus};
use crate::language::{format_number, t, tf};
use crate::selection::{BATCH_DURATION, ObjectSelection};
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url};

/// The number of objects copied between checks of the time limit. One copy may be 5 GiB, during which the browser gets
/// no response. This cannot be raised, because the progress page carries the state of only one [`MultipartCopy`].
const OBJECTS_PER_STEP: usize = 1;

/// The bucket and key of the source or destination of a copy.
#[derive(Clone, Copy)]
pub(super) struct ObjectAddress<'a> {
    pub bucket: &'a str,
    pub key: &'a str,
}

/// Shows the confirmation form with the object count. `action` is `copy` or `move`.
pub(crate) async fn render_copy_form(request: &ConsoleRequest, action: &str) -> Result<ConsolePage, S3Error> {
    let selection = ObjectSelection::from_form(request)?;
    let warning = if action == "move" { history::null_version_warning(request, &selection.bucket).await } else { None };
    let (number, list) = selection.count_and_render_summary(request).await?;
    let title = match action {
        "move" => tf("Move {what}", &[("what", &number)]),
        _ => tf("Copy {what}", &[("what", &number)]),
    };
    let label = if selection.prefixes_and_keys().len() == 1 {
        t("New name, including folder")
    } else {
        t("Destination folder")
    };
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            (list)
            (form::render_post_form(&console_url(action, &[]), "", html! {
                (selection.hidden_fields())
                label { (t("Destination bucket")) input name="into" value=(request.form.get("into").unwrap_or(strip_view_suffix(&selection.bucket))) required autocapitalize="none" spellcheck="false"; }
                label { (label) input name="to" value=(request.form.get("to").unwrap_or(replaced_prefix(&selection))) autocapitalize="none" spellcheck="false"; }
                p.hint { (t("Objects at the destination are never overwritten. Metadata and tags are preserved; earlier versions stay where they are.")) }
                label.check { input type="checkbox" name="skip" checked[request.form.has("skip")]; (t("Skip objects that exist at the destination, and keep their sources")) }
                @if let Some(warning) = warning { p.notice { (warning) } }
                div.row { button.main name="do" value=(action) { (title) } a.button.quiet href=(selection.folder_url_with_message("")) { (t("Cancel")) } }
            }))
        }
    };
    Ok(ConsolePage { title, content })
}

/// Returns the part of the source keys that the destination replaces: the full name if one object or folder is
/// selected, and otherwise the folder of the selection.
fn replaced_prefix(selection: &ObjectSelection) -> &str {
    if let [only] = selection.prefixes_and_keys()[..] { only } else { &selection.folder }
}

pub(crate) async fn handle_post(request: &ConsoleRequest, action: &str) -> Result<FormOutcome, S3Error> {
    if request.form_field_or_empty("do") != action {
        return render_copy_form(request, action).await.map(FormOutcome::ShowPage);
    }
    let selection = ObjectSelection::from_form(request)?;
    let names = selection.prefixes_and_keys();
    let stem = replaced_prefix(&selection);
    let dest_bucket = request.form_field_or_empty("into").trim();
    let mut dest_prefix = request.form_field_or_empty("to").to_owned();
    let is_folder = dest_prefix.is_empty() || dest_prefix.ends_with('/');
    match (names.len() == 1 && selection.prefixes.is_empty(), is_folder) {
        (true, true) => dest_prefix.push_str(stem.rsplit('/').next().unwrap_or_default()),
        (false, false) => dest_prefix.push('/'),
        _ => {}
    }
    let mut position = request.form_field_or_empty("at").parse().unwrap_or(0_usize);
    let mut after = request.form_field_or_empty("after").to_owned();
    let skip_existing = request.form.has("skip");
    // Only a progress page posts a position.
    if !request.form.has("at") {
        Box::pin(check_destination(request, &selection, dest_bucket, &dest_prefix, skip_existing)).await?;
        if action == "move" {
            Box::pin(selection.check_deletable(request, true)).await?;
        }
    }
    let started = Instant::now();
    let mut done_count = 0;
    let mut skipped = posted_total_plus(request, "skipped", 0);
    let mut upload = serde_json::from_str::<MultipartCopy>(request.form_field_or_empty("upload")).ok();
    let mut is_between_parts = false;
    while let Some(name) = names.get(position) {
        if is_between_parts || started.elapsed() >= BATCH_DURATION {
            let progress = serde_json::to_string(&upload).map_err(|_| Code::InternalError)?;
            let extra_fields = html! {
                (hidden_input("into", dest_bucket)) (hidden_input("to", &dest_prefix)) (hidden_input("at", &position.to_string())) (hidden_input("after", &after))
                (hidden_input("upload", &progress)) (hidden_input("part-size", request.form_field_or_empty("part-size")))
                @if skip_existing { (hidden_input("skip", "on")) (hidden_input("skipped", &skipped.to_string())) }
            };
            return Ok(selection.progress_page(request, action, done_count, extra_fields));
        }
        let mut keys = vec![(*name).to_owned()];
        if let Some(upload) = &upload {
            keys = vec![upload.source_key.clone()];
        } else if position >= selection.prefixes.len() {
            after.clear();
        } else {
            let token = std::mem::take(&mut after);
            let page =
                list_objects_page(request, &selection.bucket, name, &token, OBJECTS_PER_STEP, ListingDepth::Recursive)
                    .await?;
            (keys, after) = (page.objects.into_iter().map(|object| object.key).collect(), page.next);
        }
        for key in keys {
            let new_key = format!("{dest_prefix}{}", key.strip_prefix(stem).unwrap_or(&key));
            check_outside_selection(&selection, &key, dest_bucket, &new_key)?;
            // A folder marker has an empty key at the root of a bucket.
            if !new_key.is_empty() {
                let source = ObjectAddress { bucket: &selection.bucket, key: &key };
                let destination = ObjectAddress { bucket: dest_bucket, key: &new_key };
                let result = Box::pin(copy_or_move_object_or_next_part(
                    request,
                    source,
                    destination,
                    action == "move",
                    &mut upload,
                ))
                .await;
                if result.is_err()
                    && let Some(failed) = upload.take()
                {
                    Box::pin(failed.abort(request, destination)).await;
                }
                // The source is missing if an earlier attempt has already moved it.
                let may_exist = result
                    .as_ref()
                    .is_err_and(|error| matches!(error.code, Code::PreconditionFailed | Code::NoSuchKey));
                if skip_existing
                    && may_exist
                    && request.call_s3(S3Call::new(Method::HEAD, dest_bucket, &new_key)).await.is_ok()
                {
                    skipped = skipped.saturating_add(1);
                    continue;
                }
                result.map_err(|error| explain_stopped_copy(error, &new_key))?;
                done_count += usize::from(upload.is_none());
            }
        }
        is_between_parts = upload.is_some();
        position += usize::from(after.is_empty() && !is_between_parts);
    }
    if skipped > 0 {
        return Ok(FormOutcome::ShowPage(skipped_page(
            &selection,
            action,
            posted_total_plus(request, "count", done_count as u64),
            skipped,
        )));
    }
    Ok(selection.redirect_to_folder(request, if action == "move" { "moved" } else { "copied" }, done_count))
}

/// Reports a finished copy or move that skipped objects.
fn skipped_page(selection: &ObjectSelection, action: &str, done_count: u64, skipped: u64) -> ConsolePage {
    let title = t("Objects were skipped");
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            p.notice.caution role="status" {
                @if action == "move" { (tf("Moved: {count}.", &[("count", &format_number(done_count))])) }
                @else { (tf("Copied: {count}.", &[("count", &format_number(done_count))])) }
                " " (tf("Skipped because the destination exists: {count}.", &[("count", &format_number(skipped))]))
            }
            a.button href=(selection.folder_url_with_message("")) { (t("Back to the folder")) }
        }
    };
    ConsolePage { title: title.to_owned(), content }
}

/// Checks, before the first change, that the destination is outside the selection and that no new name is taken. Names
/// that [`ObjectSelection::for_each_object_up_to_limit`] does not reach are protected by the condition on each write.
async fn check_destination(
    request: &ConsoleRequest,
    selection: &ObjectSelection,
    dest_bucket: &str,
    dest_prefix: &str,
    skip_existing: bool,
) -> Result<(), S3Error> {
    let renamed =
        |key: &String| format!("{dest_prefix}{}", key.strip_prefix(replaced_prefix(selection)).unwrap_or(key));
    for name in selection.prefixes.iter().chain(&selection.keys) {
        check_outside_selection(selection, name, dest_bucket, &renamed(name))?;
    }
    if skip_existing {
        return Ok(());
    }
    let [keys, prefixes] = [&selection.keys, &selection.prefixes].map(|names| names.iter().map(renamed).collect());
    let destination =
        ObjectSelection { bucket: dest_bucket.to_owned(), folder: String::new(), keys, prefixes, view: String::new() };
    let mut existing = HashSet::new();
    let scanned = destination
        .for_each_object_up_to_limit(request, &mut |object| existing.extend([blake3::hash(object.key.as_bytes())]))
        .await;
    match scanned {
        Err(error) if error.code != Code::AccessDenied => return Err(error),
        _ if existing.is_empty() => return Ok(()),
        _ => {}
    }
    let mut conflicts = 0;
    let mut first_conflict = None;
    let mut check = |object: ListedObject| {
        let new_key = renamed(&object.key);
        if existing.contains(&blake3::hash(new_key.as_bytes())) {
            conflicts += 1;
            first_conflict.get_or_insert(new_key);
        }
    };
    selection.for_each_object_up_to_limit(request, &mut check).await?;
    let Some(key) = first_conflict else { return Ok(()) };
    let message = tf(
        "The destination already exists for {count} of the objects. Nothing was changed.",
        &[("count", &format_number(conflicts))],
    );
    Err(S3Error::with_message(Code::PreconditionFailed, message).with_detail("Destination", key))
}

fn check_outside_selection(
    selection: &ObjectSelection,
    key: &str,
    dest_bucket: &str,
    new_key: &str,
) -> Result<(), S3Error> {
    // A copy inside a selected folder would be listed and copied again.
    let is_inside = new_key == key || selection.prefixes.iter().any(|prefix| new_key.starts_with(prefix));
    if dest_bucket.is_empty() || (dest_bucket == selection.bucket && is_inside) {
        return Err(S3Error::with_message(Code::InvalidArgument, t("Choose a destination outside the selection.")));
    }
    Ok(())
}

fn explain_stopped_copy(error: S3Error, key: &str) -> S3Error {
    let message = t(
        "The destination already exists, or the source has just changed. The objects that come before this one (folders first, then by name) were copied or moved. This one and the rest were not.",
    );
    let error = if error.code == Code::PreconditionFailed { S3Error::with_message(error.code, message) } else { error };
    error.with_detail("Destination", key)
}

/// Copies or moves an object. If `upload` is set afterwards, the object is being copied in parts and more parts remain.
async fn copy_or_move_object_or_next_part(
    request: &ConsoleRequest,
    source: ObjectAddress<'_>,
    destination: ObjectAddress<'_>,
    is_move: bool,
    upload: &mut Option<MultipartCopy>,
) -> Result<(), S3Error> {
    let ObjectAddress { bucket, key } = source;
    let put = || S3Call::new(Method::PUT, destination.bucket, destination.key).try_with_header("if-none-match", "*");
    let head = request.call_s3(S3Call::new(Method::HEAD, bucket, key)).await?.into_parts().0.headers;
    if is_move && upload.is_none() && bucket == destination.bucket && !head.contains_key("x-amz-version-id") {
        let rename = put()?
            .with_query("renameObject", "")
            .try_with_header("x-amz-rename-source", &format!("/{bucket}/{}", uri_encode(key)))?;
        match request.call_s3_xml(rename).await {
            // The bucket is versioned: fall back to copying and deleting.
            Err(error) if error.code == Code::InvalidBucketState => {}
            renamed => return renamed.map(drop),
        }
    }
    if upload.is_none() && content_length(&head) > copy_part_len(request) {
        *upload = Some(Box::pin(MultipartCopy::begin(request, source, destination, &head)).await?);
    }
    if let Some(open_upload) = upload.as_mut() {
        if !Box::pin(open_upload.copy_part_and_complete_if_last(request, bucket, destination, &head)).await? {
            return Ok(());
        }
        *upload = None;
    } else {
        request.call_s3_xml(build_copy_call(put()?, source, "", &head)?).await?;
    }
    if is_move {
        let deleted = request
            .call_s3_xml(
                S3Call::new(Method::DELETE, bucket, key).try_with_header("if-match", header_text(&head, "etag"))?,
            )
            .await;
        // A changed source must not be mistaken for an existing destination and skipped.
        deleted.map_err(
            |error| if error.code == Code::PreconditionFailed { Code::OperationAborted.into() } else { error },
        )?;
    }
    Ok(())
}

/// Returns a response header, or an empty string if it is missing or not ASCII.
pub(super) fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Turns a PUT into a CopyObject of the source version whose HeadObject response headers are `head`.
pub(super) fn build_copy_call(
    put: S3Call,
    source: ObjectAddress<'_>,
    version: &str,
    head: &HeaderMap,
) -> Result<S3Call, S3Error> {
    with_copy_source(with_source_class_kms_and_redirect(put, head), source, version, head)
}

/// Sets the source of a copy or part copy. The source must still have the ETag in `head`.
pub(super) fn with_copy_source(
    put: S3Call,
    ObjectAddress { bucket, key }: ObjectAddress<'_>,
    version: &str,
    head: &HeaderMap,
) -> Result<S3Call, S3Error> {
    let mut source = format!("{}/{}", uri_encode(bucket), uri_encode(key));
    if !version.is_empty() {
        source = format!("{source}?versionId={}", uri_encode(version));
    }
    put.try_with_header("x-amz-copy-source", &source)?
        .try_with_header("x-amz-copy-source-if-match", header_text(head, "etag"))
}

/// Copies the storage class, the KMS key and the website redirect from the source's headers `head` to `put`, because S3
/// would otherwise reset them in a copy.
pub(super) fn with_source_class_kms_and_redirect(mut put: S3Call, head: &HeaderMap) -> S3Call {
    let is_kms = header_text(head, encryption::SSE_HEADER) == "aws:kms";
    for (name, value) in head {
        if ["x-amz-storage-class", "x-amz-website-redirect-location"].contains(&name.as_str())
            || is_kms && name.as_str().starts_with(encryption::SSE_HEADER)
        {
            put = put.with_header(name.clone(), value.clone());
        }
    }
    put
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use cairn_gateway_core::audit::AuditTrail;
    use cairn_gateway_iam::sts::ConsoleLogin;
    use cairn_gateway_protocol::operation::parse_query;
    use cairn_gateway_testing::InMemoryCluster;

    use super::*;

    #[tokio::test]
    async fn a_source_that_changes_during_its_move_is_kept_and_reported_as_an_error() {
        let cluster = InMemoryCluster::new().await;
        cluster.send("PUT", "/other", &[], "").await.unwrap();
        cluster.send("PUT", "/bucket/from", &[], "old").await.unwrap();
        let login = ConsoleLogin::log_in_with_key(&cluster.gateway, "AK", "SK").await.unwrap();
        let user = crate::LoggedInUser { login, caller: cluster.caller.clone(), origin: String::new() };
        let head = http::Request::new(()).into_parts().0;
        let mut request = ConsoleRequest::new(
            cluster.gateway.clone(),
            user,
            "id".into(),
            AuditTrail::default(),
            &head,
            String::new(),
            Default::default(),
        );
        request.form.0.extend(parse_query("do=move&bucket=bucket&key=from&into=other&to=to&skip=on").unwrap().0);

        let copied = cluster.pause_after_next_command();
        let rewrite = async {
            copied.wait().await;
            cluster.send("PUT", "/bucket/from", &[], "new").await.unwrap();
            copied.wait().await;
        };
        let both = futures::future::join(Box::pin(handle_post(&request, "move")), Box::pin(rewrite));
        let (moved, ()) = tokio::time::timeout(Duration::from_secs(100), both).await.unwrap();
        assert_eq!(moved.err().map(|error| error.code), Some(Code::OperationAborted));
        for (path, body) in [("/bucket/from", "new"), ("/other/to", "old")] {
            assert_eq!(cluster.send("GET", path, &[], "").await.unwrap().text(), body);
        }
    }
}
