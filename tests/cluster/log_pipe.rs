//! A socket between a process and its log file, as journald has one, which a test can fill.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};

pub struct LogPipe {
    /// Shares its blocking mode with the copy that the process has.
    input: UnixStream,
    is_paused: Arc<AtomicBool>,
    reader: Thread,
}

impl LogPipe {
    pub fn to_file(mut file: File) -> Self {
        let (input, mut output) = UnixStream::pair().expect("a socket pair");
        let is_paused = Arc::new(AtomicBool::new(false));
        let must_wait = is_paused.clone();
        let reader = thread::spawn(move || {
            let mut buffer = [0; 1024];
            while let Ok(len @ 1..) = output.read(&mut buffer) {
                file.write_all(&buffer[..len]).expect("the log is written");
                while must_wait.load(Ordering::SeqCst) {
                    thread::park();
                }
            }
        });
        Self { input, is_paused, reader: reader.thread().clone() }
    }

    pub fn to_stdio(&self) -> Stdio {
        OwnedFd::from(self.input.try_clone().expect("a second handle")).into()
    }

    /// Stops reading, and fills the socket. Further writes block if `blocks`, and otherwise fail as on a full volume.
    pub fn pause_and_fill(&self, blocks: bool) {
        self.is_paused.store(true, Ordering::SeqCst);
        self.input.set_nonblocking(true).expect("the mode is set");
        while (&self.input).write(&[b' '; 4096]).is_ok() {}
        self.input.set_nonblocking(!blocks).expect("the mode is set");
    }

    pub fn resume_reading(&self) {
        self.is_paused.store(false, Ordering::SeqCst);
        self.input.set_nonblocking(false).expect("the mode is set");
        self.reader.unpark();
    }
}
