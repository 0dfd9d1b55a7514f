//! The values of a request's condition keys, in the stages in which they become known.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_gateway_policy::ConditionContext;

use crate::gate::request_context::AuthorizationContext;
use crate::settings::GatewaySettings;

/// The condition values of one request. A later stage replaces an earlier one, and nothing goes back:
///
/// 1. The request's head, in which deferred keys are unknown.
/// 2. The same with deferred keys resolved. This takes `&mut self`, so no evaluation can be using the old values.
/// 3. The attributes of the multipart upload that the request adds to.
pub(super) struct RequestConditions {
    request: LazyConditionValues,
    upload: OnceLock<Box<UploadConditions>>,
}

struct UploadConditions {
    values: LazyConditionValues,
    /// Whether a user other than the caller initiated the upload.
    is_foreign: AtomicBool,
}

/// Condition values that are computed when a policy first needs them and then reused, so that all evaluations see the
/// same current time.
struct LazyConditionValues {
    source: AuthorizationContext,
    computed: OnceLock<ConditionContext<'static>>,
}

impl LazyConditionValues {
    fn new(source: AuthorizationContext) -> Self {
        Self { source, computed: OnceLock::new() }
    }
}

impl RequestConditions {
    pub fn new(request_context: AuthorizationContext) -> Self {
        Self { request: LazyConditionValues::new(request_context), upload: OnceLock::new() }
    }

    /// The request's own context, without the attributes of its upload.
    #[inline]
    pub fn request_context(&self) -> &AuthorizationContext {
        &self.request.source
    }

    pub fn into_request_context(self) -> AuthorizationContext {
        self.request.source
    }

    /// Returns the values of the latest stage.
    pub fn condition_values(&self, settings: &GatewaySettings) -> &ConditionContext<'static> {
        let stage = self.upload.get().map_or(&self.request, |upload| &upload.values);
        stage.computed.get_or_init(|| stage.source.condition_values(settings))
    }

    /// Whether an evaluation has used the request's own values. If none has, other values cannot change a decision.
    pub fn were_used(&self) -> bool {
        self.request.computed.get().is_some()
    }

    /// Replaces the request's context with one in which more deferred keys are known.
    pub fn replace_request_context(&mut self, request_context: AuthorizationContext) {
        self.request = LazyConditionValues::new(request_context);
    }

    /// Switches to the values of the request's upload. A retry keeps the first ones, since an upload's attributes never
    /// change.
    pub fn bind_upload(&self, upload_context: AuthorizationContext, is_foreign: bool) {
        let upload = self.upload.get_or_init(|| {
            let values = LazyConditionValues::new(upload_context);
            Box::new(UploadConditions { values, is_foreign: AtomicBool::new(is_foreign) })
        });
        upload.is_foreign.fetch_or(is_foreign, Ordering::Relaxed);
    }

    /// Whether the request adds to an upload that another user initiated.
    pub fn has_foreign_upload(&self) -> bool {
        self.upload.get().is_some_and(|upload| upload.is_foreign.load(Ordering::Relaxed))
    }
}
