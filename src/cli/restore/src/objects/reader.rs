//! Reads the plaintext of the objects in a backup.

use anyhow::{Context, Result};
use bytes::Bytes;
use cairn_cli_backup::progress::ByteProgress;
use cairn_cli_backup::repository::Repository;
use cairn_cli_backup::task::run_blocking;
use cairn_gateway_data::{DataKey, decode_chunk};
use cairn_gateway_maintenance::restore::wire::RestoreData;
use cairn_gateway_sse::offline::OfflineObjectKeys;
use cairn_storage_api::meta::query::LocatedObject;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use futures::StreamExt;
use futures::stream::{self, LocalBoxStream};

use crate::source::BackupBucket;

/// The chunks of one object that are read concurrently.
const READ_AHEAD_CHUNKS: usize = 2;

/// An object with its metadata, and any inline body, decrypted.
pub struct BackupObject {
    pub key: String,
    pub record: VersionRecord,
    pub data: RestoreData,
    data_key: Option<DataKey>,
}

pub struct BackupObjectReader<'a> {
    pub repository: &'a Repository,
    pub source: &'a BackupBucket,
    pub keys: OfflineObjectKeys,
    pub selector: VersionSelector,
    pub progress: ByteProgress,
}

impl BackupObjectReader<'_> {
    pub fn open_object(&self, key: &str) -> Result<BackupObject> {
        let decrypted = self
            .keys
            .decrypt_object(self.source.find_object(key, self.selector)?.context("the backup has no such object")?)?;
        let data = self
            .source
            .resolve_stored_data(LocatedObject { record: decrypted.record.clone(), bytes: decrypted.bytes })?;
        Ok(BackupObject { key: key.to_owned(), record: decrypted.record, data, data_key: decrypted.key })
    }

    /// Streams `data`, which is all or part of `object`. Each chunk is verified before any of it is returned.
    pub fn stream_plaintext<'s>(
        &'s self,
        object: &'s BackupObject,
        data: &'s RestoreData,
    ) -> LocalBoxStream<'s, Result<Vec<Bytes>>> {
        let chunks = match data {
            RestoreData::Empty => return stream::empty().boxed_local(),
            RestoreData::Inline(bytes) => {
                self.progress.add_bytes(bytes.len() as u64);
                return stream::iter([Ok(vec![bytes.clone()])]).boxed_local();
            }
            RestoreData::Chunks(chunks) => stream::iter(chunks.iter().cloned()),
        };
        let reads = chunks.map(move |chunk| async move {
            let stored = self.repository.read_chunk(&chunk.hash).await?;
            let key = object.data_key.clone();
            self.progress.add_bytes(chunk.len.into());
            run_blocking(move || Ok(decode_chunk(&chunk, stored, key.as_ref())?)).await
        });
        reads.buffered(READ_AHEAD_CHUNKS).boxed_local()
    }
}
