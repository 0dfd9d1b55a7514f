//! Copies, moves or compares one file or object, encrypting or decrypting it as needed.
//!
//! A file that changes while it is read creates no object. One that changes after that, but before the store responds,
//! is uploaded again. After three attempts (one with `mv` or `--no-clobber`), the transfer fails and the outdated
//! object stays. `mv` removes only an unchanged source: it checks `If-Match` for an object, and the inode, size and
//! modification time for a file.

use std::cell::OnceCell;
use std::fs;
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::arguments::ClientWriteOptions;
use crate::checksum::{ChecksumMismatch, Crc64};
use crate::encryption::{AgeKeys, ENCRYPTION_METADATA_KEY, PLAIN_SIZE_METADATA_KEY};
use crate::entry::ListedEntry;
use crate::local::{self, PartialDownload};
use crate::pipe::{self, ByteChunkStream};
use crate::place::ClientPath;
use crate::s3::{ClientWriteCondition, RemoteHead, RemoteObject, WriteAttributes};
use crate::session::ClientSession;
use crate::upload::ObjectUpload;
use crate::{download, output};

/// Maximum concurrent transfers of multipart objects. Each holds up to `--parallel` parts in memory.
const MAX_LARGE_TRANSFERS: usize = 2;

/// Maximum number of times that a file is uploaded if it keeps changing during the upload.
const MAX_UPLOAD_ATTEMPTS: usize = 3;

/// A file or an object as it was at one moment. Reading it fails if it has changed since.
pub enum OpenedEntry {
    File { path: PathBuf, fingerprint: String, size: u64 },
    Object(RemoteObject, RemoteHead),
}

impl OpenedEntry {
    pub async fn stat_file_or_object(folder: &ClientPath, name: &str, version: Option<String>) -> Result<Self> {
        match folder.join(name) {
            ClientPath::Local(path) => {
                let file = fs::metadata(&path)?;
                Ok(Self::File { path: path.into(), fingerprint: local::file_fingerprint(&file), size: file.len() })
            }
            ClientPath::Remote(object) => {
                let object = RemoteObject { version, ..object };
                let head = Box::pin(object.head()).await?;
                Ok(Self::Object(object, head))
            }
        }
    }

    pub fn size(&self) -> u64 {
        match self {
            Self::File { size, .. } | Self::Object(_, RemoteHead { size, .. }) => *size,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Object(_, head) if head.attributes.metadata.contains_key(ENCRYPTION_METADATA_KEY))
    }

    /// Returns the size of a file, or the plaintext size of an encrypted object that records it.
    pub fn plain_size(&self) -> Option<u64> {
        match self {
            Self::File { size, .. } => Some(*size),
            Self::Object(_, head) => head.attributes.metadata.get(PLAIN_SIZE_METADATA_KEY)?.parse().ok(),
        }
    }

    /// Returns a fingerprint that changes whenever the content does.
    fn fingerprint(&self) -> String {
        match self {
            Self::File { fingerprint, .. } => fingerprint.clone(),
            Self::Object(_, head) => json!([head.etag, head.size, head.checksum]).to_string(),
        }
    }
}

/// An entry of the folder `source_folder`, to be copied to `target_name` in the folder `target_folder`.
pub struct CopyJob {
    pub source_folder: ClientPath,
    pub entry: ListedEntry,
    pub target_folder: ClientPath,
    pub target_name: String,
    /// The file as a download wrote it. Set when the download completes.
    pub downloaded_file: OnceCell<ListedEntry>,
}

pub struct TransferContext<'a> {
    session: &'a ClientSession,
    write_options: &'a ClientWriteOptions,
    pub keys: Arc<AgeKeys>,
    large_transfer_slots: Semaphore,
}

impl<'a> TransferContext<'a> {
    /// Loads the encryption keys and checks that they suit the direction. `is_upload` is whether the target is remote.
    pub fn new(session: &'a ClientSession, write_options: &'a ClientWriteOptions, is_upload: bool) -> Result<Self> {
        let keys = AgeKeys::load_or_prompt(&write_options.encrypt_to, &write_options.secrets, is_upload)?;
        // Reject keys that would have no effect, because a user who passes one does not expect plaintext at the target.
        if is_upload {
            ensure!(
                keys.can_encrypt() || !keys.can_decrypt(),
                "--identity alone would store plain text; add --encrypt-to"
            );
        } else {
            ensure!(
                !keys.can_encrypt(),
                "--encrypt-to is for uploads, and the target is local; see `cairn alias list`"
            );
        }
        Ok(Self { session, write_options, keys, large_transfer_slots: Semaphore::new(MAX_LARGE_TRANSFERS) })
    }

