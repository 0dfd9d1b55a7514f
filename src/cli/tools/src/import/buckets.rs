//! Selects the buckets to import, and reports those that only the target has.

use std::collections::HashSet;

use anyhow::{Result, bail};
use cairn_cli_common::store::{RemoteStore, s3_error_code};

use super::arguments::ImportOptions;
use super::counts::ImportTotals;
use super::settings;
use super::treatment::SettingProbe;

/// The settings through which a bucket can grant access to anyone. An ACL's first grant is the owner's own.
const ACCESS_GRANTING_SETTINGS: [(SettingProbe, &str); 2] =
    [(SettingProbe::new("policy", "\"Allow\""), "policy"), (SettingProbe::new("acl", "</Grant><Grant>"), "ACL")];

pub const UNLISTED_BUCKETS_NOTE: &str =
    "any buckets that the source does not list for these keys; name them to import them";

/// Returns the buckets to import: those in `requested`, which must exist, or else all that the source lists.
pub async fn select_for_import(source: &RemoteStore, requested: &[String]) -> Result<Vec<String>> {
    let url = source.endpoint();
    if requested.is_empty() {
        return source.list_bucket_names().await.map_err(|error| match s3_error_code(&error) {
            Some("AccessDenied") => error.context(format!("cannot list the buckets of {url}; name the ones to import")),
            _ => error.context(url),
        });
    }
    for bucket in requested {
        let Err(error) = source.probe_bucket(bucket).await else { continue };
        match s3_error_code(&error) {
            Some("NoSuchBucket") => bail!("{url} has no bucket {bucket}"),
            // This bucket fails later on its own, without stopping the others.
            Some("AccessDenied") => {}
            _ => return Err(error.context(url)),
        }
    }
    Ok(requested.to_vec())
}

/// Compares the target's buckets with those that the source has `source_buckets`, unless the command names its buckets.
///
/// No bucket is removed, because one that was deleted in the source looks like one that was created in the target.
pub async fn record_target_only_buckets(
    target: &RemoteStore,
    source_buckets: &[String],
    options: &ImportOptions,
    is_minio: bool,
    counts: &ImportTotals,
) {
    if !options.buckets.is_empty() {
        return;
    }
    if source_buckets.is_empty() {
        // Only `import minio` is known to have root's keys, which list every bucket.
        let line = "the source lists no buckets, so no objects were imported; check its URL and keys";
        counts.record_difference(line.to_owned(), options.is_strict() && !is_minio);
    }
    let target_buckets = match target.list_bucket_names().await {
        Ok(target_buckets) => target_buckets,
        Err(error) => {
            let line = format!("cannot check for buckets that only the target has; name those to import: {error:#}");
            return counts.record_difference(line, options.is_strict());
        }
    };
    let source_buckets: HashSet<_> = source_buckets.iter().collect();
    for bucket in target_buckets.iter().filter(|bucket| !source_buckets.contains(bucket)) {
        let line = format!("bucket {bucket}: it is in the target, but the source does not list it");
        match fetch_granted_access_warning(target, bucket).await {
            Some(access) => counts.record_difference(format!("{line}, and {access}"), options.is_strict()),
            None => counts.record_difference(line, false),
        }
    }
}

/// Describes how a bucket may grant access by itself, or returns `None` if it is known not to.
async fn fetch_granted_access_warning(store: &RemoteStore, bucket: &str) -> Option<String> {
    for (setting, name) in ACCESS_GRANTING_SETTINGS {
        match settings::read_setting(store, bucket, setting).await {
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
