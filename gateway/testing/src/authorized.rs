//! Ready-made results of authorization, for testing code that runs after it.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{self, AuthorizedPass};
use cairn_gateway_core::identity::CallerIdentity;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::UserId;

use crate::fake::FakeCluster;

/// Returns the `AuthorizedPass` (proof of authorization) that root gets for an admin request.
pub fn root_test_pass() -> AuthorizedPass {
    let root = FakeCluster::default().add_user("root", true);
    gate::authorize_root_only(&CallerIdentity::from(&*root), "test", &AuditTrail::default()).unwrap()
}

/// Returns a bucket named `b` that has no settings. Must be called outside a Tokio runtime.
pub fn plain_bucket() -> Arc<Bucket> {
    bucket_with_settings(&[])
}

/// Returns a bucket named `b`, with id 1 and these settings; see [`plain_bucket`].
pub fn bucket_with_settings(settings: &[(BucketSetting, Bytes)]) -> Arc<Bucket> {
    let fake = FakeCluster::default();
    let id = fake.add_bucket("b", UserId::default());
    fake.0.lock().settings.extend(settings.iter().map(|(setting, value)| ((id, *setting), value.clone())));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { gate::get_or_load_bucket_rate_limited(&fake.gateway(), "b").await.unwrap() })
}
