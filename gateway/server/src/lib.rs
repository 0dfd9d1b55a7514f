//! The HTTP server. [`server`] accepts connections, [`middleware`] has the layers that every request passes, and `api`
//! lists the APIs behind them.
//!
//! Malicious input, such as an XML bomb, is refused, changes nothing, and delays no other client.

mod accept;
pub mod access_log;
mod api;
pub mod auxiliary;
mod buffers;
mod cors;
mod deprecated;
mod exchange;
pub mod header_case;
pub mod middleware;
pub mod options;
mod pace;
mod ready;
mod retry;
pub mod server;
mod socket;
mod state;
pub mod tls;
mod warnings;
