//! Undeletes an object behind delete markers: from its newest version, or from the bucket's history if it has none.

use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListedVersion, ListingDepth, list_versions_page};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;

use super::history::copy_version;
use crate::language::{t, tf};
use crate::{ConsoleRequest, FormOutcome, console_url, timeline};

/// The most versions and delete markers that are searched: the limit of one listing.
const MAX_SEARCHED_VERSIONS: usize = 1_000;

pub(super) async fn undelete_object(request: &ConsoleRequest, bucket: &str, key: &str) -> Result<FormOutcome, S3Error> {
    let entries = list_newest_versions(request, bucket, key, MAX_SEARCHED_VERSIONS).await?;
    match entries.iter().position(|entry| entry.size.is_some()) {
        Some(0) => Err(timeline::exists_again_error(key)),
        Some(newest) => {
            restore_version_behind_markers(request, bucket, &entries[..newest], &entries[newest]).await?;
            Ok(FormOutcome::Redirect(console_url("object", &[("bucket", bucket), ("key", key), ("done", "restored")])))
        }
        None if entries.len() == MAX_SEARCHED_VERSIONS => Err(S3Error::with_message(
            Code::InvalidRequest,
            t("This object has too many delete markers. Restore a version from the list instead."),
        )),
        None => {
            let point = find_newest_point_with_object(request, bucket, key).await?;
            Box::pin(timeline::undelete_from_history(request, bucket, &point)).await
        }
    }
}

/// Lists up to `limit` versions and delete markers of a key, newest first.
async fn list_newest_versions(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
    limit: usize,
) -> Result<Vec<ListedVersion>, S3Error> {
    // The key itself sorts before all longer keys with that prefix.
    let mut entries =
        list_versions_page(request, bucket, key, ("", ""), limit, ListingDepth::Recursive).await?.versions;
    entries.retain(|entry| entry.key == key);
    Ok(entries)
}

/// Removes the `markers` that hide `target`, and checks that it has become the current version.
async fn restore_version_behind_markers(
    request: &ConsoleRequest,
    bucket: &str,
    markers: &[ListedVersion],
    target: &ListedVersion,
) -> Result<(), S3Error> {
    let key = target.key.as_str();
    for marker in markers {
        // By now, the `null` ID could belong to an object that someone has just written.
        if marker.version == "null" {
            let put = S3Call::new(Method::PUT, bucket, key).try_with_header("if-none-match", "*")?;
            return copy_version(request, put, bucket, key, &target.version).await;
        }
        request.call_s3_xml(S3Call::new(Method::DELETE, bucket, key).with_version(&marker.version)).await?;
    }
    let current = list_newest_versions(request, bucket, key, 1).await?.pop();
    if current.is_some_and(|current| current.version == target.version && current.size.is_some()) {
        return Ok(());
    }
    let message = t("The object was not restored, because it has just been written or deleted again.");
    Err(S3Error::with_message(Code::OperationAborted, message).with_detail("Key", key))
}

/// Returns the newest point in history that has the object.
async fn find_newest_point_with_object(request: &ConsoleRequest, bucket: &str, key: &str) -> Result<String, S3Error> {
    let states = request.call_api(routes::previous(bucket).with_query("key", key)).await.map_err(|error| {
        let message = tf(
            "This object has no earlier version, and the bucket's history could not be read: {reason}",
            &[("reason", &error.message())],
        );
        S3Error::with_message(error.code, message)
    })?;
    let point = states.previous.filter(|state| state.object.is_some()).map(|state| state.point);
    point.ok_or_else(|| {
        S3Error::with_message(
            Code::NoSuchVersion,
            t("Neither an earlier version nor the bucket's history has this object."),
        )
    })
}
