//! The routes below `/_cairn/admin/v1/restore`, with which `cairn restore` writes into a running cluster. Only root may
//! use them.
//!
//! - `PUT chunks/GROUP/HASH` stores a chunk from a backup, and replaces damaged pieces of it. Returns `{}`.
//! - `POST key` agrees on a key that protects the backup's master key on its way here.
//! - `POST buckets/NAME` creates a bucket that is closed to S3 requests, or resumes its restore.
//! - `POST buckets/NAME/steps` fills that bucket, and finally opens it. No other bucket can be written this way.
//! - `DELETE buckets/NAME` opens the bucket as it is. Returns `{}`.
//!
//! [`wire`] has the bodies of the `POST` requests and their responses. [`offline`] serves the restore of a whole
//! cluster, which runs without a gateway.

mod begin;
mod chunk;
pub mod key;
pub mod offline;
mod steps;
mod target;
pub mod wire;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::Level;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::target::Target;
use super::json_response;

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
            respond(json!({}))
        }
        ("POST", ["key"]) => respond(key::agree(&gateway.settings().keyring, &read(gateway, &mut request).await?)?),
        ("POST", ["buckets", name]) => {
            let wanted = read(gateway, &mut request).await?;
            respond(Box::pin(begin::begin(gateway, pass, name, request.caller.owner, wanted)).await?)
        }
        ("POST", ["buckets", name, "steps"]) => {
            let wire::StepOfRun { run, step } = read(gateway, &mut request).await?;
            let target = Target::find(gateway, pass, name).await?.of_run(run)?;
            respond(Box::pin(steps::apply(target, step)).await?)
        }
        ("DELETE", ["buckets", name]) => {
            Target::find(gateway, pass, name).await?.open().await?;
            tracing::warn!(bucket = name, "the restore of a bucket was abandoned");
            respond(json!({}))
        }
        _ => Err(Code::MethodNotAllowed.into()),
    }
}

async fn read<T: DeserializeOwned>(gateway: &Gateway, request: &mut Request) -> Result<T, S3Error> {
    request.document_len = wire::MAX_LEN;
    let problem = "The request body cannot be decoded. Run `cairn restore` of the same release as the server.";
    wire::decode(&request.read_document(gateway).await?).ok_or_else(|| S3Error::with(Code::InvalidArgument, problem))
}

fn respond(response: impl Serialize) -> Reply {
    Ok(json_response(serde_json::to_value(response).map_err(|_| Code::InternalError)?))
}
