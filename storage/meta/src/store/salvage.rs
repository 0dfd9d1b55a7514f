//! Information about a group's keys that the repair of a damaged database needs.

use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::BucketId;

use super::GroupStore;
use crate::overlay::StateReader;
use crate::schema::{self, KEY_PREFIX_LEN, KeyBuilder, MetaCf, SCHEMA_VERSION};
use crate::stored::{self, GenerationPointer, StoredBucket, TrimmedVersion};
use crate::view::StateView;

/// A range of keys that cannot be read: the column family's name, the first key, and the exclusive end.
pub type UnreadableKeyRange<'a> = (&'a str, &'a [u8], &'a [u8]);

impl GroupStore {
    /// The prefix of every key of the replicated state. The prefix may differ between replicas; the rest of each key
    /// does not.
    pub fn key_prefix(&self) -> Vec<u8> {
        KeyBuilder::new(self.group, *self.generation.read()).whole_family_range(MetaCf::General).from
    }

    /// Rebuilds from memory this replica's database records outside [`GroupStore::key_prefix`], as column family, key
    /// and value.
    pub fn local_records(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        let key = schema::generation_pointer_key(self.group);
        let value = stored::encode(&GenerationPointer { schema: SCHEMA_VERSION, generation: *self.generation.read() });
        value.into_iter().map(|value| (key.cf.name(), key.bytes.clone(), value)).collect()
    }

    /// Returns an object's `s3://BUCKET/KEY`, with the bucket's id if its name cannot be read.
    pub fn object_url(&self, bucket: BucketId, key: &str) -> String {
        object_url(&self.view(), bucket, key)
    }

    /// Returns the URLs of up to `limit` objects that have a version whose inline body is in an `unreadable` range.
    /// Scans all readable versions; blocks.
    pub fn urls_of_unreadable_inline_objects(
        &self,
        unreadable: &[UnreadableKeyRange<'_>],
        limit: usize,
    ) -> Vec<String> {
        let view = self.view();
        let bodies = view.keys.whole_family_range(MetaCf::Inline);
        let overlaps = |(family, from, to): &&UnreadableKeyRange<'_>| {
            *family == MetaCf::Inline.name() && *from < bodies.to.as_slice() && *to > bodies.from.as_slice()
        };
        let ranges: Vec<_> = unreadable.iter().filter(overlaps).collect();
        let mut objects = Vec::new();
        for cf in [MetaCf::Current, MetaCf::Versions].into_iter().filter(|_| !ranges.is_empty()) {
            // Versions in unreadable ranges cannot be reported.
            let _ = view.scan(&view.keys.whole_family_range(cf), usize::MAX, |raw, value| {
                let TrimmedVersion(version) = stored::decode(value, raw)?;
                let StoredBody::Inline(id) = version.body else { return Ok(()) };
                let body = view.keys.inline_body(id).bytes;
                let name = if cf == MetaCf::Current {
                    schema::parse_current_key(raw)
                } else {
                    schema::parse_noncurrent_key(raw)
                };
                if objects.len() < limit
                    && ranges.iter().any(|(_, from, to)| (*from..*to).contains(&body.as_slice()))
                    && let Some((name, bucket)) = name.zip(raw.get(KEY_PREFIX_LEN..).and_then(<[u8]>::first_chunk))
                {
                    objects.push(object_url(
                        &view,
                        BucketId(u64::from_be_bytes(*bucket)),
                        &String::from_utf8_lossy(&name),
                    ));
                }
                Ok(())
            });
        }
        objects
    }
}

fn object_url(view: &StateView<'_>, bucket: BucketId, key: &str) -> String {
    match view.load(&view.keys.bucket(bucket)) {
        Ok(Some(StoredBucket::Present { record, .. })) => format!("s3://{}/{key}", record.name),
        _ => format!("s3://<bucket {}>/{key}", bucket.0),
    }
}
