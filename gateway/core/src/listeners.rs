//! The registry of this process's event listeners: clients that receive bucket events over a long-lived request.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::UserId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Maximum number of listeners per process, and per user within a process.
const MAX_LISTENERS: usize = 256;
const MAX_LISTENERS_PER_USER: usize = 32;

/// The registry of this process's event listeners.
#[derive(Default)]
pub struct ListenerRegistry {
    /// The user of each active listener.
    users: Mutex<Vec<UserId>>,
    /// Cancelled on shutdown, which would otherwise wait for listeners that never finish.
    pub closing: CancellationToken,
}

impl ListenerRegistry {
    /// Counts a new listener of `user`, until [`Self::unregister`] is called.
    ///
    /// # Errors
    /// `SlowDown` if the process or the user has too many listeners.
    pub fn register(&self, user: UserId) -> Result<(), S3Error> {
        let mut users = self.users.lock();
        if users.len() >= MAX_LISTENERS
            || users.iter().filter(|other| **other == user).count() >= MAX_LISTENERS_PER_USER
        {
            return Err(S3Error::with_message(
                Code::SlowDown,
                format!(
                    "There are too many listeners. The limit is {MAX_LISTENERS_PER_USER} per user, {MAX_LISTENERS} in all."
                ),
            ));
        }
        users.push(user);
        Ok(())
    }

    pub fn unregister(&self, user: UserId) {
        let mut users = self.users.lock();
        if let Some(index) = users.iter().position(|other| *other == user) {
            users.swap_remove(index);
        }
    }
}
