//! Prepares empty data directories as root, and then restarts the command without privileges.
//!
//! The image starts as user 0 with group 10001. That pair distinguishes its default from `--user 0:0`, under which
//! Cairn stays root. The owner of existing data is never changed: the command runs as that owner instead.

use std::fs::Metadata;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, fchown, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cairn_cli_common::errln;
use cairn_storage::cluster::identity;
use rustix::fs::FileType;
use rustix::process::{getegid, geteuid};

use crate::arguments::Command;
use crate::options::SettingArgs;
use crate::survey::{self, Contents};

/// The user id and group id of the image's unprivileged user.
const IMAGE_ID: u32 = 10_001;

/// Replaces this process with the same command, run by the owner of its data or else by the image's user. Returns
/// successfully only if the process is not the image's initial user, or if root owns the data.
///
/// # Errors
/// The container is not allowed to change its user.
pub fn drop_for(command: &Command) -> Result<()> {
    if !(super::is_active() && geteuid().is_root() && getegid().as_raw() == IMAGE_ID) {
        return Ok(());
    }
    let (directories, metadata_directories) = directories_of(command);
    let directories = &crate::directories::expand(directories)?;
    let identities = survey::each(directories, |path| path.join(identity::FILE).symlink_metadata().ok());
    let is_new = identities.iter().all(|found| matches!(found, Some(None)));
    let existing = identities.into_iter().flatten().flatten().find(Metadata::is_file);
    let (user, group) = existing.as_ref().map_or((IMAGE_ID, IMAGE_ID), |file| (file.uid(), file.gid()));
    if user == 0 {
        errln!("cairn: running as root, because root owns the existing data");
        return Ok(());
    }
    // `CommandExt::uid` would clear the supplementary groups of `--group-add` and of Kubernetes' `fsGroup`.
    let setpriv = || {
        let mut command = std::process::Command::new("/usr/bin/setpriv");
        command.args([&format!("--reuid={user}"), &format!("--regid={group}"), "--keep-groups", "--"]);
        command
    };
    ensure!(
        setpriv().arg("/bin/true").status().context("failed to run setpriv")?.success(),
        "cannot switch to user {user} without the capabilities SETUID and SETGID; start the container with \
         `--user {user}:{group}`"
    );
    let mut results = survey::each(directories, move |path| prepare(path, is_new, user, group));
    results.extend(survey::each(&metadata_directories, move |path| prepare(path, false, user, group)));
    for (path, result) in directories.iter().chain(&metadata_directories).zip(results) {
        // The directory may be writable anyway, as on NFS. The command reports it if not.
        if let Some(Err(error)) = result {
            errln!("cairn: failed to prepare {} for user {user}: {error}", path.display());
        }
    }
    // The engine gives its pipes to the initial user, and `--audit-file /dev/stdout` reopens one.
    for stream in [std::io::stdin().as_fd(), std::io::stdout().as_fd(), std::io::stderr().as_fd()] {
        if rustix::fs::fstat(stream).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo) {
            drop(fchown(stream, Some(user), None));
        }
    }
    let mut command = setpriv();
    if std::env::var_os("HOME").is_some_and(|home| home == "/root") {
        command.env("HOME", "/");
    }
    Err(command.args(std::env::args_os()).exec()).context("failed to run setpriv")
}

/// Returns the data directories of `command`, with ranges unexpanded, and its metadata directories.
fn directories_of(command: &Command) -> (&[PathBuf], Vec<PathBuf>) {
    let metadata = |settings: &SettingArgs, file: Option<&Path>| {
        // A pipe can be read only once. The command itself reports an invalid file.
        let from_file = || SettingArgs::from_file(file.filter(|file| file.is_file())?).ok()?.metadata_dir;
        settings.metadata_dir.clone().or_else(from_file).unwrap_or_default()
    };
    match command {
        Command::Server(server) => (&server.directories, metadata(&server.settings, server.config.as_deref())),
        Command::Storage(node) => (&node.directories, metadata(&node.settings, node.config.as_deref())),
        Command::MoveMetadata(arguments) => (&arguments.directories, vec![arguments.to.clone()]),
        Command::Recover(recover) => (&recover.directories, Vec::new()),
        Command::Restore(restore) => (&restore.directories, Vec::new()),
        Command::RebuildIndex(rebuild) => (std::slice::from_ref(&rebuild.directory), Vec::new()),
        _ => (&[], Vec::new()),
    }
}

/// Makes a directory without data writable for `user`. A missing directory is created only for a new node, because
/// otherwise it is a disk that was not mounted.
fn prepare(path: &Path, is_new: bool, user: u32, group: u32) -> std::io::Result<()> {
    if is_new {
        std::fs::create_dir_all(path)?;
    }
    let Contents::Unused { buckets } = survey::contents(path) else { return Ok(()) };
    let is_open_to_all = path.metadata()?.mode() & 0o007 == 0o007;
    if !is_open_to_all {
        lchown(path, Some(user), Some(group))?;
    }
    buckets.iter().try_for_each(|name| lchown(path.join(name), Some(user), Some(group)))
}
