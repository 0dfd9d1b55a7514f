//! State shared within one client command: options, output, and a connection to each store in use.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_client_arguments::Common;
use cairn_cli_common::place::looks_remote;

use crate::alias::{self, Aliases};
use crate::names::Names;
use crate::output::Output;
use crate::place::{Parsed, Place, parse};
use crate::s3::{Object, Store};

/// Timeout for aborting a multipart upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Session {
    pub options: Common,
    pub out: Rc<Output>,
    pub names: Arc<Names>,
    /// Multipart uploads that cannot be resumed, by upload ID. They are aborted unless they complete.
    pub open_uploads: RefCell<HashMap<String, Object>>,
    aliases: Aliases,
    stores: RefCell<HashMap<String, Arc<Store>>>,
    /// Path arguments that were already checked, for their names key or for a likely mistake.
    probed: RefCell<HashSet<String>>,
}

impl Session {
    /// Creates the state of one command, and loads the aliases and the `--names-key` file.
    ///
    /// # Errors
    /// The aliases or the `--names-key` file cannot be read.
    pub fn new(options: Common, out: Rc<Output>) -> Result<Self> {
        let (names, aliases) = (Arc::new(Names::load(options.names_key.as_deref())?), alias::load()?);
        options.alias.as_deref().map(cairn_cli_common::alias::find).transpose()?;
        Ok(Self {
            options,
            out,
            names,
            aliases,
            open_uploads: RefCell::default(),
            stores: RefCell::default(),
            probed: RefCell::default(),
        })
    }

    /// Returns whether the command must ask before it destroys anything.
    pub fn must_ask(&self) -> bool {
        !self.options.dry_run && cairn_cli_common::confirm::must_ask(self.options.yes)
    }

    pub fn parallel(&self) -> usize {
        self.options.parallel.into()
    }

    /// Resolves a path argument. Unlike [`Self::place`], accepts a path without a bucket, which names the store itself.
    pub async fn place_or_store(&self, text: &str) -> Result<Place> {
        let (alias, bucket, key) = match parse(text, &self.aliases)? {
            Parsed::Local => {
                if looks_remote(text) && !Path::new(text).exists() && self.probed.borrow_mut().insert(text.to_owned()) {
                    self.out.warn(&format!("{text} is the local path ./{text}; for another store, write ALIAS/BUCKET"));
                }
                return Ok(Place::Local(text.into()));
            }
            Parsed::Remote { alias, bucket, key } => (alias, bucket.to_owned(), key.to_owned()),
        };
        let alias = alias.or(self.options.alias.as_deref());
        let label = alias.map_or("s3://".to_owned(), |alias| format!("{alias}/"));
        let known = self.stores.borrow().get(&label).cloned();
        let store = match known {
            Some(store) => store,
            None => {
                let alias = alias.and_then(|name| self.aliases.get(name));
                Arc::new(
                    Box::pin(Store::connect(label.clone(), alias, &self.options, self.names.clone(), &self.out))
                        .await?,
                )
            }
        };
        self.stores.borrow_mut().insert(label, store.clone());
        let object = Object { store, bucket, key, version: None };
        if !object.bucket.is_empty() && self.probed.borrow_mut().insert(text.to_owned()) {
            Box::pin(self.choose_names_key(&object)).await?;
        }
        Ok(Place::Remote(object))
    }

    /// Selects, among the keys derived from the `--names-key` file, the one that encrypted the existing names at
    /// `place`.
    async fn choose_names_key(&self, place: &Object) -> Result<()> {
        let Some(index) = place.derivation_in_use().await.with_context(|| format!("cannot list {place}"))? else {
            return Ok(());
        };
        ensure!(
            self.names.choose(index),
            "{place} and another path of this command use different forms of --names-key (with and without a byte \
             order mark or comment); copy through a local directory, one path per command"
        );
        if self.names.derivations().get(index).is_some_and(|derivation| !derivation.is_bare) {
            self.out.warn(&format!(
                "using the old form of --names-key for {place}, which includes a byte order mark or comment of the \
                 key file; do not edit the file's comments"
            ));
        }
        Ok(())
    }

    /// Resolves a path argument to a local path, a bucket, or a path in a bucket.
    pub async fn place(&self, text: &str) -> Result<Place> {
        let place = self.place_or_store(text).await?;
        let no_bucket = place.remote().is_some_and(|object| object.bucket.is_empty());
        ensure!(!no_bucket, "{text} names no bucket; `cairn ls {text}` lists the buckets");
        Ok(place)
    }

    /// Like [`Self::place`], but rejects local paths.
    pub async fn remote(&self, text: &str) -> Result<Object> {
        match self.place(text).await? {
            Place::Remote(object) => Ok(object),
            Place::Local(_) => bail!("{text} does not start with s3:// or an alias; see `cairn alias list`"),
        }
    }

    /// Aborts the multipart upload `id` if it is in `open_uploads`. A failure is only a warning.
    pub async fn abort(&self, id: &str) {
        let Some(object) = self.open_uploads.borrow_mut().remove(id) else { return };
        if !matches!(tokio::time::timeout(ABORT_TIMEOUT, object.abort_upload(id)).await, Ok(Ok(()))) {
            self.out.warn(&format!("parts may be left behind; `cairn rm --incomplete {object}` removes them"));
        }
    }

    pub async fn close(&self) {
        let open: Vec<String> = self.open_uploads.borrow().keys().cloned().collect();
        futures::future::join_all(open.iter().map(|id| self.abort(id))).await;
        if self.names.saw_foreign_name() {
            self.out.warn("skipped objects that were stored with another --names-key or with none");
        }
    }
}
