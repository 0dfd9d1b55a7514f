//! Finds a change to undo: writes and deletes over time, deleted keys, and the previous state of a key. The responses
//! show no more of an object than a listing does.

use cairn_gateway_admin_types::history::{
    Activity, ActivityBin, DeletedKey, DeletedKeys, KeyStates, Object, PastState,
};
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::{iso_8601, rfc_3339};
use cairn_storage_api::meta::changes::{self, Bin, MAX_BINS, Summary};
use cairn_storage_api::meta::history::Point;
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{Level, now_ms};

use super::diff::PAGE_LEN;
use super::input;
use super::step::Deadline;

const DEFAULT_BINS: u32 = 120;

pub async fn activity(gateway: &Gateway, request: Request) -> Result<Activity, S3Error> {
    let access = admit(gateway, &request, Action::ListSnapshots).await?;
    let (from_ms, to_ms) = (time(&request, "from-ms")?.unwrap_or(0), time(&request, "to-ms")?.unwrap_or(u64::MAX));
    if from_ms > to_ms {
        return Err(invalid_argument("`from-ms` must not be after `to-ms`."));
    }
    let (from_s, to_s) = (from_ms / 1000, to_ms.div_ceil(1000).min(now_ms() / 1000 + 1));
    let bins = input::count(&request, "bins")?.unwrap_or(DEFAULT_BINS).min(MAX_BINS);
    let (_, found) = access.read(|bucket| queries::Activity { bucket, from_s, to_s, bins }).await?;
    let bin = |(number, bin): (u64, &Bin)| ActivityBin {
        start_ms: to_millis(found.from_s + number * found.step_s),
        writes: bin.writes,
        deletes: bin.deletes,
        first_delete_ms: bin.first_delete_s.map(to_millis),
    };
    Ok(Activity {
        from_ms: to_millis(found.from_s),
        to_ms: to_millis(found.to_s),
        step_ms: to_millis(found.step_s),
        bins: (0..).zip(&found.bins).map(bin).collect(),
        counted_from_ms: found.counted_from_s.map(to_millis),
    })
}

pub async fn deleted_keys(gateway: &Gateway, request: Request) -> Result<DeletedKeys, S3Error> {
    let [prefix, delimiter, start] = ["prefix", "delimiter", "start"].map(|name| request.query.get(name).unwrap_or(""));
    request.trail.place(&request.bucket, prefix);
    let access = admit(gateway, &request, Action::FindChanges { prefix }).await?;
    input::check_key("prefix", prefix)?;
    input::check_key("delimiter", delimiter)?;
    input::check_key("start", start)?;
    let mut limit = input::count(&request, "limit")?.unwrap_or(PAGE_LEN).min(PAGE_LEN);

    let mut response = DeletedKeys { keys: Vec::new(), prefixes: Vec::new(), next: Some(start.to_owned()) };
    let deadline = Deadline::start();
    while let Some(start) = response.next.take() {
        let query = |bucket| {
            let (prefix, delimiter) = (prefix.to_owned(), Some(delimiter.to_owned()));
            queries::DeletedKeys { bucket, prefix, delimiter, start: start.clone(), limit }
        };
        let (_, page) = access.read(query).await?;
        limit = limit.saturating_sub((page.keys.len() + page.prefixes.len()) as u32);
        response.keys.extend(page.keys.into_iter().filter_map(|(key, state)| {
            let PastState { point, object, ended } = render_state(state);
            Some(DeletedKey { key, point, object: object?, deleted: ended })
        }));
        response.prefixes.extend(page.prefixes);
        response.next = page.next;
        if limit == 0 || deadline.has_passed() {
            break;
        }
    }
    Ok(response)
}

pub async fn previous(gateway: &Gateway, request: Request) -> Result<KeyStates, S3Error> {
    let key = request.query.get("key").unwrap_or_default();
    request.trail.place(&request.bucket, key);
    let access = admit(gateway, &request, Action::FindChanges { prefix: key }).await?;
    input::check_key("key", key)?;
    if key.is_empty() {
        return Err(invalid_argument("`key` is required."));
    }
    let (_, (current, previous)) = access.read(|bucket| queries::Previous { bucket, key: key.to_owned() }).await?;
    Ok(KeyStates { current: current.map(render_object), previous: previous.map(render_state) })
}

async fn admit(gateway: &Gateway, request: &Request, action: Action<'_>) -> Result<Access, S3Error> {
    let access = history::admit(gateway, request, action).await?;
    let available = gateway.level().require(Level::V5, "Searching a bucket's history");
    available.map(|()| access).map_err(|error| S3Error::with(Code::InvalidRequest, format!("{error}.")))
}

fn time(request: &Request, name: &str) -> Result<Option<u64>, S3Error> {
    let parsed = request.query.get(name).filter(|value| !value.is_empty()).map(str::parse).transpose();
    parsed.map_err(|_| invalid_argument(format!("`{name}` must be a time in Unix milliseconds.")))
}

fn to_millis(seconds: u64) -> u64 {
    seconds.saturating_mul(1000)
}

fn render_state(state: changes::PastState) -> PastState {
    let point = match state.point {
        Point::Now => "now".to_owned(),
        Point::Snapshot(name) => name,
        Point::Time(time_ms) => rfc_3339(time_ms).replace(".000", "").replace(['-', ':'], ""),
    };
    PastState { point, object: state.object.map(render_object), ended: state.ended_s.map(to_millis).map(rfc_3339) }
}

fn render_object(summary: Summary) -> Object {
    Object { size: summary.size, etag: summary.etag.to_string(), modified: iso_8601(summary.modified_ms) }
}
