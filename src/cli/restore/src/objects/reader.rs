//! Reads the plaintext of the objects in a backup.

use anyhow::{Context, Result};
use bytes::Bytes;
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::Repository;
use cairn_cli_backup::task::blocking;
use cairn_gateway_data::{DataKey, decode_chunk};
use cairn_gateway_maintenance::restore::wire::Data;
use cairn_gateway_sse::offline::ObjectKeys;
use cairn_storage_api::meta::query::ObjectAnswer;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use futures::StreamExt;
use futures::stream::{self, LocalBoxStream};

use crate::source::Source;

/// The chunks of one object that are read concurrently.
const READ_AHEAD: usize = 2;

/// An object with its metadata, and any inline body, decrypted.
pub struct Object {
    pub key: String,
    pub record: VersionRecord,
    pub data: Data,
    data_key: Option<DataKey>,
}

pub struct Reader<'a> {
    pub repository: &'a Repository,
    pub source: &'a Source,
    pub keys: ObjectKeys,
    pub which: VersionSelector,
    pub progress: Progress,
}

impl Reader<'_> {
    pub fn open(&self, key: &str) -> Result<Object> {
        let opened = self.keys.open(self.source.object(key, self.which)?.context("the backup has no such object")?)?;
        let data = self.source.data_of(ObjectAnswer { record: opened.record.clone(), bytes: opened.bytes })?;
        Ok(Object { key: key.to_owned(), record: opened.record, data, data_key: opened.key })
    }

    /// Streams `data`, which is all or part of `object`. Each chunk is verified before any of it is returned.
    pub fn read<'s>(&'s self, object: &'s Object, data: &'s Data) -> LocalBoxStream<'s, Result<Vec<Bytes>>> {
        let chunks = match data {
            Data::Empty => return stream::empty().boxed_local(),
            Data::Inline(bytes) => {
                self.progress.add(bytes.len() as u64);
                return stream::iter([Ok(vec![bytes.clone()])]).boxed_local();
            }
            Data::Chunks(chunks) => stream::iter(chunks.iter().cloned()),
        };
        let reads = chunks.map(move |chunk| async move {
            let (stored, key) = (self.repository.read_chunk(&chunk.hash).await?, object.data_key.clone());
            self.progress.add(chunk.len.into());
            blocking(move || Ok(decode_chunk(&chunk, stored, key.as_ref())?)).await
        });
        reads.buffered(READ_AHEAD).boxed_local()
    }
}
