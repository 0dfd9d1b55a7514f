//! Reads files that hold keys, tokens or passwords.

use std::path::Path;

use anyhow::Result;
use cairn_storage_base::text_file::TextFile;

/// Maximum size of a file of secrets, in bytes.
pub const MAX_SECRET_FILE_LEN: u64 = 16 << 10;

/// Reads a file of secrets. Fails if anyone but the file's owner has access to it.
pub fn read_raw(path: &Path) -> Result<TextFile> {
    Ok(TextFile::read_bounded(path, MAX_SECRET_FILE_LEN)?.require_private()?)
}

/// Returns the decoded text of a file of secrets; see [`open`].
pub fn read(path: &Path) -> Result<String> {
    Ok(read_raw(path)?.decode_text()?.to_string())
}

/// Like [`read`], for a PEM file with a private key.
pub fn read_pem(path: &Path) -> Result<String> {
    Ok(read_raw(path)?.decode_pem()?.to_string())
}
