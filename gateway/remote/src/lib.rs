//! The signing client for other stores and for Cairn's admin API. It passes through data that it does not interpret, and
//! needs no AWS SDK.

mod backoff;
mod deprecated;
mod errors;
mod idle;
pub mod list;
pub mod plan;
mod response;
mod store;

pub use self::backoff::ThrottleBackoff;
pub use self::errors::{is_permanent, is_throttled, is_transient, is_transport_error};
pub use self::idle::IDLE_TIMEOUT;
pub use self::response::{
    ErrorResponse, StoreProduct, error_status, for_each_xml_child, read_body_up_to, read_bucket_names, read_short_body,
    s3_error_code,
};
pub use self::store::{
    MAX_BUCKETS, RawRequest, RemoteRequest, RemoteStore, StoreTransport, content_md5_headers, has_dot_segment,
};
