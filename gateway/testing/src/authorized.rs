//! Ready-made results of authorization, for testing code that runs after it.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{self, Pass};
use cairn_gateway_core::identity::Identity;
use cairn_storage_api::meta::record::Setting;
use cairn_storage_base::types::UserId;

use crate::fake::Fake;

/// Returns the `Pass` (proof of authorization) that root gets for an admin request.
pub fn test_pass() -> Pass {
    let root = Fake::default().add_user("root", true);
    gate::admit_to_admin(&Identity::from(&*root), "test", &Trail::default()).unwrap()
}

/// Returns a bucket named `b` that has no settings. Must be called outside a Tokio runtime.
pub fn plain_bucket() -> Arc<Bucket> {
    bucket_with(&[])
}

/// Returns a bucket named `b`, with id 1 and these settings; see [`plain_bucket`].
pub fn bucket_with(settings: &[(Setting, Bytes)]) -> Arc<Bucket> {
    let fake = Fake::default();
    let id = fake.add_bucket("b", UserId::default());
    fake.0.lock().settings.extend(settings.iter().map(|(setting, value)| ((id, *setting), value.clone())));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { gate::bucket_for_browsers(&fake.gateway(), "b").await.unwrap() })
}
