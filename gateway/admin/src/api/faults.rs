//! Admin routes for fault injection. They exist only with `--allow-faults`, and are reserved to root.

use cairn_gateway_admin_types::faults::{Removed, RuleSpec, Rules};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};

use crate::response::json_response;

/// Handles a request below `faults`. `id` is the rest of the path.
pub async fn handle(gateway: &Gateway, mut request: Request, id: &str) -> Reply {
    // This is also the response to an unknown route.
    let faults = gateway.faults().ok_or(Code::MethodNotAllowed)?;
    match (request.method.as_str(), id) {
        ("POST", "") => {
            let document = request.read_document(gateway).await?;
            let spec: RuleSpec = serde_json::from_slice(&document).map_err(|error| {
                S3Error::with(Code::InvalidArgument, format!("The body is not a valid fault rule: {error}."))
            })?;
            let rule = faults.add(spec)?;
            tracing::info!(rule = rule.id, "fault rule added");
            Ok(json_response(rule))
        }
        ("GET", "") => Ok(json_response(Rules { rules: faults.list() })),
        ("DELETE", "") => Ok(json_response(Removed { removed: faults.remove(None) as u64 })),
        ("DELETE", id) => match id.parse().map_or(0, |id| faults.remove(Some(id))) {
            0 => {
                Err(S3Error::with(Code::NoSuchEntity, format!("There is no fault rule {id}. See `cairn fault list`.")))
            }
            removed => Ok(json_response(Removed { removed: removed as u64 })),
        },
        _ => Err(Code::MethodNotAllowed.into()),
    }
}
