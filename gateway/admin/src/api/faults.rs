//! Admin routes for fault injection. They exist only with `--allow-faults`, and are reserved to root.

use cairn_gateway_admin_types::faults::{Removed, RuleSpec, RuleStatus, Rules};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::faults::Faults;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_protocol::error::{Code, S3Error};

pub(super) fn routes() -> Routes {
    Routes::default()
        .bind(ROUTES.faults, list)
        .bind(ROUTES.add_fault, add)
        .bind(ROUTES.clear_faults, clear)
        .bind_with_rest(ROUTES.remove_fault, remove)
}

/// Fails like an unknown route unless faults are allowed.
fn faults(gateway: &Gateway) -> Result<&Faults, Code> {
    gateway.faults().ok_or(Code::MethodNotAllowed)
}

async fn list(_: Pass, gateway: Gateway) -> JsonReply<Rules> {
    Ok(Json(Rules { rules: faults(&gateway)?.list() }))
}

async fn add(_: Pass, gateway: Gateway, mut request: Request) -> JsonReply<RuleStatus> {
    let faults = faults(&gateway)?;
    let spec: RuleSpec = serde_json::from_slice(&request.read_document(&gateway).await?).map_err(|error| {
        S3Error::with(Code::InvalidArgument, format!("The body is not a valid fault rule: {error}."))
    })?;
    let rule = faults.add(spec)?;
    tracing::info!(rule = rule.id, "fault rule added");
    Ok(Json(rule))
}

async fn clear(_: Pass, gateway: Gateway) -> JsonReply<Removed> {
    Ok(Json(Removed { removed: faults(&gateway)?.remove(None) as u64 }))
}

async fn remove(_: Pass, gateway: Gateway, Path([id]): Path<1>) -> JsonReply<Removed> {
    let faults = faults(&gateway)?;
    match id.parse().map_or(0, |id| faults.remove(Some(id))) {
        0 => Err(S3Error::with(Code::NoSuchEntity, format!("There is no fault rule {id}. See `cairn fault list`."))),
        removed => Ok(Json(Removed { removed: removed as u64 })),
    }
}
