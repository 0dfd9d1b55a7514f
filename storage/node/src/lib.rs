//! A running storage node, and the offline operations on its data directories. [`Node`] is the place to start.

// One module, because the node's shared state (`inner`) and the tasks that keep their state in it import each other.
mod deprecated;
mod node;

pub use self::node::*;
