//! The HTTP server: accepts connections, authenticates requests and passes them to the API that they address.
//!
//! Malicious input, such as an XML bomb, is refused, changes nothing, and delays no other client.

mod accept;
pub mod access_log;
pub mod auxiliary;
mod buffers;
pub mod middleware;
pub mod options;
mod pace;
pub mod server;
mod socket;
pub mod tls;
