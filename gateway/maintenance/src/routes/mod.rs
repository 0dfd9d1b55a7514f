//! The routes of the admin API that loop over chunks or keys. The release build optimizes them here, and leaves the
//! rest of that API unoptimized.

mod affected;
mod backup;
mod etags;
mod restore;

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams, QueryParams};
use cairn_gateway_core::routing::response::SortedJson;

use crate::fsck::{self, FsckOptions};
use crate::rotate;

/// Binds the routes of fsck, key rotation, backups and restores. The admin API authorizes their requests.
#[inline(never)]
pub fn maintenance_routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.rotate_keys, async |gateway: Gateway, pass: AuthorizedPass, QueryParams(query)| {
            rotate::run_key_rotation_step(&gateway, pass, query.has("replace-lost")).await.map(SortedJson)
        })
        .bind_with_rest(ROUTES.fsck_group, async |AuthorizedClient(client), PathParams([group]), QueryParams(query)| {
            fsck::fsck_page_of_group_chunks(&client, &group, &query).await.map(SortedJson)
        })
        .bind_with_rest(ROUTES.fsck_disk, async |AuthorizedClient(client), PathParams([disk]), QueryParams(query)| {
            fsck::fsck_page_of_disk_pieces(&client, &disk, query.get("after")).await.map(SortedJson)
        })
        .bind_with_rest(
            ROUTES.fsck_metadata,
            async |AuthorizedClient(client), PathParams([disk]), QueryParams(query)| {
                fsck::check_disk_metadata(&client, &disk, query.get("after"), FsckOptions::from_query(&query))
                    .await
                    .map(SortedJson)
            },
        )
        .bind(ROUTES.fsck_objects, async |gateway: Gateway, pass: AuthorizedPass, request: GatewayRequest| {
            affected::search_page_for_affected_objects(&gateway, pass, request).await.map(SortedJson)
        })
        .bind(ROUTES.fsck_etags, async |gateway: Gateway, pass: AuthorizedPass, request: GatewayRequest| {
            etags::check_page_of_etags(&gateway, pass, request).await.map(SortedJson)
        })
        .merge(backup::routes())
        .merge(restore::routes())
}
