//! Collects the audit facts of one request as it passes through the gateway. The line is written when the last clone of
//! the [`AuditTrail`] is dropped, so a request is logged even if its client disconnects.
//!
//! # Invariants
//! - No request waits for the log. If a sink falls too far behind, lines are dropped and counted.
//! - No log contains a secret, a signature or a query string.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway_admin_types::trace::TracedRequest;
use cairn_gateway_policy::{AccessDecision, DecisionReason};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use cairn_gateway_protocol::origin::ClientOrigin;
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use parking_lot::Mutex;
use serde::Serialize;

use super::pasted_secrets::{RecordedNames, mask_secrets};
use super::{AuditLogState, AuditSubject};
use crate::audit::notes::{AccessLogNotes, Denial, LoggedDeletion, RefusalNotes, Rejection};
use crate::identity::CallerIdentity;

/// Maximum number of bytes kept of a client-supplied string. Enough for any object key.
const MAX_TEXT_LEN: usize = 1_024;

/// Handle for recording a request's facts for the audit log, access logs and traces. A no-op if all are off. Cheap to
/// clone.
#[derive(Clone, Default)]
pub struct AuditTrail {
    state: Option<Arc<Mutex<TrailState>>>,
    access_log_notes: Option<Arc<Mutex<AccessLogNotes>>>,
    /// Only without `state`.
    refusal_notes: Option<Arc<Mutex<RefusalNotes>>>,
}

struct TrailState {
    /// `None` if the request is only traced.
    log: Option<Arc<AuditLogState>>,
    started: Instant,
    entry: AuditEntry,
    is_suppressed: bool,
    page_error: Option<Box<S3Error>>,
    failed_keys: Option<FailedKeys>,
}

/// The failures among the keys of a request that names many.
#[derive(Clone, Copy)]
struct FailedKeys {
    first_error: Code,
    count: u64,
}

/// One line of the audit log. Unknown and empty fields are omitted.
#[derive(Clone, Default, Serialize)]
struct AuditEntry {
    time: String,
    server: String,
    request_id: String,
    #[serde(skip_serializing_if = "is_default")]
    address: Option<IpAddr>,
    /// Whether the client used TLS.
    #[serde(skip_serializing_if = "is_default")]
    tls: bool,
    #[serde(skip_serializing_if = "is_default")]
    user_agent: String,
    /// The access key that the request presented, if such a key exists. `user` and `arn` are set as well if the
    /// signature was valid, or if the credentials are disabled or have expired.
    #[serde(skip_serializing_if = "is_default")]
    access_key: String,
    /// The fingerprint of the client certificate that was used instead of a signature.
    #[serde(skip_serializing_if = "is_default")]
    certificate: String,
    #[serde(skip_serializing_if = "is_default")]
    user: String,
    #[serde(skip_serializing_if = "is_default")]
    arn: String,
    method: String,
    operation: &'static str,
    #[serde(skip_serializing_if = "is_default")]
    bucket: String,
    #[serde(skip_serializing_if = "is_default")]
    key: String,
    #[serde(skip_serializing_if = "is_default")]
    version: String,
    /// The source of a copy or rename.
    #[serde(skip_serializing_if = "is_default")]
    source: String,
    /// The identities that the request acts on, by [`AuditSubject::field_name`]. Several of one kind are separated by commas.
    #[serde(flatten)]
    subjects: BTreeMap<&'static str, String>,
    /// The last action that was authorized or denied.
    #[serde(skip_serializing_if = "is_default")]
    action: String,
    #[serde(skip_serializing_if = "is_default")]
    allowed: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    because: String,
    /// The HTTP status of the response. `None` if the client disconnected before the response.
    #[serde(skip_serializing_if = "is_default")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    error: &'static str,
    /// Sizes of the request and response bodies in bytes.
    received: u64,
    sent: u64,
    duration_us: u64,
    /// Whether the response ended before all of it was sent.
    #[serde(skip_serializing_if = "is_default")]
    cut_off: bool,
    /// Whether `because` explains why the credentials were rejected.
    #[serde(skip)]
    is_rejected: bool,
    /// The access key in the request's path, if it exists.
    #[serde(skip)]
    existing_key: String,
}

