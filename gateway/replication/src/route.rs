//! The state that the sender's tasks share, and the requests that they send to a destination.

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_core::gate::EXPECTED_OWNER;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::replication::Targets;
use cairn_gateway_remote::S3Request;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::record::BucketRecord;
use cairn_storage_api::meta::replication::Destination;
use cairn_storage_base::types::{GroupId, UnixMillis};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::Response;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::lease::Lease;
use crate::link::Link;

/// How long a target may take to respond to a request without object data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A key at the destination, and a version id unless the current version is meant.
pub(crate) type Place<'a> = (&'a str, Option<&'a str>);

/// The state of a process's sender.
pub(crate) struct Shared {
    pub(crate) gateway: Gateway,
    pub(crate) client: Client,
    pub(crate) links: Vec<Arc<Link>>,
    /// A random id that identifies this process as the holder of a lease.
    pub(crate) server: u64,
    /// Cancelled at shutdown.
    pub(crate) stop: CancellationToken,
}

impl Shared {
    pub(crate) fn targets(&self) -> &Targets {
        &self.gateway.settings().replication
    }

    /// Returns the link to `target`, if the operator lets `bucket` use it.
    pub(crate) fn link(&self, target: &str, bucket: &str) -> Option<&Arc<Link>> {
        self.links.iter().find(|link| link.target.name == target).filter(|_| self.targets().allows(target, bucket))
    }
}

/// A leased bucket and one of its destinations.
pub(crate) struct Route {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group: GroupId,
    pub(crate) bucket: BucketRecord,
    pub(crate) destination: Destination,
    pub(crate) link: Arc<Link>,
    pub(crate) lease: Lease,
    /// When this process took the lease.
    pub(crate) leased_ms: UnixMillis,
    /// The owner that the destination must have, unless it is approved. Every request names it, because the bucket there
    /// can be deleted and created by someone else at any time.
    pub(crate) expected_owner: Option<HeaderValue>,
}

impl Route {
    /// Returns the id of the source bucket's incarnation.
    pub(crate) fn site(&self) -> SiteId {
        SiteId::of(&self.shared.client.map(), self.bucket.id)
    }

    /// Starts a request for `key` in the destination bucket.
    pub(crate) fn request<'a>(&'a self, method: Method, key: &'a str) -> S3Request<'a> {
        S3Request { method, bucket: &self.destination.bucket, key, ..S3Request::default() }
    }

    /// Starts a request for a subresource of a version, such as `tagging`.
    pub(crate) fn subresource<'a>(&'a self, method: Method, (key, version): Place<'a>, name: &'a str) -> S3Request<'a> {
        let query = [Some((name, String::new())), version.map(|version| ("versionId", version.to_owned()))];
        S3Request { query: query.into_iter().flatten().collect(), ..self.request(method, key) }
    }

    /// Adds [`Self::expected_owner`] to a request that is about to be sent.
    pub(crate) fn with_expected_owner<'a>(&self, mut request: S3Request<'a>) -> S3Request<'a> {
        request.headers.extend(self.expected_owner.clone().map(|owner| (EXPECTED_OWNER, owner)));
        request
    }

    /// Sends a request without object data, once.
    pub(crate) async fn send(&self, request: &S3Request<'_>, body: Vec<u8>) -> Result<Response, Failure> {
        self.send_within(request, body, RESPONSE_TIMEOUT).await
    }

    /// Like [`Self::send`], with another timeout.
    pub(crate) async fn send_within(
        &self,
        request: &S3Request<'_>,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response, Failure> {
        let _permit = self.link.permit(0).await?;
        self.lease.check()?;
        Ok(self.link.store.send_once(&self.with_expected_owner(request.clone()), body, timeout).await?)
    }

    /// Returns the headers of a version of `key` at the destination, or of its current version. `None` if there is none.
    pub(crate) async fn head(&self, key: &str, version: Option<&str>) -> Result<Option<HeaderMap>, Failure> {
        let query = version.map(|version| ("versionId", version.to_owned())).into_iter().collect();
        match self.send(&S3Request { query, ..self.request(Method::HEAD, key) }, Vec::new()).await {
            Ok(response) => Ok(Some(response.headers().clone())),
            // The response to a HEAD has no error code. A 404 may concern the bucket, and a 400 the region.
            Err(failure) if failure.has_status(StatusCode::NOT_FOUND) => self.probe().await.map(|()| None),
            Err(failure) if failure.has_status(StatusCode::BAD_REQUEST) => self.probe().await.and(Err(failure)),
            Err(failure) => Err(failure),
        }
    }

    /// Checks that the destination bucket exists. The client learns the target's region and software from the response.
    pub(crate) async fn probe(&self) -> Result<(), Failure> {
        let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
        match self.send(&S3Request { query, ..self.request(Method::GET, "") }, Vec::new()).await {
            Err(failure) if !failure.has_code("AccessDenied") => Err(failure),
            _ => Ok(()),
        }
    }
}

/// Returns the value of a response header as text.
pub(crate) fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(headers.get(name)?.to_str().ok()?.to_owned())
}
