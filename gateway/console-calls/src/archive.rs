//! Streams a folder or a selection as an uncompressed zip archive, with ZIP64 where needed.
//!
//! The objects are listed first. If an object has changed since the listing or cannot be read, the response body ends
//! with an error before the central directory, so an incomplete archive never looks complete.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Write};
use std::sync::{Arc, LazyLock};

use axum::BoxError;
use axum::body::{Body, BodyDataStream};
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::memory::{self, MemoryPart};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::Response;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use parking_lot::Mutex;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

use super::call::{ConsoleRequest, DetachedCaller, S3Call};
use super::listing::{ListedObject, ListingDepth, list_objects_page};

/// Memory budgets, in bytes, for the lists of entries that zip downloads keep: per user, and (below) for all downloads
/// in progress. An entry is estimated at [`ENTRY_OVERHEAD_LEN`] plus five copies of its object key.
static USER_ZIP_BUDGET_BYTES: LazyLock<usize> = LazyLock::new(|| memory::scale_to_budget(96 << 20, 0));
static ZIP_ENTRY_BUDGET: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| memory::metered_semaphore(MemoryPart::Queues, memory::scale_to_budget(256 << 20, 0), 1));
const ENTRY_OVERHEAD_LEN: usize = 600;

/// Reserves `len` bytes of a user's [`USER_ZIP_BUDGET_BYTES`].
fn reserve_user_budget(arn: &str, len: u32) -> Result<OwnedSemaphorePermit, Code> {
    static USER_BUDGETS: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let mut budgets = USER_BUDGETS.lock();
    // Drop the semaphores of users without a download. Every permit in use holds a reference to its semaphore.
    budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
    let budget =
        budgets.entry(arn.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(*USER_ZIP_BUDGET_BYTES))).clone();
    budget.try_acquire_many_owned(len).map_err(|_| Code::SlowDown)
}

/// The objects that go into an archive.
pub struct ArchiveContents<'a> {
    pub bucket: &'a str,
    /// Paths in the archive are relative to this folder.
    pub folder: &'a str,
    pub prefixes: &'a [String],
    pub keys: &'a [String],
}

/// Lists `contents`, and returns a response that streams them as a zip archive.
///
/// # Errors
/// The errors of ListObjectsV2 and of the first GetObject; `NoSuchKey` if one of the keys does not exist;
/// `InvalidRequest` with the message `too_many_message` if there are too many objects; `SlowDown`.
#[inline(never)]
pub fn stream_zip_archive<'a>(
    request: &'a ConsoleRequest,
    contents: ArchiveContents<'a>,
    too_many_message: &'static str,
) -> BoxFuture<'a, HandlerResult> {
    Box::pin(zip_response_unboxed(request, contents, too_many_message))
}

async fn zip_response_unboxed(
    request: &ConsoleRequest,
    contents: ArchiveContents<'_>,
    too_many_message: &'static str,
) -> HandlerResult {
    let ArchiveContents { bucket, folder, prefixes, keys } = contents;
    let mut reservation = ZIP_ENTRY_BUDGET.try_acquire().map_err(|_| Code::SlowDown)?;
    let mut user_reservation = reserve_user_budget(request.caller.arn(), 1)?;
    let mut entries = Vec::new();
    let mut token = String::new();
    let mut position = 0;
    while let Some(name) = prefixes.iter().chain(keys).nth(position) {
        // A key sorts before all others that start with it, so a listing of one entry finds it.
        let is_key = position >= prefixes.len();
        let page =
            list_objects_page(request, bucket, name, &token, if is_key { 1 } else { 1_000 }, ListingDepth::Recursive)
                .await?;
        if is_key && page.objects.first().is_none_or(|entry| entry.key != *name) {
            return Err(S3Error::new(Code::NoSuchKey).with_detail("Key", name.as_str()));
        }
        let len: usize = page.objects.iter().map(|entry| ENTRY_OVERHEAD_LEN + 5 * entry.key.len()).sum();
        if reservation.num_permits() + len > *USER_ZIP_BUDGET_BYTES {
            return Err(S3Error::with_message(Code::InvalidRequest, too_many_message));
        }
        user_reservation.merge(reserve_user_budget(request.caller.arn(), len as u32)?);
        reservation.merge(ZIP_ENTRY_BUDGET.try_acquire_many(len as u32).map_err(|_| Code::SlowDown)?);
        entries.extend(page.objects);
        token = if is_key { String::new() } else { page.next };
        if token.is_empty() {
            position += 1;
        }
    }
    entries.sort_unstable_by(|left, right| left.key.cmp(&right.key));
    entries.dedup_by(|left, right| left.key == right.key);
    // A user who may list but not read gets an error page instead of a broken download.
    if let Some(first) = entries.first() {
        request.call_s3(S3Call::new(http::Method::HEAD, bucket, &first.key)).await?;
    }
    let root_dir = sanitize_component(folder.rsplit('/').find(|name| !name.is_empty()).unwrap_or(bucket));
    let disposition = format!("attachment; filename*=UTF-8''{}.zip", uri_encode(&root_dir));
    let sink = ArchiveBuffer::default();
    let archive = ArchiveStream {
        reader: request.detached_caller(),
        bucket: bucket.to_owned(),
        paths: ArchivePaths { folder: folder.to_owned(), root_dir, used_paths: HashSet::new() },
        entries: entries.into_iter(),
        current_body: Body::empty().into_data_stream(),
        writer: Some(ZipWriter::new_stream(sink.clone())),
        sink,
        _reservation: reservation,
        _user_reservation: user_reservation,
    };
    let buffers = futures::stream::try_unfold(archive, |mut archive| async move {
        let bytes = archive.next_bytes().await.inspect_err(|error| tracing::info!(%error, "aborted a zip download"))?;
        Ok::<_, BoxError>(bytes.map(|bytes| (bytes, archive)))
    });
    let response = Response::builder().header(CONTENT_TYPE, "application/zip").header(CONTENT_DISPOSITION, disposition);
    response.body(Body::from_stream(buffers)).map_err(|_| Code::InternalError.into())
}

