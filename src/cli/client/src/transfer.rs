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
use cairn_cli_client_arguments::WriteOptions;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::checksum::{Crc64, Mismatch};
use crate::encryption::{Keys, MARK, PLAIN_SIZE};
use crate::entry::Entry;
use crate::local::{self, Partial};
use crate::pipe::{self, Body};
use crate::place::Place;
use crate::s3::{Attributes, Condition, Head, Object};
use crate::session::Session;
use crate::upload::Upload;
use crate::{download, output};

/// Maximum concurrent transfers of multipart objects. Each holds up to `--parallel` parts in memory.
const MAX_LARGE_TRANSFERS: usize = 2;

/// Maximum number of times that a file is uploaded if it keeps changing during the upload.
const MAX_SENDS: usize = 3;

/// A file or an object as it was at one moment. Reading it fails if it has changed since.
pub enum Opened {
    File { path: PathBuf, stamp: String, size: u64 },
    Object(Object, Head),
}

impl Opened {
    pub async fn new(folder: &Place, name: &str, version: Option<String>) -> Result<Self> {
        match folder.join(name) {
            Place::Local(path) => {
                let file = fs::metadata(&path)?;
                Ok(Self::File { path: path.into(), stamp: local::stamp(&file), size: file.len() })
            }
            Place::Remote(object) => {
                let object = Object { version, ..object };
                let head = Box::pin(object.head()).await?;
                Ok(Self::Object(object, head))
            }
        }
    }

    pub fn size(&self) -> u64 {
        match self {
            Self::File { size, .. } | Self::Object(_, Head { size, .. }) => *size,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Object(_, head) if head.attributes.metadata.contains_key(MARK))
    }

    /// Returns the size of a file, or the plaintext size of an encrypted object that records it.
    pub fn plain_size(&self) -> Option<u64> {
        match self {
            Self::File { size, .. } => Some(*size),
            Self::Object(_, head) => head.attributes.metadata.get(PLAIN_SIZE)?.parse().ok(),
        }
    }

    /// Returns a fingerprint that changes whenever the content does.
    fn origin(&self) -> String {
        match self {
            Self::File { stamp, .. } => stamp.clone(),
            Self::Object(_, head) => json!([head.etag, head.size, head.checksum]).to_string(),
        }
    }
}

/// An entry of the folder `from`, to be copied to `name` in the folder `to`.
pub struct Job {
    pub from: Place,
    pub entry: Entry,
    pub to: Place,
    pub name: String,
    /// The file as a download wrote it. Set when the download completes.
    pub downloaded: OnceCell<Entry>,
}

pub struct Transfer<'a> {
    session: &'a Session,
    writing: &'a WriteOptions,
    pub keys: Arc<Keys>,
    large: Semaphore,
}

impl<'a> Transfer<'a> {
    /// Loads the encryption keys and checks that they suit the direction. `uploads` is whether the target is remote.
    pub fn new(session: &'a Session, writing: &'a WriteOptions, uploads: bool) -> Result<Self> {
        let keys = Keys::load(&writing.encrypt_to, &writing.secrets, uploads)?;
        // Reject keys that would have no effect, because a user who passes one does not expect plaintext at the target.
        if uploads {
            ensure!(keys.encrypts() || !keys.decrypts(), "--identity alone would store plain text; add --encrypt-to");
        } else {
            ensure!(!keys.encrypts(), "--encrypt-to is for uploads, and the target is local; see `cairn alias list`");
        }
        Ok(Self { session, writing, keys, large: Semaphore::new(MAX_LARGE_TRANSFERS) })
    }

    /// Checks that the command's options allow copying from `source` to `target`.
    ///
    /// # Errors
    /// These options do not allow a copy between the two places.
    pub fn check_route(&self, source: &Place, target: &Place) -> Result<()> {
        if source.remote().is_none() {
            let advice = "write s3://BUCKET/KEY, or see `cairn alias list`";
            ensure!(target.remote().is_some(), "both {source} and {target} are local; {advice}");
            let names_only = self.session.options.names_key.is_some() && !self.keys.encrypts();
            ensure!(!names_only, "--names-key alone would store plain text; add --encrypt-to or --passphrase");
        }
        // A mistyped alias must not become a directory.
        if let Place::Local(path) = target
            && let [Component::Normal(first), _, ..] = Path::new(path).components().collect::<Vec<_>>()[..]
        {
            let advice = format!("see `cairn alias list`, or write ./{path}");
            ensure!(Path::new(first).exists(), "{} is neither an alias nor a directory; {advice}", first.display());
        }
        Ok(())
    }

    /// Whether existing files and objects at the target may be overwritten.
    pub fn replaces(&self) -> bool {
        !self.writing.no_clobber
    }

