//! The gateway's latest requests, for the console.
//!
//! Refusals are always kept, so that their reasons can be looked up afterwards. Other requests are kept only while
//! someone watches, because tracing them costs time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_gateway_admin_types::trace::TracedRequest;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The length of each of the two lists. A request takes about 500 bytes, and at most 10 KiB.
const MAX_KEPT_REQUESTS: usize = 200;
/// How long requests are traced after the last call of [`RecentRequests::watch`]. A page in a hidden tab does not
/// refresh, and its reader may be repeating a request in another window.
const WATCH_DURATION: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct RecentRequests {
    state: Mutex<RecentState>,
    /// Whether `watched_until` is set. Every request reads this, so it needs no lock.
    is_watched: AtomicBool,
}

#[derive(Default)]
struct RecentState {
    lists: RecentRequestsView,
    watched_until: Option<Instant>,
}

/// Both lists have the newest request first.
#[derive(Clone, Default)]
pub struct RecentRequestsView {
    /// The requests that got 403.
    pub refused: VecDeque<Arc<TracedRequest>>,
    /// The requests of any outcome, since watching began.
    pub all: VecDeque<Arc<TracedRequest>>,
}

impl RecentRequests {
    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Returns the latest requests, and has the gateway trace all requests for the next few minutes.
    pub fn watch(&self) -> RecentRequestsView {
        let mut state = self.state.lock();
        state.watched_until = Some(Instant::now() + WATCH_DURATION);
        self.is_watched.store(true, Ordering::Relaxed);
        state.lists.clone()
    }

    pub fn record(&self, request: &Arc<TracedRequest>) {
        let is_refused = request.status == Some(StatusCode::FORBIDDEN.as_u16());
        if !is_refused && !self.is_watched() {
            return;
        }
        let mut state = self.state.lock();
        if state.watched_until.take_if(|until| *until <= Instant::now()).is_some() {
            self.is_watched.store(false, Ordering::Relaxed);
            // The next viewer must not take these for the latest requests.
            state.lists.all.clear();
        }
        if is_refused {
            push_newest(&mut state.lists.refused, request);
        }
        let is_console_file =
            request.bucket == "_cairn" && request.key.starts_with("console") && request.reason.is_none();
        if state.watched_until.is_some() && !is_console_file {
            push_newest(&mut state.lists.all, request);
        }
    }
}

fn push_newest(list: &mut VecDeque<Arc<TracedRequest>>, request: &Arc<TracedRequest>) {
    list.truncate(MAX_KEPT_REQUESTS - 1);
    list.push_front(request.clone());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(recent: &RecentRequests, key: &str, status: u16) {
        recent.record(&Arc::new(TracedRequest {
            key: key.to_owned(),
            status: Some(status),
            ..TracedRequest::default()
        }));
    }

    fn keys(list: &VecDeque<Arc<TracedRequest>>) -> Vec<&str> {
        list.iter().map(|request| request.key.as_str()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_refusals_are_kept_while_nobody_watches() {
        let recent = RecentRequests::default();
        record(&recent, "refused", 403);
        record(&recent, "unwatched", 200);
        recent.watch();
        record(&recent, "watched", 200);
        let view = recent.watch();
        assert_eq!((keys(&view.refused), keys(&view.all)), (vec!["refused"], vec!["watched"]));

        tokio::time::advance(WATCH_DURATION).await;
        record(&recent, "late", 200);
        assert!(!recent.is_watched());
        let view = recent.watch();
        assert_eq!((keys(&view.refused), keys(&view.all)), (vec!["refused"], vec![]));
    }

    #[test]
    fn the_lists_are_bounded_and_successes_do_not_displace_refusals() {
        let recent = RecentRequests::default();
        recent.watch();
        record(&recent, "refused", 403);
        (0..=MAX_KEPT_REQUESTS).for_each(|number| record(&recent, &number.to_string(), 200));
        let view = recent.watch();
        assert_eq!(keys(&view.refused), ["refused"]);
        assert_eq!((view.all.len(), keys(&view.all)[0]), (MAX_KEPT_REQUESTS, "200"));
    }
}
