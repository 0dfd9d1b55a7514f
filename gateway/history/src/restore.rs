//! Returns one key, or the keys under a prefix, to a snapshot or a past time. The client repeats its request with the
//! returned cursor until that is null.
//!
//! Each page is a diff against the bucket as it is, so repeating a step or a whole restore is harmless. The source is
//! pinned with a snapshot, because the window or a schedule could otherwise drop it halfway.

use cairn_gateway_admin_types::call::to_sorted_json;
use cairn_gateway_admin_types::history::{HistoryRestoreRequest, KeyFailure, RestoreAction, RestoreStep, RestoredKey};
use cairn_gateway_core::audit::{AuditSubject, AuditTrail};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::history::{self, HistoryAction, KeyTransfer};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::history::{HistoryPoint, SnapshotKind, VersionDifference};
use cairn_storage_base::types::{ClusterLevel, now_ms};
use serde::{Deserialize, Serialize};

use super::attempts::RestoreMarkers;
use super::diff::{self, DifferencePage, PAGE_LEN};
use super::step::{MAX_ATTEMPTS, StepDeadline, history_rejection_to_s3, render_key_failure};
use super::{input, overview, snapshots};

/// How long an undo snapshot lasts, unless the bucket's window is longer: 24 hours.
const MIN_UNDO_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;
/// The most undo snapshots of a bucket that are named after one second.
const MAX_UNDOS_PER_SECOND: u32 = 100;

/// A step ends once its response has about this many bytes.
const MAX_RESPONSE_LEN: usize = 1 << 20;
/// The approximate size of an entry in the response without its key, in bytes.
const RESPONSE_ENTRY_LEN: usize = 64;

/// The progress of a restore. It is sealed for the client, because the last step deletes the snapshot that it names.
#[derive(Default, Serialize, Deserialize)]
struct RestoreCursor {
    after: Option<String>,
    /// The snapshot that pins the source.
    pin: Option<String>,
    /// The snapshot of the state before this attempt.
    undo: Option<String>,
    /// The undo snapshot of an earlier, unfinished attempt.
    first_undo: Option<String>,
    has_failures: bool,
}

impl RestoreCursor {
    fn decode(plain: &[u8]) -> Option<Self> {
        // A gateway of the previous release omits the last two fields.
        postcard::from_bytes(&[plain, &[0, 0]].concat()).ok()
    }
}

/// One step of a restore.
struct RestoreJob<'a> {
    access: &'a BucketAccess,
    trail: &'a AuditTrail,
    options: &'a HistoryRestoreRequest,
    to: HistoryPoint,
    markers: RestoreMarkers,
    cursor: RestoreCursor,
    changes: Vec<RestoredKey>,
    failures: Vec<KeyFailure>,
    response_len: usize,
}

