//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::types::{
    BucketId, ClusterLevel, ClusterMap, DiskId, GroupEntry, GroupId, NodeId, ReplicaId, StorageForm, UnixMillis,
};
use zeroize::Zeroizing;

use crate::client::{Client, CommandResult, DiskService, RepairService, ServiceError};
use crate::cluster::diagnosis::{ClusterFacts, ClusterProblem};
use crate::cluster::failure::{DiskFailure, DiskFailureKind};
use crate::cluster::report::{DiskReport, NodeReport};
use crate::cluster::space::{DiskSpace, SpaceByDisk};
use crate::cluster::tolerance::{ChunkEvidence, CurrentTolerance};
use crate::cluster::{ClusterSecret, StartError};
use crate::meta::backup::BackupCommand;
use crate::meta::command::{DeleteTarget, NewEntity, WriteCondition};
use crate::meta::garbage::{GarbageRounds, GarbageState};
use crate::meta::history::{HistoryCommand, HistoryPoint, HistoryResponse};
use crate::meta::lifecycle::{DueExpiration, LifecycleClock, LifecycleEvaluator, LifecycleRule, TagPair};
use crate::meta::lineage::{LabelRevision, Lineage, ReplicaArrival, SiteId};
use crate::meta::notification::NotificationRule;
use crate::meta::record::{
    AnnotationSet, BucketSetting, BucketUsage, ChunkEntry, ChunkSpan, DefaultRetention, ETag, EntityDetails,
    EventAuthor, EventKind, EventQueue, IamEntityKind, NamedEntityDetails, ObjectAttributes, Quota, QuotaShare,
    Retention, RetentionPeriod, UsageAmount, VersionLabel, VersionLock, VersionRecord, Versioning,
};
use crate::meta::replication::{
    ReplicaProvenance, ReplicationCommand, ReplicationConfig, ReplicationDestination, ReplicationRule,
};
use crate::meta::{CacheScope, Command, CommandEnvelope, Query, QueryResponse, Rejection, RootCommand, TypedCommand};
use crate::seal::transport::EphemeralKeyPair;
use crate::seal::{Keyring, SealError};
use crate::status::{ClusterOverview, StoppedReplicaReport};

impl AnnotationSet {
    #[deprecated(note = "renamed to `from_attributes`")]
    pub fn of(attributes: &ObjectAttributes) -> Option<Self> {
        Self::from_attributes(attributes)
    }
}

impl BackupCommand {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `consumes_space`")]
    pub fn grows(&self) -> bool {
        self.consumes_space()
    }

    #[deprecated(note = "renamed to `affected_scopes`")]
    pub fn scopes(&self) -> Vec<CacheScope<'_>> {
        self.affected_scopes()
    }
}

impl BucketSetting {
    #[deprecated(note = "renamed to `key_byte`")]
    pub fn tag(self) -> u8 {
        self.key_byte()
    }

    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(self) -> ClusterLevel {
        self.required_level()
    }
}

impl ChunkEntry {
    #[deprecated(note = "renamed to `to_entry_with_stored_len`")]
    pub fn opaque(&self) -> Self {
        self.to_entry_with_stored_len()
    }

    #[deprecated(note = "renamed to `to_span`")]
    pub fn at(&self, offset: u64) -> ChunkSpan {
        self.to_span(offset)
    }
}

impl ChunkSpan {
    #[deprecated(note = "renamed to `to_entry`")]
    pub fn entry(&self) -> ChunkEntry {
        self.to_entry()
    }
}

