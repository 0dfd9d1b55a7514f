//! Undeletes an object behind delete markers: from its newest version, or from the bucket's history if it has none.

use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{ListedVersion, versions};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;

use super::history::copy_version;
use crate::language::{t, tf};
use crate::{ConsoleRequest, Done, link, timeline};

/// The most versions and delete markers that are searched: the limit of one listing.
const MAX_SEARCHED: usize = 1_000;

pub(super) async fn act(visit: &ConsoleRequest, bucket: &str, key: &str) -> Result<Done, S3Error> {
    let found = newest_versions(visit, bucket, key, MAX_SEARCHED).await?;
    match found.iter().position(|one| one.size.is_some()) {
        Some(0) => Err(timeline::exists_again(key)),
        Some(newest) => {
            remove_markers(visit, bucket, &found[..newest], &found[newest]).await?;
            Ok(Done::Next(link("object", &[("bucket", bucket), ("key", key), ("done", "restored")])))
        }
        None if found.len() == MAX_SEARCHED => Err(S3Error::with(
            Code::InvalidRequest,
            t("This object has too many delete markers. Restore a version from the list instead."),
        )),
        None => {
            let point = point_in_history(visit, bucket, key).await?;
            Box::pin(timeline::undelete(visit, bucket, &point)).await
        }
    }
}

/// Lists up to `limit` versions and delete markers of a key, newest first.
async fn newest_versions(
    visit: &ConsoleRequest,
    bucket: &str,
    key: &str,
    limit: usize,
) -> Result<Vec<ListedVersion>, S3Error> {
    // The key itself sorts before all longer keys with that prefix.
    let mut found = versions(visit, bucket, key, (("", ""), limit, true)).await?.past;
    found.retain(|one| one.key == key);
    Ok(found)
}

/// Removes the `markers` that hide `target`, and checks that it has become the current version.
async fn remove_markers(
    visit: &ConsoleRequest,
    bucket: &str,
    markers: &[ListedVersion],
    target: &ListedVersion,
) -> Result<(), S3Error> {
    let key = target.key.as_str();
    for marker in markers {
        // By now, the `null` ID could belong to an object that someone has just written.
        if marker.version == "null" {
            let put = Call::new(Method::PUT, bucket, key).text("if-none-match", "*")?;
            return copy_version(visit, put, (bucket, key, target.version.as_str())).await;
        }
        visit.read(Call::new(Method::DELETE, bucket, key).of_version(&marker.version)).await?;
    }
    let current = newest_versions(visit, bucket, key, 1).await?.pop();
    if current.is_some_and(|current| current.version == target.version && current.size.is_some()) {
        return Ok(());
    }
    let problem = t("The object was not restored, because it has just been written or deleted again.");
    Err(S3Error::with(Code::OperationAborted, problem).detail("Key", key))
}

/// Returns the newest point in history that has the object.
async fn point_in_history(visit: &ConsoleRequest, bucket: &str, key: &str) -> Result<String, S3Error> {
    let states = visit.api(routes::previous(bucket).with("key", key)).await.map_err(|error| {
        let problem = tf(
            "This object has no earlier version, and the bucket's history could not be read: {reason}",
            &[("reason", &error.message())],
        );
        S3Error::with(error.code, problem)
    })?;
    let point = states.previous.filter(|state| state.object.is_some()).map(|state| state.point);
    point.ok_or_else(|| {
        S3Error::with(Code::NoSuchVersion, t("Neither an earlier version nor the bucket's history has this object."))
    })
}
