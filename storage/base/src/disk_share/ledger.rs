//! Accounts for a disk's time, and decides when a background operation may start. Pure.
//!
//! While a background operation is in progress, time is divided in proportion to the work that each side has recently
//! completed at such times. So background work does not pay for waiting behind clients, and the disk's speed need not
//! be known.

use std::time::Duration;

use tokio::time::Instant;

use super::IoPriority;

/// The bytes that a hard disk could transfer during one seek.
const SEEK_BYTES: usize = 1 << 20;
const SEEK_TIME: Duration = Duration::from_millis(8);
/// The bytes of background writes that start together, to share an fsync.
pub const WRITE_BATCH_BYTES: usize = 8 << 20;
/// The most concurrent background reads on an idle disk. Long ones run alone, because they would interleave.
const MAX_SHORT_READS: usize = 16;
/// Each operation of a client counts as load for this long, up to [`LOAD_WINDOW`] ahead. Rare ones thus cost repair little.
const LOAD_PER_OPERATION: Duration = Duration::from_millis(250);
/// How long client load and a raised priority outlast their last operation, and the time constant of completed work.
const LOAD_WINDOW: Duration = Duration::from_secs(1);
/// The most disk time that background work can save up, and owe, in seconds.
const MAX_CREDIT_SECS: f64 = 0.1;
const MAX_DEBT_SECS: f64 = 1.0;

/// A disk operation, with its length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskIo {
    Read(usize),
    /// A write and its fsync.
    Write(usize),
}

#[derive(Default)]
struct InFlightIo {
    count: usize,
    bytes: usize,
}

/// The operations of clients, or of background work.
#[derive(Default)]
struct IoAccount {
    reads: InFlightIo,
    writes: InFlightIo,
    /// The recently completed work, in bytes.
    completed_bytes: f64,
    last_completion: Option<Instant>,
}

impl IoAccount {
    fn in_flight_for(&mut self, io: DiskIo) -> (&mut InFlightIo, usize) {
        match io {
            DiskIo::Read(len) => (&mut self.reads, len),
            DiskIo::Write(len) => (&mut self.writes, len),
        }
    }

    fn start_io(&mut self, io: DiskIo) {
        let (operations, len) = self.in_flight_for(io);
        operations.count += 1;
        operations.bytes += len;
    }

    /// Ends an operation, and returns its cost in bytes. It can have sought only in the time since the last one ended,
    /// which is little for a cached read, on an SSD, or when it shared an fsync.
    fn finish_io(&mut self, io: DiskIo, started: Instant, now: Instant) -> f64 {
        let since = self.last_completion.replace(now).map_or(started, |last| last.max(started));
        let max_seeks = if matches!(io, DiskIo::Read(_)) { 1.0 } else { 2.0 };
        let seeks = now.saturating_duration_since(since).div_duration_f64(SEEK_TIME).min(max_seeks);
        let (operations, len) = self.in_flight_for(io);
        operations.count -= 1;
        operations.bytes -= len;
        len as f64 + seeks * SEEK_BYTES as f64
    }

    /// The estimated cost of the operations in progress, in bytes. Each read seeks, and all writes share the two seeks of an fsync.
    fn in_flight_cost(&self) -> f64 {
        let seeks = self.reads.count + 2 * self.writes.count.min(1);
        (self.reads.bytes + self.writes.bytes + seeks * SEEK_BYTES) as f64
    }
}

pub struct DiskTimeLedger {
    clients: IoAccount,
    background: IoAccount,
    /// The disk time that background work may still use, in seconds.
    credit_secs: f64,
    updated_at: Instant,
    loaded_until: Instant,
    /// The highest recent priority, and when it was last seen. It applies to all background work, which has one queue.
    priority: (IoPriority, Instant),
    /// The bytes that may still join the current batch of writes.
    batch_bytes_left: usize,
}

