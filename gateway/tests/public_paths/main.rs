//! Compiles only if every public path, method, field and variant of release 0.4.0 still exists. Never edit these lists
//! to follow a rename: add an alias to the crate's `deprecated.rs` instead.

#![allow(deprecated, unused_imports, reason = "the released names are the subject of this test")]

mod fields;
mod generic_methods;
mod literals;
mod methods;
mod paths;
mod variants;
