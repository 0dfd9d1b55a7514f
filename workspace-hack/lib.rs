//! Unifies dependency features across the workspace. It has no code; see `Cargo.toml`.
