//! `cairn key create`: an application's own user, its policy and its access key.

use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use cairn_cli_common::confirm::shell_quote;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{json::print_json_or_text, terminal::print_or_exit};
use cairn_gateway_admin_types::call::RawBody;
use cairn_gateway_admin_types::client_settings::ClientSettings;
use cairn_gateway_admin_types::identities::{AccessKeyFields, CreatedKey};
use cairn_gateway_admin_types::routes;
use cairn_gateway_policy::bucket_scope::{APPLICATION_POLICY, BucketScope, ScopeFolder};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_remote::s3_error_code;
use serde_json::json;

use super::arguments::ApplicationKeyArgs;
use super::{format_rfc3339, output};

const REGION_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn create(arguments: ApplicationKeyArgs) -> Result<()> {
    let ApplicationKeyArgs { app, buckets, prefix, read_only, expires, endpoint } = arguments;
    let scope = BucketScope { buckets: buckets.into_iter().collect(), may_write: !read_only };
    for bucket in &scope.buckets {
        ensure!(bucket_name::is_valid(bucket), "{bucket:?} is not a bucket name; to choose a folder, use --prefix");
        match endpoint.call(routes::quota(bucket)).await {
            Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => {
                bail!("the bucket {bucket} does not exist; create it first with `cairn mb`")
            }
            response => response.map_err(|error| add_error_advice(error, &app, &endpoint))?,
        };
    }
    let timeout = endpoint.connection.timeout.map_or(REGION_TIMEOUT, Into::into);
    let region =
        endpoint.create_client()?.discover_region(timeout).await.context("failed to find the cluster's region")?;
    let ca = endpoint.connection.ca.as_deref().map(std::path::absolute).transpose()?;
    let ca = ca.map(|path| path.to_string_lossy().into_owned());

    let fields = AccessKeyFields { expires: expires.map(format_rfc3339), ..AccessKeyFields::default() };
    let policy = scope.user_policy_within(prefix.as_ref());
    let created = create_user_with_policy_and_key(&endpoint, &app, policy, &fields).await?;
    let folder = prefix.as_ref().map(ScopeFolder::as_str);
    let settings = ClientSettings {
        endpoint: &endpoint.url,
        region: &region,
        access_key: &created.key.access_key,
        secret_key: &created.secret_key.0,
        bucket: scope.buckets.first().map(String::as_str),
        ca: ca.as_deref(),
    };
    let summary = json!({
        "user": app,
        "buckets": scope.buckets,
        "prefix": folder,
        "read_only": read_only,
        "endpoint": settings.endpoint,
        "region": region,
        "access_key": settings.access_key,
        "secret_key": settings.secret_key,
        "expires": created.key.expires,
    });
    print_json_or_text(&endpoint, &summary, || {
        print_or_exit(&output::render_application(&app, &scope, folder, &created, &settings))
    });
    Ok(())
}

/// Creates the user, which must be new, with its policy and key. Removes it again if a later step fails.
async fn create_user_with_policy_and_key(
    endpoint: &AdminEndpoint,
    name: &str,
    policy: String,
    key: &AccessKeyFields,
) -> Result<CreatedKey> {
    endpoint.call(routes::add_application(name)).await.map_err(|error| add_error_advice(error, name, endpoint))?;
    let steps = async {
        endpoint.call(routes::put_inline("users", name, APPLICATION_POLICY, &RawBody(policy.into()))).await?;
        endpoint.call(routes::add_key(name, key)).await
    };
    let created = steps.await;
    if created.is_err() && endpoint.call(routes::remove_user(name)).await.is_err() {
        let remedy = format!("cairn user remove {}{}", shell_quote(name), endpoint.flags_for_suggested_command());
        return created.context(format!("the user {name} may be left behind; run `{remedy}` before you try again"));
    }
    created
}

fn add_error_advice(error: Error, name: &str, endpoint: &AdminEndpoint) -> Error {
    match s3_error_code(&error) {
        Some("EntityAlreadyExists") => error.context(format!(
            "the user {name} already exists; choose another name, or add a key with that user's permissions: \
             `cairn key add {}{}`",
            shell_quote(name),
            endpoint.flags_for_suggested_command()
        )),
        // The server names the permission of one step, which would not suffice.
        Some("AccessDenied") => anyhow!(
            "AccessDenied: only root can create an application's key; other administrators use `cairn user add` and \
             `cairn policy attach`"
        ),
        Some("MethodNotAllowed") => error.context("this command needs a gateway of release 0.4 or later"),
        _ => error,
    }
}
