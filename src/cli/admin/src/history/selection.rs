//! Resolves the path of a restore or a rewind as `cairn rm -r` does, among the keys of the present and of the past.

use std::fmt;

use anyhow::{Result, ensure};
use cairn_cli_common::confirm::shell_quote;
use cairn_cli_common::endpoint::error_status;
use cairn_cli_common::scope::{KeyOrFolder, PathMatches, folder_prefix, is_folder};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use http::StatusCode;

use super::api::BucketHistoryClient;
use super::arguments::RestoreMatchArgs;
use super::moment::ResolvedMoment;
use super::target::HistoryTarget;

/// The keys that start with the target's prefix or, if `exact`, the one that equals it.
pub struct RewindSelection {
    pub target: HistoryTarget,
    pub exact: bool,
}

impl RewindSelection {
    pub async fn resolve(
        bucket: BucketHistoryClient<'_>,
        target: &HistoryTarget,
        to: &ResolvedMoment,
        matching: RestoreMatchArgs,
    ) -> Result<Self> {
        let path = target.prefix.as_str();
        let select = |prefix, exact| Self { target: HistoryTarget { bucket: target.bucket.clone(), prefix }, exact };
        ensure!(!matching.exact || !path.is_empty(), "--exact needs a key, as in {target}/KEY");
        if matching.exact || matching.prefix || is_folder(path) {
            return Ok(select(path.to_owned(), matching.exact));
        }
        let folder =
            path.len() < MAX_KEY_LEN && fetch_first_key_now_or_at(bucket, &folder_prefix(path), to).await?.is_some();
        let first = match fetch_first_key_now_or_at(bucket, path, to).await {
            // A policy may allow listing only the folder.
            Err(error) if folder && error_status(&error) == Some(StatusCode::FORBIDDEN) => None,
            first => first?,
        };
        let path_matches = PathMatches { is_key: first.as_deref() == Some(path), is_folder: folder };
        Ok(match KeyOrFolder::resolve(path, path_matches, "add --exact")? {
            Some(KeyOrFolder::Folder(prefix)) => select(prefix, false),
            Some(KeyOrFolder::Key(key)) => select(key, true),
            None => {
                ensure!(
                    first.is_none(),
                    "{target} is neither an object nor a folder, now or at {to}, so nothing was changed; for all keys \
                     that start with {path}, such as {}, add --prefix",
                    first.unwrap_or_default()
                );
                select(path.to_owned(), true)
            }
        })
    }

    fn is_bare_prefix(&self) -> bool {
        !self.exact && !is_folder(&self.target.prefix)
    }

    /// Returns the arguments that select the same keys, whatever the bucket contains by then.
    pub fn to_arguments(&self) -> String {
        let flag = match self.exact {
            true => " --exact",
            false if self.is_bare_prefix() => " --prefix",
            false => "",
        };
        shell_quote(&self.target.to_string()) + flag
    }
}

impl fmt::Display for RewindSelection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.target, if self.is_bare_prefix() { "*" } else { "" })
    }
}

/// Returns the lowest key that starts with `prefix`, now or at `point`.
async fn fetch_first_key_now_or_at(
    bucket: BucketHistoryClient<'_>,
    prefix: &str,
    point: &ResolvedMoment,
) -> Result<Option<String>> {
    let mut after = None;
    let first_changed_key = loop {
        let call = routes::diff(bucket.name)
            .with_query("from", point.to_api_string())
            .with_query("prefix", prefix)
            .with_query("limit", 100);
        let page = bucket.call_with_retries(call.with_optional_query("after", after)).await?;
        match (page.changes.into_iter().next(), page.next) {
            (None, Some(next)) => after = Some(next),
            (change, _) => break change.map(|change| change.key),
        }
    };
    let current = bucket.fetch_first_key_at(&ResolvedMoment::Now, prefix).await?;
    Ok(first_changed_key.into_iter().chain(current).min())
}
