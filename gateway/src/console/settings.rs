//! The settings of a bucket that are simple forms, and its end.

use std::fmt::Write;

use http::Method;
use maud::{Markup, html};

use super::ask::Call;
use super::buckets::versioning;
use super::frame::trouble;
use super::{Done, HOME, Page, Visit, form, link};
use crate::error::{Code, S3Error};
use crate::policy::MAX_LEN;
use crate::xml::{Document, Element};

type Found = Result<Option<Element>, S3Error>;

pub(super) async fn show(visit: &Visit<'_>) -> Result<Page, S3Error> {
    let bucket = visit.param("bucket");
    let get = |name: &str| visit.find(Call::get(bucket, "").with(name, ""));
    let (versions, encryption, tags, lock, policy) = futures::join!(
        get("versioning"),
        get("encryption"),
        get("tagging"),
        get("object-lock"),
        text_of_policy(visit, bucket)
    );
    // Who may see none of it is told so once.
    if let (Err(error), Err(_), Err(_), Err(_), Err(_)) = (&versions, &encryption, &tags, &lock, &policy) {
        return Err(error.clone());
    }
    let is_locked = matches!(&lock, Ok(Some(lock)) if lock.get("ObjectLockEnabled") == "Enabled");
    let content = html! {
        nav.crumbs aria-label="Where you are" { a href=(HOME) { "Buckets" } a href=(link("objects", &[("bucket", bucket)])) { (bucket) } }
        h1 { "Settings of " (bucket) }
        (section("Earlier versions", versions, |found| versions_form(bucket, found, is_locked)))
        (section("Encryption", encryption, |found| encryption_form(bucket, found)))
        (section("Tags", tags, |found| tags_form(visit, bucket, found)))
        section.card {
            h2 { "Policy" }
            @match policy {
                Ok(text) => (policy_form(visit, bucket, &text)),
                Err(error) => (hidden(&error)),
            }
        }
        section.card.danger {
            h2 { "Delete" }
            details {
                summary.button.quiet { "Delete this bucket…" }
                p { "Delete the bucket " strong { (bucket) } "? It must be empty, earlier versions included. Its settings go with it, and its name becomes free for others." }
                (form(bucket, "delete", &html! { button.bad { "Delete " (bucket) } }))
            }
        }
    };
    Ok(Page { title: format!("Settings of {bucket}"), content })
}

/// The text of the bucket's policy as it was set; what is on one line is spread out, where it may be as long. Empty where
/// there is none.
async fn text_of_policy(visit: &Visit<'_>, bucket: &str) -> Result<String, S3Error> {
    let reply = visit.ask(Call::get(bucket, "").with("policy", "")).await;
    let body = match reply {
        Err(error) if error.code == Code::NoSuchBucketPolicy => return Ok(String::new()),
        reply => axum::body::to_bytes(reply?.into_body(), 1 << 20).await.map_err(|_| Code::InternalError)?,
    };
    let text = String::from_utf8_lossy(&body).into_owned();
    let spread = serde_json::from_str(&text).and_then(|json: serde_json::Value| serde_json::to_string_pretty(&json));
    let spread = spread.ok().filter(|spread| !text.contains('\n') && spread.len() <= MAX_LEN);
    Ok(spread.unwrap_or(text))
}

fn section(title: &str, found: Found, show: impl FnOnce(&Element) -> Markup) -> Markup {
    html! {
        section.card {
            h2 { (title) }
            @match found {
                Ok(found) => (show(&found.unwrap_or_default())),
                Err(error) => (hidden(&error)),
            }
        }
    }
}

fn hidden(error: &S3Error) -> Markup {
    html! { @if error.code == Code::AccessDenied { p.hint { "You may not see this." } } @else { (trouble(error)) } }
}

fn form(bucket: &str, what: &str, content: &Markup) -> Markup {
    html! {
        (form::post(&link("settings", &[("bucket", bucket)]), "", html! {
            input type="hidden" name="do" value=(what);
            (content)
        }))
    }
}

fn versions_form(bucket: &str, found: &Element, is_locked: bool) -> Markup {
    let is_on = found.get("Status") == "Enabled";
    let content = html! {
        @if is_on {
            p { strong { "On." } " What is overwritten or deleted can be restored." }
            @if is_locked { p.hint { "The bucket has Object Lock, so that this cannot be switched off." } }
            @else { button name="status" value="Suspended" { "Keep no further versions" } }
        } @else {
            p { strong { "Off." } " What is overwritten or deleted is gone." @if found.get("Status") == "Suspended" { " Versions from before are still there." } }
            button.main name="status" value="Enabled" { "Keep earlier versions" }
        }
    };
    form(bucket, "versioning", &content)
}

