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
use cairn_storage_base::durable;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::task::JoinSet;

use crate::checksum::{ChecksumMismatch, ClientChecksum, ClientChecksumAlgorithm, Crc64};
use crate::download::split_into_ranges;
use crate::error::has_http_status;
use crate::limits::{MAX_PART_SIZE, MAX_PARTS};
use crate::local;
use crate::pipe::{ByteChunkStream, PartSplitter};
use crate::s3::{ClientWriteCondition, RemoteHead, RemoteObject, SentPart, WriteAttributes};
use crate::session::ClientSession;

/// Part size in bytes for server-side copies, which use no client memory.
const COPY_PART_SIZE: u64 = 256 << 20;

/// Returns the size of the part with this 0-based index: at least `min_size`, and enough to fit `total` within S3's part
/// limit. If `total` is unknown, the size doubles every 1,000 parts.
pub fn choose_part_size(min_size: u64, total: Option<u64>, index: u64) -> u64 {
    match total {
        // Keep a few parts spare for the encryption overhead.
        Some(total) => min_size.max(total.div_ceil(MAX_PARTS - 10)),
        None => min_size << (index / 1_000).min(10),
    }
    .min(MAX_PART_SIZE)
}

/// An object to be written. Each write method returns whether the store confirmed the checksum.
pub struct ObjectUpload<'a> {
    pub session: &'a ClientSession,
    pub target: &'a RemoteObject,
    pub attributes: WriteAttributes,
    pub condition: ClientWriteCondition,
}

impl ObjectUpload<'_> {
    /// Uploads a stream. The object appears only if the stream ends without an error. `size` may exclude the encryption
    /// overhead. `fingerprint` is a fingerprint of the source that must change whenever the content does. If it is given,
    /// the upload can be resumed: parts are kept after a failure and are not sent again.
    pub async fn send_stream(
        &self,
        body: ByteChunkStream,
        size: Option<u64>,
        fingerprint: Option<String>,
    ) -> Result<bool> {
        let mut splitter = PartSplitter::new(body);
        let options = &self.session.options;
        let first = splitter.next_part(choose_part_size(options.part_size, size, 0)).await?;
        if splitter.fill_and_check_end().await? {
            let len = first.len() as u64;
            let is_confirmed = Box::pin(self.target.put(first, &self.attributes, &self.condition)).await?;
            self.session.out.get_or_show_progress_bar().inc(len);
            return Ok(is_confirmed);
        }
        let fingerprint = fingerprint
            .map(|fingerprint| json!([fingerprint, first.len(), options.content_md5, self.attributes]).to_string());
        let mut resume_file =
            fingerprint.and_then(|fingerprint| ResumeFile::try_open_and_lock(self.target, &fingerprint));
        let (upload_id, stored_parts) = Box::pin(self.begin_or_resume(resume_file.as_mut())).await?;
        let parts = self.send_parts(&upload_id, first, splitter, size, stored_parts).await;
        let result = self.complete_or_abort(&upload_id, parts).await;
        match (resume_file, &result) {
            (Some(resume_file), Ok(_)) => drop(fs::remove_file(&resume_file.path)),
            (Some(_), Err(_)) => {
                self.session.out.warn(&format!("run the same command again to resume the upload of {}", self.target))
            }
            (None, _) => {}
        }
        result
    }

    /// Starts or resumes a multipart upload. Returns its ID and the parts that it already has.
    async fn begin_or_resume(&self, resume_file: Option<&mut ResumeFile>) -> Result<(String, BTreeMap<i32, SentPart>)> {
        if let Some(resume_file) = &resume_file
            && let Some((fingerprint, upload_id)) = resume_file.read()
        {
            if fingerprint == resume_file.fingerprint_hash {
                match self.target.list_parts(&upload_id).await {
                    Err(error) if has_http_status(&error, 404) || has_http_status(&error, 403) => {}
                    parts => return Ok((upload_id, parts?)),
                }
            }
            self.session.open_uploads.borrow_mut().insert(upload_id.clone(), self.target.clone());
            self.session.abort_open_upload(&upload_id).await;
        }
        let upload_id = self.target.create_upload(&self.attributes).await?;
        if resume_file.is_none_or(|resume_file| resume_file.write(&upload_id).is_err()) {
            self.session.open_uploads.borrow_mut().insert(upload_id.clone(), self.target.clone());
        }
        Ok((upload_id, BTreeMap::new()))
    }

    async fn complete_or_abort(&self, upload_id: &str, parts: Result<Vec<SentPart>>) -> Result<bool> {
        let result = Box::pin(async { self.target.complete_upload(upload_id, &parts?, &self.condition).await }).await;
        match result {
            Ok(_) => drop(self.session.open_uploads.borrow_mut().remove(upload_id)),
            Err(_) => self.session.abort_open_upload(upload_id).await,
        }
        result
    }

    async fn send_parts(
        &self,
        upload_id: &str,
        mut bytes: Bytes,
        mut splitter: PartSplitter,
        size: Option<u64>,
        mut stored_parts: BTreeMap<i32, SentPart>,
    ) -> Result<Vec<SentPart>> {
        let options = &self.session.options;
        let mut in_flight = JoinSet::new();
        let mut parts = Vec::new();
        let mut count = 0;
        while !bytes.is_empty() {
            count += 1;
            ensure!(count <= MAX_PARTS, "the upload has more than {MAX_PARTS} parts; use a larger --part-size");
            let number = i32::try_from(count)?;
            let part = upload_part_unless_stored(
                self.target.clone(),
                upload_id.to_owned(),
                number,
                bytes,
                stored_parts.remove(&number),
            );
            let progress = self.session.out.get_or_show_progress_bar().clone();
            in_flight.spawn(async move { part.await.inspect(|part| progress.inc(part.size)) });
            let len = choose_part_size(options.part_size, size, count);
            // Keep fewer parts in flight if they are larger than `--part-size`.
            let window = (u64::from(options.parallel) * options.part_size / len).max(1);
            while in_flight.len() as u64 >= window
                && let Some(result) = in_flight.join_next().await
            {
                parts.push(result??);
            }
            bytes = splitter.next_part(len).await?;
        }
        while let Some(result) = in_flight.join_next().await {
            parts.push(result??);
        }
        parts.sort_by_key(|part| part.number);
        Ok(parts)
    }

    /// Copies an object within the store.
    pub async fn copy_from(&self, source: &RemoteObject, head: &RemoteHead) -> Result<bool> {
        if head.size <= MAX_PART_SIZE {
            return Box::pin(self.target.copy_from(source, head, &self.attributes, &self.condition)).await;
        }
        self.copy_replacing_prefix(source, head, &[], Bytes::new()).await
    }

    /// Copies an object within the store, replacing its first bytes, `old_prefix`, with `new_prefix`. Unless `old_prefix` is the entire
    /// object, `new_prefix` must be empty or large enough for a part.
    pub async fn copy_replacing_prefix(
        &self,
        source: &RemoteObject,
        head: &RemoteHead,
        old_prefix: &[u8],
        new_prefix: Bytes,
    ) -> Result<bool> {
        if old_prefix.len() as u64 == head.size {
            let expected = head.checksum.as_ref().filter(|checksum| checksum.part_count().is_none());
            ensure!(
                expected.is_none_or(|expected| ClientChecksum::compute(expected.algorithm, old_prefix) == *expected),
                ChecksumMismatch
            );
            return Box::pin(self.target.put(new_prefix, &self.attributes, &self.condition)).await;
        }
        let (upload_id, _) = Box::pin(self.begin_or_resume(None)).await?;
        let parts = Box::pin(async {
            let rest = split_into_ranges(
                old_prefix.len() as u64..head.size,
                choose_part_size(COPY_PART_SIZE, Some(head.size), 0),
            );
            let copies = stream::iter((1 + i32::from(!new_prefix.is_empty())..).zip(rest))
                .map(|(number, range)| self.target.copy_part(&upload_id, number, source, &head.etag, range));
            let mut parts: Vec<SentPart> = copies.buffered(self.session.parallelism()).try_collect().await?;
            let is_crc_verified =
                Crc64::verify_if_known(head.crc64(), SentPart::combine_crcs(Crc64::compute(old_prefix), &parts))?;
            // Downloaded data is about to replace stored data, so without a checksum, read it twice to verify it.
            if !is_crc_verified && !old_prefix.is_empty() {
                ensure!(
                    source.get_range(&head.etag, &(0..old_prefix.len() as u64)).await? == old_prefix,
                    ChecksumMismatch
                );
            }
            if !new_prefix.is_empty() {
                parts.insert(
                    0,
                    upload_part_unless_stored(self.target.clone(), upload_id.clone(), 1, new_prefix, None).await?,
                );
            }
            Ok(parts)
        });
        Ok(self.complete_or_abort(&upload_id, parts.await).await? && head.crc64().is_some())
    }
}

