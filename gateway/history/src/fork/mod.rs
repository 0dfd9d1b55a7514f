//! Forks a bucket: fills a new bucket with the source's objects at one moment, sharing their chunks. The client
//! repeats the same request until `done`.
//!
//! The new bucket stores the progress, and refuses S3 requests until every key is copied. A key that cannot be copied
//! stops the fork at that page, so a finished fork is always whole.
//!
//! A finished fork is independent of its source.

mod abort;
mod create;
mod keys;
mod state;

use cairn_gateway_admin_types::history::{ForkStep, KeyFailure, NamedPoint};
use cairn_gateway_core::audit::{AuditSubject, AuditTrail};
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::history::{self, HistoryAction, KeyTransfer};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::history::{HistoryCommand, HistoryPoint, KeyCopyOutcome, VersionDifference};
use cairn_storage_api::meta::record::BucketSetting;

pub use self::abort::run_abort_fork_step;
use self::keys::fetch_key_page_after;
use self::state::ForkState;
use super::diff::{self, DifferencePage, PAGE_LEN};
use super::step::{MAX_ATTEMPTS, StepDeadline, history_rejection_to_s3, render_key_failure, submit_history_command};
use super::{input, snapshots};

/// One step of a fork.
struct ForkJob<'a> {
    source: &'a BucketAccess,
    target: &'a BucketAccess,
    trail: &'a AuditTrail,
    state: ForkState,
    copied_keys: u64,
    copied_bytes: u64,
    failures: Vec<KeyFailure>,
}

