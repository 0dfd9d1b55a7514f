//! `sync`, `mirror` and `diff`: compare two folders by joining their listings on name.
//!
//! At equal sizes, a file and an object with the same time, to the second, are compared by content before an upload. So
//! are two objects with different ETags, unless one is multipart: then the rule for uploads applies. Comparing content
//! downloads an object only if it has no CRC64NVME checksum or must be decrypted.

use std::cell::{OnceCell, RefCell};
use std::io::BufWriter;

use anyhow::{Context, Result, ensure};
use cairn_cli_client_arguments::{Diff, Folders, Synchronize, WriteOptions};
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::preview::Spool;
use super::remove::{Guard, remove_all};
use super::{check_no_overlap, each};
use crate::checksum::Checksum;
use crate::entry::Entry;
use crate::filter::Filter;
use crate::listing::{Entries, Pair, Query, Shape, list, pair, select};
use crate::local;
use crate::output::{seconds, status};
use crate::place::Place;
use crate::session::Session;
use crate::transfer::{Job, Opened, Transfer};
use crate::watch::{Change, Mirrored};

/// What to do with entries that only the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extra {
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

pub struct Comparison<'a> {
    session: &'a Session,
    pub source: Place,
    pub target: Place,
    transfer: Transfer<'a>,
    by: CompareBy,
    /// Whether the user gave neither an encryption key nor `--raw`, and so expects no object to be encrypted.
    expects_plain: bool,
}

impl<'a> Comparison<'a> {
    async fn new(
        session: &'a Session,
        folders: &Folders,
        writing: &'a WriteOptions,
        by: CompareBy,
        writes: bool,
    ) -> Result<Self> {
        let source = session.place(&folders.source).await?.as_folder();
        let target = session.place(&folders.target).await?.as_folder();
        let transfer = Transfer::new(session, writing, writes && target.remote().is_some())?;
        let expects_plain = !(transfer.keys.encrypts() || transfer.keys.decrypts() || writing.secrets.raw);
        Ok(Self {
            session,
            source,
            target,
            transfer,
            expects_plain,
            by: if folders.size_only { CompareBy::Size } else { by },
        })
    }

    /// Prepares a `sync` or `mirror`, and checks that the source may be copied to the target.
    pub async fn for_copying(session: &'a Session, args: &'a Synchronize) -> Result<Self> {
        let by = if args.checksum { CompareBy::Content } else { CompareBy::Time };
        let both = Self::new(session, &args.folders, &args.writing, by, true).await?;
        both.transfer.check_route(&both.source, &both.target)?;
        check_no_overlap(session, &both.source, &both.target).await?;
        Ok(both)
    }