/// Uploads a part, unless `stored`, the part from an interrupted run, has the same size and checksum.
async fn upload_part_unless_stored(
    target: RemoteObject,
    upload_id: String,
    number: i32,
    bytes: Bytes,
    stored: Option<SentPart>,
) -> Result<SentPart> {
    let crc = Crc64::compute(&bytes);
    let is_same = |part: &SentPart| match part.crc64 {
        Some(stored) => stored == crc,
        None => {
            ClientChecksum::from_etag(&part.etag) == Some(ClientChecksum::compute(ClientChecksumAlgorithm::Md5, &bytes))
        }
    };
    match stored.filter(|part| part.size == bytes.len() as u64 && is_same(part)) {
        Some(part) => Ok(SentPart { crc64: Some(crc), ..part }),
        None => Box::pin(target.upload_part(&upload_id, number, bytes, crc)).await,
    }
}

/// A local file that lets a later run resume a multipart upload. It holds `v1 ORIGIN UPLOAD_ID`, where `ORIGIN` is a
/// hash of the source's fingerprint. If the file is lost, the upload starts over.
struct ResumeFile {
    file: File,
    path: PathBuf,
    fingerprint_hash: String,
}

impl ResumeFile {
    /// Opens and locks the resume file of `target`. Returns `None` if the file cannot be created, or another process
    /// has locked it.
    fn try_open_and_lock(target: &RemoteObject, fingerprint: &str) -> Option<Self> {
        let hash = |text: &str| blake3::hash(text.as_bytes()).to_string();
        let directory = local::cairn_xdg_directory("XDG_STATE_HOME", ".local/state")?.join("uploads");
        local::create_private_dir(&directory).ok()?;
        let name = json!([target.store.endpoint, target.bucket, target.stored_key().ok()?]);
        let path = directory.join(hash(&name.to_string()));
        Some(Self {
            file: local::open_or_create_locked(&path, durable::PRIVATE_MODE).ok()?,
            path,
            fingerprint_hash: hash(fingerprint),
        })
    }

    fn read(&self) -> Option<(String, String)> {
        let text = std::io::read_to_string((&self.file).take(8 << 10)).ok()?;
        let (fingerprint, upload_id) = text.strip_prefix("v1 ")?.strip_suffix('\n')?.split_once(' ')?;
        Some((fingerprint.to_owned(), upload_id.to_owned()))
    }

    fn write(&mut self, upload_id: &str) -> std::io::Result<()> {
        self.file.set_len(0)?;
        writeln!(self.file, "v1 {} {upload_id}", self.fingerprint_hash)
    }
}