    /// Copies the job's entry and prints the change. If `moves` is set, removes the source once the copy is verified.
    pub async fn run(&self, job: &Job, moves: bool) -> Result<()> {
        let (source, target) = (job.from.join(&job.entry.name), job.to.join(&job.name));
        let text = format!("{source} -> {target}");
        let mut json = json!({ "source": source.to_string(), "target": target.to_string(), "size": job.entry.size });
        if self.should_skip_existing(&target).await.context(text.clone())? {
            self.session.out.progress().dec_length(job.entry.size);
            self.session.out.change("skip", &format!("{target} exists"), json);
            return Ok(());
        }
        if !self.session.options.dry_run {
            json["verified"] = Box::pin(self.copy_or_move(job, moves)).await.context(text.clone())?.into();
        } else if target.remote().is_none() && !job.entry.is_folder_marker() {
            local::check_name(&job.name).context(text.clone())?;
        }
        let action = match (&source, &target) {
            _ if moves => "move",
            (Place::Local(_), _) => "upload",
            (_, Place::Local(_)) => "download",
            _ => "copy",
        };
        self.session.out.change(action, &format!("{text} ({})", output::size(job.entry.size)), json);
        Ok(())
    }

    async fn should_skip_existing(&self, target: &Place) -> Result<bool> {
        Ok(self.writing.no_clobber
            && match target {
                Place::Local(path) => fs::symlink_metadata(path).is_ok(),
                Place::Remote(object) => Box::pin(object.head_if_exists()).await?.is_some(),
            })
    }

