//! Grants page: lists, creates and revokes grants through the API that `cairn grant` uses.

use cairn_gateway_admin_types::identities::{GrantDetails, GrantRight, NewGrant};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::{next_page_link, render_heading_with_create_form, render_withdrawal_prompt, text_input};
use crate::formatting::render_time;
use crate::language::t;
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form, frame};

/// The number of grants shown per page. The console paginates them itself, because the API paginates only by bucket,
/// and one bucket may have 10,000 grants.
const PAGE_ROWS: usize = 200;

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let [bucket, user, after] =
        ["bucket", "user", "after"].map(|name| (name, request.query_param_or_empty(name).trim()));
    let call =
        if bucket.1.is_empty() { routes::all_grants().with_query("after", after.1) } else { routes::grants(bucket.1) };
    let page = request.call_api(call.with_query("user", user.1)).await;
    let skip: usize = request.query_param_or_empty("skip").parse().unwrap_or(0);
    let content = html! {
        (render_heading_with_create_form(request, "grants", t("Grants"), Some(t("New grant")), html! {
            (text_input(request, t("User"), "user"))
            (text_input(request, t("Bucket"), "bucket"))
            (text_input(request, t("Key, or a prefix followed by *"), "key"))
            label.check { input type="checkbox" name="write" checked[request.form.has("write")]; (t("Also allow write and delete")) }
            label { (t("Last day (UTC, optional)")) input type="date" name="until" value=(request.form_field_or_empty("until")); }
            button.main { (t("Grant access")) }
        }))
        p.hint { (t("A grant gives another user access to specific objects without a policy. It does not allow listing.")) }
        form.card.controls role="search" {
            label { (t("Filter by bucket")) input name="bucket" value=(bucket.1); }
            label { (t("Filter by user")) input name="user" value=(user.1); }
            button { (t("Search")) }
        }
        @match &page {
            Err(error) => (frame::error_notice(error)),
            Ok(page) => {
                @let grants = page.grants.get(skip..).unwrap_or_default();
                @if grants.is_empty() { div.empty { p { (t("No grants found.")) } } }
                @else { ul.card.entries { @for grant in grants.iter().take(PAGE_ROWS) { (render_grant(grant)) } } }
                @if grants.len() > PAGE_ROWS {
                    p.pages { a.button href=(console_url("grants", &[bucket, user, after, ("skip", &(skip + PAGE_ROWS).to_string())])) { (t("Next page")) } }
                } @else { (next_page_link("grants", &[bucket, user], page.next.as_deref().unwrap_or_default())) }
            }
        }
    };
    Ok(ConsolePage { title: t("Grants").to_owned(), content })
}

fn render_grant(grant: &GrantDetails) -> Markup {
    let bucket = &grant.bucket;
    let key = &grant.key;
    html! {
        li {
            span {
                strong { (grant.user.as_ref().unwrap_or(&grant.user_id)) } " "
                @if grant.right == GrantRight::Write { span.badge.fair { (t("read and write")) } } @else { span.badge { (t("read")) } }
                " " code { (bucket) "/" (key) }
            }
            @if let Some(until) = &grant.until { span.hint { (t("until")) " " (render_time(until)) } }
            (render_withdrawal_prompt(t("Revoke"), &form::render_post_form(&console_url("grants", &[]), "inline", html! {
                (form::hidden_input("bucket", bucket)) (form::hidden_input("user_id", &grant.user_id))
                // Percent-encoded, because a browser would normalize line breaks in the key.
                (form::hidden_input("what", &uri_encode(key)))
                button name="do" value="revoke" { (t("Revoke")) }
            })))
        }
    }
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let bucket = request.form_field_or_empty("bucket").trim();
    let done = match request.form_field_or_empty("do") {
        "make" => {
            let grant = NewGrant {
                user: request.form_field_or_empty("user").trim().to_owned(),
                key: request.form_field_or_empty("key").to_owned(),
                right: if request.form.has("write") { GrantRight::Write } else { GrantRight::Read },
                until: request.form.get("until").filter(|day| !day.is_empty()).map(|day| format!("{day}T23:59:59Z")),
            };
            request.call_api(routes::grant(bucket, &grant)).await.map(|_| "saved")?
        }
        "revoke" => {
            let key = percent_encoding::percent_decode_str(request.form_field_or_empty("what")).decode_utf8_lossy();
            request
                .call_api(
                    routes::revoke(bucket)
                        .with_query("user", request.form_field_or_empty("user_id"))
                        .with_query("key", key),
                )
                .await
                .map(|()| "removed")?
        }
        _ => return Err(Code::InvalidArgument.into()),
    };

    Ok(FormOutcome::Redirect(console_url("grants", &[("bucket", bucket), ("done", done)])))
}
