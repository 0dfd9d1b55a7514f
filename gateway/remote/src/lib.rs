//! The signing client for other stores and for Cairn's admin API. It passes through data that it does not interpret, and
//! needs no AWS SDK.

mod backoff;
mod errors;
mod idle;
pub mod list;
pub mod plan;
mod response;
mod store;

pub use self::backoff::Backoff;
pub use self::errors::{is_permanent, is_throttled, is_transient, is_transport_error};
pub use self::idle::IDLE_TIMEOUT;
pub use self::response::{
    ErrorResponse, Product, body_up_to, code_of, elements, read_bucket_names, short_body, status_of,
};
pub use self::store::{MAX_BUCKETS, RawRequest, S3Request, Store, Transport, has_dot_segment, with_md5};
