//! The routes below `/_cairn/admin/v1/backup`, with which `cairn backup` reads one moment of the cluster.

mod chunks;

use std::num::NonZeroU64;
use std::str::FromStr;

use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_gateway_admin_types::backup::{
    BackupsResponse, BeginBackupRequest, BeginBackupResponse, GroupExportSource, ReportedCompletedBackup,
    ReportedPartialBackup, SealedPortableKey,
};
use cairn_gateway_admin_types::call::EmptyResponse;
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams, QueryParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson, no_content};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::client::backup::{self, BACKUP_LEASE_MS, BackupError, ExportSource};
use cairn_storage_api::meta::backup::MAX_BACKUP_NAME_LEN;
use cairn_storage_api::seal::{Keyring, SealError, transport};
use cairn_storage_base::types::{ChunkId, GroupId};
use http::{HeaderValue, Response, header};

pub(super) fn routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.backups, backup_status)
        .bind(ROUTES.begin_backup, begin_session)
        .bind(ROUTES.renew_backup, renew_session)
        .bind(ROUTES.end_backup, end_session_and_record_outcome)
        .bind(ROUTES.backup_frame, get_frame)
        .bind(ROUTES.backup_chunk, get_chunk)
}

async fn backup_status(AuthorizedClient(client): AuthorizedClient) -> JsonResult<BackupsResponse> {
    let overview = backup::fetch_backup_overview(&client).await.map_err(backup_error_to_s3)?;
    let last_partial = overview.newest_partial_backup().map(|last| ReportedPartialBackup {
        name: last.name.clone(),
        time: format_iso_8601(last.time_ms),
        lost_chunks: last.lost_chunks,
    });
    let restoring = backup::fetch_unfinished_restore(&client).await?.map(|restore| restore.backup);
    let backup::BackupOverview { status, destinations } = overview;
    Ok(SortedJson(BackupsResponse {
        running: !status.holds.is_empty(),
        last_completed: status
            .last_completed
            .map(|last| ReportedCompletedBackup { name: last.name, time: format_iso_8601(last.time_ms) }),
        last_partial,
        destinations: destinations.iter().map(|destination| hex::encode(destination.location)).collect(),
        restoring,
    }))
}

async fn renew_session(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([id]): PathParams<1>,
) -> JsonResult<EmptyResponse> {
    backup::renew_backup(&client, parse_session_id(&id)?).await.map_err(backup_error_to_s3)?;
    Ok(SortedJson(EmptyResponse {}))
}

async fn end_session_and_record_outcome(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([id]): PathParams<1>,
    QueryParams(query): QueryParams,
) -> JsonResult<EmptyResponse> {
    let session = parse_session_id(&id)?;
    let completed = query.get("completed").map(validate_backup_name).transpose()?;
    let partial = query.get("partial").map(validate_backup_name).transpose()?;
    let record = match (query.get("destination"), completed, partial, query.get("lost-chunks")) {
        (None, _, None, None) => None,
        (Some(destination), Some(name), None, None) => Some((destination, name, 0)),
        (Some(destination), None, Some(name), Some(lost)) => {
            Some((destination, name, parse_parameter::<NonZeroU64>(lost, "number of lost chunks")?.get()))
        }
        _ => return Err(invalid_parameter_error("combination of destination, completed, partial and lost-chunks")),
    };
    if let Some((destination, name, lost_chunks)) = record {
        let mut location = [0; 32];
        hex::decode_to_slice(destination, &mut location).map_err(|_| invalid_parameter_error("destination"))?;
        backup::record_latest_backup_at(&client, location, name, lost_chunks).await.map_err(backup_error_to_s3)?;
    }
    backup::end_backup(&client, session, completed).await.map_err(backup_error_to_s3)?;
    tracing::info!(session = id, completed, partial, "backup session ended");
    Ok(SortedJson(EmptyResponse {}))
}

async fn begin_session(
    gateway: Gateway,
    pass: AuthorizedPass,
    mut request: GatewayRequest,
) -> JsonResult<BeginBackupResponse> {
    let keys = seal_portable_key(&gateway.settings().keyring, &request.read_verified_body(&gateway).await?)?;
    let client = gateway.client(pass);
    crate::unfinished_restore::ensure_restore_finished(client).await?;
    let session = backup::begin_backup(client).await.map_err(backup_error_to_s3)?;
    let id = format!("{:016x}", session.id);
    tracing::info!(session = id, "backup session started");
    let groups =
        session.groups.iter().map(|(group, source)| GroupExportSource { group: group.0, source: source.to_string() });
    let map = client.map();
    let level = client.level().0;
    let cluster = map.cluster.to_string();
    let storage_rule = map.storage_rule;
    Ok(SortedJson(BeginBackupResponse {
        id,
        cluster,
        level,
        storage_rule,
        minio_defaults: map.minio_defaults,
        new_buckets_need_policy: map.new_buckets_need_policy,
        inline_limit_bytes: map.group_layout.inline_limit_bytes,
        time_ms: session.time_ms,
        groups: groups.collect(),
        lease_ms: BACKUP_LEASE_MS,
        keys,
    }))
}

