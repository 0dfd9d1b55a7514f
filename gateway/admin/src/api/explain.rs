//! Shows where an object is stored: `GET /_cairn/admin/v1/explain?bucket=B&key=K[&offset=N]`.
//!
//! The response describes the current version and up to [`CHUNKS`] chunks from byte `offset` on. Each copy is read and
//! verified on its disk: `{"bucket", "key", "group", "etag", "size", "modified", "inline", "chunks": [{"offset",
//! "length", "stored_length", "compressed", "hash", "form", "spare", "copies": [{"disk", "node", "home", "state",
//! "form", "shard"}]}], "next", "nodes": [{"node", "lost", "last_copy", "groups"}]}`.
//!
//! `stored_length` is a chunk's length after compression or encryption, and before redundancy.
//! `form` is `copies` or a scheme such as `4+2`. Shards are listed under `copies`, with their index in `shard`.
//! `spare` is the number of further pieces whose loss the chunk survives, or `null` if it is unreadable.
//!
//! `home` is true if the cluster map assigns the chunk to that disk. `next` is the offset of the next page. `nodes`
//! reports, for the loss of each node, how many of these chunks would be lost or have no redundancy, and whether the
//! object's Raft group or the root group (the Raft group with the cluster map, users and bucket names) would lose its
//! majority.

use std::collections::BTreeMap;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_data::sealed_len;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Body, ChunkSpan, Label, VersionSelector};
use cairn_storage_api::meta::{Answer, Command, Query};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, NodeId, ROOT_GROUP};
use serde_json::{Value, json};

use super::copies::{self, Copies, Piece};

/// The maximum number of chunks per response. Every copy of each chunk is read.
const CHUNKS: u32 = 32;

/// Reports where the object's chunks are stored, and queues any damaged ones for repair.
///
/// # Errors
/// `NoSuchBucket`, `NoSuchKey`, `InvalidArgument`, or the error of a Raft group that does not respond. An unreachable
/// disk is reported in the response instead.
pub async fn explain(gateway: &Gateway, pass: Pass, request: &Request) -> Result<Value, S3Error> {
    let (Some(bucket), Some(key)) = (request.query.get("bucket"), request.query.get("key")) else {
        return Err(S3Error::with(Code::InvalidArgument, "The bucket and key parameters are required."));
    };
    let offset = match request.query.get("offset").map(str::parse::<u64>) {
        None => 0,
        Some(Ok(offset)) => offset,
        Some(Err(_)) => return Err(S3Error::with(Code::InvalidArgument, "The offset must be a number of bytes.")),
    };
    let entry = gateway.directory_entry(pass, bucket).await?.ok_or_else(|| no_such_bucket(bucket))?;
    let query = Query::Object {
        bucket: entry.id,
        key: key.to_owned(),
        which: VersionSelector::Current,
        wanted: Wanted::Nothing,
        limit: 0,
    };
    let record = match gateway.client(pass).query(entry.group, query).await? {
        Answer::Object { settings: None, .. } => return Err(no_such_bucket(bucket)),
        Answer::Object { object, .. } => object.ok_or(Code::NoSuchKey)?.record,
        _ => return Err(unexpected("Object")),
    };

    let spans = match record.body {
        Body::Manifest(manifest) => {
            let query = Query::Chunks { manifest, offset, limit: CHUNKS };
            match gateway.client(pass).query(entry.group, query).await? {
                Answer::Chunks(spans) => spans,
                _ => return Err(unexpected("Chunks")),
            }
        }
        _ => Vec::new(),
    };
    let map = gateway.client(pass).map();
    let ids: Vec<ChunkId> = spans.iter().map(|span| ChunkId { group: entry.group, hash: span.hash }).collect();
    let copies = copies::locate(gateway.client(pass), &map, &ids, true).await;
    let corrupt: Vec<[u8; 32]> =
        copies.iter().filter(|copies| copies.is_damaged()).map(|copies| copies.chunk.hash).collect();
    if !corrupt.is_empty() {
        // Queue the damaged copies to be rebuilt from the good ones.
        let command = Command::QueueRepair { hashes: corrupt, known: Vec::new() };
        gateway.client(pass).command(entry.group, command).await?.map_err(|_| unexpected("QueueRepair"))?;
    }
    let is_encrypted = record.attributes.label(Label::Encryption).is_some();
    let end = spans.last().map_or(record.size, |span| span.offset + u64::from(span.len));
    Ok(json!({
        "bucket": bucket,
        "key": key,
        "group": entry.group.0,
        "etag": record.etag.to_string(),
        "size": record.size,
        "modified": iso_8601(record.modified_ms),
        "inline": matches!(record.body, Body::Inline(_)),
        "chunks": spans.iter().zip(&copies).map(|(span, copies)| chunk(&map, span, is_encrypted, copies)).collect::<Vec<_>>(),
        "next": (end < record.size && !spans.is_empty()).then_some(end),
        "nodes": nodes(&map, entry.group, &copies, |disk| gateway.client(pass).is_up(disk)),
    }))
}