/// The owner of credentials that no longer work. A field is empty if it is unknown.
#[derive(Default)]
pub struct RejectedCaller {
    pub user: String,
    pub arn: String,
}

impl From<&CallerIdentity> for RejectedCaller {
    fn from(identity: &CallerIdentity) -> Self {
        Self { user: identity.name.clone(), arn: identity.arn().to_owned() }
    }
}

/// The facts for the audit line that are known once the response has ended.
pub struct ResponseSummary {
    pub operation: &'static str,
    pub status: u16,
    pub received: u64,
    pub sent: u64,
    pub is_whole: bool,
}

impl AuditTrail {
    pub(super) fn new(
        log: Option<Arc<AuditLogState>>,
        id: &str,
        origin: Option<ClientOrigin>,
        headers: &HeaderMap,
    ) -> Self {
        let entry = AuditEntry {
            time: format_rfc_3339(now_ms()),
            server: log.as_ref().map(|log| log.host_name.clone()).unwrap_or_default(),
            request_id: id.to_owned(),
            address: origin.map(|origin| origin.address),
            tls: origin.is_some_and(|origin| origin.secure),
            user_agent: truncated_header_text(headers.get(header::USER_AGENT)),
            source: source_header_text(headers),
            ..AuditEntry::default()
        };
        let state = TrailState {
            log,
            started: Instant::now(),
            entry,
            is_suppressed: false,
            page_error: None,
            failed_keys: None,
        };
        Self { state: Some(Arc::new(Mutex::new(state))), ..Self::default() }
    }

    /// Makes a trail that records nothing else keep the reason for a refusal.
    #[inline]
    pub fn with_refusal_notes(mut self, origin: Option<ClientOrigin>, headers: &HeaderMap) -> Self {
        let new_notes = || RefusalNotes { origin, source: source_header_text(headers), ..RefusalNotes::default() };
        self.refusal_notes = self.state.is_none().then(|| Arc::new(Mutex::new(new_notes())));
        self
    }

    /// Converts the notes of [`Self::with_refusal_notes`] into a trail that is not logged. Returns `None` for a trail
    /// without such notes.
    pub fn expand_refusal_notes(&self, request_id: &str) -> Option<Self> {
        let RefusalNotes { origin, access_key, source, denial, rejection } =
            std::mem::take(&mut *self.refusal_notes.as_ref()?.lock());
        let trail = Self::new(None, request_id, origin, &HeaderMap::new());
        trail.update_entry(|entry| (entry.access_key, entry.source) = (access_key, source));
        if let Some(Denial { action, reason }) = denial {
            trail.update_entry(|entry| (entry.action, entry.allowed, entry.because) = (action, Some(false), reason));
        }
        if let Some(Rejection { user, cause }) = rejection {
            trail.record_rejected_credentials(RejectedCaller { user, arn: String::new() }, cause);
        }
        Some(trail)
    }

    fn update_entry(&self, update: impl FnOnce(&mut AuditEntry)) {
        if let Some(state) = &self.state {
            update(&mut state.lock().entry);
        }
    }

    /// Records the request's method, bucket and object key. Of the query only the version id is kept, because the rest
    /// may contain a signature.
    pub fn record_target(&self, method: &Method, target: &RequestTarget) {
        self.update_entry(|entry| {
            entry.method = truncate_text(method.as_str()).to_owned();
            entry.bucket = truncate_text(&target.bucket).to_owned();
            entry.key = truncate_text(&target.key).to_owned();
            entry.version = truncate_text(target.query.get("versionId").unwrap_or_default()).to_owned();
            entry.subjects.clear();
        });
    }

    /// Records the bucket and the object key or prefix of a request whose path does not name them as S3's paths do.
    pub fn record_bucket_and_key(&self, bucket: &str, key: &str) {
        self.update_entry(|entry| {
            (entry.bucket, entry.key) = (truncate_text(bucket).to_owned(), truncate_text(key).to_owned())
        });
    }

