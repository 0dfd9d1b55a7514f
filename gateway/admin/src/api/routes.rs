//! Binds the routes of the admin API to their handlers. `ROUTES` has their methods and paths.

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_admin_types::settings::ClusterSettingsReport;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams, QueryParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};

use super::{
    access, clock, cluster, config, explain, faults, gc, health, identities, pins, quota, redundancy, replication,
    replication_approval, scrub, site, storage_rules, upgrade,
};
use crate::trace;

pub(super) fn admin_routes() -> RouterBuilder {
    RouterBuilder::default()
        .with_min_segments(4)
        .bind(ROUTES.status, async |gateway: Gateway, pass: AuthorizedPass| {
            health::fetch_health_report(&gateway, pass).await.map(SortedJson)
        })
        .bind(ROUTES.trace, trace::handle_trace)
        .bind(ROUTES.drain, cluster::drain)
        .bind(ROUTES.undrain, cluster::undrain)
        .bind(ROUTES.remove, cluster::remove)
        .bind(ROUTES.pin_group, pins::pin_group)
        .bind(ROUTES.unpin_group, pins::unpin_group)
        // Settings
        .bind(ROUTES.config, async |AuthorizedClient(client)| {
            config::fetch_settings_report(&client).await.map(SortedJson)
        })
        .bind_with_rest(ROUTES.set_config, set_config)
        .bind(ROUTES.clock, async |AuthorizedClient(client)| {
            SortedJson(clock::report_or_reset_clocks(&client, false).await)
        })
        .bind(ROUTES.reset_clock, async |AuthorizedClient(client)| {
            SortedJson(clock::report_or_reset_clocks(&client, true).await)
        })
        .bind(ROUTES.upgrade, async |AuthorizedClient(client)| SortedJson(upgrade::fetch_upgrade_report(&client).await))
        .bind(ROUTES.finish_upgrade, async |AuthorizedClient(client)| {
            upgrade::finish_upgrade(&client).await.map(SortedJson)
        })
        .bind_with_rest(ROUTES.quota, quota::get_bucket_quota)
        .bind_with_rest(ROUTES.set_quota, quota::put_bucket_quota)
        .bind_with_rest(ROUTES.remove_quota, quota::remove_bucket_quota)
        .bind_with_rest(ROUTES.user_quota, quota::get_user_quota)
        .bind_with_rest(ROUTES.set_user_quota, quota::put_user_quota)
        .bind_with_rest(ROUTES.remove_user_quota, quota::remove_user_quota)
        .bind_with_rest(ROUTES.storage_rules, storage_rules::get_rules)
        .bind_with_rest(ROUTES.set_storage_rules, storage_rules::put_rules)
        // Replication
        .bind(ROUTES.replication, replication::get_replication_report)
        .bind_with_rest(ROUTES.verify_replication, replication::verify_replication)
        .bind_with_rest(ROUTES.resync_replication, replication::resync_replication)
        .bind_with_rest(ROUTES.approve_replication, replication_approval::approve_destination)
        // Diagnosis and maintenance
        .bind(ROUTES.explain, async |AuthorizedClient(client), QueryParams(query)| {
            explain::explain_and_queue_repairs(&client, &query).await.map(SortedJson)
        })
        .bind(ROUTES.access, async |gateway: Gateway, QueryParams(query)| {
            access::explain_access(&gateway, &query).await.map(SortedJson)
        })
        .bind(ROUTES.gc, async |AuthorizedClient(client)| {
            gc::start_scans_or_report_garbage(&client, false).await.map(SortedJson)
        })
        .bind(ROUTES.gc_groups, async |AuthorizedClient(client)| {
            gc::run_gc_step_in_all_groups(&client).await.map(SortedJson)
        })
        .bind(ROUTES.gc_disks, async |AuthorizedClient(client)| {
            gc::start_scans_or_report_garbage(&client, true).await.map(SortedJson)
        })
        .bind(ROUTES.early_gc, async |AuthorizedClient(client)| {
            gc::query_or_start_early_sweeps(&client, false).await.map(SortedJson)
        })
        .bind(ROUTES.early_gc_size, async |AuthorizedClient(client)| {
            SortedJson(gc::measure_deleted_size(&client).await)
        })
        .bind(ROUTES.early_gc_groups, async |AuthorizedClient(client)| {
            gc::request_early_collection(&client).await.map(SortedJson)
        })
        .bind(ROUTES.early_gc_disks, async |AuthorizedClient(client)| {
            gc::query_or_start_early_sweeps(&client, true).await.map(SortedJson)
        })
        .bind(ROUTES.scrub, async |AuthorizedClient(client)| {
            SortedJson(scrub::query_or_start_scrubs(&client, false).await)
        })
        .bind(ROUTES.start_scrub, async |AuthorizedClient(client)| {
            SortedJson(scrub::query_or_start_scrubs(&client, true).await)
        })
        .merge(identities::routes())
        .merge(cairn_gateway_maintenance::routes::maintenance_routes())
        .merge(site::routes())
        .merge(faults::routes())
}

async fn set_config(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([name]): PathParams<1>,
    QueryParams(query): QueryParams,
) -> JsonResult<ClusterSettingsReport> {
    let parameter = match name.as_str() {
        "failures" | "placement" | "redundancy" => {
            let mode = redundancy::LayoutChangeMode { is_dry_run: query.has("dry-run"), is_forced: query.has("force") };
            return redundancy::change_layout_setting(&client, &name, query.get("value").unwrap_or_default(), mode)
                .await
                .map(SortedJson);
        }
        "gc-pressure" => "percent",
        "inline-limit" | "minio-defaults" | "own-buckets" => "value",
        name if storage_rules::DEFAULT_RULE_SETTINGS.contains(&name) => "value",
        _ => "ms",
    };
    config::change_setting(&client, &name, query.get(parameter)).await.map(SortedJson)
}

#[test]
fn every_listed_admin_route_has_a_handler() {
    let routes = admin_routes();
    for route in cairn_gateway_admin_types::routes::ALL {
        assert_eq!(routes.contains(route), route.path.starts_with("admin/"), "{route:?}");
    }
    drop(routes.build());
}
