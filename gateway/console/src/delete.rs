//! Deletes a selection: counts it, asks for confirmation, then deletes in batches with a progress page in between.

use std::time::Instant;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListingDepth, list_objects_page};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, is_xml_representable};
use http::Method;
use maud::html;

use super::language::{t, tf};
use super::selection::{BATCH_DURATION, MAX_SELECTED, ObjectSelection};
use super::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form, recovery};

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let mut selection = ObjectSelection::from_form(request)?;
    if request.form_field_or_empty("do") != "delete" {
        return confirmation_page(request, &selection).await.map(FormOutcome::ShowPage);
    }
    // Only a progress page posts a count.
    if !request.form.has("count") {
        Box::pin(selection.check_deletable(request, false)).await?;
    }
    let started = Instant::now();
    let mut deleted_count = delete_keys(request, &selection.bucket, &std::mem::take(&mut selection.keys)).await?;
    while let Some(prefix) = selection.prefixes.last() {
        if started.elapsed() >= BATCH_DURATION {
            return Ok(selection.progress_page(request, "delete", deleted_count, html! {}));
        }
        let page =
            list_objects_page(request, &selection.bucket, prefix, "", MAX_SELECTED, ListingDepth::Recursive).await?;
        let keys: Vec<String> = page.objects.into_iter().map(|object| object.key).collect();
        deleted_count += delete_keys(request, &selection.bucket, &keys).await?;
        if page.next.is_empty() {
            selection.prefixes.pop();
        }
    }
    Ok(selection.redirect_to_folder(request, "removed", deleted_count))
}

async fn confirmation_page(request: &ConsoleRequest, selection: &ObjectSelection) -> Result<ConsolePage, S3Error> {
    let (number, list) = selection.count_and_render_summary(request).await?;
    let outlook = recovery::render_recovery_notice(request, &selection.bucket).await;
    let title = tf("Delete {what}", &[("what", &number)]);
    let content = html! {
        section.card.narrow {
            h1 { (title) "?" }
            (list)
            (outlook)
            (form::render_post_form(&console_url("delete", &[]), "row", html! {
                (selection.hidden_fields())
                button.bad name="do" value="delete" { (title) }
                a.button.quiet href=(selection.folder_url_with_message("")) { (t("Cancel")) }
            }))
        }
    };
    Ok(ConsolePage { title, content })
}

/// Deletes up to 1,000 objects by key, and returns how many keys were given.
///
/// # Errors
/// The first error that S3 reports.
async fn delete_keys(request: &ConsoleRequest, bucket: &str, keys: &[String]) -> Result<usize, S3Error> {
    // Keys that XML cannot represent would turn into other keys, so they are deleted one by one.
    let (xml_safe, others): (Vec<&str>, Vec<&str>) =
        keys.iter().map(String::as_str).partition(|key| is_xml_representable(key));
    for key in others {
        request.call_s3_xml(S3Call::new(Method::DELETE, bucket, key)).await?;
    }
    if xml_safe.is_empty() {
        return Ok(keys.len());
    }
    let mut document = XmlDocument::new("Delete");
    document.text_element("Quiet", "true");
    for key in xml_safe {
        document.open("Object").text_element("Key", key).close();
    }
    let call = S3Call::new(Method::POST, bucket, "").with_query("delete", "").with_document(document.finish());
    let response = request.call_s3_xml(call).await?;
    let failed_count = response.children_named("Error").count();
    match response.child("Error") {
        None => Ok(keys.len()),
        Some(error) => {
            let message = tf(
                "Objects that could not be deleted: {count}. {reason}",
                &[("count", &failed_count), ("reason", &error.child_text("Message"))],
            );
            let code =
                if error.child_text("Code") == "AccessDenied" { Code::AccessDenied } else { Code::InvalidRequest };
            Err(S3Error::with_message(code, message).with_detail("Key", error.child_text("Key")))
        }
    }
}
