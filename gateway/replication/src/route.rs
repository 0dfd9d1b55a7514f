//! The state that the sender's tasks share, and the requests that they send to a destination.

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_core::gate::EXPECTED_OWNER_HEADER;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::replication::ReplicationTargets;
use cairn_gateway_remote::RemoteRequest;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::record::BucketRecord;
use cairn_storage_api::meta::replication::ReplicationDestination;
use cairn_storage_base::types::{GroupId, UnixMillis};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::Response;
use tokio_util::sync::CancellationToken;

use crate::failure::ReplicationFailure;
use crate::lease::QueueLease;
use crate::link::TargetLink;

/// How long a target may take to respond to a request without object data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A key at the destination, and a version id unless the current version is meant.
pub(crate) type CopyId<'a> = (&'a str, Option<&'a str>);

/// The state of a process's sender.
pub(crate) struct SenderContext {
    pub(crate) gateway: Gateway,
    pub(crate) client: Client,
    pub(crate) links: Vec<Arc<TargetLink>>,
    /// A random id that identifies this process as the holder of a lease.
    pub(crate) holder_id: u64,
    /// Cancelled at shutdown.
    pub(crate) shutdown: CancellationToken,
}

impl SenderContext {
    pub(crate) fn targets(&self) -> &ReplicationTargets {
        &self.gateway.settings().replication
    }

    /// Returns the link to `target`, if the operator lets `bucket` use it.
    pub(crate) fn allowed_link(&self, target: &str, bucket: &str) -> Option<&Arc<TargetLink>> {
        self.links
            .iter()
            .find(|link| link.target.name == target)
            .filter(|_| self.targets().allows_bucket(target, bucket))
    }
}

/// A leased bucket and one of its destinations.
pub(crate) struct ReplicationRoute {
    pub(crate) context: Arc<SenderContext>,
    pub(crate) group: GroupId,
    pub(crate) bucket: BucketRecord,
    pub(crate) destination: ReplicationDestination,
    pub(crate) link: Arc<TargetLink>,
    pub(crate) lease: QueueLease,
    /// When this process took the lease.
    pub(crate) leased_ms: UnixMillis,
    /// The owner that the destination must have, unless it is approved. Every request names it, because the bucket there
    /// can be deleted and created by someone else at any time.
    pub(crate) expected_owner: Option<HeaderValue>,
}

impl ReplicationRoute {
    /// Returns the id of the source bucket's incarnation.
    pub(crate) fn source_site(&self) -> SiteId {
        SiteId::for_bucket(&self.context.client.map(), self.bucket.id)
    }

    /// Starts a request for `key` in the destination bucket.
    pub(crate) fn build_request<'a>(&'a self, method: Method, key: &'a str) -> RemoteRequest<'a> {
        RemoteRequest { method, bucket: &self.destination.bucket, key, ..RemoteRequest::default() }
    }

    /// Starts a request for a subresource of a version, such as `tagging`.
    pub(crate) fn subresource_request<'a>(
        &'a self,
        method: Method,
        (key, version): CopyId<'a>,
        name: &'a str,
    ) -> RemoteRequest<'a> {
        let query = [Some((name, String::new())), version.map(|version| ("versionId", version.to_owned()))];
        RemoteRequest { query: query.into_iter().flatten().collect(), ..self.build_request(method, key) }
    }

    /// Adds [`Self::expected_owner`] to a request that is about to be sent.
    pub(crate) fn with_expected_owner<'a>(&self, mut request: RemoteRequest<'a>) -> RemoteRequest<'a> {
        request.headers.extend(self.expected_owner.clone().map(|owner| (EXPECTED_OWNER_HEADER, owner)));
        request
    }

    /// Sends a request without object data, once.
    pub(crate) async fn send_once(
        &self,
        request: &RemoteRequest<'_>,
        body: Vec<u8>,
    ) -> Result<Response, ReplicationFailure> {
        self.send_with_timeout(request, body, RESPONSE_TIMEOUT).await
    }

    /// Like [`Self::send_once`], with another timeout.
    pub(crate) async fn send_with_timeout(
        &self,
        request: &RemoteRequest<'_>,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response, ReplicationFailure> {
        let _permit = self.link.acquire_permit(0).await?;
        self.lease.ensure_held()?;
        Ok(self.link.store.send_once(&self.with_expected_owner(request.clone()), body, timeout).await?)
    }

    /// Returns the headers of a version of `key` at the destination, or of its current version. `None` if there is none.
    pub(crate) async fn head_at_destination(
        &self,
        key: &str,
        version: Option<&str>,
    ) -> Result<Option<HeaderMap>, ReplicationFailure> {
        let query = version.map(|version| ("versionId", version.to_owned())).into_iter().collect();
        match self.send_once(&RemoteRequest { query, ..self.build_request(Method::HEAD, key) }, Vec::new()).await {
            Ok(response) => Ok(Some(response.headers().clone())),
            // The response to a HEAD has no error code. A 404 may concern the bucket, and a 400 the region.
            Err(failure) if failure.has_status(StatusCode::NOT_FOUND) => self.probe_bucket().await.map(|()| None),
            Err(failure) if failure.has_status(StatusCode::BAD_REQUEST) => self.probe_bucket().await.and(Err(failure)),
            Err(failure) => Err(failure),
        }
    }

    /// Checks that the destination bucket exists. The client learns the target's region and software from the response.
    pub(crate) async fn probe_bucket(&self) -> Result<(), ReplicationFailure> {
        let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
        match self.send_once(&RemoteRequest { query, ..self.build_request(Method::GET, "") }, Vec::new()).await {
            Err(failure) if !failure.has_code("AccessDenied") => Err(failure),
            _ => Ok(()),
        }
    }
}

/// Returns the value of a response header as text.
pub(crate) fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(headers.get(name)?.to_str().ok()?.to_owned())
}
