//! `sync`, `mirror` and `diff`: compare two folders by joining their listings on name.
//!
//! At equal sizes, a file and an object with the same time, to the second, are compared by content before an upload. So
//! are two objects with different ETags, unless one is multipart: then the rule for uploads applies. Comparing content
//! downloads an object only if it has no CRC64NVME checksum or must be decrypted.

use std::cell::{OnceCell, RefCell};
use std::io::BufWriter;

use anyhow::{Context, Result, ensure};
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::preview::EntrySpool;
use super::remove::{RemovalGuard, remove_and_report_entries};
use super::{check_no_overlap, run_parallel_reporting_errors};
use crate::arguments::{ClientWriteOptions, DiffArgs, FolderPairArgs, SyncArgs};
use crate::checksum::ClientChecksum;
use crate::entry::ListedEntry;
use crate::filter::NameFilter;
use crate::listing::{
    EntryPair, EntryStream, SelectionQuery, SelectionShape, join_listings, list_folder, select_entries,
};
use crate::local;
use crate::output::{status, unix_seconds};
use crate::place::ClientPath;
use crate::session::ClientSession;
use crate::transfer::{CopyJob, OpenedEntry, TransferContext};
use crate::watch::{MirrorChange, MirroredEntries};

/// What to do with entries that only the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TargetOnlyPolicy {
    Keep,
    Remove,
}

/// How to compare two entries of the same size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CompareBy {
    Size,
    Time,
    Content,
}

pub struct FolderComparison<'a> {
    session: &'a ClientSession,
    pub source: ClientPath,
    pub target: ClientPath,
    transfer: TransferContext<'a>,
    compare_by: CompareBy,
    /// Whether the user gave neither an encryption key nor `--raw`, and so expects no object to be encrypted.
    expects_plaintext: bool,
}

impl<'a> FolderComparison<'a> {
    async fn new(
        session: &'a ClientSession,
        folders: &FolderPairArgs,
        write_options: &'a ClientWriteOptions,
        compare_by: CompareBy,
        writes: bool,
    ) -> Result<Self> {
        let source = session.resolve_path(&folders.source).await?.with_trailing_slash();
        let target = session.resolve_path(&folders.target).await?.with_trailing_slash();
        let transfer = TransferContext::new(session, write_options, writes && target.as_remote().is_some())?;
        let expects_plaintext =
            !(transfer.keys.can_encrypt() || transfer.keys.can_decrypt() || write_options.secrets.raw);
        Ok(Self {
            session,
            source,
            target,
            transfer,
            expects_plaintext,
            compare_by: if folders.size_only { CompareBy::Size } else { compare_by },
        })
    }

    /// Prepares a `sync` or `mirror`, and checks that the source may be copied to the target.
    pub async fn for_copying(session: &'a ClientSession, args: &'a SyncArgs) -> Result<Self> {
        let compare_by = if args.checksum { CompareBy::Content } else { CompareBy::Time };
        let comparison = Self::new(session, &args.folders, &args.write_options, compare_by, true).await?;
        comparison.transfer.check_source_and_target(&comparison.source, &comparison.target)?;
        check_no_overlap(session, &comparison.source, &comparison.target).await?;
        Ok(comparison)
    }

