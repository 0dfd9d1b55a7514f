//! The admin API under `/_cairn/admin/v1`: JSON, signed like S3. `cairn-gateway-admin-types` has its routes and bodies. The
//! caller of [`handle`] has authorized the request for the route's `admin:` action (`gate/admin_routes.rs`).

mod access;
mod capacity;
mod clock;
mod cluster;
mod config;
mod explain;
mod faults;
mod gc;
mod health;
mod identities;
mod pins;
pub mod quota;
mod redundancy;
mod replication;
mod replication_approval;
mod routes;
mod scrub;
mod site;
pub mod storage_rules;
mod upgrade;

use std::sync::LazyLock;

use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::ApiRouter;
use cairn_gateway_core::routing::extract::to_routable_request;
use futures::future::BoxFuture;

pub use self::cluster::{parse_cluster_change, preview_disk_change};
pub use self::health::{fetch_health_report, run_health_metrics_loop};

/// Maximum size of a request body, in bytes.
pub const MAX_BODY_LEN: usize = 48 << 10;

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| routes::admin_routes().build());

/// Handles an authorized request. `request.key` is its path below `/_cairn/`.
#[inline(never)]
pub fn handle(gateway: &Gateway, pass: AuthorizedPass, request: GatewayRequest) -> BoxFuture<'_, HandlerResult> {
    Box::pin(async move {
        let _permit = identities::authorize_read_and_take_permit(gateway, pass, &request).await?;
        ROUTER.dispatch(&request.key.clone(), to_routable_request(gateway, Some(pass), request)).await
    })
}
