//! The released names of renamed methods and constants. No other code in the workspace uses them.

use cairn_storage_api::client::Client;

use crate::EventTargets;

impl EventTargets {
    #[deprecated(note = "renamed to `start_delivery`")]
    pub fn start(&self, client: &Client) {
        self.start_delivery(client);
    }

    #[deprecated(note = "renamed to `target_name_for_arn`")]
    pub fn target(&self, arn: &str) -> Result<String, &'static str> {
        self.target_name_for_arn(arn)
    }

    #[deprecated(note = "renamed to `wake_delivery`")]
    pub fn wake(&self) {
        self.wake_delivery();
    }
}
