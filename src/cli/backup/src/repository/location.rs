//! A location that may hold a repository. A backup examines it before it writes anything there.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::errln;

use super::header::RepositoryHeader;
use super::keys::RepositorySecret;
use super::layout::HEADER_NAMES;
use super::medium::RepositoryMedium;
use super::{Repository, RepositoryOptions};
use crate::place::RepositoryAddress;

pub(crate) struct RepositoryLocation<'a> {
    medium: RepositoryMedium,
    header: Option<RepositoryHeader>,
    secret: RepositorySecret,
    key_file: &'a Path,
}

impl<'a> RepositoryLocation<'a> {
    /// Reads the key file, and the repository's header if there is one. A place that is likely a mistake is accepted
    /// only if it already holds a repository.
    pub async fn read_key_and_header(place: RepositoryAddress<'_>, options: &'a RepositoryOptions) -> Result<Self> {
        let key_file = options.key_file.as_deref().context("`--key-file` is required")?;
        let secret = RepositorySecret::read(key_file)?;
        let medium = RepositoryMedium::new(place, options)?;
        let header = RepositoryHeader::read(&medium).await?;
        if let Some(mistake) = place.likely_mistake() {
            ensure!(header.is_some(), "{mistake}");
            errln!("warning: {mistake}");
        }
        Ok(Self { medium, header, secret, key_file })
    }

    pub fn has_repository(&self) -> bool {
        self.header.is_some()
    }

    /// Returns the absolute path or the URL. Clusters store its hash, so its form must not change.
    pub fn address(&self) -> Result<String> {
        self.medium.address()
    }

    /// Returns the id of the Cairn cluster that the location is in, if it is in one.
    pub async fn fetch_hosting_cluster_id(&self) -> Result<Option<String>> {
        self.medium.fetch_hosting_cluster_id().await
    }

    pub fn open(self) -> Result<Repository> {
        let Self { medium, header, secret, key_file } = self;
        let header = header.with_context(|| format!("{medium} holds no backups: it has no {}", HEADER_NAMES[0]))?;
        let wrong_key = || format!("wrong key: the backups in {medium} were not made with {}", key_file.display());
        let keys = Arc::new(header.derive_keys_if_valid(&secret)?.with_context(wrong_key)?);
        Ok(Repository { medium, header, keys, faulty_blocks: Arc::default() })
    }

    /// Like [`Self::open`], but starts a repository if the location is empty.
    pub async fn open_or_create_and_fix_header(mut self) -> Result<Repository> {
        if self.header.is_none() {
            self.header = Some(RepositoryHeader::create(&self.medium, &self.secret).await?);
        }
        let repository = self.open()?;
        repository.header.repair_copies(&repository.medium).await?;
        Ok(repository)
    }
}

impl fmt::Display for RepositoryLocation<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.medium.fmt(formatter)
    }
}
