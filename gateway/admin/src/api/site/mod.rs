//! The routes below `/_cairn/admin/v1/site`, with which `cairn replication` compares and copies the identities and
//! bucket settings of two clusters. Only root may use them. Repeating a request has no further effect.

mod buckets;
mod identities;
mod view;

use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::Level;
use serde::de::DeserializeOwned;

use crate::identities::{apply, table};
use crate::response::{json_response, no_content};

/// The longest request, in bytes: enough for all settings of a bucket at their largest.
const MAX_LEN: usize = 12 << 20;

pub(super) async fn handle(gateway: &Gateway, pass: Pass, mut request: Request, path: &str) -> Reply {
    let allowed = gateway.level().require(Level::V5, "A standby site");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    let (method, segments) = (request.method.clone(), path.split('/').collect::<Vec<_>>());
    let table = table(gateway, pass).await?;
    let commands = match (method.as_str(), &segments[..]) {
        ("GET", [""]) => {
            return view::site(gateway, pass, &table, request.query.get("salt")).await.map(json_response);
        }
        ("POST", ["secrets", access_key]) => {
            request.trail.existing_key(&table, access_key);
            return view::secret(&gateway.settings().keyring, &table, access_key).map(json_response);
        }
        ("GET", ["buckets", name]) => {
            return buckets::get(gateway, pass, &table.users, name).await.map(json_response);
        }
        ("PUT", ["buckets", name]) => {
            request.trail.place(name, "");
            buckets::put(gateway, pass, &table.users, name, read(gateway, &mut request).await?).await?;
            return Ok(no_content());
        }
        ("PUT", ["groups", name]) => {
            request.trail.subject(Subject::Group, name);
            identities::group(&table, name, &read(gateway, &mut request).await?)?
        }
        ("PUT", ["users", name]) => {
            request.trail.subject(Subject::User, name);
            identities::user(&table, name, read(gateway, &mut request).await?)?
        }
        ("PUT", ["keys", name]) => identities::key(&table, name, read(gateway, &mut request).await?)?,
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    let applied = async {
        for command in commands {
            request.trail.command(&table, &command);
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
