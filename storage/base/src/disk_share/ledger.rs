//! Accounts for a disk's time, and decides when a background operation may start. Pure.
//!
//! While a background operation is in progress, time is divided in proportion to the work that each side has recently
//! completed at such times. So background work does not pay for waiting behind clients, and the disk's speed need not
//! be known.

use std::time::Duration;

use tokio::time::Instant;

use super::Priority;

/// The bytes that a hard disk could transfer during one seek.
const SEEK_BYTES: usize = 1 << 20;
const SEEK_TIME: Duration = Duration::from_millis(8);
/// The bytes of background writes that start together, to share an fsync.
pub const WRITE_BATCH_BYTES: usize = 8 << 20;
/// The most concurrent background reads on an idle disk. Long ones run alone, because they would interleave.
const MAX_SHORT_READS: usize = 16;
/// Each operation of a client counts as load for this long, up to [`MEMORY`] ahead. Rare ones thus cost repair little.
const LOAD_PER_OPERATION: Duration = Duration::from_millis(250);
/// How long client load and a raised priority outlast their last operation, and the time constant of completed work.
const MEMORY: Duration = Duration::from_secs(1);
/// The most disk time that background work can save up, and owe, in seconds.
const MAX_CREDIT: f64 = 0.1;
const MAX_DEBT: f64 = 1.0;

/// A disk operation, with its length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Io {
    Read(usize),
    /// A write and its fsync.
    Write(usize),
}

#[derive(Default)]
struct Operations {
    count: usize,
    bytes: usize,
}

/// The operations of clients, or of background work.
#[derive(Default)]
struct Account {
    reads: Operations,
    writes: Operations,
    /// The recently completed work, in bytes.
    completed: f64,
    last_completion: Option<Instant>,
}

impl Account {
    fn of(&mut self, io: Io) -> (&mut Operations, usize) {
        match io {
            Io::Read(len) => (&mut self.reads, len),
            Io::Write(len) => (&mut self.writes, len),
        }
    }

    fn add(&mut self, io: Io) {
        let (operations, len) = self.of(io);
        operations.count += 1;
        operations.bytes += len;
    }

    /// Ends an operation, and returns its cost in bytes. It can have sought only in the time since the last one ended,
    /// which is little for a cached read, on an SSD, or when it shared an fsync.
    fn remove(&mut self, io: Io, started: Instant, now: Instant) -> f64 {
        let since = self.last_completion.replace(now).map_or(started, |last| last.max(started));
        let most_seeks = if matches!(io, Io::Read(_)) { 1.0 } else { 2.0 };
        let seeks = now.saturating_duration_since(since).div_duration_f64(SEEK_TIME).min(most_seeks);
        let (operations, len) = self.of(io);
        operations.count -= 1;
        operations.bytes -= len;
        len as f64 + seeks * SEEK_BYTES as f64
    }

    /// The estimated cost of the operations in progress, in bytes. Each read seeks, and all writes share the two seeks of an fsync.
    fn cost(&self) -> f64 {
        let seeks = self.reads.count + 2 * self.writes.count.min(1);
        (self.reads.bytes + self.writes.bytes + seeks * SEEK_BYTES) as f64
    }
}

pub struct Ledger {
    clients: Account,
    background: Account,
    /// The disk time that background work may still use, in seconds.
    credit: f64,
    updated: Instant,
    loaded_until: Instant,
    /// The highest recent priority, and when it was last seen. It applies to all background work, which has one queue.
    priority: (Priority, Instant),
    /// The bytes that may still join the current batch of writes.
    batch_left: usize,
}

impl Ledger {
    pub fn new(now: Instant) -> Self {
        Self {
            clients: Account::default(),
            background: Account::default(),
            credit: 0.0,
            updated: now,
            loaded_until: now,
            priority: (Priority::Low, now),
            batch_left: 0,
        }
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.updated).as_secs_f64();
        let mut used = 0.0;
        if self.background.cost() > 0.0 {
            let (own, clients) = (self.background.completed + 1.0, self.clients.completed);
            used = if self.is_loaded() { own / (own + clients) } else { 0.0 };
            let decay = (-elapsed / MEMORY.as_secs_f64()).exp();
            self.background.completed *= decay;
            self.clients.completed *= decay;
        }
        let earned = (self.priority.0.share() - used) * elapsed;
        self.credit = (self.credit + earned).clamp(-MAX_DEBT, MAX_CREDIT);
        self.updated = self.updated.max(now);
    }

    fn is_loaded(&self) -> bool {
        self.clients.cost() > 0.0 || self.updated < self.loaded_until
    }

    pub fn start_client(&mut self, io: Io, now: Instant) {
        self.advance(now);
        self.clients.add(io);
    }

    pub fn finish_client(&mut self, io: Io, started: Instant, now: Instant) {
        self.advance(now);
        let cost = self.clients.remove(io, started, now);
        if self.background.cost() > 0.0 {
            self.clients.completed += cost;
        }
        self.loaded_until = (self.loaded_until.max(now) + LOAD_PER_OPERATION).min(now + MEMORY);
    }

    /// Records that an operation of `priority` is waiting.
    pub fn note_waiting(&mut self, priority: Priority, now: Instant) {
        self.advance(now);
        if priority >= self.priority.0 || now > self.priority.1 + MEMORY {
            self.priority = (priority, now);
        }
    }

    /// Starts a background operation, or returns how long it must wait unless another one finishes first.
    pub fn try_start(&mut self, io: Io, priority: Priority, now: Instant) -> Result<(), Duration> {
        self.note_waiting(priority, now);
        let (share, Account { reads, writes, .. }) = (self.priority.0.share(), &self.background);
        let may_start = match io {
            // A short queue keeps an idle disk busy, and a client that arrives waits little.
            Io::Read(_) if !self.is_loaded() => reads.bytes < SEEK_BYTES && reads.count < MAX_SHORT_READS,
            Io::Write(_) if !self.is_loaded() => writes.bytes < 2 * WRITE_BATCH_BYTES,
            Io::Write(_) if self.batch_left > 0 => true,
            _ if self.credit < 0.0 => return Err(Duration::from_secs_f64(-self.credit / share)),
            // A disk divides its time about as its queue is divided. Work that is behind its share may queue more.
            _ => {
                let boost = 1.0 + 2.0 * self.credit / MAX_CREDIT;
                self.background.cost() * (1.0 - share) <= self.clients.cost() * share * boost
            }
        };
        if !may_start {
            return Err(Duration::MAX);
        }
        if let Io::Write(len) = io {
            let left = if self.batch_left > 0 { self.batch_left } else { WRITE_BATCH_BYTES };
            self.batch_left = left.saturating_sub(len);
        }
        self.background.add(io);
        Ok(())
    }

    pub fn finish(&mut self, io: Io, started: Instant, now: Instant) {
        self.advance(now);
        self.background.completed += self.background.remove(io, started, now);
        if matches!(io, Io::Write(_)) {
            self.batch_left = 0;
        }
    }
}
