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
    MAX_DELETE_KEYS, MAX_DOCUMENT_LEN, MAX_PARTS, ObjectToDelete, read_object_ownership, read_public_access_block,
    read_versioning, set_once,
};
pub use lifecycle::{read_lifecycle, write_lifecycle};
pub use notification::{read_notification, validate_event_name, write_notification};
pub use position::{invalid_element_error, malformed_because, too_many_elements_error};
pub use read::{MAX_DEPTH, XmlReader, check_depth, malformed_xml};
pub use replication::{read_replication, write_replication};
pub use schema::{XmlContent, XmlOccurs, XmlSchema};
pub use tagging::{CONTROL_NAMESPACE, read_resource_tags, read_tagging, write_resource_tags, write_tagging};
pub use time::{format_http_date, format_iso_8601, format_rfc_3339};
pub use tree::XmlElement;
pub use website::{read_website, write_website};
pub use well_formed::trim_xml_whitespace;
pub use write::{CONTENT_TYPE, KeyEncoding, NAMESPACE, XML_PROLOG, XmlDocument, error_document, is_xml_representable};
