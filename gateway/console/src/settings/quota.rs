//! Bucket quota form, for root and users with `admin:GetBucketQuota` and `admin:SetBucketQuota`.

use bytesize::ByteSize;
use cairn_gateway_admin::api::quota;
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{Quota, Usage};
use http::Method;
use maud::{Markup, html};

use super::{admit, buttons, here};
use crate::language::{msg, t};
use crate::{ConsoleRequest, form};

pub(super) const TITLE: &str = msg("Quota");
pub(super) const HELP: &str = msg(
    "Rejects writes that exceed a size or object limit. Earlier versions count too. Leave a field empty for no limit.",
);

pub fn may_set(visit: &ConsoleRequest) -> bool {
    admit(visit, &visit.unrecorded(), "SetBucketQuota").is_ok()
}

/// Returns the bucket's quota and usage, or `None` if it has no quota.
pub async fn get(visit: &ConsoleRequest, bucket: &str) -> Result<Option<Usage>, S3Error> {
    let pass = admit(visit, &visit.unrecorded(), "GetBucketQuota")?;
    Box::pin(quota::usage(visit.gateway.client(pass), bucket)).await
}

pub async fn set(visit: &ConsoleRequest, bucket: &str, wanted: Option<Quota>) -> Result<(), S3Error> {
    let work = |request: Request| async move {
        Box::pin(quota::set(visit.gateway.client(admit(visit, &request, "SetBucketQuota")?), bucket, wanted)).await?;
        Ok(http::Response::default())
    };
    visit.recorded("SetBucketQuota", Call::new(Method::PUT, bucket, ""), work).await.map(drop)
}

/// Parses the quota posted in [`fields`].
///
/// # Errors
/// `InvalidArgument`.
pub fn wanted(visit: &ConsoleRequest) -> Result<Option<Quota>, S3Error> {
    let field = |name| Some(visit.field(name).trim()).filter(|text| !text.is_empty());
    let bytes = field("bytes").map(|text| text.parse().map(|ByteSize(bytes)| bytes)).transpose();
    match (bytes, field("objects").map(str::parse).transpose()) {
        (Ok(None), Ok(None)) => Ok(None),
        (Ok(bytes), Ok(objects)) => Ok(Some(Quota { bytes, objects })),
        _ => {
            Err(S3Error::with(Code::InvalidArgument, t("Enter a size such as 10 GiB, and a whole number of objects.")))
        }
    }
}

pub fn fields(visit: &ConsoleRequest, stored: Quota) -> Markup {
    // Never round: the value is saved as it is shown.
    let exact = |bytes: u64| {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB")];
        let unit = units.into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
        unit.map_or(bytes.to_string(), |(bits, unit)| format!("{} {unit}", bytes >> bits))
    };
    let (bytes, objects) = (stored.bytes.map(exact), stored.objects.map(|objects| objects.to_string()));
    html! {
        div.fields {
            label { (t("Size limit, such as 10 GiB")) input name="bytes" value=[visit.form.get("bytes").or(bytes.as_deref())]; }
            label { (t("Object limit")) input name="objects" type="number" min="0" value=[visit.form.get("objects").or(objects.as_deref())]; }
        }
    }
}

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let stored = get(visit, bucket).await?.unwrap_or_default().quota;
    Ok(form::post(&here(visit), "card", html! { (fields(visit, stored)) (buttons(false)) }))
}
