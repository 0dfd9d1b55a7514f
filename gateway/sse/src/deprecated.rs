//! The released names of renamed methods and constants. No other code in the workspace uses them.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::DataKey;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::query::LocatedObject;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionRecord};
use http::HeaderMap;

use crate::{AnnotationEncryption, DecryptedObject, ObjectEncryption};

impl AnnotationEncryption {
    #[deprecated(note = "renamed to `for_new_object`")]
    pub fn new(encryption: Option<&ObjectEncryption>) -> Result<Self, S3Error> {
        Self::for_new_object(encryption)
    }

    #[deprecated(note = "renamed to `unseal_for_stored_object`")]
    pub async fn open(access: &BucketAccess, object: &VersionRecord) -> Result<Self, S3Error> {
        Self::unseal_for_stored_object(access, object).await
    }

    #[deprecated(note = "renamed to `for_new_annotation`")]
    pub async fn sealing(&self, access: &BucketAccess) -> Result<ObjectEncryption, S3Error> {
        self.for_new_annotation(access).await
    }

    #[deprecated(note = "renamed to `decrypt_annotation`")]
    pub async fn open_annotation(
        &self,
        access: &BucketAccess,
        annotation: LocatedObject,
    ) -> Result<DecryptedObject, S3Error> {
        self.decrypt_annotation(access, annotation).await
    }
}

impl ObjectEncryption {
    #[deprecated(note = "renamed to `for_request`")]
    pub async fn new(access: &BucketAccess, headers: &HeaderMap) -> Result<Option<Self>, S3Error> {
        Self::for_request(access, headers).await
    }

    #[deprecated(note = "renamed to `with_bucket_key`")]
    pub async fn of_copy(access: &BucketAccess) -> Result<Self, S3Error> {
        Self::with_bucket_key(access).await
    }

    #[deprecated(note = "renamed to `data_key`")]
    pub fn key(&self) -> DataKey {
        self.data_key()
    }

    #[deprecated(note = "renamed to `can_share_data_key`")]
    pub fn takes(&self, key: &DataKey) -> bool {
        self.can_share_data_key(key)
    }

    #[deprecated(note = "renamed to `attributes_sharing_data_key`")]
    pub fn share(&self, metadata: &ObjectAttributes, source: &DecryptedObject) -> Result<ObjectAttributes, S3Error> {
        self.attributes_sharing_data_key(metadata, source)
    }

    #[deprecated(note = "renamed to `is_sealing_key_valid`")]
    pub fn holds(&self, access: &BucketAccess) -> bool {
        self.is_sealing_key_valid(access)
    }
}
