//! One pass over the selected objects, which checks each and may write it.

use std::fmt;
use std::path::PathBuf;

use anyhow::{Error, Result, ensure};
use cairn_cli_backup::repository::Fault;
use cairn_cli_common::scope::Scope;
use cairn_gateway_maintenance::restore::wire::Data;
use cairn_storage_api::meta::query::VersionEntry;
use cairn_storage_api::meta::record::Label;
use futures::{StreamExt, stream};

use super::reader::{Object, Reader};
use super::{files, upload};
use crate::api;
use crate::faults::Faults;

const CONCURRENT_OBJECTS: usize = 8;

pub enum Target {
    Directory(PathBuf),
    Bucket(Box<upload::Bucket>),
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(formatter, "{}", path.display()),
            Self::Bucket(bucket) => write!(formatter, "s3://{}", bucket.name),
        }
    }
}

/// The result of a pass. In a pass that does not write, it is the prediction.
#[derive(Default)]
pub struct Totals {
    pub restored: u64,
    pub bytes: u64,
    /// The restored objects that took the place of another.
    pub replaced: Faults,
    pub skipped: u64,
    /// The objects that lack their data, their encryption key or a usable file name.
    pub missing: Faults,
    /// The objects that the target refused.
    pub failed: Faults,
    /// The objects in a bucket that lost their ACL, lock or annotations.
    pub attributes_left_out: u64,
}

enum Outcome {
    Restored { size: u64, exists: bool, loses_attributes: bool },
    Skipped,
    Impossible(Error),
}

pub struct Pass<'a> {
    pub reader: &'a Reader<'a>,
    pub target: &'a Target,
    pub scope: &'a Scope,
    pub skips_existing: bool,
    pub may_replace: bool,
    pub writes: bool,
}

impl Pass<'_> {
    pub async fn run(&self) -> Result<Totals> {
        let mut totals = Totals::default();
        match self.scope {
            Scope::Key(key) => self.visit_all(vec![key.clone()], &mut totals).await?,
            Scope::Folder(prefix) => {
                let mut listing = self.reader.source.list(prefix);
                while let Some(page) = listing.next_page().await? {
                    let key = |entry| if let VersionEntry::Version { key, .. } = entry { Some(key) } else { None };
                    self.visit_all(page.into_iter().filter_map(key).collect(), &mut totals).await?;
                }
            }
        }
        Ok(totals)
    }

    async fn visit_all(&self, keys: Vec<String>, totals: &mut Totals) -> Result<()> {
        let visits = stream::iter(&keys).map(|key| async move { (key, Box::pin(self.visit(key)).await) });
        let mut visits = visits.buffer_unordered(CONCURRENT_OBJECTS);
        while let Some((key, outcome)) = visits.next().await {
            let name = format!("key {key:?}");
            match outcome {
                Ok(Outcome::Restored { size, exists, loses_attributes }) => {
                    totals.restored += 1;
                    totals.bytes = totals.bytes.saturating_add(size);
                    totals.attributes_left_out += u64::from(loses_attributes);
                    if exists {
                        totals.replaced.add(&name);
                    }
                }
                Ok(Outcome::Skipped) => totals.skipped += 1,
                Ok(Outcome::Impossible(error)) => totals.missing.add(&format!("{name}: {error:#}")),
                Err(error) if error.is::<Fault>() => totals.missing.add(&format!("{name}: {error:#}")),
                // The request was retried already, and every further object would wait as long.
                Err(error) if api::retry_status(&error).is_none_or(|status| status.is_server_error()) => {
                    return Err(error.context(name));
                }
                Err(error) => totals.failed.add(&format!("{name}: {error:#}")),
            }
        }
        Ok(())
    }

    async fn visit(&self, key: &str) -> Result<Outcome> {
        let is_in_bucket = match self.target {
            Target::Bucket(bucket) => bucket.exists(key).await?,
            Target::Directory(_) => false,
        };
        // An object that is skipped needs no encryption key.
        if is_in_bucket && self.skips_existing {
            return Ok(Outcome::Skipped);
        }
        let (object, exists) = match self.open(key) {
            Ok((_, true)) if self.skips_existing => return Ok(Outcome::Skipped),
            Ok((object, is_file)) => (object, is_file || is_in_bucket),
            Err(error) => return Ok(Outcome::Impossible(error)),
        };
        // Writing finds a missing chunk too, but an object that lacks one must never count as a replacement.
        if let Data::Chunks(chunks) = &object.data
            && (!self.writes || exists)
        {
            self.reader.repository.ensure_present(chunks).await?;
        }
        if self.writes {
            ensure!(!exists || self.may_replace, "it was created during the restore");
            match self.target {
                Target::Directory(directory) => files::write(directory, self.reader, &object, exists).await?,
                Target::Bucket(bucket) => bucket.write(self.reader, &object, exists).await?,
            }
        }
        let has = |label| object.record.attributes.label(label).is_some();
        let loses_attributes = matches!(self.target, Target::Bucket(_))
            && [Label::Acl, Label::Lock, Label::Annotations].into_iter().any(has);
        Ok(Outcome::Restored { size: object.record.size, exists, loses_attributes })
    }

    /// Returns the object, and whether it would replace a local file.
    fn open(&self, key: &str) -> Result<(Object, bool)> {
        let object = self.reader.open(key)?;
        let Target::Directory(directory) = self.target else { return Ok((object, false)) };
        let may_collide = matches!(self.scope, Scope::Folder(_)) && !key.ends_with('/');
        let collides = may_collide && self.reader.source.find(key)?.folder;
        ensure!(!collides, "a folder has the same name; {}", files::USE_STDOUT);
        let exists = files::exists(directory, &object)?;
        Ok((object, exists))
    }
}
