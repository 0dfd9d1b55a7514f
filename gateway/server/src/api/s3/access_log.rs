//! Begins a request's line in the server access logs, if its bucket or a copy's source may have logging enabled.

use cairn_gateway_protocol::table::OperationSpec;
use cairn_storage_base::types::now_ms;
use http::header::{HOST, REFERER, USER_AGENT};

use crate::access_log::{Ended, Entry, Log, Seen, Source};
use crate::api::authenticate::Signed;
use crate::api::incoming::Incoming;
use crate::exchange::Facts;

/// Called before authentication, so that the log has refused requests too.
pub(super) fn note_bucket(incoming: &Incoming, route: &'static OperationSpec) {
    if let Some(log) = Log::of(&incoming.exchange.server.gateway, &incoming.target.bucket) {
        entry(incoming, route, &mut incoming.exchange.facts()).log = Some(log);
    }
}

pub(super) fn note_caller(incoming: &Incoming, route: &'static OperationSpec, signed: &Signed) {
    let source = Source::of(&incoming.exchange.server.gateway, route.operation, &incoming.head.headers);
    let mut facts = incoming.exchange.facts();
    if let Some(source) = source {
        entry(incoming, route, &mut facts).source = Some(source);
    }
    if let Some(entry) = &mut facts.access_log {
        let seen = &mut entry.seen;
        (seen.row, seen.caller, seen.signature) = (route, Some(signed.caller.clone()), signed.signature);
    }
}

/// Returns the request's entry, creating it if needed.
fn entry<'f>(incoming: &Incoming, route: &'static OperationSpec, facts: &'f mut Facts) -> &'f mut Entry {
    let Incoming { exchange, head, target, .. } = incoming;
    facts.access_log.get_or_insert_with(|| {
        let seen = Seen {
            row: route,
            method: head.method.clone(),
            uri: head.uri.clone(),
            protocol: head.version,
            bucket: target.bucket.clone(),
            key: target.key.clone(),
            origin: exchange.server.origin(head),
            referer: head.headers.get(REFERER).cloned(),
            user_agent: head.headers.get(USER_AGENT).cloned(),
            host: head.headers.get(HOST).cloned(),
            caller: None,
            signature: None,
        };
        let (id, host_id) = (exchange.id().to_owned(), exchange.server.host_id.clone());
        let ended = Ended { id, host_id, at_ms: now_ms(), ..Ended::default() };
        Box::new(Entry::new(exchange.server.gateway.clone(), facts.trail.watch(), seen, ended))
    })
}
