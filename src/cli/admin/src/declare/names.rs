//! The server's rules for names, checked early so that an invalid name changes nothing.

use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use cairn_gateway_protocol::bucket_name;

/// Checks a bucket name against S3's "General purpose bucket naming rules".
pub(super) fn check_bucket_name(name: &str) -> Result<()> {
    ensure!(
        bucket_name::is_valid(name),
        "a bucket name must have 3 to 63 lowercase letters, digits, dots and hyphens, with a letter or digit at each \
         end and around each dot; it must not be an IP address, or have a prefix or suffix that S3 reserves"
    );
    Ok(())
}

pub(super) fn check_user_name(name: &str) -> Result<()> {
    check_name(name, 1..=64, "-_.@+=")
}

pub(super) fn check_group_or_policy_name(name: &str) -> Result<()> {
    check_name(name, 1..=128, "-_.@+=,")
}

pub(super) fn check_access_key_name(name: &str) -> Result<()> {
    check_name(name, 3..=128, "-_.@+=")
}

fn check_name(name: &str, lengths: RangeInclusive<usize>, symbols: &str) -> Result<()> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || symbols.contains(character);
    ensure!(
        lengths.contains(&name.len()) && name.chars().all(is_allowed),
        "the name must consist of {} to {} letters, digits and {symbols} characters",
        lengths.start(),
        lengths.end()
    );
    ensure!(!matches!(name, "." | ".."), "the name cannot be used in a URL");
    Ok(())
}
