//! Admin routes for fault injection. They exist only with `--allow-faults`, and are reserved to root.

use cairn_gateway_admin_types::faults::{FaultRuleList, FaultRuleSpec, FaultRuleStatus, RemovedFaults};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::faults::FaultRules;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error};

pub(super) fn routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.faults, list_faults)
        .bind(ROUTES.add_fault, add_fault)
        .bind(ROUTES.clear_faults, clear_faults)
        .bind_with_rest(ROUTES.remove_fault, remove_fault)
}

/// Fails like an unknown route unless faults are allowed.
fn require_faults_enabled(gateway: &Gateway) -> Result<&FaultRules, Code> {
    gateway.fault_rules().ok_or(Code::MethodNotAllowed)
}

async fn list_faults(_: AuthorizedPass, gateway: Gateway) -> JsonResult<FaultRuleList> {
    Ok(SortedJson(FaultRuleList { rules: require_faults_enabled(&gateway)?.list() }))
}

async fn add_fault(_: AuthorizedPass, gateway: Gateway, mut request: GatewayRequest) -> JsonResult<FaultRuleStatus> {
    let faults = require_faults_enabled(&gateway)?;
    let spec: FaultRuleSpec =
        serde_json::from_slice(&request.read_verified_body(&gateway).await?).map_err(|error| {
            S3Error::with_message(Code::InvalidArgument, format!("The body is not a valid fault rule: {error}."))
        })?;
    let rule = faults.add(spec)?;
    tracing::info!(rule = rule.id, "fault rule added");
    Ok(SortedJson(rule))
}

async fn clear_faults(_: AuthorizedPass, gateway: Gateway) -> JsonResult<RemovedFaults> {
    Ok(SortedJson(RemovedFaults { removed: require_faults_enabled(&gateway)?.remove_one_or_all(None) as u64 }))
}

async fn remove_fault(
    _: AuthorizedPass,
    gateway: Gateway,
    PathParams([id]): PathParams<1>,
) -> JsonResult<RemovedFaults> {
    let faults = require_faults_enabled(&gateway)?;
    match id.parse().map_or(0, |id| faults.remove_one_or_all(Some(id))) {
        0 => Err(S3Error::with_message(
            Code::NoSuchEntity,
            format!("There is no fault rule {id}. See `cairn fault list`."),
        )),
        removed => Ok(SortedJson(RemovedFaults { removed: removed as u64 })),
    }
}
