//! Tests of the data path under placement by ranges, with erasure coding or two failures.

mod crowd_test;
mod read_test;
mod write_test;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskId, ErasureScheme, ManifestId, PlacementRow, PlacementTable, ShardTable, Slot, StorageForm,
};
use cairn_storage_erasure::stripe;
use futures::StreamExt;

use crate::fake::{FakeDataCluster, GROUP};
use crate::{DataKey, DataPath, DataSettings, ReadError, ReadPlan};

/// The length of most chunks here. At 4+2, each shard has two full blocks and a short one.
const CHUNK_LEN: usize = 600_001;
/// The length of a shard's payload for such a chunk.
const SHARD_PAYLOAD_LEN: usize = 151_552;

fn parse_scheme(text: &str) -> ErasureScheme {
    let Ok(StorageForm::Shards(scheme)) = text.parse() else { panic!("not a scheme: {text}") };
    scheme
}

fn disk_id(number: usize) -> DiskId {
    DiskId([number as u8; 16])
}

/// Returns a table of one row, on the first `width` disks.
fn single_row_table(width: usize) -> Arc<PlacementTable> {
    let slots = (0..width).map(|number| Slot { disk: disk_id(number), filling: false }).collect();
    Arc::new(PlacementTable::new(vec![PlacementRow { slots, ..PlacementRow::default() }]).unwrap())
}

/// Sets the redundancy, and retires the previous scheme.
pub(crate) fn set_redundancy(map: &mut ClusterMap, form: &str) {
    let layout = &mut map.layout;
    (layout.redundancy, layout.copies) = (form.parse().unwrap(), Some(single_row_table(3)));
    layout.retiring.extend(layout.shards.take());
    if let StorageForm::Shards(scheme) = layout.redundancy {
        layout.shards = Some(ShardTable { scheme, table: single_row_table(scheme.width()) });
    }
}

fn shard_row(map: &mut ClusterMap) -> &mut PlacementRow {
    &mut Arc::make_mut(&mut map.layout.shards.as_mut().unwrap().table).rows_mut()[0]
}

fn sample_bytes(len: usize) -> Vec<u8> {
    cairn_storage_testing::fixtures::pseudorandom_bytes(len, 0)
}

struct ErasureRig {
    fake: Arc<FakeDataCluster>,
    path: DataPath,
}

impl ErasureRig {
    /// Eight disks on one node.
    fn new(form: &str) -> Self {
        Self::with_nodes(&[1; 8], form, DataSettings::default())
    }

    fn with_nodes(nodes: &[u64], form: &str, settings: DataSettings) -> Self {
        let fake = FakeDataCluster::on_nodes(nodes);
        fake.change_map(|map| set_redundancy(map, form));
        Self { path: DataPath::new(fake.client(), settings), fake }
    }

    async fn store(&self, data: &[u8], key: Option<DataKey>) -> Result<NewBody, S3Error> {
        let stream = futures::stream::iter([Ok(Bytes::copy_from_slice(data))]);
        let len = data.len() as u64;
        Ok(self.path.store_stream(GROUP, stream, len, RequestedChecksum::default(), false, key).await?.body)
    }

    async fn read_range(
        &self,
        body: &NewBody,
        range: Range<usize>,
        key: Option<DataKey>,
    ) -> Result<Vec<u8>, ReadError> {
        let first = range.start as u64;
        let last = range.end as u64 - 1;
        let plan =
            ReadPlan { manifest: ManifestId::random(), spans: FakeDataCluster::spans_of_body(body), first, last, key };
        let mut pieces = std::pin::pin!(self.path.read_stream(GROUP, plan));
        let mut read = Vec::new();
        while let Some(piece) = pieces.next().await {
            read.extend_from_slice(&piece?);
        }
        Ok(read)
    }

    async fn assert_reads(&self, body: &NewBody, data: &[u8]) {
        assert!(self.read_range(body, 0..data.len(), None).await.unwrap() == data);
    }

    /// Replaces all pieces by those of the chunk `data` in `form`, as conversion does.
    fn convert_chunk(&self, data: &[u8], form: &str) {
        let id = ChunkId::from_content(GROUP, data);
        let form: StorageForm = form.parse().unwrap();
        let pieces = match form {
            StorageForm::Copies => vec![vec![Bytes::copy_from_slice(data)]; 3],
            StorageForm::Shards(scheme) => stripe::encode_shards(id, scheme, &[Bytes::copy_from_slice(data)]).unwrap(),
        };
        self.fake.disks.iter().for_each(|disk| disk.chunks.lock().retain(|piece, _| piece.chunk_id() != id));
        for (position, piece) in pieces.iter().enumerate() {
            self.fake.disks[position].chunks.lock().insert(id.piece_id(form, position).unwrap(), piece.concat());
        }
    }

    fn take_pieces(&self, disk: usize) -> Vec<(ChunkId, Vec<u8>)> {
        self.fake.disks[disk].chunks.lock().drain().collect()
    }

    fn move_pieces(&self, from: usize, to: usize) {
        let pieces = self.take_pieces(from);
        self.fake.disks[to].chunks.lock().extend(pieces);
    }

    /// Returns the disks that have a piece of this form.
    fn holders(&self, form: &str) -> Vec<usize> {
        let has = |disk: &usize| self.fake.disks[*disk].chunks.lock().keys().any(|id| id.form().to_string() == form);
        (0..self.fake.disks.len()).filter(has).collect()
    }

    /// Returns the ranges that were read from each disk since the last call.
    fn take_gets(&self) -> Vec<Vec<Range<u32>>> {
        self.fake.disks.iter().map(|disk| disk.gets.lock().drain(..).map(|(_, range)| range).collect()).collect()
    }

    /// Waits for pending reports, and returns whether a read has queued a repair.
    async fn has_queued_repair(&self) -> bool {
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.fake.commands.lock().iter().any(|(_, command)| matches!(command, Command::QueueRepair { .. }))
    }
}
