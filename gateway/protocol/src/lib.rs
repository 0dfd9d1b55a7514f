//! The S3 protocol: errors, signatures, XML, the table of operations, and the rules of individual features. Nothing
//! here keeps state or reaches the cluster.

pub mod acl;
pub mod append;
pub mod attributes;
pub mod auth;
pub mod body;
pub mod bucket_name;
pub mod bucket_settings;
pub mod checksum;
pub mod copy_source;
pub mod cors;
mod deprecated;
pub mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
pub mod host;
pub mod limits;
pub mod lineage;
pub mod lock;
pub mod minio_encryption;
pub mod operation;
pub mod origin;
pub mod params;
pub mod payload_hash;
pub mod post;
pub mod public_access;
pub mod replica;
pub mod restore;
pub mod router;
pub mod table;
pub mod tags;
pub mod url_encoding;
pub mod website;
pub mod xml;
