//! The routes below `/_cairn/admin/v1/site`, with which `cairn replication` compares and copies the identities and
//! bucket settings of two clusters. Only root may use them. Repeating a request has no further effect.

mod buckets;
mod identities;
mod view;

use axum::middleware::{Next, from_fn};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::{PathParams, QueryParams};
use cairn_gateway_core::routing::response::{json_response, no_content};
use cairn_gateway_iam::identities::{CurrentUsers, apply_identity_change, load_user_table};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_base::types::ClusterLevel;
use serde::de::DeserializeOwned;

/// The longest request, in bytes: enough for all settings of a bucket at their largest.
const MAX_REQUEST_LEN: usize = 12 << 20;

pub(super) fn routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.site, get_site)
        .bind(ROUTES.site_secret, export_secret)
        .bind(ROUTES.site_bucket, describe_bucket)
        .bind(ROUTES.copy_bucket, copy_bucket)
        .bind(ROUTES.copy_group, copy_group)
        .bind(ROUTES.copy_user, copy_user)
        .bind(ROUTES.copy_key, copy_key)
        .layer(from_fn(require_level))
}

async fn require_level(gateway: Gateway, request: axum::extract::Request, next: Next) -> HandlerResult {
    let level_check = gateway.cluster_level().require(ClusterLevel::V5, "A standby site");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))?;
    Ok(next.run(request).await)
}

async fn get_site(
    gateway: Gateway,
    pass: AuthorizedPass,
    CurrentUsers(table): CurrentUsers,
    QueryParams(query): QueryParams,
) -> HandlerResult {
    view::describe_site(&gateway, pass, &table, query.get("salt")).await.map(json_response)
}

async fn export_secret(
    gateway: Gateway,
    CurrentUsers(table): CurrentUsers,
    PathParams([key]): PathParams<1>,
    request: GatewayRequest,
) -> HandlerResult {
    request.trail.record_key_and_owner(&table, &key);
    view::unseal_secret_for_export(&gateway.settings().keyring, &table, &key).map(json_response)
}

async fn describe_bucket(
    gateway: Gateway,
    pass: AuthorizedPass,
    CurrentUsers(table): CurrentUsers,
    PathParams([name]): PathParams<1>,
) -> HandlerResult {
    buckets::export_bucket_settings(&gateway, pass, &table.users, &name).await.map(json_response)
}

async fn copy_bucket(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    let table = load_user_table(&gateway, pass).await?;
    request.trail.record_bucket_and_key(&name, "");
    buckets::create_or_update_bucket_from_copy(
        &gateway,
        pass,
        &table.users,
        &name,
        read_json_body(&gateway, &mut request).await?,
    )
    .await?;
    Ok(no_content())
}

async fn copy_group(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    let table = load_user_table(&gateway, pass).await?;
    request.trail.record_subject(AuditSubject::Group, &name);
    let commands = identities::group_sync_commands(&table, &name, &read_json_body(&gateway, &mut request).await?)?;
    apply_commands(&gateway, pass, &request, &table, commands).await
}

async fn copy_user(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    let table = load_user_table(&gateway, pass).await?;
    request.trail.record_subject(AuditSubject::User, &name);
    let commands = identities::user_sync_commands(&table, &name, read_json_body(&gateway, &mut request).await?)?;
    apply_commands(&gateway, pass, &request, &table, commands).await
}

async fn copy_key(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    let table = load_user_table(&gateway, pass).await?;
    let commands = identities::key_sync_commands(&table, &name, read_json_body(&gateway, &mut request).await?)?;
    apply_commands(&gateway, pass, &request, &table, commands).await
}

async fn apply_commands(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
    table: &UserTable,
    commands: Vec<RootCommand>,
) -> HandlerResult {
    let applied = async {
        for command in commands {
            request.trail.record_command_subjects(table, &command);
            apply_identity_change(gateway, pass, command).await?;
        }
        Ok(no_content())
    };
    let response = applied.await;
    gateway.refresh_users().await;
    response
}

/// Parses the request body. The parser's message is not passed on, because it may quote a secret.
async fn read_json_body<T: DeserializeOwned>(gateway: &Gateway, request: &mut GatewayRequest) -> Result<T, S3Error> {
    request.document_len = MAX_REQUEST_LEN;
    let message = "The request body cannot be decoded. Run `cairn replication` of the same release as the server.";
    serde_json::from_slice(&request.read_verified_body(gateway).await?)
        .map_err(|_| S3Error::with_message(Code::InvalidArgument, message))
}
