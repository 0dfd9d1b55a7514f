//! Deleted buckets that their history window still keeps: the list, undeleting and purging.

use cairn_gateway_admin_types::deleted_buckets::{DeletedBucket, PurgeDeleted, Undelete, Undeleted};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use crate::form::{self, hidden};
use crate::formatting::{size, time};
use crate::language::{t, tf, tn};
use crate::{ConsoleRequest, Done, HOME, Page, link};

const PAGE: &str = "deleted-buckets";

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let found = visit.api(routes::deleted_buckets().with_some("after", visit.query.get("after"))).await?;
    let title = t("Deleted buckets");
    let content = html! {
        nav.crumbs aria-label=(t("Breadcrumb")) { a href=(HOME) { (t("Buckets")) } span aria-current="page" { (title) } }
        h1 { (title) }
        p.lead { (t("A deleted bucket is kept for the length of its history window, and uses space until then.")) }
        @if found.buckets.is_empty() { div.empty { p { (t("No deleted buckets on this page.")) } } }
        @else { ul.card.entries { @for bucket in &found.buckets { (row(bucket)) } } }
        @if let Some(next) = &found.next { p.pages { a.button href=(link(PAGE, &[("after", next)])) { (t("Next page")) } } }
    };
    Ok(Page { title: title.to_owned(), content })
}

fn row(bucket: &DeletedBucket) -> Markup {
    let (url, id) = (link(PAGE, &[("bucket", &bucket.name)]), hidden("id", &bucket.id.to_string()));
    let held =
        format!("{}, {}", tn("{count} object", "{count} objects", bucket.usage.objects), size(bucket.usage.bytes));
    html! {
        li {
            div {
                strong { (bucket.name) } " " @if let Some(owner) = &bucket.owner { span.badge { (owner) } " " } (held)
                div.hint { (t("Deleted")) " " (time(&bucket.deleted)) ", " (t("kept until")) " " (time(&bucket.expires)) }
            }
            details.confirm {
                summary.button { (t("Undelete")) "…" }
                (form::post(&url, "controls", html! {
                    (id)
                    label { (t("Name")) input name="name" value=(bucket.name) required autocapitalize="none" spellcheck="false"; }
                    @if bucket.owner.is_none() { label { (t("Owner")) input name="owner" required autocapitalize="none" spellcheck="false"; } }
                    button.main name="do" value="undelete" { (t("Undelete")) }
                }))
            }
            details.confirm {
                summary.button.quiet { (t("Purge…")) }
                p { (tf("This discards {bucket} and its history: {amount}.", &[("bucket", &bucket.name), ("amount", &held)])) " " (t("This cannot be undone.")) }
                (form::post(&url, "", html! { (id) button.bad name="do" value="purge" { (t("Remove permanently")) } }))
            }
        }
    }
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let (bucket, id) = (visit.bucket()?, visit.field("id").parse().map_err(|_| Code::InvalidArgument)?);
    match visit.field("do") {
        "undelete" => {
            let [name, owner] = ["name", "owner"].map(|field| visit.form.get(field).map(|text| text.trim().to_owned()));
            let request = Undelete { id, name: name.filter(|name| name != bucket), owner };
            Ok(Done::Show(next_step(&visit.api(routes::undelete_bucket(bucket, &request)).await?)))
        }
        "purge" => {
            visit.api(routes::purge_deleted_bucket(bucket, &PurgeDeleted { id })).await?;
            Ok(Done::Next(link(PAGE, &[("done", "removed")])))
        }
        _ => Err(Code::InvalidArgument.into()),
    }
}

/// Leads to the restore of the objects, because a bucket returns as it was deleted: empty.
fn next_step(Undeleted { bucket, snapshot, warnings, .. }: &Undeleted) -> Page {
    let title = tf("{bucket} is back, but still empty", &[("bucket", bucket)]);
    let content = html! {
        section.card.narrow {
            h1 { (title) }
            @for warning in warnings { p.notice.caution lang="en" { (warning) } }
            @if let Some(snapshot) = snapshot {
                p { (tf("The snapshot {name} has its objects from before it was emptied.", &[("name", snapshot)])) }
                (form::post(&link("history", &[("bucket", bucket), ("from", snapshot)]), "", html! {
                    button.main name="do" value="plan" { (t("Restore the objects…")) }
                }))
            } @else {
                a.button href=(link("history", &[("bucket", bucket)])) { (t("History")) }
            }
        }
    };
    Page { title, content }
}
