//! Writes an object: in one request or in parts, from a stream or from another object of the store.
//!
//! To resume an upload, its ID is kept in `cairn/uploads` under `XDG_STATE_HOME` or `~/.local/state`. A stored part is
//! reused if the source and options are unchanged and its checksum matches the source. The part size grows to fit an
//! object into 10,000 parts; for standard input, it doubles every 1,000 parts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::PathBuf;

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_cli_client_arguments::limits::{MAX_PART_SIZE, MAX_PARTS};
use cairn_storage_base::durable;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::task::JoinSet;

use crate::checksum::{Algorithm, Checksum, Crc64, Mismatch};
use crate::download::ranges;
use crate::error::has_status;
use crate::local;
use crate::pipe::{Body, PartSplitter};
use crate::s3::{Attributes, Condition, Head, Object, Part};
use crate::session::Session;

/// Part size in bytes for server-side copies, which use no client memory.
const COPIED_PART: u64 = 256 << 20;

/// Returns the size of the part with this 0-based index: at least `wanted`, and enough to fit `total` within S3's part
/// limit. If `total` is unknown, the size doubles every 1,000 parts.
pub fn part_size(wanted: u64, total: Option<u64>, index: u64) -> u64 {
    match total {
        // Keep a few parts spare for the encryption overhead.
        Some(total) => wanted.max(total.div_ceil(MAX_PARTS - 10)),
        None => wanted << (index / 1_000).min(10),
    }
    .min(MAX_PART_SIZE)
}

/// An object to be written. Each write method returns whether the store confirmed the checksum.
pub struct Upload<'a> {
    pub session: &'a Session,
    pub target: &'a Object,
    pub attributes: Attributes,
    pub condition: Condition,
}

impl Upload<'_> {
    /// Uploads a stream. The object appears only if the stream ends without an error. `size` may exclude the encryption
    /// overhead. `origin` is a fingerprint of the source that must change whenever the content does. If it is given,
    /// the upload can be resumed: parts are kept after a failure and are not sent again.
    pub async fn send(&self, body: Body, size: Option<u64>, origin: Option<String>) -> Result<bool> {
        let (mut cutter, options) = (PartSplitter::new(body), &self.session.options);
        let first = cutter.cut(part_size(options.part_size, size, 0)).await?;
        if cutter.has_ended().await? {
            let len = first.len() as u64;
            let confirmed = Box::pin(self.target.put(first, &self.attributes, &self.condition)).await?;
            self.session.out.progress().inc(len);
            return Ok(confirmed);
        }
        let origin =
            origin.map(|origin| json!([origin, first.len(), options.content_md5, self.attributes]).to_string());
        let mut note = origin.and_then(|origin| ResumeFile::open(self.target, &origin));
        let (id, held) = Box::pin(self.begin(note.as_mut())).await?;
        let parts = self.send_parts(&id, first, cutter, size, held).await;
        let result = self.end(&id, parts).await;
        match (note, &result) {
            (Some(note), Ok(_)) => drop(fs::remove_file(&note.path)),
            (Some(_), Err(_)) => {
                self.session.out.warn(&format!("run the same command again to resume the upload of {}", self.target))
            }
            (None, _) => {}
        }
        result
    }

    /// Starts or resumes a multipart upload. Returns its ID and the parts that it already has.
    async fn begin(&self, note: Option<&mut ResumeFile>) -> Result<(String, BTreeMap<i32, Part>)> {
        if let Some(note) = &note
            && let Some((origin, id)) = note.read()
        {
            if origin == note.origin {
                match self.target.parts(&id).await {
                    Err(error) if has_status(&error, 404) || has_status(&error, 403) => {}
                    parts => return Ok((id, parts?)),
                }
            }
            self.session.open_uploads.borrow_mut().insert(id.clone(), self.target.clone());
            self.session.abort(&id).await;
        }
        let id = self.target.create_upload(&self.attributes).await?;
        if note.is_none_or(|note| note.write(&id).is_err()) {
            self.session.open_uploads.borrow_mut().insert(id.clone(), self.target.clone());
        }
        Ok((id, BTreeMap::new()))
    }

    async fn end(&self, id: &str, parts: Result<Vec<Part>>) -> Result<bool> {
        let result = Box::pin(async { self.target.complete_upload(id, &parts?, &self.condition).await }).await;
        match result {
            Ok(_) => drop(self.session.open_uploads.borrow_mut().remove(id)),
            Err(_) => self.session.abort(id).await,
        }
        result
    }

    async fn send_parts(
        &self,
        id: &str,
        mut bytes: Bytes,
        mut cutter: PartSplitter,
        size: Option<u64>,
        mut held: BTreeMap<i32, Part>,
    ) -> Result<Vec<Part>> {
        let options = &self.session.options;
        let (mut sending, mut parts, mut count) = (JoinSet::new(), Vec::new(), 0);
        while !bytes.is_empty() {
            count += 1;
            ensure!(count <= MAX_PARTS, "the upload has more than {MAX_PARTS} parts; use a larger --part-size");
            let number = i32::try_from(count)?;
            let part = send_part(self.target.clone(), id.to_owned(), number, bytes, held.remove(&number));
            let progress = self.session.out.progress().clone();
            sending.spawn(async move { part.await.inspect(|part| progress.inc(part.size)) });
            let len = part_size(options.part_size, size, count);
            // Keep fewer parts in flight if they are larger than `--part-size`.
            let window = (u64::from(options.parallel) * options.part_size / len).max(1);
            while sending.len() as u64 >= window
                && let Some(sent) = sending.join_next().await
            {
                parts.push(sent??);
            }
            bytes = cutter.cut(len).await?;
        }
        while let Some(sent) = sending.join_next().await {
            parts.push(sent??);
        }
        parts.sort_by_key(|part| part.number);
        Ok(parts)
    }

    /// Copies an object within the store.
    pub async fn copy(&self, source: &Object, head: &Head) -> Result<bool> {
        if head.size <= MAX_PART_SIZE {
            return Box::pin(self.target.copy(source, head, &self.attributes, &self.condition)).await;
        }
        self.splice(source, head, &[], Bytes::new()).await
    }

    /// Copies an object within the store, replacing its first bytes, `old`, with `new`. Unless `old` is the entire
    /// object, `new` must be empty or large enough for a part.
    pub async fn splice(&self, source: &Object, head: &Head, old: &[u8], new: Bytes) -> Result<bool> {
        if old.len() as u64 == head.size {
            let expected = head.checksum.as_ref().filter(|checksum| checksum.parts().is_none());
            ensure!(expected.is_none_or(|expected| Checksum::of(expected.algorithm, old) == *expected), Mismatch);
            return Box::pin(self.target.put(new, &self.attributes, &self.condition)).await;
        }
        let (id, _) = Box::pin(self.begin(None)).await?;
        let parts = Box::pin(async {
            let rest = ranges(old.len() as u64..head.size, part_size(COPIED_PART, Some(head.size), 0));
            let copies = stream::iter((1 + i32::from(!new.is_empty())..).zip(rest))
                .map(|(number, range)| self.target.copy_part(&id, number, source, &head.etag, range));
            let mut parts: Vec<Part> = copies.buffered(self.session.parallel()).try_collect().await?;
            let whole = Crc64::confirm(head.crc64(), Part::combine(Crc64::of(old), &parts))?;
            // Downloaded data is about to replace stored data, so without a checksum, read it twice to verify it.
            if !whole && !old.is_empty() {
                ensure!(source.get(&head.etag, &(0..old.len() as u64)).await? == old, Mismatch);
            }
            if !new.is_empty() {
                parts.insert(0, send_part(self.target.clone(), id.clone(), 1, new, None).await?);
            }
            Ok(parts)
        });
        Ok(self.end(&id, parts.await).await? && head.crc64().is_some())
    }
}

