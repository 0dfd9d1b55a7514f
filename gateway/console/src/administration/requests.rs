//! Requests page: this gateway's latest refusals with their reasons, and its latest requests of any outcome.

use std::collections::VecDeque;
use std::sync::Arc;

use cairn_gateway_admin_types::trace::TracedRequest;
use cairn_gateway_core::audit::host_name;
use cairn_gateway_core::trace::TraceFilter;
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::cluster::render_backticks_as_code;
use super::{SERVER_TRACE, authorize_admin_action, render_refresh_heading};
use crate::formatting::render_time;
use crate::language::{format_number, t, tf};
use crate::{ConsolePage, ConsoleRequest};

const MAX_SHOWN_REFUSALS: usize = 20;
const MAX_SHOWN_REQUESTS: usize = 50;

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    authorize_admin_action(request, SERVER_TRACE)?;
    let recent = request.gateway.tracer().recent().watch();
    // An open tab would otherwise fill the audit log, and this page.
    if request.query_param_or_empty("poll") == "1" {
        request.trail().suppress_line();
    }
    let filter_text = |name| Some(request.query_param_or_empty(name).trim().to_owned()).filter(|text| !text.is_empty());
    let filter = TraceFilter { user: filter_text("user"), bucket: filter_text("bucket"), ..TraceFilter::default() };
    let title = t("Requests");
    let content = html! {
        (render_refresh_heading(title))
        p.hint { (tf("Requests from all users to this gateway on {server}. Other gateways have their own lists.", &[("server", &host_name())])) }
        form.card.controls role="search" {
            @for (name, label) in [("user", t("User")), ("bucket", t("Bucket"))] {
                label { (label) input name=(name) value=(request.query_param_or_empty(name)) autocapitalize="none" spellcheck="false"; }
            }
            button { (t("Filter")) }
        }
        @if filter.user.is_some() || filter.bucket.is_some() { p.hint { (render_backticks_as_code(t("The filter searches only the last 200 requests of each list. On a busy gateway, use `cairn trace`."))) } }
        h2.part { (t("Refused requests")) }
        div id="refused" data-live {
            (render_list(&recent.refused, &filter, MAX_SHOWN_REFUSALS, t("No refused requests to show.")))
        }
        h2.part { (t("Live requests")) }
        div id="latest" data-live {
            (render_list(&recent.all, &filter, MAX_SHOWN_REQUESTS, t("Requests appear here as they finish.")))
        }
    };
    Ok(ConsolePage { title: title.to_owned(), content })
}

fn render_list(requests: &VecDeque<Arc<TracedRequest>>, filter: &TraceFilter, limit: usize, if_empty: &str) -> Markup {
    let matching: Vec<_> = requests.iter().filter(|request| filter.matches(request)).collect();
    html! {
        @if matching.is_empty() { p.hint { (if_empty) } }
        @else { ol.card.requests { @for request in matching.iter().take(limit) { (render_request(request)) } } }
        @if matching.len() > limit {
            p.hint { (tf("Only the newest {count} are shown. Filter by user or bucket to see older ones.", &[("count", &limit)])) }
        }
    }
}

fn render_request(request: &TracedRequest) -> Markup {
    let TracedRequest { time, id, operation, bucket, key, .. } = request;
    let status = request.status.map(|status| status.to_string());
    let outcome: Vec<&str> = [&status, &request.error].into_iter().flatten().map(String::as_str).collect();
    // A refusal from before the page was opened has no duration.
    let duration =
        (request.duration_us > 0).then(|| format!("{} ms", format_number(request.duration_us.div_ceil(1000))));
    let details = [request.access_key.as_ref(), request.address.as_ref(), duration.as_ref(), Some(id)];
    html! {
        li {
            p {
                @if !outcome.is_empty() { span.badge.bad[request.reason.is_some()] { (outcome.join(" ")) } " " }
                strong { (request.user.as_deref().unwrap_or(t("Not authenticated"))) } " " (operation) " "
                code { (bucket) @if !key.is_empty() { "/" (key) } }
                @if let Some(source) = &request.source { " " (t("from")) " " code { (source) } }
            }
            @if let Some(reason) = &request.reason { p lang="en" { (reason) } }
            p.hint { (render_time(time)) @for detail in details.into_iter().flatten() { " · " (detail) } }
        }
    }
}
