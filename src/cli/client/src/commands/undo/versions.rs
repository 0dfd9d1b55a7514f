//! Undo in a versioned bucket. It destroys no data: it removes delete markers, or copies the previous version on top
//! of the current one. A change that left no version behind is undone from history.

use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use cairn_gateway_admin_types::history::KeyStates;
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use serde_json::json;

use super::history;
use super::period::Period;
use crate::commands::each;
use crate::commands::remove::{BATCH, Guard, remove_all};
use crate::entry::{Entry, Kind};
use crate::error::Missing;
use crate::listing::{Entries, Query, Selection, Shape, select};
use crate::place::Place;
use crate::s3::{Condition, Listed, Object};
use crate::session::Session;
use crate::upload::Upload;

/// A summary of the versions of one key. Every delete adds a marker, even if the key is already deleted.
struct Stack {
    top: Entry,
    /// The time of the newest version that is not a delete marker.
    written: Option<SystemTime>,
    /// The time of the oldest marker that is known to hide that version.
    removed: SystemTime,
    /// The number of all markers. A listing's times cannot order a marker and a version of the same second.
    markers: usize,
    /// Whether a marker was written while versioning was suspended, and so may have replaced an object.
    has_null_marker: bool,
}

impl Stack {
    fn new(top: &Entry) -> Self {
        Self { top: top.clone(), written: None, removed: top.modified, markers: 0, has_null_marker: false }.with(top)
    }

    /// Adds the next older entry.
    fn with(mut self, entry: &Entry) -> Self {
        if entry.kind == Kind::DeleteMarker {
            self.markers += 1;
            self.has_null_marker |= entry.is_null_version();
            if self.written.is_none() {
                self.removed = entry.modified;
            }
        } else {
            self.written.get_or_insert(entry.modified);
        }
        self
    }

    fn is_removed_in(&self, period: Period) -> bool {
        self.top.latest && self.top.kind == Kind::DeleteMarker && period.contains(Some(self.removed))
    }

    fn may_lack_version(&self) -> bool {
        self.written.is_none() || self.has_null_marker
    }
}

pub struct Versions<'a> {
    pub session: &'a Session,
    pub period: Period,
    pub has_history: bool,
}