pub async fn run_restore_step(gateway: &Gateway, mut request: GatewayRequest) -> Result<RestoreStep, S3Error> {
    // Authorization needs the prefix, which is in the body.
    let expected_fields = r#"{"to", "prefix", "exact", "missing_only", "dry_run", "no_undo", "cursor"}"#;
    let options: HistoryRestoreRequest = input::read_json_body(gateway, &mut request, expected_fields).await?;
    request.trail.record_bucket_and_key(&request.bucket, &options.prefix);
    let to = input::parse_and_audit_history_point(&request, "to", &options.to)?;
    input::check_key_len("prefix", &options.prefix)?;
    if options.exact && options.prefix.is_empty() {
        return Err(invalid_argument("`exact` needs the key in `prefix`."));
    }
    let access =
        history::authorize_history_action(gateway, &request, HistoryAction::Restore { prefix: &options.prefix })
            .await?;
    let entry = access.refresh_bucket().await?.entry.clone();

    // A cursor is valid only for the same request of the same caller.
    let HistoryRestoreRequest { prefix, dry_run, no_undo, .. } = &options;
    let request_id =
        to_sorted_json(&(entry.id.to_string(), request.caller.id.to_string(), &options.to, prefix, dry_run, no_undo));
    let scope = [(options.exact, ", exact"), (options.missing_only, ", missing only")];
    let scope: String = scope.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
    let keyring = &gateway.settings().keyring;
    let purpose = format!("restore cursor 1, {request_id}{scope}");
    let markers = RestoreMarkers::for_request(&options, &to);
    let cursor = match &options.cursor {
        None if options.dry_run => RestoreCursor::default(),
        None => RestoreCursor {
            first_undo: markers.fetch_earlier_attempt_undo_name(&access).await?,
            ..RestoreCursor::default()
        },
        Some(sealed) => {
            let unsealed = keyring.unseal_token(&purpose, sealed).ok().and_then(|plain| RestoreCursor::decode(&plain));
            unsealed.ok_or_else(|| invalid_argument("The cursor is not from this restore. Start again without it."))?
        }
    };

    let trail = &request.trail;
    let changes = Vec::new();
    let failures = Vec::new();
    let mut restore = RestoreJob {
        access: &access,
        trail,
        options: &options,
        to,
        markers,
        cursor,
        changes,
        failures,
        response_len: 0,
    };
    let result = Box::pin(restore.restore_pages_within_step()).await;
    let RestoreJob { markers, cursor, changes, failures, .. } = restore;
    // Clients retry after a server error. Without the cursor they would take, and report, a second undo snapshot that
    // already has some of the changes.
    let has_new_undo = options.cursor.is_none() && cursor.undo.is_some();
    let result = match result {
        Err(error) if has_new_undo && error.code.status().is_server_error() => {
            tracing::warn!(bucket = entry.name, %error, "failed to restore a page of keys; the next step retries it");
            Ok(false)
        }
        result => result,
    };
    // After a failed first step, the client has no cursor to go on with.
    let can_unpin = result.as_ref().map_or(options.cursor.is_none(), |is_done| *is_done);
    if let Some(pin) = cursor.pin.as_ref().filter(|_| can_unpin) {
        snapshots::delete_pin_best_effort(gateway, access.authorized_pass(), entry.group, entry.id, pin).await;
    }
    let undo = cursor.first_undo.clone().or_else(|| cursor.undo.clone());
    let is_done = result.map_err(|error| match &undo {
        Some(undo) if options.cursor.is_none() => {
            let message = format!("{} The snapshot {undo} has the state before this restore.", error.message());
            S3Error::with_message(error.code, message)
        }
        _ => error,
    })?;
    if is_done && !options.dry_run {
        Box::pin(markers.delete_obsolete_restore_markers(&access, cursor.has_failures)).await;
    }
    let sealed = || {
        let plain = postcard::to_stdvec(&cursor).map_err(|_| Code::InternalError)?;
        keyring.seal_to_base64(&purpose, &plain).map_err(|_| Code::InternalError)
    };
    let next = (!is_done).then(sealed).transpose()?;
    let warning = (options.dry_run && !changes.is_empty() && gateway.cluster_level() < ClusterLevel::V5).then(|| {
        "Quotas were not checked. Until you run `cairn upgrade finish`, a restore can fail on a quota.".to_owned()
    });
    let undo_attempt = cursor.first_undo.and(cursor.undo);
    Ok(RestoreStep { changes, failures, undo, undo_attempt, warning, cursor: next })
}

