//! Cross-checks metadata and chunks in both directions, one page at a time. Without `repair` nothing is changed. The
//! `affected` module names the objects that need a lost chunk.

use std::collections::HashSet;
use std::time::Duration;

use cairn_gateway_admin_types::chunks::{FindingKind, FsckFinding, FsckPage, PieceState};
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument, log_unexpected_rejection};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::client::Client;
use cairn_storage_api::client::restore::{AwaitedChunks, find_awaited_chunks};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::{ListedChunk, MetadataCheck};
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::placement;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, ROOT_GROUP, StorageForm};

use crate::copies::{self, ChunkPieces, ProbedPiece};

/// Chunks per page, without and with `verify`.
const PAGE_SIZE: u32 = 1000;
const VERIFY_PAGE_SIZE: u32 = 32;
/// With `verify` and `until`, a page shares its disks with other pages, and must still finish within a proxy's timeout.
const RANGE_VERIFY_PAGE_SIZE: u32 = 8;
/// The delay before a chunk with a missing copy is checked again, because the copy may still have been on its way.
const RECHECK_DELAY: Duration = Duration::from_secs(3);

/// The `verify` and `repair` options of an fsck request.
#[derive(Debug, Clone, Copy, Default)]
pub struct FsckOptions {
    pub verify: bool,
    pub repair: bool,
}

impl FsckOptions {
    pub fn from_query(query: &RequestParams) -> Self {
        Self { verify: query.has("verify"), repair: query.has("repair") }
    }
}

/// Checks, for one page of the chunks that a Raft group refers to, whether they are on their assigned disks.
///
/// # Errors
/// `InvalidArgument`, or the group does not respond. An unreachable disk is reported in the response instead.
pub async fn fsck_page_of_group_chunks(
    client: &Client,
    group: &str,
    query: &RequestParams,
) -> Result<FsckPage, S3Error> {
    let group =
        GroupId(group.parse().map_err(|_| invalid_argument("The Raft group ID is not valid: it must be a number."))?);
    let parse_hash = |name: &str| {
        let parsed = query.get(name).map(<[u8; 32] as hex::FromHex>::from_hex).transpose();
        parsed.map_err(|_| invalid_argument(format!("The {name} parameter is not a valid chunk hash.")))
    };
    let after = parse_hash("after")?;
    let until = parse_hash("until")?;
    let options = FsckOptions::from_query(query);
    let limit = if options.verify { until.map_or(VERIFY_PAGE_SIZE, |_| RANGE_VERIFY_PAGE_SIZE) } else { PAGE_SIZE };
    if group == ROOT_GROUP {
        return Err(invalid_argument("This Raft group holds no buckets, so it has no chunks to check."));
    }
    let mut hashes = client.read(group, queries::References { after, limit }).await?;
    hashes.retain(|parse_hash| until.is_none_or(|until| *parse_hash <= until));
    let ids: Vec<ChunkId> = hashes.iter().map(|parse_hash| ChunkId { group, hash: *parse_hash }).collect();
    let located = IoPriority::Low.scope(copies::locate_pieces(client, &client.map(), &ids, options.verify)).await;
    let absent = located.iter().filter(|copies| !copies.is_recoverable()).map(|copies| copies.chunk.hash);
    let awaited = find_awaited_chunks(client, group, absent.collect()).await?;
    if awaited == AwaitedChunks::Unknown {
        crate::unfinished_restore::ensure_restore_finished(client).await?;
    }
    let (awaited, located): (Vec<_>, Vec<_>) = located.into_iter().partition(|it| awaited.contains(&it.chunk.hash));
    let needed =
        client.query_which_chunks_needed(group, awaited.iter().map(|copies| copies.chunk.hash).collect()).await?;
    let awaited = needed.into_iter().filter(|is_needed| *is_needed).count() as u64;
    let unreachable =
        located.iter().flat_map(|copies| &copies.assigned).filter(|piece| piece.state == PieceState::Unreachable);
    let unreachable = unreachable.count();
    let mut suspects: Vec<ChunkPieces> = located.into_iter().filter(|copies| worst_problem(copies).is_some()).collect();
    if !suspects.is_empty() {
        suspects = wait_and_confirm_suspect_chunks(client, group, suspects).await?;
    }
    if options.repair && !suspects.is_empty() {
        let command = Command::QueueRepair {
            hashes: suspects.iter().map(|copies| copies.chunk.hash).collect(),
            known: Vec::new(),
        };
        client.submit(group, command).await?.map_err(log_unexpected_rejection)?;
    }
    let next = hashes.last().filter(|_| hashes.len() == limit as usize);
    Ok(FsckPage {
        checked: Some(hashes.len() as u64),
        next: next.map(hex::encode),
        position: Some(next.map_or(1.0, hash_fraction)),
        unreachable_copies: Some(unreachable as u64),
        awaited_chunks: (awaited > 0).then_some(awaited),
        findings: suspects.iter().filter_map(finding_for_chunk).collect(),
        ..FsckPage::default()
    })
}

