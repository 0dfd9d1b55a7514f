//! One pass over the selected objects, which checks each and may write it.

use std::fmt;
use std::path::PathBuf;

use anyhow::{Error, Result, ensure};
use cairn_cli_backup::repository::RepositoryFault;
use cairn_cli_common::scope::KeyOrFolder;
use cairn_gateway_maintenance::restore::wire::RestoreData;
use cairn_storage_api::meta::query::VersionEntry;
use cairn_storage_api::meta::record::VersionLabel;
use futures::{StreamExt, stream};

use super::reader::{BackupObject, BackupObjectReader};
use super::{files, upload};
use crate::api;
use crate::faults::RestoreProblemList;

const CONCURRENT_OBJECTS: usize = 8;

pub enum ObjectRestoreTarget {
    Directory(PathBuf),
    Bucket(Box<upload::RestoreBucketClient>),
}

impl fmt::Display for ObjectRestoreTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(formatter, "{}", path.display()),
            Self::Bucket(bucket) => write!(formatter, "s3://{}", bucket.name),
        }
    }
}

/// The result of a pass. In a pass that does not write, it is the prediction.
#[derive(Default)]
pub struct ObjectRestoreTotals {
    pub restored: u64,
    pub bytes: u64,
    /// The restored objects that took the place of another.
    pub replaced: RestoreProblemList,
    pub skipped: u64,
    /// The objects that lack their data, their encryption key or a usable file name.
    pub missing: RestoreProblemList,
    /// The objects that the target refused.
    pub failed: RestoreProblemList,
    /// The objects in a bucket that lost their ACL, lock or annotations.
    pub attributes_left_out: u64,
}

enum ObjectRestoreOutcome {
    Restored { size: u64, exists: bool, loses_attributes: bool },
    Skipped,
    Unrestorable(Error),
}

pub struct ObjectRestorePass<'a> {
    pub reader: &'a BackupObjectReader<'a>,
    pub target: &'a ObjectRestoreTarget,
    pub scope: &'a KeyOrFolder,
    pub skips_existing: bool,
    pub may_replace: bool,
    pub writes: bool,
}

impl ObjectRestorePass<'_> {
    pub async fn run(&self) -> Result<ObjectRestoreTotals> {
        let mut totals = ObjectRestoreTotals::default();
        match self.scope {
            KeyOrFolder::Key(key) => self.check_or_restore_keys(vec![key.clone()], &mut totals).await?,
            KeyOrFolder::Folder(prefix) => {
                let mut listing = self.reader.source.list(prefix);
                while let Some(page) = listing.next_page().await? {
                    let key = |entry| if let VersionEntry::Version { key, .. } = entry { Some(key) } else { None };
                    self.check_or_restore_keys(page.into_iter().filter_map(key).collect(), &mut totals).await?;
                }
            }
        }
        Ok(totals)
    }

    async fn check_or_restore_keys(&self, keys: Vec<String>, totals: &mut ObjectRestoreTotals) -> Result<()> {
        let visits =
            stream::iter(&keys).map(|key| async move { (key, Box::pin(self.check_or_restore_key(key)).await) });
        let mut visits = visits.buffer_unordered(CONCURRENT_OBJECTS);
        while let Some((key, outcome)) = visits.next().await {
            let name = format!("key {key:?}");
            match outcome {
                Ok(ObjectRestoreOutcome::Restored { size, exists, loses_attributes }) => {
                    totals.restored += 1;
                    totals.bytes = totals.bytes.saturating_add(size);
                    totals.attributes_left_out += u64::from(loses_attributes);
                    if exists {
                        totals.replaced.add(&name);
                    }
                }
                Ok(ObjectRestoreOutcome::Skipped) => totals.skipped += 1,
                Ok(ObjectRestoreOutcome::Unrestorable(error)) => totals.missing.add(&format!("{name}: {error:#}")),
                Err(error) if error.is::<RepositoryFault>() => totals.missing.add(&format!("{name}: {error:#}")),
                // The request was retried already, and every further object would wait as long.
                Err(error) if api::status_for_retry(&error).is_none_or(|status| status.is_server_error()) => {
                    return Err(error.context(name));
                }
                Err(error) => totals.failed.add(&format!("{name}: {error:#}")),
            }
        }
        Ok(())
    }

    async fn check_or_restore_key(&self, key: &str) -> Result<ObjectRestoreOutcome> {
        let is_in_bucket = match self.target {
            ObjectRestoreTarget::Bucket(bucket) => bucket.has_object(key).await?,
            ObjectRestoreTarget::Directory(_) => false,
        };
        // An object that is skipped needs no encryption key.
        if is_in_bucket && self.skips_existing {
            return Ok(ObjectRestoreOutcome::Skipped);
        }
        let (object, exists) = match self.open_object_and_check_local_file(key) {
            Ok((_, true)) if self.skips_existing => return Ok(ObjectRestoreOutcome::Skipped),
            Ok((object, is_file)) => (object, is_file || is_in_bucket),
            Err(error) => return Ok(ObjectRestoreOutcome::Unrestorable(error)),
        };
        // Writing finds a missing chunk too, but an object that lacks one must never count as a replacement.
        if let RestoreData::Chunks(chunks) = &object.data
            && (!self.writes || exists)
        {
            self.reader.repository.ensure_present(chunks).await?;
        }
        if self.writes {
            ensure!(!exists || self.may_replace, "it was created during the restore");
            match self.target {
                ObjectRestoreTarget::Directory(directory) => {
                    files::write_object_file(directory, self.reader, &object, exists).await?
                }
                ObjectRestoreTarget::Bucket(bucket) => bucket.write_object(self.reader, &object, exists).await?,
            }
        }
        let has_label = |label| object.record.attributes.label(label).is_some();
        let loses_attributes = matches!(self.target, ObjectRestoreTarget::Bucket(_))
            && [VersionLabel::Acl, VersionLabel::Lock, VersionLabel::Annotations].into_iter().any(has_label);
        Ok(ObjectRestoreOutcome::Restored { size: object.record.size, exists, loses_attributes })
    }

    /// Returns the object, and whether it would replace a local file.
    fn open_object_and_check_local_file(&self, key: &str) -> Result<(BackupObject, bool)> {
        let object = self.reader.open_object(key)?;
        let ObjectRestoreTarget::Directory(directory) = self.target else { return Ok((object, false)) };
        let may_collide = matches!(self.scope, KeyOrFolder::Folder(_)) && !key.ends_with('/');
        let collides = may_collide && self.reader.source.match_path(key)?.is_folder;
        ensure!(!collides, "a folder has the same name; {}", files::USE_STDOUT_ADVICE);
        let exists = files::would_replace_file(directory, &object)?;
        Ok((object, exists))
    }
}
