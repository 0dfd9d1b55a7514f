//! Bucket quota form, for root and users with `admin:GetBucketQuota` and `admin:SetBucketQuota`.

use bytesize::ByteSize;
use cairn_gateway_admin::api::quota;
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{BucketUsage, Quota};
use http::Method;
use maud::{Markup, html};

use super::{authorize_admin_action, current_page_url, submit_buttons};
use crate::language::{msg, t};
use crate::{ConsoleRequest, form};

pub(super) const TITLE: &str = msg("Quota");
pub(super) const HELP: &str = msg(
    "Rejects writes that exceed a size or object limit. Earlier versions count too. Leave a field empty for no limit.",
);

pub fn may_set_quota(request: &ConsoleRequest) -> bool {
    authorize_admin_action(request, &request.unaudited_request(), "SetBucketQuota").is_ok()
}

/// Returns the bucket's quota and usage, or `None` if it has no quota.
pub async fn load_usage_if_quota_is_set(
    request: &ConsoleRequest,
    bucket: &str,
) -> Result<Option<BucketUsage>, S3Error> {
    let pass = authorize_admin_action(request, &request.unaudited_request(), "GetBucketQuota")?;
    Box::pin(quota::load_usage_if_bucket_has_quota(request.gateway.client(pass), bucket)).await
}

pub async fn store_quota(request: &ConsoleRequest, bucket: &str, new_quota: Option<Quota>) -> Result<(), S3Error> {
    let handler = |s3_request: GatewayRequest| async move {
        Box::pin(quota::set_bucket_quota(
            request.gateway.client(authorize_admin_action(request, &s3_request, "SetBucketQuota")?),
            bucket,
            new_quota,
        ))
        .await?;
        Ok(http::Response::default())
    };
    request.run_audited("SetBucketQuota", S3Call::new(Method::PUT, bucket, ""), handler).await.map(drop)
}

/// Parses the quota posted in [`render_quota_fields`].
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_posted_quota(request: &ConsoleRequest) -> Result<Option<Quota>, S3Error> {
    let field = |name| Some(request.form_field_or_empty(name).trim()).filter(|text| !text.is_empty());
    let bytes = field("bytes").map(|text| text.parse().map(|ByteSize(bytes)| bytes)).transpose();
    match (bytes, field("objects").map(str::parse).transpose()) {
        (Ok(None), Ok(None)) => Ok(None),
        (Ok(bytes), Ok(objects)) => Ok(Some(Quota { bytes, objects })),
        _ => Err(S3Error::with_message(
            Code::InvalidArgument,
            t("Enter a size such as 10 GiB, and a whole number of objects."),
        )),
    }
}

pub fn render_quota_fields(request: &ConsoleRequest, stored: Quota) -> Markup {
    // Never round: the value is saved as it is shown.
    let format_exact = |bytes: u64| {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB")];
        let unit = units.into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
        unit.map_or(bytes.to_string(), |(bits, unit)| format!("{} {unit}", bytes >> bits))
    };
    let bytes = stored.bytes.map(format_exact);
    let objects = stored.objects.map(|objects| objects.to_string());
    html! {
        div.fields {
            label { (t("Size limit, such as 10 GiB")) input name="bytes" value=[request.form.get("bytes").or(bytes.as_deref())]; }
            label { (t("Object limit")) input name="objects" type="number" min="0" value=[request.form.get("objects").or(objects.as_deref())]; }
        }
    }
}

pub(super) async fn render_form(request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let stored = load_usage_if_quota_is_set(request, bucket).await?.unwrap_or_default().quota;
    Ok(form::render_post_form(
        &current_page_url(request),
        "card",
        html! { (render_quota_fields(request, stored)) (submit_buttons(false)) },
    ))
}
