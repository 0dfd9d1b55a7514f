//! Bucket operations: listing, batch deletion, creation and removal.

use std::cmp::Reverse;
use std::time::SystemTime;

use anyhow::{Context, Error, Result, ensure};
use aws_sdk_s3::types::{
    BucketVersioningStatus, CommonPrefix, CreateBucketConfiguration, Delete, EncodingType, ObjectIdentifier,
    VersioningConfiguration,
};
use percent_encoding::percent_decode_str;

use super::{RemoteObject, SdkStore, require_size, require_time};
use crate::entry::{ListedEntry, ListedEntryKind};
use crate::error::StoreErrorResponse;

/// The kind of entries to list.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ListKind {
    #[default]
    Objects,
    Versions,
    Uploads,
}

/// Position in a listing: a continuation token, or an object key and a version or upload ID. The default is the
/// beginning.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClientListCursor {
    /// The continuation token of an object listing, or the key marker of any other.
    marker: Option<String>,
    /// The version id marker or the upload id marker.
    id_marker: Option<String>,
}

/// An object or version to remove. If `etag` is set, the object is removed only if it still has that ETag.
pub struct ObjectRemoval {
    pub object: RemoteObject,
    pub etag: Option<String>,
}

/// A page of a listing of objects, versions or uploads, with the keys not yet URL-decoded.
struct RawListingPage {
    entries: Vec<ListedEntry>,
    folders: Option<Vec<CommonPrefix>>,
    encoding: Option<EncodingType>,
    next: Option<ClientListCursor>,
}

pub(super) fn decode_listed_key(key: &str, encoding: Option<&EncodingType>) -> Result<String> {
    let Some(EncodingType::Url) = encoding else { return Ok(key.to_owned()) };
    Ok(percent_decode_str(&key.replace('+', " ")).decode_utf8().context("a key is not UTF-8")?.into_owned())
}

fn entry_from_key(kind: ListedEntryKind, key: Option<String>) -> Result<ListedEntry> {
    Ok(ListedEntry::new(kind, key.context("an entry of the listing has no key")?))
}

/// Returns `cursor` if the listing has another page. A response without `IsTruncated` is an error, so that it is not
/// mistaken for a complete listing.
fn cursor_if_truncated(is_truncated: Option<bool>, cursor: ClientListCursor) -> Result<Option<ClientListCursor>> {
    Ok(is_truncated.context("the response is not a listing: is this an S3 endpoint?")?.then_some(cursor))
}

impl SdkStore {
    /// Returns a page of bucket names with their creation times, and the token of the next page.
    pub async fn list_buckets_page(
        &self,
        token: Option<String>,
    ) -> Result<(Vec<(String, SystemTime)>, Option<String>)> {
        let page =
            self.send_and_map_error(self.client.list_buckets().set_continuation_token(token.clone()).send()).await?;
        let buckets = page.buckets.into_iter().flatten();
        let buckets = buckets.map(|bucket| Ok((bucket.name.unwrap_or_default(), require_time(bucket.creation_date)?)));
        let next = page.continuation_token.filter(|next| !next.is_empty() && Some(next) != token.as_ref());
        Ok((buckets.collect::<Result<_>>()?, next))
    }
}