impl RestoreJob<'_> {
    /// Restores pages until the step is over. Returns whether the last page is done.
    async fn restore_pages_within_step(&mut self) -> Result<bool, S3Error> {
        let deadline = StepDeadline::start();
        let options = self.options;
        loop {
            let DifferencePage { entries, next } = match options.exact {
                true => DifferencePage {
                    entries: self.fetch_key_difference(&options.prefix).await?.into_iter().collect(),
                    next: None,
                },
                false => {
                    self.fetch_differences_to_restore(&options.prefix, self.cursor.after.as_deref(), PAGE_LEN).await?
                }
            };
            if !options.dry_run && (!entries.is_empty() || next.is_some()) {
                self.pin_source_if_needed().await?;
            }
            if !options.dry_run && !options.no_undo && !entries.is_empty() && self.cursor.undo.is_none() {
                self.create_undo_snapshot().await?;
                // Clients retry a later step, which would take a second undo snapshot after some of the changes.
                if options.cursor.is_some() {
                    return Ok(false);
                }
            }
            self.restore_entries(entries).await?;
            if next.is_none() {
                return Ok(true);
            }
            self.cursor.after = next;
            if deadline.has_passed() || self.response_len >= MAX_RESPONSE_LEN {
                return Ok(false);
            }
        }
    }

    fn source_point(&self) -> HistoryPoint {
        self.cursor.pin.clone().map_or_else(|| self.to.clone(), HistoryPoint::Snapshot)
    }

    async fn fetch_differences_to_restore(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<DifferencePage, S3Error> {
        match diff::fetch_diff_page(self.access, Some(&HistoryPoint::Now), &self.source_point(), prefix, after, limit)
            .await
        {
            Err(error) if error.code == Code::NoSuchSnapshot && self.cursor.pin.is_some() => {
                Err(S3Error::with_message(
                    Code::NoSuchSnapshot,
                    "This restore has finished, or its snapshot was deleted. Run it again to restore any remaining keys.",
                ))
            }
            // The copy fails for a key that is written after this, and the key is then compared again.
            Ok(mut page) if self.options.missing_only => {
                page.entries.retain(|entry| entry.from.is_none());
                Ok(page)
            }
            page => page,
        }
    }

    async fn fetch_key_difference(&self, key: &str) -> Result<Option<VersionDifference>, S3Error> {
        // The key itself comes first among the keys that it is a prefix of.
        Ok(self.fetch_differences_to_restore(key, None, 1).await?.entries.into_iter().find(|entry| entry.key == key))
    }

    async fn pin_source_if_needed(&mut self) -> Result<(), S3Error> {
        // One command restores one key, so only a new undo snapshot could displace its source.
        let is_atomic = self.options.exact && self.options.no_undo;
        if self.cursor.pin.is_some() || self.to == HistoryPoint::Now || is_atomic {
            return Ok(());
        }
        match snapshots::create_pin_snapshot(self.access, "restore", &self.to).await {
            Ok(name) => self.cursor.pin = Some(name),
            // A bucket at its limit of snapshots must still be able to return to one of them.
            Err(error) if error.code == Code::LimitExceeded && matches!(self.to, HistoryPoint::Snapshot(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Every attempt takes its own snapshot, because clients may have written since the previous one.
    async fn create_undo_snapshot(&mut self) -> Result<(), S3Error> {
        let overview = overview::load_overview(self.access).await?;
        let lifetime_ms = overview.window_ms.unwrap_or(overview.default_window_ms).max(MIN_UNDO_LIFETIME_MS);
        let base_name = undo_snapshot_name(now_ms());
        for number in 1..=MAX_UNDOS_PER_SECOND {
            let name = if number == 1 { base_name.clone() } else { format!("{base_name}-{number}") };
            match snapshots::take_snapshot(
                self.access,
                &name,
                &HistoryPoint::Now,
                SnapshotKind::Undo,
                Some(lifetime_ms),
            )
            .await
            {
                Ok(_) => {
                    self.trail.record_subject(AuditSubject::Snapshot, &name);
                    if self.cursor.first_undo.is_none() {
                        self.markers.create_marker(self.access, &name).await?;
                    }
                    self.cursor.undo = Some(name);
                    return Ok(());
                }
                Err(error) if error.code == Code::SnapshotAlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Err(Code::SlowDown.into())
    }

    /// Restores the keys of a page. A key that changes meanwhile is compared and authorized again.
    async fn restore_entries(&mut self, mut entries: Vec<VersionDifference>) -> Result<(), S3Error> {
        for attempt in 1..=MAX_ATTEMPTS {
            let results = self.authorize_and_copy_unless_dry_run(&entries).await?;
            let mut changed = Vec::new();
            for (entry, result) in entries.iter().zip(results) {
                match result {
                    Err(error) if error.code == Code::OperationAborted && attempt < MAX_ATTEMPTS => {
                        changed.extend(self.fetch_key_difference(&entry.key).await?);
                    }
                    result => self.record_result(entry, result),
                }
            }
            if changed.is_empty() {
                break;
            }
            entries = changed;
        }
        Ok(())
    }

    /// Authorizes the keys and, unless this is a dry run, copies those that are allowed. Returns each key's result.
    async fn authorize_and_copy_unless_dry_run(
        &self,
        entries: &[VersionDifference],
    ) -> Result<Vec<Result<(), S3Error>>, S3Error> {
        let mut transfer = KeyTransfer::new(self.access, self.access);
        let mut results = Box::pin(transfer.authorize_and_add_all(entries, &self.source_point())).await?;
        if !self.options.dry_run {
            let copied = Box::pin(transfer.copy_keys(&self.source_point())).await?;
            for (result, copied) in results.iter_mut().filter(|result| result.is_ok()).zip(copied) {
                *result = copied.map(drop).map_err(history_rejection_to_s3);
            }
        }
        Ok(results)
    }

    fn record_result(&mut self, VersionDifference { key, from, to }: &VersionDifference, result: Result<(), S3Error>) {
        if !self.options.dry_run {
            let action = if to.is_some() { "s3:PutObject" } else { "s3:DeleteObject" };
            self.trail.log_changed_key(action, key, result.as_ref().map(drop).map_err(|error| error.code));
        }
        self.response_len += key.len() + RESPONSE_ENTRY_LEN;
        match result {
            Ok(()) => {
                let action = if to.is_some() { RestoreAction::Restore } else { RestoreAction::Delete };
                let size = to.as_ref().or(from.as_ref()).map_or(0, |record| record.size);
                self.changes.push(RestoredKey { key: key.clone(), action, size });
            }
            Err(error) => {
                self.response_len += error.message().len();
                self.cursor.has_failures = true;
                self.failures.push(render_key_failure(key, &error));
            }
        }
    }
}

/// Returns `undo-YYYYMMDD-HHMMSS`, in UTC.
fn undo_snapshot_name(at_ms: u64) -> String {
    let time = format_iso_8601(at_ms).replace(['-', ':'], "").replace('T', "-");
    format!("undo-{}", time.trim_end_matches(".000Z"))
}

#[cfg(test)]
mod tests {

    #[test]
    fn an_undo_snapshot_is_named_after_its_second() {
        assert_eq!(super::undo_snapshot_name(1_798_366_500_123), "undo-20261227-101500");
    }
}