impl Client {
    #[deprecated(note = "renamed to `disk_service`")]
    pub fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        self.disk_service(id)
    }

    #[deprecated(note = "renamed to `repair_service`")]
    pub fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.repair_service(id)
    }

    #[deprecated(note = "renamed to `fetch_overview`")]
    pub async fn overview(&self) -> Result<ClusterOverview, ServiceError> {
        self.fetch_overview().await
    }

    #[deprecated(note = "renamed to `submit_authorized`")]
    pub async fn submit_as<C: TypedCommand>(
        &self,
        author: Option<Box<EventAuthor>>,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: C,
    ) -> Result<Result<C::Response, Rejection>, ServiceError> {
        self.submit_authorized(author, settings_epochs, group, command).await
    }

    #[deprecated(note = "renamed to `submit_envelope`")]
    pub async fn send(&self, group: GroupId, envelope: CommandEnvelope) -> CommandResult {
        self.submit_envelope(group, envelope).await
    }

    #[deprecated(note = "renamed to `query_which_chunks_needed`")]
    pub async fn needed(&self, group: GroupId, hashes: Vec<[u8; 32]>) -> Result<Vec<bool>, ServiceError> {
        self.query_which_chunks_needed(group, hashes).await
    }

    #[deprecated(note = "renamed to `refresh_map`")]
    pub async fn refreshed_map(&self) -> Arc<ClusterMap> {
        self.refresh_map().await
    }

    #[deprecated(note = "renamed to `fetch_scarce_memory_parts`")]
    pub async fn scarce_memory(&self, node: NodeId) -> Vec<String> {
        self.fetch_scarce_memory_parts(node).await
    }

    #[deprecated(note = "renamed to `node_reports`")]
    pub async fn reports(&self) -> Vec<NodeReport> {
        self.node_reports().await
    }

    #[deprecated(note = "renamed to `command_with_epochs`")]
    pub async fn command_judged_by(
        &self,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: Command,
    ) -> CommandResult {
        self.command_with_epochs(settings_epochs, group, command).await
    }

    #[deprecated(note = "renamed to `command_with_author`")]
    pub async fn command_of(
        &self,
        author: Option<Box<EventAuthor>>,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: Command,
    ) -> CommandResult {
        self.command_with_author(author, settings_epochs, group, command).await
    }

    #[deprecated(note = "renamed to `detect_unset_clock`")]
    pub async fn clock_problem(&self) -> Option<ClusterProblem> {
        self.detect_unset_clock().await
    }
}

impl ClusterSecret {
    #[deprecated(note = "renamed to `without_editor_artifacts`")]
    pub fn corrected(&self) -> Option<Self> {
        self.without_editor_artifacts()
    }
}

impl Command {
    #[deprecated(note = "renamed to `is_client_delete`")]
    pub fn deletes(&self) -> bool {
        self.is_client_delete()
    }

    #[deprecated(note = "renamed to `consumes_space`")]
    pub fn grows(&self) -> bool {
        self.consumes_space()
    }

    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `affected_scopes`")]
    pub fn scopes(&self) -> Vec<CacheScope<'_>> {
        self.affected_scopes()
    }
}

impl DefaultRetention {
    #[deprecated(note = "renamed to `starting_at`")]
    pub fn since(self, created_ms: UnixMillis) -> Retention {
        self.starting_at(created_ms)
    }
}

impl DeleteTarget {
    #[deprecated(note = "renamed to `has_precondition`")]
    pub fn demands(&self) -> bool {
        self.has_precondition()
    }
}

impl DiskFailure {
    #[deprecated(note = "renamed to `from_system_error`")]
    pub fn of_system(error: impl Display) -> Self {
        Self::from_system_error(error)
    }
}

impl DiskFailureKind {
    #[deprecated(note = "renamed to `with_reason`")]
    pub fn because(self, reason: impl Display) -> DiskFailure {
        self.with_reason(reason)
    }

    #[deprecated(note = "renamed to `concerns_metadata_directory`")]
    pub fn is_of_metadata_directory(self) -> bool {
        self.concerns_metadata_directory()
    }
}

impl DiskReport {
    #[deprecated(note = "renamed to `failure_kind`")]
    pub fn failure(&self) -> Option<DiskFailureKind> {
        self.failure_kind()
    }
}

impl EntityDetails {
    #[deprecated(note = "renamed to `find_or_default`")]
    pub fn among<'a>(all: &'a [NamedEntityDetails], entity: IamEntityKind, name: &str) -> &'a Self {
        Self::find_or_default(all, entity, name)
    }
}

impl EphemeralKeyPair {
    #[deprecated(note = "renamed to `unseal`")]
    pub fn open(self, sender_public: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        self.unseal(sender_public, sealed)
    }
}

impl EventQueue {
    #[deprecated(note = "renamed to `waiting_count`")]
    pub fn waiting(&self) -> u64 {
        self.waiting_count()
    }
}

impl GarbageRounds {
    #[deprecated(note = "renamed to `accepts_commit_from`")]
    pub fn admits(&self, round: u64) -> bool {
        self.accepts_commit_from(round)
    }
}

