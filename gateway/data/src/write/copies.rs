//! Writes the copies of one chunk, to its assigned disks or to stand-ins for those that are down, failing or slow.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form};
use tokio::time::{Instant, timeout};

use super::Writer;
use super::puts::{POLL, Puts};
use crate::quorum::{Durability, Quorum};

/// Timeout for a write to a disk that is not reported as up.
pub(super) const DOWN_DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of writing one chunk to several disks in parallel.
pub(super) struct FanOut {
    writer: Writer,
    id: ChunkId,
    data: Vec<Bytes>,
    copies: usize,
    map: Arc<ClusterMap>,
    /// The disks not tried yet, best first.
    order: VecDeque<DiskId>,
    /// The disks that were skipped because they are not reported as up.
    reported_down: VecDeque<DiskId>,
    /// The disks whose writes are so late that stand-ins are sought.
    late: Vec<DiskId>,
    pub(super) puts: Puts,
}

impl FanOut {
    pub(super) fn new(writer: Writer, map: Arc<ClusterMap>, order: Vec<DiskId>, id: ChunkId, data: Vec<Bytes>) -> Self {
        let (puts, copies) = (Puts::new(writer.client.clone()), map.copies());
        let (reported_down, late) = (VecDeque::new(), Vec::new());
        Self { writer, id, data, copies, map, order: order.into(), reported_down, late, puts }
    }

    /// Writes until a quorum of disks has the chunk. Fails if too few disks accept it.
    pub(super) async fn reach_quorum(&mut self) -> Result<(), S3Error> {
        let map = self.map.clone();
        let quorum = Quorum::of(&map, Form::Copies);
        // To survive two failures a write needs all its copies, so a single slow disk would hold it up.
        let needs_all = map.layout.failures > 1;
        let mut last_response = Instant::now();
        loop {
            let acknowledged = self.puts.acknowledged();
            let durability = quorum.durability(&acknowledged);
            if durability == Durability::Sufficient {
                return Ok(());
            }
            if needs_all && !acknowledged.is_empty() && last_response.elapsed() >= self.writer.late_after {
                self.late.clone_from(&self.puts.pending);
                last_response = Instant::now();
            }
            self.start_copies();
            self.start_for_quorum(&quorum);
            if durability == Durability::Fallback
                && quorum.durability(&self.puts.expected(|disk| self.is_up(disk))) != Durability::Sufficient
            {
                // Overload is no reason to survive fewer failures than the operator chose.
                return if needs_all && self.puts.was_busy { Err(Code::SlowDown.into()) } else { Ok(()) };
            }
            let response = if needs_all || durability == Durability::Fallback {
                timeout(POLL, self.puts.next_response()).await.ok()
            } else {
                Some(self.puts.next_response().await)
            };
            match response {
                Some(true) => last_response = Instant::now(),
                Some(false) => return Err(self.puts.failure()),
                None => {}
            }
        }
    }

    /// Writes until the chunk has all of its copies, or no disk is left to try. Cancel-safe.
    pub(super) async fn finish(&mut self) {
        while self.puts.stored.lock().len() < self.copies {
            self.start_copies();
            if !self.puts.next_response().await {
                return;
            }
        }
    }

    fn is_up(&self, disk: DiskId) -> bool {
        self.writer.client.is_up(disk)
    }

    /// Sends the chunk to the next disks that are up, until as many writes are under way as copies are missing.
    fn start_copies(&mut self) {
        while self.puts.stored.lock().len() + self.puts.pending.len() < self.copies {
            match self.order.pop_front() {
                Some(disk) if self.is_up(disk) => {
                    self.puts.start(disk, self.id, self.data.clone(), self.writer.timeout)
                }
                Some(disk) => self.reported_down.push_back(disk),
                None => return,
            }
        }
    }

    /// Starts more writes if those in flight cannot form a quorum in time: to a disk on another node and, if too few
    /// are up, to a disk reported as down, since that report comes from other nodes and may be stale.
    fn start_for_quorum(&mut self, quorum: &Quorum<'_>) {
        loop {
            let disks = self.puts.expected(|disk| !self.late.contains(&disk));
            let durability = quorum.durability(&disks);
            if durability == Durability::Sufficient {
                return;
            }
            let helps = |disk: &DiskId| {
                disks.is_empty() || quorum.durability(&[disks.as_slice(), &[*disk]].concat()) > durability
            };
            let untried = || self.order.iter().chain(&self.reported_down).copied().filter(helps);
            let (disk, limit) = match (untried().find(|disk| self.is_up(*disk)), untried().next()) {
                (Some(disk), _) => (disk, self.writer.timeout),
                (None, Some(disk)) if durability == Durability::Insufficient => {
                    (disk, self.writer.timeout.min(DOWN_DISK_TIMEOUT))
                }
                _ => return,
            };
            self.order.retain(|other| *other != disk);
            self.reported_down.retain(|other| *other != disk);
            self.puts.start(disk, self.id, self.data.clone(), limit);
        }
    }
}
