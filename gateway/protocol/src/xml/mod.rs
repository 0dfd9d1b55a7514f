//! S3's XML: a writer for responses and a bounded reader for request bodies. It contains no operation logic. Request
//! documents that several files need are in `input`.

mod acl;
mod cors;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
mod input;
mod lifecycle;
mod notification;
mod position;
mod read;
mod replication;
mod schema;
mod tagging;
mod time;
mod tree;
mod website;
mod well_formed;
mod write;

pub use acl::{AccessControlPolicy, read_grants, write_acl, write_grants};
pub use cors::{read_cors, write_cors};
pub use input::{
    CompleteMultipartUpload, CompletedPart, CreateBucketConfiguration, DeleteRequest, MAX_DELETE_BODY_LEN,
    MAX_DELETE_KEYS, MAX_DOCUMENT_LEN, MAX_PARTS, ObjectToDelete, once, read_object_ownership,
    read_public_access_block, read_versioning,
};
pub use lifecycle::{read_lifecycle, write_lifecycle};
pub use notification::{event_name, read_notification, write_notification};
pub use position::{invalid_element, malformed_because, too_many};
pub use read::{MAX_DEPTH, Reader, check_depth, malformed};
pub use replication::{read_replication, write_replication};
pub use schema::{Content, Occurs, Schema};
pub use tagging::{CONTROL_NAMESPACE, read_resource_tags, read_tagging, write_resource_tags, write_tagging};
pub use time::{http_date, iso_8601, rfc_3339};
pub use tree::Element;
pub use website::{read_website, write_website};
pub use well_formed::trim;
pub use write::{CONTENT_TYPE, Document, Encoding, NAMESPACE, PROLOG, can_carry, error};