/// Buffer for archive bytes that have not been sent yet.
#[derive(Clone, Default)]
struct ArchiveBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for ArchiveBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct ArchiveStream {
    reader: DetachedCaller,
    bucket: String,
    paths: ArchivePaths,
    entries: std::vec::IntoIter<ListedObject>,
    /// The unread remainder of the object that is being added to the archive.
    current_body: BodyDataStream,
    /// The zip encoder, or `None` once the archive is finished.
    writer: Option<ZipWriter<StreamWriter<ArchiveBuffer>>>,
    sink: ArchiveBuffer,
    _reservation: SemaphorePermit<'static>,
    _user_reservation: OwnedSemaphorePermit,
}

impl ArchiveStream {
    async fn next_bytes(&mut self) -> Result<Option<Vec<u8>>, BoxError> {
        let Some(writer) = &mut self.writer else { return Ok(None) };
        if let Some(bytes) = self.current_body.try_next().await? {
            writer.write_all(&bytes)?;
        } else if let Some(entry) = self.entries.next() {
            let options = SimpleFileOptions::default()
                .compression_method(CompressionMethod::Stored)
                .last_modified_time(parse_zip_time(&entry.modified).unwrap_or_default())
                .large_file(entry.size >= u64::from(u32::MAX));
            if entry.key.ends_with('/') && entry.size == 0 {
                writer.add_directory(self.paths.assign_path(&entry.key, true, &[]), options)?;
                self.current_body = Body::empty().into_data_stream();
            } else {
                let call = S3Call::get(&self.bucket, &entry.key).try_with_header("if-match", &entry.etag)?;
                self.current_body = self.reader.call_s3(call).await?.into_body().into_data_stream();
                writer.start_file(self.paths.assign_path(&entry.key, false, self.entries.as_slice()), options)?;
            }
        } else if let Some(writer) = self.writer.take() {
            writer.finish()?;
        }
        Ok(Some(std::mem::take(&mut *self.sink.0.lock())))
    }
}

fn parse_zip_time(iso: &str) -> Option<DateTime> {
    let at = OffsetDateTime::parse(iso, &Rfc3339).ok()?;
    let year = at.year().try_into().ok()?;
    DateTime::from_date_and_time(year, at.month().into(), at.day(), at.hour(), at.minute(), at.second()).ok()
}

/// Assigns each object key in a folder a unique path in the archive, below the top-level directory `root_dir`.
struct ArchivePaths {
    folder: String,
    root_dir: String,
    /// Paths already used, in lower case because Windows and macOS ignore case.
    used_paths: HashSet<String>,
}

impl ArchivePaths {
    /// Returns the archive path for the object key `key`. A file is renamed if a folder among the sorted `later`
    /// entries has the same name.
    fn assign_path(&mut self, key: &str, is_directory: bool, later: &[ListedObject]) -> String {
        let mut parts = vec![self.root_dir.clone()];
        parts.extend(key.strip_prefix(&self.folder).unwrap_or(key).split('/').map(sanitize_component));
        if is_directory {
            parts.pop();
        }
        let mut name = parts.join("/");
        let below = format!("{key}/");
        let next = later.get(later.partition_point(|entry| entry.key < below));
        let mut is_folder = next.is_some_and(|entry| entry.key.starts_with(&below));
        while std::mem::take(&mut is_folder) || !self.used_paths.insert(name.to_lowercase()) {
            name = format!("{name}~{}", self.used_paths.len());
        }
        name
    }
}

/// Sanitizes a path component so that it cannot escape its directory on Unix or Windows.
fn sanitize_component(name: &str) -> String {
    if name.trim_matches(['.', ' ']).is_empty() {
        return "_".to_owned();
    }
    name.replace(|letter: char| letter.is_control() || matches!(letter, '\\' | ':'), "_")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_archives_of_one_user_leave_memory_for_others() {
        let all = reserve_user_budget("anna", *USER_ZIP_BUDGET_BYTES as u32).unwrap();
        assert!(reserve_user_budget("anna", 1).is_err() && reserve_user_budget("ben", 1).is_ok());
        drop(all);
        assert!(reserve_user_budget("anna", 1).is_ok());
    }

    #[test]
    fn a_file_is_numbered_beside_a_folder_or_another_case_of_its_name() {
        let mut paths = ArchivePaths { folder: String::new(), root_dir: "top".to_owned(), used_paths: HashSet::new() };
        let later = [ListedObject { key: "b/c".to_owned(), size: 0, etag: String::new(), modified: String::new() }];
        assert_eq!(["A", "a", "b"].map(|key| paths.assign_path(key, false, &later)), ["top/A", "top/a~1", "top/b~2"]);
    }
}