impl HistoryCommand {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `is_client_delete`")]
    pub fn deletes(&self) -> bool {
        self.is_client_delete()
    }

    #[deprecated(note = "renamed to `consumes_space`")]
    pub fn grows(&self) -> bool {
        self.consumes_space()
    }

    #[deprecated(note = "renamed to `affected_scopes`")]
    pub fn scopes(&self) -> Vec<CacheScope<'_>> {
        self.affected_scopes()
    }
}

impl HistoryResponse {
    #[deprecated(note = "renamed to `settings_epoch`")]
    pub fn settings(&self) -> Option<Option<u64>> {
        self.settings_epoch()
    }
}

impl IamEntityKind {
    #[deprecated(note = "renamed to `is_same_tag_key`")]
    pub fn is_same_tag(self, one: &str, other: &str) -> bool {
        self.is_same_tag_key(one, other)
    }
}

impl Keyring {
    #[deprecated(note = "renamed to `set_level_source_once`")]
    pub fn follow_level(&self, level: impl Fn() -> ClusterLevel + Send + Sync + 'static) {
        self.set_level_source_once(level);
    }

    #[deprecated(note = "renamed to `misread_key_warning`")]
    pub fn warning(&self) -> Option<String> {
        self.misread_key_warning()
    }

    #[deprecated(note = "renamed to `from_raw_keys`")]
    pub fn of_secrets<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, SealError> {
        Self::from_raw_keys(secrets)
    }

    #[deprecated(note = "renamed to `from_cluster_secret`")]
    pub fn of_cluster(secret: &ClusterSecret) -> Result<Self, SealError> {
        Self::from_cluster_secret(secret)
    }

    #[deprecated(note = "renamed to `with_cluster_keys`")]
    pub fn with_that_of_cluster(&self, secret: &ClusterSecret) -> Result<Self, SealError> {
        self.with_cluster_keys(secret)
    }

    #[deprecated(note = "renamed to `unseal`")]
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        self.unseal(purpose, sealed)
    }

    #[deprecated(note = "renamed to `seal_to_base64`")]
    pub fn seal_text(&self, purpose: &str, plaintext: &[u8]) -> Result<String, SealError> {
        self.seal_to_base64(purpose, plaintext)
    }

    #[deprecated(note = "renamed to `unseal_token`")]
    pub fn open_text(&self, purpose: &str, sealed: &str) -> Result<Zeroizing<Vec<u8>>, SealError> {
        self.unseal_token(purpose, sealed)
    }

    #[deprecated(note = "renamed to `unseal_secret_key`")]
    pub fn open_secret_key(&self, access_key: &str, stored: &str) -> Result<Zeroizing<String>, SealError> {
        self.unseal_secret_key(access_key, stored)
    }

    #[deprecated(note = "renamed to `has_master_key_for`")]
    pub fn has_key_of(&self, stored: &str) -> bool {
        self.has_master_key_for(stored)
    }
}

impl LabelRevision {
    #[deprecated(note = "renamed to `is_changed_since_write`")]
    pub fn is_change(self) -> bool {
        self.is_changed_since_write()
    }

    #[deprecated(note = "renamed to `for_tags`")]
    pub fn of_tags(time_ms: UnixMillis, attributes: &ObjectAttributes) -> Self {
        Self::for_tags(time_ms, attributes)
    }

    #[deprecated(note = "renamed to `for_legal_hold`")]
    pub fn of_legal_hold(time_ms: UnixMillis, attributes: &ObjectAttributes) -> Self {
        Self::for_legal_hold(time_ms, attributes)
    }

    #[deprecated(note = "renamed to `supersedes`")]
    pub fn replaces(self, other: Self) -> bool {
        self.supersedes(other)
    }
}

impl LifecycleClock {
    #[deprecated(note = "renamed to `due_time`")]
    pub fn due(&self, from_ms: UnixMillis, days: u32) -> UnixMillis {
        self.due_time(from_ms, days)
    }
}

impl LifecycleRule {
    #[deprecated(note = "renamed to `expiration_time`")]
    pub fn ends_at(&self, key: &str, record: &VersionRecord, clock: LifecycleClock) -> Option<UnixMillis> {
        self.expiration_time(key, record, clock)
    }

