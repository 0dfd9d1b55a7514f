//! Sends commands to a bucket's metadata group. Attaches the caller's identity, for use in events, if the bucket has
//! event notifications or listeners.

use cairn_storage_api::client::CommandResult;
use cairn_storage_api::meta::record::Setting;
use cairn_storage_api::meta::{Command, Envelope};
use cairn_storage_base::types::{BucketId, OperationId};

use super::access::Access;
use crate::bucket::Bucket;

impl Access {
    /// Sends a command to the bucket's metadata group. `judged` lists the buckets that authorization used, each with
    /// the version number of its settings.
    pub(super) async fn send(
        &self,
        found: &Bucket,
        judged: Vec<(BucketId, u64)>,
        operation: OperationId,
        command: Command,
    ) -> CommandResult {
        let settings = self.gateway().settings();
        let enables_events =
            matches!(&command, Command::SetBucketSetting { setting: Setting::Notification, value: Some(_), .. });
        let author = (found.tells || enables_events)
            .then(|| Box::new(self.request_context().author(self.caller(), &settings.trusted_proxies)));
        let tells = author.is_some();
        let replicates =
            found.replicates || matches!(&command, Command::SetBucketSetting { setting: Setting::Replication, .. });
        let client = self.gateway().client(self.pass());
        let answer = client.send(found.entry.group, Envelope { operation, command, judged, author }).await;
        if tells {
            settings.events.wake();
        }
        if replicates {
            settings.replication.wake(found.entry.group);
        }
        answer
    }
}
