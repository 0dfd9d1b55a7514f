//! Information about a group's keys that the repair of a damaged database needs.

use cairn_storage_api::meta::record::Body;
use cairn_storage_base::types::BucketId;

use super::GroupStore;
use crate::overlay::Read;
use crate::schema::{self, Cf, Keys, PREFIX_LEN, SCHEMA};
use crate::stored::{self, Listed, Pointer, StoredBucket};
use crate::view::View;

/// A range of keys that cannot be read: the column family's name, the first key, and the exclusive end.
pub type Unreadable<'a> = (&'a str, &'a [u8], &'a [u8]);

impl GroupStore {
    /// The prefix of every key of the replicated state. The prefix may differ between replicas; the rest of each key
    /// does not.
    pub fn key_prefix(&self) -> Vec<u8> {
        Keys::new(self.group, *self.generation.read()).all(Cf::General).from
    }

    /// Rebuilds from memory this replica's database records outside [`GroupStore::key_prefix`], as column family, key
    /// and value.
    pub fn local_records(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        let key = schema::pointer(self.group);
        let value = stored::encode(&Pointer { schema: SCHEMA, generation: *self.generation.read() });
        value.into_iter().map(|value| (key.cf.name(), key.bytes.clone(), value)).collect()
    }

    /// Returns an object's `s3://BUCKET/KEY`, with the bucket's id if its name cannot be read.
    pub fn object_url(&self, bucket: BucketId, key: &str) -> String {
        object_url(&self.view(), bucket, key)
    }

    /// Returns the URLs of up to `limit` objects that have a version whose inline body is in an `unreadable` range.
    /// Scans all readable versions; blocks.
    pub fn objects_in(&self, unreadable: &[Unreadable<'_>], limit: usize) -> Vec<String> {
        let view = self.view();
        let bodies = view.keys.all(Cf::Inline);
        let overlaps = |(family, from, to): &&Unreadable<'_>| {
            *family == Cf::Inline.name() && *from < bodies.to.as_slice() && *to > bodies.from.as_slice()
        };
        let ranges: Vec<_> = unreadable.iter().filter(overlaps).collect();
        let mut objects = Vec::new();
        for cf in [Cf::Current, Cf::Versions].into_iter().filter(|_| !ranges.is_empty()) {
            // Versions in unreadable ranges cannot be reported.
            let _ = view.scan(&view.keys.all(cf), usize::MAX, |raw, value| {
                let Listed(version) = stored::decode(value, raw)?;
                let Body::Inline(id) = version.body else { return Ok(()) };
                let body = view.keys.inline(id).bytes;
                let name = if cf == Cf::Current { schema::current_key(raw) } else { schema::versioned_key(raw) };
                if objects.len() < limit
                    && ranges.iter().any(|(_, from, to)| (*from..*to).contains(&body.as_slice()))
                    && let Some((name, bucket)) = name.zip(raw.get(PREFIX_LEN..).and_then(<[u8]>::first_chunk))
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

fn object_url(view: &View<'_>, bucket: BucketId, key: &str) -> String {
    match view.load(&view.keys.bucket(bucket)) {
        Ok(Some(StoredBucket::Kept { record, .. })) => format!("s3://{}/{key}", record.name),
        _ => format!("s3://<bucket {}>/{key}", bucket.0),
    }
}
