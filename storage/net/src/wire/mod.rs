//! The internal protocol between processes: HTTP paths, encoded messages, typed errors and request authentication. It
//! opens no socket and no file.
//!
//! Chunk bodies travel raw. Every other body is one version byte and a postcard message.

pub mod auth;
pub mod beat;
pub mod context;
pub(crate) mod level;
pub mod map_delta;
pub mod message;
pub mod path;
pub mod pieces;
pub mod protocol;
pub mod quic;
mod replay;
pub mod request_id;
pub mod tls;

pub use auth::{RpcAuthError, RpcSigner, RpcVerifier};
pub use context::{RpcContext, StaleContextError};
pub use message::{DiskLocation, FullHeartbeat, LeaderClaim, RoutingView, decode, decode_with_version, encode};
pub use pieces::MultiBufferBody;
pub use protocol::RpcProtocol;
