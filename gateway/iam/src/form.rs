//! Lists and tags in the forms of AWS's query protocol, which IAM and STS share.

use cairn_gateway_core::gate::abac;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::meta::record::{IamEntityKind, MAX_ENTITY_TAGS, MAX_TAG_KEY_LEN, MAX_TAG_VALUE_LEN};

/// Returns the values of the parameters whose names begin with `prefix`, in the order of the form.
pub(crate) fn param_values_with_prefix<'a>(params: &'a RequestParams, prefix: &str) -> Vec<&'a str> {
    params.0.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, value)| value.as_str()).collect()
}

pub(crate) fn validation_error(message: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::ValidationError, message)
}

/// Parses and validates the `Tags` parameter for an entity type.
///
/// # Errors
/// As [`check_tags`].
pub(crate) fn parse_tags_param(
    params: &RequestParams,
    entity: IamEntityKind,
) -> Result<Vec<(String, String)>, S3Error> {
    let tag = |number| {
        let field = |name| params.get(&format!("Tags.member.{number}.{name}")).map(str::to_owned);
        field("Key").zip(field("Value")).ok_or_else(|| validation_error("Each tag must have a Key and a Value."))
    };
    let count = param_values_with_prefix(params, "Tags.member.").len().div_ceil(2).min(MAX_ENTITY_TAGS + 1);
    let tags = (1..=count).map(tag).collect::<Result<Vec<_>, _>>()?;
    check_tags(&tags, entity)?;
    Ok(tags)
}

/// Validates the number, length, characters and uniqueness of tags. Source: IAM User Guide, "Rules for tagging in IAM
/// and AWS STS".
///
/// # Errors
/// `ValidationError`; `InvalidInput` for a reserved or duplicate key; `LimitExceeded`.
pub(crate) fn check_tags(tags: &[(String, String)], entity: IamEntityKind) -> Result<(), S3Error> {
    if tags.len() > MAX_ENTITY_TAGS {
        return Err(S3Error::with_message(Code::LimitExceeded, "There are more than 50 tags."));
    }
    let allowed = |letter: char| letter.is_alphanumeric() || " _.:/=+-@".contains(letter);
    let is_valid = |text: &str, max_len| text.chars().count() <= max_len && text.chars().all(allowed);
    for (index, (key, value)) in tags.iter().enumerate() {
        if key.is_empty() || !is_valid(key, MAX_TAG_KEY_LEN) || !is_valid(value, MAX_TAG_VALUE_LEN) {
            return Err(validation_error(
                "A tag key can have up to 128 and a value up to 256 letters, digits, spaces and _.:/=+-@ \
                 characters.",
            ));
        }
        let is_duplicate = tags.iter().take(index).any(|(other, _)| entity.is_same_tag_key(key, other));
        if is_duplicate || key.to_ascii_lowercase().starts_with("aws:") {
            return Err(S3Error::with_message(
                Code::InvalidInput,
                format!("The tag key {key} is reserved or duplicated."),
            ));
        }
    }
    abac::check_distinct_tag_keys(tags.iter().map(|(key, _)| key.as_str()), Code::InvalidInput)
}