    /// Checks that the command's options allow copying from `source` to `target`.
    ///
    /// # Errors
    /// These options do not allow a copy between the two places.
    pub fn check_source_and_target(&self, source: &ClientPath, target: &ClientPath) -> Result<()> {
        if source.as_remote().is_none() {
            let advice = "write s3://BUCKET/KEY, or see `cairn alias list`";
            ensure!(target.as_remote().is_some(), "both {source} and {target} are local; {advice}");
            let names_only = self.session.options.names_key.is_some() && !self.keys.can_encrypt();
            ensure!(!names_only, "--names-key alone would store plain text; add --encrypt-to or --passphrase");
        }
        // A mistyped alias must not become a directory.
        if let ClientPath::Local(path) = target
            && let [Component::Normal(first), _, ..] = Path::new(path).components().collect::<Vec<_>>()[..]
        {
            let advice = format!("see `cairn alias list`, or write ./{path}");
            ensure!(Path::new(first).exists(), "{} is neither an alias nor a directory; {advice}", first.display());
        }
        Ok(())
    }

    /// Whether existing files and objects at the target may be overwritten.
    pub fn may_overwrite(&self) -> bool {
        !self.write_options.no_clobber
    }

    /// Copies the job's entry and prints the change. If `is_move` is set, removes the source once the copy is verified.
    pub async fn copy_or_move_entry(&self, job: &CopyJob, is_move: bool) -> Result<()> {
        let source = job.source_folder.join(&job.entry.name);
        let target = job.target_folder.join(&job.target_name);
        let text = format!("{source} -> {target}");
        let mut json = json!({ "source": source.to_string(), "target": target.to_string(), "size": job.entry.size });
        if self.should_skip_existing(&target).await.context(text.clone())? {
            self.session.out.get_or_show_progress_bar().dec_length(job.entry.size);
            self.session.out.print_change_unless_quiet("skip", &format!("{target} exists"), json);
            return Ok(());
        }
        if !self.session.options.dry_run {
            json["verified"] = Box::pin(self.copy_or_move(job, is_move)).await.context(text.clone())?.into();
        } else if target.as_remote().is_none() && !job.entry.is_folder_marker() {
            local::ensure_safe_file_name(&job.target_name).context(text.clone())?;
        }
        let action = match (&source, &target) {
            _ if is_move => "move",
            (ClientPath::Local(_), _) => "upload",
            (_, ClientPath::Local(_)) => "download",
            _ => "copy",
        };
        self.session.out.print_change_unless_quiet(
            action,
            &format!("{text} ({})", output::format_size(job.entry.size)),
            json,
        );
        Ok(())
    }

    async fn should_skip_existing(&self, target: &ClientPath) -> Result<bool> {
        Ok(self.write_options.no_clobber
            && match target {
                ClientPath::Local(path) => fs::symlink_metadata(path).is_ok(),
                ClientPath::Remote(object) => Box::pin(object.head_if_exists()).await?.is_some(),
            })
    }

