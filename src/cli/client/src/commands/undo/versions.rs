//! Undo in a versioned bucket. It destroys no data: it removes delete markers, or copies the previous version on top
//! of the current one. A change that left no version behind is undone from history.

use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use cairn_gateway_admin_types::history::KeyStates;
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use serde_json::json;

use super::history;
use super::period::UndoPeriod;
use crate::commands::remove::{MAX_DELETE_BATCH, RemovalGuard, remove_and_report_entries};
use crate::commands::run_parallel_reporting_errors;
use crate::entry::{ListedEntry, ListedEntryKind};
use crate::error::NotFoundError;
use crate::listing::{EntrySelection, EntryStream, SelectionQuery, SelectionShape, select_entries};
use crate::place::ClientPath;
use crate::s3::{ClientWriteCondition, ListKind, RemoteObject};
use crate::session::ClientSession;
use crate::upload::ObjectUpload;

/// A summary of the versions of one key. Every delete adds a marker, even if the key is already deleted.
struct VersionStack {
    top: ListedEntry,
    /// The time of the newest version that is not a delete marker.
    written_at: Option<SystemTime>,
    /// The time of the oldest marker that is known to hide that version.
    removed_at: SystemTime,
    /// The number of all markers. A listing's times cannot order a marker and a version of the same second.
    marker_count: usize,
    /// Whether a marker was written while versioning was suspended, and so may have replaced an object.
    has_null_marker: bool,
}

impl VersionStack {
    fn new(top: &ListedEntry) -> Self {
        Self { top: top.clone(), written_at: None, removed_at: top.modified, marker_count: 0, has_null_marker: false }
            .with_older_entry(top)
    }

    /// Adds the next older entry.
    fn with_older_entry(mut self, entry: &ListedEntry) -> Self {
        if entry.kind == ListedEntryKind::DeleteMarker {
            self.marker_count += 1;
            self.has_null_marker |= entry.is_null_version();
            if self.written_at.is_none() {
                self.removed_at = entry.modified;
            }
        } else {
            self.written_at.get_or_insert(entry.modified);
        }
        self
    }

    fn is_removed_in(&self, period: UndoPeriod) -> bool {
        self.top.latest && self.top.kind == ListedEntryKind::DeleteMarker && period.contains(Some(self.removed_at))
    }

    fn may_lack_version(&self) -> bool {
        self.written_at.is_none() || self.has_null_marker
    }
}

pub struct VersionedUndo<'a> {
    pub session: &'a ClientSession,
    pub period: UndoPeriod,
    pub has_history: bool,
}

