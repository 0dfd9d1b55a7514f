//! Lets tests inject faults into background tasks. `CAIRN_TASK_FAULTS` names a file, to which a test appends lines of
//! `panic TASK` or `stall TASK`.

use std::path::PathBuf;
use std::time::Duration;

use cairn_storage::supervisor::faults::{self, TaskFault};
use cairn_storage::supervisor::tasks;
use cairn_storage::text_file;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn start_if_configured() {
    let Some(path) = std::env::var_os("CAIRN_TASK_FAULTS").map(PathBuf::from) else { return };
    tracing::warn!(path = %path.display(), "fault injection into background tasks is enabled; use it only for tests");
    let mut lines_read = 0;
    let mut poll = move || {
        for line in text_file::read(&path).iter().flat_map(|text| text.lines()).skip(lines_read) {
            lines_read += 1;
            match line.split_once(' ').filter(|(_, task)| tasks::NAMES.contains(task)) {
                Some(("panic", task)) => faults::inject_fault(task, TaskFault::Panic),
                Some(("stall", task)) => faults::inject_fault(task, TaskFault::Stall),
                _ => tracing::error!(line = lines_read, "invalid task fault; expected `panic TASK` or `stall TASK`"),
            }
        }
    };
    // The first lines must reach the tasks that end during startup.
    poll();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            poll();
        }
    });
}