    async fn acquire_permit_if_large(&self, size: u64) -> Result<Option<SemaphorePermit<'_>>> {
        Ok(if size > self.session.options.part_size { Some(self.large_transfer_slots.acquire().await?) } else { None })
    }

    /// Copies or moves one entry, and returns whether the copy was verified.
    async fn copy_or_move(&self, job: &CopyJob, is_move: bool) -> Result<bool> {
        let permit = self.acquire_permit_if_large(job.entry.size).await?;
        let source =
            OpenedEntry::stat_file_or_object(&job.source_folder, &job.entry.name, job.entry.id.clone()).await?;
        let is_marker = job.entry.is_folder_marker() && source.size() == 0;
        let is_verified = match (&source, job.target_folder.join(&job.target_name)) {
            (OpenedEntry::Object(object, head), ClientPath::Remote(target)) => {
                let same_name = (&object.bucket, &object.key) == (&target.bucket, &target.key);
                let onto_itself = (is_move || self.keys.can_encrypt())
                    && same_name
                    && probe_is_same_bucket(object, head, &target).await?;
                ensure!(!(is_move && onto_itself), "source and target are the same object");
                // An explicitly named version is meant to replace whatever is current.
                let expected_etag = (onto_itself && object.version.is_none()).then(|| head.etag.clone());
                Box::pin(self.copy_between_objects(&source, object, head, &target, is_marker, expected_etag)).await?
            }
            (OpenedEntry::File { .. }, ClientPath::Remote(target)) => {
                Box::pin(self.upload_file_until_unchanged(&source, &target, job, is_move)).await?
            }
            (_, ClientPath::Local(_)) if is_marker => {
                local::create_folders(&job.target_folder.local_path(), &job.target_name).map(|()| true)?
            }
            (OpenedEntry::Object(object, head), ClientPath::Local(_)) => {
                Box::pin(self.download(&source, object, head, job)).await?
            }
            (OpenedEntry::File { .. }, ClientPath::Local(_)) => bail!("the source and the target are both local"),
        };
        drop(permit);
        if is_move {
            Box::pin(self.verify_copy_and_remove_source(job, source, is_verified))
                .await
                .context("copied, but the source is kept")?;
        }
        Ok(is_verified || is_move)
    }

    /// Uploads a file, and uploads it again if it changed in the meantime. Otherwise a file edited after it was read,
    /// but before the object was created, would be older than the object, and `sync` would never send the edit. `mv`
    /// does not upload again; it fails when it tries to remove the changed file.
    async fn upload_file_until_unchanged(
        &self,
        first: &OpenedEntry,
        target: &RemoteObject,
        job: &CopyJob,
        is_move: bool,
    ) -> Result<bool> {
        let mut edited_file = None;
        for _ in 0..if self.may_overwrite() { MAX_UPLOAD_ATTEMPTS } else { 1 } {
            let file = edited_file.as_ref().unwrap_or(first);
            let body = self.stream_content(file).await?;
            let attributes = guess_attributes(&[&target.key, &job.entry.name]);
            let is_verified =
                self.upload_stream(body, target, attributes, Some(file.size()), Some(file.fingerprint()), None).await?;
            let current_file = OpenedEntry::stat_file_or_object(&job.source_folder, &job.entry.name, None).await.ok();
            let Some(current_file) =
                current_file.filter(|current_file| !is_move && current_file.fingerprint() != file.fingerprint())
            else {
                return Ok(is_verified);
            };
            self.session.out.get_or_show_progress_bar().inc_length(current_file.size());
            edited_file = Some(current_file);
        }
        bail!("the file was changed while it was sent, and the object is out of date; use `cp` or `sync --checksum`")
    }

    async fn verify_copy_and_remove_source(&self, job: &CopyJob, source: OpenedEntry, is_verified: bool) -> Result<()> {
        if !is_verified {
            let copy = OpenedEntry::stat_file_or_object(&job.target_folder, &job.target_name, None).await?;
            ensure!(self.has_same_content(&source, &copy).await?, ChecksumMismatch);
        }
        match source {
            OpenedEntry::File { fingerprint, .. } => {
                local::remove_if_unchanged(&job.source_folder.local_path(), &job.entry.name, &fingerprint)
            }
            OpenedEntry::Object(object, head) => object.delete(Some(head.etag)).await,
        }
    }

    async fn copy_between_objects(
        &self,
        source: &OpenedEntry,
        object: &RemoteObject,
        head: &RemoteHead,
        target: &RemoteObject,
        is_marker: bool,
        expected_etag: Option<String>,
    ) -> Result<bool> {
        let mut attributes = object.fetch_attributes(head).await?;
        if object.bucket != target.bucket || object.store.endpoint != target.store.endpoint {
            // The target bucket decides the storage class and server-side encryption.
            attributes =
                WriteAttributes { storage_class: None, server_side_encryption: None, kms_key_id: None, ..attributes };
        }
        if is_marker {
            return target.put(bytes::Bytes::new(), &attributes, &ClientWriteCondition::Any).await;
        }
        if self.keys.can_encrypt() {
            self.reject_if_undecryptable(source)?;
            // Drop the attributes that may reveal the content or its name, because they would be stored unencrypted.
            (attributes.content_disposition, attributes.website_redirect) = (None, None);
            attributes.metadata.clear();
        } else if Arc::ptr_eq(&object.store, &target.store) {
            let is_verified = self.prepare_upload(target, attributes).copy_from(object, head).await?;
            self.session.out.get_or_show_progress_bar().inc(head.size);
            return Ok(is_verified);
        }
        let size = if self.keys.can_decrypt() { source.plain_size() } else { Some(head.size) };
        let is_confirmed = self
            .upload_stream(
                self.stream_content(source).await?,
                target,
                attributes,
                size,
                Some(source.fingerprint()),
                expected_etag,
            )
            .await?;
        Ok(is_confirmed && (head.checksum.is_some() || self.keys.can_decrypt()))
    }

    /// Prepares an upload, with the command-line options overriding `attributes`.
    fn prepare_upload(&self, target: &'a RemoteObject, mut attributes: WriteAttributes) -> ObjectUpload<'a> {
        attributes.content_type = self.write_options.content_type.clone().or(attributes.content_type);
        attributes.cache_control = self.write_options.cache_control.clone().or(attributes.cache_control);
        attributes.storage_class = self.write_options.storage_class.clone().or(attributes.storage_class);
        attributes.metadata.extend(self.write_options.metadata.iter().cloned());
        let condition =
            if self.write_options.no_clobber { ClientWriteCondition::Absent } else { ClientWriteCondition::Any };
        ObjectUpload { session: self.session, target, attributes, condition }
    }

    /// Uploads a stream, encrypting it if requested. Returns whether the store confirmed the checksum. If `expected_etag`
    /// holds an ETag, the write succeeds only if the target still has that ETag.
    async fn upload_stream(
        &self,
        mut body: ByteChunkStream,
        target: &RemoteObject,
        mut attributes: WriteAttributes,
        size: Option<u64>,
        mut fingerprint: Option<String>,
        expected_etag: Option<String>,
    ) -> Result<bool> {
        if self.keys.can_encrypt() {
            // Each attempt uses a new file key that is not saved, so an encrypted upload cannot be resumed.
            (body, fingerprint) = (self.keys.clone().encrypt(body), None);
            (attributes.content_type, attributes.content_encoding) = (None, None);
            attributes.metadata.insert(ENCRYPTION_METADATA_KEY.to_owned(), "age".to_owned());
            attributes.metadata.extend(size.map(|size| (PLAIN_SIZE_METADATA_KEY.to_owned(), size.to_string())));
        }
        let mut upload = self.prepare_upload(target, attributes);
        upload.condition = expected_etag.map_or(upload.condition, ClientWriteCondition::ETag);
        Box::pin(upload.send_stream(body, size, fingerprint)).await
    }

    /// Uploads standard input, and reports it.
    pub async fn upload_stdin(&self, target: &RemoteObject) -> Result<()> {
        let mut json = json!({ "source": "-", "target": target.to_string() });
        ensure!(
            !self.should_skip_existing(&ClientPath::Remote(target.clone())).await?,
            "the object already exists, and --no-clobber was given"
        );
        if !self.session.options.dry_run {
            let progress = self.session.out.get_or_show_progress_bar().clone();
            let input = pipe::stream_from_writer(|writer| Ok(io::copy(&mut io::stdin(), writer).map(drop)?));
            let input = input.inspect_ok(move |bytes| progress.inc_length(bytes.len() as u64)).boxed();
            json["verified"] =
                self.upload_stream(input, target, guess_attributes(&[&target.key]), None, None, None).await?.into();
        }
        self.session.out.print_change_unless_quiet("upload", &format!("- -> {target}"), json);
        Ok(())
    }

    async fn download(
        &self,
        source: &OpenedEntry,
        object: &RemoteObject,
        head: &RemoteHead,
        job: &CopyJob,
    ) -> Result<bool> {
        self.reject_if_undecryptable(source)?;
        let decrypts = self.keys.can_decrypt();
        let progress = self.session.out.get_or_show_progress_bar();
        // Reuse data from an earlier run only if a checksum will verify it.
        let resumable = !decrypts && head.checksum.is_some() && head.size > self.session.options.part_size;
        let fingerprint = resumable.then(|| blake3::hash(source.fingerprint().as_bytes()));
        // Stay on this thread, so that no job sees a directory that another has created but not yet synced.
        let mut partial = PartialDownload::resume_or_create(
            local::check_path_and_create_parents(&job.target_folder.local_path(), &job.target_name)?,
            fingerprint,
            decrypts,
        )?;
        let write_result = async {
            let mut file = partial.clone_file()?;
            progress.dec_length(file.metadata()?.len());
            let mut body = self.decrypt_if_configured(
                download::stream_object(self.session, object, head, Some(partial.clone_file()?)).await?,
            );
            while let Some(bytes) = body.try_next().await? {
                progress.inc(bytes.len() as u64);
                file = pipe::run_blocking(move || Ok(file.write_all(&bytes).map(|()| file)?)).await?;
            }
            anyhow::Ok(())
        };
        let write_result = write_result.await;
        partial.keep_on_drop &= !write_result.as_ref().is_err_and(|error| error.is::<ChecksumMismatch>());
        write_result?;
        let modified = head.modified;
        let replace = self.may_overwrite();
        let file = pipe::run_blocking(move || partial.rename_into_place(modified, replace)).await?;
        let _ = job.downloaded_file.set(ListedEntry::from_file(job.target_name.clone(), &file)?);
        Ok(head.checksum.is_some() || decrypts)
    }

    /// Rejects an encrypted source unless the user gave an identity, a passphrase or `--raw`.
    ///
    /// # Errors
    /// The source is encrypted, and its ciphertext would be mistaken for the content.
    pub fn reject_if_undecryptable(&self, source: &OpenedEntry) -> Result<()> {
        let readable = !source.is_encrypted() || self.keys.can_decrypt() || self.write_options.secrets.raw;
        ensure!(
            readable,
            "cannot read the object, because it is encrypted; pass --identity FILE or --passphrase, \
             or --raw for the age file itself"
        );
        Ok(())
    }

    fn decrypt_if_configured(&self, body: ByteChunkStream) -> ByteChunkStream {
        if self.keys.can_decrypt() { self.keys.clone().decrypt(body) } else { body }
    }

    /// Streams a file or object. If the user gave identities, every object is decrypted, even one whose metadata does
    /// not mark it as encrypted, because an untrusted store could remove that mark.
    pub async fn stream_content(&self, source: &OpenedEntry) -> Result<ByteChunkStream> {
        match source {
            OpenedEntry::File { path, fingerprint, .. } => {
                Ok(local::stream_unchanged_file(path.clone(), fingerprint.clone()))
            }
            OpenedEntry::Object(object, head) => {
                Ok(self.decrypt_if_configured(download::stream_object(self.session, object, head, None).await?))
            }
        }
    }

    /// Returns whether two files or objects have the same content. Uses stored checksums if possible, and otherwise
    /// reads the content.
    pub async fn has_same_content(&self, one: &OpenedEntry, other: &OpenedEntry) -> Result<bool> {
        ensure!(
            self.keys.can_decrypt() || !self.keys.can_encrypt(),
            "comparing with encrypted objects requires --identity"
        );
        if let (OpenedEntry::Object(_, one), OpenedEntry::Object(_, other)) = (one, other)
            && one.checksum.is_some()
            && (one.size, &one.checksum) == (other.size, &other.checksum)
        {
            return Ok(true);
        }
        let _permit = self.acquire_permit_if_large(one.size()).await?;
        Ok(self.get_or_compute_size_and_crc64(one).await? == self.get_or_compute_size_and_crc64(other).await?)
    }

    async fn get_or_compute_size_and_crc64(&self, source: &OpenedEntry) -> Result<(u64, Crc64)> {
        if let OpenedEntry::Object(_, head) = source
            && let Some(crc) = head.crc64().filter(|_| !self.keys.can_decrypt())
        {
            return Ok((head.size, crc));
        }
        let mut body = self.stream_content(source).await?;
        let mut size = 0;
        let mut crc = Crc64::default();
        while let Some(bytes) = body.try_next().await? {
            size += bytes.len() as u64;
            crc = crc.combine(Crc64::compute(&bytes), bytes.len() as u64);
        }
        Ok((size, crc))
    }
}

/// Returns attributes with the content type of the first name that has a known extension.
fn guess_attributes(names: &[&str]) -> WriteAttributes {
    let content_type = names.iter().find_map(|name| mime_guess::from_path(name).first_raw());
    WriteAttributes { content_type: content_type.map(str::to_owned), ..WriteAttributes::default() }
}

/// Returns whether `object` and `other`, whose buckets have the same name, are in the same bucket. Two URLs may lead to
/// one store, so the buckets count as the same if both show `object` with the same ETag, time and version.
pub async fn probe_is_same_bucket(object: &RemoteObject, head: &RemoteHead, other: &RemoteObject) -> Result<bool> {
    if object.store.endpoint == other.store.endpoint {
        return Ok(true);
    }
    let identity_of = |head: &RemoteHead| (head.etag.clone(), head.modified, head.version.clone());
    let other_head = Box::pin(other.with_key(&object.key).head_if_exists()).await?;
    // Check that the object is unchanged, because a write between the two requests would make one store look like two.
    ensure!(
        identity_of(&Box::pin(object.head()).await?) == identity_of(head),
        "{object} was changed concurrently; try again"
    );
    Ok(other_head.as_ref().map(identity_of) == Some(identity_of(head)))
}
