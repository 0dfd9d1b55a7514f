//! The server's rules for names, checked early so that an invalid name changes nothing.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};

/// Checks a bucket name against S3's "General purpose bucket naming rules".
pub(super) fn bucket(name: &str) -> Result<()> {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_allowed)
    };
    ensure!(
        (3..=63).contains(&name.len()) && name.split('.').all(is_label),
        "a bucket name must have 3 to 63 lowercase letters, digits, dots and hyphens, with a letter or digit at each \
         end and around each dot"
    );
    ensure!(name.parse::<Ipv4Addr>().is_err(), "a bucket name must not be an IP address");
    let has_prefix = ["xn--", "sthree-", "amzn-s3-demo-"].iter().any(|prefix| name.starts_with(prefix));
    let has_suffix = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"].iter().any(|end| name.ends_with(end));
    ensure!(!has_prefix && !has_suffix, "the bucket name has a prefix or suffix that S3 reserves");
    Ok(())
}

pub(super) fn user(name: &str) -> Result<()> {
    check(name, (1, 64), "-_.@+=")
}

pub(super) fn group_or_policy(name: &str) -> Result<()> {
    check(name, (1, 128), "-_.@+=,")
}

pub(super) fn access_key(name: &str) -> Result<()> {
    check(name, (3, 128), "-_.@+=")
}

fn check(name: &str, (min, max): (usize, usize), symbols: &str) -> Result<()> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || symbols.contains(character);
    ensure!(
        (min..=max).contains(&name.len()) && name.chars().all(is_allowed),
        "the name must consist of {min} to {max} letters, digits and {symbols} characters"
    );
    ensure!(!matches!(name, "." | ".."), "the name cannot be used in a URL");
    Ok(())
}
