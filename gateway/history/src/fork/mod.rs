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

use cairn_gateway_admin_types::history::{Failure, ForkStep, NamedPoint};
use cairn_gateway_core::audit::{Subject, Trail};
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gate::history::{self, Action, Transfer};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::history::{Copied, Difference, HistoryCommand, Point};
use cairn_storage_api::meta::record::Setting;

pub use self::abort::abort;
use self::keys::keys_after;
use self::state::State;
use super::diff::{self, PAGE_LEN, Page};
use super::step::{Deadline, MAX_TRIES, failure, rejected, send};
use super::{input, snapshots};

/// One step of a fork.
struct Fork<'a> {
    source: &'a Access,
    target: &'a Access,
    trail: &'a Trail,
    state: State,
    copied: u64,
    bytes: u64,
    failures: Vec<Failure>,
}

pub async fn step(gateway: &Gateway, mut request: Request) -> Result<ForkStep, S3Error> {
    // Authorization needs the moment, which is in the body.
    let NamedPoint { name, at } = input::body(gateway, &mut request, r#"{"name", "at"}"#).await?;
    request.trail.subject(Subject::Bucket, &name);
    let at = input::point(&request, "at", at.as_deref().unwrap_or("now"))?;
    if !bucket_name::is_valid(&name) {
        return Err(S3Error::new(Code::InvalidBucketName).detail("BucketName", name));
    }
    let source = history::admit(gateway, &request, Action::Fork { of_past: at != Point::Now }).await?;
    let from = source.settings().await?.entry.clone();
    let pass = history::admit_to_new_fork(&source, &name)?;
    Box::pin(create::ensure(&source, pass, &name, &at)).await?;

    let target = history::admit_to_fill_fork(&source, &name).await?;
    let state = State::of(&target.found())?;
    if (state.source, &state.at) != (from.id, &at) {
        let problem = format!(
            "The bucket {name} is an unfinished fork of another bucket or moment. Resume it with the command that \
             started it, or delete it with `cairn fork --abort {name}`."
        );
        return Err(S3Error::with(Code::InvalidBucketState, problem));
    }
    let (trail, failures) = (&request.trail, Vec::new());
    let mut fork = Fork { source: &source, target: &target, trail, state, copied: 0, bytes: 0, failures };
    check_not_aborted(&target.found())?;
    let done = Box::pin(fork.fill()).await.map_err(|error| match error.code {
        Code::NoSuchSnapshot => S3Error::with(
            Code::InvalidBucketState,
            format!(
                "The snapshot from which {name} is filled has expired or was deleted. Delete the fork with `cairn fork \
                 --abort {name}`, and start again."
            ),
        ),
        _ => error,
    })?;
    Box::pin(fork.save(done)).await?;
    if done {
        snapshots::unpin(gateway, pass, (from.group, from.id), &fork.state.pin).await;
    }
    Ok(ForkStep { bucket: name, copied: fork.copied, bytes: fork.bytes, failures: fork.failures, done })
}

impl Fork<'_> {
    /// Copies pages until the step is over or a key fails. Returns whether every key has been copied.
    async fn fill(&mut self) -> Result<bool, S3Error> {
        let deadline = Deadline::start();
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
        let at = Point::Snapshot(self.state.pin.clone());
        for attempt in 0..MAX_TRIES {
            let after = self.state.after.as_deref();
            let Page { mut entries, next } = diff::page(self.source, (None, &at), "", after, PAGE_LEN).await?;
            if attempt > 0 {
                self.drop_copied(&mut entries).await?;
            }
            // The transfer is bound to the settings that are checked here.
            check_not_aborted(&self.target.found())?;
            let mut transfer = Transfer::new(self.source, self.target);
            let results = Box::pin(transfer.add_all(&entries, &at)).await?;
            for (entry, result) in entries.iter().zip(results) {
                if let Err(error) = result {
                    self.fail(&entry.key, &error);
                }
            }
            if !self.failures.is_empty() {
                return Ok(None);
            }
            let mut has_conflicts = false;
            for (entry, result) in entries.iter().zip(Box::pin(transfer.send(&at)).await?) {
                match result {
                    Ok(Copied::Written { size, .. }) => {
                        (self.copied, self.bytes) = (self.copied + 1, self.bytes.saturating_add(size));
                    }
                    Ok(Copied::Deleted(_)) => {}
                    Err(Rejection::SourceChanged) => has_conflicts = true,
                    Err(rejection) => self.fail(&entry.key, &rejected(rejection)),
                }
            }
            if !has_conflicts || !self.failures.is_empty() {
                return Ok(next);
            }
        }
        Err(Code::OperationAborted.into())
    }

    /// Removes the entries that an interrupted or concurrent step has copied. Nothing else writes to the fork.
    async fn drop_copied(&self, entries: &mut Vec<Difference>) -> Result<(), S3Error> {
        let mut after = self.state.after.clone();
        while entries.last().is_some_and(|last| after.as_ref().is_none_or(|after| *after < last.key)) {
            let mut keys = keys_after(self.target, after.as_deref()).await?;
            entries.retain(|entry| keys.binary_search(&entry.key).is_err());
            let Some(last) = keys.pop() else { break };
            after = Some(last);
        }
        Ok(())
    }

    fn fail(&mut self, key: &str, error: &S3Error) {
        self.trail.changed_key("s3:PutObject", key, Err(error.code));
        self.failures.push(failure(key, error));
    }

    /// Stores the progress, or opens the bucket if `is_done`.
    async fn save(&self, is_done: bool) -> Result<(), S3Error> {
        if is_done {
            let sent = send(self.target, |bucket| HistoryCommand::SetWindow { bucket, window_ms: None }).await?;
            sent.map_err(rejected)?;
        }
        let value = |found: &Bucket| {
            let stored = check_not_aborted(found)?;
            // A concurrent step may be further on.
            let after = stored.after.clone().max(self.state.after.clone());
            (!is_done).then(|| State { after, ..stored }.encode()).transpose()
        };
        self.target.change(Setting::Fork, value).await
    }
}

/// Returns the state of a fork that can still be finished.
fn check_not_aborted(found: &Bucket) -> Result<State, S3Error> {
    let (state, name) = (State::of(found)?, &found.entry.name);
    if state.is_aborted {
        let problem = format!("The fork {name} is being deleted. Finish that with `cairn fork --abort {name}`.");
        return Err(S3Error::with(Code::InvalidBucketState, problem));
    }
    Ok(state)
}