    /// Joins the listings of both folders. The source must exist; a missing target counts as empty.
    pub async fn list_and_pair_entries(
        &self,
        folders: &FolderPairArgs,
    ) -> Result<LocalBoxStream<'a, Result<EntryPair>>> {
        let query = SelectionQuery {
            recursive: true,
            filter: NameFilter::new(&folders.patterns)?,
            ..SelectionQuery::default()
        };
        let source = select_entries(self.session, &self.session.resolve_path(&folders.source).await?, &query).await?;
        ensure!(
            source.shape == SelectionShape::Folder,
            "{} is not a folder; name a folder, and select files with --include",
            folders.source
        );
        let target = match &self.target {
            ClientPath::Local(path) if !std::fs::exists(path).context(path.clone())? => stream::empty().boxed_local(),
            target => list_folder(self.session, target, &query),
        };
        let [source, target] = [source.entries, target]
            .map(|entries| entries.try_filter(|entry| future::ready(!entry.is_folder_marker())).boxed_local());
        Ok(join_listings(source, target, &self.session.names))
    }

    async fn open_both(&self, name: &str) -> Result<(OpenedEntry, OpenedEntry)> {
        Ok((
            OpenedEntry::stat_file_or_object(&self.source, name, None).await?,
            OpenedEntry::stat_file_or_object(&self.target, name, None).await?,
        ))
    }

    async fn entries_differ(&self, source: &ListedEntry, target: &ListedEntry) -> Result<bool> {
        let keys = &self.transfer.keys;
        let is_download = self.target.as_remote().is_none();
        let is_upload = self.source.as_remote().is_none();
        let mut compare_by = self.compare_by;
        if keys.can_encrypt() || keys.can_decrypt() {
            // Fetch the plaintext sizes, because a listing has only the ciphertext sizes.
            let (source, target) = self.open_both(&source.name).await?;
            let size = if keys.can_decrypt() { source.plain_size() } else { Some(source.size()) };
            let needs_encryption = keys.can_encrypt() && !is_download && !target.is_encrypted();
            match size.zip(target.plain_size()) {
                _ if needs_encryption => return Ok(true),
                Some((one, other)) if one != other => return Ok(true),
                None if compare_by == CompareBy::Size => compare_by = CompareBy::Time,
                _ => {}
            }
        } else if source.size != target.size {
            return Ok(true);
        } else if !is_download && !is_upload && compare_by != CompareBy::Size {
            if source.etag.is_some() && source.etag == target.etag {
                return Ok(false);
            }
            // For multipart objects, different ETags do not imply different content.
            if [source, target].iter().all(|entry| entry.etag.as_deref().and_then(ClientChecksum::from_etag).is_some())
            {
                compare_by = CompareBy::Content;
            }
        }
        let from = unix_seconds(source.modified);
        let to = unix_seconds(target.modified);
        match compare_by {
            CompareBy::Size => Ok(false),
            // A downloaded file gets its object's modification time.
            CompareBy::Time if is_download => Ok(from != to),
            CompareBy::Time if from != to => Ok(from > to),
            // Timestamps within the same second do not show which is newer.
            CompareBy::Time if keys.can_encrypt() && !keys.can_decrypt() => Ok(true),
            CompareBy::Time | CompareBy::Content => {
                let (source, target) = self.open_both(&source.name).await?;
                Ok(!self.transfer.has_same_content(&source, &target).await?)
            }
        }
    }

    /// Like [`Self::entries_differ`], but fails instead of reporting a difference if an object is encrypted and the user gave
    /// neither an identity nor `--raw`. The plaintexts may be equal in that case.
    async fn entries_differ_or_need_identity(&self, source: &ListedEntry, target: &ListedEntry) -> Result<bool> {
        let is_different = self.entries_differ(source, target).await?;
        if is_different && self.expects_plaintext {
            let (source, target) = self.open_both(&source.name).await?;
            self.transfer.reject_if_undecryptable(&source)?;
            self.transfer.reject_if_undecryptable(&target)?;
        }
        Ok(is_different)
    }

    async fn reject_plaintext_over_encrypted(&self, name: &str) -> Result<()> {
        if !self.expects_plaintext || self.target.as_remote().is_none() || !self.transfer.may_overwrite() {
            return Ok(());
        }
        let target = OpenedEntry::stat_file_or_object(&self.target, name, None).await;
        let target = target.context("cannot check whether the target is encrypted (--raw skips this check)")?;
        ensure!(
            !target.is_encrypted() || OpenedEntry::stat_file_or_object(&self.source, name, None).await?.is_encrypted(),
            "not replacing the target, because it is encrypted; pass --encrypt-to or --passphrase, \
             or --raw to replace it with plain text"
        );
        Ok(())
    }

    /// Like [`Self::entries_differ`], but uses what earlier passes of `mirror --watch` know.
    async fn needs_copy(
        &self,
        source: &ListedEntry,
        target: &ListedEntry,
        mirrored: Option<&RefCell<MirroredEntries>>,
    ) -> Result<bool> {
        let may_be_copy = source.size == target.size || !self.expects_plaintext;
        match mirrored.map(|mirrored| mirrored.borrow().detect_change(source, target, may_be_copy)) {
            Some(MirrorChange::None) => Ok(false),
            Some(MirrorChange::Source) if self.compare_by == CompareBy::Time => Ok(true),
            // An edit within the second of the object's time does not show in the file's time.
            Some(MirrorChange::Target) if self.compare_by == CompareBy::Time && self.target.as_remote().is_none() => {
                if self.entries_differ(source, target).await? {
                    return Ok(true);
                }
                let (source, target) = self.open_both(&source.name).await?;
                Ok(!self.transfer.has_same_content(&source, &target).await?)
            }
            _ => self.entries_differ(source, target).await,
        }
    }

    async fn copy_if_needed(
        &self,
        entry: ListedEntry,
        target_entry: Option<ListedEntry>,
        mirrored: Option<&RefCell<MirroredEntries>>,
    ) -> Result<()> {
        let name = entry.name.clone();
        let record = |source: &ListedEntry, target: Option<&ListedEntry>| {
            if let Some(mirrored) = mirrored {
                mirrored.borrow_mut().record_in_sync(source, target);
            }
        };
        if let Some(target_entry) = target_entry {
            let target = || self.target.join(&name).to_string();
            if !self.needs_copy(&entry, &target_entry, mirrored).await.with_context(target)? {
                self.session.out.get_or_show_progress_bar().dec_length(entry.size);
                record(&entry, Some(&target_entry));
                return Ok(());
            }
            self.reject_plaintext_over_encrypted(&name).await.with_context(target)?;
        }
        let job = CopyJob {
            source_folder: self.source.clone(),
            entry,
            target_folder: self.target.clone(),
            target_name: name,
            downloaded_file: OnceCell::new(),
        };
        self.transfer.copy_or_move_entry(&job, false).await?;
        record(&job.entry, job.downloaded_file.get());
        Ok(())
    }

    /// Copies the new and changed entries. With [`TargetOnlyPolicy::Remove`], returns the entries that only the target has, if any.
    ///
    /// # Errors
    /// A folder cannot be listed, a store is unreachable, or it is not safe to remove those entries.
    pub async fn copy_changed_and_spool_extras(
        &self,
        folders: &FolderPairArgs,
        target_only_policy: TargetOnlyPolicy,
        mirrored: Option<&RefCell<MirroredEntries>>,
    ) -> Result<Option<EntrySpool>> {
        let session = self.session;
        // Entries to remove are spooled to disk until all copies have succeeded.
        let spool = (target_only_policy == TargetOnlyPolicy::Remove).then(EntrySpool::create_temp_file).transpose()?;
        let mut spool = spool.map(BufWriter::new);
        let mut has_source = false;
        let mut has_target_only = false;
        let mut classify = |pair| {
            let (entry, target_entry) = match pair {
                EntryPair::SourceOnly(entry) => (entry, None),
                EntryPair::Both(entry, target_entry) => (entry, Some(target_entry)),
                EntryPair::TargetOnly(entry) => {
                    has_target_only = true;
                    spool.as_mut().map(|spool| serde_json::to_writer(spool, &entry)).transpose()?;
                    return Ok(None);
                }
            };
            has_source = true;
            session.out.get_or_show_progress_bar().inc_length(entry.size);
            Ok(Some((entry, target_entry)))
        };
        let updates = self.list_and_pair_entries(folders).await?.try_filter_map(|pair| future::ready(classify(pair)));
        run_parallel_reporting_errors(session, updates.boxed_local(), &|(entry, target_entry)| {
            self.copy_if_needed(entry, target_entry, mirrored).boxed_local()
        })
        .await?;
        let Some(spool) = spool.filter(|_| has_target_only) else {
            // A watched folder may be empty until its first file arrives.
            if !has_source && mirrored.is_none() {
                session.out.report_if_no_results(&format!("nothing matches at {}, so nothing was copied", self.source));
            }
            return Ok(None);
        };
        ensure!(!session.out.has_failed(), "nothing was removed from {}, because of the errors above", self.target);
        // An object that seems to be missing from the source may exist under a name that could not be decrypted.
        let has_skipped_names = self.source.as_remote().is_some() && session.names.saw_foreign_name();
        ensure!(
            !has_skipped_names,
            "nothing was removed from {}, because some objects were skipped: they were stored with another \
             --names-key or with none, so their names cannot be read; move them away, or use `cairn sync`",
            self.target
        );
        // An empty source may be an unmounted disk, which must not cause the whole target to be removed.
        ensure!(has_source, "{} is empty, so nothing was removed; to empty the target, use rm", self.source);
        Ok(Some(EntrySpool(spool.into_inner()?)))
    }

    /// Streams the spooled entries, except those that a local source may have after all.
    pub fn removable_entries<'b>(&'b self, target_only: &'b EntrySpool) -> Result<EntryStream<'b>> {
        Ok(target_only
            .stream_entries()?
            .try_filter(move |entry| future::ready(self.is_absent_if_source_is_local(&entry.name)))
            .boxed_local())
    }

    /// Returns whether a name that the source's listing lacks is really absent.
    pub fn is_absent_if_source_is_local(&self, name: &str) -> bool {
        self.source.as_remote().is_some() || local::is_absent(&self.source.local_path(), name)
    }

    /// Like [`Self::removable_entries`], but also asks a remote source for each name, because its listing may be old by now.
    pub fn recheck_removable<'b>(&'b self, target_only: &'b EntrySpool) -> Result<EntryStream<'b>> {
        let entries = self.removable_entries(target_only)?;
        let Some(folder) = self.source.as_remote() else { return Ok(entries) };
        let rechecks = entries.map_ok(move |entry| async move {
            let object = entry.to_object_in(folder);
            let head = Box::pin(object.head_if_exists()).await;
            let head = head.with_context(|| format!("stopped removing, because {object} cannot be checked"))?;
            if head.is_some() {
                let target = self.target.join(&entry.name);
                self.session.out.warn(&format!("not removing {target}, because the source has it now"));
            }
            anyhow::Ok(head.is_none().then_some(entry))
        });
        Ok(rechecks.try_buffered(self.session.parallelism()).try_filter_map(future::ok).boxed_local())
    }

    /// Removes entries from the target, unless they have changed since they were listed.
    pub async fn remove_unchanged_from_target(&self, mut entries: EntryStream<'_>) -> Result<()> {
        if let Some(folder) = self.target.as_remote() {
            return remove_and_report_entries(self.session, folder, entries, RemovalGuard::OnlyIfUnchanged, "remove")
                .await;
        }
        while let Some(ListedEntry { name, etag, .. }) = entries.try_next().await? {
            // Yield, so that signals are handled.
            tokio::task::yield_now().await;
            let path = self.target.join(&name).to_string();
            let remove = || local::remove_if_unchanged(&self.target.local_path(), &name, &etag.unwrap_or_default());
            match (!self.session.options.dry_run).then(remove) {
                Some(Err(error)) => self.session.out.print_error_and_set_status(&error.context(path)),
                _ => self.session.out.print_change_unless_quiet("remove", &path, json!({ "target": path })),
            }
        }
        Ok(())
    }
}

