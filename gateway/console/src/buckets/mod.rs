//! The list of buckets, and the form that creates one.

pub(crate) mod deleted;
mod facts;
mod table;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_base::types::Level;
use http::{HeaderName, HeaderValue, Method};
use maud::html;

use super::language::{t, tf};
use super::settings::quota;
use super::{ConsoleRequest, Done, Page, form, link, quick_start};

const LOCK: HeaderName = HeaderName::from_static("x-amz-bucket-object-lock-enabled");

/// The number of buckets that search and sorting cover: the limit of one ListBuckets request.
const BUCKETS: &str = "10000";

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let call = Call::get("", "").with("max-buckets", BUCKETS);
    let after = visit.param("after");
    let list = visit.read(if after.is_empty() { call } else { call.with("continuation-token", after) }).await;
    // A user who may not list buckets may still have access to some.
    let may_list = !list.as_ref().is_err_and(|error| error.code == Code::AccessDenied);
    let list = if may_list { list? } else { Default::default() };
    let is_empty = list.find("Buckets").and_then(|buckets| buckets.find("Bucket")).is_none();
    let table = Box::pin(table::show(visit, list)).await;
    let content = html! {
        div.head {
            h1 { (t("Buckets")) }
            @if visit.gateway.level() >= Level::V5 { a.button.quiet href=(link("deleted-buckets", &[])) { (t("Deleted buckets")) } }
            details.new open[visit.problem.is_some() || (may_list && is_empty && after.is_empty())] {
                summary.button.main { (t("New bucket")) }
                (form::post(&link("buckets", &[]), "card", html! {
                    input type="hidden" name="do" value="make";
                    label {
                        (t("Name"))
                        input name="name" value=(visit.field("name")) required minlength="3" maxlength="63" pattern="[a-z0-9][a-z0-9.\\-]+[a-z0-9]"
                            autocapitalize="none" spellcheck="false" autocomplete="off" aria-describedby="name-rule";
                    }
                    p.hint id="name-rule" { (t("3 to 63 lowercase letters, digits, hyphens and dots. The name cannot be changed later.")) }
                    label.check { input type="checkbox" name="versioning" checked[visit.problem.is_none() || visit.form.has("versioning")]; span { (t("Keep earlier versions")) span.hint { (t("Overwritten and deleted objects can be restored. Earlier versions use space until they are permanently removed.")) } } }
                    label.check { input type="checkbox" name="lock" checked[visit.form.has("lock")]; span { (t("Object Lock")) span.hint { (t("Protects versions from deletion by anyone until a set date. Requires versioning and cannot be turned off.")) } } }
                    @if quota::may_set(visit) { fieldset.group { legend { (t("Quota")) } (quota::fields(visit, Default::default())) } }
                    button.main { (t("Create bucket")) }
                }))
            }
        }
        @if !may_list {
            div.empty { p { (t("You do not have permission to list buckets. You can open a bucket by name.")) } }
        } @else if is_empty {
            div.empty { p { (t("There are no buckets yet.")) } p.hint { (t("A bucket holds your objects. Create your first bucket, then drop files into it.")) } }
            (quick_start::show(visit))
        } @else {
            (table)
        }
        form.other method="get" action=(link("objects", &[])) {
            label for="other" { (t("Open a bucket that is shared with you")) }
            div.row { input id="other" name="bucket" required autocapitalize="none" spellcheck="false"; button { (t("Open")) } }
        }
    };
    Ok(Page { title: t("Buckets").to_owned(), content })
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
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
    let limits = quota::wanted(visit)?;
    if limits.is_some() && !quota::may_set(visit) {
        return Err(Code::AccessDenied.into());
    }
    // In us-east-1, S3 lets an owner create an existing bucket again. That must not change its settings.
    if visit.call(Call::new(Method::HEAD, name, "")).await.is_ok() {
        return Err(S3Error::with(Code::BucketAlreadyExists, t("A bucket with this name already exists.")));
    }
    visit.read(call).await?;
    let unfinished = |error: S3Error| {
        let problem = tf(
            "The bucket was created, but some of its settings could not be applied: {reason}",
            &[("reason", &error.message())],
        );
        S3Error::with(error.code, problem)
    };
    if limits.is_some() {
        quota::set(visit, name, limits).await.map_err(unfinished)?;
    }
    // Object Lock enables versioning by itself.
    if keeps && !locks {
        let mut document = Document::new("VersioningConfiguration");
        document.text("Status", "Enabled");
        visit
            .read(Call::new(Method::PUT, name, "").with("versioning", "").send(document.finish()))
            .await
            .map_err(unfinished)?;
    }
    Ok(Done::Next(link("objects", &[("bucket", name), ("done", "made")])))
}
