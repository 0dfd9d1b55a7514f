//! A bucket's history settings. Every route here returns the overview.

use cairn_gateway_admin_types::history::{self as shown, NewSchedule, NewWindow, Usage};
use cairn_gateway_core::audit::{Subject, Trail};
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument, no_such_bucket};
use cairn_gateway_protocol::xml::rfc_3339;
use cairn_storage_api::meta::history::{
    HistoryCommand, MAX_SCHEDULE_NAME_LEN, MAX_SCHEDULES, MAX_SNAPSHOTS, MAX_WINDOW_MS, Overview, Schedule,
    is_valid_name,
};
use cairn_storage_api::meta::{Rejection, queries};
use cairn_storage_base::types::now_ms;

use super::step::{rejected, send};
use super::{input, snapshots};

pub async fn get(gateway: &Gateway, request: Request) -> Result<shown::Overview, S3Error> {
    let access = history::admit(gateway, &request, Action::ListSnapshots).await?;
    Ok(render(access.bucket(), load(&access).await?))
}

pub async fn put_window(gateway: &Gateway, mut request: Request) -> Result<shown::Overview, S3Error> {
    let access = history::admit(gateway, &request, Action::Configure).await?;
    let NewWindow { window_ms } = input::body(gateway, &mut request, r#"{"window_ms": a number or null}"#).await?;
    if window_ms.is_some_and(|ms| ms != 0 && !(1000..=MAX_WINDOW_MS).contains(&ms)) {
        return Err(invalid_argument("The history window must be from a second to ten years, or 0 for none."));
    }
    let sent = send(&access, |bucket| HistoryCommand::SetWindow { bucket, window_ms }).await?;
    sent.map_err(rejected)?;
    after_change(&access, request).await
}

pub async fn put_schedule(gateway: &Gateway, mut request: Request, name: &str) -> Result<shown::Overview, S3Error> {
    request.trail.subject(Subject::Schedule, name);
    let access = history::admit(gateway, &request, Action::Configure).await?;
    let NewSchedule { every_ms, keep } = input::body(gateway, &mut request, r#"{"every_ms", "keep"}"#).await?;
    if !is_valid_name(name) || name.len() > MAX_SCHEDULE_NAME_LEN {
        return Err(invalid_argument(format!(
            "A schedule's name has up to {MAX_SCHEDULE_NAME_LEN} lowercase letters, digits and hyphens, with no hyphen \
             at either end."
        )));
    }
    if !(1000..=MAX_WINDOW_MS).contains(&every_ms) {
        return Err(invalid_argument("A schedule's period must be from a second to ten years."));
    }
    if !(1..=MAX_SNAPSHOTS).contains(&(keep as usize)) {
        return Err(invalid_argument(format!("A schedule must keep from 1 to {MAX_SNAPSHOTS} snapshots.")));
    }
    let schedule = Schedule { name: name.to_owned(), every_ms, keep };
    match send(&access, |bucket| HistoryCommand::PutSchedule { bucket, schedule: schedule.clone() }).await? {
        Ok(_) => after_change(&access, request).await,
        Err(Rejection::LimitExceeded) => {
            let problem = format!(
                "A bucket can have at most {MAX_SCHEDULES} schedules, and at most {MAX_SNAPSHOTS} snapshots including \
                 those that its schedules will keep."
            );
            Err(S3Error::with(Code::LimitExceeded, problem))
        }
        Err(rejection) => Err(rejected(rejection)),
    }
}

pub async fn delete_schedule(gateway: &Gateway, request: Request, name: &str) -> Result<shown::Overview, S3Error> {
    request.trail.subject(Subject::Schedule, name);
    let access = history::admit(gateway, &request, Action::Configure).await?;
    if !is_valid_name(name) {
        return Err(Code::NoSuchSchedule.into());
    }
    let sent = send(&access, |bucket| HistoryCommand::DeleteSchedule { bucket, name: name.to_owned() }).await?;
    sent.map_err(rejected)?;
    after_change(&access, request).await
}

/// Fetches the bucket's history settings, snapshots and usage.
pub async fn load(access: &Access) -> Result<Overview, S3Error> {
    let (_, overview) = access.read(|bucket| queries::Overview { bucket }).await?;
    overview.ok_or_else(|| no_such_bucket(access.bucket()))
}

async fn after_change(access: &Access, request: Request) -> Result<shown::Overview, S3Error> {
    let mut overview = load(access).await?;
    // The audit line keeps the decision on the change.
    let request = Request { trail: Trail::default(), ..request };
    match history::admit(access.gateway(), &request, Action::ListSnapshots).await {
        Ok(_) => {}
        Err(error) if error.code == Code::AccessDenied => overview.snapshots.clear(),
        Err(error) => return Err(error),
    }
    Ok(render(access.bucket(), overview))
}

fn render(bucket: &str, overview: Overview) -> shown::Overview {
    let schedule = |Schedule { name, every_ms, keep }| shown::Schedule { name, every_ms, keep };
    shown::Overview {
        bucket: bucket.to_owned(),
        window_ms: overview.window_ms,
        default_window_ms: overview.default_window_ms,
        oldest: overview.oldest_ms.map(rfc_3339),
        now: rfc_3339(now_ms()),
        snapshots: overview.snapshots.into_iter().map(|snapshot| snapshots::render(bucket, snapshot)).collect(),
        schedules: overview.schedules.into_iter().map(schedule).collect(),
        usage: Usage { objects: overview.objects, bytes: overview.bytes },
    }
}
