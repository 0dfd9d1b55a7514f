//! Shows where an object is stored, and what the loss of each node would do to it.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::chunks::{self, ChunkPlacement, NodeLoss, ObjectPlacement};
use cairn_gateway_data::encrypted_len;
use cairn_gateway_maintenance::copies::{self, ChunkPieces, ProbedPiece};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, no_such_bucket};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries::ObjectLookup;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{ChunkSpan, StoredBody, VersionLabel, VersionSelector};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, NodeId, ROOT_GROUP};

/// The maximum number of chunks per response. Every copy of each chunk is read.
const CHUNKS_PER_PAGE: u32 = 32;

/// Reports where the object's chunks are stored, and queues any damaged ones for repair.
///
/// # Errors
/// `NoSuchBucket`, `NoSuchKey`, `InvalidArgument`, or the error of a Raft group that does not respond. An unreachable
/// disk is reported in the response instead.
pub async fn explain_and_queue_repairs(client: &Client, query: &RequestParams) -> Result<ObjectPlacement, S3Error> {
    let (Some(bucket), Some(key)) = (query.get("bucket"), query.get("key")) else {
        return Err(S3Error::with_message(Code::InvalidArgument, "The bucket and key parameters are required."));
    };
    let offset = match query.get("offset").map(str::parse::<u64>) {
        None => 0,
        Some(Ok(offset)) => offset,
        Some(Err(_)) => {
            return Err(S3Error::with_message(Code::InvalidArgument, "The offset must be a number of bytes."));
        }
    };
    let entry = client
        .read(ROOT_GROUP, queries::Directory { name: bucket.to_owned() })
        .await?
        .ok_or_else(|| no_such_bucket(bucket))?;
    let query = queries::Object {
        bucket: entry.id,
        key: key.to_owned(),
        which: VersionSelector::Current,
        wanted: ByteSelection::Nothing,
        limit: 0,
    };
    let record = match client.read(entry.group, query).await? {
        ObjectLookup { settings: None, .. } => return Err(no_such_bucket(bucket)),
        ObjectLookup { object, .. } => object.ok_or(Code::NoSuchKey)?.record,
    };

    let spans = match record.body {
        StoredBody::Manifest(manifest) => {
            client.read(entry.group, queries::Chunks { manifest, offset, limit: CHUNKS_PER_PAGE }).await?
        }
        _ => Vec::new(),
    };
    let map = client.map();
    let ids: Vec<ChunkId> = spans.iter().map(|span| ChunkId { group: entry.group, hash: span.hash }).collect();
    let copies = copies::locate_pieces(client, &map, &ids, true).await;
    let corrupt: Vec<[u8; 32]> =
        copies.iter().filter(|copies| copies.is_damaged()).map(|copies| copies.chunk.hash).collect();
    if !corrupt.is_empty() {
        // Queue the damaged copies to be rebuilt from the good ones.
        let command = Command::QueueRepair { hashes: corrupt, known: Vec::new() };
        client.submit(entry.group, command).await?.map_err(log_unexpected_rejection)?;
    }
    let is_encrypted = record.attributes.label(VersionLabel::Encryption).is_some();
    let end = spans.last().map_or(record.size, |span| span.offset + u64::from(span.len));
    Ok(ObjectPlacement {
        bucket: bucket.to_owned(),
        key: key.to_owned(),
        group: entry.group.0,
        etag: record.etag.to_string(),
        size: record.size,
        modified: format_iso_8601(record.modified_ms),
        inline: matches!(record.body, StoredBody::Inline(_)),
        chunks: spans
            .iter()
            .zip(&copies)
            .map(|(span, copies)| describe_chunk(&map, span, is_encrypted, copies))
            .collect(),
        next: (end < record.size && !spans.is_empty()).then_some(end),
        nodes: node_loss_effects(&map, entry.group, &copies, |disk| client.is_up(disk)),
    })
}

fn describe_chunk(map: &ClusterMap, span: &ChunkSpan, is_encrypted: bool, copies: &ChunkPieces) -> ChunkPlacement {
    let describe_piece = |is_assigned: bool| {
        move |ProbedPiece { disk, id, state }: &ProbedPiece| chunks::PiecePlacement {
            disk: disk.to_string(),
            node: map.disk(*disk).map(|entry| entry.node.0),
            home: is_assigned,
            state: *state,
            form: Some(id.form().to_string()),
            shard: id.shard().map(|shard| shard.index() as u64),
        }
    };
    let stored_length = if is_encrypted {
        encrypted_len(span.len as usize) as u64
    } else {
        span.to_entry().to_entry_with_stored_len().len.into()
    };
    ChunkPlacement {
        offset: span.offset,
        length: span.len.into(),
        stored_length: Some(stored_length),
        compressed: span.compressed_len.is_some(),
        hash: hex::encode(span.hash),
        form: Some(copies.form.to_string()),
        spare: copies.spare_pieces_without(|_| false).map(|spare| spare as u64),
        copies: copies
            .assigned
            .iter()
            .map(describe_piece(true))
            .chain(copies.unassigned.iter().map(describe_piece(false)))
            .collect(),
    }
}

/// Reports, for each node, how many of these chunks its loss would leave unreadable or without redundancy, and whether
/// `group` or the root Raft group would lose its majority.
fn node_loss_effects(
    map: &ClusterMap,
    group: GroupId,
    copies: &[ChunkPieces],
    is_up: impl Fn(DiskId) -> bool,
) -> Vec<NodeLoss> {
    let node_of = |disk: DiskId| map.disk(disk).map(|entry| entry.node);
    let mut loss_by_node: BTreeMap<NodeId, (u64, u64)> = map.nodes.iter().map(|node| (node.id, (0, 0))).collect();
    for copies in copies {
        let holders: Vec<NodeId> = copies.disks_with_intact_piece().filter_map(node_of).collect();
        for (node, (lost, last_copy)) in &mut loss_by_node {
            if holders.contains(node) {
                let spare = copies.spare_pieces_without(|disk| node_of(disk) == Some(*node));
                *lost += u64::from(spare.is_none());
                *last_copy += u64::from(spare == Some(0));
            }
        }
    }
    let loses_majority = |node: NodeId, group: &GroupId| {
        let voters = map.group(*group).map_or(&[][..], |entry| &entry.replicas);
        let remaining_voters = voters.iter().filter(|(_, disk)| is_up(*disk) && node_of(*disk) != Some(node)).count();
        remaining_voters * 2 <= voters.len()
    };
    let groups = |node| {
        let groups = [ROOT_GROUP, group].into_iter().filter(|group| loses_majority(node, group));
        groups.map(|group| group.0).collect::<Vec<_>>()
    };
    let loss =
        |(node, (lost, last_copy)): (NodeId, _)| NodeLoss { node: node.0, lost, last_copy, groups: groups(node) };
    loss_by_node.into_iter().map(loss).collect()
}
