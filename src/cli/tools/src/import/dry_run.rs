//! `cairn import --dry-run`: records the changes that the import would make.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_cli_common::store::{RemoteRequest, RemoteStore};
use http::Method;
use parking_lot::Mutex;

/// Maximum number of changes of each kind that are listed individually.
const MAX_LISTED_CHANGES: usize = 100;

/// A kind of change, in the order of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportAction {
    ImportIdentity,
    DisableUser,
    CreateBucket,
    Configure,
    Copy,
    Update,
    Repair,
    Delete,
}

impl ImportAction {
    fn verb(self) -> &'static str {
        match self {
            Self::ImportIdentity => "import",
            Self::DisableUser => "disable user",
            Self::CreateBucket => "create bucket",
            Self::Configure => "configure",
            Self::Copy => "copy",
            Self::Update => "update",
            Self::Repair => "repair",
            Self::Delete => "delete",
        }
    }
}

/// For each kind of change, its first subjects in byte order and the number of further ones.
#[derive(Default)]
pub struct DryRunPlan(Mutex<BTreeMap<ImportAction, (BTreeSet<String>, u64)>>);

impl DryRunPlan {
    pub fn add(&self, action: ImportAction, subject: String) {
        let mut changes = self.0.lock();
        let (listed, more) = changes.entry(action).or_default();
        listed.insert(subject);
        if listed.len() > MAX_LISTED_CHANGES {
            listed.pop_last();
            *more += 1;
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (action, (listed, more)) in &*self.0.lock() {
            lines.extend(listed.iter().map(|subject| format!("{} {subject}", action.verb())));
            lines.extend((*more > 0).then(|| format!("{} {more} more, which are not listed", action.verb())));
        }
        lines
    }
}

/// Returns whether an existing bucket is known to belong to another user than the caller. A real import learns this by
/// trying to create the bucket.
pub async fn probe_has_other_owner(store: &RemoteStore, bucket: &str) -> bool {
    let acl = RemoteRequest { bucket, query: vec![("acl", String::new())], ..RemoteRequest::default() };
    let list = RemoteRequest { query: vec![("max-buckets", "1".to_owned())], ..RemoteRequest::default() };
    matches!((fetch_owner_id(store, acl).await, fetch_owner_id(store, list).await), (Ok(Some(owner)), Ok(Some(caller))) if owner != caller)
}

/// Returns the owner's ID in the response to a GET request.
async fn fetch_owner_id(store: &RemoteStore, request: RemoteRequest<'_>) -> Result<Option<String>> {
    let document = store.fetch_document(&RemoteRequest { method: Method::GET, ..request }).await?;
    let document = String::from_utf8_lossy(&document);
    let id = document.split_once("<Owner>").and_then(|(_, rest)| rest.split_once("<ID>")?.1.split_once("</ID>"));
    Ok(id.map(|(id, _)| id.to_owned()))
}
