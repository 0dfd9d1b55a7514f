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
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gate::{self, Pass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::Request;
use cairn_gateway_events::message;
use cairn_gateway_events::notice::{LOOKUP_TIMEOUT, Notification};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::notification::Rule;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Cursor, DirectoryEntry, Event, FEED_LEASE_MS, MAX_FEEDS};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{BucketId, GroupId, UserId};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::object::group::{self, rejected};

/// Delay before the next read, after one that reached the end of every bucket's event feed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often an idle listener is re-authorized and its buckets are looked up again.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const RENEW_INTERVAL: Duration = Duration::from_millis(FEED_LEASE_MS / 4);

/// Maximum number of events read from a Raft group at once.
const BATCH: u32 = 200;

/// Re-authenticates a request: returns the caller that its credentials identify now, or an error if the credentials are
/// no longer valid.
pub type Identify = Box<dyn Fn() -> BoxFuture<'static, Result<Caller, S3Error>> + Send + Sync>;

/// A client's event filter and keep-alive settings.
pub(crate) struct Subscription {
    pub rule: Rule,
    /// The bytes sent at the start and after each idle period, and the length of that period.
    pub keep_alive: (&'static [u8], Duration),
}

/// The read position in each bucket's event feed, by Raft group. `None` if the feed has not been read yet.
type Cursors = BTreeMap<GroupId, BTreeMap<BucketId, Option<Cursor>>>;

pub(crate) struct Listener {
    gateway: Gateway,
    pass: Pass,
    /// The user for whom this listener counts toward the per-user limit on listeners.
    user: UserId,
    request: Request,
    subscription: Subscription,
    cursors: Cursors,
    checked: Instant,
    renewed: Instant,
    is_behind: bool,
}

/// Response extension holding a listener, which becomes the body once the middleware supplies an [`Identify`].
#[derive(Clone)]
pub struct Listening(Arc<Mutex<Option<Listener>>>);

impl Listening {
    /// Returns the event stream. It ends on shutdown or when the client loses access, and fails rather than skip
    /// events.
    pub fn into_body(self, identify: Identify) -> Body {
        let Some(listener) = self.0.lock().take() else { return Body::empty() };
        let closing = listener.gateway.listeners().closing.clone().cancelled_owned();
        let first = stream::iter([Ok(listener.subscription.keep_alive.0.to_vec())]);
        let rest = stream::try_unfold((listener, identify), |(mut listener, identify)| async move {
            match Box::pin(listener.next(&identify)).await {
                Ok(lines) => Ok(Some((lines, (listener, identify)))),
                Err(error) if is_refusal(&error) => Ok(None),
                Err(error) => {
                    tracing::warn!(request_id = &*listener.request.id, %error, "aborted an event listener's stream");
                    Err(io::Error::other(error.to_string()))
                }
            }
        });
        Body::from_stream(first.chain(rest).take_until(closing))
    }
}

fn is_refusal(error: &S3Error) -> bool {
    matches!(error.code, Code::AccessDenied | Code::NoSuchBucket | Code::InvalidAccessKeyId | Code::ExpiredToken)
}

/// Returns the error for a deleted bucket's last events, which cannot be authorized without the bucket's settings. The
/// code is deliberately one that `is_refusal` does not match, so that the stream is aborted rather than ended normally.
fn deleted_too_soon() -> S3Error {
    S3Error::with(Code::SlowDown, "A bucket was deleted before its last events were sent.")
}

impl Listener {
    /// Starts listening to the request's bucket or, if it names none, to all of the caller's buckets. The listener sees
    /// every write that starts after this returns.
    ///
    /// # Errors
    /// `SlowDown` if there are too many listeners, `InvalidRequest` for more than [`MAX_FEEDS`] buckets, or an
    /// authorization error.
    pub(crate) async fn start(
        gateway: &Gateway,
        pass: Pass,
        mut request: Request,
        subscription: Subscription,
    ) -> Result<Listening, S3Error> {
        let user = request.caller.id;
        gateway.listeners().add(user)?;
        // Detach the trail, so that the audit log keeps the decision that admitted the request.
        request.trail = Trail::default();
        let mut listener = Self {
            gateway: gateway.clone(),
            pass,
            user,
            request: request.without_body(),
            subscription,
            cursors: BTreeMap::new(),
            checked: Instant::now(),
            renewed: Instant::now(),
            is_behind: false,
        };
        listener.check().await?;
        listener.read().await?;
        Ok(Listening(Arc::new(Mutex::new(Some(listener)))))
    }

