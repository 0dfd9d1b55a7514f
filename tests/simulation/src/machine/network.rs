//! The network between hosts. It carries whole requests and responses, which may overtake each other.
//!
//! Connections behave like HTTP/2 over TCP: blocked messages are retransmitted, a silent connection is closed, a killed
//! process resets its connections, and dropping a request cancels its handler.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use cairn_storage_net::simulated::{self, IdentifyCaller};
use cairn_storage_net::wire::protocol::{PING_INTERVAL, PING_TIMEOUT};
use futures::future::BoxFuture;
use http::{Request, Response, header};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tower::ServiceExt;

use super::journal;
use super::scheduler::{self, HostId, ReplyOnDrop, SimPid, now};

const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Shorter messages share a link's bandwidth instead of queueing behind long ones.
const MIN_QUEUED_LEN: usize = 8 << 10;

/// The latency and bandwidth of a link or a disk.
#[derive(Debug, Clone, Copy)]
pub struct TransferSpeed {
    pub latency: Duration,
    pub bytes_per_second: u64,
}

impl TransferSpeed {
    /// Returns how long `len` bytes take behind the transfers that end at `busy_until`, and adds them to those.
    pub fn reserve_transfer(self, len: usize, busy_until: &mut Duration) -> Duration {
        let transfer = Duration::from_nanos(len as u64 * 1_000_000_000 / self.bytes_per_second);
        *busy_until = now().max(*busy_until) + transfer;
        let transfer = if len < MIN_QUEUED_LEN { transfer } else { *busy_until - now() };
        transfer + self.latency.mul_f64(rand::random_range(0.8..1.5))
    }
}

#[derive(Debug, Clone, Copy)]
pub enum NetworkEffect {
    Block,
    Slow(TransferSpeed),
    /// One message in this many is lost, which fails its request.
    Lose(u32),
    /// One message in five is delayed by up to this long.
    Delay(Duration),
}

struct NetworkRule {
    /// Selects connections by their client and their server.
    applies: Box<dyn Fn(HostId, HostId) -> bool + Send>,
    effect: NetworkEffect,
}

#[derive(Clone)]
struct SimListener {
    process: SimPid,
    router: Router,
    identify: IdentifyCaller,
}

pub static LINK_SPEED: OnceLock<TransferSpeed> = OnceLock::new();
static RULES: Mutex<BTreeMap<u64, NetworkRule>> = Mutex::new(BTreeMap::new());
static BUSY_UNTIL: Mutex<BTreeMap<(HostId, HostId), Duration>> = Mutex::new(BTreeMap::new());
/// Each listener has a unique number, to which its connections belong.
static LISTENERS: Mutex<BTreeMap<HostId, (u64, SimListener)>> = Mutex::new(BTreeMap::new());
/// See [`pause_before_sending`].
static BREAKPOINT: Mutex<Option<Vec<Vec<u8>>>> = Mutex::new(None);

/// Returns a host's address, from the range that is reserved for documentation.
pub fn host_address(host: HostId) -> SocketAddr {
    ([192, 0, 2, host as u8], 9001).into()
}

/// Applies `effect` to the connections that `applies` selects by their client and server, for `duration`.
pub async fn inject_network_fault(
    effect: NetworkEffect,
    duration: Duration,
    applies: impl Fn(HostId, HostId) -> bool + Send + 'static,
) {
    let id = rand::random();
    RULES.lock().insert(id, NetworkRule { applies: Box::new(applies), effect });
    tokio::time::sleep(duration).await;
    RULES.lock().remove(&id);
}

/// Pauses the next process that sends a request with all these byte strings. The request leaves when the process resumes.
pub fn pause_before_sending(patterns: Vec<Vec<u8>>) {
    *BREAKPOINT.lock() = Some(patterns);
}

fn hits_breakpoint(body: &[u8]) -> bool {
    let contains = |pattern: &Vec<u8>| body.windows(pattern.len()).any(|window| window == pattern);
    BREAKPOINT.lock().take_if(|patterns| patterns.iter().all(contains)).is_some()
}

fn effects_between(client: HostId, server: HostId) -> Vec<NetworkEffect> {
    let is_off = [client, server].into_iter().any(|host| scheduler::lock_host(host).is_off);
    let rules = RULES.lock();
    let matching = rules.values().filter(|rule| client != server && (rule.applies)(client, server));
    matching.map(|rule| rule.effect).chain(is_off.then_some(NetworkEffect::Block)).collect()
}

fn is_blocked(client: HostId, server: HostId) -> bool {
    effects_between(client, server).iter().any(|effect| matches!(effect, NetworkEffect::Block))
}

pub struct SimNetwork;

