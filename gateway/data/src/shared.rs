//! The state that all reads and writes of a process share.

use std::sync::Arc;

use cairn_storage_api::client::Client;
use cairn_storage_base::types::GroupId;
use tokio::sync::Notify;

use crate::hash::HashScheduler;
use crate::pool::UploadBufferBudget;
use crate::protection::GcProtector;
use crate::read::ChunkFetcher;
use crate::response_budget::ResponseBudget;
use crate::settings::DataSettings;
use crate::write::ChunkSender;

pub(crate) struct DataPathState {
    pub(crate) client: Client,
    pub(crate) settings: DataSettings,
    pub(crate) upload_budget: Arc<UploadBufferBudget>,
    pub(crate) writer: ChunkSender,
    pub(crate) protector: Arc<GcProtector>,
    pub(crate) reader: Arc<ChunkFetcher>,
    pub(crate) response_budget: Arc<ResponseBudget>,
    pub(crate) hash_scheduler: HashScheduler,
    /// Wakes the uploads that have put off hashing a chunk while they wait for their earlier chunks to be written.
    pub(crate) hashing_resumed: Notify,
}

impl DataPathState {
    pub(crate) fn is_short_enough_to_inline(&self, group: GroupId, len: u64) -> bool {
        len <= self.settings.inline_max as u64 && len <= self.client.map().group_layout.max_inline_len(group) as u64
    }
}
