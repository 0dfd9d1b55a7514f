//! Unifies dependency features across the workspace; see `Cargo.toml`.

// Clones share one target directory, and Cargo compares only modification times, so it would reuse another clone's
// artifacts. Depending on the clone's path rebuilds this crate, and with it every workspace crate, when the clone changes.
const _: Option<&str> = option_env!("WORKSPACE_ROOT");