pub async fn run(session: &ClientSession, args: SyncArgs) -> Result<()> {
    FolderComparison::for_copying(session, &args)
        .await?
        .copy_changed_and_spool_extras(&args.folders, TargetOnlyPolicy::Keep, None)
        .await
        .map(drop)
}

pub async fn run_diff(session: &ClientSession, args: DiffArgs) -> Result<()> {
    let write_options = ClientWriteOptions { secrets: args.secrets, ..ClientWriteOptions::default() };
    let comparison = &FolderComparison::new(session, &args.folders, &write_options, CompareBy::Content, false).await?;
    let verdicts = comparison.list_and_pair_entries(&args.folders).await?.map_ok(|pair| async move {
        Ok(match pair {
            EntryPair::SourceOnly(entry) => Some(('<', "only_in_source", entry.name)),
            EntryPair::TargetOnly(entry) => Some(('>', "only_in_target", entry.name)),
            EntryPair::Both(source, target) => comparison
                .entries_differ_or_need_identity(&source, &target)
                .await
                .context(target.name)?
                .then_some(('!', "differs", source.name)),
        })
    });
    let mut verdicts = verdicts.try_buffered(session.parallelism());
    let mut has_differences = false;
    let mut is_empty = true;
    while let Some(verdict) = verdicts.next().await {
        is_empty = false;
        match verdict {
            Ok(None) => {}
            Ok(Some((sign, difference, name))) => {
                has_differences = true;
                session.out.print_result(&format!("{sign} {name}"), &json!({ "name": name, "difference": difference }));
            }
            Err(error) => session.out.print_error_and_set_status(&error),
        }
    }
    if is_empty {
        session.out.report_if_no_results("nothing matches in either folder, so nothing was compared");
    }
    if has_differences && !session.out.has_failed() {
        session.out.set_exit_status(status::DIFFERENT);
    }
    Ok(())
}
