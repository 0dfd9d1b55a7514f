//! Sends commands to a bucket's metadata group. Attaches the caller's identity, for use in events, if the bucket has
//! event notifications or listeners.

use cairn_storage_api::client::CommandResult;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::{Command, CommandEnvelope};
use cairn_storage_base::types::{BucketId, OperationId};

use super::access::BucketAccess;
use crate::bucket::Bucket;

impl BucketAccess {
    /// Sends a command to the bucket's metadata group. `settings_epochs` lists the buckets that authorization used, each with
    /// the version number of its settings.
    pub(super) async fn submit_and_wake_senders(
        &self,
        bucket: &Bucket,
        settings_epochs: Vec<(BucketId, u64)>,
        operation: OperationId,
        command: Command,
    ) -> CommandResult {
        let settings = self.gateway().settings();
        let enables_events =
            matches!(&command, Command::SetBucketSetting { setting: BucketSetting::Notification, value: Some(_), .. });
        let author = (bucket.tells || enables_events)
            .then(|| Box::new(self.request_context().event_author(self.caller(), &settings.trusted_proxies)));
        let emits_events = author.is_some();
        let replicates = bucket.replicates
            || matches!(&command, Command::SetBucketSetting { setting: BucketSetting::Replication, .. });
        let client = self.gateway().client(self.authorized_pass());
        let response = client
            .submit_envelope(
                bucket.entry.group,
                CommandEnvelope { operation, command, judged: settings_epochs, author },
            )
            .await;
        if emits_events {
            settings.events.wake_delivery();
        }
        if replicates {
            settings.replication.wake_sender(bucket.entry.group);
        }
        response
    }
}
