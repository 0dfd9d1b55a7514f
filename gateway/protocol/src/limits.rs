//! Errors for requests that exceed a size limit. Each one names the limit.

use bytes::Bytes;
use cairn_storage_api::meta::record::{
    MAX_ATTACHED_POLICIES, MAX_CLIENT_IDS, MAX_ENTITY_TAGS, MAX_GROUPS_PER_USER, MAX_IAM_GROUPS, MAX_IDENTITIES_LEN,
    MAX_INLINE_POLICIES_LEN, MAX_KEYS_PER_USER, MAX_LABELS_LEN, MAX_POLICIES, MAX_POLICY_LEN, MAX_POLICY_VERSIONS,
    MAX_PROVIDERS, MAX_SETTING_LEN, MAX_THUMBPRINTS, MAX_USERS_LEN, ObjectAttributes, VersionLabel,
};
use cairn_storage_api::meta::{Command, RootCommand};

use crate::error::{Code, S3Error};

/// Maximum total size of the names and values of the headers that are stored with an object, in bytes. S3 has the
/// same limit for all headers of a PUT.
const MAX_STORED_HEADERS_LEN: usize = 8192;

/// Maximum total size of a version's tags, ACL and encrypted headers as stored, in bytes. The rest of
/// [`MAX_LABELS_LEN`] is reserved, so that Object Lock settings or a storage class can always be added.
const MAX_VARIABLE_LABELS_LEN: usize = MAX_LABELS_LEN - 512;

/// The error for a request body that is longer than `limit` bytes.
pub fn body_too_large(limit: usize) -> S3Error {
    let problem = format!("Your request was too big. The body of this request is limited to {limit} bytes.");
    S3Error::with_message(Code::MaxMessageLengthExceeded, problem)
        .with_detail("MaxMessageLengthBytes", limit.to_string())
}

/// Checks the size of a bucket setting's stored form, which can be larger than the document that it was parsed from.
pub fn check_setting_size(value: Option<&[u8]>) -> Result<(), S3Error> {
    let len = value.map_or(0, <[u8]>::len);
    if len <= MAX_SETTING_LEN {
        return Ok(());
    }
    let problem = format!(
        "The configuration takes {len} bytes when stored; the limit is {MAX_SETTING_LEN}. Use fewer or shorter rules."
    );
    Err(S3Error::with_message(Code::InvalidRequest, problem).with_detail("MaxSizeAllowed", MAX_SETTING_LEN.to_string()))
}

/// Checks the attributes of a new object or upload against [`MAX_STORED_HEADERS_LEN`].
///
/// # Errors
/// `RequestHeaderSectionTooLarge`.
pub fn check_stored_headers_size(attributes: &ObjectAttributes) -> Result<(), S3Error> {
    let standard = [
        ("content-type", &attributes.content_type),
        ("cache-control", &attributes.cache_control),
        ("content-disposition", &attributes.content_disposition),
        ("content-encoding", &attributes.content_encoding),
        ("content-language", &attributes.content_language),
        ("expires", &attributes.expires),
        ("x-amz-website-redirect-location", &attributes.website_redirect),
    ];
    let standard = standard.iter().filter_map(|(name, value)| Some((name.len(), value.as_ref()?)));
    let user = attributes.user.iter().map(|(name, value)| ("x-amz-meta-".len() + name.len(), value));
    // Each character is one byte of the header.
    let size: usize = standard.chain(user).map(|(name_len, value)| name_len + value.chars().count()).sum();
    if size <= MAX_STORED_HEADERS_LEN {
        return Ok(());
    }
    let problem = format!(
        "The object's Content-Type, Content-Disposition, user metadata and other stored headers total {size} bytes; \
         the limit is {MAX_STORED_HEADERS_LEN}. Shorten them, or replace them if this is a copy."
    );
    Err(S3Error::with_message(Code::RequestHeaderSectionTooLarge, problem)
        .with_detail("MaxSizeAllowed", MAX_STORED_HEADERS_LEN.to_string()))
}

/// Checks the stored size of the tags, ACL and encrypted headers of the object or upload that `command` creates, if
/// any, and returns the command.
pub fn check_new_labels_size(command: Command) -> Result<Command, S3Error> {
    let labels = match &command {
        Command::PutObject { attributes, .. }
        | Command::CreateUploadBy { attributes, .. }
        | Command::CopyObject { attributes: Some(attributes), .. } => &attributes.labels,
        Command::PutAnnotated(put) => &put.object.attributes.labels,
        Command::CopyChunks(copy) => &copy.put.object.attributes.labels,
        _ => return Ok(command),
    };
    check_labels_len(variable_labels_len(labels))?;
    Ok(command)
}