    #[deprecated(note = "renamed to `is_abort_due`")]
    pub fn aborts(&self, key: &str, initiated_ms: UnixMillis, clock: LifecycleClock) -> bool {
        self.is_abort_due(key, initiated_ms, clock)
    }

    #[deprecated(note = "renamed to `abort_time`")]
    pub fn aborts_at(&self, key: &str, initiated_ms: UnixMillis, clock: LifecycleClock) -> Option<UnixMillis> {
        self.abort_time(key, initiated_ms, clock)
    }
}

impl Lineage {
    #[deprecated(note = "renamed to `from_record`")]
    pub fn of(record: &VersionRecord) -> Self {
        Self::from_record(record)
    }

    #[deprecated(note = "renamed to `with_default_site`")]
    pub fn at(self, local_site: SiteId) -> Self {
        self.with_default_site(local_site)
    }

    #[deprecated(note = "renamed to `set_as_label_on`")]
    pub fn store(&self, record: &mut VersionRecord) {
        self.set_as_label_on(record);
    }
}

impl NewEntity {
    #[deprecated(note = "renamed to `kind_and_name`")]
    pub fn named(&self) -> (IamEntityKind, &str) {
        self.kind_and_name()
    }
}

impl NodeReport {
    #[deprecated(note = "renamed to `has_lost_replica`")]
    pub fn has_lost(&self, stopped: &StoppedReplicaReport) -> bool {
        self.has_lost_replica(stopped)
    }
}

impl NotificationRule {
    #[deprecated(note = "renamed to `matches_event`")]
    pub fn is_about(&self, kind: &EventKind, key: &str) -> bool {
        self.matches_event(kind, key)
    }
}

impl ObjectAttributes {
    #[deprecated(note = "renamed to `has_valid_labels`")]
    pub fn has_good_labels(&self) -> bool {
        self.has_valid_labels()
    }
}

impl Query {
    #[deprecated(note = "renamed to `at_point`")]
    pub fn at(self, point: HistoryPoint) -> Option<Self> {
        self.at_point(point)
    }

    #[deprecated(note = "renamed to `advance_past_skipped`")]
    pub fn resume(&mut self, response: &QueryResponse) -> bool {
        self.advance_past_skipped(response)
    }

    #[deprecated(note = "renamed to `is_point_lookup`")]
    pub fn is_point(&self) -> bool {
        self.is_point_lookup()
    }
}

impl QuotaShare {
    #[deprecated(note = "renamed to `allows_growth`")]
    pub fn allows(&self, growth: UsageAmount, now_ms: UnixMillis) -> bool {
        self.allows_growth(growth, now_ms)
    }

    #[deprecated(note = "use `allows`, which takes a `UsageAmount`")]
    pub fn has_room(&self, growth: (u64, u64), now_ms: UnixMillis) -> bool {
        self.allows_growth(growth.into(), now_ms)
    }

    #[deprecated(note = "renamed to `PROVISIONAL_LIFETIME_MS`")]
    pub const PROVISIONAL_MS: u64 = Self::PROVISIONAL_LIFETIME_MS;
}

impl ReplicaArrival {
    #[deprecated(note = "renamed to `from_attributes`")]
    pub fn of(attributes: &ObjectAttributes) -> Option<Self> {
        Self::from_attributes(attributes)
    }
}

impl ReplicaProvenance {
    #[deprecated(note = "renamed to `from_attributes`")]
    pub fn of(attributes: &ObjectAttributes) -> Option<Self> {
        Self::from_attributes(attributes)
    }
}

impl ReplicationCommand {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `consumes_space`")]
    pub fn grows(&self) -> bool {
        self.consumes_space()
    }

    #[deprecated(note = "renamed to `affected_scopes`")]
    pub fn scopes(&self) -> Vec<CacheScope<'_>> {
        self.affected_scopes()
    }
}

impl ReplicationConfig {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `enabled_rules`")]
    pub fn enabled<'a>(&'a self, destination: &ReplicationDestination) -> impl Iterator<Item = &'a ReplicationRule> {
        self.enabled_rules(destination)
    }

    #[deprecated(note = "renamed to `top_matching_rule`")]
    pub fn rule_for(
        &self,
        destination: &ReplicationDestination,
        key: &str,
        tags: Option<&Bytes>,
    ) -> Option<&ReplicationRule> {
        self.top_matching_rule(destination, key, tags)
    }
}

