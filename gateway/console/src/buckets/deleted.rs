//! Deleted buckets that their history window still keeps: the list, undeleting and purging.

use cairn_gateway_admin_types::deleted_buckets::{
    DeletedBucket, PurgeDeletedRequest, UndeleteRequest, UndeleteResponse,
};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use crate::form::{self, hidden_input};
use crate::formatting::{format_size, render_time};
use crate::language::{t, tf, tn};
use crate::{CONSOLE_ROOT, ConsolePage, ConsoleRequest, FormOutcome, console_url};

const PAGE_NAME: &str = "deleted-buckets";

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let page =
        request.call_api(routes::deleted_buckets().with_optional_query("after", request.query.get("after"))).await?;
    let title = t("Deleted buckets");
    let content = html! {
        nav.crumbs aria-label=(t("Breadcrumb")) { a href=(CONSOLE_ROOT) { (t("Buckets")) } span aria-current="page" { (title) } }
        h1 { (title) }
        p.lead { (t("A deleted bucket is kept for the length of its history window, and uses space until then.")) }
        @if page.buckets.is_empty() { div.empty { p { (t("No deleted buckets on this page.")) } } }
        @else { ul.card.entries { @for bucket in &page.buckets { (render_row(bucket)) } } }
        @if let Some(next) = &page.next { p.pages { a.button href=(console_url(PAGE_NAME, &[("after", next)])) { (t("Next page")) } } }
    };
    Ok(ConsolePage { title: title.to_owned(), content })
}

fn render_row(bucket: &DeletedBucket) -> Markup {
    let url = console_url(PAGE_NAME, &[("bucket", &bucket.name)]);
    let id = hidden_input("id", &bucket.id.to_string());
    let usage_text = format!(
        "{}, {}",
        tn("{count} object", "{count} objects", bucket.usage.objects),
        format_size(bucket.usage.bytes)
    );
    html! {
        li {
            div {
                strong { (bucket.name) } " " @if let Some(owner) = &bucket.owner { span.badge { (owner) } " " } (usage_text)
                div.hint { (t("Deleted")) " " (render_time(&bucket.deleted)) ", " (t("kept until")) " " (render_time(&bucket.expires)) }
            }
            details.confirm {
                summary.button { (t("Undelete")) "…" }
                (form::render_post_form(&url, "controls", html! {
                    (id)
                    label { (t("Name")) input name="name" value=(bucket.name) required autocapitalize="none" spellcheck="false"; }
                    @if bucket.owner.is_none() { label { (t("Owner")) input name="owner" required autocapitalize="none" spellcheck="false"; } }
                    button.main name="do" value="undelete" { (t("Undelete")) }
                }))
            }
            details.confirm {
                summary.button.quiet { (t("Purge…")) }
                p { (tf("This discards {bucket} and its history: {amount}.", &[("bucket", &bucket.name), ("amount", &usage_text)])) " " (t("This cannot be undone.")) }
                (form::render_post_form(&url, "", html! { (id) button.bad name="do" value="purge" { (t("Remove permanently")) } }))
            }
        }
    }
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let bucket = request.require_bucket_param()?;
    let id = request.form_field_or_empty("id").parse().map_err(|_| Code::InvalidArgument)?;
    match request.form_field_or_empty("do") {
        "undelete" => {
            let [name, owner] =
                ["name", "owner"].map(|field| request.form.get(field).map(|text| text.trim().to_owned()));
            let undelete = UndeleteRequest { id, name: name.filter(|name| name != bucket), owner };
            Ok(FormOutcome::ShowPage(undeleted_page(
                &request.call_api(routes::undelete_bucket(bucket, &undelete)).await?,
            )))
        }
        "purge" => {
            request.call_api(routes::purge_deleted_bucket(bucket, &PurgeDeletedRequest { id })).await?;
            Ok(FormOutcome::Redirect(console_url(PAGE_NAME, &[("done", "removed")])))
        }
        _ => Err(Code::InvalidArgument.into()),
    }
}

/// Leads to the restore of the objects, because a bucket returns as it was deleted: empty.
fn undeleted_page(UndeleteResponse { bucket, snapshot, warnings, .. }: &UndeleteResponse) -> ConsolePage {
    let title = tf("{bucket} is back, but still empty", &[("bucket", bucket)]);
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            @for warning in warnings { p.notice.caution lang="en" { (warning) } }
            @if let Some(snapshot) = snapshot {
                p { (tf("The snapshot {name} has its objects from before it was emptied.", &[("name", snapshot)])) }
                (form::render_post_form(&console_url("history", &[("bucket", bucket), ("from", snapshot)]), "", html! {
                    button.main name="do" value="plan" { (t("Restore the objects…")) }
                }))
            } @else {
                a.button href=(console_url("history", &[("bucket", bucket)])) { (t("History")) }
            }
        }
    };
    ConsolePage { title, content }
}