pub async fn run_fork_step(gateway: &Gateway, mut request: GatewayRequest) -> Result<ForkStep, S3Error> {
    // Authorization needs the moment, which is in the body.
    let NamedPoint { name, at: point } = input::read_json_body(gateway, &mut request, r#"{"name", "at"}"#).await?;
    request.trail.record_subject(AuditSubject::Bucket, &name);
    let point = input::parse_and_audit_history_point(&request, "at", point.as_deref().unwrap_or("now"))?;
    bucket_name::validate(&name)?;
    let source = history::authorize_history_action(
        gateway,
        &request,
        HistoryAction::Fork { is_of_past: point != HistoryPoint::Now },
    )
    .await?;
    let source_entry = source.refresh_bucket().await?.entry.clone();
    let pass = history::authorize_create_fork(&source, &name)?;
    Box::pin(create::ensure_fork_bucket(&source, pass, &name, &point)).await?;

    let target = history::authorize_fill_fork(&source, &name).await?;
    let state = ForkState::from_bucket(&target.loaded_bucket())?;
    if (state.source, &state.at) != (source_entry.id, &point) {
        let message = format!(
            "The bucket {name} is an unfinished fork of another bucket or moment. Resume it with the command that \
             started it, or delete it with `cairn fork --abort {name}`."
        );
        return Err(S3Error::with_message(Code::InvalidBucketState, message));
    }
    let trail = &request.trail;
    let failures = Vec::new();
    let mut fork =
        ForkJob { source: &source, target: &target, trail, state, copied_keys: 0, copied_bytes: 0, failures };
    require_unaborted_fork_state(&target.loaded_bucket())?;
    let done = Box::pin(fork.copy_pages()).await.map_err(|error| match error.code {
        Code::NoSuchSnapshot => S3Error::with_message(
            Code::InvalidBucketState,
            format!(
                "The snapshot from which {name} is filled has expired or was deleted. Delete the fork with `cairn fork \
                 --abort {name}`, and start again."
            ),
        ),
        _ => error,
    })?;
    Box::pin(fork.save_progress_or_finish(done)).await?;
    if done {
        snapshots::delete_pin_best_effort(gateway, pass, source_entry.group, source_entry.id, &fork.state.pin).await;
    }
    Ok(ForkStep { bucket: name, copied: fork.copied_keys, bytes: fork.copied_bytes, failures: fork.failures, done })
}

impl ForkJob<'_> {
    /// Copies pages until the step is over or a key fails. Returns whether every key has been copied.
    async fn copy_pages(&mut self) -> Result<bool, S3Error> {
        let deadline = StepDeadline::start();
        while !deadline.has_passed() {
            let next = self.copy_page().await?;
            if !self.failures.is_empty() {
                break;
            }
            if next.is_none() {
                return Ok(true);
            }
            self.state.after = next;
        }
        Ok(false)
    }

    /// Copies the next page, or records the keys that fail. Returns the key after which the following page starts.
    async fn copy_page(&mut self) -> Result<Option<String>, S3Error> {
        let point = HistoryPoint::Snapshot(self.state.pin.clone());
        for attempt in 0..MAX_ATTEMPTS {
            let after = self.state.after.as_deref();
            let DifferencePage { mut entries, next } =
                diff::fetch_diff_page(self.source, None, &point, "", after, PAGE_LEN).await?;
            if attempt > 0 {
                self.retain_uncopied_entries(&mut entries).await?;
            }
            // The transfer is bound to the settings that are checked here.
            require_unaborted_fork_state(&self.target.loaded_bucket())?;
            let mut transfer = KeyTransfer::new(self.source, self.target);
            let results = Box::pin(transfer.authorize_and_add_all(&entries, &point)).await?;
            for (entry, result) in entries.iter().zip(results) {
                if let Err(error) = result {
                    self.record_failure(&entry.key, &error);
                }
            }
            if !self.failures.is_empty() {
                return Ok(None);
            }
            let mut has_conflicts = false;
            for (entry, result) in entries.iter().zip(Box::pin(transfer.copy_keys(&point)).await?) {
                match result {
                    Ok(KeyCopyOutcome::Written { size, .. }) => {
                        (self.copied_keys, self.copied_bytes) =
                            (self.copied_keys + 1, self.copied_bytes.saturating_add(size));
                    }
                    Ok(KeyCopyOutcome::Deleted(_)) => {}
                    Err(Rejection::SourceChanged) => has_conflicts = true,
                    Err(rejection) => self.record_failure(&entry.key, &history_rejection_to_s3(rejection)),
                }
            }
            if !has_conflicts || !self.failures.is_empty() {
                return Ok(next);
            }
        }
        Err(Code::OperationAborted.into())
    }

    /// Removes the entries that an interrupted or concurrent step has copied. Nothing else writes to the fork.
    async fn retain_uncopied_entries(&self, entries: &mut Vec<VersionDifference>) -> Result<(), S3Error> {
        let mut after = self.state.after.clone();
        while entries.last().is_some_and(|last| after.as_ref().is_none_or(|after| *after < last.key)) {
            let mut keys = fetch_key_page_after(self.target, after.as_deref()).await?;
            entries.retain(|entry| keys.binary_search(&entry.key).is_err());
            let Some(last) = keys.pop() else { break };
            after = Some(last);
        }
        Ok(())
    }

    fn record_failure(&mut self, key: &str, error: &S3Error) {
        self.trail.log_changed_key("s3:PutObject", key, Err(error.code));
        self.failures.push(render_key_failure(key, error));
    }

    /// Stores the progress, or opens the bucket if `is_done`.
    async fn save_progress_or_finish(&self, is_done: bool) -> Result<(), S3Error> {
        if is_done {
            let result =
                submit_history_command(self.target, |bucket| HistoryCommand::SetWindow { bucket, window_ms: None })
                    .await?;
            result.map_err(history_rejection_to_s3)?;
        }
        let new_setting = |fork_bucket: &Bucket| {
            let stored = require_unaborted_fork_state(fork_bucket)?;
            // A concurrent step may be further on.
            let after = stored.after.clone().max(self.state.after.clone());
            (!is_done).then(|| ForkState { after, ..stored }.encode()).transpose()
        };
        self.target.update_bucket_setting(BucketSetting::Fork, new_setting).await
    }
}

/// Returns the state of a fork that can still be finished.
fn require_unaborted_fork_state(fork_bucket: &Bucket) -> Result<ForkState, S3Error> {
    let state = ForkState::from_bucket(fork_bucket)?;
    let name = &fork_bucket.entry.name;
    if state.is_aborted {
        let message = format!("The fork {name} is being deleted. Finish that with `cairn fork --abort {name}`.");
        return Err(S3Error::with_message(Code::InvalidBucketState, message));
    }
    Ok(state)
}
