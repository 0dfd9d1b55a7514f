//! Removes the entries of a listing in batches.

use anyhow::{Context, Error, Result};
use futures::{StreamExt, TryStreamExt};
use serde_json::json;

use crate::entry::ListedEntryKind;
use crate::listing::EntryStream;
use crate::s3::{ObjectRemoval, RemoteObject};
use crate::session::ClientSession;

/// Maximum number of keys in a DeleteObjects request.
pub const MAX_DELETE_BATCH: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RemovalGuard {
    None,
    /// Keep an object that was overwritten since it was listed.
    OnlyIfUnchanged,
}

/// Removes objects, versions or uploads, and reports each as `action` or as an error.
pub async fn remove_and_report_entries(
    session: &ClientSession,
    folder: &RemoteObject,
    entries: EntryStream<'_>,
    guard: RemovalGuard,
    action: &str,
) -> Result<()> {
    let report = |object: &RemoteObject, error: Option<Error>| {
        let text = object.version.as_ref().map_or(object.to_string(), |id| format!("{object} ({id})"));
        match error {
            Some(error) => session.out.print_error_and_set_status(&error.context(text)),
            None => session.out.print_change_unless_quiet(
                action,
                &text,
                json!({ "target": object.to_string(), "id": object.version }),
            ),
        }
    };
    let mut batches = entries.try_chunks(MAX_DELETE_BATCH).map_err(|error| error.1).fuse();
    let mut next = batches.try_next().await?;
    while let Some(batch) = next {
        // Fetch the next batch before removing this one. The listing resumes from a version in this batch, and a store
        // may require that version to still exist.
        next = batches.try_next().await?;
        // The SDK sends DeleteObjects with a CRC32, which stores that need Content-MD5 reject, so delete one by one
        // there.
        let one_by_one = batch.len() == 1 || session.options.content_md5;
        let mut removals = Vec::new();
        for entry in batch {
            let object = entry.to_object_in(folder);
            let etag = entry.etag.filter(|_| guard == RemovalGuard::OnlyIfUnchanged && entry.id.is_none());
            if session.options.dry_run {
                report(&object, None);
            } else if entry.kind == ListedEntryKind::Upload {
                report(&object, object.abort_upload(&entry.id.unwrap_or_default()).await.err());
            } else if one_by_one || !is_xml_safe(&object.key) {
                report(&object, object.delete(etag).await.err());
            } else {
                removals.push(ObjectRemoval { object, etag });
            }
        }
        if !removals.is_empty() {
            let errors = folder.delete_many(&removals).await.with_context(|| folder.to_string())?;
            removals.iter().zip(errors).for_each(|(removal, error)| report(&removal.object, error));
        }
    }
    Ok(())
}

/// Returns whether every XML parser would accept the object key and leave it unchanged.
fn is_xml_safe(key: &str) -> bool {
    key.trim() == key && !key.contains(char::is_control) && !key.contains(['\u{fffe}', '\u{ffff}'])
}
