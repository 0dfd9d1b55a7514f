//! Grants page: lists, creates and revokes grants through the API that `cairn grant` uses.

use cairn_gateway_admin_types::identities::{Grant, NewGrant, Right};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{heading, input, next_page, withdrawal};
use crate::formatting::time;
use crate::language::t;
use crate::{ConsoleRequest, Done, Page, form, frame, link};

/// The number of grants shown per page. The console paginates them itself, because the API paginates only by bucket,
/// and one bucket may have 10,000 grants.
const ROWS: usize = 200;

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let [bucket, user, after] = ["bucket", "user", "after"].map(|name| (name, visit.param(name).trim()));
    let call = if bucket.1.is_empty() { routes::all_grants().with("after", after.1) } else { routes::grants(bucket.1) };
    let found = visit.api(call.with("user", user.1)).await;
    let skip: usize = visit.param("skip").parse().unwrap_or(0);
    let content = html! {
        (heading(visit, ("grants", t("Grants")), Some(t("New grant")), html! {
            (input(visit, t("User"), "user"))
            (input(visit, t("Bucket"), "bucket"))
            (input(visit, t("Key, or a prefix followed by *"), "key"))
            label.check { input type="checkbox" name="write" checked[visit.form.has("write")]; (t("Also allow write and delete")) }
            label { (t("Last day (UTC, optional)")) input type="date" name="until" value=(visit.field("until")); }
            button.main { (t("Grant access")) }
        }))
        p.hint { (t("A grant gives another user access to specific objects without a policy. It does not allow listing.")) }
        form.card.controls role="search" {
            label { (t("Filter by bucket")) input name="bucket" value=(bucket.1); }
            label { (t("Filter by user")) input name="user" value=(user.1); }
            button { (t("Search")) }
        }
        @match &found {
            Err(error) => (frame::error_notice(error)),
            Ok(found) => {
                @let grants = found.grants.get(skip..).unwrap_or_default();
                @if grants.is_empty() { div.empty { p { (t("No grants found.")) } } }
                @else { ul.card.entries { @for grant in grants.iter().take(ROWS) { (row(grant)) } } }
                @if grants.len() > ROWS {
                    p.pages { a.button href=(link("grants", &[bucket, user, after, ("skip", &(skip + ROWS).to_string())])) { (t("Next page")) } }
                } @else { (next_page("grants", &[bucket, user], found.next.as_deref().unwrap_or_default())) }
            }
        }
    };
    Ok(Page { title: t("Grants").to_owned(), content })
}

fn row(grant: &Grant) -> Markup {
    let (bucket, key) = (&grant.bucket, &grant.key);
    html! {
        li {
            span {
                strong { (grant.user.as_ref().unwrap_or(&grant.user_id)) } " "
                @if grant.right == Right::Write { span.badge.fair { (t("read and write")) } } @else { span.badge { (t("read")) } }
                " " code { (bucket) "/" (key) }
            }
            @if let Some(until) = &grant.until { span.hint { (t("until")) " " (time(until)) } }
            (withdrawal(t("Revoke"), &form::post(&link("grants", &[]), "inline", html! {
                (form::hidden("bucket", bucket)) (form::hidden("user_id", &grant.user_id))
                // Percent-encoded, because a browser would normalize line breaks in the key.
                (form::hidden("what", &uri_encode(key)))
                button name="do" value="revoke" { (t("Revoke")) }
            })))
        }
    }
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let bucket = visit.field("bucket").trim();
    let done = match visit.field("do") {
        "make" => {
            let grant = NewGrant {
                user: visit.field("user").trim().to_owned(),
                key: visit.field("key").to_owned(),
                right: if visit.form.has("write") { Right::Write } else { Right::Read },
                until: visit.form.get("until").filter(|day| !day.is_empty()).map(|day| format!("{day}T23:59:59Z")),
            };
            visit.api(routes::grant(bucket, &grant)).await.map(|_| "saved")?
        }
        "revoke" => {
            let key = percent_encoding::percent_decode_str(visit.field("what")).decode_utf8_lossy();
            visit
                .api(routes::revoke(bucket).with("user", visit.field("user_id")).with("key", key))
                .await
                .map(|()| "removed")?
        }
        _ => return Err(Code::InvalidArgument.into()),
    };

    Ok(Done::Next(link("grants", &[("bucket", bucket), ("done", done)])))
}
