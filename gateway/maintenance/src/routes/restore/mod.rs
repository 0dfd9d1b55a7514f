//! The routes below `/_cairn/admin/v1/restore`, with which `cairn restore` writes into a running cluster. Only root may
//! use them. [`wire`] has the bodies of the `POST` requests and their responses.

mod begin;
mod chunk;
mod steps;
mod target;

use crate::restore::{cluster, key, wire};
use axum::middleware::{Next, from_fn};
use cairn_gateway_admin_types::call::EmptyResponse;
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams, QueryParams};
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::ClusterLevel;
use serde::de::DeserializeOwned;

use self::target::RestoringBucket;

pub(super) fn routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.restore_chunk, put_chunk)
        .bind(ROUTES.check_restore, check_chunks)
        .bind(ROUTES.end_restore, end_cluster_restore)
        .bind(ROUTES.restore_key, agree_on_key)
        .bind(ROUTES.begin_restore, handle_begin_bucket_restore)
        .bind(ROUTES.restore_step, apply_step)
        .bind(ROUTES.abandon_restore, abandon_restore_and_open_bucket)
        .layer(from_fn(require_level))
}

async fn require_level(gateway: Gateway, request: axum::extract::Request, next: Next) -> HandlerResult {
    let level_check = gateway.cluster_level().require(ClusterLevel::V4, "Restoring from a backup");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))?;
    Ok(next.run(request).await)
}

async fn put_chunk(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([group, hash]): PathParams<2>,
    request: GatewayRequest,
) -> HandlerResult {
    chunk::store_restored_chunk(&gateway, pass, request, &group, &hash).await?;
    Ok(json_response(EmptyResponse {}))
}

async fn check_chunks(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([group]): PathParams<1>,
    QueryParams(query): QueryParams,
) -> HandlerResult {
    let group = chunk::parse_existing_group(&client, &group)?;
    cluster::fsck_page_and_maybe_queue_repair(&client, group, query.get("after"), query.has("repair"))
        .await
        .map(json_response)
}

async fn end_cluster_restore(AuthorizedClient(client): AuthorizedClient) -> HandlerResult {
    cluster::clear_unfinished_restore(&client).await.map(|()| json_response(EmptyResponse {}))
}

async fn agree_on_key(_: AuthorizedPass, gateway: Gateway, mut request: GatewayRequest) -> HandlerResult {
    key::generate_sealed_transport_key(&gateway.settings().keyring, &read_wire_body(&gateway, &mut request).await?)
        .map(json_response)
}

async fn handle_begin_bucket_restore(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    request.trail.record_bucket_and_key(&name, "");
    let body = read_wire_body(&gateway, &mut request).await?;
    Box::pin(begin::begin_or_resume_bucket_restore(&gateway, pass, &name, request.caller.owner, body))
        .await
        .map(json_response)
}

async fn apply_step(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    request.trail.record_bucket_and_key(&name, "");
    let wire::RestoreStepRequest { run, step } = read_wire_body(&gateway, &mut request).await?;
    Box::pin(steps::apply_restore_step(
        RestoringBucket::load_by_name(&gateway, pass, &name).await?.require_current_run(run)?,
        step,
    ))
    .await
}

async fn abandon_restore_and_open_bucket(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    request: GatewayRequest,
) -> HandlerResult {
    request.trail.record_bucket_and_key(&name, "");
    RestoringBucket::load_by_name(&gateway, pass, &name).await?.abort_uploads_and_end_restore().await?;
    tracing::warn!(bucket = name, "the restore of a bucket was abandoned");
    Ok(json_response(EmptyResponse {}))
}

async fn read_wire_body<T: DeserializeOwned>(gateway: &Gateway, request: &mut GatewayRequest) -> Result<T, S3Error> {
    request.document_len = wire::MAX_RESTORE_REQUEST_LEN;
    let message = "The request body cannot be decoded. Run `cairn restore` of the same release as the server.";
    wire::decode_request(&request.read_verified_body(gateway).await?)
        .ok_or_else(|| S3Error::with_message(Code::InvalidArgument, message))
}