    async fn permit_for(&self, size: u64) -> Result<Option<SemaphorePermit<'_>>> {
        Ok(if size > self.session.options.part_size { Some(self.large.acquire().await?) } else { None })
    }

    /// Copies or moves one entry, and returns whether the copy was verified.
    async fn copy_or_move(&self, job: &Job, moves: bool) -> Result<bool> {
        let room = self.permit_for(job.entry.size).await?;
        let source = Opened::new(&job.from, &job.entry.name, job.entry.id.clone()).await?;
        let is_marker = job.entry.is_folder_marker() && source.size() == 0;
        let verified = match (&source, job.to.join(&job.name)) {
            (Opened::Object(object, head), Place::Remote(target)) => {
                let same_name = (&object.bucket, &object.key) == (&target.bucket, &target.key);
                let onto_itself =
                    (moves || self.keys.encrypts()) && same_name && is_same_bucket(object, head, &target).await?;
                ensure!(!(moves && onto_itself), "source and target are the same object");
                // An explicitly named version is meant to replace whatever is current.
                let replaced = (onto_itself && object.version.is_none()).then(|| head.etag.clone());
                Box::pin(self.between(&source, (object, head), &target, is_marker, replaced)).await?
            }
            (Opened::File { .. }, Place::Remote(target)) => {
                Box::pin(self.send_file(&source, &target, job, moves)).await?
            }
            (_, Place::Local(_)) if is_marker => {
                local::create_folders(&job.to.local_path(), &job.name).map(|()| true)?
            }
            (Opened::Object(object, head), Place::Local(_)) => {
                Box::pin(self.download(&source, (object, head), job)).await?
            }
            (Opened::File { .. }, Place::Local(_)) => bail!("the source and the target are both local"),
        };
        drop(room);
        if moves {
            Box::pin(self.remove_source(job, source, verified)).await.context("copied, but the source is kept")?;
        }
        Ok(verified || moves)
    }

    /// Uploads a file, and uploads it again if it changed in the meantime. Otherwise a file edited after it was read,
    /// but before the object was created, would be older than the object, and `sync` would never send the edit. `mv`
    /// does not upload again; it fails when it tries to remove the changed file.
    async fn send_file(&self, first: &Opened, target: &Object, job: &Job, moves: bool) -> Result<bool> {
        let mut edited = None;
        for _ in 0..if self.replaces() { MAX_SENDS } else { 1 } {
            let file = edited.as_ref().unwrap_or(first);
            let (body, attributes) = (self.read(file).await?, guess_attributes(&[&target.key, &job.entry.name]));
            let verified = self.send(body, target, attributes, Some(file.size()), Some(file.origin()), None).await?;
            let now = Opened::new(&job.from, &job.entry.name, None).await.ok();
            let Some(now) = now.filter(|now| !moves && now.origin() != file.origin()) else { return Ok(verified) };
            self.session.out.progress().inc_length(now.size());
            edited = Some(now);
        }
        bail!("the file was changed while it was sent, and the object is out of date; use `cp` or `sync --checksum`")
    }

    async fn remove_source(&self, job: &Job, source: Opened, verified: bool) -> Result<()> {
        if !verified {
            let copy = Opened::new(&job.to, &job.name, None).await?;
            ensure!(self.same_content(&source, &copy).await?, Mismatch);
        }
        match source {
            Opened::File { stamp, .. } => local::remove(&job.from.local_path(), &job.entry.name, &stamp),
            Opened::Object(object, head) => object.delete(Some(head.etag)).await,
        }
    }

    async fn between(
        &self,
        source: &Opened,
        (object, head): (&Object, &Head),
        target: &Object,
        is_marker: bool,
        replaced: Option<String>,
    ) -> Result<bool> {
        let mut attributes = object.attributes(head).await?;
        if object.bucket != target.bucket || object.store.endpoint != target.store.endpoint {
            // The target bucket decides the storage class and server-side encryption.
            attributes =
                Attributes { storage_class: None, server_side_encryption: None, kms_key_id: None, ..attributes };
        }
        if is_marker {
            return target.put(bytes::Bytes::new(), &attributes, &Condition::Any).await;
        }
        if self.keys.encrypts() {
            self.check_readable(source)?;
            // Drop the attributes that may reveal the content or its name, because they would be stored unencrypted.
            (attributes.content_disposition, attributes.website_redirect) = (None, None);
            attributes.metadata.clear();
        } else if Arc::ptr_eq(&object.store, &target.store) {
            let verified = self.upload(target, attributes).copy(object, head).await?;
            self.session.out.progress().inc(head.size);
            return Ok(verified);
        }
        let size = if self.keys.decrypts() { source.plain_size() } else { Some(head.size) };
        let confirmed =
            self.send(self.read(source).await?, target, attributes, size, Some(source.origin()), replaced).await?;
        Ok(confirmed && (head.checksum.is_some() || self.keys.decrypts()))
    }

    /// Prepares an upload, with the command-line options overriding `attributes`.
    fn upload(&self, target: &'a Object, mut attributes: Attributes) -> Upload<'a> {
        attributes.content_type = self.writing.content_type.clone().or(attributes.content_type);
        attributes.cache_control = self.writing.cache_control.clone().or(attributes.cache_control);
        attributes.storage_class = self.writing.storage_class.clone().or(attributes.storage_class);
        attributes.metadata.extend(self.writing.metadata.iter().cloned());
        let condition = if self.writing.no_clobber { Condition::Absent } else { Condition::Any };
        Upload { session: self.session, target, attributes, condition }
    }

    /// Uploads a stream, encrypting it if requested. Returns whether the store confirmed the checksum. If `replaced`
    /// holds an ETag, the write succeeds only if the target still has that ETag.
    async fn send(
        &self,
        mut body: Body,
        target: &Object,
        mut attributes: Attributes,
        size: Option<u64>,
        mut origin: Option<String>,
        replaced: Option<String>,
    ) -> Result<bool> {
        if self.keys.encrypts() {
            // Each attempt uses a new file key that is not saved, so an encrypted upload cannot be resumed.
            (body, origin) = (self.keys.clone().encrypt(body), None);
            (attributes.content_type, attributes.content_encoding) = (None, None);
            attributes.metadata.insert(MARK.to_owned(), "age".to_owned());
            attributes.metadata.extend(size.map(|size| (PLAIN_SIZE.to_owned(), size.to_string())));
        }
        let mut upload = self.upload(target, attributes);
        upload.condition = replaced.map_or(upload.condition, Condition::ETag);
        Box::pin(upload.send(body, size, origin)).await
    }

    /// Uploads standard input, and reports it.
    pub async fn send_input(&self, target: &Object) -> Result<()> {
        let mut json = json!({ "source": "-", "target": target.to_string() });
        ensure!(
            !self.should_skip_existing(&Place::Remote(target.clone())).await?,
            "the object already exists, and --no-clobber was given"
        );
        if !self.session.options.dry_run {
            let progress = self.session.out.progress().clone();
            let input = pipe::produce(|writer| Ok(io::copy(&mut io::stdin(), writer).map(drop)?));
            let input = input.inspect_ok(move |bytes| progress.inc_length(bytes.len() as u64)).boxed();
            json["verified"] =
                self.send(input, target, guess_attributes(&[&target.key]), None, None, None).await?.into();
        }
        self.session.out.change("upload", &format!("- -> {target}"), json);
        Ok(())
    }

    async fn download(&self, source: &Opened, (object, head): (&Object, &Head), job: &Job) -> Result<bool> {
        self.check_readable(source)?;
        let (decrypts, progress) = (self.keys.decrypts(), self.session.out.progress());
        // Reuse data from an earlier run only if a checksum will verify it.
        let resumable = !decrypts && head.checksum.is_some() && head.size > self.session.options.part_size;
        let origin = resumable.then(|| blake3::hash(source.origin().as_bytes()));
        // Stay on this thread, so that no job sees a directory that another has created but not yet synced.
        let mut partial = Partial::open(local::prepare(&job.to.local_path(), &job.name)?, origin, decrypts)?;
        let written = async {
            let mut file = partial.file()?;
            progress.dec_length(file.metadata()?.len());
            let mut body = self.decrypted(download::read(self.session, object, head, Some(partial.file()?)).await?);
            while let Some(bytes) = body.try_next().await? {
                progress.inc(bytes.len() as u64);
                file = pipe::blocking(move || Ok(file.write_all(&bytes).map(|()| file)?)).await?;
            }
            anyhow::Ok(())
        };
        let written = written.await;
        partial.keep &= !written.as_ref().is_err_and(|error| error.is::<Mismatch>());
        written?;
        let (modified, replace) = (head.modified, self.replaces());
        let file = pipe::blocking(move || partial.finish(modified, replace)).await?;
        let _ = job.downloaded.set(Entry::of_file(job.name.clone(), &file)?);
        Ok(head.checksum.is_some() || decrypts)
    }

    /// Rejects an encrypted source unless the user gave an identity, a passphrase or `--raw`.
    ///
    /// # Errors
    /// The source is encrypted, and its ciphertext would be mistaken for the content.
    pub fn check_readable(&self, source: &Opened) -> Result<()> {
        let readable = !source.is_encrypted() || self.keys.decrypts() || self.writing.secrets.raw;
        ensure!(
            readable,
            "cannot read the object, because it is encrypted; pass --identity FILE or --passphrase, \
             or --raw for the age file itself"
        );
        Ok(())
    }

    fn decrypted(&self, body: Body) -> Body {
        if self.keys.decrypts() { self.keys.clone().decrypt(body) } else { body }
    }

    /// Streams a file or object. If the user gave identities, every object is decrypted, even one whose metadata does
    /// not mark it as encrypted, because an untrusted store could remove that mark.
    pub async fn read(&self, source: &Opened) -> Result<Body> {
        match source {
            Opened::File { path, stamp, .. } => Ok(local::read(path.clone(), stamp.clone())),
            Opened::Object(object, head) => Ok(self.decrypted(download::read(self.session, object, head, None).await?)),
        }
    }

    /// Returns whether two files or objects have the same content. Uses stored checksums if possible, and otherwise
    /// reads the content.
    pub async fn same_content(&self, one: &Opened, other: &Opened) -> Result<bool> {
        ensure!(self.keys.decrypts() || !self.keys.encrypts(), "comparing with encrypted objects requires --identity");
        if let (Opened::Object(_, one), Opened::Object(_, other)) = (one, other)
            && one.checksum.is_some()
            && (one.size, &one.checksum) == (other.size, &other.checksum)
        {
            return Ok(true);
        }
        let _room = self.permit_for(one.size()).await?;
        Ok(self.fingerprint(one).await? == self.fingerprint(other).await?)
    }

    async fn fingerprint(&self, source: &Opened) -> Result<(u64, Crc64)> {
        if let Opened::Object(_, head) = source
            && let Some(crc) = head.crc64().filter(|_| !self.keys.decrypts())
        {
            return Ok((head.size, crc));
        }
        let (mut body, mut size, mut crc) = (self.read(source).await?, 0, Crc64::default());
        while let Some(bytes) = body.try_next().await? {
            size += bytes.len() as u64;
            crc = crc.then(Crc64::of(&bytes), bytes.len() as u64);
        }
        Ok((size, crc))
    }
}

/// Returns attributes with the content type of the first name that has a known extension.
fn guess_attributes(names: &[&str]) -> Attributes {
    let content_type = names.iter().find_map(|name| mime_guess::from_path(name).first_raw());
    Attributes { content_type: content_type.map(str::to_owned), ..Attributes::default() }
}

/// Returns whether `object` and `other`, whose buckets have the same name, are in the same bucket. Two URLs may lead to
/// one store, so the buckets count as the same if both show `object` with the same ETag, time and version.
pub async fn is_same_bucket(object: &Object, head: &Head, other: &Object) -> Result<bool> {
    if object.store.endpoint == other.store.endpoint {
        return Ok(true);
    }
    let moment = |head: &Head| (head.etag.clone(), head.modified, head.version.clone());
    let there = Box::pin(other.with_key(&object.key).head_if_exists()).await?;
    // Check that the object is unchanged, because a write between the two requests would make one store look like two.
    ensure!(moment(&Box::pin(object.head()).await?) == moment(head), "{object} was changed concurrently; try again");
    Ok(there.as_ref().map(moment) == Some(moment(head)))
}
