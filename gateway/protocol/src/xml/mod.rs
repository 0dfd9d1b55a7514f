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

pub use acl::{AccessControlPolicy, acl_to_xml, read_grants, write_grants};
pub use cors::{cors_to_xml, parse_cors_xml};
pub use input::{
    CompleteMultipartUpload, CompletedPart, CreateBucketConfiguration, DeleteRequest, MAX_DELETE_BODY_LEN,
    MAX_DELETE_KEYS, MAX_DOCUMENT_LEN, MAX_PARTS, ObjectToDelete, parse_versioning_xml, read_object_ownership,
    read_public_access_block, set_once,
};
pub use lifecycle::{lifecycle_to_xml, parse_lifecycle_xml};
pub use notification::{notification_to_xml, parse_notification_xml, validate_event_name};
pub use position::{invalid_element_error, malformed_because, too_many_elements_error};
pub use read::{MAX_DEPTH, XmlReader, check_depth, malformed_xml};
pub use replication::{parse_replication_xml, replication_to_xml};
pub use schema::{XmlContent, XmlOccurs, XmlSchema};
pub use tagging::{CONTROL_NAMESPACE, parse_tagging_xml, read_resource_tags, resource_tags_to_xml, tagging_to_xml};
pub use time::{format_http_date, format_iso_8601, format_rfc_3339};
pub use tree::XmlElement;
pub use website::{parse_website_xml, website_to_xml};
pub use well_formed::trim_xml_whitespace;
pub use write::{CONTENT_TYPE, KeyEncoding, NAMESPACE, XML_PROLOG, XmlDocument, error_document, is_xml_representable};
