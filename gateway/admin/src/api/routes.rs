//! Binds the routes of the admin API to their handlers. `ROUTES` has their methods and paths.

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_admin_types::settings::Config;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::{Cluster, Path, Query};
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_maintenance::fsck::CheckOptions;
use cairn_gateway_maintenance::{fsck, rotate};

use super::{
    access, affected, backup, clock, cluster, config, explain, faults, gc, health, identities, quota, redundancy,
    replication, replication_approval, restore, scrub, site, storage_rules, upgrade,
};
use crate::trace;

pub(super) fn all() -> Routes {
    Routes::default()
        .min_segments(4)
        .bind(ROUTES.status, async |gateway: Gateway, pass: Pass| health::status(&gateway, pass).await.map(Json))
        .bind(ROUTES.trace, trace::stream)
        .bind(ROUTES.drain, cluster::drain)
        .bind(ROUTES.undrain, cluster::undrain)
        .bind(ROUTES.remove, cluster::remove)
        // Settings
        .bind(ROUTES.config, async |Cluster(client)| config::show(&client).await.map(Json))
        .bind_with_rest(ROUTES.set_config, set_config)
        .bind(ROUTES.clock, async |Cluster(client)| Json(clock::clock(&client, false).await))
        .bind(ROUTES.reset_clock, async |Cluster(client)| Json(clock::clock(&client, true).await))
        .bind(ROUTES.upgrade, async |Cluster(client)| Json(upgrade::status(&client).await))
        .bind(ROUTES.finish_upgrade, async |Cluster(client)| upgrade::finish(&client).await.map(Json))
        .bind(ROUTES.rotate_keys, async |gateway: Gateway, pass: Pass, Query(query)| {
            rotate::rotate(&gateway, pass, query.has("replace-lost")).await.map(Json)
        })
        .bind_with_rest(ROUTES.quota, quota::of_bucket)
        .bind_with_rest(ROUTES.set_quota, quota::set_of_bucket)
        .bind_with_rest(ROUTES.remove_quota, quota::remove_of_bucket)
        .bind_with_rest(ROUTES.user_quota, quota::of_user)
        .bind_with_rest(ROUTES.set_user_quota, quota::set_of_user)
        .bind_with_rest(ROUTES.remove_user_quota, quota::remove_of_user)
        .bind_with_rest(ROUTES.storage_rules, storage_rules::show)
        .bind_with_rest(ROUTES.set_storage_rules, storage_rules::replace)
        // Replication
        .bind(ROUTES.replication, replication::status)
        .bind_with_rest(ROUTES.verify_replication, replication::verify)
        .bind_with_rest(ROUTES.resync_replication, replication::resync)
        .bind_with_rest(ROUTES.approve_replication, replication_approval::approve)
        // Diagnosis and maintenance
        .bind(ROUTES.explain, async |Cluster(client), Query(query)| explain::explain(&client, &query).await.map(Json))
        .bind(ROUTES.access, async |gateway: Gateway, Query(query)| access::explain(&gateway, &query).await.map(Json))
        .bind_with_rest(ROUTES.fsck_group, async |Cluster(client), Path([group]), Query(query)| {
            fsck::group(&client, &group, &query).await.map(Json)
        })
        .bind_with_rest(ROUTES.fsck_disk, async |Cluster(client), Path([disk]), Query(query)| {
            fsck::disk(&client, &disk, query.get("after")).await.map(Json)
        })
        .bind_with_rest(ROUTES.fsck_metadata, async |Cluster(client), Path([disk]), Query(query)| {
            fsck::metadata(&client, &disk, query.get("after"), CheckOptions::of(&query)).await.map(Json)
        })
        .bind(ROUTES.fsck_objects, async |gateway: Gateway, pass: Pass, request: Request| {
            affected::objects(&gateway, pass, request).await.map(Json)
        })
        .bind(ROUTES.gc, async |Cluster(client)| gc::status(&client, false).await.map(Json))
        .bind(ROUTES.gc_groups, async |Cluster(client)| gc::collect(&client).await.map(Json))
        .bind(ROUTES.gc_disks, async |Cluster(client)| gc::status(&client, true).await.map(Json))
        .bind(ROUTES.early_gc, async |Cluster(client)| gc::early_status(&client, false).await.map(Json))
        .bind(ROUTES.early_gc_size, async |Cluster(client)| Json(gc::deleted_size(&client).await))
        .bind(ROUTES.early_gc_groups, async |Cluster(client)| gc::collect_early(&client).await.map(Json))
        .bind(ROUTES.early_gc_disks, async |Cluster(client)| gc::early_status(&client, true).await.map(Json))
        .bind(ROUTES.scrub, async |Cluster(client)| Json(scrub::scrub(&client, false).await))
        .bind(ROUTES.start_scrub, async |Cluster(client)| Json(scrub::scrub(&client, true).await))
        .merge(identities::routes())
        .merge(backup::routes())
        .merge(restore::routes())
        .merge(site::routes())
        .merge(faults::routes())
}

async fn set_config(Cluster(client): Cluster, Path([name]): Path<1>, Query(query): Query) -> JsonReply<Config> {
    let parameter = match name.as_str() {
        "failures" | "placement" | "redundancy" => {
            let mode = redundancy::Mode { is_dry_run: query.has("dry-run"), is_forced: query.has("force") };
            return redundancy::set(&client, &name, query.get("value").unwrap_or_default(), mode).await.map(Json);
        }
        "gc-pressure" => "percent",
        "minio-defaults" | "own-buckets" => "value",
        name if storage_rules::SETTINGS.contains(&name) => "value",
        _ => "ms",
    };
    config::set(&client, &name, query.get(parameter)).await.map(Json)
}

#[test]
fn every_admin_route_of_the_list_has_a_handler() {
    let routes = all();
    for route in cairn_gateway_admin_types::routes::ALL {
        assert_eq!(routes.contains(route), route.path.starts_with("admin/"), "{route:?}");
    }
    drop(routes.build());
}
