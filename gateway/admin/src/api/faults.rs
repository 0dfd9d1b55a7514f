//! Admin routes for fault injection. They exist only with `--allow-faults`, and are reserved to root.
//!
//! - `POST /_cairn/admin/v1/faults` with a [`RuleSpec`] adds a rule, and returns it with its `id` and `hits`.
//! - `GET /_cairn/admin/v1/faults` returns `{"rules": [...]}`, oldest first.
//! - `DELETE /_cairn/admin/v1/faults` removes all rules, and `DELETE /_cairn/admin/v1/faults/ID` one. Both return
//!   `{"removed": N}`.

use cairn_gateway_core::faults::RuleSpec;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use serde_json::{Value, json};

/// Handles a request below `faults`. `id` is the rest of the path.
pub async fn handle(gateway: &Gateway, mut request: Request, id: &str) -> Result<Value, S3Error> {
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
            Ok(json!(rule))
        }
        ("GET", "") => Ok(json!({ "rules": faults.list() })),
        ("DELETE", "") => Ok(json!({ "removed": faults.remove(None) })),
        ("DELETE", id) => match id.parse().map_or(0, |id| faults.remove(Some(id))) {
            0 => {
                Err(S3Error::with(Code::NoSuchEntity, format!("There is no fault rule {id}. See `cairn fault list`.")))
            }
            removed => Ok(json!({ "removed": removed })),
        },
        _ => Err(Code::MethodNotAllowed.into()),
    }
}
