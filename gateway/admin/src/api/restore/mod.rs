//! The routes below `/_cairn/admin/v1/restore`, with which `cairn restore` writes into a running cluster. Only root may
//! use them. [`wire`] has the bodies of the `POST` requests and their responses.

mod begin;
mod chunk;
mod steps;
mod target;

use axum::middleware::{Next, from_fn};
use cairn_gateway_admin_types::call::Empty;
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::{Cluster, Path, Query};
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_maintenance::restore::{cluster, key, wire};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::Level;
use serde::de::DeserializeOwned;

use self::target::Target;

pub(super) fn routes() -> Routes {
    Routes::default()
        .bind(ROUTES.restore_chunk, put_chunk)
        .bind(ROUTES.check_restore, check_chunks)
        .bind(ROUTES.end_restore, end)
        .bind(ROUTES.restore_key, agree_on_key)
        .bind(ROUTES.begin_restore, begin_bucket)
        .bind(ROUTES.restore_step, apply_step)
        .bind(ROUTES.abandon_restore, abandon)
        .layer(from_fn(require_level))
}

async fn require_level(gateway: Gateway, request: axum::extract::Request, next: Next) -> Reply {
    let allowed = gateway.level().require(Level::V4, "Restoring from a backup");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    Ok(next.run(request).await)
}

async fn put_chunk(gateway: Gateway, pass: Pass, Path([group, hash]): Path<2>, request: Request) -> Reply {
    chunk::put(&gateway, pass, request, &group, &hash).await?;
    Ok(json_response(Empty {}))
}

async fn check_chunks(Cluster(client): Cluster, Path([group]): Path<1>, Query(query): Query) -> Reply {
    let group = chunk::parse_group(&client, &group)?;
    cluster::check_chunks(&client, group, query.get("after"), query.has("repair")).await.map(json_response)
}

async fn end(Cluster(client): Cluster) -> Reply {
    cluster::end_restore(&client).await.map(|()| json_response(Empty {}))
}

async fn agree_on_key(_: Pass, gateway: Gateway, mut request: Request) -> Reply {
    key::agree(&gateway.settings().keyring, &read(&gateway, &mut request).await?).map(json_response)
}

async fn begin_bucket(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    request.trail.place(&name, "");
    let wanted = read(&gateway, &mut request).await?;
    Box::pin(begin::begin(&gateway, pass, &name, request.caller.owner, wanted)).await.map(json_response)
}

async fn apply_step(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    request.trail.place(&name, "");
    let wire::StepOfRun { run, step } = read(&gateway, &mut request).await?;
    Box::pin(steps::apply(Target::find(&gateway, pass, &name).await?.of_run(run)?, step)).await
}

async fn abandon(gateway: Gateway, pass: Pass, Path([name]): Path<1>, request: Request) -> Reply {
    request.trail.place(&name, "");
    Target::find(&gateway, pass, &name).await?.open().await?;
    tracing::warn!(bucket = name, "the restore of a bucket was abandoned");
    Ok(json_response(Empty {}))
}

async fn read<T: DeserializeOwned>(gateway: &Gateway, request: &mut Request) -> Result<T, S3Error> {
    request.document_len = wire::MAX_LEN;
    let problem = "The request body cannot be decoded. Run `cairn restore` of the same release as the server.";
    wire::decode(&request.read_document(gateway).await?).ok_or_else(|| S3Error::with(Code::InvalidArgument, problem))
}
