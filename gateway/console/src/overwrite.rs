//! The check and the dialog with which `overwrite.js` asks before an upload replaces objects.

use axum::body::Body;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::error::Code;
use http::header::CONTENT_TYPE;
use maud::{Markup, html};

use crate::language::t;
use crate::selection::ObjectSelection;
use crate::{ConsoleRequest, console_url, recovery};

/// Returns JSON: `keys` has the posted keys that exist, and `outlook` has HTML on whether they could be restored.
pub(crate) async fn respond_with_existing_keys(request: &ConsoleRequest) -> HandlerResult {
    let selection = ObjectSelection { prefixes: Vec::new(), ..ObjectSelection::from_form(request)? };
    let mut keys = Vec::new();
    if !selection.for_each_object_up_to_limit(request, &mut |object| keys.push(object.key)).await? {
        return Err(Code::AccessDenied.into());
    }
    let outlook = if keys.is_empty() {
        html! {}
    } else {
        recovery::render_recovery_notice(request, &selection.bucket).await
    };
    let body = Body::from(serde_json::json!({ "keys": keys, "outlook": outlook.into_string() }).to_string());
    http::Response::builder()
        .header(CONTENT_TYPE, "application/json")
        .body(body)
        .map_err(|_| Code::InternalError.into())
}

pub(crate) fn render_overwrite_dialog() -> Markup {
    html! {
        template id="overwrite" data-check=(console_url("existing", &[])) data-found=(t("Files that already exist here: {count} of {total}."))
            data-unknown=(t("Files that could not be checked, and may exist: {count}.")) {
            dialog.card.narrow aria-label=(t("Replace existing objects?")) {
                h2 { (t("Replace existing objects?")) }
                p {}
                ul.plain {}
                div.outlook {}
                div.row {
                    button.bad value="replace" { (t("Replace")) }
                    button value="skip" { (t("Skip them")) }
                    button.quiet value="" autofocus { (t("Cancel")) }
                }
            }
        }
    }
}
