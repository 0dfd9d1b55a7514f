//! The two forms of a command's output.

use serde::Serialize;

use crate::endpoint::AdminEndpoint;
use crate::outln;

/// Prints `value` as one line of JSON with `--json`, and otherwise calls `print_text`.
pub fn print_json_or_text(endpoint: &AdminEndpoint, value: &impl Serialize, print_text: impl FnOnce()) {
    if endpoint.json { outln!("{}", cairn_gateway_admin_types::call::to_sorted_json(value)) } else { print_text() }
}
