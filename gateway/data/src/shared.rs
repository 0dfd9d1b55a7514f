//! The state that all reads and writes of a process share.

use std::sync::Arc;

use cairn_storage_api::client::Client;
use tokio::sync::Notify;

use crate::hash::HashPermits;
use crate::pool::Pool;
use crate::protection::Protector;
use crate::read::Reader;
use crate::response_budget::ResponseBudget;
use crate::settings::DataSettings;
use crate::write::Writer;

pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) settings: DataSettings,
    pub(crate) pool: Arc<Pool>,
    pub(crate) writer: Writer,
    pub(crate) protector: Arc<Protector>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) budget: Arc<ResponseBudget>,
    pub(crate) turns: HashPermits,
    /// Wakes the uploads that have put off hashing a chunk while they wait for their earlier chunks to be written.
    pub(crate) hash_now: Notify,
}
