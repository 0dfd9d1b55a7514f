//! The fuzz targets of all gateway crates, for cargo-fuzz; see `tests/fuzz/`.

pub use cairn_gateway_ops::fuzz::xml_settings;
pub use cairn_gateway_policy::fuzz::policy;
pub use cairn_gateway_protocol::auth::fuzz_head as head;
pub use cairn_gateway_protocol::fuzz::{
    aws_chunked, canonical_request, post_form, request_target, sigv2_header, sigv2_query, sigv4_header, sigv4_query,
    xml_complete, xml_create_bucket, xml_delete,
};
pub use cairn_storage_testing::inputs::{self, FuzzTarget, apply_edit_script, run_fuzz_target};

/// All fuzz targets.
pub const TARGETS: &[FuzzTarget] = &{
    const OF_PROTOCOL: &[FuzzTarget] = cairn_gateway_protocol::fuzz::TARGETS;
    let mut all = [cairn_gateway_policy::fuzz::TARGET; OF_PROTOCOL.len() + 2];
    let mut at = 0;
    while at < OF_PROTOCOL.len() {
        all[at] = FuzzTarget { ..OF_PROTOCOL[at] };
        at += 1;
    }
    all[at] = cairn_gateway_ops::fuzz::TARGET;
    all
};
