//! Converts SDK errors into messages that suggest a remedy.

use anyhow::{Error, Result, anyhow};
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ErrorMetadata, ProvideErrorMetadata, SdkError};
use cairn_storage_base::x509::VERSION_1_ADVICE;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use super::SdkStore;
use crate::error::{StoreErrorResponse, StoreUnreachable};

impl SdkStore {
    pub(super) fn send_and_map_error<'a, T: 'a, E: ProvideErrorMetadata + std::error::Error + 'static>(
        &'a self,
        request: impl Future<Output = Result<T, SdkError<E>>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T>> {
        let convert_error = |error: SdkError<E>| match error.raw_response() {
            Some(response) if !response.status().is_success() || error.code().is_some() => {
                self.error_from_response(response, error.meta())
            }
            _ => self.error_from_transport(
                &error,
                matches!(error, SdkError::DispatchFailure(_) | SdkError::TimeoutError(_)),
            ),
        };
        request.boxed().map_err(convert_error).boxed()
    }

    fn error_from_response(&self, response: &HttpResponse, metadata: &ErrorMetadata) -> Error {
        let mut error = StoreErrorResponse::new(response.status().as_u16(), metadata.code(), metadata.message());
        if let (301 | 400, Some(region)) = (error.status, response.headers().get("x-amz-bucket-region")) {
            error.text += &format!(" (the bucket is in {region})");
        }
        if error.code == "InvalidAccessKeyId" {
            error.text += &format!(" (the endpoint is {})", self.endpoint);
        }
        error.into()
    }

    fn error_from_transport(&self, error: &dyn std::error::Error, has_no_response: bool) -> Error {
        let causes: Vec<_> =
            std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect();
        let cause = causes.last().and_then(|cause| cause.lines().next()).unwrap_or_default();
        let endpoint = &self.endpoint;
        let mentions = |word: &str| causes.iter().any(|cause| cause.contains(word));
        Error::new(StoreUnreachable(if mentions("credential") {
            // The list that this introduces is on the following lines.
            let cause = cause.trim_end_matches(". Attempted:");
            format!(
                "no keys for {endpoint} ({cause}); set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL \
                 as the server printed them, or use --profile or `cairn alias set`"
            )
        } else if mentions("UnsupportedCertVersion") {
            format!("the certificate of {endpoint} has X.509 version 1, so {VERSION_1_ADVICE}")
        } else if mentions("invalid peer certificate") {
            format!("the certificate of {endpoint} is not trusted ({cause}); pass its CA with `--ca FILE`")
        } else if mentions("InvalidContentType") {
            format!("{endpoint} does not support HTTPS; try http://")
        } else if has_no_response && mentions("read timeout") {
            format!("no response from {endpoint} ({cause}); raise `--timeout` to wait longer")
        } else if has_no_response {
            format!("no response from {endpoint} ({cause}); check the alias, --endpoint or AWS_ENDPOINT_URL")
        } else {
            return anyhow!("the request to {endpoint} failed: {}", causes.join(": "));
        }))
    }
}
