//! Streams a folder or a selection as an uncompressed zip archive, with ZIP64 where needed.
//!
//! The objects are listed first. If an object has changed since the listing or cannot be read, the response body ends
//! with an error before the central directory, so an incomplete archive never looks complete.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Write};
use std::sync::{Arc, LazyLock};

use axum::BoxError;
use axum::body::{Body, BodyDataStream};
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::memory::{self, Part};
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

use super::call::{Call, ConsoleRequest, Detached};
use super::listing::{Entry, list};

/// Memory budgets, in bytes, for the lists of entries that zip downloads keep: per user, and (below) for all downloads
/// in progress. An entry is estimated at [`ENTRY_LEN`] plus five copies of its object key.
static USER_MEMORY_BUDGET: LazyLock<usize> = LazyLock::new(|| memory::scaled(96 << 20, 0));
static MEMORY_BUDGET: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| memory::semaphore(Part::Queues, memory::scaled(256 << 20, 0), 1));
const ENTRY_LEN: usize = 600;

/// Reserves `len` bytes of a user's [`USER_MEMORY_BUDGET`].
fn take_share(arn: &str, len: u32) -> Result<OwnedSemaphorePermit, Code> {
    static SHARES: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let mut shares = SHARES.lock();
    // Drop the semaphores of users without a download. Every permit in use holds a reference to its semaphore.
    shares.retain(|_, share| Arc::strong_count(share) > 1);
    let share = shares.entry(arn.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(*USER_MEMORY_BUDGET))).clone();
    share.try_acquire_many_owned(len).map_err(|_| Code::SlowDown)
}

/// The objects that go into an archive.
pub struct Contents<'a> {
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
/// `InvalidRequest` with the message `too_many` if there are too many objects; `SlowDown`.
#[inline(never)]
pub fn respond<'a>(visit: &'a ConsoleRequest, contents: Contents<'a>, too_many: &'static str) -> BoxFuture<'a, Reply> {
    Box::pin(respond_unboxed(visit, contents, too_many))
}

async fn respond_unboxed(visit: &ConsoleRequest, contents: Contents<'_>, too_many: &'static str) -> Reply {
    let Contents { bucket, folder, prefixes, keys } = contents;
    let mut reservation = MEMORY_BUDGET.try_acquire().map_err(|_| Code::SlowDown)?;
    let mut share = take_share(visit.caller.arn(), 1)?;
    let (mut entries, mut next) = (Vec::new(), String::new());
    let mut position = 0;
    while let Some(name) = prefixes.iter().chain(keys).nth(position) {
        // A key sorts before all others that start with it, so a listing of one entry finds it.
        let is_key = position >= prefixes.len();
        let listed = list(visit, bucket, name, (&next, if is_key { 1 } else { 1_000 }, true)).await?;
        if is_key && listed.objects.first().is_none_or(|entry| entry.key != *name) {
            return Err(S3Error::new(Code::NoSuchKey).detail("Key", name.as_str()));
        }
        let len: usize = listed.objects.iter().map(|entry| ENTRY_LEN + 5 * entry.key.len()).sum();
        if reservation.num_permits() + len > *USER_MEMORY_BUDGET {
            return Err(S3Error::with(Code::InvalidRequest, too_many));
        }
        share.merge(take_share(visit.caller.arn(), len as u32)?);
        reservation.merge(MEMORY_BUDGET.try_acquire_many(len as u32).map_err(|_| Code::SlowDown)?);
        entries.extend(listed.objects);
        next = if is_key { String::new() } else { listed.next };
        if next.is_empty() {
            position += 1;
        }
    }
    entries.sort_unstable_by(|left, right| left.key.cmp(&right.key));
    entries.dedup_by(|left, right| left.key == right.key);
    // A user who may list but not read gets an error page instead of a broken download.
    if let Some(first) = entries.first() {
        visit.call(Call::new(http::Method::HEAD, bucket, &first.key)).await?;
    }
    let top = sanitize(folder.rsplit('/').find(|name| !name.is_empty()).unwrap_or(bucket));
    let disposition = format!("attachment; filename*=UTF-8''{}.zip", uri_encode(&top));
    let sink = Sink::default();
    let archive = Archive {
        reader: visit.detach(),
        bucket: bucket.to_owned(),
        names: Names { folder: folder.to_owned(), top, taken: HashSet::new() },
        entries: entries.into_iter(),
        object: Body::empty().into_data_stream(),
        writer: Some(ZipWriter::new_stream(sink.clone())),
        sink,
        _reservation: (reservation, share),
    };
    let pieces = futures::stream::try_unfold(archive, |mut archive| async move {
        let piece = archive.next().await.inspect_err(|error| tracing::info!(%error, "aborted a zip download"))?;
        Ok::<_, BoxError>(piece.map(|piece| (piece, archive)))
    });
    let response = Response::builder().header(CONTENT_TYPE, "application/zip").header(CONTENT_DISPOSITION, disposition);
    response.body(Body::from_stream(pieces)).map_err(|_| Code::InternalError.into())
}