/// Uploads a part, unless `held`, the part from an interrupted run, has the same size and checksum.
async fn send_part(target: Object, id: String, number: i32, bytes: Bytes, held: Option<Part>) -> Result<Part> {
    let crc = Crc64::of(&bytes);
    let is_same = |part: &Part| match part.crc64 {
        Some(held) => held == crc,
        None => Checksum::of_etag(&part.etag) == Some(Checksum::of(Algorithm::Md5, &bytes)),
    };
    match held.filter(|part| part.size == bytes.len() as u64 && is_same(part)) {
        Some(part) => Ok(Part { crc64: Some(crc), ..part }),
        None => Box::pin(target.upload_part(&id, number, bytes, crc)).await,
    }
}

/// A local file that lets a later run resume a multipart upload. It holds `v1 ORIGIN UPLOAD_ID`, where `ORIGIN` is a
/// hash of the source's fingerprint. If the file is lost, the upload starts over.
struct ResumeFile {
    file: File,
    path: PathBuf,
    origin: String,
}

impl ResumeFile {
    /// Opens and locks the resume file of `target`. Returns `None` if the file cannot be created, or another process
    /// has locked it.
    fn open(target: &Object, origin: &str) -> Option<Self> {
        let hash = |text: &str| blake3::hash(text.as_bytes()).to_string();
        let directory = local::own_directory("XDG_STATE_HOME", ".local/state")?.join("uploads");
        local::create_private(&directory).ok()?;
        let name = json!([target.store.endpoint, target.bucket, target.stored_key().ok()?]);
        let path = directory.join(hash(&name.to_string()));
        Some(Self { file: local::open_locked(&path, durable::PRIVATE).ok()?, path, origin: hash(origin) })
    }

    fn read(&self) -> Option<(String, String)> {
        let text = std::io::read_to_string((&self.file).take(8 << 10)).ok()?;
        let (origin, id) = text.strip_prefix("v1 ")?.strip_suffix('\n')?.split_once(' ')?;
        Some((origin.to_owned(), id.to_owned()))
    }

    fn write(&mut self, id: &str) -> std::io::Result<()> {
        self.file.set_len(0)?;
        writeln!(self.file, "v1 {} {id}", self.origin)
    }
}
