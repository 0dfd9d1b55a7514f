//! The list of buckets, and the form that creates one.

pub(crate) mod deleted;
mod facts;
mod table;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_base::types::ClusterLevel;
use http::{HeaderName, HeaderValue, Method};
use maud::html;

use super::language::{t, tf};
use super::settings::quota;
use super::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form, quick_start};

const OBJECT_LOCK_HEADER: HeaderName = HeaderName::from_static("x-amz-bucket-object-lock-enabled");

/// The number of buckets that search and sorting cover: the limit of one ListBuckets request.
const MAX_LISTED_BUCKETS: &str = "10000";

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let call = S3Call::get("", "").with_query("max-buckets", MAX_LISTED_BUCKETS);
    let after = request.query_param_or_empty("after");
    let list =
        request.call_s3_xml(if after.is_empty() { call } else { call.with_query("continuation-token", after) }).await;
    // A user who may not list buckets may still have access to some.
    let may_list = !list.as_ref().is_err_and(|error| error.code == Code::AccessDenied);
    let list = if may_list { list? } else { Default::default() };
    let is_empty = list.child("Buckets").and_then(|buckets| buckets.child("Bucket")).is_none();
    let table = Box::pin(table::render_bucket_table(request, list)).await;
    let content = html! {
        div.head {
            h1 { (t("Buckets")) }
            @if request.gateway.cluster_level() >= ClusterLevel::V5 { a.button.quiet href=(console_url("deleted-buckets", &[])) { (t("Deleted buckets")) } }
            details.new open[request.action_error.is_some() || (may_list && is_empty && after.is_empty())] {
                summary.button.main { (t("New bucket")) }
                (form::render_post_form(&console_url("buckets", &[]), "card", html! {
                    input type="hidden" name="do" value="make";
                    label {
                        (t("Name"))
                        input name="name" value=(request.form_field_or_empty("name")) required minlength="3" maxlength="63" pattern="[a-z0-9][a-z0-9.\\-]+[a-z0-9]"
                            autocapitalize="none" spellcheck="false" autocomplete="off" aria-describedby="name-rule";
                    }
                    p.hint id="name-rule" { (t("3 to 63 lowercase letters, digits, hyphens and dots. The name cannot be changed later.")) }
                    label.check { input type="checkbox" name="versioning" checked[request.action_error.is_none() || request.form.has("versioning")]; span { (t("Keep earlier versions")) span.hint { (t("Overwritten and deleted objects can be restored. Earlier versions use space until they are permanently removed.")) } } }
                    label.check { input type="checkbox" name="lock" checked[request.form.has("lock")]; span { (t("Object Lock")) span.hint { (t("Protects versions from deletion by anyone until a set date. Requires versioning and cannot be turned off.")) } } }
                    @if quota::may_set_quota(request) { fieldset.group { legend { (t("Quota")) } (quota::render_quota_fields(request, Default::default())) } }
                    button.main { (t("Create bucket")) }
                }))
            }
        }
        @if !may_list {
            div.empty { p { (t("You do not have permission to list buckets. You can open a bucket by name.")) } }
        } @else if is_empty {
            div.empty { p { (t("There are no buckets yet.")) } p.hint { (t("A bucket holds your objects. Create your first bucket, then drop files into it.")) } }
            (quick_start::render_quick_start_if_allowed(request))
        } @else {
            (table)
        }
        form.other method="get" action=(console_url("objects", &[])) {
            label for="other" { (t("Open a bucket that is shared with you")) }
            div.row { input id="other" name="bucket" required autocapitalize="none" spellcheck="false"; button { (t("Open")) } }
        }
    };
    Ok(ConsolePage { title: t("Buckets").to_owned(), content })
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    if request.form_field_or_empty("do") != "make" {
        return Err(Code::InvalidArgument.into());
    }
    let name = request.form_field_or_empty("name").trim();
    if name.is_empty() {
        return Err(Code::InvalidBucketName.into());
    }
    let enables_lock = request.form.has("lock");
    let enables_versioning = request.form.has("versioning");
    let call = S3Call::new(Method::PUT, name, "");
    let call = if enables_lock { call.with_header(OBJECT_LOCK_HEADER, HeaderValue::from_static("true")) } else { call };
    let limits = quota::parse_posted_quota(request)?;
    if limits.is_some() && !quota::may_set_quota(request) {
        return Err(Code::AccessDenied.into());
    }
    // In us-east-1, S3 lets an owner create an existing bucket again. That must not change its settings.
    if request.call_s3(S3Call::new(Method::HEAD, name, "")).await.is_ok() {
        return Err(S3Error::with_message(Code::BucketAlreadyExists, t("A bucket with this name already exists.")));
    }
    request.call_s3_xml(call).await?;
    let partial_failure = |error: S3Error| {
        let message = tf(
            "The bucket was created, but some of its settings could not be applied: {reason}",
            &[("reason", &error.message())],
        );
        S3Error::with_message(error.code, message)
    };
    if limits.is_some() {
        quota::store_quota(request, name, limits).await.map_err(partial_failure)?;
    }
    // Object Lock enables versioning by itself.
    if enables_versioning && !enables_lock {
        let mut document = XmlDocument::new("VersioningConfiguration");
        document.text_element("Status", "Enabled");
        request
            .call_s3_xml(
                S3Call::new(Method::PUT, name, "").with_query("versioning", "").with_document(document.finish()),
            )
            .await
            .map_err(partial_failure)?;
    }
    Ok(FormOutcome::Redirect(console_url("objects", &[("bucket", name), ("done", "made")])))
}
