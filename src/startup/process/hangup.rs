//! Handles SIGHUP: reloads certificates, and reopens the files to which standard output and error were redirected. The
//! audit log needs no signal, because it is opened for each write.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_storage::reload;
use cairn_storage::supervisor::tasks;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

pub fn spawn_reload_on_sighup() -> io::Result<()> {
    let signals = Arc::new(Mutex::new(signal(SignalKind::hangup())?));
    let logs = [libc::STDOUT_FILENO, libc::STDERR_FILENO].map(RedirectedStream::from_fd);
    tasks::RELOAD.spawn((signals, logs), |(signals, logs)| async move {
        while signals.lock().await.recv().await.is_some() {
            reload::request_reload();
            for log in logs.clone().into_iter().flatten() {
                let path = log.path.clone();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || log.reopen()).await {
                    tracing::warn!(path = %path.display(), %error, "failed to reopen the log; still using the old file");
                }
            }
            tracing::info!("received SIGHUP; checking for new certificates");
        }
    });
    Ok(())
}

/// A standard stream that is a regular file, with its path at startup.
#[derive(Clone)]
struct RedirectedStream {
    stream: RawFd,
    path: PathBuf,
}

impl RedirectedStream {
    fn from_fd(stream: RawFd) -> Option<Self> {
        let log = Self { stream, path: std::fs::read_link(proc_fd_path(stream)).ok()? };
        (log.path.is_file() && log.is_current()).then_some(log)
    }

    /// Whether the path still names the open file.
    fn is_current(&self) -> bool {
        let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        inode(&self.path) == inode(&proc_fd_path(self.stream))
    }

    #[expect(unsafe_code, reason = "the standard library cannot replace a standard stream")]
    fn reopen(&self) -> io::Result<()> {
        // A service manager may have opened a file that this user cannot.
        if self.is_current() {
            return Ok(());
        }
        let file = OpenOptions::new().create(true).append(true).open(&self.path)?;
        // SAFETY: both descriptors are open, and `dup2` replaces the stream atomically, so it is never closed.
        match unsafe { libc::dup2(file.as_raw_fd(), self.stream) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    }
}

fn proc_fd_path(stream: RawFd) -> PathBuf {
    format!("/proc/self/fd/{stream}").into()
}
