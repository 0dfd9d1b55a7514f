//! Prepares empty data directories and backup volumes as root, and then restarts the command without privileges.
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
use cairn_cli_minio_disks::SYSTEM_DIRECTORY;
use cairn_storage::cluster::identity;
use cairn_storage::text_file;
use rustix::fs::{Access, FileType};
use rustix::process::{getegid, geteuid};

use crate::arguments::CliCommand;
use crate::directories::survey::{self, DataDirContents};
use crate::options::SettingArgs;

/// The user id and group id of the image's unprivileged user.
const IMAGE_USER_ID: u32 = 10_001;

/// The bit of `CAP_NET_BIND_SERVICE`, which hardened services often add back. It gives no access to files.
const CAP_NET_BIND_SERVICE: u64 = 1 << 10;

/// Replaces this process with the same command, run by the owner of its data or else by the image's user. Returns
/// successfully only if the process is not the image's initial user, if root owns the data, or if the container
/// has dropped its capabilities and no other user owns the data.
///
/// # Errors
/// The container must change its user, but is not allowed to.
pub fn reexec_as_data_owner_if_in_image(command: &CliCommand) -> Result<()> {
    if !(super::runs_in_image() && geteuid().is_root() && getegid().as_raw() == IMAGE_USER_ID) {
        return Ok(());
    }
    let (directories, metadata_directories) = command_directories(command);
    let directories = &crate::directories::find_data_directories(directories)?;
    let identities = survey::map_with_timeout(directories, find_identifying_file);
    let is_new = identities.iter().all(|result| matches!(result, Some(None)));
    let existing_identity = identities.into_iter().flatten().flatten().find(Metadata::is_file);
    // The files of the image's user may have inherited another group from their directory.
    let foreign_identity = existing_identity.as_ref().filter(|file| file.uid() != IMAGE_USER_ID);
    let (user, group) = foreign_identity.map_or((IMAGE_USER_ID, IMAGE_USER_ID), |file| (file.uid(), file.gid()));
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
    if !setpriv().arg("/bin/true").output().context("failed to run setpriv")?.status.success() {
        let are_writable =
            survey::map_with_timeout(directories, is_writable).iter().all(|result| *result == Some(true));
        ensure!(
            is_new && are_writable && has_dropped_capabilities(),
            "cannot switch to user {user} without the capabilities SETUID and SETGID; start the container with \
             `--user {user}:{group}`"
        );
        if !directories.is_empty() || matches!(command, CliCommand::Server(_) | CliCommand::Gateway(_)) {
            errln!(
                "cairn: running as user 0 without capabilities, because the container cannot switch users; to avoid \
                 that, create it and its volumes with `--user {user}:{group}`"
            );
        }
        return Ok(());
    }
    let mut results =
        survey::map_with_timeout(directories, move |path| create_or_chown_unused_dir(path, is_new, user, group));
    results.extend(survey::map_with_timeout(&metadata_directories, move |path| {
        create_or_chown_unused_dir(path, false, user, group)
    }));
    for (path, result) in directories.iter().chain(&metadata_directories).zip(results) {
        // The directory may be writable anyway, as on NFS. The command reports it if not.
        if let Some(Err(error)) = result {
            errln!("cairn: failed to prepare {} for user {user}: {error}", path.display());
        }
    }
    if let CliCommand::Backup(backup) = command
        && let Some(destination) = backup.destination()
    {
        // The backup reports a destination that it cannot write to.
        drop(chown_empty_backup_volume(Path::new(destination), user, group));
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

/// Returns the file whose owner owns the data: Cairn's identity file or, before an import, that of MinIO's drive.
fn find_identifying_file(directory: &Path) -> Option<Metadata> {
    let volume =
        directory.parent().filter(|_| directory.ends_with(identity::HIDDEN_DATA_DIRECTORY)).unwrap_or(directory);
    let files = [directory.join(identity::IDENTITY_FILE), volume.join(SYSTEM_DIRECTORY).join("format.json")];
    files.iter().find_map(|file| file.symlink_metadata().ok())
}

/// Returns whether the container runs under `cap_drop: [ALL]`, where file permissions apply to user 0 too.
fn has_dropped_capabilities() -> bool {
    let Ok(status) = text_file::read(Path::new("/proc/self/status")) else { return false };
    let permitted = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapPrm:")?.trim(), 16).ok());
    permitted.is_some_and(|bits| bits & !CAP_NET_BIND_SERVICE == 0)
}

/// Returns whether this process can write to the directory `path`, or create it.
fn is_writable(path: &Path) -> bool {
    let nearest = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    rustix::fs::access(nearest, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// Returns the data directories of `command`, with ranges unexpanded, and its metadata directories.
fn command_directories(command: &CliCommand) -> (&[PathBuf], Vec<PathBuf>) {
    let metadata = |settings: &SettingArgs, file: Option<&Path>| {
        // A pipe can be read only once. The command itself reports an invalid file.
        let from_file = || SettingArgs::from_file(file.filter(|file| file.is_file())?).ok()?.metadata_dir;
        settings.metadata_dir.clone().or_else(from_file).unwrap_or_default()
    };
    match command {
        CliCommand::Server(server) => (&server.directories, metadata(&server.settings, server.config.as_deref())),
        CliCommand::Storage(node) => (&node.directories, metadata(&node.settings, node.config.as_deref())),
        CliCommand::MoveMetadata(arguments) => (&arguments.directories, vec![arguments.to.clone()]),
        CliCommand::Recover(recover) => (&recover.directories, Vec::new()),
        CliCommand::Restore(restore) => (&restore.directories, Vec::new()),
        CliCommand::RebuildIndex(rebuild) => (std::slice::from_ref(&rebuild.directory), Vec::new()),
        _ => (&[], Vec::new()),
    }
}

/// Makes a directory without data writable for `user`. A missing directory is created only for a new node, because
/// otherwise it is a disk that was not mounted.
fn create_or_chown_unused_dir(path: &Path, is_new: bool, user: u32, group: u32) -> std::io::Result<()> {
    if is_new {
        // New parents belong to the user too, who may keep a log or another disk in them.
        let is_missing = |path: &&Path| path.file_name().is_some() && matches!(path.try_exists(), Ok(false));
        let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
        std::fs::create_dir_all(path)?;
        missing.into_iter().try_for_each(|created| lchown(created, Some(user), Some(group)))?;
    }
    let DataDirContents::Unused { buckets } = survey::classify_directory(path) else { return Ok(()) };
    let is_open_to_all = path.metadata()?.mode() & 0o007 == 0o007;
    if !is_open_to_all {
        lchown(path, Some(user), Some(group))?;
    }
    buckets.iter().try_for_each(|name| lchown(path.join(name), Some(user), Some(group)))
}

/// Gives `user` the empty volume that is, or will contain, `destination`. The container's own file system stays
/// unwritable, because a backup there would disappear with the container.
fn chown_empty_backup_volume(destination: &Path, user: u32, group: u32) -> std::io::Result<()> {
    let Some(path) = destination.ancestors().find(|path| path.exists()) else { return Ok(()) };
    let metadata = path.symlink_metadata()?;
    let is_mounted = metadata.is_dir() && metadata.dev() != path.join("..").metadata()?.dev();
    let is_empty = path.read_dir()?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"));
    let is_open_to_all = metadata.mode() & 0o007 == 0o007;
    if is_mounted && is_empty && metadata.uid() == 0 && !is_open_to_all {
        lchown(path, Some(user), Some(group))?;
    }
    Ok(())
}
