//! The output of a run: its history, the servers' logs and counters, and its result. Verbosity never changes a run.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Debug, Write};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, SharedString, Unit};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{Event, Level, Metadata, span};

use super::{interpose, scheduler};

/// The file, in the run's directory, that receives its [`RunOutcome`].
pub const OUTCOME_FILE: &str = "outcome.json";

static VERBOSITY: AtomicU8 = AtomicU8::new(0);
static COUNTERS: Mutex<BTreeMap<String, Arc<AtomicU64>>> = Mutex::new(BTreeMap::new());

#[derive(Default, Serialize, Deserialize)]
pub struct RunOutcome {
    pub violation: Option<String>,
    /// Covers the time and host of every step, and every request.
    pub digest: u64,
    pub virtual_seconds: u64,
    pub counters: BTreeMap<String, u64>,
}

/// Adds a line to the history.
macro_rules! note {
    ($($text:tt)*) => { $crate::machine::journal::print(0, format_args!($($text)*)) };
}

/// Ends the run with a violation.
macro_rules! fail {
    ($($text:tt)*) => { $crate::machine::journal::finish(Some(format!($($text)*))) };
}

pub(crate) use {fail, note};

pub fn install(verbosity: u8) {
    VERBOSITY.store(verbosity, Relaxed);
    tracing::subscriber::set_global_default(JournalSubscriber).expect("the first subscriber");
    metrics::set_global_recorder(JournalSubscriber).expect("the first recorder");
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        finish(Some(panic.to_string().replace('\n', " ")));
    }));
}

pub fn print(verbosity: u8, text: Arguments<'_>) {
    if verbosity <= VERBOSITY.load(Relaxed) {
        let host = scheduler::lock_host(scheduler::current_process().host).name.clone();
        let line = format!("{:9.3} {host:9} {text}\n", scheduler::now().as_secs_f64());
        if io::Write::write_all(&mut io::stdout(), strip_run_directory(&line).as_bytes()).is_err() {
            interpose::exit(1);
        }
    }
}

fn strip_run_directory(text: &str) -> String {
    text.replace(&format!("{}/", std::env::current_dir().unwrap_or_default().display()), "")
}

/// Returns a counter, summed over all hosts and labels.
pub fn counter(name: &str) -> Arc<AtomicU64> {
    COUNTERS.lock().entry(name.to_owned()).or_default().clone()
}

pub fn increment_counter(name: &str) {
    counter(name).fetch_add(1, Relaxed);
}

pub fn finish(violation: Option<String>) -> ! {
    let violation = violation.as_deref().map(strip_run_directory);
    let counters = COUNTERS.lock().iter().map(|(name, count)| (name.clone(), count.load(Relaxed))).collect();
    let outcome = RunOutcome {
        violation,
        digest: scheduler::add_to_digest(()),
        virtual_seconds: scheduler::now().as_secs(),
        counters,
    };
    let result = std::fs::write(OUTCOME_FILE, serde_json::to_vec(&outcome).expect("JSON"));
    interpose::exit(result.is_err().into())
}

struct JournalSubscriber;

impl tracing::Subscriber for JournalSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = if VERBOSITY.load(Relaxed) > 1 { Level::DEBUG } else { Level::INFO };
        metadata.is_event() && metadata.target().starts_with("cairn") && *metadata.level() <= level
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &tracing::field::Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        print(1, format_args!("{line}"));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

impl metrics::Recorder for JournalSubscriber {
    fn register_counter(&self, key: &Key, _: &metrics::Metadata<'_>) -> Counter {
        Counter::from_arc(counter(key.name()))
    }

    fn register_gauge(&self, _: &Key, _: &metrics::Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &metrics::Metadata<'_>) -> Histogram {
        Histogram::noop()
    }

    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}
