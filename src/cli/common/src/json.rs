//! The two forms of a command's output.

use serde::Serialize;

use crate::endpoint::Endpoint;
use crate::outln;

/// Prints `value` as one line of JSON with `--json`, and otherwise calls `for_people`.
pub fn show(endpoint: &Endpoint, value: &impl Serialize, for_people: impl FnOnce()) {
    if endpoint.json { outln!("{}", cairn_gateway_admin_types::call::encode(value)) } else { for_people() }
}
