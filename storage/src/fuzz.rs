//! Fuzz targets for every format read from a disk or another node. Each takes arbitrary bytes and panics if a property
//! of the format is violated. They run as tests in their own crates, and under cargo-fuzz; see `tests/fuzz/`.

pub use cairn_storage_testing::inputs;

macro_rules! targets {
    ($($name:ident, $krate:ident, $seeds:ident;)*) => {
        $(pub use $krate::fuzz::$name;)*

        /// All fuzz targets of the storage crates.
        pub const TARGETS: &[inputs::FuzzTarget] = &[$(
            inputs::FuzzTarget { name: stringify!($name), run: $name, seeds: $krate::fuzz::$seeds, words: &[] },
        )*];
    };
}

targets! {
    wire_message, cairn_storage_net, message_seeds;
    wire_proof, cairn_storage_net, proof_seeds;
    map_update, cairn_storage_net, map_update_seeds;
    chunk_record, cairn_storage_chunk, record_seeds;
    segment_header, cairn_storage_chunk, segment_seeds;
    chunk_index, cairn_storage_chunk, index_seeds;
    raft_entry, cairn_storage_raft, entry_seeds;
    raft_record, cairn_storage_raft, record_seeds;
    raft_message, cairn_storage_raft, message_seeds;
    meta_value, cairn_storage_meta, value_seeds;
    meta_key, cairn_storage_meta, key_seeds;
    snapshot_frame, cairn_storage_meta, frame_seeds;
}
