//! The routes below `/_cairn/admin/v1/restore`, with which `cairn restore` writes into a running cluster. Only root may
//! use them. [`wire`] has the bodies of the `POST` requests and their responses. [`offline`] serves the restore of a whole
//! cluster, which runs without a gateway.

mod begin;
mod chunk;
pub mod key;
pub mod offline;
mod steps;
mod target;
pub mod wire;

use cairn_gateway_admin_types::call::Empty;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::Level;
use serde::de::DeserializeOwned;

use self::target::Target;
use crate::response::json_response;

pub(super) async fn handle(gateway: &Gateway, pass: Pass, mut request: Request, path: &str) -> Reply {
    let allowed = gateway.level().require(Level::V4, "Restoring from a backup");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    let (method, segments) = (request.method.clone(), path.split('/').collect::<Vec<_>>());
    if let ["buckets", name, ..] = &segments[..] {
        request.trail.place(name, "");
    }
    match (method.as_str(), &segments[..]) {
        ("PUT", ["chunks", group, hash]) => {
            chunk::put(gateway, pass, request, group, hash).await?;
            Ok(json_response(Empty {}))
        }
        ("POST", ["key"]) => {
            Ok(json_response(key::agree(&gateway.settings().keyring, &read(gateway, &mut request).await?)?))
        }
        ("POST", ["buckets", name]) => {
            let wanted = read(gateway, &mut request).await?;
            Ok(json_response(Box::pin(begin::begin(gateway, pass, name, request.caller.owner, wanted)).await?))
        }
        ("POST", ["buckets", name, "steps"]) => {
            let wire::StepOfRun { run, step } = read(gateway, &mut request).await?;
            let target = Target::find(gateway, pass, name).await?.of_run(run)?;
            Box::pin(steps::apply(target, step)).await
        }
        ("DELETE", ["buckets", name]) => {
            Target::find(gateway, pass, name).await?.open().await?;
            tracing::warn!(bucket = name, "the restore of a bucket was abandoned");
            Ok(json_response(Empty {}))
        }
        _ => Err(Code::MethodNotAllowed.into()),
    }
}

async fn read<T: DeserializeOwned>(gateway: &Gateway, request: &mut Request) -> Result<T, S3Error> {
    request.document_len = wire::MAX_LEN;
    let problem = "The request body cannot be decoded. Run `cairn restore` of the same release as the server.";
    wire::decode(&request.read_document(gateway).await?).ok_or_else(|| S3Error::with(Code::InvalidArgument, problem))
}
