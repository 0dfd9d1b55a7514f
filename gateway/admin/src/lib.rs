//! Cairn's admin API, with the health report and the stream of traced requests.

pub mod api;
pub mod trace;
