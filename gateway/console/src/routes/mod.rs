//! The console's routes, below `/_cairn/console/`. The server puts them behind the login.

mod handlers;

use axum::body::Body;
use cairn_gateway_core::routing::{ANY, GET, POST, READ, Routes};
use cairn_gateway_protocol::error::S3Error;
use http::{HeaderMap, request};

use self::handlers::{PageRoutes, Posted, render};
use crate::administration::{
    audit, change, cluster, explain, grants, groups, keys, overview, policies, protection, users,
};
use crate::object::{self, copy, history};
use crate::page::{Done, Page};
use crate::{ConsoleRequest, buckets, delete, objects, overwrite, settings, timeline, transfer, usage};

/// Returns all pages, and the requests that their scripts make.
#[inline(never)]
pub fn routes() -> Routes {
    Routes::default()
        // Buckets and objects
        .form("", buckets::show, buckets::act)
        .form("buckets", buckets::show, buckets::act)
        .route(READ, "login", async |visit| render(&visit, buckets::show(&visit).await))
        .form("deleted-buckets", buckets::deleted::show, buckets::deleted::act)
        .form("settings", settings::show, settings::act)
        .form("usage", usage::show, continue_usage)
        .form("history", timeline::show, timeline::act)
        .page("objects", objects::show)
        .form("object", show_object, object::act)
        .page("compare", history::compare)
        .form("copy", show_copy, act_on_copy)
        .form("move", show_copy, act_on_copy)
        .form_without_page("delete", buckets::show, delete::act)
        // Transfers
        .route(READ, "download", async |visit, headers: HeaderMap| transfer::download(&visit, &headers).await)
        .route(READ, "preview", async |visit, headers: HeaderMap| transfer::preview(&visit, &headers).await)
        .route(GET, "zip", async |visit| transfer::zip_folder(&visit).await)
        .route(POST, "zip", async |Posted(visit)| transfer::zip_selection(&visit).await)
        .route(POST, "existing", async |Posted(visit)| overwrite::existing(&visit).await)
        .route(ANY, "upload", async |visit, head: request::Parts, body: Body| {
            transfer::upload(&visit, &head, body).await
        })
        // The cluster
        .page("overview", overview::show)
        .page("cluster", cluster::show)
        .page("protection", protection::show)
        .form("change", change::show, change::act)
        .page("explain", explain::show)
        .page("audit", audit::show)
        // Access
        .form("users", users::list, users::act)
        .form("user", show_user, users::act)
        .form("keys", show_own_keys, keys::act_on_own)
        .form("groups", groups::list, groups::act)
        .form("group", groups::show, groups::act)
        .form("policies", policies::list, policies::act)
        .form("managed-policy", policies::show, policies::act)
        .form("grants", grants::show, grants::act)
        .fallback(handlers::not_found)
}

async fn continue_usage(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    usage::show(visit).await.map(Done::Show)
}

async fn show_object(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    object::show(visit, None).await
}

/// The page needs a posted form, which is lost after a language switch or a login.
async fn show_copy(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    if visit.form.0.is_empty() { buckets::show(visit).await } else { copy::show(visit, &visit.path).await }
}

async fn act_on_copy(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    copy::act(visit, &visit.path).await
}

async fn show_user(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    users::show(visit, None).await
}

async fn show_own_keys(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    keys::show_own(visit, None).await
}