impl Retention {
    #[deprecated(note = "renamed to `strictest_if_copy_is_weaker`")]
    pub fn strengthen(self, copy_retention: Option<Self>) -> Option<Self> {
        self.strictest_if_copy_is_weaker(copy_retention)
    }

    #[deprecated(note = "renamed to `allows_change_to`")]
    pub fn lets_change(&self, new: Option<Retention>, now_ms: UnixMillis, bypass: bool) -> bool {
        self.allows_change_to(new, now_ms, bypass)
    }
}

impl RetentionPeriod {
    #[deprecated(note = "renamed to `as_millis`")]
    pub fn ms(self) -> u64 {
        self.as_millis()
    }
}

impl RootCommand {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }
}

impl SiteId {
    #[deprecated(note = "renamed to `for_bucket`")]
    pub fn of(map: &ClusterMap, bucket: BucketId) -> Self {
        Self::for_bucket(map, bucket)
    }

    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Self {
        Self::from_name(name)
    }
}

impl SpaceByDisk {
    #[deprecated(note = "renamed to `next_shares_if_change_due`")]
    pub fn next_shares(&self, map: &ClusterMap) -> Option<Vec<(DiskId, u16)>> {
        self.next_shares_if_change_due(map)
    }

    #[deprecated(note = "renamed to `has_space_for_snapshot`")]
    pub fn fits_snapshot(&self, bytes: u64, disk: DiskId) -> bool {
        self.has_space_for_snapshot(bytes, disk)
    }

    #[deprecated(note = "renamed to `has_space_for_voter`")]
    pub fn fits_voter(&self, from: DiskId, to: DiskId) -> Option<bool> {
        self.has_space_for_voter(from, to)
    }

    #[deprecated(note = "renamed to `refused_snapshot_bytes`")]
    pub fn refused_snapshot(&self, group: GroupId, replica: ReplicaId) -> Option<u64> {
        self.refused_snapshot_bytes(group, replica)
    }

    #[deprecated(note = "renamed to `metadata_space`")]
    pub fn of_metadata(&self, disk: DiskId) -> Option<&DiskSpace> {
        self.metadata_space(disk)
    }

    #[deprecated(note = "renamed to `from_disks`")]
    pub fn of_disks(disks: impl IntoIterator<Item = (NodeId, DiskId, DiskSpace)>) -> Self {
        Self::from_disks(disks)
    }

    #[deprecated(note = "renamed to `disk_space`")]
    pub fn of(&self, disk: DiskId) -> Option<&DiskSpace> {
        self.disk_space(disk)
    }

    #[deprecated(note = "renamed to `free_bytes_for_moves`")]
    pub fn free_for_moves(&self, map: &ClusterMap) -> u64 {
        self.free_bytes_for_moves(map)
    }

    #[deprecated(note = "renamed to `bytes_that_do_not_fit`")]
    pub fn missing(&self, map: &ClusterMap, form: StorageForm, total: u64) -> u64 {
        self.bytes_that_do_not_fit(map, form, total)
    }
}

impl StartError {
    #[deprecated(note = "renamed to `from_io`")]
    pub fn io(path: impl Into<PathBuf>, error: &std::io::Error) -> Self {
        Self::from_io(path, error)
    }
}

impl UsageAmount {
    #[deprecated(note = "renamed to `one_object`")]
    pub fn object(bytes: u64) -> Self {
        Self::one_object(bytes)
    }

    #[deprecated(note = "renamed to `from_bytes`")]
    pub fn bytes(bytes: u64) -> Self {
        Self::from_bytes(bytes)
    }

    #[deprecated(note = "renamed to `combine_with`")]
    pub fn zip(self, other: impl Into<Self>, combine: impl Fn(u64, u64) -> u64) -> Self {
        self.combine_with(other, combine)
    }

    #[deprecated(note = "renamed to `saturating_sub`")]
    pub fn minus(self, other: impl Into<Self>) -> Self {
        self.saturating_sub(other)
    }
}

impl VersionLabel {
    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(self) -> ClusterLevel {
        self.required_level()
    }
}

impl VersionLock {
    #[deprecated(note = "renamed to `decode_or_lock_forever`")]
    pub fn decode(label: Option<&Bytes>) -> Self {
        Self::decode_or_lock_forever(label)
    }