    /// Returns the next event lines for the client, or the keep-alive after an idle period.
    async fn next(&mut self, identify: &Identify) -> Result<Vec<u8>, S3Error> {
        let (begun, (keep_alive, silence)) = (Instant::now(), self.subscription.keep_alive);
        while begun.elapsed() < silence {
            if !self.is_behind {
                sleep(POLL_INTERVAL).await;
            }
            if self.checked.elapsed() >= CHECK_INTERVAL {
                self.request.caller = identify().await?;
                self.check().await?;
            }
            let found = self.read().await?;
            if !found.is_empty() {
                self.request.caller = identify().await?;
            }
            let mut lines = Vec::new();
            for (bucket, events) in found {
                let name = events.first().map(|event| event.bucket.clone()).unwrap_or_default();
                match gate::admit_listener(&self.gateway, &self.request, &name).await {
                    Ok(entry) if entry.id == bucket => {
                        for event in events {
                            let notice = Box::pin(notice(&self.gateway, &self.request, event)).await;
                            lines.extend(message::for_listener(&notice));
                        }
                    }
                    // The name has been reused by a different bucket.
                    Ok(_) => return Err(deleted_too_soon()),
                    Err(error) if error.code == Code::NoSuchBucket => return Err(deleted_too_soon()),
                    Err(error) if self.request.bucket.is_empty() && is_refusal(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
        Ok(keep_alive.to_vec())
    }

    /// Re-authorizes the listener, looks up its buckets, and starts or renews the leases on their event feeds.
    async fn check(&mut self) -> Result<(), S3Error> {
        self.checked = Instant::now();
        let is_due = self.renewed.elapsed() >= RENEW_INTERVAL;
        let kept = self.take_followed(is_due).await?;
        // The remaining cursors belong to deleted buckets, whose feeds outlive them.
        self.cursors.retain(|_, cursors| !cursors.is_empty());
        self.is_behind = true;
        while self.is_behind {
            if !self.read().await?.is_empty() {
                return Err(deleted_too_soon());
            }
        }
        self.cursors = kept;
        if self.cursors.is_empty() && !self.request.bucket.is_empty() {
            return Err(no_such_bucket(&self.request.bucket));
        }
        for (group, cursors) in &self.cursors {
            if is_due || cursors.values().any(Option::is_none) {
                let command = Command::Listen { buckets: cursors.keys().copied().collect() };
                let result = self.gateway.client(self.pass).submit(*group, command).await?;
                result.map_err(|rejection| rejected(rejection, ""))?;
            }
        }
        if is_due {
            self.renewed = self.checked;
        }
        Ok(())
    }

    /// Removes and returns the cursors of the buckets to keep following, leaving those of deleted buckets in
    /// `self.cursors`. A bucket that denies the caller is excluded, so that the lease on its event feed is neither
    /// started nor renewed.
    async fn take_followed(&mut self, renews: bool) -> Result<Cursors, S3Error> {
        let (is_named, is_first) = (!self.request.bucket.is_empty(), self.cursors.is_empty());
        let mut kept = Cursors::new();
        for entry in self.buckets().await? {
            let is_known = self.cursors.get(&entry.group).is_some_and(|cursors| cursors.contains_key(&entry.id));
            let is_followed = if is_named {
                // Do not follow a different bucket that has reused the name.
                is_known || is_first
            } else if is_known && !renews {
                true
            } else {
                match gate::admit_listener(&self.gateway, &self.request, &entry.name).await {
                    Ok(admitted) if admitted.id == entry.id => true,
                    Err(error) if error.code == Code::AccessDenied => false,
                    Err(error) if error.code != Code::NoSuchBucket => return Err(error),
                    _ => continue,
                }
            };
            let cursor = self.cursors.get_mut(&entry.group).and_then(|cursors| cursors.remove(&entry.id)?);
            if is_followed {
                kept.entry(entry.group).or_default().insert(entry.id, cursor);
            }
        }
        Ok(kept)
    }

    async fn buckets(&self) -> Result<Vec<Arc<DirectoryEntry>>, S3Error> {
        let Request { bucket, caller, .. } = &self.request;
        if !bucket.is_empty() {
            return match gate::admit_listener(&self.gateway, &self.request, bucket).await {
                Err(error) if error.code == Code::NoSuchBucket => Ok(Vec::new()),
                entry => Ok(vec![entry?]),
            };
        }
        let pass = gate::admit_listener_to_all(&self.gateway, &self.request)?;
        let owner = (!caller.is_root()).then_some(caller.owner);
        let query = queries::DirectoryList { owner, prefix: String::new(), after: None, limit: MAX_FEEDS as u32 };
        match self.gateway.read_root(pass, query).await? {
            Page { entries, more: false } => Ok(entries.into_iter().map(Arc::new).collect()),
            Page { .. } => Err(S3Error::with(
                Code::InvalidRequest,
                format!("There are more than {MAX_FEEDS} buckets. Specify the bucket to listen to."),
            )),
        }
    }

    /// Reads the new events that match the filters, grouped by bucket.
    async fn read(&mut self) -> Result<Vec<(BucketId, Vec<Event>)>, S3Error> {
        let mut found = Vec::new();
        self.is_behind = false;
        for (group, cursors) in &mut self.cursors {
            let query = queries::Feeds { cursors: cursors.clone().into_iter().collect(), limit: BATCH };
            let feeds = self.gateway.client(self.pass).read(*group, query).await?;
            self.is_behind |= feeds.iter().flatten().map(|(_, events)| events.len()).sum::<usize>() >= BATCH as usize;
            for ((bucket, cursor), feed) in cursors.iter_mut().zip(feeds) {
                let (next, mut events) = match feed {
                    Some(feed) => feed,
                    // The bucket is being deleted.
                    None if cursor.is_none() => continue,
                    None => {
                        return Err(S3Error::with(
                            Code::SlowDown,
                            "The listener has fallen too far behind. Events were missed; reconnect.",
                        ));
                    }
                };
                *cursor = Some(next);
                events.retain(|event| self.subscription.rule.is_about(&event.kind, &event.key));
                if !events.is_empty() {
                    found.push((*bucket, events));
                }
            }
        }
        Ok(found)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.gateway.listeners().remove(self.user);
    }
}

/// Builds the notification for an event. The object's metadata is included only if the listener may read the object.
async fn notice(gateway: &Gateway, request: &Request, event: Event) -> Notification {
    let look_up = async {
        event.object?;
        let version = event.version.map_or(Version::Current, |id| Version::Id(id.to_string()));
        let access = gate::authorize_event_object(gateway, request, &event.bucket, &event.key, version);
        let access = access.await.ok()?;
        let (_, object) = group::get(&access, Wanted::Nothing).await.ok()?;
        Some(sse::open_metadata(&access, object, None).await.ok()?.record)
    };
    let record = timeout(LOOKUP_TIMEOUT, look_up).await.ok().flatten();
    Notification::with(event, record)
}

#[cfg(test)]
mod tests {
    use cairn_gateway_testing::{Cluster, test_pass};
    use cairn_storage_api::meta::Answer;
    use cairn_storage_api::meta::Query;
    use cairn_storage_api::meta::record::Setting;

    use super::*;

    #[tokio::test]
    async fn a_bucket_that_denies_the_listener_gets_no_feed() {
        let cluster = Cluster::new().await;
        let policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:ListenBucketNotification",
            "Resource": "arn:aws:s3:::bucket"}}"#;
        for (method, body, expected) in [("PUT", policy, 0), ("DELETE", "", 1)] {
            cluster.send(method, "/bucket?policy", &[], body).await.unwrap();
            cluster.send("GET", "/?events=s3:ObjectCreated:Put", &[], "").await.unwrap();
            let mut feeds = 0;
            for group in [GroupId(1), GroupId(2)] {
                let query = Query::BucketsWith { setting: Setting::Listened };
                let answer = cluster.gateway.client(test_pass()).query(group, query).await;
                let Ok(Answer::Buckets(buckets)) = answer else { panic!("buckets") };
                feeds += buckets.len();
            }
            assert_eq!(feeds, expected, "{method}");
        }
    }
}
