//! The routes below `/_cairn/admin/v1/backup`, with which `cairn backup` reads one moment of the cluster.

mod chunks;

use std::num::NonZeroU64;
use std::str::FromStr;

use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_gateway_admin_types::backup::{Backups, Completed, Export, NewSession, Partial, SealedKey, Session};
use cairn_gateway_admin_types::call::Empty;
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::{Cluster, Path, Query};
use cairn_gateway_core::routing::response::{Json, JsonReply, no_content};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::client::backup::{self, BackupError, LEASE_MS, Source};
use cairn_storage_api::meta::backup::MAX_BACKUP_NAME_LEN;
use cairn_storage_api::seal::{Keyring, SealError, transport};
use cairn_storage_base::types::{ChunkId, GroupId};
use http::{HeaderValue, Response, header};

pub(super) fn routes() -> Routes {
    Routes::default()
        .bind(ROUTES.backups, status)
        .bind(ROUTES.begin_backup, begin)
        .bind(ROUTES.renew_backup, renew)
        .bind(ROUTES.end_backup, end)
        .bind(ROUTES.backup_frame, frame)
        .bind(ROUTES.backup_chunk, chunk)
}

async fn status(Cluster(client): Cluster) -> JsonReply<Backups> {
    let overview = backup::overview(&client).await.map_err(refusal)?;
    let last_partial = overview.partial().map(|last| Partial {
        name: last.name.clone(),
        time: iso_8601(last.time_ms),
        lost_chunks: last.lost_chunks,
    });
    let restoring = backup::unfinished_restore(&client).await?.map(|restore| restore.backup);
    let backup::Overview { status, destinations } = overview;
    Ok(Json(Backups {
        running: !status.holds.is_empty(),
        last_completed: status.last_completed.map(|last| Completed { name: last.name, time: iso_8601(last.time_ms) }),
        last_partial,
        destinations: destinations.iter().map(|destination| hex::encode(destination.location)).collect(),
        restoring,
    }))
}

async fn renew(Cluster(client): Cluster, Path([id]): Path<1>) -> JsonReply<Empty> {
    backup::renew(&client, session_id(&id)?).await.map_err(refusal)?;
    Ok(Json(Empty {}))
}

async fn end(Cluster(client): Cluster, Path([id]): Path<1>, Query(query): Query) -> JsonReply<Empty> {
    let session = session_id(&id)?;
    let completed = query.get("completed").map(backup_name).transpose()?;
    let partial = query.get("partial").map(backup_name).transpose()?;
    let record = match (query.get("destination"), completed, partial, query.get("lost-chunks")) {
        (None, _, None, None) => None,
        (Some(destination), Some(name), None, None) => Some((destination, name, 0)),
        (Some(destination), None, Some(name), Some(lost)) => {
            Some((destination, name, parse::<NonZeroU64>(lost, "number of lost chunks")?.get()))
        }
        _ => return Err(invalid("combination of destination, completed, partial and lost-chunks")),
    };
    if let Some((destination, name, lost_chunks)) = record {
        let mut location = [0; 32];
        hex::decode_to_slice(destination, &mut location).map_err(|_| invalid("destination"))?;
        backup::record_destination(&client, location, name, lost_chunks).await.map_err(refusal)?;
    }
    backup::end(&client, session, completed).await.map_err(refusal)?;
    tracing::info!(session = id, completed, partial, "backup session ended");
    Ok(Json(Empty {}))
}

async fn begin(gateway: Gateway, pass: Pass, mut request: Request) -> JsonReply<Session> {
    let keys = sealed_keys(&gateway.settings().keyring, &request.read_document(&gateway).await?)?;
    let client = gateway.client(pass);
    cairn_gateway_maintenance::unfinished_restore::ensure_finished(client).await?;
    let session = backup::begin(client).await.map_err(refusal)?;
    let id = format!("{:016x}", session.id);
    tracing::info!(session = id, "backup session started");
    let groups = session.groups.iter().map(|(group, source)| Export { group: group.0, source: source.to_string() });
    let (map, level) = (client.map(), client.level().0);
    let (cluster, storage_rule) = (map.cluster.to_string(), map.storage_rule);
    Ok(Json(Session {
        id,
        cluster,
        level,
        storage_rule,
        minio_defaults: map.minio_defaults,
        new_buckets_need_policy: map.new_buckets_need_policy,
        time_ms: session.time_ms,
        groups: groups.collect(),
        lease_ms: LEASE_MS,
        keys,
    }))
}