    /// Joins the listings of both folders. The source must exist; a missing target counts as empty.
    pub async fn pairs(&self, folders: &Folders) -> Result<LocalBoxStream<'a, Result<Pair>>> {
        let query = Query { deep: true, filter: Filter::new(&folders.patterns)?, ..Query::default() };
        let source = select(self.session, &self.session.place(&folders.source).await?, &query).await?;
        ensure!(
            source.shape == Shape::Folder,
            "{} is not a folder; name a folder, and select files with --include",
            folders.source
        );
        let target = match &self.target {
            Place::Local(path) if !std::fs::exists(path).context(path.clone())? => stream::empty().boxed_local(),
            target => list(self.session, target, &query),
        };
        let [source, target] = [source.entries, target]
            .map(|entries| entries.try_filter(|entry| future::ready(!entry.is_folder_marker())).boxed_local());
        Ok(pair(source, target, &self.session.names))
    }

    async fn open(&self, name: &str) -> Result<(Opened, Opened)> {
        Ok((Opened::new(&self.source, name, None).await?, Opened::new(&self.target, name, None).await?))
    }

    async fn differ(&self, source: &Entry, target: &Entry) -> Result<bool> {
        let keys = &self.transfer.keys;
        let (downloads, uploads) = (self.target.remote().is_none(), self.source.remote().is_none());
        let mut by = self.by;
        if keys.encrypts() || keys.decrypts() {
            // Fetch the plaintext sizes, because a listing has only the ciphertext sizes.
            let (source, target) = self.open(&source.name).await?;
            let size = if keys.decrypts() { source.plain_size() } else { Some(source.size()) };
            let still_plain = keys.encrypts() && !downloads && !target.is_encrypted();
            match size.zip(target.plain_size()) {
                _ if still_plain => return Ok(true),
                Some((one, other)) if one != other => return Ok(true),
                None if by == CompareBy::Size => by = CompareBy::Time,
                _ => {}
            }
        } else if source.size != target.size {
            return Ok(true);
        } else if !downloads && !uploads && by != CompareBy::Size {
            if source.etag.is_some() && source.etag == target.etag {
                return Ok(false);
            }
            // For multipart objects, different ETags do not imply different content.
            if [source, target].iter().all(|entry| entry.etag.as_deref().and_then(Checksum::of_etag).is_some()) {
                by = CompareBy::Content;
            }
        }
        let (from, to) = (seconds(source.modified), seconds(target.modified));
        match by {
            CompareBy::Size => Ok(false),
            // A downloaded file gets its object's modification time.
            CompareBy::Time if downloads => Ok(from != to),
            CompareBy::Time if from != to => Ok(from > to),
            // Timestamps within the same second do not show which is newer.
            CompareBy::Time if keys.encrypts() && !keys.decrypts() => Ok(true),
            CompareBy::Time | CompareBy::Content => {
                let (source, target) = self.open(&source.name).await?;
                Ok(!self.transfer.same_content(&source, &target).await?)
            }
        }
    }

    /// Like [`Self::differ`], but fails instead of reporting a difference if an object is encrypted and the user gave
    /// neither an identity nor `--raw`. The plaintexts may be equal in that case.
    async fn differ_strict(&self, source: &Entry, target: &Entry) -> Result<bool> {
        let differ = self.differ(source, target).await?;
        if differ && self.expects_plain {
            let (source, target) = self.open(&source.name).await?;
            self.transfer.check_readable(&source)?;
            self.transfer.check_readable(&target)?;
        }
        Ok(differ)
    }

    async fn check_stays_encrypted(&self, name: &str) -> Result<()> {
        if !self.expects_plain || self.target.remote().is_none() || !self.transfer.replaces() {
            return Ok(());
        }
        let target = Opened::new(&self.target, name, None).await;
        let target = target.context("cannot check whether the target is encrypted (--raw skips this check)")?;
        ensure!(
            !target.is_encrypted() || Opened::new(&self.source, name, None).await?.is_encrypted(),
            "not replacing the target, because it is encrypted; pass --encrypt-to or --passphrase, \
             or --raw to replace it with plain text"
        );
        Ok(())
    }

    /// Like [`Self::differ`], but uses what earlier passes of `mirror --watch` know.
    async fn needs_copy(&self, source: &Entry, target: &Entry, mirrored: Option<&RefCell<Mirrored>>) -> Result<bool> {
        let may_be_copy = source.size == target.size || !self.expects_plain;
        match mirrored.map(|mirrored| mirrored.borrow().change(source, target, may_be_copy)) {
            Some(Change::None) => Ok(false),
            Some(Change::Source) if self.by == CompareBy::Time => Ok(true),
            // An edit within the second of the object's time does not show in the file's time.
            Some(Change::Target) if self.by == CompareBy::Time && self.target.remote().is_none() => {
                if self.differ(source, target).await? {
                    return Ok(true);
                }
                let (source, target) = self.open(&source.name).await?;
                Ok(!self.transfer.same_content(&source, &target).await?)
            }
            _ => self.differ(source, target).await,
        }
    }

    async fn update(&self, entry: Entry, old: Option<Entry>, mirrored: Option<&RefCell<Mirrored>>) -> Result<()> {
        let name = entry.name.clone();
        let record = |source: &Entry, target: Option<&Entry>| {
            if let Some(mirrored) = mirrored {
                mirrored.borrow_mut().record(source, target);
            }
        };
        if let Some(old) = old {
            let target = || self.target.join(&name).to_string();
            if !self.needs_copy(&entry, &old, mirrored).await.with_context(target)? {
                self.session.out.progress().dec_length(entry.size);
                record(&entry, Some(&old));
                return Ok(());
            }
            self.check_stays_encrypted(&name).await.with_context(target)?;
        }
        let job = Job { from: self.source.clone(), entry, to: self.target.clone(), name, downloaded: OnceCell::new() };
        self.transfer.run(&job, false).await?;
        record(&job.entry, job.downloaded.get());
        Ok(())
    }

    /// Copies the new and changed entries. With [`Extra::Remove`], returns the entries that only the target has, if any.
    ///
    /// # Errors
    /// A folder cannot be listed, a store is unreachable, or it is not safe to remove those entries.
    pub async fn copy(
        &self,
        folders: &Folders,
        extra: Extra,
        mirrored: Option<&RefCell<Mirrored>>,
    ) -> Result<Option<Spool>> {
        let session = self.session;
        // Entries to remove are spooled to disk until all copies have succeeded.
        let spool = (extra == Extra::Remove).then(Spool::create_file).transpose()?;
        let (mut spool, mut has_source, mut has_extra) = (spool.map(BufWriter::new), false, false);
        let mut sort = |pair| {
            let (entry, old) = match pair {
                Pair::Source(entry) => (entry, None),
                Pair::Both(entry, old) => (entry, Some(old)),
                Pair::Target(entry) => {
                    has_extra = true;
                    spool.as_mut().map(|spool| serde_json::to_writer(spool, &entry)).transpose()?;
                    return Ok(None);
                }
            };
            has_source = true;
            session.out.progress().inc_length(entry.size);
            Ok(Some((entry, old)))
        };
        let updates = self.pairs(folders).await?.try_filter_map(|pair| future::ready(sort(pair)));
        each(session, updates.boxed_local(), &|(entry, old)| self.update(entry, old, mirrored).boxed_local()).await?;
        let Some(spool) = spool.filter(|_| has_extra) else {
            // A watched folder may be empty until its first file arrives.
            if !has_source && mirrored.is_none() {
                session.out.report_if_no_results(&format!("nothing matches at {}, so nothing was copied", self.source));
            }
            return Ok(None);
        };
        ensure!(!session.out.has_failed(), "nothing was removed from {}, because of the errors above", self.target);
        // An object that seems to be missing from the source may exist under a name that could not be decrypted.
        let passed_over = self.source.remote().is_some() && session.names.saw_foreign_name();
        ensure!(
            !passed_over,
            "nothing was removed from {}, because some objects were skipped: they were stored with another \
             --names-key or with none, so their names cannot be read; move them away, or use `cairn sync`",
            self.target
        );
        // An empty source may be an unmounted disk, which must not cause the whole target to be removed.
        ensure!(has_source, "{} is empty, so nothing was removed; to empty the target, use rm", self.source);
        Ok(Some(Spool(spool.into_inner()?)))
    }

    /// Streams the spooled entries, except those that a local source may have after all.
    pub fn removable<'b>(&'b self, extra: &'b Spool) -> Result<Entries<'b>> {
        Ok(extra.entries()?.try_filter(move |entry| future::ready(self.is_gone(&entry.name))).boxed_local())
    }

    /// Returns whether a name that the source's listing lacks is really absent.
    pub fn is_gone(&self, name: &str) -> bool {
        self.source.remote().is_some() || local::is_absent(&self.source.local_path(), name)
    }

    /// Like [`Self::removable`], but also asks a remote source for each name, because its listing may be old by now.
    pub fn still_removable<'b>(&'b self, extra: &'b Spool) -> Result<Entries<'b>> {
        let entries = self.removable(extra)?;
        let Some(folder) = self.source.remote() else { return Ok(entries) };
        let checked = entries.map_ok(move |entry| async move {
            let object = entry.object(folder);
            let found = Box::pin(object.head_if_exists()).await;
            let found = found.with_context(|| format!("stopped removing, because {object} cannot be checked"))?;
            if found.is_some() {
                let target = self.target.join(&entry.name);
                self.session.out.warn(&format!("not removing {target}, because the source has it now"));
            }
            anyhow::Ok(found.is_none().then_some(entry))
        });
        Ok(checked.try_buffered(self.session.parallel()).try_filter_map(future::ok).boxed_local())
    }

    /// Removes entries from the target, unless they have changed since they were listed.
    pub async fn remove(&self, mut entries: Entries<'_>) -> Result<()> {
        if let Some(folder) = self.target.remote() {
            return remove_all(self.session, folder, entries, Guard::Unchanged, "remove").await;
        }
        while let Some(Entry { name, etag, .. }) = entries.try_next().await? {
            // Yield, so that signals are handled.
            tokio::task::yield_now().await;
            let path = self.target.join(&name).to_string();
            let remove = || local::remove(&self.target.local_path(), &name, &etag.unwrap_or_default());
            match (!self.session.options.dry_run).then(remove) {
                Some(Err(error)) => self.session.out.fail(&error.context(path)),
                _ => self.session.out.change("remove", &path, json!({ "target": path })),
            }
        }
        Ok(())
    }
}

