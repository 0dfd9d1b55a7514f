//! The invariants. Each violation begins with the name of the one that it breaks:
//!
//! - `linearizability`: the requests on each key have a valid order, and reads return the bytes that were written.
//! - `durability`: an acknowledged chunk is fsynced on enough nodes to survive the loss of one.
//! - `deletion`: no disk deletes a piece that a live object needs for its redundancy.
//! - `status`: the cluster claims no more than is true of its disks.
//! - `availability`: requests succeed while the faults are within the cluster's tolerance.
//! - `recovery` and `garbage`: after the faults, the cluster becomes healthy and frees all space in time.

pub mod availability;
#[allow(dead_code, reason = "the process tests use the rest")]
#[path = "../../../cluster/history.rs"]
pub mod history;
#[path = "../../../cluster/linearizable.rs"]
pub mod linearizable;
#[allow(dead_code, reason = "the process tests use the rest")]
#[path = "../../../cluster/drills/oracle.rs"]
mod oracle;
pub mod pieces;
pub mod status;
