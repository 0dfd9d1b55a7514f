//! The random steps from which the model tests build commands.

use proptest::prelude::*;

/// A recipe for a command: small numbers that select among the existing state.
#[derive(Debug, Clone)]
pub(super) enum CommandRecipe {
    Put { place: u8, body: u8, condition: u8 },
    Append { place: u8, chunks: u8, stale: bool, condition: u8 },
    Copy { from: u8, to: u8, stale: bool, condition: u8 },
    Rename { from: u8, to: u8, stale: bool, replaces: u8 },
    Delete { places: Vec<u8>, condition: u8, which: u8 },
    CreateUpload { place: u8 },
    PutPart { upload: u8, number: u8, chunks: u8 },
    Complete { upload: u8, pick: u8, stale: bool, condition: u8 },
    Abort { upload: u8 },
    Collect { limit: u32, grace_ms: u64 },
    Bucket { bucket: u8, what: u8 },
    Setting { bucket: u8, setting: u8, value: u8 },
    Quota { bucket: u8, objects: u8, bytes: u8 },
    Label { place: u8, value: u8, stale: bool },
    Lock { place: u8, value: u8, bypass: bool },
    Repeat { back: u8 },
    History { bucket: u8, what: u8, point: u8, pick: u8 },
}

pub(super) fn any_step() -> impl Strategy<Value = CommandRecipe> {
    let byte = any::<u8>;
    prop_oneof![
        6 => (byte(), byte(), byte()).prop_map(|(place, body, condition)| CommandRecipe::Put { place, body, condition }),
        4 => (byte(), 0..3u8, prop::bool::weighted(0.1), byte())
            .prop_map(|(place, chunks, stale, condition)| CommandRecipe::Append { place, chunks, stale, condition }),
        3 => (byte(), byte(), prop::bool::weighted(0.1), byte())
            .prop_map(|(from, to, stale, condition)| CommandRecipe::Copy { from, to, stale, condition }),
        2 => (byte(), byte(), prop::bool::weighted(0.1), byte())
            .prop_map(|(from, to, stale, replaces)| CommandRecipe::Rename { from, to, stale, replaces }),
        5 => (prop::collection::vec(byte(), 1..4), byte(), byte())
            .prop_map(|(places, condition, which)| CommandRecipe::Delete { places, condition, which }),
        2 => byte().prop_map(|place| CommandRecipe::CreateUpload { place }),
        6 => (byte(), 1..5u8, 0..4u8)
            .prop_map(|(upload, number, chunks)| CommandRecipe::PutPart { upload, number, chunks }),
        3 => (byte(), byte(), prop::bool::weighted(0.1), byte())
            .prop_map(|(upload, pick, stale, condition)| CommandRecipe::Complete { upload, pick, stale, condition }),
        1 => byte().prop_map(|upload| CommandRecipe::Abort { upload }),
        2 => (1..8u32, 0..3000u64).prop_map(|(limit, grace_ms)| CommandRecipe::Collect { limit, grace_ms }),
        1 => (byte(), byte()).prop_map(|(bucket, what)| CommandRecipe::Bucket { bucket, what }),
        2 => (byte(), byte(), byte())
            .prop_map(|(bucket, setting, value)| CommandRecipe::Setting { bucket, setting, value }),
        1 => (byte(), byte(), byte()).prop_map(|(bucket, objects, bytes)| CommandRecipe::Quota { bucket, objects, bytes }),
        2 => (byte(), byte(), prop::bool::weighted(0.1))
            .prop_map(|(place, value, stale)| CommandRecipe::Label { place, value, stale }),
        2 => (byte(), byte(), any::<bool>()).prop_map(|(place, value, bypass)| CommandRecipe::Lock { place, value, bypass }),
        1 => byte().prop_map(|back| CommandRecipe::Repeat { back }),
    ]
}

/// A log entry: how far the clock advances first (sometimes until stored results expire), and its commands.
pub(super) fn any_entry() -> impl Strategy<Value = (u64, Vec<CommandRecipe>)> {
    let tick = prop_oneof![20 => 0..2000u64, 1 => 300_000..700_000u64];
    (tick, prop::collection::vec(any_step(), 1..5))
}
