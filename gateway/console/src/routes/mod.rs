//! The console's routes, below `/_cairn/console/`. The server puts them behind the login.

mod handlers;

use axum::body::Body;
use cairn_gateway_core::routing::{ANY_METHOD, GET, POST, READ_METHODS, RouterBuilder};
use cairn_gateway_protocol::error::S3Error;
use http::{HeaderMap, request};

use self::handlers::{PageRoutes, PostedForm, render_response};
use crate::administration::{
    audit, change, cluster, explain, grants, groups, keys, overview, policies, protection, requests, users,
};
use crate::object::{self, copy, history};
use crate::page::{ConsolePage, FormOutcome};
use crate::{ConsoleRequest, buckets, delete, objects, overwrite, settings, timeline, transfer, usage};

/// Returns all pages, and the requests that their scripts make.
#[inline(never)]
pub fn routes() -> RouterBuilder {
    RouterBuilder::default()
        // Buckets and objects
        .page_with_form("", buckets::render_page, buckets::handle_post)
        .page_with_form("buckets", buckets::render_page, buckets::handle_post)
        .route(READ_METHODS, "login", async |request| render_response(&request, buckets::render_page(&request).await))
        .page_with_form("deleted-buckets", buckets::deleted::render_page, buckets::deleted::handle_post)
        .page_with_form("settings", settings::render_page, settings::handle_post)
        .page_with_form("usage", usage::render_page, continue_usage)
        .page_with_form("history", timeline::render_page, timeline::handle_post)
        .read_only_page("objects", objects::render_page)
        .page_with_form("object", show_object, object::handle_post)
        .read_only_page("compare", history::render_compare_page)
        .page_with_form("copy", show_copy, handle_copy_post)
        .page_with_form("move", show_copy, handle_copy_post)
        .form_without_page("delete", buckets::render_page, delete::handle_post)
        // Transfers
        .route(READ_METHODS, "download", async |request, headers: HeaderMap| {
            transfer::serve_download(&request, &headers).await
        })
        .route(READ_METHODS, "preview", async |request, headers: HeaderMap| {
            transfer::serve_preview(&request, &headers).await
        })
        .route(GET, "zip", async |request| transfer::zip_folder(&request).await)
        .route(POST, "zip", async |PostedForm(request)| transfer::zip_selection(&request).await)
        .route(POST, "existing", async |PostedForm(request)| overwrite::respond_with_existing_keys(&request).await)
        .route(ANY_METHOD, "upload", async |request, head: request::Parts, body: Body| {
            transfer::forward_upload(&request, &head, body).await
        })
        // The cluster
        .read_only_page("overview", overview::render_page)
        .read_only_page("cluster", cluster::render_page)
        .read_only_page("protection", protection::render_page)
        .page_with_form("change", change::render_page, change::handle_post)
        .read_only_page("explain", explain::render_page)
        .read_only_page("requests", requests::render_page)
        .read_only_page("audit", audit::render_page)
        // Access
        .page_with_form("users", users::render_list_page, users::handle_post)
        .page_with_form("user", show_user, users::handle_post)
        .page_with_form("keys", show_own_keys, keys::handle_own_keys_post)
        .page_with_form("groups", groups::render_list_page, groups::handle_post)
        .page_with_form("group", groups::render_group_page, groups::handle_post)
        .page_with_form("policies", policies::render_list_page, policies::handle_post)
        .page_with_form("managed-policy", policies::render_policy_page, policies::handle_post)
        .page_with_form("grants", grants::render_page, grants::handle_post)
        .fallback(handlers::not_found)
}

async fn continue_usage(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    usage::render_page(request).await.map(FormOutcome::ShowPage)
}

async fn show_object(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    object::render_page(request, None).await
}

/// The page needs a posted form, which is lost after a language switch or a login.
async fn show_copy(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    if request.form.0.is_empty() {
        buckets::render_page(request).await
    } else {
        copy::render_copy_form(request, &request.path).await
    }
}

async fn handle_copy_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    copy::handle_post(request, &request.path).await
}

async fn show_user(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    users::render_user_page(request, None).await
}

async fn show_own_keys(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    keys::render_own_keys_page(request, None).await
}
