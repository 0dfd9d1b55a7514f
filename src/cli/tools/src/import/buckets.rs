//! Selects the buckets to import, and reports those that only the target has.

use std::collections::HashSet;

use anyhow::{Result, bail};
use cairn_cli_common::store::{Store, code_of};

use super::arguments::Options;
use super::counts::Counts;
use super::settings;
use super::treatment::Setting;

/// The settings through which a bucket can grant access to anyone. An ACL's first grant is the owner's own.
const GRANTING: [(Setting, &str); 2] = [(("policy", "\"Allow\""), "policy"), (("acl", "</Grant><Grant>"), "ACL")];

/// Returns the buckets to import: those in `named`, which must exist, or else all that the source lists.
pub async fn select(source: &Store, named: &[String]) -> Result<Vec<String>> {
    let url = source.name();
    if named.is_empty() {
        return source.list_bucket_names().await.map_err(|error| match code_of(&error) {
            Some("AccessDenied") => error.context(format!("cannot list the buckets of {url}; name the ones to import")),
            _ => error.context(url),
        });
    }
    for bucket in named {
        let Err(error) = source.probe(bucket).await else { continue };
        match code_of(&error) {
            Some("NoSuchBucket") => bail!("{url} has no bucket {bucket}"),
            // This bucket fails later on its own, without stopping the others.
            Some("AccessDenied") => {}
            _ => return Err(error.context(url)),
        }
    }
    Ok(named.to_vec())
}

/// Compares the target's buckets with those that the source has `listed`, unless the command names its buckets.
///
/// No bucket is removed, because one that was deleted in the source looks like one that was created in the target.
pub async fn compare(target: &Store, listed: &[String], options: &Options, is_minio: bool, counts: &Counts) {
    if !options.buckets.is_empty() {
        return;
    }
    if listed.is_empty() {
        // Only `import minio` is known to have root's keys, which list every bucket.
        let line = "the source lists no buckets, so no objects were imported; check its URL and keys";
        counts.leftover(line.to_owned(), options.is_strict() && !is_minio);
    }
    let present = match target.list_bucket_names().await {
        Ok(present) => present,
        Err(error) => {
            let line = format!("cannot check for buckets that only the target has; name those to import: {error:#}");
            return counts.leftover(line, options.is_strict());
        }
    };
    let listed: HashSet<_> = listed.iter().collect();
    for bucket in present.iter().filter(|bucket| !listed.contains(bucket)) {
        let line = format!("bucket {bucket}: it is in the target, but the source does not list it");
        match granted_access(target, bucket).await {
            Some(access) => counts.leftover(format!("{line}, and {access}"), options.is_strict()),
            None => counts.leftover(line, false),
        }
    }
}

/// Describes how a bucket may grant access by itself, or returns `None` if it is known not to.
async fn granted_access(store: &Store, bucket: &str) -> Option<String> {
    for (setting, name) in GRANTING {
        match settings::read(store, bucket, setting).await {
            Ok(None) => {}
            Ok(Some(_)) => {
                return Some(format!(
                    "its {name} grants access; remove the bucket or its {name}, or name the buckets to import"
                ));
            }
            Err(error) => return Some(format!("it may be public: {error:#}")),
        }
    }
    None
}
