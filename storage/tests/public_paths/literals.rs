//! Checks that released structs can still be built field by field.

/// Builds a struct from exactly these fields, so that adding one fails to compile.
macro_rules! literal {
    ($($type:ident)::+ => [$($name:ident)*]) => {
        let _ = |value: $($type)::+| $($type)::+ { $($name: value.$name),* };
    };
}

#[test]
fn an_exhaustive_literal_of_node_options_compiles() {
    literal! {
        cairn_storage::node::NodeOptions => [directories metadata_directories rpc advertise join mdns bootstrap_expect
            settings failures redundancy minio_defaults protocol certificates rack secret root master_keys
            metadata_groups segment_len reserve_bytes cache_bytes write_buffer_bytes is_restoring raft repair]
    }
}
