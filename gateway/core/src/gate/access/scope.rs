//! The part of a [`BucketAccess`](super::BucketAccess) that is fixed when it is created.

use http::HeaderValue;

use super::AccessPurpose;

/// The actions and the resource for which a caller is first authorized.
pub(in crate::gate) struct AccessScope {
    pub actions: &'static [&'static str],
    /// The bucket's own name, also if the request names a view of it.
    pub bucket_name: String,
    /// The object key. Empty for a request on the bucket itself.
    pub key: String,
    pub purpose: AccessPurpose,
    /// The value of the request's `x-amz-expected-bucket-owner` header.
    pub expected_owner: Option<HeaderValue>,
}

impl AccessScope {
    /// Returns the scope of an ordinary request that expects no particular owner.
    #[inline]
    pub fn new(actions: &'static [&'static str], bucket_name: &str, key: &str) -> Self {
        Self {
            actions,
            bucket_name: bucket_name.to_owned(),
            key: key.to_owned(),
            purpose: AccessPurpose::Request,
            expected_owner: None,
        }
    }

    #[inline]
    pub fn with_expected_owner(self, owner: Option<&HeaderValue>) -> Self {
        Self { expected_owner: owner.cloned(), ..self }
    }

    #[inline]
    pub fn with_purpose(self, purpose: AccessPurpose) -> Self {
        Self { purpose, ..self }
    }
}