fn chunk(map: &ClusterMap, span: &ChunkSpan, is_encrypted: bool, copies: &Copies) -> Value {
    let copy = |home: bool| {
        move |Piece { disk, id, state }: &Piece| {
            json!({
                "disk": disk.to_string(),
                "node": map.disk(*disk).map(|entry| entry.node.0),
                "home": home,
                "state": state.name(),
                "form": id.form().to_string(),
                "shard": id.shard().map(|shard| shard.index()),
            })
        }
    };
    let pieces: Vec<Value> =
        copies.homes.iter().map(copy(true)).chain(copies.elsewhere.iter().map(copy(false))).collect();
    json!({
        "offset": span.offset,
        "length": span.len,
        "stored_length": if is_encrypted { sealed_len(span.len as usize) } else { span.entry().opaque().len as usize },
        "compressed": span.compressed_len.is_some(),
        "hash": hex::encode(span.hash),
        "form": copies.form.to_string(),
        "spare": copies.spare_without(|_| false),
        "copies": pieces,
    })
}

/// Reports, for each node, how many of these chunks its loss would leave unreadable or without redundancy, and whether
/// `group` or the root Raft group would lose its majority.
fn nodes(map: &ClusterMap, group: GroupId, copies: &[Copies], is_up: impl Fn(DiskId) -> bool) -> Vec<Value> {
    let node_of = |disk: DiskId| map.disk(disk).map(|entry| entry.node);
    let mut without: BTreeMap<NodeId, (u64, u64)> = map.nodes.iter().map(|node| (node.id, (0, 0))).collect();
    for copies in copies {
        let holders: Vec<NodeId> = copies.holders().filter_map(node_of).collect();
        for (node, (lost, last_copy)) in &mut without {
            if holders.contains(node) {
                let spare = copies.spare_without(|disk| node_of(disk) == Some(*node));
                *lost += u64::from(spare.is_none());
                *last_copy += u64::from(spare == Some(0));
            }
        }
    }
    let loses_majority = |node: NodeId, group: &GroupId| {
        let voters = map.group(*group).map_or(&[][..], |entry| &entry.replicas);
        let left = voters.iter().filter(|(_, disk)| is_up(*disk) && node_of(*disk) != Some(node)).count();
        left * 2 <= voters.len()
    };
    let groups = |node| {
        let groups = [ROOT_GROUP, group].into_iter().filter(|group| loses_majority(node, group));
        groups.map(|group| group.0).collect::<Vec<_>>()
    };
    let row = |(node, (lost, last_copy)): (NodeId, (u64, u64))| json!({ "node": node.0, "lost": lost, "last_copy": last_copy, "groups": groups(node) });
    without.into_iter().map(row).collect()
}
