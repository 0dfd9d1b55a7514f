//! Reports progress on standard error: as a bar on a terminal, and otherwise as one line a minute.

use std::io::Write;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use parking_lot::Mutex;

const LINE_INTERVAL: Duration = Duration::from_secs(60);

/// The progress of one phase of a command, in bytes. The bar disappears when this is dropped.
pub struct ByteProgress {
    bar: ProgressBar,
    last_line: Mutex<Instant>,
}

impl ByteProgress {
    pub fn new(phase: &'static str, total_bytes: Option<u64>) -> Self {
        let (bar, template) = match total_bytes {
            Some(total) => {
                (ProgressBar::new(total), "{msg} [{bar:30}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left")
            }
            None => (ProgressBar::new_spinner(), "{spinner} {msg}: {bytes}"),
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self { bar: bar.with_message(phase).with_finish(ProgressFinish::AndClear), last_line: Instant::now().into() }
    }

    pub fn add_bytes(&self, bytes: u64) {
        self.bar.inc(bytes);
        let mut last_line = self.last_line.lock();
        if self.bar.is_hidden() && last_line.elapsed() >= LINE_INTERVAL {
            *last_line = Instant::now();
            let total = self.bar.length().map(|total| format!(" of {}", ByteSize(total))).unwrap_or_default();
            // A closed standard error must not stop the work.
            let _ = writeln!(std::io::stderr(), "{}: {}{total}", self.bar.message(), ByteSize(self.bar.position()));
        }
    }
}