/// Checks that a version with `attributes` has space for a new value of its tags, ACL or encryption metadata. A value
/// that is no longer than the current one always fits.
pub fn check_label_change_size(
    attributes: &ObjectAttributes,
    label: VersionLabel,
    value: Option<&Bytes>,
) -> Result<(), S3Error> {
    let old_len = attributes.label(label).map_or(0, Bytes::len);
    let new_len = value.map_or(0, Bytes::len);
    if new_len <= old_len {
        return Ok(());
    }
    check_labels_len(variable_labels_len(&attributes.labels) + (new_len - old_len))
}

fn variable_labels_len(labels: &[(VersionLabel, Bytes)]) -> usize {
    let variable = labels
        .iter()
        .filter(|(label, _)| matches!(label, VersionLabel::Tags | VersionLabel::Acl | VersionLabel::Encryption));
    variable.map(|(_, value)| value.len()).sum()
}

fn check_labels_len(len: usize) -> Result<(), S3Error> {
    if len <= MAX_VARIABLE_LABELS_LEN {
        return Ok(());
    }
    let problem = format!(
        "The object's tags, ACL and encrypted headers take {len} bytes when stored; the limit is \
         {MAX_VARIABLE_LABELS_LEN}. Use fewer or shorter tags, grants or headers."
    );
    Err(S3Error::with_message(Code::MetadataTooLarge, problem)
        .with_detail("MaxSizeAllowed", MAX_VARIABLE_LABELS_LEN.to_string()))
}

/// The error for encrypted headers that take `len` bytes when stored, which is more than `limit`.
pub fn encrypted_headers_too_large(len: usize, limit: usize) -> S3Error {
    let problem = format!(
        "The object's headers take {len} bytes when encrypted; the limit is {limit}. Shorten them: each non-ASCII byte \
         counts twice."
    );
    S3Error::with_message(Code::MetadataTooLarge, problem).with_detail("MaxSizeAllowed", limit.to_string())
}

/// Returns the error for an IAM change that the root Raft group rejects with `LimitExceeded`. The rejection does not
/// say which limit was reached, so the message lists all limits that apply to the command.
pub fn identity_limit_error(command: &RootCommand) -> S3Error {
    let policy = format!("{MAX_POLICY_LEN} bytes per policy");
    let inline = format!("{MAX_INLINE_POLICIES_LEN} bytes of inline policies per user, group, role or key");
    let users = format!("{} MiB for all users of the cluster", MAX_USERS_LEN >> 20);
    let limits = match command {
        RootCommand::AddUser { .. } => vec![users],
        RootCommand::PutPolicy { .. } | RootCommand::CreatePolicy { .. } => {
            vec![policy, format!("{MAX_POLICIES} policies")]
        }
        RootCommand::AddPolicyVersion { .. } => vec![policy, format!("{MAX_POLICY_VERSIONS} versions per policy")],
        RootCommand::PutGroup { .. } => vec![format!("{MAX_IAM_GROUPS} groups")],
        RootCommand::SetMember { .. } => vec![format!("{MAX_GROUPS_PER_USER} groups per user")],
        RootCommand::Attach { .. } => {
            vec![format!("{MAX_ATTACHED_POLICIES} attached policies per user, group or role")]
        }
        RootCommand::SetInline { .. } | RootCommand::ChangeKey { .. } => vec![inline],
        RootCommand::AddKey { .. } | RootCommand::CreateKey { .. } => {
            vec![format!("{MAX_KEYS_PER_USER} access keys per user"), inline]
        }
        RootCommand::AddRole { .. } | RootCommand::SetRole { .. } => vec![policy],
        RootCommand::Tag { .. } => vec![format!("{MAX_ENTITY_TAGS} tags per entity")],
        RootCommand::ChangeProvider { .. } => {
            vec![format!("{MAX_CLIENT_IDS} client IDs and {MAX_THUMBPRINTS} thumbprints per provider")]
        }
        RootCommand::Create { .. } => vec![
            policy,
            format!("{MAX_POLICIES} policies, {MAX_IAM_GROUPS} groups, {MAX_PROVIDERS} identity providers"),
            users,
        ],
        _ => Vec::new(),
    };
    let total = format!("{} MiB for all policies, groups, roles and keys of the cluster", MAX_IDENTITIES_LEN >> 20);
    let limits: Vec<String> = limits.into_iter().chain([total]).collect();
    S3Error::with_message(
        Code::LimitExceeded,
        format!("The request exceeds one of these limits: {}.", limits.join("; ")),
    )
}