    /// Adds something that the request acts on, unless `name` is empty. A list that gets too long ends with `,...`.
    pub fn record_subject(&self, subject: AuditSubject, name: &str) {
        const ELLIPSIS: &str = ",...";
        if name.is_empty() {
            return;
        }
        self.update_entry(|entry| {
            let names = entry.subjects.entry(subject.field_name()).or_default();
            if names.is_empty() {
                names.push_str(truncate_text(name));
            } else if names != name && !names.ends_with(ELLIPSIS) && !names.split(',').any(|listed| listed == name) {
                match names.len() + name.len() < MAX_TEXT_LEN {
                    true => names.extend([",", name]),
                    false => names.push_str(ELLIPSIS),
                }
            }
        });
    }

    /// Removes the subjects (the identities and policies acted on) recorded so far. A console page makes several calls
    /// under one audit line, and the line describes only one of those calls.
    pub(super) fn clear_subjects(&self) {
        self.update_entry(|entry| entry.subjects.clear());
    }

    #[inline]
    pub fn record_operation(&self, operation: &'static str) {
        self.update_entry(|entry| entry.operation = operation);
    }

    /// Records the access key that the request presents, before its signature is verified. Call this only for an access
    /// key that exists, because an unknown value may be a misplaced secret.
    #[inline]
    pub fn record_access_key(&self, access_key: &str) {
        if let Some(notes) = &self.refusal_notes {
            access_key.clone_into(&mut notes.lock().access_key);
        }
        self.update_entry(|entry| access_key.clone_into(&mut entry.access_key));
    }

    /// Records that the access key in the request's path exists, so that it need not be masked.
    pub fn record_existing_key_in_path(&self, access_key: &str) {
        self.update_entry(|entry| access_key.clone_into(&mut entry.existing_key));
    }

    /// Records the fingerprint of the request's client certificate.
    #[inline]
    pub fn record_certificate(&self, fingerprint: &str) {
        self.update_entry(|entry| fingerprint.clone_into(&mut entry.certificate));
    }

    /// Records the caller after the signature or certificate has been verified.
    pub fn record_caller(&self, caller: &CallerIdentity) {
        self.update_entry(|entry| {
            caller.name.clone_into(&mut entry.user);
            caller.arn().clone_into(&mut entry.arn);
        });
    }

    /// Records the owner of credentials that no longer work, and the cause. The signature has not been verified.
    pub fn record_rejected_credentials(&self, caller: RejectedCaller, cause: String) {
        if let Some(notes) = &self.access_log_notes {
            notes.lock().rejected_arn = Some(caller.arn.clone());
        }
        if let Some(notes) = &self.refusal_notes {
            notes.lock().rejection = Some(Rejection { user: caller.user.clone(), cause: cause.clone() });
        }
        self.update_entry(|entry| {
            (entry.user, entry.arn) = (caller.user, caller.arn);
            (entry.is_rejected, entry.allowed, entry.because) = (true, Some(false), cause);
        });
    }

    /// Returns the cause that [`Self::record_rejected_credentials`] recorded.
    pub fn rejection_cause(&self) -> Option<String> {
        let entry = &self.state.as_ref()?.lock().entry;
        entry.is_rejected.then(|| entry.because.clone())
    }

    /// Masks the request's names that may be secrets in `text`, as the audit line does in its own fields.
    pub fn mask_secrets(&self, text: &str) -> String {
        mask_secrets(text, &self.state.as_ref().map(|state| state.lock().entry.suspected_secrets()).unwrap_or_default())
    }

    /// Makes this trail, and later clones of it, collect the facts that access logs need. Returns the shared notes.
    #[inline]
    pub fn enable_access_log_notes(&mut self) -> Arc<Mutex<AccessLogNotes>> {
        self.access_log_notes.get_or_insert_default().clone()
    }

    /// Records that a copy's source exists, may be read, and has `len` bytes.
    pub fn record_copy_source_len(&self, len: u64) {
        if let Some(notes) = &self.access_log_notes {
            notes.lock().source_len = Some(len);
        }
    }