/// Buffer for archive bytes that have not been sent yet.
#[derive(Clone, Default)]
struct Sink(Arc<Mutex<Vec<u8>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Archive {
    reader: Detached,
    bucket: String,
    names: Names,
    entries: std::vec::IntoIter<Entry>,
    /// The unread remainder of the object that is being added to the archive.
    object: BodyDataStream,
    /// The zip encoder, or `None` once the archive is finished.
    writer: Option<ZipWriter<StreamWriter<Sink>>>,
    sink: Sink,
    _reservation: (SemaphorePermit<'static>, OwnedSemaphorePermit),
}

impl Archive {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, BoxError> {
        let Some(writer) = &mut self.writer else { return Ok(None) };
        if let Some(bytes) = self.object.try_next().await? {
            writer.write_all(&bytes)?;
        } else if let Some(entry) = self.entries.next() {
            let options = SimpleFileOptions::default()
                .compression_method(CompressionMethod::Stored)
                .last_modified_time(modified(&entry.modified).unwrap_or_default())
                .large_file(entry.size >= u64::from(u32::MAX));
            if entry.key.ends_with('/') && entry.size == 0 {
                writer.add_directory(self.names.of(&entry.key, true, &[]), options)?;
                self.object = Body::empty().into_data_stream();
            } else {
                let call = Call::get(&self.bucket, &entry.key).text("if-match", &entry.etag)?;
                self.object = self.reader.call(call).await?.into_body().into_data_stream();
                writer.start_file(self.names.of(&entry.key, false, self.entries.as_slice()), options)?;
            }
        } else if let Some(writer) = self.writer.take() {
            writer.finish()?;
        }
        Ok(Some(std::mem::take(&mut *self.sink.0.lock())))
    }
}

fn modified(iso: &str) -> Option<DateTime> {
    let at = OffsetDateTime::parse(iso, &Rfc3339).ok()?;
    let year = at.year().try_into().ok()?;
    DateTime::from_date_and_time(year, at.month().into(), at.day(), at.hour(), at.minute(), at.second()).ok()
}

/// Assigns each object key in a folder a unique path in the archive, below the top-level directory `top`.
struct Names {
    folder: String,
    top: String,
    /// Paths already used, in lower case because Windows and macOS ignore case.
    taken: HashSet<String>,
}

impl Names {
    /// Returns the archive path for the object key `key`. A file is renamed if a folder among the sorted `later`
    /// entries has the same name.
    fn of(&mut self, key: &str, is_directory: bool, later: &[Entry]) -> String {
        let mut parts = vec![self.top.clone()];
        parts.extend(key.strip_prefix(&self.folder).unwrap_or(key).split('/').map(sanitize));
        if is_directory {
            parts.pop();
        }
        let mut name = parts.join("/");
        let below = format!("{key}/");
        let next = later.get(later.partition_point(|entry| entry.key < below));
        let mut is_folder = next.is_some_and(|entry| entry.key.starts_with(&below));
        while std::mem::take(&mut is_folder) || !self.taken.insert(name.to_lowercase()) {
            name = format!("{name}~{}", self.taken.len());
        }
        name
    }
}

/// Sanitizes a path component so that it cannot escape its directory on Unix or Windows.
fn sanitize(name: &str) -> String {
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
        let all = take_share("anna", *USER_MEMORY_BUDGET as u32).unwrap();
        assert!(take_share("anna", 1).is_err() && take_share("ben", 1).is_ok());
        drop(all);
        assert!(take_share("anna", 1).is_ok());
    }

    #[test]
    fn a_file_is_numbered_beside_a_folder_or_another_case_of_its_name() {
        let mut names = Names { folder: String::new(), top: "top".to_owned(), taken: HashSet::new() };
        let later = [Entry { key: "b/c".to_owned(), size: 0, etag: String::new(), modified: String::new() }];
        assert_eq!(["A", "a", "b"].map(|key| names.of(key, false, &later)), ["top/A", "top/a~1", "top/b~2"]);
    }
}
