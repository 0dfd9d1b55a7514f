//! A running storage node, and the offline operations on its data directories.

pub use cairn_storage_node::*;

#[deprecated(note = "renamed to `SoleVoter`")]
pub type Alone = SoleVoter;
