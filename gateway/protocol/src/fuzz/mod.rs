//! Fuzz targets for the parsers of client input. Each takes arbitrary bytes and panics if one of its parser's
//! properties is violated. They run as tests, on generated inputs, and under cargo-fuzz; see `tests/fuzz/`.

mod target;

use cairn_storage_testing::inputs::FuzzTarget;

use crate::auth::{self, chunked_target};
use crate::{post, xml};

/// Fragments of request heads, from which the fuzzer builds inputs.
const WORDS: &[&str] = &[
    "GET",
    "PUT",
    "POST",
    "DELETE",
    "HEAD",
    " ",
    "\n",
    "/",
    "//",
    "..",
    "?",
    "&",
    "=",
    "+",
    "%",
    "%2F",
    "%2f",
    "%20",
    "%26",
    "%3D",
    "%00",
    "%25",
    "%C3%A9",
    "é",
    ",",
    ";",
    ":",
    "\t",
    "\0",
    "http://",
    "host: ",
    "localhost",
    "bucket.localhost",
    ":9000",
    "127.0.0.1",
    "[::1]",
    " HTTP/1.0",
    "authorization: ",
    "x-amz-date: ",
    "x-amz-meta-a: ",
    "x-amz-acl",
    "content-type",
    "content-md5",
    "date: ",
    "x-amz-content-sha256: ",
    "UNSIGNED-PAYLOAD",
    "AWS4-HMAC-SHA256 ",
    "Credential=",
    "SignedHeaders=",
    "Signature=",
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "X-Amz-Signature",
    "X-Amz-Security-Token",
    "AWSAccessKeyId",
    "Expires",
    "AWS key:",
    "acl",
    "uploads",
    "uploadId",
    "partNumber",
    "versionId",
    "delete",
    "list-type=2",
    "prefix",
    "tagging",
    "lifecycle",
    "response-content-type",
    "_cairn",
];

macro_rules! targets {
    ($($name:ident, $($module:ident)::+, $words:expr, $seeds:ident;)*) => {
        $(pub use $($module)::+::$name;)*

        /// The fuzz targets of this crate.
        pub const TARGETS: &[FuzzTarget] =
            &[$(FuzzTarget { name: stringify!($name), run: $name, seeds: $($module)::+::$seeds, words: $words },)*];

        #[cfg(test)]
        mod tests {
            $(#[test]
            fn $name() {
                let target = super::TARGETS.iter().find(|target| target.name == stringify!($name));
                cairn_storage_testing::inputs::run_fuzz_target(target.unwrap());
            })*
        }
    };
}

targets! {
    request_target, target, WORDS, seeds;
    canonical_request, auth::fuzz, WORDS, seeds;
    sigv4_header, auth::fuzz, WORDS, seeds;
    sigv4_query, auth::fuzz, WORDS, seeds;
    sigv2_header, auth::fuzz, WORDS, seeds;
    sigv2_query, auth::fuzz, WORDS, seeds;
    aws_chunked, chunked_target, chunked_target::WORDS, seeds;
    xml_delete, xml::fuzz, xml::fuzz::WORDS, delete_seeds;
    xml_complete, xml::fuzz, xml::fuzz::WORDS, complete_seeds;
    xml_create_bucket, xml::fuzz, xml::fuzz::WORDS, create_bucket_seeds;
    post_form, post::fuzz, post::fuzz::WORDS, seeds;
}
