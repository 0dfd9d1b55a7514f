//! Streams bucket events to one listening client. A bucket's Raft group keeps a feed of the bucket's recent events
//! while a listener holds a lease on that feed. The listener reads feeds only as fast as the client consumes events, so
//! nothing is buffered here. The client is re-authorized periodically and after each read that returns events.
//!
//! The stream has, in order, every matching write that starts after the response headers arrive. It ends at shutdown,
//! when the bucket is deleted, or when the client loses permission. It is aborted if events may have been missed: the
//! client fell 10,000 events behind (counted before filters), or a group does not respond or has full disks.
//!
//! A feed's lease expires within two minutes after its last listener leaves. Creating or removing a feed counts as a
//! change of the bucket's settings, so a lifecycle scan in progress pauses and resumes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gate::{self, AuthorizedPass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_events::message;
use cairn_gateway_events::notification::{EventNotification, METADATA_LOOKUP_TIMEOUT};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::notification::NotificationRule;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{BucketEvent, DirectoryEntry, FEED_LEASE_MS, FeedCursor, MAX_FEEDS};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{BucketId, GroupId, UserId};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::object::metadata::{self, rejection_to_error};

/// Delay before the next read, after one that reached the end of every bucket's event feed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often an idle listener is re-authorized and its buckets are looked up again.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(2);

const LEASE_RENEW_INTERVAL: Duration = Duration::from_millis(FEED_LEASE_MS / 4);

/// Maximum number of events read from a Raft group at once.
const MAX_EVENTS_PER_READ: u32 = 200;

/// Re-authenticates a request: returns the caller that its credentials identify now, or an error if the credentials are
/// no longer valid.
pub type Reauthenticate = Box<dyn Fn() -> BoxFuture<'static, Result<Caller, S3Error>> + Send + Sync>;

/// A client's event filter and keep-alive settings.
pub(crate) struct EventSubscription {
    pub rule: NotificationRule,
    /// The bytes sent at the start and after each idle period.
    pub keep_alive_bytes: &'static [u8],
    /// The length of an idle period.
    pub keep_alive_interval: Duration,
}

/// The read position in each bucket's event feed, by Raft group. `None` if the feed has not been read yet.
type FeedCursors = BTreeMap<GroupId, BTreeMap<BucketId, Option<FeedCursor>>>;

pub(crate) struct EventListener {
    gateway: Gateway,
    pass: AuthorizedPass,
    /// The user for whom this listener counts toward the per-user limit on listeners.
    user: UserId,
    request: GatewayRequest,
    subscription: EventSubscription,
    cursors: FeedCursors,
    last_check: Instant,
    last_renewal: Instant,
    is_behind: bool,
}

/// Response extension holding a listener, which becomes the body once the middleware supplies an [`Reauthenticate`].
#[derive(Clone)]
pub struct PendingEventStream(Arc<Mutex<Option<EventListener>>>);

impl PendingEventStream {
    /// Returns the event stream. It ends on shutdown or when the client loses access, and fails rather than skip
    /// events.
    pub fn into_body(self, reauthenticate: Reauthenticate) -> Body {
        let Some(listener) = self.0.lock().take() else { return Body::empty() };
        let shutdown = listener.gateway.listeners().closing.clone().cancelled_owned();
        let first = stream::iter([Ok(listener.subscription.keep_alive_bytes.to_vec())]);
        let rest = stream::try_unfold((listener, reauthenticate), |(mut listener, reauthenticate)| async move {
            match Box::pin(listener.await_event_lines_or_keep_alive(&reauthenticate)).await {
                Ok(lines) => Ok(Some((lines, (listener, reauthenticate)))),
                Err(error) if is_access_lost(&error) => Ok(None),
                Err(error) => {
                    tracing::warn!(request_id = &*listener.request.id, %error, "aborted an event listener's stream");
                    Err(io::Error::other(error.to_string()))
                }
            }
        });
        Body::from_stream(first.chain(rest).take_until(shutdown))
    }
}

fn is_access_lost(error: &S3Error) -> bool {
    matches!(error.code, Code::AccessDenied | Code::NoSuchBucket | Code::InvalidAccessKeyId | Code::ExpiredToken)
}

/// Returns the error for a deleted bucket's last events, which cannot be authorized without the bucket's settings. The
/// code is deliberately one that `is_access_lost` does not match, so that the stream is aborted rather than ended
/// normally.
fn bucket_deleted_error() -> S3Error {
    S3Error::with_message(Code::SlowDown, "A bucket was deleted before its last events were sent.")
}