    /// Records an authorization decision and its reason.
    pub(crate) fn record_authorization(&self, action: &str, decision: &AccessDecision<'_>) {
        if let Some(notes) = self.access_log_notes.as_ref().filter(|_| decision.allowed) {
            notes.lock().by_acl = decision.because == DecisionReason::Acl;
        }
        let describe_reason = || truncate_text(&decision.because.to_string()).to_owned();
        if let Some(notes) = &self.refusal_notes {
            notes.lock().denial =
                (!decision.allowed).then(|| Denial { action: action.to_owned(), reason: describe_reason() });
        }
        self.update_entry(|entry| {
            action.clone_into(&mut entry.action);
            entry.allowed = Some(decision.allowed);
            entry.because = describe_reason();
        });
    }

    pub fn record_error(&self, code: Code) {
        self.update_entry(|entry| {
            entry.error = code.as_str();
            // A later check may deny a request that authorization allowed.
            if code == Code::AccessDenied && entry.allowed != Some(false) {
                (entry.allowed, entry.because) = (Some(false), String::new());
            }
        });
    }

    /// Records the version id that the request created or returned.
    pub fn record_version_id(&self, version: Option<&HeaderValue>) {
        if version.is_some() {
            self.update_entry(|entry| entry.version = truncated_header_text(version));
        }
    }

    pub fn record_response(&self, summary: &ResponseSummary) {
        self.update_entry(|entry| {
            entry.operation = summary.operation;
            entry.status = Some(summary.status);
            (entry.received, entry.sent, entry.cut_off) = (summary.received, summary.sent, !summary.is_whole);
        });
    }

    /// Writes a separate audit line for one object key of a request that names many, such as DeleteObjects.
    pub fn log_deleted_key(&self, key: &str, version: Option<&str>, outcome: Result<(), Code>) {
        if let Some(notes) = &self.access_log_notes {
            let key = truncate_text(key).to_owned();
            let version = version.map(|version| truncate_text(version).to_owned());
            notes.lock().deleted.push(LoggedDeletion { key, version, error: outcome.err() });
        }
        self.log_key_line(None, key, version, outcome);
    }

    /// Writes a separate audit line for a key that a restore or a fork writes or deletes, as `action` says.
    pub fn log_changed_key(&self, action: &str, key: &str, outcome: Result<(), Code>) {
        self.log_key_line(Some(action), key, None, outcome);
    }

    fn log_key_line(&self, action: Option<&str>, key: &str, version: Option<&str>, outcome: Result<(), Code>) {
        let Some(state) = &self.state else { return };
        let mut state = state.lock();
        if let Err(code) = outcome {
            state.failed_keys.get_or_insert(FailedKeys { first_error: code, count: 0 }).count += 1;
        }
        let Some(log) = &state.log else { return };
        let mut entry = state.entry.clone();
        if let Some(action) = action {
            action.clone_into(&mut entry.action);
        }
        entry.key = truncate_text(key).to_owned();
        entry.version = truncate_text(version.unwrap_or_default()).to_owned();
        (entry.status, entry.error) = match outcome {
            Ok(()) => (Some(204), ""),
            Err(code) => (Some(code.status().as_u16()), code.as_str()),
        };
        // These fields describe the whole request, not this key.
        (entry.allowed, entry.because) = (None, String::new());
        log.push_line(entry.into_line());
    }

    /// Returns a trail, with its own audit line, for an additional operation performed by the same request.
    pub fn for_additional_operation(&self) -> Self {
        let Some(state) = &self.state else { return Self::default() };
        let state = state.lock();
        let mut entry = AuditEntry { time: format_rfc_3339(now_ms()), error: "", allowed: None, ..state.entry.clone() };
        entry.subjects.clear();
        entry.action.clear();
        entry.because.clear();
        let new_state = TrailState {
            log: state.log.clone(),
            started: Instant::now(),
            entry,
            is_suppressed: false,
            page_error: None,
            failed_keys: None,
        };
        Self { state: Some(Arc::new(Mutex::new(new_state))), ..Self::default() }
    }

