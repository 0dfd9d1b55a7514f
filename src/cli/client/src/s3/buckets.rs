//! Bucket operations: listing, batch deletion, creation and removal.

use std::cmp::Reverse;
use std::time::SystemTime;

use anyhow::{Context, Error, Result, ensure};
use aws_sdk_s3::types::{
    BucketVersioningStatus, CommonPrefix, CreateBucketConfiguration, Delete, EncodingType, ObjectIdentifier,
    VersioningConfiguration,
};
use percent_encoding::percent_decode_str;

use super::{Object, Store, size, time};
use crate::entry::{Entry, Kind};
use crate::error::ErrorResponse;

/// The kind of entries to list.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Listed {
    #[default]
    Objects,
    Versions,
    Uploads,
}

/// Position in a listing: a continuation token, or an object key and a version or upload ID. The default is the
/// beginning.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Cursor(Option<String>, Option<String>);

/// An object or version to remove. If `etag` is set, the object is removed only if it still has that ETag.
pub struct Removal {
    pub object: Object,
    pub etag: Option<String>,
}

/// A page of a listing of objects, versions or uploads, with the keys not yet URL-decoded.
struct Page {
    entries: Vec<Entry>,
    folders: Option<Vec<CommonPrefix>>,
    encoding: Option<EncodingType>,
    next: Option<Cursor>,
}

pub(super) fn decode(key: &str, encoding: Option<&EncodingType>) -> Result<String> {
    let Some(EncodingType::Url) = encoding else { return Ok(key.to_owned()) };
    Ok(percent_decode_str(&key.replace('+', " ")).decode_utf8().context("a key is not UTF-8")?.into_owned())
}

fn named(kind: Kind, key: Option<String>) -> Result<Entry> {
    Ok(Entry::new(kind, key.context("an entry of the listing has no key")?))
}

/// Returns `cursor` if the listing has another page. A response without `IsTruncated` is an error, so that it is not
/// mistaken for a complete listing.
fn next(is_truncated: Option<bool>, cursor: Cursor) -> Result<Option<Cursor>> {
    Ok(is_truncated.context("the response is not a listing: is this an S3 endpoint?")?.then_some(cursor))
}

impl Store {
    /// Returns a page of bucket names with their creation times, and the token of the next page.
    pub async fn buckets(&self, token: Option<String>) -> Result<(Vec<(String, SystemTime)>, Option<String>)> {
        let page = self.send(self.client.list_buckets().set_continuation_token(token.clone()).send()).await?;
        let buckets = page.buckets.into_iter().flatten();
        let buckets = buckets.map(|bucket| Ok((bucket.name.unwrap_or_default(), time(bucket.creation_date)?)));
        let next = page.continuation_token.filter(|next| !next.is_empty() && Some(next) != token.as_ref());
        Ok((buckets.collect::<Result<_>>()?, next))
    }
}

impl Object {
    /// Returns a page of the entries whose keys start with `self.key`, and the cursor of the next page. Entries have
    /// full keys as names, and are sorted by the key as stored (possibly encrypted), then newest first.
    pub async fn page(&self, listed: Listed, deep: bool, at: Cursor) -> Result<(Vec<Entry>, Option<Cursor>)> {
        let delimiter = (!deep).then(|| "/".to_owned());
        let Page { mut entries, folders, encoding, mut next } = match listed {
            Listed::Objects => self.objects(delimiter, at.clone()).await?,
            Listed::Versions => self.versions(delimiter, at.clone()).await?,
            Listed::Uploads => self.uploads(delimiter, at.clone()).await?,
        };
        if let (Listed::Versions | Listed::Uploads, Some(Cursor(Some(key), _))) = (listed, &mut next) {
            *key = decode(key, encoding.as_ref())?;
        }
        ensure!(
            next.as_ref().is_none_or(|next| next.0.is_some() && *next != at),
            "the listing does not advance: the store's next-page marker is missing or repeated"
        );
        for folder in folders.into_iter().flatten() {
            entries.push(named(Kind::Folder, folder.prefix)?);
        }
        for entry in &mut entries {
            entry.name = decode(&entry.name, encoding.as_ref())?;
        }
        // The SDK returns folders, versions and delete markers in separate lists.
        entries.sort_by_cached_key(|entry| (entry.name.clone(), !entry.latest, Reverse(entry.modified)));
        let plain = |entry: Entry| Some(Entry { name: self.store.names.plain(&entry.name)?, ..entry });
        Ok((entries.into_iter().filter_map(plain).collect(), next))
    }

    /// Returns the latest version or delete marker of this key. Unlike HeadObject, it needs no right to read the object.
    pub async fn latest_version(&self) -> Result<Option<Entry>> {
        let page = Box::pin(self.page(Listed::Versions, false, Cursor::default())).await;
        let (entries, _) = page.with_context(|| format!("cannot list the versions of {self}"))?;
        Ok(entries.into_iter().find(|entry| entry.name == self.key))
    }

