//! Has disks read and verify their own pieces. No data leaves the nodes.

use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ChunkId, DiskId};
use futures::future::join_all;

/// Attempts to verify a piece on a busy disk. Background reads wait in the disk's queue before they are refused.
const BUSY_ATTEMPTS: u32 = 5;

/// A piece on a disk, and the result of its verification.
pub type PieceVerification = ((DiskId, ChunkId), Result<(), DiskError>);

/// Verifies pieces on all their disks at once, and one at a time on each, which spares a hard disk its seeks.
pub async fn verify_pieces(client: &Client, mut pieces: Vec<(DiskId, ChunkId)>) -> Vec<PieceVerification> {
    pieces.sort_unstable();
    let by_disk = pieces.chunk_by(|left, right| left.0 == right.0);
    let disks: Vec<_> = by_disk.map(|pieces| verify_on_disk(client, pieces)).collect();
    join_all(disks).await.into_iter().flatten().collect()
}

/// Once the disk is unavailable, its other pieces get the same error instead of waiting for a timeout each.
async fn verify_on_disk(client: &Client, pieces: &[(DiskId, ChunkId)]) -> Vec<PieceVerification> {
    let mut results = Vec::with_capacity(pieces.len());
    let mut result = Ok(());
    for &(disk, id) in pieces {
        if matches!(result, Ok(()) | Err(DiskError::NotFound | DiskError::Corrupt | DiskError::Unreadable(_))) {
            result = verify_piece(client, disk, id).await;
        }
        results.push(((disk, id), result.clone()));
    }
    results
}

async fn verify_piece(client: &Client, disk: DiskId, id: ChunkId) -> Result<(), DiskError> {
    let service = client.repair_service(disk).ok_or_else(|| DiskError::Unavailable("the disk is down".to_owned()))?;
    for _ in 1..BUSY_ATTEMPTS {
        match service.verify(id).await {
            Err(DiskError::Busy) => {}
            result => return result,
        }
    }
    // A background read times out on a slow bad sector, which would make the disk seem down.
    IoPriority::scope_optional(None, async { service.verify(id).await }).await
}
