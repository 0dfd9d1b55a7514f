//! The table of routes. Each row is a function that builds an [`AdminCall`], a field of [`ROUTES`] to which the server
//! binds a handler, and an operation of the OpenAPI document.

use crate::call::{AdminCall, AdminPayload, AdminRequestParts, AdminResponse, AdminRouteSpec, EmptyResponse, RawBody};
use crate::deleted_buckets::{DeletedBuckets, PurgeDeletedRequest, UndeleteRequest, UndeleteResponse};
use crate::status::HealthReport;
use crate::{backup, chunks, faults, history, identities as iam, replication, settings, site, trace};

/// Each row is `function(path parameters) [query parameters] body -> response = METHOD path, action;`.
macro_rules! routes {
    ($($(#[doc = $doc:literal])+ $name:ident($($parameter:ident),*) $([$($query:literal),*])? $(<= $body:ty)? => $response:ty
        = $method:ident $path:literal $(, $action:literal)?;)*) => {
        $(
            $(#[doc = $doc])+
            pub fn $name($($parameter: &str,)* $(body: &$body)?) -> AdminCall<$response> {
                let bytes: Option<Vec<u8>> = None$(.or(Some(<$body as AdminPayload>::to_bytes(body))))?;
                let request = AdminRequestParts::new(&ROUTES.$name, &[$($parameter),*], bytes.unwrap_or_default());
                AdminCall { request, decode: AdminResponse::decode }
            }
        )*

        /// The type of [`ROUTES`].
        pub struct RouteNames { $(pub $name: AdminRouteSpec),* }

        /// All routes, by name.
        pub const ROUTES: RouteNames = RouteNames { $($name: routes!(@route $method $path [$($($query),*)?] $($action)?)),* };

        /// All routes, in order.
        pub const ALL: &[AdminRouteSpec] = &[$(ROUTES.$name),*];

        #[cfg(test)]
        pub(crate) fn describe(document: &mut crate::openapi_test::OpenApiDocument) {
            let mut routes = ALL.iter();
            $(
                let _operation = document.add_operation::<$response>(routes.next().unwrap(), stringify!($name), &[$($doc),+]);
                $(crate::openapi_test::set_body::<$body>(_operation);)?
            )*
        }
    };
    (@route $method:ident $path:literal $query:tt $($action:literal)?) => {
        AdminRouteSpec { method: stringify!($method), path: $path, query: &$query, action: concat!($("admin:", $action)?) }
    };
}

routes! {
    /// Report the cluster's health. No chunk is scanned.
    status() => HealthReport = GET "admin/v1/status", "ServerInfo";
    /// Move all data off a node or disk. `kind` is `nodes` or `disks`.
    drain(kind, id) ["force"] => HealthReport = POST "admin/v1/{kind}/{id}/drain", "Decommission";
    /// Return a draining, drained or removed node or disk to service.
    undrain(kind, id) => HealthReport = POST "admin/v1/{kind}/{id}/undrain", "Decommission";
    /// Remove a node or disk. One that is not drained needs `force`, and a loss of data needs `accept-data-loss`.
    remove(kind, id) ["accept-data-loss", "force"] => HealthReport = POST "admin/v1/{kind}/{id}/remove";
    /// Keep a metadata group's voters on `disks`, a list of IDs with commas.
    pin_group(group) ["disks"] => HealthReport = POST "admin/v1/metadata-groups/{group}/pin", "ConfigUpdate";
    /// Let the cluster place a metadata group's voters again.
    unpin_group(group) => HealthReport = POST "admin/v1/metadata-groups/{group}/unpin", "ConfigUpdate";
    /// Show the cluster-wide settings.
    config() => settings::ClusterSettingsReport = GET "admin/v1/config", "ServerInfo";
    /// Change a setting. Durations take `ms`, `gc-pressure` takes `percent` (or `off`), and the others take `value`.
    /// `dry-run` and `force` apply only to `failures`, `placement` and `redundancy`.
    set_config(name) ["dry-run", "force", "ms", "percent", "value"] => settings::ClusterSettingsReport = POST "admin/v1/config/{name}", "ConfigUpdate";
    /// Show the time that each Raft group uses for expiry.
    clock() => settings::ClockReport = GET "admin/v1/clock", "ServerInfo";
    /// Set each group's time to its leader's clock.
    reset_clock() => settings::ClockReport = POST "admin/v1/clock/reset", "ResetClock";
    /// Show the cluster level, and what blocks raising it.
    upgrade() => settings::UpgradeReport = GET "admin/v1/upgrade", "ServerInfo";
    /// Raise the cluster to the newest level.
    finish_upgrade() => settings::UpgradeReport = POST "admin/v1/upgrade/finish";
    /// Stream the requests that begin on this gateway from now on, as each ends: one JSON object per line, and an empty
    /// line every few seconds. The parameters select requests, and `errors` has no value.
    trace() ["bucket", "errors", "min-duration-us", "user"] => trace::TraceLine = GET "admin/v1/trace", "ServerTrace";
    /// Show this gateway's replication targets, and the backlog of each replicated bucket.
    replication() => backup::ReplicationReport = GET "admin/v1/replication", "ServerInfo";
    /// Compare one page of a bucket with a destination. The last page records the result, except with `dry-run`.
    verify_replication(bucket) ["dry-run"] <= replication::ComparisonStep => replication::ComparisonPage = POST "admin/v1/replication/verify/{bucket}", "ReplicationDiff";
    /// Compare one page, and queue what the destination lacks. `force` also replaces what is newer or extra there.
    resync_replication(bucket) ["force"] <= replication::ComparisonStep => replication::ComparisonPage = POST "admin/v1/replication/resync/{bucket}", "ResyncReplication";
    /// Approve the destination of one of a bucket's replication rules, which releases its queue.
    approve_replication(bucket) <= replication::DestinationApproval => () = POST "admin/v1/replication/approve/{bucket}";

    /// Show a bucket's quota and usage.
    quota(bucket) => settings::BucketQuota = GET "admin/v1/quota/{bucket}", "GetBucketQuota";
    /// Set a bucket's quota. An omitted limit is unlimited.
    set_quota(bucket) ["bytes", "objects"] => settings::BucketQuota = POST "admin/v1/quota/{bucket}", "SetBucketQuota";
    /// Remove a bucket's quota.
    remove_quota(bucket) => settings::BucketQuota = DELETE "admin/v1/quota/{bucket}", "SetBucketQuota";
    /// Show the quota and usage of all buckets that a user owns.
    user_quota(name) => settings::UserQuota = GET "admin/v1/user-quota/{name}", "GetUserQuota";
    /// Set a user's quota. Only root can set root's.
    set_user_quota(name) ["bytes", "objects"] => settings::UserQuota = POST "admin/v1/user-quota/{name}", "SetUserQuota";
    /// Remove a user's quota.
    remove_user_quota(name) => settings::UserQuota = DELETE "admin/v1/user-quota/{name}", "SetUserQuota";
    /// Show a bucket's rules for deduplication and compression.
    storage_rules(bucket) => settings::StorageRules = GET "admin/v1/storage-rules/{bucket}", "GetStorageRules";
    /// Replace all storage rules of a bucket.
    set_storage_rules(bucket) <= settings::NewStorageRules => settings::StorageRules = PUT "admin/v1/storage-rules/{bucket}", "SetStorageRules";

    /// Show where up to 32 chunks of an object are stored, from byte `offset` on. Every piece is read and verified, and
    /// damaged ones are queued for repair.
    explain() ["bucket", "key", "offset"] => chunks::ObjectPlacement = GET "admin/v1/explain", "InspectData";
    /// Check that one page of a group's chunks is on its assigned disks. `verify` reads every piece, and `repair`
    /// queues what is missing. A chunk that has several forms is checked in its best one. The pages end at the
    /// hash `until`, inclusive, so that a client can check several ranges at once.
    fsck_group(group) ["after", "repair", "until", "verify"] => chunks::FsckPage = POST "admin/v1/fsck/groups/{group}", "Heal";
    /// Check whether the metadata still refers to one page of a disk's pieces.
    fsck_disk(disk) ["after"] => chunks::FsckPage = POST "admin/v1/fsck/disks/{disk}", "Heal";
    /// Report damage in a disk's metadata. With `verify`, the first request starts a full read, and later ones poll it.
    fsck_metadata(disk) ["after", "verify"] => chunks::FsckPage = POST "admin/v1/fsck/metadata/{disk}", "Heal";
    /// Search one page of one bucket for the versions, parts and history that need the listed chunks.
    fsck_objects() ["after", "bucket", "version"] <= Vec<String> => chunks::AffectedObjects = POST "admin/v1/fsck/objects", "Heal";
    /// Compare one page of versions with their multipart ETags. The body is `{}`, or the previous page's `next`.
    fsck_etags() <= chunks::ETagCursor => chunks::ETagPage = POST "admin/v1/fsck/etags", "Heal";
    /// Show the state of garbage collection.
    gc() => chunks::GarbageReport = GET "admin/v1/gc", "ServerInfo";
    /// Run one bounded step of garbage collection in each group. No grace time is shortened.
    gc_groups() => chunks::GcStepResponse = POST "admin/v1/gc/groups", "CollectGarbage";
    /// Make each disk scan its chunks for garbage.
    gc_disks() => chunks::GarbageReport = POST "admin/v1/gc/disks", "CollectGarbage";
    /// Show the state of early collection, which ignores the grace time. Needs cluster level 6.
    early_gc() => chunks::EarlyCollection = GET "admin/v1/gc/early";
    /// Measure the deleted objects that await collection.
    early_gc_size() => chunks::DeletedSize = GET "admin/v1/gc/early/size";
    /// Make each group collect the objects that were deleted so far, as soon as that is safe.
    early_gc_groups() => chunks::EarlyCollection = POST "admin/v1/gc/early/groups";
    /// Make each disk delete the garbage that its scans have found, as soon as that is safe.
    early_gc_disks() => chunks::EarlyCollection = POST "admin/v1/gc/early/disks";
    /// Show each disk's scrub.
    scrub() => chunks::ScrubReport = GET "admin/v1/scrub", "ServerInfo";
    /// Start a new round of the scrub on each disk.
    start_scrub() => chunks::ScrubReport = POST "admin/v1/scrub/start", "Heal";

    /// List the users by name.
    users() => iam::UserList = GET "admin/v1/users", "ListUsers";
    /// Create a user with a first access key.
    add_user() <= iam::NewUser => iam::CreatedUser = POST "admin/v1/users", "CreateUser";
    /// Create a user who has no access key, and only the permissions that policies give.
    declare_user(name) => () = PUT "admin/v1/users/{name}";
    /// Create an application's user, who has no access key, and needs a policy even for the buckets that it owns.
    add_application(name) => () = PUT "admin/v1/applications/{name}";
    /// Show a user with its permissions and keys.
    user(name) => iam::UserDetails = GET "admin/v1/users/{name}", "GetUser";
    /// Rename or move a user.
    rename_user(name) <= iam::RenameRequest => () = PATCH "admin/v1/users/{name}", "UpdateUser";
    /// Remove a user who owns no buckets.
    remove_user(name) => () = DELETE "admin/v1/users/{name}", "DeleteUser";
    /// Enable or disable a user. `switch` is `enable` or `disable`.
    switch_user(name, switch) => () = POST "admin/v1/users/{name}/{switch}", "EnableUser";
    /// Create an additional access key.
    add_key(name) <= iam::AccessKeyFields => iam::CreatedKey = POST "admin/v1/users/{name}/keys", "CreateServiceAccount";
    /// Show an access key.
    key(key) => iam::AccessKeyDetails = GET "admin/v1/keys/{key}", "ListServiceAccounts";
    /// Change an additional access key. Absent fields are kept, and an empty string clears a field.
    change_key(key) <= iam::AccessKeyFields => () = PATCH "admin/v1/keys/{key}", "UpdateServiceAccount";
    /// Enable or disable an additional access key.
    switch_key(key, switch) => () = POST "admin/v1/keys/{key}/{switch}", "UpdateServiceAccount";
    /// Replace the secret of an access key, also of a user's first one.
    new_secret(key) => iam::KeyPair = POST "admin/v1/keys/{key}/secret", "UpdateServiceAccount";
    /// Remove an additional access key.
    remove_key(key) => () = DELETE "admin/v1/keys/{key}", "RemoveServiceAccount";
    /// Create this access key, or replace its secret if the user has it.
    declare_key(key) <= iam::DeclaredKey => () = PUT "admin/v1/keys/{key}";
    /// Compare the secret of an access key with a salted hash. Changes nothing.
    verify_key(key) <= iam::SecretProof => iam::VerifyKeyResponse = POST "admin/v1/keys/{key}/verify";
    /// Re-encrypt one batch of secrets under the first master key. With `replace-lost`, a bucket whose key cannot be
    /// decrypted gets a new one.
    rotate_keys() ["replace-lost"] => iam::RotationBatch = POST "admin/v1/keys/rotate";
    /// List the groups.
    groups() => iam::GroupList = GET "admin/v1/groups", "ListGroups";
    /// Show a group.
    group(name) => iam::GroupDetails = GET "admin/v1/groups/{name}", "GetGroup";
    /// Create a group, unless it exists.
    add_group(name) => () = PUT "admin/v1/groups/{name}", "AddUserToGroup";
    /// Rename or move a group.
    rename_group(name) <= iam::RenameRequest => () = PATCH "admin/v1/groups/{name}", "UpdateGroup";
    /// Remove an empty group.
    remove_group(name) => () = DELETE "admin/v1/groups/{name}", "AddUserToGroup";
    /// Enable or disable a group's policies.
    switch_group(name, switch) => () = POST "admin/v1/groups/{name}/{switch}", "EnableGroup";
    /// Add a user to a group.
    add_member(name, user) => () = PUT "admin/v1/groups/{name}/members/{user}", "AddUserToGroup";
    /// Remove a user from a group.
    remove_member(name, user) => () = DELETE "admin/v1/groups/{name}/members/{user}", "AddUserToGroup";
    /// List the built-in and the stored policies.
    policies() => iam::PolicyList = GET "admin/v1/policies", "ListUserPolicies";
    /// Show a policy.
    policy(name) => iam::PolicyDetails = GET "admin/v1/policies/{name}", "GetPolicy";
    /// Create or replace a policy. The body is its document.
    put_policy(name) <= RawBody => () = PUT "admin/v1/policies/{name}", "CreatePolicy";
    /// Remove a policy that is not attached.
    remove_policy(name) => () = DELETE "admin/v1/policies/{name}", "DeletePolicy";
    /// Attach a policy. `holders` is `users` or `groups`.
    attach(holders, name, policy) => () = PUT "admin/v1/{holders}/{name}/policies/{policy}", "AttachUserOrGroupPolicy";
    /// Detach a policy.
    detach(holders, name, policy) => () = DELETE "admin/v1/{holders}/{name}/policies/{policy}", "AttachUserOrGroupPolicy";
    /// Set an inline policy. The body is its document.
    put_inline(holders, name, policy) <= RawBody => () = PUT "admin/v1/{holders}/{name}/inline/{policy}", "AttachUserOrGroupPolicy";
    /// Remove an inline policy.
    remove_inline(holders, name, policy) => () = DELETE "admin/v1/{holders}/{name}/inline/{policy}", "AttachUserOrGroupPolicy";
    /// Evaluate an S3 action on `resource` (`BUCKET[/KEY]` or an ARN) for `user`: a user's name, an access key, or `*` for
    /// an anonymous caller.
    /// Conditions see only the address `from` and the current time, and TLS counts as absent.
    access() ["action", "from", "resource", "user"] => iam::AccessExplanation = GET "admin/v1/access", "ExplainAccess";

    /// List the grants of the caller's buckets, or of all if the caller may list them. Pass `next` as `after`.
    all_grants() ["after", "key", "user"] => iam::GrantPage = GET "grants";
    /// List a bucket's unexpired grants, optionally only those of `user`, or those that cover `key`.
    grants(bucket) ["key", "user"] => iam::GrantPage = GET "grants/{bucket}";
    /// Create a grant, which replaces the user's grant for exactly that key.
    grant(bucket) <= iam::NewGrant => iam::GrantDetails = PUT "grants/{bucket}";
    /// Revoke a grant. `user` may be a user id.
    revoke(bucket) ["key", "user"] => () = DELETE "grants/{bucket}";

    /// Show a bucket's history settings and snapshots.
    overview(bucket) => history::HistoryOverview = GET "history/{bucket}";
    /// Set a bucket's history window.
    set_window(bucket) <= history::NewWindow => history::HistoryOverview = PUT "history/{bucket}/window";
    /// Add or replace a snapshot schedule.
    put_schedule(bucket, name) <= history::NewSchedule => history::HistoryOverview = PUT "history/{bucket}/schedules/{name}";
    /// Remove a schedule. Its snapshots stay.
    remove_schedule(bucket, name) => history::HistoryOverview = DELETE "history/{bucket}/schedules/{name}";
    /// Create a snapshot.
    add_snapshot(bucket) <= history::NamedPoint => history::SnapshotSummary = POST "history/{bucket}/snapshots";
    /// Delete a snapshot.
    remove_snapshot(bucket, name) => EmptyResponse = DELETE "history/{bucket}/snapshots/{name}";
    /// List the keys that differ between the points `from` and `to`. Repeat with `after` until `next` is null.
    diff(bucket) ["after", "from", "limit", "prefix", "to"] => history::DiffPage = GET "history/{bucket}/diff";
    /// Count writes and deletes over time. The range defaults to the whole history window, and `bins` to 120.
    activity(bucket) ["bins", "from-ms", "to-ms"] => history::ActivityReport = GET "history/{bucket}/activity";
    /// List one page of the deleted keys that history can restore.
    deleted_keys(bucket) ["delimiter", "limit", "prefix", "start"] => history::DeletedKeys = GET "history/{bucket}/deleted-keys";
    /// Show the current and the previous state of one key.
    previous(bucket) ["key"] => history::KeyStates = GET "history/{bucket}/previous";
    /// Return the keys under a prefix to a point, for about a second. Repeat with `cursor` until it is null.
    restore(bucket) <= history::HistoryRestoreRequest => history::RestoreStep = POST "history/{bucket}/restore";
    /// Fill a new bucket with the objects at a point, for about a second. Repeat until `done` or a failure.
    fork(bucket) <= history::NamedPoint => history::ForkStep = POST "history/{bucket}/fork";
    /// Empty and delete an unfinished fork. Repeat until `done`.
    abort_fork(bucket) => history::AbortForkStep = DELETE "history/{bucket}/fork";
    /// Remove the past states of a key from all snapshots and from the window. Repeat until `done`.
    purge(bucket) <= history::PurgeKeyRequest => history::PurgeStep = POST "history/{bucket}/purge";
    /// List the caller's deleted buckets, or all for root, optionally only those named `bucket`. Pass `next` as `after`.
    deleted_buckets() ["after", "bucket"] => DeletedBuckets = GET "history";
    /// Bring back a deleted bucket with its settings and history. Restore the returned snapshot to get its objects.
    undelete_bucket(bucket) <= UndeleteRequest => UndeleteResponse = POST "history/{bucket}/undelete";
    /// Discard a deleted bucket for good. Garbage collection then frees its space.
    purge_deleted_bucket(bucket) <= PurgeDeletedRequest => EmptyResponse = POST "history/{bucket}/purge-deleted";

    /// Show whether a backup is running, and the last completed one.
    backups() => backup::BackupsResponse = GET "admin/v1/backup", "ServerInfo";
    /// Capture one moment of the cluster, and hold its data for `lease_ms`. Any gateway serves the later requests.
    /// After a 503 such a request may be repeated, and after a 409 the session cannot continue.
    begin_backup() <= backup::BeginBackupRequest => backup::BeginBackupResponse = POST "admin/v1/backup/sessions";
    /// Extend a session's lease. Success proves that no chunk of the backup was collected.
    renew_backup(id) => EmptyResponse = POST "admin/v1/backup/sessions/{id}/renew";
    /// End a session, and record the name in `completed` as that of the last completed backup.
    /// A partial backup gives `partial` and `lost-chunks` instead. `destination` identifies the repository, in 64 hex digits.
    end_backup(id) ["completed", "partial", "lost-chunks", "destination"] => EmptyResponse = DELETE "admin/v1/backup/sessions/{id}";
    /// Read a frame of a group's metadata, in order from 0. The last request may be repeated. Returns 204 at the end.
    backup_frame(id, group, number) ["source"] => RawBody = GET "admin/v1/backup/sessions/{id}/groups/{group}/frames/{number}";
    /// Read a whole chunk as it is stored. Returns 404 if it is lost.
    backup_chunk(group, hash) ["len"] => RawBody = GET "admin/v1/backup/chunks/{group}/{hash}";
    /// Store a chunk from a backup, and replace damaged pieces of it.
    restore_chunk(group, hash) <= RawBody => EmptyResponse = PUT "admin/v1/restore/chunks/{group}/{hash}";
    /// Find the chunks that a restore has yet to store, one page at a time. `repair` also queues them for repair.
    check_restore(group) ["after", "repair"] => backup::RestoreCheckPage = POST "admin/v1/restore/cluster/{group}";
    /// End the cluster's restore, if it has one. Each missing chunk must first be stored or queued for repair.
    end_restore() => EmptyResponse = DELETE "admin/v1/restore/cluster";
    /// Agree on a key that protects the backup's master key in transit. The bodies are internal to `cairn restore`.
    restore_key() <= RawBody => RawBody = POST "admin/v1/restore/key";
    /// Create a bucket that is closed to S3 requests, or resume its restore. The bodies are internal.
    begin_restore(bucket) <= RawBody => RawBody = POST "admin/v1/restore/buckets/{bucket}";
    /// Fill that bucket, and finally open it. The bodies are internal.
    restore_step(bucket) <= RawBody => RawBody = POST "admin/v1/restore/buckets/{bucket}/steps";
    /// Open a bucket whose restore is unfinished, as it is.
    abandon_restore(bucket) => EmptyResponse = DELETE "admin/v1/restore/buckets/{bucket}";

    /// Describe the identities and list the buckets, for comparison with a second site. With `salt`, hash the secrets.
    site() ["salt"] => site::SiteDescription = GET "admin/v1/site";
    /// Export the secret of an access key that is not root's.
    site_secret(key) => iam::KeyPair = POST "admin/v1/site/secrets/{key}";
    /// Describe a bucket's settings, for comparison with a second site.
    site_bucket(bucket) => site::SiteBucket = GET "admin/v1/site/buckets/{bucket}";
    /// Create a bucket with another site's settings, or replace those that differ.
    copy_bucket(bucket) <= site::BucketCopy => () = PUT "admin/v1/site/buckets/{bucket}";
    /// Create or change a group so that it equals another site's.
    copy_group(name) <= site::SiteRights => () = PUT "admin/v1/site/groups/{name}";
    /// Create or change a user so that it equals another site's.
    copy_user(name) <= site::UserCopy => () = PUT "admin/v1/site/users/{name}";
    /// Create or change an additional access key so that it equals another site's.
    copy_key(key) <= site::KeyCopy => () = PUT "admin/v1/site/keys/{key}";

    /// List the fault injection rules, oldest first. The fault routes exist only with `--allow-faults`.
    faults() => faults::FaultRuleList = GET "admin/v1/faults";
    /// Add a fault injection rule.
    add_fault() <= faults::FaultRuleSpec => faults::FaultRuleStatus = POST "admin/v1/faults";
    /// Remove all fault injection rules.
    clear_faults() => faults::RemovedFaults = DELETE "admin/v1/faults";
    /// Remove one fault injection rule.
    remove_fault(id) => faults::RemovedFaults = DELETE "admin/v1/faults/{id}";
}
