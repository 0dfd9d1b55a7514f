//! `mc admin trace`: the gateway's trace in MinIO's format.

use std::sync::LazyLock;
use std::time::Duration;

use cairn_gateway_admin::trace::{self, TraceProtocol};
use cairn_gateway_admin_types::trace::{TraceLine, TracedRequest};
use cairn_gateway_core::audit::host_name;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_core::trace::TraceFilter;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use serde_json::{Value, json};

/// MinIO's types of records. `mc` prints the path of an operating system's call as it is, which suits a notice.
const TYPE_OS: u64 = 1;
const TYPE_S3: u64 = 4;

static HOST_NAME: LazyLock<String> = LazyLock::new(host_name);

const MINIO_TRACE_PROTOCOL: TraceProtocol = TraceProtocol {
    authorize: |gateway, request, caller| {
        Ok(gate::authorize_minio_admin_call(gateway, request, caller, &["ServerTrace"], false)?.0)
    },
    encode: |line| render_trace_line(line).to_string(),
};

/// Authorizes and starts a trace. The request's caller must have its signer.
#[inline(never)]
pub fn handle_trace(gateway: Gateway, request: GatewayRequest) -> BoxFuture<'static, HandlerResult> {
    Box::pin(async move {
        let pass = (MINIO_TRACE_PROTOCOL.authorize)(&gateway, &request, &request.caller)?;
        let is_set = |name| request.query.get(name) == Some("true");
        if !is_set("s3") && !is_set("all") {
            let message = "Cairn traces only requests. Run `mc admin trace` without --call, or `cairn trace`.";
            // `mc` discards the body of an error response to this call, but prints a record's invalid time and exits.
            // Its releases that do not send `scanner` would instead reconnect forever.
            return match request.query.has("scanner") {
                true => Ok(json_response(json!({ "time": message }))),
                false => Err(S3Error::with_message(Code::NotImplemented, message)),
            };
        }
        let invalid = |_| S3Error::with_message(Code::InvalidArgument, "The parameter threshold must be a duration.");
        let threshold = request.query.get("threshold").map_or(Ok(Duration::ZERO), humantime::parse_duration);
        let min_duration_us = u64::try_from(threshold.map_err(invalid)?.as_micros()).unwrap_or(u64::MAX);
        let filter = TraceFilter { errors_only: is_set("err"), min_duration_us, ..TraceFilter::default() };
        trace::start_trace_stream(gateway, pass, request, filter, MINIO_TRACE_PROTOCOL).await
    })
}

fn render_trace_line(line: &TraceLine) -> Value {
    let notice = match line {
        TraceLine::Request { request } => return render_traced_request(request),
        TraceLine::Lost { count: 1 } => "1 request was left out, because this viewer reads too slowly".to_owned(),
        TraceLine::Lost { count } => format!("{count} requests were left out, because this viewer reads too slowly"),
        TraceLine::End { reason } => format!("the trace ends: {reason}"),
    };
    json!({ "type": TYPE_OS, "nodename": *HOST_NAME, "funcname": "cairn.Trace", "time": format_rfc_3339(now_ms()), "path": notice })
}

/// Paths are percent-encoded and errors are escaped, because `mc` prints them as they are.
fn render_traced_request(request: &TracedRequest) -> Value {
    let mut path = "/".to_owned();
    push_url_encoded(&mut path, &request.bucket);
    if !request.key.is_empty() {
        path.push('/');
        push_url_encoded(&mut path, &request.key);
    }
    let nanoseconds = request.duration_us.saturating_mul(1000);
    let reason = request.reason.as_deref().map(|reason| reason.escape_debug().to_string());
    json!({
        "type": TYPE_S3,
        "nodename": *HOST_NAME,
        "funcname": format!("s3.{}", request.operation),
        "time": request.time,
        "path": path,
        "dur": nanoseconds,
        "error": reason.unwrap_or_default(),
        "http": {
            "request": { "time": request.time, "method": request.method, "path": path, "client": request.address },
            // MinIO also reports 499 for a client that has disconnected.
            "response": { "time": format_rfc_3339(now_ms()), "statuscode": request.status.unwrap_or(499), "headers": { "X-Amz-Request-Id": [request.id] } },
            "stats": { "inputbytes": request.received, "outputbytes": request.sent, "latency": nanoseconds },
        },
    })
}