    async fn objects(&self, delimiter: Option<String>, at: Cursor) -> Result<Page> {
        let request = self.store.client.list_objects_v2().bucket(&self.bucket).prefix(self.stored_key()?);
        let request = request.set_delimiter(delimiter).encoding_type(EncodingType::Url).set_continuation_token(at.0);
        let page = self.store.send(request.send()).await?;
        let mut entries = Vec::new();
        for object in page.contents.into_iter().flatten() {
            let (size, modified) = (size(object.size)?, time(object.last_modified)?);
            entries.push(Entry { size, modified, etag: object.e_tag, ..named(Kind::Object, object.key)? });
        }
        let next = next(page.is_truncated, Cursor(page.next_continuation_token, None))?;
        Ok(Page { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    async fn versions(&self, delimiter: Option<String>, at: Cursor) -> Result<Page> {
        let request = self.store.client.list_object_versions().bucket(&self.bucket).prefix(self.stored_key()?);
        let request = request.set_delimiter(delimiter).encoding_type(EncodingType::Url);
        let page = self.store.send(request.set_key_marker(at.0).set_version_id_marker(at.1).send()).await?;
        let mut entries = Vec::new();
        for version in page.versions.into_iter().flatten() {
            let (size, modified) = (size(version.size)?, time(version.last_modified)?);
            let (etag, id, latest) = (version.e_tag, version.version_id, version.is_latest == Some(true));
            entries.push(Entry { size, modified, etag, id, latest, ..named(Kind::Object, version.key)? });
        }
        for marker in page.delete_markers.into_iter().flatten() {
            let (modified, id, latest) =
                (time(marker.last_modified)?, marker.version_id, marker.is_latest == Some(true));
            entries.push(Entry { modified, id, latest, ..named(Kind::DeleteMarker, marker.key)? });
        }
        let id = page.next_version_id_marker.filter(|id| !id.is_empty());
        let next = next(page.is_truncated, Cursor(page.next_key_marker, id))?;
        Ok(Page { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    async fn uploads(&self, delimiter: Option<String>, at: Cursor) -> Result<Page> {
        let request = self.store.client.list_multipart_uploads().bucket(&self.bucket).prefix(self.stored_key()?);
        let request = request.set_delimiter(delimiter).encoding_type(EncodingType::Url);
        let page = self.store.send(request.set_key_marker(at.0).set_upload_id_marker(at.1).send()).await?;
        let mut entries = Vec::new();
        for upload in page.uploads.into_iter().flatten() {
            entries.push(Entry {
                modified: time(upload.initiated)?,
                id: upload.upload_id,
                ..named(Kind::Upload, upload.key)?
            });
        }
        let next = next(page.is_truncated, Cursor(page.next_key_marker, page.next_upload_id_marker))?;
        Ok(Page { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    /// Removes 1 to 1,000 objects, whose keys must be valid in XML. Returns each one's error, if any, in order.
    pub async fn delete_many(&self, removals: &[Removal]) -> Result<Vec<Option<Error>>> {
        let mut objects = Vec::new();
        for Removal { object, etag } in removals {
            let named = ObjectIdentifier::builder().key(object.stored_key()?).set_version_id(object.version.clone());
            objects.push(named.set_e_tag(etag.clone()).build()?);
        }
        let delete = Delete::builder().set_objects(Some(objects.clone())).quiet(true).build()?;
        let response =
            self.store.send(self.store.client.delete_objects().bucket(&self.bucket).delete(delete).send()).await?;
        let concerns = |error: &aws_sdk_s3::types::Error, object: &ObjectIdentifier| {
            let versions = error.version_id().filter(|id| !id.is_empty()).zip(object.version_id());
            error.key() == Some(object.key()) && versions.is_none_or(|(one, other)| one == other)
        };
        let all_known = response.errors().iter().all(|error| objects.iter().any(|object| concerns(error, object)));
        ensure!(all_known, "the store failed to remove some objects and did not report which");
        let error_of = |object| {
            let error = response.errors().iter().find(|error| concerns(error, object))?;
            let status = if error.code() == Some("AccessDenied") { 403 } else { 400 };
            Some(ErrorResponse::new(status, error.code(), error.message()).into())
        };
        Ok(objects.iter().map(error_of).collect())
    }

    pub async fn create_bucket(&self, lock: bool) -> Result<()> {
        let region = self.store.client.config().region().map(AsRef::<str>::as_ref).filter(|name| *name != "us-east-1");
        let place = region.map(|name| CreateBucketConfiguration::builder().location_constraint(name.into()).build());
        let request = self.store.client.create_bucket().bucket(&self.bucket).set_create_bucket_configuration(place);
        self.store.send(request.set_object_lock_enabled_for_bucket(lock.then_some(true)).send()).await.map(drop)
    }

    pub async fn delete_bucket(&self) -> Result<()> {
        self.store.send(self.store.client.delete_bucket().bucket(&self.bucket).send()).await.map(drop)
    }

    /// Returns the bucket's versioning state: `Enabled`, `Suspended` or `Off`.
    pub async fn versioning(&self) -> Result<String> {
        let response = self.store.send(self.store.client.get_bucket_versioning().bucket(&self.bucket).send()).await?;
        Ok(response.status().map_or("Off", BucketVersioningStatus::as_str).to_owned())
    }

    pub async fn enable_versioning(&self) -> Result<()> {
        let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        let request = self.store.client.put_bucket_versioning().bucket(&self.bucket).versioning_configuration(enabled);
        self.store.send(request.send()).await.map(drop)
    }
}