/// Seals the cluster's portable key to the public key in the body of a request for a session.
fn sealed_keys(keyring: &Keyring, body: &[u8]) -> Result<SealedKey, S3Error> {
    let malformed = || {
        let message = "The body must be JSON: {\"public_key\": \"an X25519 public key in base64\"}.";
        S3Error::with(Code::InvalidArgument, message)
    };
    let wanted: NewSession = serde_json::from_slice(body).map_err(|_| malformed())?;
    let receiver = STANDARD.decode(wanted.public_key).map_err(|_| malformed())?;
    let missing = || S3Error::with(Code::NotImplemented, "This gateway has no key derived from the cluster secret.");
    match transport::seal_to(&receiver, &keyring.portable_key().ok_or_else(missing)?.to_bytes()) {
        Ok((sender, sealed)) => Ok(SealedKey { public_key: STANDARD.encode(sender), sealed: STANDARD.encode(sealed) }),
        Err(SealError::Damaged) => Err(malformed()),
        Err(_) => Err(Code::InternalError.into()),
    }
}

async fn frame(gateway: Gateway, pass: Pass, Path([id, group, number]): Path<3>, Query(query): Query) -> Reply {
    let (client, source) = (gateway.client(pass), parse::<Source>(query.get("source").unwrap_or_default(), "source")?);
    let (id, group, number) = (session_id(&id)?, group_id(client, &group)?, parse(&number, "frame number")?);
    let Some(frame) = backup::frame(client, id, (group, source), number).await.map_err(refusal)? else {
        return Ok(no_content());
    };
    let reservation = gateway.data().reserve_backup_response(frame.len() as u64).await.ok_or(Code::SlowDown)?;
    Ok(binary_response(Body::from(reservation.hold(frame))))
}

async fn chunk(gateway: Gateway, pass: Pass, Path([group, hash]): Path<2>, Query(query): Query) -> Reply {
    let client = gateway.client(pass);
    let mut chunk = ChunkId { group: group_id(client, &group)?, hash: [0; 32] };
    hex::decode_to_slice(hash, &mut chunk.hash).map_err(|_| invalid("chunk hash"))?;
    chunks::respond(&gateway, client, chunk, parse(query.get("len").unwrap_or_default(), "chunk length")?).await
}

fn binary_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

fn refusal(error: BackupError) -> S3Error {
    let code = match error {
        BackupError::Service(error) => return error.into(),
        BackupError::Unsettled => Code::ServiceUnavailable,
        _ => Code::OperationAborted,
    };
    S3Error::with(code, format!("The backup cannot proceed: {error}."))
}

fn invalid(what: &str) -> S3Error {
    S3Error::with(Code::InvalidArgument, format!("The {what} is not valid."))
}

fn parse<T: FromStr>(text: &str, what: &str) -> Result<T, S3Error> {
    text.parse().map_err(|_| invalid(what))
}

fn session_id(text: &str) -> Result<u64, S3Error> {
    let mut bytes = [0; 8];
    hex::decode_to_slice(text, &mut bytes).map_err(|_| invalid("session ID"))?;
    Ok(u64::from_be_bytes(bytes))
}

fn group_id(client: &Client, text: &str) -> Result<GroupId, S3Error> {
    let group = GroupId(parse(text, "Raft group ID")?);
    client.map().groups.iter().any(|entry| entry.id == group).then_some(group).ok_or_else(|| invalid("Raft group ID"))
}

fn backup_name(name: &str) -> Result<&str, S3Error> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    if is_plain && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()) {
        return Ok(name);
    }
    let message = format!("A backup's name must have 1 to {MAX_BACKUP_NAME_LEN} letters, digits, or any of -_.:");
    Err(S3Error::with(Code::InvalidArgument, message))
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::cluster::Secret;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_portable_key_is_sealed_to_the_caller_and_a_bad_public_key_is_refused() {
        let keyring = Keyring::of_cluster(&Secret::random()).unwrap();
        let body = |key: &[u8]| json!({ "public_key": STANDARD.encode(key) }).to_string();
        let receiver = transport::Receiver::new().unwrap();
        let keys = sealed_keys(&keyring, body(&receiver.public_key()).as_bytes()).unwrap();
        let [public_key, sealed] = [keys.public_key, keys.sealed].map(|field| STANDARD.decode(field).unwrap());
        let opened = receiver.open(&public_key, &sealed).unwrap();
        assert_eq!(opened, keyring.portable_key().unwrap().to_bytes());
        for bad in [String::new(), "{}".to_owned(), r#"{"public_key": "?"}"#.to_owned(), body(&[9; 31])] {
            assert_eq!(sealed_keys(&keyring, bad.as_bytes()).unwrap_err().code, Code::InvalidArgument, "{bad}");
        }
    }
}