    #[deprecated(note = "renamed to `allows_delete`")]
    pub fn lets_delete(&self, now_ms: UnixMillis, bypass: bool) -> bool {
        self.allows_delete(now_ms, bypass)
    }
}

impl Versioning {
    #[deprecated(note = "renamed to `from_setting`")]
    pub fn named(value: &[u8]) -> Option<Self> {
        Self::from_setting(value)
    }
}

impl WriteCondition {
    #[deprecated(note = "renamed to `check`")]
    pub fn judge(&self, current: Option<&ETag>) -> Result<(), Rejection> {
        self.check(current)
    }

    #[deprecated(note = "renamed to `from_upload_attributes`")]
    pub fn of_upload(attributes: &ObjectAttributes) -> Result<Self, Rejection> {
        Self::from_upload_attributes(attributes)
    }
}

impl<'a> ClusterFacts<'a> {
    #[deprecated(note = "renamed to `has_planned_map_changes`")]
    pub fn has_pending_changes(&self) -> bool {
        self.has_planned_map_changes()
    }

    #[deprecated(note = "renamed to `problems_with_removal_guard`")]
    pub fn problems_given(&self, may_need_down_disks: bool) -> Vec<ClusterProblem> {
        self.problems_with_removal_guard(may_need_down_disks)
    }

    #[deprecated(note = "renamed to `disk_report`")]
    pub fn report(&self, disk: DiskId) -> Option<&'a DiskReport> {
        self.disk_report(disk)
    }

    #[deprecated(note = "renamed to `is_membership_changing`")]
    pub fn is_changing(&self, group: &GroupEntry) -> bool {
        self.is_membership_changing(group)
    }

    #[deprecated(note = "renamed to `tolerance_with_evidence`")]
    pub fn tolerance_given(&self, evidence: &ChunkEvidence) -> CurrentTolerance {
        self.tolerance_with_evidence(evidence)
    }

    #[deprecated(note = "renamed to `late_voter_disks`")]
    pub fn late_voters(&self) -> Vec<DiskId> {
        self.late_voter_disks()
    }

    #[deprecated(note = "renamed to `diagnose_blocked_collection`")]
    pub fn blocked_collection(&self, level: ClusterLevel) -> Option<ClusterProblem> {
        self.diagnose_blocked_collection(level)
    }

    #[deprecated(note = "renamed to `describe_disk`")]
    pub fn describe(&self, disk: DiskId) -> String {
        self.describe_disk(disk)
    }
}

impl<'r> LifecycleEvaluator<'r> {
    #[deprecated(note = "renamed to `due_transitions`")]
    pub fn transitions(&self, key: &str, record: &VersionRecord, is_latest: bool) -> Vec<(&'r str, &'r [TagPair])> {
        self.due_transitions(key, record, is_latest)
    }

    #[deprecated(note = "renamed to `advance_and_find_due_expiration`")]
    pub fn step(&mut self, key: &str, record: &VersionRecord, is_latest: bool, is_last: bool) -> Option<DueExpiration> {
        self.advance_and_find_due_expiration(key, record, is_latest, is_last)
    }
}

impl Quota {
    #[deprecated(note = "renamed to `allows_growth`")]
    pub fn allows(&self, used: UsageAmount, growth: UsageAmount) -> bool {
        self.allows_growth(used, growth)
    }

    #[deprecated(note = "use `allows`, which takes a `UsageAmount`")]
    pub fn has_room(&self, used: (u64, u64), growth: (u64, u64)) -> bool {
        self.allows_growth(used.into(), growth.into())
    }
}

impl BucketUsage {
    #[deprecated(note = "renamed to `quota_allows_change`")]
    pub fn allows(&self, added: UsageAmount, removed: UsageAmount) -> bool {
        self.quota_allows_change(added, removed)
    }

    #[deprecated(note = "use `allows`, which takes a `UsageAmount`")]
    pub fn has_room(&self, added: (u64, u64), removed: (u64, u64)) -> bool {
        self.quota_allows_change(added.into(), removed.into())
    }
}

impl GarbageState {
    #[deprecated(note = "renamed to `more_rounds_may_free_space`")]
    pub fn may_free_space(&self) -> bool {
        self.more_rounds_may_free_space()
    }
}