impl VersionedUndo<'_> {
    /// Undoes the changes at `path`, and returns how it was resolved.
    ///
    /// # Errors
    /// [`NotFoundError`] if there is no version to restore.
    pub async fn undo(&self, path: &RemoteObject, recursive: bool) -> Result<SelectionShape> {
        let query = SelectionQuery { recursive, list_kind: ListKind::Versions, ..SelectionQuery::default() };
        let EntrySelection { folder, shape, mut entries } =
            select_entries(self.session, &ClientPath::Remote(path.clone()), &query).await?;
        let folder = path.with_key(folder.path());
        let Some(top) = entries.try_next().await? else { return Ok(shape) };
        if shape != SelectionShape::SingleObject || recursive {
            Box::pin(self.undelete_all_in_period(&folder, VersionStack::new(&top), entries)).await?;
        } else if top.kind == ListedEntryKind::Object {
            self.period.ensure_contains(path, Some(top.modified))?;
            Box::pin(self.restore_previous_version(&folder, path, top, entries)).await?;
        } else {
            let stack = entries
                .try_fold(VersionStack::new(&top), |stack, entry| future::ok(stack.with_older_entry(&entry)))
                .await?;
            self.period.ensure_contains(path, Some(stack.removed_at))?;
            Box::pin(self.undelete(&folder, stack, true)).await?;
        }
        Ok(shape)
    }

    /// A key is changed only once the listing has passed it, because a store may need the version that a listing
    /// resumes from.
    async fn undelete_all_in_period(
        &self,
        folder: &RemoteObject,
        mut stack: VersionStack,
        mut entries: EntryStream<'_>,
    ) -> Result<()> {
        let mut batch = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            if entry.name == stack.top.name {
                stack = stack.with_older_entry(&entry);
                continue;
            }
            batch.extend(stack.is_removed_in(self.period).then_some(stack));
            stack = VersionStack::new(&entry);
            if batch.len() == MAX_DELETE_BATCH {
                self.undelete_batch(folder, std::mem::take(&mut batch)).await?;
            }
        }
        batch.extend(stack.is_removed_in(self.period).then_some(stack));
        self.undelete_batch(folder, batch).await
    }

    async fn undelete_batch(&self, folder: &RemoteObject, batch: Vec<VersionStack>) -> Result<()> {
        // Removing a key's only marker is certain to uncover its version, so those keys share one request.
        let (single_marker, others): (Vec<_>, Vec<_>) =
            batch.into_iter().partition(|stack| stack.marker_count == 1 && !stack.may_lack_version());
        let markers = stream::iter(single_marker).map(|stack| Ok(stack.top)).boxed_local();
        Box::pin(remove_and_report_entries(self.session, folder, markers, RemovalGuard::None, "undelete")).await?;
        let undelete = |stack: VersionStack| async move {
            match Box::pin(self.undelete(folder, stack, false)).await {
                Err(error) if error.is::<NotFoundError>() => self.session.out.warn(&error.to_string()),
                result => result?,
            }
            anyhow::Ok(())
        };
        run_parallel_reporting_errors(self.session, stream::iter(others).map(Ok).boxed_local(), &|stack| {
            undelete(stack).boxed_local()
        })
        .await
    }

    /// A version that was removed by its ID returns from history only if the user has named its key.
    async fn undelete(&self, folder: &RemoteObject, stack: VersionStack, is_key_explicit: bool) -> Result<()> {
        let target = RemoteObject { version: None, ..stack.top.to_object_in(folder) };
        if stack.may_lack_version()
            && let Some(states) = self.fetch_newer_state_from_history(&target, stack.written_at).await?
            && states.current.is_none()
        {
            let is_in_period =
                history::previous_state_end(&states).is_none_or(|ended_at| self.period.contains(Some(ended_at)));
            ensure!(is_in_period, removed_earlier_error(&target));
            if let Some(previous) = states.previous.as_ref().filter(|_| !is_key_explicit) {
                ensure!(
                    Box::pin(history::was_unversioned(&target, &previous.point)).await?,
                    NotFoundError(format!(
                        "the version of {target} may have been removed on purpose; to restore it, undo that key"
                    ))
                );
            }
            // A null marker dates the removal. Any other may have been added to a key that was long gone.
            if stack.has_null_marker || self.period.contains(history::previous_state_end(&states)) {
                return Box::pin(history::restore_previous_state(self.session, &target, states, UndoPeriod::ALL)).await;
            }
        }
        ensure!(
            stack.written_at.is_some(),
            NotFoundError(format!("{target} has only delete markers, and no version to restore"))
        );
        if !self.session.options.dry_run {
            Box::pin(self.remove_markers(&target, &stack)).await?;
        }
        self.print_change("undelete", &target, &stack.top.id.unwrap_or_default());
        Ok(())
    }

    /// Removes the latest marker until the store lists an object in its place.
    async fn remove_markers(&self, target: &RemoteObject, stack: &VersionStack) -> Result<()> {
        let mut marker = RemoteObject { version: stack.top.id.clone(), ..target.clone() };
        for _ in 0..stack.marker_count {
            marker.delete(None).await.with_context(|| target.to_string())?;
            let Some(latest) = target.fetch_latest_version().await? else { break };
            if latest.kind == ListedEntryKind::Object {
                return Ok(());
            }
            ensure!(self.period.contains(Some(latest.modified)), removed_earlier_error(target));
            marker.version = latest.id;
        }
        bail!("{target} is still removed; another client may be deleting it, so run the command again")
    }

    async fn restore_previous_version(
        &self,
        folder: &RemoteObject,
        target: &RemoteObject,
        current: ListedEntry,
        older_entries: EntryStream<'_>,
    ) -> Result<()> {
        let session = self.session;
        let previous =
            older_entries.try_filter(|entry| future::ready(entry.kind == ListedEntryKind::Object)).try_next().await?;
        if (previous.is_none() || current.is_null_version())
            && let Some(states) =
                self.fetch_newer_state_from_history(target, previous.as_ref().map(|entry| entry.modified)).await?
        {
            return Box::pin(history::restore_previous_state(session, target, states, self.period)).await;
        }
        let copy = async {
            let previous =
                previous.context("the object has no earlier version; `cairn rm` removes it")?.to_object_in(folder);
            if !session.options.dry_run {
                let head = previous.head().await?;
                let attributes = previous.fetch_attributes(&head).await?;
                let condition = ClientWriteCondition::ETag(current.etag.context("the listing has no ETag")?);
                ObjectUpload { session, target, attributes, condition }.copy_from(&previous, &head).await?;
            }
            anyhow::Ok(previous.version.unwrap_or_default())
        };
        self.print_change("restore", target, &Box::pin(copy).await.with_context(|| target.to_string())?);
        Ok(())
    }

    async fn fetch_newer_state_from_history(
        &self,
        target: &RemoteObject,
        version_time: Option<SystemTime>,
    ) -> Result<Option<KeyStates>> {
        if self.has_history {
            Box::pin(history::fetch_states_if_previous_newer(target, version_time)).await
        } else {
            Ok(None)
        }
    }

    fn print_change(&self, action: &str, target: &RemoteObject, id: &str) {
        self.session.out.print_change_unless_quiet(
            action,
            &format!("{target} ({id})"),
            json!({ "target": target.to_string(), "id": id }),
        );
    }
}

fn removed_earlier_error(target: &RemoteObject) -> NotFoundError {
    NotFoundError(format!("{target} was already removed before that time (--newer-than, --since), and is not restored"))
}
