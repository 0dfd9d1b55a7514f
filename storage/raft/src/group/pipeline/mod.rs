//! Pipelined replication to followers, in this process or on other nodes. An append is *pipelined* if it is sent before
//! the previous one is acknowledged. Each is a request of its own, so it may overtake that one.

pub(super) mod flow;
mod receive;
pub(super) mod send;
