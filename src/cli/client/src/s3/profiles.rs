//! Reads AWS's shared `config` and `credentials` files for the SDK, which would silently ignore a file that it cannot
//! decode or parse.

#![expect(deprecated, reason = "aws-config's own functions take these aliases of aws-runtime's types")]

use std::error::Error as _;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Error, Result, anyhow};
use aws_config::profile::profile_file::{ProfileFileKind, ProfileFiles};
use aws_types::os_shim_internal::{Env, Fs};
use cairn_storage_base::text_file::{self, TextProblem};

use crate::environment::non_empty_var;
use crate::output::ClientOutput;

pub type AwsProfileFiles = ProfileFiles;

/// Reads the `config` and `credentials` files. An unusable file is an error if `is_required` is set, and otherwise a
/// warning. A file that this user may not read is always only a warning.
pub async fn load(is_required: bool, out: &ClientOutput) -> Result<AwsProfileFiles> {
    let mut files = ProfileFiles::builder();
    for (kind, name, default) in [
        (ProfileFileKind::Config, "AWS_CONFIG_FILE", "~/.aws/config"),
        (ProfileFileKind::Credentials, "AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
    ] {
        let text = match read_profile_file(kind, &std::env::var(name).unwrap_or(default.to_owned())).await {
            Ok(text) => text,
            // Containers often run with another user's HOME, and get their keys from a role.
            Err(error) if !is_required || is_forbidden(&error) => {
                out.warn(&format!("{error:#}; continuing without this file"));
                String::new()
            }
            Err(error) => return Err(error),
        };
        files = files.with_contents(kind, text);
    }
    Ok(files.build())
}

async fn read_profile_file(kind: ProfileFileKind, path: &str) -> Result<String> {
    let home = non_empty_var("HOME").map(PathBuf::from);
    let path = path.strip_prefix("~/").zip(home).map_or_else(|| path.into(), |(rest, home)| home.join(rest));
    let text = match text_file::read(&path) {
        Err(error) if error.is_not_found() || io_kind(&error) == Some(ErrorKind::NotADirectory) => {
            return Ok(String::new());
        }
        text => text?.to_string(),
    };
    let single_file = ProfileFiles::builder().with_contents(kind, text.clone()).build();
    aws_config::profile::load(&Fs::real(), &Env::real(), &single_file, None).await.map_err(|error| {
        // The SDK's message has a gap where the path would be.
        let cause = error.source().map_or(error.to_string(), ToString::to_string);
        let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
        anyhow!("{} is not valid: {cause}", path.display())
    })?;
    Ok(text)
}

fn is_forbidden(error: &Error) -> bool {
    error.downcast_ref().and_then(io_kind) == Some(ErrorKind::PermissionDenied)
}

fn io_kind(error: &text_file::TextFileError) -> Option<ErrorKind> {
    if let TextProblem::Io(error) = &error.problem { Some(error.kind()) } else { None }
}
