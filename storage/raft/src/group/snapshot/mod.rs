//! Snapshot transfers between replicas.
//!
//! From cluster level 7, a transfer begins only once the receiver has space for it; see `space::offer`.
//!
//! From cluster level 6, the leader keeps a window of frames in flight. After a failure it requests the receiver's
//! progress, and sends only the missing frames. Below that level, it sends one frame at a time, and a failure ends the
//! transfer. A transfer has no overall timeout; `retention` decides when it is abandoned.
//!
//! The snapshot is a view of the leader's database, and the spool is not durable. A new leader or a restarted receiver
//! therefore starts over.

pub(crate) mod receive;
pub(super) mod send;
