//! Writes the copies of one chunk, to its assigned disks or to stand-ins for those that are down, failing or slow.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, StorageForm};
use tokio::time::{Instant, timeout};

use super::ChunkSender;
use super::puts::{PiecePuts, SLOW_DISK_POLL_INTERVAL};
use crate::quorum::{Durability, WriteQuorum};

/// Timeout for a write to a disk that is not reported as up.
pub(super) const DOWN_DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of writing one chunk to several disks in parallel.
pub(super) struct CopyFanOut {
    writer: ChunkSender,
    id: ChunkId,
    data: Vec<Bytes>,
    copy_count: usize,
    map: Arc<ClusterMap>,
    /// The disks not tried yet, best first.
    untried_disks: VecDeque<DiskId>,
    /// The assigned disks, until the others are ranked. That takes time in proportion to the size of the cluster, so it
    /// waits until a stand-in is needed.
    assigned_until_ranked: Option<Vec<DiskId>>,
    /// The disks that were skipped because they are not reported as up.
    reported_down: VecDeque<DiskId>,
    /// The disks whose writes are so late that stand-ins are sought.
    late_disks: Vec<DiskId>,
    pub(super) puts: PiecePuts,
}

impl CopyFanOut {
    pub(super) fn new(
        writer: ChunkSender,
        map: Arc<ClusterMap>,
        assigned_disks: Vec<DiskId>,
        id: ChunkId,
        data: Vec<Bytes>,
    ) -> Self {
        Self {
            puts: PiecePuts::new(writer.client.clone()),
            copy_count: map.achievable_copy_count(),
            untried_disks: assigned_disks.iter().copied().collect(),
            assigned_until_ranked: Some(assigned_disks),
            reported_down: VecDeque::new(),
            late_disks: Vec::new(),
            writer,
            id,
            data,
            map,
        }
    }

    /// Appends the disks that are not assigned to the untried ones, on the first call.
    fn rank_stand_ins(&mut self) {
        if let Some(assigned) = self.assigned_until_ranked.take() {
            let ranking = (self.writer.placement_fn)(&self.id, &self.map);
            self.untried_disks.extend(ranking.into_iter().filter(|disk| !assigned.contains(disk)));
        }
    }

    /// Writes until a quorum of disks has the chunk. Fails if too few disks accept it.
    pub(super) async fn write_to_quorum(&mut self) -> Result<(), S3Error> {
        let map = self.map.clone();
        let quorum = WriteQuorum::for_form(&map, StorageForm::Copies);
        // To survive two failures a write needs all its copies, so a single slow disk would hold it up.
        let needs_all = map.layout.failures > 1;
        let mut last_response = Instant::now();
        loop {
            let acknowledged = self.puts.acknowledged_disks();
            let durability = quorum.durability(&acknowledged);
            if durability == Durability::Sufficient {
                return Ok(());
            }
            if needs_all && !acknowledged.is_empty() && last_response.elapsed() >= self.writer.late_after {
                self.late_disks.clone_from(&self.puts.pending_disks);
                last_response = Instant::now();
            }
            self.start_missing_copies();
            self.start_stand_ins(&quorum);
            if durability == Durability::Fallback
                && quorum.durability(&self.puts.acked_and_expected_disks(|disk| self.is_up(disk)))
                    != Durability::Sufficient
            {
                // Overload is no reason to survive fewer failures than the operator chose.
                return if needs_all && self.puts.was_busy { Err(Code::SlowDown.into()) } else { Ok(()) };
            }
            let response = if needs_all || durability == Durability::Fallback {
                timeout(SLOW_DISK_POLL_INTERVAL, self.puts.await_and_record_next_put()).await.ok()
            } else {
                Some(self.puts.await_and_record_next_put().await)
            };
            match response {
                Some(true) => last_response = Instant::now(),
                Some(false) => return Err(self.puts.to_s3_error()),
                None => {}
            }
        }
    }

    /// Writes until the chunk has all of its copies, or no disk is left to try. Cancel-safe.
    pub(super) async fn write_remaining(&mut self) {
        while self.puts.stored_pieces.lock().len() < self.copy_count {
            self.start_missing_copies();
            if !self.puts.await_and_record_next_put().await {
                return;
            }
        }
    }

    fn is_up(&self, disk: DiskId) -> bool {
        self.writer.client.is_up(disk)
    }

    /// Sends the chunk to the next disks that are up, until as many writes are under way as copies are missing.
    fn start_missing_copies(&mut self) {
        while self.puts.stored_pieces.lock().len() + self.puts.pending_disks.len() < self.copy_count {
            if self.untried_disks.is_empty() {
                self.rank_stand_ins();
            }
            match self.untried_disks.pop_front() {
                Some(disk) if self.is_up(disk) => {
                    self.puts.start_put(disk, self.id, self.data.clone(), self.writer.disk_timeout)
                }
                Some(disk) => self.reported_down.push_back(disk),
                None => return,
            }
        }
    }

    /// Starts more writes if those in flight cannot form a quorum in time: to a disk on another node and, if too few
    /// are up, to a disk reported as down, since that report comes from other nodes and may be stale.
    fn start_stand_ins(&mut self, quorum: &WriteQuorum<'_>) {
        loop {
            let disks = self.puts.acked_and_expected_disks(|disk| !self.late_disks.contains(&disk));
            let durability = quorum.durability(&disks);
            if durability == Durability::Sufficient {
                return;
            }
            self.rank_stand_ins();
            let improves_quorum = |disk: &DiskId| {
                disks.is_empty() || quorum.durability(&[disks.as_slice(), &[*disk]].concat()) > durability
            };
            let untried = || self.untried_disks.iter().chain(&self.reported_down).copied().filter(improves_quorum);
            let (disk, put_timeout) = match (untried().find(|disk| self.is_up(*disk)), untried().next()) {
                (Some(disk), _) => (disk, self.writer.disk_timeout),
                (None, Some(disk)) if durability == Durability::Insufficient => {
                    (disk, self.writer.disk_timeout.min(DOWN_DISK_TIMEOUT))
                }
                _ => return,
            };
            self.untried_disks.retain(|other| *other != disk);
            self.reported_down.retain(|other| *other != disk);
            self.puts.start_put(disk, self.id, self.data.clone(), put_timeout);
        }
    }
}