/// Seals the cluster's portable key to the public key in the body of a request for a session.
fn seal_portable_key(keyring: &Keyring, body: &[u8]) -> Result<SealedPortableKey, S3Error> {
    let malformed = || {
        let message = "The body must be JSON: {\"public_key\": \"an X25519 public key in base64\"}.";
        S3Error::with_message(Code::InvalidArgument, message)
    };
    let request: BeginBackupRequest = serde_json::from_slice(body).map_err(|_| malformed())?;
    let receiver = STANDARD.decode(request.public_key).map_err(|_| malformed())?;
    let missing =
        || S3Error::with_message(Code::NotImplemented, "This gateway has no key derived from the cluster secret.");
    match transport::seal_to_public_key(&receiver, &keyring.portable_key().ok_or_else(missing)?.to_bytes()) {
        Ok((sender, sealed)) => {
            Ok(SealedPortableKey { public_key: STANDARD.encode(sender), sealed: STANDARD.encode(sealed) })
        }
        Err(SealError::Damaged) => Err(malformed()),
        Err(_) => Err(Code::InternalError.into()),
    }
}

async fn get_frame(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([id, group, number]): PathParams<3>,
    QueryParams(query): QueryParams,
) -> HandlerResult {
    let client = gateway.client(pass);
    let source = parse_parameter::<ExportSource>(query.get("source").unwrap_or_default(), "source")?;
    let id = parse_session_id(&id)?;
    let group = parse_group_id(client, &group)?;
    let number = parse_parameter(&number, "frame number")?;
    let Some(frame) =
        backup::read_export_frame(client, id, (group, source), number).await.map_err(backup_error_to_s3)?
    else {
        return Ok(no_content());
    };
    let reservation = gateway.data_path().reserve_backup_response(frame.len() as u64).await.ok_or(Code::SlowDown)?;
    Ok(binary_response(Body::from(reservation.attach_to(frame))))
}

async fn get_chunk(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([group, hash]): PathParams<2>,
    QueryParams(query): QueryParams,
) -> HandlerResult {
    let client = gateway.client(pass);
    let mut chunk = ChunkId { group: parse_group_id(client, &group)?, hash: [0; 32] };
    hex::decode_to_slice(hash, &mut chunk.hash).map_err(|_| invalid_parameter_error("chunk hash"))?;
    chunks::serve_chunk(&gateway, client, chunk, parse_parameter(query.get("len").unwrap_or_default(), "chunk length")?)
        .await
}

fn binary_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

fn backup_error_to_s3(error: BackupError) -> S3Error {
    let code = match error {
        BackupError::Service(error) => return error.into(),
        BackupError::Unsettled => Code::ServiceUnavailable,
        _ => Code::OperationAborted,
    };
    S3Error::with_message(code, format!("The backup cannot proceed: {error}."))
}

fn invalid_parameter_error(label: &str) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, format!("The {label} is not valid."))
}

fn parse_parameter<T: FromStr>(text: &str, label: &str) -> Result<T, S3Error> {
    text.parse().map_err(|_| invalid_parameter_error(label))
}

fn parse_session_id(text: &str) -> Result<u64, S3Error> {
    let mut bytes = [0; 8];
    hex::decode_to_slice(text, &mut bytes).map_err(|_| invalid_parameter_error("session ID"))?;
    Ok(u64::from_be_bytes(bytes))
}

fn parse_group_id(client: &Client, text: &str) -> Result<GroupId, S3Error> {
    let group = GroupId(parse_parameter(text, "Raft group ID")?);
    client
        .map()
        .groups
        .iter()
        .any(|entry| entry.id == group)
        .then_some(group)
        .ok_or_else(|| invalid_parameter_error("Raft group ID"))
}

fn validate_backup_name(name: &str) -> Result<&str, S3Error> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    if is_plain && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()) {
        return Ok(name);
    }
    let message = format!("A backup's name must have 1 to {MAX_BACKUP_NAME_LEN} letters, digits, or any of -_.:");
    Err(S3Error::with_message(Code::InvalidArgument, message))
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::cluster::ClusterSecret;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_portable_key_is_sealed_to_the_caller_and_a_bad_public_key_is_refused() {
        let keyring = Keyring::from_cluster_secret(&ClusterSecret::random()).unwrap();
        let body = |key: &[u8]| json!({ "public_key": STANDARD.encode(key) }).to_string();
        let receiver = transport::EphemeralKeyPair::new().unwrap();
        let keys = seal_portable_key(&keyring, body(&receiver.public_key()).as_bytes()).unwrap();
        let [public_key, sealed] = [keys.public_key, keys.sealed].map(|field| STANDARD.decode(field).unwrap());
        let unsealed = receiver.unseal(&public_key, &sealed).unwrap();
        assert_eq!(unsealed, keyring.portable_key().unwrap().to_bytes());
        for bad in [String::new(), "{}".to_owned(), r#"{"public_key": "?"}"#.to_owned(), body(&[9; 31])] {
            assert_eq!(seal_portable_key(&keyring, bad.as_bytes()).unwrap_err().code, Code::InvalidArgument, "{bad}");
        }
    }
}