fn encryption_form(bucket: &str, found: &Element) -> Markup {
    let rule = found.find("Rule").and_then(|rule| rule.find("ApplyServerSideEncryptionByDefault"));
    let (algorithm, key) = rule.map_or(("", ""), |rule| (rule.get("SSEAlgorithm"), rule.get("KMSMasterKeyID")));
    let choice = |value: &str, name: &str, hint: &str| {
        html! { label.check { input type="radio" name="algorithm" value=(value) checked[value == algorithm]; span { (name) span.hint { (hint) } } } }
    };
    let content = html! {
        fieldset {
            legend { "New objects are encrypted" }
            (choice("", "only where whoever uploads asks for it", "Or where the whole cluster is set so."))
            (choice("AES256", "with the cluster's key", "SSE-S3. Nobody has to do anything else."))
            (choice("aws:kms", "with a key that has a name", "SSE-KMS. The server was given such keys with --kms-key-file."))
        }
        // What this form does not show stays as it is.
        @if let Some(all) = found.find("Rule") {
            @if all.find("BlockedEncryptionTypes").is_some() { input type="hidden" name="blocked" value="SSE-C"; }
            input type="hidden" name="bucket_key" value=(all.get("BucketKeyEnabled"));
        }
        label { "Name of the key" input name="key" value=(key) placeholder="the first one" autocapitalize="none" spellcheck="false"; }
        button { "Save" }
    };
    form(bucket, "encryption", &content)
}

fn tags_form(visit: &Visit<'_>, bucket: &str, found: &Element) -> Markup {
    let text = if visit.field("do") == "tags" { visit.field("tags").to_owned() } else { tags_as_text(found) };
    form(bucket, "tags", &html! { (tags_field(&text)) button { "Save" } })
}

/// The field in which tags are written.
pub(super) fn tags_field(text: &str) -> Markup {
    html! { label { "One on each line, as name=value" textarea name="tags" rows="4" spellcheck="false" { "\n" (text) } } }
}

/// The tags of a `Tagging`, as the field has them.
pub(super) fn tags_as_text(found: &Element) -> String {
    let mut text = String::new();
    for tag in found.find("TagSet").iter().flat_map(|tags| tags.all("Tag")) {
        // Writing into a string does not fail.
        let _ = writeln!(text, "{}={}", tag.get("Key"), tag.get("Value"));
    }
    text
}

/// The same back again.
pub(super) fn tags_from_text(text: &str) -> Document {
    let mut document = Document::new("Tagging");
    document.open("TagSet");
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once('=').unwrap_or((line, ""));
        document.open("Tag").text("Key", name.trim()).text("Value", value.trim()).close();
    }
    document.close();
    document
}

fn policy_form(visit: &Visit<'_>, bucket: &str, text: &str) -> Markup {
    let text = if visit.field("do") == "policy" { visit.field("policy") } else { text };
    let content = html! {
        p.hint { "Who else may use this bucket, in the language of AWS's IAM. An empty field lets nobody in but you and those whom their own policies allow it." }
        label { "Policy (JSON)" textarea.code name="policy" rows="12" spellcheck="false" { "\n" (text) } }
        button { "Save" }
    };
    form(bucket, "policy", &content)
}

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    let bucket = visit.param("bucket");
    let put = |name: &str, text: String| Call::new(Method::PUT, bucket, "").with(name, "").send(text);
    let remove = |name: &str| Call::new(Method::DELETE, bucket, "").with(name, "");
    let call = match visit.field("do") {
        "versioning" => versioning(bucket, visit.field("status")),
        "encryption" if visit.field("algorithm").is_empty() => remove("encryption"),
        "encryption" => put("encryption", encryption(visit)),
        "tags" if visit.field("tags").trim().is_empty() => remove("tagging"),
        "tags" => put("tagging", tags_from_text(visit.field("tags")).finish()),
        "policy" if visit.field("policy").trim().is_empty() => remove("policy"),
        "policy" => put("policy", visit.field("policy").trim().to_owned()),
        "delete" => {
            visit.read(Call::new(Method::DELETE, bucket, "")).await?;
            return Ok(Done::Next(link("buckets", &[("done", "removed")])));
        }
        _ => return Err(Code::InvalidArgument.into()),
    };
    visit.read(call).await?;
    Ok(Done::Next(link("settings", &[("bucket", bucket), ("done", "saved")])))
}

fn encryption(visit: &Visit<'_>) -> String {
    let (algorithm, key) = (visit.field("algorithm"), visit.field("key").trim());
    let mut document = Document::new("ServerSideEncryptionConfiguration");
    document.open("Rule").open("ApplyServerSideEncryptionByDefault").text("SSEAlgorithm", algorithm);
    document.text_opt("KMSMasterKeyID", Some(key).filter(|key| algorithm != "AES256" && !key.is_empty())).close();
    document.text_opt("BucketKeyEnabled", Some(visit.field("bucket_key")).filter(|enabled| !enabled.is_empty()));
    if visit.field("blocked") == "SSE-C" {
        document.open("BlockedEncryptionTypes").text("EncryptionType", "SSE-C").close();
    }
    document.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_come_back_as_they_were_written() {
        let document = tags_from_text(" a = 1=2 \n\nb\r\n<c>=&").finish();
        assert_eq!(tags_as_text(&Element::parse(document.as_bytes()).unwrap()), "a=1=2\nb=\n<c>=&\n");
    }
}