    /// Like [`Self::record_error`], for an error that is shown on a page instead of being rendered as an error response.
    pub fn record_page_error(&self, error: &S3Error) {
        self.record_error(error.code);
        if let Some(state) = &self.state {
            state.lock().page_error = Some(Box::new(error.clone()));
        }
    }

    pub fn page_error(&self) -> Option<Box<S3Error>> {
        self.state.as_ref()?.lock().page_error.clone()
    }

    /// Returns the facts that a trace shows, or `None` if the request is not recorded. The reason is the decision that
    /// denied the request, or the failure of some of its keys.
    pub fn to_traced_request(&self) -> Option<TracedRequest> {
        let state = self.state.as_ref()?.lock();
        let entry = &state.entry;
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let is_denied = entry.allowed == Some(false) && entry.error == Code::AccessDenied.as_str();
        let denial =
            non_empty(&entry.because).filter(|_| is_denied).map(|because| format!("{}: {because}", entry.action));
        let failed_keys = state.failed_keys.map(|FailedKeys { first_error, count }| {
            format!("{count} of its keys failed, the first with {}", first_error.as_str())
        });
        let secrets = entry.suspected_secrets();
        (!state.is_suppressed).then(|| TracedRequest {
            time: entry.time.clone(),
            id: entry.request_id.clone(),
            address: entry.address.map(|address| address.to_string()),
            user: non_empty(&entry.user),
            access_key: non_empty(&entry.access_key),
            method: entry.method.clone(),
            operation: entry.operation.to_owned(),
            bucket: mask_secrets(&entry.bucket, &secrets),
            key: mask_secrets(&entry.key, &secrets),
            source: non_empty(entry.source.split('?').next().unwrap_or_default()),
            status: entry.status,
            error: non_empty(entry.error),
            reason: denial.or(failed_keys),
            sent: entry.sent,
            ..TracedRequest::default()
        })
    }

    /// Suppresses this request's audit line. Used for health checks, which arrive every second.
    pub fn suppress_line(&self) {
        if let Some(state) = &self.state {
            state.lock().is_suppressed = true;
        }
    }
}

impl Drop for TrailState {
    fn drop(&mut self) {
        if let Some(log) = self.log.as_ref().filter(|_| !self.is_suppressed) {
            let mut entry = std::mem::take(&mut self.entry);
            entry.duration_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
            log.push_line(entry.into_line());
        }
    }
}

impl AuditEntry {
    fn suspected_secrets(&self) -> Vec<String> {
        let Self { bucket, key, subjects, existing_key, error, .. } = self;
        let has_succeeded = error.is_empty() && self.status.is_some_and(|status| status < 400);
        RecordedNames { bucket, key, subjects, existing_key, has_succeeded, error }.suspected_secrets()
    }

    fn into_line(mut self) -> Bytes {
        let secrets = self.suspected_secrets();
        if !secrets.is_empty() {
            for text in [&mut self.bucket, &mut self.key].into_iter().chain(self.subjects.values_mut()) {
                *text = mask_secrets(text, &secrets);
            }
        }
        // Serializing numbers and strings cannot fail.
        let mut line = serde_json::to_vec(&self).unwrap_or_default();
        line.push(b'\n');
        line.into()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn source_header_text(headers: &HeaderMap) -> String {
    let copy_source = headers.get(const { HeaderName::from_static("x-amz-copy-source") });
    truncated_header_text(copy_source.or_else(|| headers.get(const { HeaderName::from_static("x-amz-rename-source") })))
}

fn truncated_header_text(value: Option<&HeaderValue>) -> String {
    let bytes = value.map(HeaderValue::as_bytes).unwrap_or_default();
    truncate_text(&String::from_utf8_lossy(bytes)).to_owned()
}

/// Truncates `text` to at most [`MAX_TEXT_LEN`] bytes, at a character boundary.
fn truncate_text(text: &str) -> &str {
    let end = (0..=MAX_TEXT_LEN.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    text.get(..end.unwrap_or(0)).unwrap_or_default()
}
