//! The routes below `/_cairn/admin/v1/site`, with which `cairn replication` compares and copies the identities and
//! bucket settings of two clusters. Only root may use them. Repeating a request has no further effect.

mod buckets;
mod identities;
mod view;

use axum::middleware::{Next, from_fn};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::{Path, Query};
use cairn_gateway_core::routing::response::{json_response, no_content};
use cairn_gateway_iam::identities::{CurrentUsers, apply, table};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_base::types::Level;
use serde::de::DeserializeOwned;

/// The longest request, in bytes: enough for all settings of a bucket at their largest.
const MAX_LEN: usize = 12 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .bind(ROUTES.site, describe)
        .bind(ROUTES.site_secret, export_secret)
        .bind(ROUTES.site_bucket, describe_bucket)
        .bind(ROUTES.copy_bucket, copy_bucket)
        .bind(ROUTES.copy_group, copy_group)
        .bind(ROUTES.copy_user, copy_user)
        .bind(ROUTES.copy_key, copy_key)
        .layer(from_fn(require_level))
}

async fn require_level(gateway: Gateway, request: axum::extract::Request, next: Next) -> Reply {
    let allowed = gateway.level().require(Level::V5, "A standby site");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    Ok(next.run(request).await)
}

async fn describe(gateway: Gateway, pass: Pass, CurrentUsers(table): CurrentUsers, Query(query): Query) -> Reply {
    view::site(&gateway, pass, &table, query.get("salt")).await.map(json_response)
}

async fn export_secret(
    gateway: Gateway,
    CurrentUsers(table): CurrentUsers,
    Path([key]): Path<1>,
    request: Request,
) -> Reply {
    request.trail.existing_key(&table, &key);
    view::secret(&gateway.settings().keyring, &table, &key).map(json_response)
}

async fn describe_bucket(
    gateway: Gateway,
    pass: Pass,
    CurrentUsers(table): CurrentUsers,
    Path([name]): Path<1>,
) -> Reply {
    buckets::get(&gateway, pass, &table.users, &name).await.map(json_response)
}

async fn copy_bucket(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    let table = table(&gateway, pass).await?;
    request.trail.place(&name, "");
    buckets::put(&gateway, pass, &table.users, &name, read(&gateway, &mut request).await?).await?;
    Ok(no_content())
}

async fn copy_group(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    let table = table(&gateway, pass).await?;
    request.trail.subject(Subject::Group, &name);
    let commands = identities::group(&table, &name, &read(&gateway, &mut request).await?)?;
    apply_all(&gateway, pass, &request, &table, commands).await
}

async fn copy_user(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    let table = table(&gateway, pass).await?;
    request.trail.subject(Subject::User, &name);
    let commands = identities::user(&table, &name, read(&gateway, &mut request).await?)?;
    apply_all(&gateway, pass, &request, &table, commands).await
}

async fn copy_key(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    let table = table(&gateway, pass).await?;
    let commands = identities::key(&table, &name, read(&gateway, &mut request).await?)?;
    apply_all(&gateway, pass, &request, &table, commands).await
}

async fn apply_all(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
    table: &UserTable,
    commands: Vec<RootCommand>,
) -> Reply {
    let applied = async {
        for command in commands {
            request.trail.command(table, &command);
            apply(gateway, pass, command).await?;
        }
        Ok(no_content())
    };
    let response = applied.await;
    gateway.refresh_users().await;
    response
}

/// Parses the request body. The parser's message is not passed on, because it may quote a secret.
async fn read<T: DeserializeOwned>(gateway: &Gateway, request: &mut Request) -> Result<T, S3Error> {
    request.document_len = MAX_LEN;
    let problem = "The request body cannot be decoded. Run `cairn replication` of the same release as the server.";
    serde_json::from_slice(&request.read_document(gateway).await?)
        .map_err(|_| S3Error::with(Code::InvalidArgument, problem))
}
