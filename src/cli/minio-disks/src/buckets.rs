//! The buckets of a deployment, and their settings.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use rmpv::ValueRef;

use crate::deployment::{MinioDisks, SYSTEM_OBJECT_HEADER};
use crate::drive::{DirectoryEntry, SYSTEM_DIRECTORY};
use crate::message_pack::{self, as_bytes, field};
use crate::metadata::UnknownFormat;

/// The most buckets that an account can have in S3.
const MAX_BUCKETS: usize = 1_000_000;

/// S3's subresource, or `quota`, and the field that holds its document.
const SETTING_FIELDS: [(&str, &str); 9] = [
    ("encryption", "EncryptionConfigXML"),
    ("lifecycle", "LifecycleConfigXML"),
    ("notification", "NotificationConfigXML"),
    ("object-lock", "ObjectLockConfigXML"),
    ("policy", "PolicyConfigJSON"),
    ("quota", "QuotaConfigJSON"),
    ("replication", "ReplicationConfigXML"),
    ("tagging", "TaggingConfigXML"),
    ("versioning", "VersioningConfigXML"),
];

/// The documents of the settings that a bucket has.
#[derive(Debug, Default)]
pub struct BucketSettings(Vec<(&'static str, String)>);

impl BucketSettings {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        let record = bytes.strip_prefix(SYSTEM_OBJECT_HEADER).ok_or(UnknownFormat)?;
        let record = message_pack::decode(record)?;
        ensure!(as_bytes(field(&record, "Name")).is_some(), UnknownFormat);
        // Only early releases set this flag instead of a configuration.
        ensure!(*field(&record, "LockEnabled") != ValueRef::Boolean(true), UnknownFormat);
        let mut documents = Vec::new();
        for (subresource, name) in SETTING_FIELDS {
            let bytes = as_bytes(field(&record, name)).unwrap_or_default();
            let document = str::from_utf8(bytes).with_context(|| format!("{name} is not UTF-8"))?;
            documents.extend((!document.is_empty()).then(|| (subresource, without_update_time(document))));
        }
        Ok(Self(documents))
    }

    pub(crate) fn documents(&self) -> &[(&'static str, String)] {
        &self.0
    }

    /// Returns the document that MinIO returned for a subresource, or for `quota`.
    pub fn document(&self, subresource: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| *name == subresource).map(|(_, document)| document.as_str())
    }
}

/// Removes the element that MinIO stores in a lifecycle configuration, but does not show.
fn without_update_time(document: &str) -> String {
    let parts = document.split_once("<ExpiryUpdatedAt>");
    let parts = parts.and_then(|(before, rest)| Some((before, rest.split_once("</ExpiryUpdatedAt>")?.1)));
    parts.map_or_else(|| document.to_owned(), |(before, after)| format!("{before}{after}"))
}

impl MinioDisks {
    /// Returns the buckets in order. One that was deleted while a drive was away is not among them.
    ///
    /// # Errors
    /// Too few drives of a set can be read.
    pub fn list_buckets(&self) -> Result<Vec<String>> {
        let mut buckets = BTreeSet::new();
        for set in &self.sets {
            let mut holders: BTreeMap<String, usize> = BTreeMap::new();
            let mut silent_drives = set.missing_drives();
            for member in &set.members {
                let result = member.drive.for_each_entry("", &mut |entry| {
                    match entry {
                        _ if holders.len() > MAX_BUCKETS => return Err(std::io::Error::other("too many buckets")),
                        DirectoryEntry::Directory(name) if is_bucket_name(&name) => {
                            *holders.entry(name).or_default() += 1
                        }
                        _ => {}
                    }
                    Ok(())
                });
                silent_drives += usize::from(result.is_err() || member.is_healing);
                if silent_drives > set.width / 2 {
                    result.with_context(|| format!("cannot list {}", member.drive.path.display()))?;
                }
            }
            for (name, count) in holders {
                // Deleting a bucket also deletes its settings, which decide if the drives do not.
                let may_exist = || {
                    count + silent_drives > set.width / 2
                        && !self.read_versions(SYSTEM_DIRECTORY, &settings_key(&name)).is_empty()
                };
                if count >= set.width.div_ceil(2) || may_exist() {
                    buckets.insert(name);
                }
            }
        }
        Ok(buckets.into_iter().collect())
    }

    /// # Errors
    /// The object that holds the settings cannot be read.
    pub fn read_bucket_settings(&self, bucket: &str) -> Result<BucketSettings> {
        // MinIO also serves a directory that was created by hand.
        let Some(bytes) = self.read_system_object(&settings_key(bucket))? else { return Ok(BucketSettings::default()) };
        BucketSettings::parse(&bytes)
    }

    /// Returns the names at the top of the drives that are neither hidden nor among the sorted `buckets`.
    ///
    /// # Errors
    /// A drive cannot be listed.
    pub fn list_foreign_entries(&self, buckets: &[String]) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for drive in self.sets.iter().flat_map(|set| &set.members).map(|member| &member.drive) {
            let listed = drive.for_each_entry("", &mut |entry| {
                let (DirectoryEntry::Directory(name) | DirectoryEntry::File(name)) = entry;
                if !name.starts_with('.') && name != "lost+found" && buckets.binary_search(&name).is_err() {
                    names.insert(name);
                }
                if names.len() > MAX_BUCKETS { Err(std::io::Error::other("too many entries")) } else { Ok(()) }
            });
            listed.with_context(|| format!("cannot list {}", drive.path.display()))?;
        }
        Ok(names)
    }

    /// Whether a drive has a multipart upload that was neither completed nor aborted.
    pub fn has_unfinished_uploads(&self) -> bool {
        let folder = format!("{SYSTEM_DIRECTORY}/multipart");
        let mut is_found = false;
        for drive in self.sets.iter().flat_map(|set| &set.members).map(|member| &member.drive) {
            // A directory for each key holds one for each of its uploads.
            drop(drive.for_each_entry(&folder, &mut |entry| match entry {
                DirectoryEntry::Directory(name) if !is_found => {
                    drive.for_each_entry(&format!("{folder}/{name}"), &mut |_| {
                        is_found = true;
                        Ok(())
                    })
                }
                _ => Ok(()),
            }));
        }
        is_found
    }
}

fn settings_key(bucket: &str) -> String {
    format!("buckets/{bucket}/.metadata.bin")
}

/// Leaves out hidden directories and those such as `lost+found`. Early releases allowed capitals and underscores.
fn is_bucket_name(name: &str) -> bool {
    (3..=63).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
}
