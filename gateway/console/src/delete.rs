//! Deletes a selection: counts it, asks for confirmation, then deletes in batches with a progress page in between.

use std::time::Instant;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::list;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Document, can_carry};
use http::Method;
use maud::html;

use super::language::{t, tf};
use super::selection::{BATCH_DURATION, MAX_SELECTED, Selection};
use super::{ConsoleRequest, Done, Page, form, link, recovery};

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let mut choice = Selection::posted(visit)?;
    if visit.field("do") != "delete" {
        return confirmation_page(visit, &choice).await.map(Done::Show);
    }
    // Only a progress page posts a count.
    if !visit.form.has("count") {
        Box::pin(choice.check_deletable(visit, false)).await?;
    }
    let began = Instant::now();
    let mut done = delete_keys(visit, &choice.bucket, &std::mem::take(&mut choice.keys)).await?;
    while let Some(prefix) = choice.prefixes.last() {
        if began.elapsed() >= BATCH_DURATION {
            return Ok(choice.progress_page(visit, "delete", done, html! {}));
        }
        let listed = list(visit, &choice.bucket, prefix, ("", MAX_SELECTED, true)).await?;
        let keys: Vec<String> = listed.objects.into_iter().map(|object| object.key).collect();
        done += delete_keys(visit, &choice.bucket, &keys).await?;
        if listed.next.is_empty() {
            choice.prefixes.pop();
        }
    }
    Ok(choice.finish(visit, "removed", done))
}

async fn confirmation_page(visit: &ConsoleRequest, choice: &Selection) -> Result<Page, S3Error> {
    let (number, list) = choice.count(visit).await?;
    let outlook = recovery::outlook(visit, &choice.bucket).await;
    let title = tf("Delete {what}", &[("what", &number)]);
    let content = html! {
        section.card.narrow {
            h1 { (title) "?" }
            (list)
            (outlook)
            (form::post(&link("delete", &[]), "row", html! {
                (choice.fields())
                button.bad name="do" value="delete" { (title) }
                a.button.quiet href=(choice.back("")) { (t("Cancel")) }
            }))
        }
    };
    Ok(Page { title, content })
}

/// Deletes up to 1,000 objects by key, and returns how many keys were given.
///
/// # Errors
/// The first error that S3 reports.
async fn delete_keys(visit: &ConsoleRequest, bucket: &str, keys: &[String]) -> Result<usize, S3Error> {
    // Keys that XML cannot represent would turn into other keys, so they are deleted one by one.
    let (plain, others): (Vec<&str>, Vec<&str>) = keys.iter().map(String::as_str).partition(|key| can_carry(key));
    for key in others {
        visit.read(Call::new(Method::DELETE, bucket, key)).await?;
    }
    if plain.is_empty() {
        return Ok(keys.len());
    }
    let mut document = Document::new("Delete");
    document.text("Quiet", "true");
    for key in plain {
        document.open("Object").text("Key", key).close();
    }
    let call = Call::new(Method::POST, bucket, "").with("delete", "").send(document.finish());
    let answer = visit.read(call).await?;
    let failed = answer.all("Error").count();
    match answer.find("Error") {
        None => Ok(keys.len()),
        Some(error) => {
            let problem = tf(
                "Objects that could not be deleted: {count}. {reason}",
                &[("count", &failed), ("reason", &error.get("Message"))],
            );
            let code = if error.get("Code") == "AccessDenied" { Code::AccessDenied } else { Code::InvalidRequest };
            Err(S3Error::with(code, problem).detail("Key", error.get("Key")))
        }
    }
}