impl EventListener {
    /// Starts listening to the request's bucket or, if it names none, to all of the caller's buckets. The listener sees
    /// every write that starts after this returns.
    ///
    /// # Errors
    /// `SlowDown` if there are too many listeners, `InvalidRequest` for more than [`MAX_FEEDS`] buckets, or an
    /// authorization error.
    pub(crate) async fn start(
        gateway: &Gateway,
        pass: AuthorizedPass,
        mut request: GatewayRequest,
        subscription: EventSubscription,
    ) -> Result<PendingEventStream, S3Error> {
        let user = request.caller.id;
        gateway.listeners().register(user)?;
        // Detach the trail, so that the audit log keeps the decision that admitted the request.
        request.trail = AuditTrail::default();
        let mut listener = Self {
            gateway: gateway.clone(),
            pass,
            user,
            request: request.without_body(),
            subscription,
            cursors: BTreeMap::new(),
            last_check: Instant::now(),
            last_renewal: Instant::now(),
            is_behind: false,
        };
        listener.reauthorize_and_renew_feed_leases().await?;
        listener.read_events_and_advance_cursors().await?;
        Ok(PendingEventStream(Arc::new(Mutex::new(Some(listener)))))
    }

    /// Returns the next event lines for the client, or the keep-alive after an idle period.
    async fn await_event_lines_or_keep_alive(&mut self, reauthenticate: &Reauthenticate) -> Result<Vec<u8>, S3Error> {
        let started = Instant::now();
        let EventSubscription { keep_alive_bytes, keep_alive_interval, .. } = self.subscription;
        while started.elapsed() < keep_alive_interval {
            if !self.is_behind {
                sleep(POLL_INTERVAL).await;
            }
            if self.last_check.elapsed() >= REAUTHORIZE_INTERVAL {
                self.request.caller = reauthenticate().await?;
                self.reauthorize_and_renew_feed_leases().await?;
            }
            let new_events = self.read_events_and_advance_cursors().await?;
            if !new_events.is_empty() {
                self.request.caller = reauthenticate().await?;
            }
            let mut lines = Vec::new();
            for (bucket, events) in new_events {
                let name = events.first().map(|event| event.bucket.clone()).unwrap_or_default();
                match gate::authorize_bucket_listener(&self.gateway, &self.request, &name).await {
                    Ok(entry) if entry.id == bucket => {
                        for event in events {
                            let notification =
                                Box::pin(load_notification_for_listener(&self.gateway, &self.request, event)).await;
                            lines.extend(message::encode_for_listener(&notification));
                        }
                    }
                    // The name has been reused by a different bucket.
                    Ok(_) => return Err(bucket_deleted_error()),
                    Err(error) if error.code == Code::NoSuchBucket => return Err(bucket_deleted_error()),
                    Err(error) if self.request.bucket.is_empty() && is_access_lost(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
        Ok(keep_alive_bytes.to_vec())
    }

    /// Re-authorizes the listener, looks up its buckets, and starts or renews the leases on their event feeds.
    async fn reauthorize_and_renew_feed_leases(&mut self) -> Result<(), S3Error> {
        self.last_check = Instant::now();
        let is_due = self.last_renewal.elapsed() >= LEASE_RENEW_INTERVAL;
        let followed = self.take_followed_cursors(is_due).await?;
        // The remaining cursors belong to deleted buckets, whose feeds outlive them.
        self.cursors.retain(|_, cursors| !cursors.is_empty());
        self.is_behind = true;
        while self.is_behind {
            if !self.read_events_and_advance_cursors().await?.is_empty() {
                return Err(bucket_deleted_error());
            }
        }
        self.cursors = followed;
        if self.cursors.is_empty() && !self.request.bucket.is_empty() {
            return Err(no_such_bucket(&self.request.bucket));
        }
        for (group, cursors) in &self.cursors {
            if is_due || cursors.values().any(Option::is_none) {
                let command = Command::Listen { buckets: cursors.keys().copied().collect() };
                let result = self.gateway.client(self.pass).submit(*group, command).await?;
                result.map_err(|rejection| rejection_to_error(rejection, ""))?;
            }
        }
        if is_due {
            self.last_renewal = self.last_check;
        }
        Ok(())
    }

    /// Removes and returns the cursors of the buckets to keep following, leaving those of deleted buckets in
    /// `self.cursors`. A bucket that denies the caller is excluded, so that the lease on its event feed is neither
    /// started nor renewed.
    async fn take_followed_cursors(&mut self, is_renewal_due: bool) -> Result<FeedCursors, S3Error> {
        let names_bucket = !self.request.bucket.is_empty();
        let is_first = self.cursors.is_empty();
        let mut followed = FeedCursors::new();
        for entry in self.authorize_and_list_buckets().await? {
            let is_known = self.cursors.get(&entry.group).is_some_and(|cursors| cursors.contains_key(&entry.id));
            let is_followed = if names_bucket {
                // Do not follow a different bucket that has reused the name.
                is_known || is_first
            } else if is_known && !is_renewal_due {
                true
            } else {
                match gate::authorize_bucket_listener(&self.gateway, &self.request, &entry.name).await {
                    Ok(authorized) if authorized.id == entry.id => true,
                    Err(error) if error.code == Code::AccessDenied => false,
                    Err(error) if error.code != Code::NoSuchBucket => return Err(error),
                    _ => continue,
                }
            };
            let cursor = self.cursors.get_mut(&entry.group).and_then(|cursors| cursors.remove(&entry.id)?);
            if is_followed {
                followed.entry(entry.group).or_default().insert(entry.id, cursor);
            }
        }
        Ok(followed)
    }

    async fn authorize_and_list_buckets(&self) -> Result<Vec<Arc<DirectoryEntry>>, S3Error> {
        let GatewayRequest { bucket, caller, .. } = &self.request;
        if !bucket.is_empty() {
            return match gate::authorize_bucket_listener(&self.gateway, &self.request, bucket).await {
                Err(error) if error.code == Code::NoSuchBucket => Ok(Vec::new()),
                entry => Ok(vec![entry?]),
            };
        }
        let pass = gate::authorize_global_listener(&self.gateway, &self.request)?;
        let owner = (!caller.is_root()).then_some(caller.owner);
        let query = queries::DirectoryList { owner, prefix: String::new(), after: None, limit: MAX_FEEDS as u32 };
        match self.gateway.query_root_group(pass, query).await? {
            ListingPage { entries, more: false } => Ok(entries.into_iter().map(Arc::new).collect()),
            ListingPage { .. } => Err(S3Error::with_message(
                Code::InvalidRequest,
                format!("There are more than {MAX_FEEDS} buckets. Specify the bucket to listen to."),
            )),
        }
    }

    /// Reads the new events that match the filters, grouped by bucket.
    async fn read_events_and_advance_cursors(&mut self) -> Result<Vec<(BucketId, Vec<BucketEvent>)>, S3Error> {
        let mut new_events = Vec::new();
        self.is_behind = false;
        for (group, cursors) in &mut self.cursors {
            let query = queries::Feeds { cursors: cursors.clone().into_iter().collect(), limit: MAX_EVENTS_PER_READ };
            let feeds = self.gateway.client(self.pass).read(*group, query).await?;
            self.is_behind |=
                feeds.iter().flatten().map(|(_, events)| events.len()).sum::<usize>() >= MAX_EVENTS_PER_READ as usize;
            for ((bucket, cursor), feed) in cursors.iter_mut().zip(feeds) {
                let (next, mut events) = match feed {
                    Some(feed) => feed,
                    // The bucket is being deleted.
                    None if cursor.is_none() => continue,
                    None => {
                        return Err(S3Error::with_message(
                            Code::SlowDown,
                            "The listener has fallen too far behind. Events were missed; reconnect.",
                        ));
                    }
                };
                *cursor = Some(next);
                events.retain(|event| self.subscription.rule.matches_event(&event.kind, &event.key));
                if !events.is_empty() {
                    new_events.push((*bucket, events));
                }
            }
        }
        Ok(new_events)
    }
}

impl Drop for EventListener {
    fn drop(&mut self) {
        self.gateway.listeners().unregister(self.user);
    }
}

/// Builds the notification for an event. The object's metadata is included only if the listener may read the object.
async fn load_notification_for_listener(
    gateway: &Gateway,
    request: &GatewayRequest,
    event: BucketEvent,
) -> EventNotification {
    let look_up = async {
        event.object?;
        let version = event.version.map_or(RequestedVersion::Current, |id| RequestedVersion::Id(id.to_string()));
        let access = gate::authorize_event_object(gateway, request, &event.bucket, &event.key, version);
        let access = access.await.ok()?;
        let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await.ok()?;
        Some(sse::decrypt_metadata(&access, object, None).await.ok()?.record)
    };
    let record = timeout(METADATA_LOOKUP_TIMEOUT, look_up).await.ok().flatten();
    EventNotification::with_record_if_matching(event, record)
}

#[cfg(test)]
mod tests {
    use cairn_gateway_testing::{InMemoryCluster, root_test_pass};
    use cairn_storage_api::meta::Query;
    use cairn_storage_api::meta::QueryResponse;
    use cairn_storage_api::meta::record::BucketSetting;

    use super::*;

    #[tokio::test]
    async fn a_bucket_that_denies_the_listener_gets_no_feed() {
        let cluster = InMemoryCluster::new().await;
        let policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:ListenBucketNotification",
            "Resource": "arn:aws:s3:::bucket"}}"#;
        for (method, body, expected) in [("PUT", policy, 0), ("DELETE", "", 1)] {
            cluster.send(method, "/bucket?policy", &[], body).await.unwrap();
            cluster.send("GET", "/?events=s3:ObjectCreated:Put", &[], "").await.unwrap();
            let mut feeds = 0;
            for group in [GroupId(1), GroupId(2)] {
                let query = Query::BucketsWith { setting: BucketSetting::Listened };
                let response = cluster.gateway.client(root_test_pass()).query(group, query).await;
                let Ok(QueryResponse::Buckets(buckets)) = response else { panic!("buckets") };
                feeds += buckets.len();
            }
            assert_eq!(feeds, expected, "{method}");
        }
    }
}