impl simulated::SimulatedNetwork for SimNetwork {
    fn listen(&self, _: SocketAddr, router: Router, identify: IdentifyCaller) -> BoxFuture<'static, ()> {
        let process = scheduler::current_process();
        let id = rand::random();
        let _replaced = LISTENERS.lock().insert(process.host, (id, SimListener { process, router, identify }));
        let close = ReplyOnDrop::<()>::new(move |_| {
            let _closed = LISTENERS.lock().extract_if(.., |_, (other, _)| *other == id).next();
        });
        Box::pin(async move {
            let _close = close;
            std::future::pending().await
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn simulated::SimulatedConnection>>> {
        Box::pin(async move {
            let IpAddr::V4(ip) = address.ip() else { return Err(ErrorKind::NetworkUnreachable.into()) };
            let client = scheduler::current_process();
            let host = ip.octets()[3].into();
            while is_blocked(client.host, host) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            // The round trips of TCP and TLS.
            scheduler::sleep_exactly(LINK_SPEED.wait().latency * 4).await;
            let (listener, server) =
                LISTENERS.lock().get(&host).map(|(id, it)| (*id, it.process)).ok_or(ErrorKind::ConnectionRefused)?;
            Ok(Box::new(SimConnection { client, server, listener, silent_since: Arc::default() }) as _)
        })
    }
}

#[derive(Clone)]
struct SimConnection {
    client: SimPid,
    server: SimPid,
    listener: u64,
    silent_since: Arc<Mutex<Option<Duration>>>,
}

impl SimConnection {
    fn listener(&self) -> Option<SimListener> {
        LISTENERS.lock().get(&self.server.host).filter(|(id, _)| *id == self.listener).map(|(_, it)| it.clone())
    }

    fn has_timed_out(&self) -> bool {
        let mut since = self.silent_since.lock();
        let has_timed_out = since.is_some_and(|since| now() >= since + PING_INTERVAL + PING_TIMEOUT);
        let is_silent = has_timed_out || self.server.is_paused() || is_blocked(self.client.host, self.server.host);
        *since = is_silent.then(|| since.unwrap_or(now()));
        has_timed_out
    }

    /// Sends a message to one end. `on_arrival` runs there, and learns whether the message was lost.
    fn transmit(self, to: SimPid, len: usize, on_arrival: Box<dyn FnOnce(bool) + Send>) {
        let mut speed = *LINK_SPEED.wait();
        let mut extra_delay = Duration::ZERO;
        let mut is_lost = false;
        for effect in effects_between(self.client.host, self.server.host) {
            match effect {
                NetworkEffect::Block if self.has_timed_out() => return,
                NetworkEffect::Block => {
                    return scheduler::schedule(RETRANSMIT_DELAY, None, move || self.transmit(to, len, on_arrival));
                }
                NetworkEffect::Slow(slow) => speed = slow,
                NetworkEffect::Lose(one_in) => is_lost |= rand::random_ratio(1, one_in),
                NetworkEffect::Delay(max_delay) if rand::random_ratio(1, 5) => {
                    extra_delay += max_delay.mul_f64(rand::random())
                }
                NetworkEffect::Delay(_) => {}
            }
        }
        let from = if to == self.server { self.client } else { self.server };
        let time = speed.reserve_transfer(len, BUSY_UNTIL.lock().entry((from.host, to.host)).or_default());
        scheduler::schedule(time + extra_delay, Some(to), move || on_arrival(is_lost));
    }

    /// Starts the handler of a request, in the server's process.
    fn spawn_handler(&self, mut request: Request<Body>, reply: ReplyOnDrop<Response<Body>>) -> Option<AbortHandle> {
        let SimListener { router, identify, .. } = self.listener()?;
        let caller = host_address(self.client.host).ip();
        let uri = request.uri().clone();
        let len = body_len(request.body());
        identify(request.extensions_mut(), caller);
        request.headers_mut().insert(header::CONTENT_LENGTH, len.into());
        let handler = tokio::spawn(async move {
            let Ok(response) = router.oneshot(request).await;
            let (head, body) = response.into_parts();
            let Ok(body) = axum::body::to_bytes(body, usize::MAX).await else { return };
            scheduler::add_to_digest((uri.path(), len, head.status, body.len()));
            journal::print(3, format_args!("{caller} {uri} {len} bytes: {}, {} bytes", head.status, body.len()));
            // A copy, because the original holds the server's memory.
            reply.send(Response::from_parts(head, body.to_vec().into()));
        });
        Some(handler.abort_handle())
    }

    async fn exchange(&self, request: Request<Body>) -> Option<Response<Body>> {
        let (sender, mut response) = oneshot::channel();
        let client = self.client;
        let server = self.server;
        let this = self.clone();
        let reply = ReplyOnDrop::new(move |response: Option<Response<Body>>| {
            let len = response.as_ref().map_or(0, |response| body_len(response.body()));
            this.transmit(client, len, Box::new(|is_lost| drop(sender.send(response.filter(|_| !is_lost)))));
        });
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.ok()?.to_vec();
        let handler = Arc::new(Mutex::new(None));
        let must_pause = hits_breakpoint(&body);
        let len = body.len();
        let this = self.clone();
        let started = handler.clone();
        let on_arrival = move |is_lost: bool| {
            if !is_lost {
                *started.lock() = this.spawn_handler(Request::from_parts(head, body.into()), reply);
            }
        };
        let this = self.clone();
        let transmit = move || this.transmit(server, len, Box::new(on_arrival));
        if must_pause {
            scheduler::pause(client.host);
            scheduler::schedule(Duration::ZERO, Some(client), transmit);
        } else {
            transmit();
        }
        let this = self.clone();
        let finished = ReplyOnDrop::new(move |finished| {
            if finished.is_none() {
                this.transmit(server, 0, Box::new(move |_| handler.lock().iter().for_each(AbortHandle::abort)));
            }
        });
        while !self.has_timed_out() {
            if let Ok(response) = tokio::time::timeout(PING_INTERVAL, &mut response).await {
                finished.send(());
                return response.ok()?;
            }
        }
        None
    }
}

impl simulated::SimulatedConnection for SimConnection {
    fn send(&self, request: Request<Body>) -> BoxFuture<'_, io::Result<Response<Body>>> {
        Box::pin(async { self.exchange(request).await.ok_or(ErrorKind::ConnectionReset.into()) })
    }

    fn is_closed(&self) -> bool {
        self.has_timed_out() || (self.listener().is_none() && !is_blocked(self.client.host, self.server.host))
    }
}

fn body_len(body: &Body) -> usize {
    body.size_hint().lower() as usize
}
