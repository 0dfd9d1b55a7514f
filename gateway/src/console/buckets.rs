//! The own buckets, and new ones.

use http::{HeaderName, HeaderValue, Method};
use maud::html;

use super::ask::Call;
use super::words::time;
use super::{Done, Page, Visit, form, link};
use crate::error::{Code, S3Error};
use crate::xml::Document;

const LOCK: HeaderName = HeaderName::from_static("x-amz-bucket-object-lock-enabled");

/// How many buckets a page has.
const BUCKETS: &str = "500";

pub(super) async fn show(visit: &Visit<'_>) -> Result<Page, S3Error> {
    let call = Call::get("", "").with("max-buckets", BUCKETS);
    let after = visit.param("after");
    let list = visit.read(if after.is_empty() { call } else { call.with("continuation-token", after) }).await?;
    let buckets: Vec<_> = list.find("Buckets").iter().flat_map(|buckets| buckets.all("Bucket")).cloned().collect();
    let next = list.get("ContinuationToken");
    let content = html! {
        div.head {
            h1 { "Buckets" }
            details.new open[visit.problem.is_some() || (buckets.is_empty() && after.is_empty())] {
                summary.button.main { "New bucket" }
                (form::post(&link("buckets", &[]), "card", html! {
                    input type="hidden" name="do" value="make";
                    label {
                        "Name"
                        input name="name" value=(visit.field("name")) required minlength="3" maxlength="63" pattern="[a-z0-9][a-z0-9.\\-]+[a-z0-9]"
                            autocapitalize="none" spellcheck="false" autocomplete="off" aria-describedby="name-rule";
                    }
                    p.hint id="name-rule" { "3 to 63 small letters, digits, hyphens and dots. It cannot be changed later." }
                    label.check { input type="checkbox" name="versioning" checked; span { "Keep earlier versions" span.hint { "What is overwritten or deleted can be restored. It takes room until it is removed for good." } } }
                    label.check { input type="checkbox" name="lock"; span { "Object Lock" span.hint { "Versions can be kept from being deleted, by anybody, until a date. Only now can it be had, and never be switched off." } } }
                    button.main { "Make the bucket" }
                }))
            }
        }
        @if buckets.is_empty() {
            div.empty { p { "There are no buckets yet." } p.hint { "A bucket holds your objects. Make the first one, then drop files into it." } }
        } @else {
            table {
                thead { tr { th { "Name" } th.wide { "Made" } th { span.unseen { "Settings" } } } }
                tbody {
                    @for bucket in &buckets {
                        @let name = bucket.get("Name");
                        tr {
                            td.name { a.bucket href=(link("objects", &[("bucket", name)])) { (name) } }
                            td.wide { (time(bucket.get("CreationDate"))) }
                            td.end { a.button.quiet href=(link("settings", &[("bucket", name)])) aria-label={ "Settings of " (name) } { "Settings" } }
                        }
                    }
                }
            }
            @if !next.is_empty() { p.pages { a.button href=(link("buckets", &[("after", next)])) { "Next page" } } }
        }
        form.other method="get" action=(link("objects", &[])) {
            label for="other" { "Open a bucket that others let you use" }
            div.row { input id="other" name="bucket" required autocapitalize="none" spellcheck="false" placeholder="its name"; button { "Open" } }
        }
    };
    Ok(Page { title: "Buckets".to_owned(), content })
}

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    if visit.field("do") != "make" {
        return Err(Code::InvalidArgument.into());
    }
    let name = visit.field("name").trim();
    if name.is_empty() {
        return Err(Code::InvalidBucketName.into());
    }
    let (locks, keeps) = (visit.form.has("lock"), visit.form.has("versioning"));
    let call = Call::new(Method::PUT, name, "");
    let call = if locks { call.header(LOCK, HeaderValue::from_static("true")) } else { call };
    visit.read(call).await?;
    // With a lock it has versions anyway.
    if keeps && !locks {
        visit.read(versioning(name, "Enabled")).await.map_err(|error| {
            let problem = format!("The bucket was made, but does not keep earlier versions: {}", error.message());
            S3Error::with(error.code, problem)
        })?;
    }
    Ok(Done::Next(link("objects", &[("bucket", name), ("done", "made")])))
}

/// Has a bucket keep versions, or keep no more of them.
pub(super) fn versioning(bucket: &str, status: &str) -> Call {
    let mut document = Document::new("VersioningConfiguration");
    document.text("Status", status);
    Call::new(Method::PUT, bucket, "").with("versioning", "").send(document.finish())
}