impl RemoteObject {
    /// Returns a page of the entries whose keys start with `self.key`, and the cursor of the next page. Entries have
    /// full keys as names, and are sorted by the key as stored (possibly encrypted), then newest first.
    pub async fn list_page(
        &self,
        list_kind: ListKind,
        recursive: bool,
        cursor: ClientListCursor,
    ) -> Result<(Vec<ListedEntry>, Option<ClientListCursor>)> {
        let delimiter = (!recursive).then(|| "/".to_owned());
        let RawListingPage { mut entries, folders, encoding, mut next } = match list_kind {
            ListKind::Objects => self.list_objects_page(delimiter, cursor.clone()).await?,
            ListKind::Versions => self.list_versions_page(delimiter, cursor.clone()).await?,
            ListKind::Uploads => self.list_uploads_page(delimiter, cursor.clone()).await?,
        };
        if let (ListKind::Versions | ListKind::Uploads, Some(ClientListCursor { marker: Some(key), .. })) =
            (list_kind, &mut next)
        {
            *key = decode_listed_key(key, encoding.as_ref())?;
        }
        ensure!(
            next.as_ref().is_none_or(|next| next.marker.is_some() && *next != cursor),
            "the listing does not advance: the store's next-page marker is missing or repeated"
        );
        for folder in folders.into_iter().flatten() {
            entries.push(entry_from_key(ListedEntryKind::Folder, folder.prefix)?);
        }
        for entry in &mut entries {
            entry.name = decode_listed_key(&entry.name, encoding.as_ref())?;
        }
        // The SDK returns folders, versions and delete markers in separate lists.
        entries.sort_by_cached_key(|entry| (entry.name.clone(), !entry.latest, Reverse(entry.modified)));
        let decrypt_name = |entry: ListedEntry| {
            Some(ListedEntry { name: self.store.names.decrypt_or_flag_foreign(&entry.name)?, ..entry })
        };
        Ok((entries.into_iter().filter_map(decrypt_name).collect(), next))
    }

    /// Returns the latest version or delete marker of this key. Unlike HeadObject, it needs no right to read the object.
    pub async fn fetch_latest_version(&self) -> Result<Option<ListedEntry>> {
        let page = Box::pin(self.list_page(ListKind::Versions, false, ClientListCursor::default())).await;
        let (entries, _) = page.with_context(|| format!("cannot list the versions of {self}"))?;
        Ok(entries.into_iter().find(|entry| entry.name == self.key))
    }