/// Rechecks suspect chunks after a delay, and returns those that still have a problem and that an object or upload
/// still needs. Damaged copies are reported as they were found.
async fn wait_and_confirm_suspect_chunks(
    client: &Client,
    group: GroupId,
    suspects: Vec<ChunkPieces>,
) -> Result<Vec<ChunkPieces>, S3Error> {
    let (mut corrupt, others): (Vec<ChunkPieces>, Vec<ChunkPieces>) =
        suspects.into_iter().partition(ChunkPieces::is_damaged);
    if !others.is_empty() {
        tokio::time::sleep(RECHECK_DELAY).await;
        let ids: Vec<ChunkId> = others.iter().map(|copies| copies.chunk).collect();
        corrupt.extend(copies::locate_pieces(client, &client.map(), &ids, false).await);
    }
    let hashes = corrupt.iter().map(|copies| copies.chunk.hash).collect();
    let all = corrupt.into_iter().zip(client.query_which_chunks_needed(group, hashes).await?);
    Ok(all.filter(|(copies, needed)| *needed && worst_problem(copies).is_some()).map(|(copies, _)| copies).collect())
}

/// Returns a chunk's most severe problem, if it has any. A disk that is down is not a problem while the other disks
/// can serve the chunk.
pub(super) fn worst_problem(copies: &ChunkPieces) -> Option<FindingKind> {
    let any_assigned = |copy: PieceState| copies.assigned.iter().any(|piece| piece.state == copy);
    match copies.is_recoverable() {
        false if copies.has_piece_in_state(PieceState::Unreachable) => Some(FindingKind::Unreachable),
        // A later read may succeed, so the chunk is not reported as lost.
        _ if copies.has_piece_in_state(PieceState::Unreadable) => Some(FindingKind::Unreadable),
        false => Some(FindingKind::Lost),
        true if copies.has_piece_in_state(PieceState::Corrupt) => Some(FindingKind::Corrupt),
        true => any_assigned(PieceState::Missing).then_some(FindingKind::Missing),
    }
}

fn finding_for_chunk(copies: &ChunkPieces) -> Option<FsckFinding> {
    let bad_pieces = copies.assigned.iter().filter(|piece| piece.state != PieceState::Whole);
    let describe = |ProbedPiece { disk, id, state }: &ProbedPiece| match id.shard() {
        Some(shard) => format!("{disk} {} shard {}", state.name(), shard.index()),
        None => format!("{disk} {}", state.name()),
    };
    let chunk = copies.chunk.to_string();
    let form = Some(copies.form.to_string());
    Some(FsckFinding { problem: worst_problem(copies)?, chunk, form, disks: bad_pieces.map(describe).collect() })
}

/// Whether a piece that `disk` lists has to move to another disk, or to be converted.
fn is_misplaced(map: &ClusterMap, disk: DiskId, piece: &ListedChunk) -> bool {
    match map.layout.uses_ranges() {
        true => !map.layout.belongs_on(&piece.id, piece.len, disk),
        false => !placement::assigned_disks(&piece.id, map).contains(&disk),
    }
}

/// Estimates the fraction of a disk's pieces that sort before `piece`. A disk lists the copies group by group, and then
/// the shards of each index likewise.
fn position_on_disk(map: &ClusterMap, piece: ChunkId) -> f64 {
    let mut spans = Vec::new();
    for group in map.metadata_groups() {
        let chunk = ChunkId { group, ..piece };
        spans.push(group);
        for (form, _) in map.layout.tables() {
            if let StorageForm::Shards(scheme) = form {
                spans.extend(scheme.shards().map(|shard| chunk.with_shard(shard).group));
            }
        }
    }
    let before = spans.iter().filter(|span| **span < piece.group).count();
    ((before as f64 + hash_fraction(&piece.hash)) / spans.len().max(1) as f64).min(1.0)
}