impl Versions<'_> {
    /// Undoes the changes at `path`, and returns how it was resolved.
    ///
    /// # Errors
    /// [`Missing`] if there is no version to restore.
    pub async fn undo(&self, path: &Object, recursive: bool) -> Result<Shape> {
        let query = Query { deep: recursive, listed: Listed::Versions, ..Query::default() };
        let Selection { folder, shape, mut entries } =
            select(self.session, &Place::Remote(path.clone()), &query).await?;
        let folder = path.with_key(folder.path());
        let Some(top) = entries.try_next().await? else { return Ok(shape) };
        if shape != Shape::One || recursive {
            Box::pin(self.undelete_all(&folder, Stack::new(&top), entries)).await?;
        } else if top.kind == Kind::Object {
            self.period.check(path, Some(top.modified))?;
            Box::pin(self.restore(&folder, path, top, entries)).await?;
        } else {
            let stack = entries.try_fold(Stack::new(&top), |stack, entry| future::ok(stack.with(&entry))).await?;
            self.period.check(path, Some(stack.removed))?;
            Box::pin(self.undelete(&folder, stack, true)).await?;
        }
        Ok(shape)
    }

    /// A key is changed only once the listing has passed it, because a store may need the version that a listing
    /// resumes from.
    async fn undelete_all(&self, folder: &Object, mut stack: Stack, mut entries: Entries<'_>) -> Result<()> {
        let mut batch = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            if entry.name == stack.top.name {
                stack = stack.with(&entry);
                continue;
            }
            batch.extend(stack.is_removed_in(self.period).then_some(stack));
            stack = Stack::new(&entry);
            if batch.len() == BATCH {
                self.undelete_batch(folder, std::mem::take(&mut batch)).await?;
            }
        }
        batch.extend(stack.is_removed_in(self.period).then_some(stack));
        self.undelete_batch(folder, batch).await
    }

    async fn undelete_batch(&self, folder: &Object, batch: Vec<Stack>) -> Result<()> {
        // Removing a key's only marker is certain to uncover its version, so those keys share one request.
        let (simple, others): (Vec<_>, Vec<_>) =
            batch.into_iter().partition(|stack| stack.markers == 1 && !stack.may_lack_version());
        let markers = stream::iter(simple).map(|stack| Ok(stack.top)).boxed_local();
        Box::pin(remove_all(self.session, folder, markers, Guard::None, "undelete")).await?;
        let undelete = |stack: Stack| async move {
            match Box::pin(self.undelete(folder, stack, false)).await {
                Err(error) if error.is::<Missing>() => self.session.out.warn(&error.to_string()),
                result => result?,
            }
            anyhow::Ok(())
        };
        each(self.session, stream::iter(others).map(Ok).boxed_local(), &|stack| undelete(stack).boxed_local()).await
    }

    /// A version that was removed by its ID returns from history only if the user has named its key.
    async fn undelete(&self, folder: &Object, stack: Stack, is_named: bool) -> Result<()> {
        let target = Object { version: None, ..stack.top.object(folder) };
        if stack.may_lack_version()
            && let Some(states) = self.in_history(&target, stack.written).await?
            && states.current.is_none()
        {
            let is_in_period = history::ended(&states).is_none_or(|ended| self.period.contains(Some(ended)));
            ensure!(is_in_period, removed_earlier(&target));
            if let Some(previous) = states.previous.as_ref().filter(|_| !is_named) {
                ensure!(
                    Box::pin(history::was_unversioned(&target, &previous.point)).await?,
                    Missing(format!(
                        "the version of {target} may have been removed on purpose; to restore it, undo that key"
                    ))
                );
            }
            // A null marker dates the removal. Any other may have been added to a key that was long gone.
            if stack.has_null_marker || self.period.contains(history::ended(&states)) {
                return Box::pin(history::undo_one(self.session, &target, states, Period::ALL)).await;
            }
        }
        ensure!(
            stack.written.is_some(),
            Missing(format!("{target} has only delete markers, and no version to restore"))
        );
        if !self.session.options.dry_run {
            Box::pin(self.remove_markers(&target, &stack)).await?;
        }
        self.report("undelete", &target, &stack.top.id.unwrap_or_default());
        Ok(())
    }

    /// Removes the latest marker until the store lists an object in its place.
    async fn remove_markers(&self, target: &Object, stack: &Stack) -> Result<()> {
        let mut marker = Object { version: stack.top.id.clone(), ..target.clone() };
        for _ in 0..stack.markers {
            marker.delete(None).await.with_context(|| target.to_string())?;
            let Some(latest) = target.latest_version().await? else { break };
            if latest.kind == Kind::Object {
                return Ok(());
            }
            ensure!(self.period.contains(Some(latest.modified)), removed_earlier(target));
            marker.version = latest.id;
        }
        bail!("{target} is still removed; another client may be deleting it, so run the command again")
    }

    async fn restore(&self, folder: &Object, target: &Object, current: Entry, earlier: Entries<'_>) -> Result<()> {
        let session = self.session;
        let previous = earlier.try_filter(|entry| future::ready(entry.kind == Kind::Object)).try_next().await?;
        if (previous.is_none() || current.is_null_version())
            && let Some(states) = self.in_history(target, previous.as_ref().map(|entry| entry.modified)).await?
        {
            return Box::pin(history::undo_one(session, target, states, self.period)).await;
        }
        let copy = async {
            let previous = previous.context("the object has no earlier version; `cairn rm` removes it")?.object(folder);
            if !session.options.dry_run {
                let head = previous.head().await?;
                let attributes = previous.attributes(&head).await?;
                let condition = Condition::ETag(current.etag.context("the listing has no ETag")?);
                Upload { session, target, attributes, condition }.copy(&previous, &head).await?;
            }
            anyhow::Ok(previous.version.unwrap_or_default())
        };
        self.report("restore", target, &Box::pin(copy).await.with_context(|| target.to_string())?);
        Ok(())
    }

    async fn in_history(&self, target: &Object, version: Option<SystemTime>) -> Result<Option<KeyStates>> {
        if self.has_history { Box::pin(history::newer_than(target, version)).await } else { Ok(None) }
    }

    fn report(&self, action: &str, target: &Object, id: &str) {
        self.session.out.change(action, &format!("{target} ({id})"), json!({ "target": target.to_string(), "id": id }));
    }
}

fn removed_earlier(target: &Object) -> Missing {
    Missing(format!("{target} was already removed before that time (--newer-than, --since), and is not restored"))
}