impl DiskTimeLedger {
    pub fn new(now: Instant) -> Self {
        Self {
            clients: IoAccount::default(),
            background: IoAccount::default(),
            credit_secs: 0.0,
            updated_at: now,
            loaded_until: now,
            priority: (IoPriority::Low, now),
            batch_bytes_left: 0,
        }
    }

    fn accrue_background_credit_until(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.updated_at).as_secs_f64();
        let mut used = 0.0;
        if self.background.in_flight_cost() > 0.0 {
            let background = self.background.completed_bytes + 1.0;
            let clients = self.clients.completed_bytes;
            used = if self.has_client_load() { background / (background + clients) } else { 0.0 };
            let decay = (-elapsed / LOAD_WINDOW.as_secs_f64()).exp();
            self.background.completed_bytes *= decay;
            self.clients.completed_bytes *= decay;
        }
        let earned = (self.priority.0.disk_time_fraction() - used) * elapsed;
        self.credit_secs = (self.credit_secs + earned).clamp(-MAX_DEBT_SECS, MAX_CREDIT_SECS);
        self.updated_at = self.updated_at.max(now);
    }

    fn has_client_load(&self) -> bool {
        self.clients.in_flight_cost() > 0.0 || self.updated_at < self.loaded_until
    }

    pub fn start_client_io(&mut self, io: DiskIo, now: Instant) {
        self.accrue_background_credit_until(now);
        self.clients.start_io(io);
    }

    pub fn finish_client_io(&mut self, io: DiskIo, started: Instant, now: Instant) {
        self.accrue_background_credit_until(now);
        let cost = self.clients.finish_io(io, started, now);
        if self.background.in_flight_cost() > 0.0 {
            self.clients.completed_bytes += cost;
        }
        self.loaded_until = (self.loaded_until.max(now) + LOAD_PER_OPERATION).min(now + LOAD_WINDOW);
    }

    /// Records that an operation of `priority` is waiting.
    pub fn record_waiting(&mut self, priority: IoPriority, now: Instant) {
        self.accrue_background_credit_until(now);
        if priority >= self.priority.0 || now > self.priority.1 + LOAD_WINDOW {
            self.priority = (priority, now);
        }
    }

    /// Starts a background operation, or returns how long it must wait unless another one finishes first.
    pub fn try_start_background_io(&mut self, io: DiskIo, priority: IoPriority, now: Instant) -> Result<(), Duration> {
        self.record_waiting(priority, now);
        let share = self.priority.0.disk_time_fraction();
        let IoAccount { reads, writes, .. } = &self.background;
        let may_start = match io {
            // A short queue keeps an idle disk busy, and a client that arrives waits little.
            DiskIo::Read(_) if !self.has_client_load() => reads.bytes < SEEK_BYTES && reads.count < MAX_SHORT_READS,
            DiskIo::Write(_) if !self.has_client_load() => writes.bytes < 2 * WRITE_BATCH_BYTES,
            DiskIo::Write(_) if self.batch_bytes_left > 0 => true,
            _ if self.credit_secs < 0.0 => return Err(Duration::from_secs_f64(-self.credit_secs / share)),
            // A disk divides its time about as its queue is divided. Work that is behind its share may queue more.
            _ => {
                let boost = 1.0 + 2.0 * self.credit_secs / MAX_CREDIT_SECS;
                self.background.in_flight_cost() * (1.0 - share) <= self.clients.in_flight_cost() * share * boost
            }
        };
        if !may_start {
            return Err(Duration::MAX);
        }
        if let DiskIo::Write(len) = io {
            let left = if self.batch_bytes_left > 0 { self.batch_bytes_left } else { WRITE_BATCH_BYTES };
            self.batch_bytes_left = left.saturating_sub(len);
        }
        self.background.start_io(io);
        Ok(())
    }

    pub fn finish_background_io(&mut self, io: DiskIo, started: Instant, now: Instant) {
        self.accrue_background_credit_until(now);
        self.background.completed_bytes += self.background.finish_io(io, started, now);
        if matches!(io, DiskIo::Write(_)) {
            self.batch_bytes_left = 0;
        }
    }
}
