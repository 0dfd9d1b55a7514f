//! Typed access to MessagePack values.

use anyhow::{Context, Result, anyhow};
use rmpv::ValueRef;

/// The limit on nesting, of which rmpv counts two for each level.
const MAX_DEPTH: usize = 16;
/// The longest value that is decoded as a tree, in bytes. The tree can take 40 times as much.
const MAX_TREE_LEN: usize = 4 << 20;

/// Decodes the value at the start of `bytes`.
pub fn decode(bytes: &[u8]) -> Result<ValueRef<'_>> {
    let mut bytes = &bytes[..bytes.len().min(MAX_TREE_LEN)];
    rmpv::decode::read_value_ref_with_max_depth(&mut bytes, MAX_DEPTH).map_err(|_| anyhow!("invalid MessagePack"))
}

/// Splits a binary value off the start of `bytes`.
pub fn take_binary<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let len = rmp::decode::read_bin_len(bytes)?;
    bytes.split_off(..len as usize).context("a value is truncated")
}

/// Returns the entries of a map, or none for any other value.
pub fn entries<'a>(map: &'a ValueRef<'a>) -> &'a [(ValueRef<'a>, ValueRef<'a>)] {
    if let ValueRef::Map(entries) = map { entries } else { &[] }
}

/// Returns the elements of an array, or none for any other value.
pub fn elements<'a>(array: &'a ValueRef<'a>) -> &'a [ValueRef<'a>] {
    if let ValueRef::Array(elements) = array { elements } else { &[] }
}

/// Returns the value of a map's field, or nil.
pub fn field<'a>(map: &'a ValueRef<'a>, name: &str) -> &'a ValueRef<'a> {
    let entry = entries(map).iter().find(|(key, _)| as_bytes(key) == Some(name.as_bytes()));
    entry.map_or(&ValueRef::Nil, |(_, value)| value)
}

/// Returns the bytes of a string, which Go does not require to be UTF-8, or of a binary value.
pub fn as_bytes<'a>(value: &'a ValueRef<'a>) -> Option<&'a [u8]> {
    match value {
        ValueRef::String(text) => Some(text.as_bytes()),
        ValueRef::Binary(bytes) => Some(bytes),
        _ => None,
    }
}
