//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::time::Duration;

use crate::ReplicationSender;

impl ReplicationSender {
    #[deprecated(note = "renamed to `shut_down`")]
    pub async fn finish(self, timeout: Duration) {
        self.shut_down(timeout).await;
    }
}
