//! State shared within one client command: options, output, and a connection to each store in use.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::place::looks_remote;

use crate::alias::{self, EndpointAliases};
use crate::arguments::ClientOptions;
use crate::names::NameCipher;
use crate::output::ClientOutput;
use crate::place::{ClientPath, ParsedPath, parse_path_argument};
use crate::s3::{RemoteObject, SdkStore};

/// Timeout for aborting a multipart upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ClientSession {
    pub options: ClientOptions,
    pub out: Rc<ClientOutput>,
    pub names: Arc<NameCipher>,
    /// Multipart uploads that cannot be resumed, by upload ID. They are aborted unless they complete.
    pub open_uploads: RefCell<HashMap<String, RemoteObject>>,
    aliases: EndpointAliases,
    stores: RefCell<HashMap<String, Arc<SdkStore>>>,
    /// Path arguments that were already checked, for their names key or for a likely mistake.
    checked_paths: RefCell<HashSet<String>>,
}

impl ClientSession {
    /// Creates the state of one command, and loads the aliases and the `--names-key` file.
    ///
    /// # Errors
    /// The aliases or the `--names-key` file cannot be read.
    pub fn new(options: ClientOptions, out: Rc<ClientOutput>) -> Result<Self> {
        let names = Arc::new(NameCipher::load(options.names_key.as_deref())?);
        let aliases = alias::load_all()?;
        options.alias.as_deref().map(cairn_cli_common::alias::load_by_name).transpose()?;
        Ok(Self {
            options,
            out,
            names,
            aliases,
            open_uploads: RefCell::default(),
            stores: RefCell::default(),
            checked_paths: RefCell::default(),
        })
    }

    /// Returns whether the command must ask before it destroys anything.
    pub fn needs_confirmation(&self) -> bool {
        !self.options.dry_run && cairn_cli_common::confirm::needs_confirmation(self.options.yes)
    }

    pub fn parallelism(&self) -> usize {
        self.options.parallel.into()
    }

    /// Resolves a path argument. Unlike [`Self::resolve_path`], accepts a path without a bucket, which names the store itself.
    pub async fn resolve_path_or_store(&self, text: &str) -> Result<ClientPath> {
        let (alias, bucket, key) = match parse_path_argument(text, &self.aliases)? {
            ParsedPath::Local => {
                if looks_remote(text)
                    && !Path::new(text).exists()
                    && self.checked_paths.borrow_mut().insert(text.to_owned())
                {
                    self.out.warn(&format!("{text} is the local path ./{text}; for another store, write ALIAS/BUCKET"));
                }
                return Ok(ClientPath::Local(text.into()));
            }
            ParsedPath::Remote { alias, bucket, key } => (alias, bucket.to_owned(), key.to_owned()),
        };
        let alias = alias.or(self.options.alias.as_deref());
        let label = alias.map_or("s3://".to_owned(), |alias| format!("{alias}/"));
        let cached_store = self.stores.borrow().get(&label).cloned();
        let store = match cached_store {
            Some(store) => store,
            None => {
                let alias = alias.and_then(|name| self.aliases.get(name));
                Arc::new(
                    Box::pin(SdkStore::create_client(
                        label.clone(),
                        alias,
                        &self.options,
                        self.names.clone(),
                        &self.out,
                    ))
                    .await?,
                )
            }
        };
        self.stores.borrow_mut().insert(label, store.clone());
        let object = RemoteObject { store, bucket, key, version: None };
        if !object.bucket.is_empty() && self.checked_paths.borrow_mut().insert(text.to_owned()) {
            Box::pin(self.detect_and_set_names_key(&object)).await?;
        }
        Ok(ClientPath::Remote(object))
    }

    /// Selects, among the keys derived from the `--names-key` file, the one that encrypted the existing names at
    /// `place`.
    async fn detect_and_set_names_key(&self, place: &RemoteObject) -> Result<()> {
        let Some(index) = place.detect_names_key().await.with_context(|| format!("cannot list {place}"))? else {
            return Ok(());
        };
        ensure!(
            self.names.choose_derivation(index),
            "{place} and another path of this command use different forms of --names-key (with and without a byte \
             order mark or comment); copy through a local directory, one path per command"
        );
        if self.names.derived_keys().get(index).is_some_and(|derivation| !derivation.is_bare) {
            self.out.warn(&format!(
                "using the old form of --names-key for {place}, which includes a byte order mark or comment of the \
                 key file; do not edit the file's comments"
            ));
        }
        Ok(())
    }

    /// Resolves a path argument to a local path, a bucket, or a path in a bucket.
    pub async fn resolve_path(&self, text: &str) -> Result<ClientPath> {
        let place = self.resolve_path_or_store(text).await?;
        let no_bucket = place.as_remote().is_some_and(|object| object.bucket.is_empty());
        ensure!(!no_bucket, "{text} names no bucket; `cairn ls {text}` lists the buckets");
        Ok(place)
    }

    /// Like [`Self::resolve_path`], but rejects local paths.
    pub async fn resolve_remote(&self, text: &str) -> Result<RemoteObject> {
        match self.resolve_path(text).await? {
            ClientPath::Remote(object) => Ok(object),
            ClientPath::Local(_) => bail!("{text} does not start with s3:// or an alias; see `cairn alias list`"),
        }
    }

    /// Aborts the multipart upload `id` if it is in `open_uploads`. A failure is only a warning.
    pub async fn abort_open_upload(&self, id: &str) {
        let Some(object) = self.open_uploads.borrow_mut().remove(id) else { return };
        if !matches!(tokio::time::timeout(ABORT_TIMEOUT, object.abort_upload(id)).await, Ok(Ok(()))) {
            self.out.warn(&format!("parts may be left behind; `cairn rm --incomplete {object}` removes them"));
        }
    }

    pub async fn abort_uploads_and_warn_of_skips(&self) {
        let upload_ids: Vec<String> = self.open_uploads.borrow().keys().cloned().collect();
        futures::future::join_all(upload_ids.iter().map(|id| self.abort_open_upload(id))).await;
        if self.names.saw_foreign_name() {
            self.out.warn("skipped objects that were stored with another --names-key or with none");
        }
    }
}
