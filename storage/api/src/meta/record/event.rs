//! Bucket events, and the queues and feeds that hold them until delivery.

use cairn_storage_base::types::{BucketId, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::ETag;

macro_rules! kinds {
    ($($kind:ident $(($of:ident))? $name:literal,)*) => {
        /// The type of an event. Encoded by position: add new variants at the end.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum EventKind { $($kind $(($of))?,)* }

        impl EventKind {
            pub const ALL: &[Self] = &[$(Self::$kind $(($of::NONE))?,)*];

            /// Returns the S3 event name.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$kind { .. } => $name,)* }
            }
        }
    };
}

kinds! {
    Put "s3:ObjectCreated:Put",
    Post "s3:ObjectCreated:Post",
    Copy "s3:ObjectCreated:Copy",
    CompleteUpload "s3:ObjectCreated:CompleteMultipartUpload",
    Delete "s3:ObjectRemoved:Delete",
    Mark "s3:ObjectRemoved:DeleteMarkerCreated",
    ExpireDelete "s3:LifecycleExpiration:Delete",
    ExpireMark "s3:LifecycleExpiration:DeleteMarkerCreated",
    PutTags "s3:ObjectTagging:Put",
    DeleteTags "s3:ObjectTagging:Delete",
    PutAcl "s3:ObjectAcl:Put",
    // Sent when a target is first configured. Rules do not subscribe to it.
    Test "s3:TestEvent",
    PutAnnotation(ChangedAnnotation) "s3:ObjectAnnotation:Put",
    DeleteAnnotation(ChangedAnnotation) "s3:ObjectAnnotation:Delete",
    Transition(TransitionTarget) "s3:LifecycleTransition",
    PutRetention "s3:ObjectRetention:Put",
}

/// The destination of a lifecycle transition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransitionTarget {
    /// The name of a storage class.
    pub class: String,
}

impl TransitionTarget {
    const NONE: Self = Self { class: String::new() };
}

/// The annotation that an event is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedAnnotation {
    pub name: String,
    /// The size in bytes and the ETag of the new content.
    pub content: Option<(u64, ETag)>,
}

impl ChangedAnnotation {
    const NONE: Self = Self { name: String::new(), content: None };
}

/// How a command originated, which selects the event type where the command alone does not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventOrigin {
    #[default]
    Request,
    /// An HTML form.
    Form,
    /// A copy of another object's bytes.
    Copy,
    /// The bucket's lifecycle rules, not a request.
    Lifecycle,
}

/// The requester, as reported in events. Filled in by the gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventAuthor {
    pub way: EventOrigin,
    pub user: String,
    pub address: String,
    /// The id of the request.
    pub request: String,
}

/// One bucket event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketEvent {
    pub kind: EventKind,
    pub at_ms: UnixMillis,
    /// The Raft log position of the command that caused the event. Together with `ordinal`, the index within the
    /// command, it orders a key's events.
    pub place: VersionId,
    pub ordinal: u32,
    /// The bucket's name. `owner` and `region` are also the bucket's.
    pub bucket: String,
    pub owner: UserId,
    pub region: String,
    /// The object key; empty if the event concerns the bucket itself.
    pub key: String,
    /// The object's size and ETag after the event.
    pub object: Option<(u64, ETag)>,
    /// The version id; `None` for a null version.
    pub version: Option<VersionId>,
    /// The id of the notification rule that matched.
    pub rule: String,
    pub author: EventAuthor,
}

impl BucketEvent {
    pub fn id(&self) -> EventId {
        EventId { place: self.place, ordinal: self.ordinal, at_ms: self.at_ms }
    }
}

/// Identifies an event within its queue, where its number can change. The time distinguishes events that have the same
/// log position because the cluster was recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EventId {
    place: VersionId,
    ordinal: u32,
    at_ms: UnixMillis,
}

/// The queue of undelivered events for one notification target. Events are numbered consecutively.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventQueue {
    /// The number of the oldest event. `next` is the number that the next event gets.
    pub first: u64,
    pub next: u64,
    /// The total number of events dropped undelivered, because the queue was full or the target refused them.
    pub lost: u64,
    /// The id of the process that delivers the events. Its exclusive lease ends at `until_ms`.
    pub server: u64,
    pub until_ms: UnixMillis,
}

impl EventQueue {
    pub fn waiting_count(&self) -> u64 {
        self.next.saturating_sub(self.first)
    }
}

/// How long a bucket's [`EventFeed`] of recent events is kept after `Command::Listen`, in milliseconds of the state
/// machine's time.
pub const FEED_LEASE_MS: u64 = 2 * 60 * 1000;

/// The maximum number of buckets in one `Command::Listen` or `Query::Feeds`.
pub const MAX_FEEDS: usize = 1_000;

/// The recent events of a bucket that has listeners. Events are numbered consecutively.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventFeed {
    pub bucket: BucketId,
    /// The log index at which the feed's current, uninterrupted lease began. A cursor with another value is stale.
    pub began: u64,
    /// The number of the oldest event. `next` is the number that the next event gets.
    pub first: u64,
    pub next: u64,
    pub until_ms: UnixMillis,
}

/// How far a listener has read a [`EventFeed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    pub began: u64,
    pub next: u64,
}