    async fn list_objects_page(&self, delimiter: Option<String>, cursor: ClientListCursor) -> Result<RawListingPage> {
        let request = self.store.client.list_objects_v2().bucket(&self.bucket).prefix(self.stored_key()?);
        let request =
            request.set_delimiter(delimiter).encoding_type(EncodingType::Url).set_continuation_token(cursor.marker);
        let page = self.store.send_and_map_error(request.send()).await?;
        let mut entries = Vec::new();
        for object in page.contents.into_iter().flatten() {
            let size = require_size(object.size)?;
            let modified = require_time(object.last_modified)?;
            entries.push(ListedEntry {
                size,
                modified,
                etag: object.e_tag,
                ..entry_from_key(ListedEntryKind::Object, object.key)?
            });
        }
        let next = ClientListCursor { marker: page.next_continuation_token, id_marker: None };
        let next = cursor_if_truncated(page.is_truncated, next)?;
        Ok(RawListingPage { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    async fn list_versions_page(&self, delimiter: Option<String>, cursor: ClientListCursor) -> Result<RawListingPage> {
        let request = self.store.client.list_object_versions().bucket(&self.bucket).prefix(self.stored_key()?);
        let request = request.set_delimiter(delimiter).encoding_type(EncodingType::Url);
        let page = self
            .store
            .send_and_map_error(request.set_key_marker(cursor.marker).set_version_id_marker(cursor.id_marker).send())
            .await?;
        let mut entries = Vec::new();
        for version in page.versions.into_iter().flatten() {
            let size = require_size(version.size)?;
            let modified = require_time(version.last_modified)?;
            let etag = version.e_tag;
            let id = version.version_id;
            let latest = version.is_latest == Some(true);
            entries.push(ListedEntry {
                size,
                modified,
                etag,
                id,
                latest,
                ..entry_from_key(ListedEntryKind::Object, version.key)?
            });
        }
        for marker in page.delete_markers.into_iter().flatten() {
            let modified = require_time(marker.last_modified)?;
            let id = marker.version_id;
            let latest = marker.is_latest == Some(true);
            entries.push(ListedEntry {
                modified,
                id,
                latest,
                ..entry_from_key(ListedEntryKind::DeleteMarker, marker.key)?
            });
        }
        let id = page.next_version_id_marker.filter(|id| !id.is_empty());
        let next = ClientListCursor { marker: page.next_key_marker, id_marker: id };
        let next = cursor_if_truncated(page.is_truncated, next)?;
        Ok(RawListingPage { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    async fn list_uploads_page(&self, delimiter: Option<String>, cursor: ClientListCursor) -> Result<RawListingPage> {
        let request = self.store.client.list_multipart_uploads().bucket(&self.bucket).prefix(self.stored_key()?);
        let request = request.set_delimiter(delimiter).encoding_type(EncodingType::Url);
        let page = self
            .store
            .send_and_map_error(request.set_key_marker(cursor.marker).set_upload_id_marker(cursor.id_marker).send())
            .await?;
        let mut entries = Vec::new();
        for upload in page.uploads.into_iter().flatten() {
            entries.push(ListedEntry {
                modified: require_time(upload.initiated)?,
                id: upload.upload_id,
                ..entry_from_key(ListedEntryKind::Upload, upload.key)?
            });
        }
        let next = ClientListCursor { marker: page.next_key_marker, id_marker: page.next_upload_id_marker };
        let next = cursor_if_truncated(page.is_truncated, next)?;
        Ok(RawListingPage { entries, folders: page.common_prefixes, encoding: page.encoding_type, next })
    }

    /// Removes 1 to 1,000 objects, whose keys must be valid in XML. Returns each one's error, if any, in order.
    pub async fn delete_many(&self, removals: &[ObjectRemoval]) -> Result<Vec<Option<Error>>> {
        let mut objects = Vec::new();
        for ObjectRemoval { object, etag } in removals {
            let identifier =
                ObjectIdentifier::builder().key(object.stored_key()?).set_version_id(object.version.clone());
            objects.push(identifier.set_e_tag(etag.clone()).build()?);
        }
        let delete = Delete::builder().set_objects(Some(objects.clone())).quiet(true).build()?;
        let response = self
            .store
            .send_and_map_error(self.store.client.delete_objects().bucket(&self.bucket).delete(delete).send())
            .await?;
        let is_error_for = |error: &aws_sdk_s3::types::Error, object: &ObjectIdentifier| {
            let versions = error.version_id().filter(|id| !id.is_empty()).zip(object.version_id());
            error.key() == Some(object.key()) && versions.is_none_or(|(one, other)| one == other)
        };
        let all_known = response.errors().iter().all(|error| objects.iter().any(|object| is_error_for(error, object)));
        ensure!(all_known, "the store failed to remove some objects and did not report which");
        let error_of = |object| {
            let error = response.errors().iter().find(|error| is_error_for(error, object))?;
            let status = if error.code() == Some("AccessDenied") { 403 } else { 400 };
            Some(StoreErrorResponse::new(status, error.code(), error.message()).into())
        };
        Ok(objects.iter().map(error_of).collect())
    }

    pub async fn create_bucket(&self, object_lock: bool) -> Result<()> {
        let region = self.store.client.config().region().map(AsRef::<str>::as_ref).filter(|name| *name != "us-east-1");
        let configuration =
            region.map(|name| CreateBucketConfiguration::builder().location_constraint(name.into()).build());
        let request =
            self.store.client.create_bucket().bucket(&self.bucket).set_create_bucket_configuration(configuration);
        self.store
            .send_and_map_error(request.set_object_lock_enabled_for_bucket(object_lock.then_some(true)).send())
            .await
            .map(drop)
    }

    pub async fn delete_bucket(&self) -> Result<()> {
        self.store.send_and_map_error(self.store.client.delete_bucket().bucket(&self.bucket).send()).await.map(drop)
    }

    /// Returns the bucket's versioning state: `Enabled`, `Suspended` or `Off`.
    pub async fn fetch_versioning(&self) -> Result<String> {
        let response = self
            .store
            .send_and_map_error(self.store.client.get_bucket_versioning().bucket(&self.bucket).send())
            .await?;
        Ok(response.status().map_or("Off", BucketVersioningStatus::as_str).to_owned())
    }

    pub async fn enable_versioning(&self) -> Result<()> {
        let configuration = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        let request =
            self.store.client.put_bucket_versioning().bucket(&self.bucket).versioning_configuration(configuration);
        self.store.send_and_map_error(request.send()).await.map(drop)
    }
}