/// Checks, for one page of a disk's chunks, whether the metadata still refers to them.
///
/// # Errors
/// `InvalidArgument`, or `ServiceUnavailable` if the disk or a group does not respond.
pub async fn fsck_page_of_disk_pieces(client: &Client, disk: &str, after: Option<&str>) -> Result<FsckPage, S3Error> {
    let disk: DiskId = disk.parse().map_err(|_| invalid_argument("The disk ID is not valid."))?;
    let after: Option<ChunkId> = match after {
        None => None,
        Some(text) => Some(text.parse().map_err(|_| invalid_argument("The after parameter is not a valid chunk ID."))?),
    };
    let service = client.repair_service(disk).filter(|_| client.is_up(disk)).ok_or(Code::ServiceUnavailable)?;
    let chunks = service.list(after, PAGE_SIZE).await.map_err(|_| Code::ServiceUnavailable)?;
    let map = client.map();
    let groups: HashSet<GroupId> = map.metadata_groups().collect();
    let mut findings = Vec::new();
    let mut garbage_chunks = 0u64;
    let mut garbage_bytes = 0u64;
    let mut misplaced = 0u64;
    for chunks in chunks.chunk_by(|left, right| left.id.group == right.id.group) {
        let Some(group) = chunks.first().map(|first| first.id.chunk_id().group) else { continue };
        if !groups.contains(&group) {
            findings.extend(chunks.iter().map(|piece| FsckFinding::on_disk(FindingKind::UnknownGroup, piece.id, disk)));
            continue;
        }
        let hashes = chunks.iter().map(|piece| piece.id.hash).collect();
        let referenced = client.read(group, queries::Referenced { hashes }).await?;
        for (piece, referenced) in chunks.iter().zip(referenced) {
            if !referenced {
                garbage_chunks += 1;
                garbage_bytes += u64::from(piece.len);
            } else if is_misplaced(&map, disk, piece) {
                misplaced += 1;
            }
        }
    }
    let next = chunks.last().filter(|_| chunks.len() == PAGE_SIZE as usize).map(|piece| piece.id);
    let position = next.map_or(1.0, |next| position_on_disk(&map, next));
    Ok(FsckPage {
        checked: Some(chunks.len() as u64),
        next: next.map(|next| next.to_string()),
        position: Some(position),
        garbage_chunks: Some(garbage_chunks),
        garbage_bytes: Some(garbage_bytes),
        misplaced: Some(misplaced),
        findings,
        ..FsckPage::default()
    })
}

/// Reports damage in a disk's metadata database. With `verify`, the first request starts a full check, and later
/// requests (with `after`) poll it.
pub async fn check_disk_metadata(
    client: &Client,
    disk: &str,
    after: Option<&str>,
    options: FsckOptions,
) -> Result<FsckPage, S3Error> {
    let disk: DiskId = disk.parse().map_err(|_| invalid_argument("The disk ID is not valid."))?;
    let service = client.repair_service(disk).filter(|_| client.is_up(disk)).ok_or(Code::ServiceUnavailable)?;
    let check = match options.verify {
        true => service.check_metadata(after.is_none()).await,
        false => {
            service.condition().await.map(|condition| Some(MetadataCheck::Done(condition.unwrap_or_default().metadata)))
        }
    };
    let page_with_finding = |problem, detail: &str| FsckPage {
        findings: vec![FsckFinding::on_disk(problem, detail, disk)],
        ..FsckPage::default()
    };
    Ok(match check.map_err(|_| Code::ServiceUnavailable)? {
        Some(MetadataCheck::Running) => {
            FsckPage { next: Some("running".to_owned()), position: Some(0.0), ..FsckPage::default() }
        }
        Some(MetadataCheck::Done(damage)) if damage.families.is_empty() => FsckPage::default(),
        Some(MetadataCheck::Done(damage)) => FsckPage {
            damaged: Some(damage.objects),
            ..page_with_finding(FindingKind::DamagedMetadata, &damage.families.join(", "))
        },
        Some(MetadataCheck::Failed(cause)) => page_with_finding(FindingKind::UncheckedMetadata, &cause),
        None => page_with_finding(FindingKind::UncheckedMetadata, "the node runs an older release"),
    })
}

/// Returns the fraction of all hashes that sort before this one, given that hashes are uniformly distributed.
fn hash_fraction(hash: &[u8; 32]) -> f64 {
    hash.first_chunk::<8>().map_or(0.0, |first| u64::from_be_bytes(*first) as f64 / u64::MAX as f64)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_unreadable_copy_is_a_finding_and_a_disk_that_is_down_is_not() {
        let classify = |assigned| {
            (worst_problem(&copies::chunk_from_states(assigned)), copies::chunk_from_states(assigned).is_damaged())
        };
        assert_eq!(classify("copies:wu"), (Some(FindingKind::Unreadable), true));
        assert_eq!(classify("copies:mu"), (Some(FindingKind::Unreadable), true));
        assert_eq!(classify("copies:w?"), (None, false));
    }

    #[test]
    fn a_coded_chunk_is_lost_only_if_no_form_is_readable() {
        for (assigned, expected) in [
            ("4+2:wwwwww copies:mmm", None),
            ("4+2:wwww?? copies:mm?", None),
            ("4+2:wmmmmm copies:www", None),
            ("4+2:wwwwmm copies:mmm", Some(FindingKind::Missing)),
            ("4+2:wwwmmm copies:wmm", Some(FindingKind::Missing)),
            ("4+2:wwcwww copies:mmm", Some(FindingKind::Corrupt)),
            ("4+2:wwwmm? copies:mmm", Some(FindingKind::Unreachable)),
            ("4+2:mmmmm? copies:mmm", Some(FindingKind::Unreachable)),
            ("4+2:wwwcmm copies:mmm 2+2:wmmm", Some(FindingKind::Lost)),
        ] {
            assert_eq!(worst_problem(&copies::chunk_from_states(assigned)), expected, "{assigned}");
        }
        let reported = finding_for_chunk(&copies::chunk_from_states("4+2:wwcwww copies:mmm"));
        assert_eq!(reported.unwrap().disks, [format!("{} corrupt shard 2", DiskId([2; 16]))]);
    }
}
