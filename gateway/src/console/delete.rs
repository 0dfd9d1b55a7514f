//! Deleting: first it is counted and asked, then done, a part at a time: the page says how much is done and goes on.

use std::time::{Duration, Instant};

use http::Method;
use maud::{Markup, html};

use super::ask::Call;
use super::listing::{decoded, list};
use super::words::{count, size};
use super::{Done, Page, Visit, form, link, values};
use crate::auth::sign::uri_encode;
use crate::error::{Code, S3Error};
use crate::xml::{Document, can_carry};

/// How many objects are counted before it is enough to say that there are more.
const COUNTED: usize = 10_000;

/// How many are asked for, or deleted, at once: S3's limit.
const AT_ONCE: usize = 1_000;

/// How long deleting goes on before the page tells how far it is.
const TURN: Duration = Duration::from_secs(3);

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    let bucket = visit.field("bucket");
    // Browsers change the ends of lines in what they post.
    let chosen = |name| values(&visit.form, name).map(decoded).collect::<Vec<String>>();
    let (keys, prefixes) = (chosen("key"), chosen("prefix"));
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
    if bucket.is_empty() || keys.is_empty() && prefixes.is_empty() || prefixes.contains(&"") {
        return Err(S3Error::with(Code::InvalidArgument, "Nothing was chosen."));
    }
    let page = if visit.field("do") == "delete" {
        delete(visit, bucket, &keys, &prefixes).await?
    } else {
        Some(ask(visit, bucket, &keys, &prefixes).await?)
    };
    let folder = decoded(visit.field("folder"));
    Ok(match page {
        Some(content) => Done::Show(Page { title: "Delete".to_owned(), content }),
        None => Done::Next(link("objects", &[("bucket", bucket), ("folder", &folder), ("done", "removed")])),
    })
}

async fn ask(visit: &Visit<'_>, bucket: &str, keys: &[&str], prefixes: &[&str]) -> Result<Markup, S3Error> {
    let (mut objects, mut bytes, mut is_all) = (keys.len(), 0, true);
    for prefix in prefixes {
        if objects >= COUNTED {
            is_all = false;
            break;
        }
        let mut next = String::new();
        loop {
            let listed = list(visit, bucket, prefix, (&next, AT_ONCE, true)).await?;
            objects += listed.objects.len();
            bytes += listed.objects.iter().map(|object| object.size).sum::<u64>();
            next = listed.next;
            if next.is_empty() || objects >= COUNTED {
                break;
            }
        }
        is_all &= next.is_empty();
    }
    let number = count(objects as u64, "object");
    let has_versions = visit.find(Call::get(bucket, "").with("versioning", "")).await;
    let has_versions = has_versions.ok().flatten().is_some_and(|found| found.get("Status") == "Enabled");
    Ok(html! {
        section.card.narrow {
            h1 { "Delete " @if !is_all { "more than " } (number) "?" }
            ul.plain {
                @for prefix in prefixes { li { strong { (prefix) } " with all that is in it" } }
                @for key in keys.iter().take(10) { li { (key) } }
                @if keys.len() > 10 { li { "and " (count(keys.len() as u64 - 10, "other")) } }
            }
            @if !prefixes.is_empty() { p { "The folders have " (size(bytes)) @if !is_all { " and more" } "." } }
            @if has_versions { p.hint { "The bucket keeps earlier versions: what is deleted can be restored." } }
            @else { p.hint { "Nobody can bring them back." } }
            (form::post(&link("delete", &[]), "row", html! {
                (again(visit, bucket, 0, (keys, prefixes)))
                button.bad { "Delete " @if is_all { (number) } @else { "them all" } }
                a.button.quiet href=(link("objects", &[("bucket", bucket), ("folder", &decoded(visit.field("folder")))])) { "Keep" }
            }))
        }
    })
}

/// What was chosen, to be posted once more.
fn again(visit: &Visit<'_>, bucket: &str, done: u64, (keys, prefixes): (&[&str], &[&str])) -> Markup {
    let done = done.to_string();
    let fields = [("do", "delete"), ("bucket", bucket), ("folder", visit.field("folder")), ("count", done.as_str())];
    html! {
        @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
        @for key in keys { input type="hidden" name="key" value=(uri_encode(key)); }
        @for prefix in prefixes { input type="hidden" name="prefix" value=(uri_encode(prefix)); }
    }
}

/// Deletes as much as there is time for. `None` when all of it is gone.
async fn delete(visit: &Visit<'_>, bucket: &str, keys: &[&str], prefixes: &[&str]) -> Result<Option<Markup>, S3Error> {
    let began = Instant::now();
    let mut done: u64 = visit.field("count").parse().unwrap_or(0);
    if !keys.is_empty() {
        done += delete_keys(visit, bucket, keys).await?;
    }
    for (at, prefix) in prefixes.iter().enumerate() {
        loop {
            let listed = list(visit, bucket, prefix, ("", AT_ONCE, true)).await?;
            let keys: Vec<&str> = listed.objects.iter().map(|object| object.key.as_str()).collect();
            if !keys.is_empty() {
                done += delete_keys(visit, bucket, &keys).await?;
            }
            let is_gone = listed.next.is_empty();
            let rest = prefixes.get(at + usize::from(is_gone)..).unwrap_or_default();
            if !rest.is_empty() && began.elapsed() >= TURN {
                return Ok(Some(html! {
                    section.card.narrow {
                        h1 { "Deleting…" }
                        p role="status" { (count(done, "object")) " are deleted so far." }
                        (form::post(&link("delete", &[]), "continue", html! {
                            (again(visit, bucket, done, (&[], rest)))
                            button { "Go on" }
                        }))
                    }
                }));
            }
            if is_gone {
                break;
            }
        }
    }
    Ok(None)
}

/// Deletes up to a thousand, and says how many it were.
///
/// # Errors
/// The first that S3 names.
async fn delete_keys(visit: &Visit<'_>, bucket: &str, keys: &[&str]) -> Result<u64, S3Error> {
    // What XML does not have would be another key there.
    let (plain, others): (Vec<&str>, Vec<&str>) = keys.iter().copied().partition(|key| can_carry(key));
    for key in others {
        visit.read(Call::new(Method::DELETE, bucket, key)).await?;
    }
    if plain.is_empty() {
        return Ok(keys.len() as u64);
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
        None => Ok(keys.len() as u64),
        Some(error) => {
            let problem = format!("{} cannot be deleted: {}", count(failed as u64, "object"), error.get("Message"));
            let code = if error.get("Code") == "AccessDenied" { Code::AccessDenied } else { Code::InvalidRequest };
            Err(S3Error::with(code, problem).detail("Key", error.get("Key")))
        }
    }
}