pub async fn run(session: &Session, args: Synchronize) -> Result<()> {
    Comparison::for_copying(session, &args).await?.copy(&args.folders, Extra::Keep, None).await.map(drop)
}

pub async fn diff(session: &Session, args: Diff) -> Result<()> {
    let writing = WriteOptions { secrets: args.secrets, ..WriteOptions::default() };
    let both = &Comparison::new(session, &args.folders, &writing, CompareBy::Content, false).await?;
    let evaluated = both.pairs(&args.folders).await?.map_ok(|pair| async move {
        Ok(match pair {
            Pair::Source(entry) => Some(('<', "only_in_source", entry.name)),
            Pair::Target(entry) => Some(('>', "only_in_target", entry.name)),
            Pair::Both(source, target) => both.differ_strict(&source, &target).await.context(target.name)?.then_some((
                '!',
                "differs",
                source.name,
            )),
        })
    });
    let (mut evaluated, mut different) = (evaluated.try_buffered(session.parallel()), false);
    let mut is_empty = true;
    while let Some(verdict) = evaluated.next().await {
        is_empty = false;
        match verdict {
            Ok(None) => {}
            Ok(Some((sign, difference, name))) => {
                different = true;
                session.out.line(&format!("{sign} {name}"), &json!({ "name": name, "difference": difference }));
            }
            Err(error) => session.out.fail(&error),
        }
    }
    if is_empty {
        session.out.report_if_no_results("nothing matches in either folder, so nothing was compared");
    }
    if different && !session.out.has_failed() {
        session.out.set_status(status::DIFFERENT);
    }
    Ok(())
}
