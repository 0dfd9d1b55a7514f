//! A bucket's Block Public Access settings, in the declared-state file.

use anyhow::Result;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::xml::XmlDocument;
use http::Method;

use super::client::UnsignedRequest;
use super::section::{TomlSection, dotted_key};

const TOML_KEY: &str = "public_access_block";
const SETTINGS: [&str; 4] =
    ["block_public_acls", "ignore_public_acls", "block_public_policy", "restrict_public_buckets"];
const XML_ELEMENTS: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

fn flags(block: PublicAccessBlock) -> [bool; 4] {
    [block.block_public_acls, block.ignore_public_acls, block.block_public_policy, block.restrict_public_buckets]
}

/// Removes and parses the setting: a table of flags, or one boolean for all four.
pub(super) fn take_block_setting(bucket: &mut TomlSection) -> Result<Option<PublicAccessBlock>> {
    let value = bucket.take_converted(TOML_KEY, "true, false or a table", |value| {
        (value.is_bool() || value.is_table()).then_some(value)
    })?;
    let Some(value) = value else { return Ok(None) };
    if let Some(is_blocked) = value.as_bool() {
        return Ok(Some(if is_blocked { PublicAccessBlock::ALL } else { PublicAccessBlock::default() }));
    }
    let mut table = TomlSection::new(dotted_key(bucket.path(), TOML_KEY), value, &SETTINGS)?;
    let [acls, ignore, policy, restrict] = SETTINGS.map(|name| table.take_bool(name).map(Option::unwrap_or_default));
    Ok(Some(PublicAccessBlock {
        block_public_acls: acls?,
        ignore_public_acls: ignore?,
        block_public_policy: policy?,
        restrict_public_buckets: restrict?,
    }))
}

/// Returns the setting as a TOML value, or `None` if nothing is blocked.
pub(super) fn to_toml(block: PublicAccessBlock) -> Option<String> {
    let set = SETTINGS.into_iter().zip(flags(block)).filter(|(_, is_set)| *is_set);
    let set: Vec<_> = set.map(|(name, _)| format!("{name} = true")).collect();
    (!set.is_empty()).then(|| format!("{{ {} }}", set.join(", ")))
}

/// Returns the request that gives a bucket this block.
pub(super) fn build_request(bucket: &str, block: PublicAccessBlock) -> UnsignedRequest {
    if block == PublicAccessBlock::default() {
        return UnsignedRequest::for_bucket(Method::DELETE, bucket, "publicAccessBlock");
    }
    let mut document = XmlDocument::new("PublicAccessBlockConfiguration");
    for (element, is_set) in XML_ELEMENTS.into_iter().zip(flags(block)) {
        document.display_element(element, is_set);
    }
    UnsignedRequest::for_bucket(Method::PUT, bucket, "publicAccessBlock").with_body(document.finish())
}

/// Returns the block under which the policy is replaced, on the way from `old` to `new`. It gives the public no access
/// that either denies. `BlockPublicPolicy` would reject a public policy, so `RestrictPublicBuckets` stands in for it.
pub(super) fn interim_block(
    old: PublicAccessBlock,
    new: PublicAccessBlock,
    is_policy_public: bool,
) -> PublicAccessBlock {
    let combined = old.union(new);
    match combined.block_public_policy && is_policy_public {
        true => PublicAccessBlock { block_public_policy: false, restrict_public_buckets: true, ..combined },
        false => combined,
    }
}
