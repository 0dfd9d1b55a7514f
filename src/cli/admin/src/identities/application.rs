//! `cairn key create`: an application's own user, its policy and its access key.

use std::time::Duration;

use anyhow::{Context, Error, Result, bail, ensure};
use cairn_cli_common::confirm::quoted;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{json::show, terminal::print};
use cairn_gateway_admin_types::call::Raw;
use cairn_gateway_admin_types::client_settings::ClientSettings;
use cairn_gateway_admin_types::identities::{CreatedKey, KeyFields};
use cairn_gateway_admin_types::routes;
use cairn_gateway_policy::bucket_scope::{APPLICATION_POLICY, BucketScope};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_remote::code_of;
use serde_json::json;

use super::arguments::Application;
use super::{output, rfc_3339};

const REGION_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn create(arguments: Application) -> Result<()> {
    let Application { app, buckets, read_only, expires, endpoint } = arguments;
    let scope = BucketScope { buckets: buckets.into_iter().collect(), may_write: !read_only };
    for bucket in &scope.buckets {
        ensure!(bucket_name::is_valid(bucket), "{bucket:?} is not a bucket name");
        match endpoint.call(routes::quota(bucket)).await {
            Err(error) if code_of(&error) == Some("NoSuchBucket") => {
                bail!("the bucket {bucket} does not exist; create it first with `cairn mb`")
            }
            found => found.map_err(|error| explain(error, &app, &endpoint))?,
        };
    }
    let timeout = endpoint.connection.timeout.map_or(REGION_TIMEOUT, Into::into);
    let region = endpoint.connect()?.signing_region(timeout).await.context("failed to find the cluster's region")?;
    let ca = endpoint.connection.ca.as_deref().map(std::path::absolute).transpose()?;
    let ca = ca.map(|path| path.to_string_lossy().into_owned());

    let fields = KeyFields { expires: expires.map(rfc_3339), ..KeyFields::default() };
    let created = create_user(&endpoint, &app, &scope, &fields).await?;
    let settings = ClientSettings {
        endpoint: &endpoint.endpoint,
        region: &region,
        access_key: &created.key.access_key,
        secret_key: &created.secret_key.0,
        bucket: scope.buckets.first().map(String::as_str),
        ca: ca.as_deref(),
    };
    let summary = json!({
        "user": app,
        "buckets": scope.buckets,
        "read_only": read_only,
        "endpoint": settings.endpoint,
        "region": region,
        "access_key": settings.access_key,
        "secret_key": settings.secret_key,
        "expires": created.key.expires,
    });
    show(&endpoint, &summary, || print(&output::application(&app, &scope, &created, &settings)));
    Ok(())
}

/// Creates the user, which must be new, with its policy and key. Removes it again if a later step fails.
async fn create_user(endpoint: &Endpoint, name: &str, scope: &BucketScope, key: &KeyFields) -> Result<CreatedKey> {
    endpoint.call(routes::add_application(name)).await.map_err(|error| explain(error, name, endpoint))?;
    let steps = async {
        endpoint.call(routes::put_inline("users", name, APPLICATION_POLICY, &Raw(scope.user_policy().into()))).await?;
        endpoint.call(routes::add_key(name, key)).await
    };
    let created = steps.await;
    if created.is_err() && endpoint.call(routes::remove_user(name)).await.is_err() {
        let remedy = format!("cairn user remove {}{}", quoted(name), endpoint.flags());
        return created.context(format!("the user {name} may be left behind; run `{remedy}` before you try again"));
    }
    created
}

fn explain(error: Error, name: &str, endpoint: &Endpoint) -> Error {
    match code_of(&error) {
        Some("EntityAlreadyExists") => error.context(format!(
            "the user {name} already exists; choose another name, or add a key with that user's permissions: \
             `cairn key add {}{}`",
            quoted(name),
            endpoint.flags()
        )),
        Some("AccessDenied") => error.context(
            "only root can create an application's key; other administrators use `cairn user add` and \
             `cairn policy attach`",
        ),
        Some("MethodNotAllowed") => error.context("this command needs a gateway of release 0.4 or later"),
        _ => error,
    }
}
