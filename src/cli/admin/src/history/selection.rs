//! Resolves the path of a restore or a rewind as `cairn rm -r` does, among the keys of the present and of the past.

use std::fmt;

use anyhow::{Result, ensure};
use cairn_cli_common::confirm::quoted;
use cairn_cli_common::endpoint::status_of;
use cairn_cli_common::scope::{Found, Scope, folder_prefix, is_folder};
use cairn_gateway_admin_types::routes;
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use http::StatusCode;

use super::api::Bucket;
use super::arguments::Matching;
use super::moment::Point;
use super::target::Target;

/// The keys that start with the target's prefix or, if `exact`, the one that equals it.
pub struct Selection {
    pub target: Target,
    pub exact: bool,
}

impl Selection {
    pub async fn resolve(bucket: Bucket<'_>, target: &Target, to: &Point, matching: Matching) -> Result<Self> {
        let path = target.prefix.as_str();
        let select = |prefix, exact| Self { target: Target { bucket: target.bucket.clone(), prefix }, exact };
        ensure!(!matching.exact || !path.is_empty(), "--exact needs a key, as in {target}/KEY");
        if matching.exact || matching.prefix || is_folder(path) {
            return Ok(select(path.to_owned(), matching.exact));
        }
        let folder = path.len() < MAX_KEY_LEN && first_key(bucket, &folder_prefix(path), to).await?.is_some();
        let first = match first_key(bucket, path, to).await {
            // A policy may allow listing only the folder.
            Err(error) if folder && status_of(&error) == Some(StatusCode::FORBIDDEN) => None,
            first => first?,
        };
        let found = Found { key: first.as_deref() == Some(path), folder };
        Ok(match Scope::resolve(path, found, "add --exact")? {
            Some(Scope::Folder(prefix)) => select(prefix, false),
            Some(Scope::Key(key)) => select(key, true),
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
    pub fn arguments(&self) -> String {
        let flag = match self.exact {
            true => " --exact",
            false if self.is_bare_prefix() => " --prefix",
            false => "",
        };
        quoted(&self.target.to_string()) + flag
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.target, if self.is_bare_prefix() { "*" } else { "" })
    }
}

/// Returns the lowest key that starts with `prefix`, now or at `point`.
async fn first_key(bucket: Bucket<'_>, prefix: &str, point: &Point) -> Result<Option<String>> {
    let mut after = None;
    let changed = loop {
        let call = routes::diff(bucket.name).with("from", point.encoded()).with("prefix", prefix).with("limit", 100);
        let page = bucket.step(call.with_some("after", after)).await?;
        match (page.changes.into_iter().next(), page.next) {
            (None, Some(next)) => after = Some(next),
            (change, _) => break change.map(|change| change.key),
        }
    };
    let current = bucket.first_key_at(&Point::Now, prefix).await?;
    Ok(changed.into_iter().chain(current).min())
}
