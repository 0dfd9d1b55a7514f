//! The floor of the gateway path: the same bytes over one bare TLS hop, without parsing at the proxy, metadata,
//! checksums or disks. `scripts/bench` runs it as the server `floor`. See docs/reference/performance.md.
//!
//!     floor origin LISTEN
//!     floor proxy LISTEN ORIGIN
//!
//! The proxy copies bytes between its clients' TCP connections and TLS connections to the origin, with the library,
//! cipher and buffer sizes of Cairn's internal network. The origin discards uploads, and responds to a download with as
//! many bytes from memory as the last upload had. That is all the S3 that `cairn bench put,get` needs.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use anyhow::{Context, Result, bail, ensure};
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::{any, get};
use axum::{Router, serve};
use cairn_storage::cluster::ClusterSecret;
use cairn_storage::types::now_ms;
use cairn_storage::wire::tls::{
    ClusterCa, ClusterTlsConfig, MEMBER_DNS_NAME, TLS_READ_BUFFER_LEN, TLS_WRITE_BUFFER_LEN,
};
use futures::{StreamExt, stream};
use http::{StatusCode, header};
use rand::RngCore;
use tokio::io::{BufReader, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const HTTP1: &[u8] = b"http/1.1";
/// The size of the proxy's buffers, and of the pieces of a download, in bytes.
const BUFFER_LEN: usize = 256 << 10;
/// The number of pieces that downloads are taken from: as many bytes as the benchmark's objects, so that they are no
/// more likely to be in the processor's cache.
const BUFFER_COUNT: usize = 512;

#[tokio::main]
async fn main() -> Result<()> {
    let secret = std::env::var("CAIRN_CLUSTER_SECRET").context("CAIRN_CLUSTER_SECRET is not set")?;
    let tls = ClusterCa::new(&ClusterSecret::new(&secret)?)?.issue_certificate(now_ms())?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, listen] if role == "origin" => run_origin(bind_loopback(listen).await?, &tls).await,
        [role, listen, origin] if role == "proxy" => {
            run_proxy(bind_loopback(listen).await?, origin.parse()?, &tls).await
        }
        _ => bail!("usage: floor origin LISTEN | floor proxy LISTEN ORIGIN"),
    }
}

async fn bind_loopback(address: &str) -> Result<TcpListener> {
    let address: SocketAddr = address.parse()?;
    ensure!(address.ip().is_loopback(), "the floor authenticates nobody, so it listens only on loopback");
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}

async fn run_proxy(listener: TcpListener, origin: SocketAddr, tls: &ClusterTlsConfig) -> Result<()> {
    let connector = TlsConnector::from(tls.client_config(HTTP1));
    loop {
        let (client, _) = listener.accept().await?;
        // A failure closes the client's connection, which the client reports.
        tokio::spawn(relay(client, origin, connector.clone()));
    }
}

async fn relay(mut client: TcpStream, origin: SocketAddr, connector: TlsConnector) -> Result<()> {
    client.set_nodelay(true)?;
    let stream = into_buffered(TcpStream::connect(origin).await?)?;
    let mut origin = connector.connect(MEMBER_DNS_NAME.try_into()?, stream).await?;
    origin.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BUFFER_LEN));
    copy_bidirectional_with_sizes(&mut client, &mut origin, BUFFER_LEN, BUFFER_LEN).await?;
    Ok(())
}

fn into_buffered(stream: TcpStream) -> io::Result<BufReader<TcpStream>> {
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(TLS_READ_BUFFER_LEN, stream))
}

struct OriginState {
    random_bytes: Bytes,
    /// The length of the last upload, in bytes.
    last_upload_len: AtomicUsize,
}

async fn run_origin(listener: TcpListener, tls: &ClusterTlsConfig) -> Result<()> {
    let mut random_bytes = vec![0; BUFFER_COUNT * BUFFER_LEN];
    rand::rng().fill_bytes(&mut random_bytes);
    let router = Router::new()
        .route("/{bucket}/{*key}", get(download).put(upload))
        .fallback(any("<ListBucketResult></ListBucketResult>"))
        .with_state(Arc::new(OriginState { random_bytes: random_bytes.into(), last_upload_len: AtomicUsize::new(0) }));
    Ok(serve(TlsListener(listener, TlsAcceptor::from(tls.server_config(&[HTTP1]))), router).await?)
}

async fn upload(State(state): State<Arc<OriginState>>, body: Body) -> Result<(), StatusCode> {
    let mut frames = body.into_data_stream();
    let mut len = 0;
    while let Some(frame) = frames.next().await {
        len += frame.map_err(|_| StatusCode::BAD_REQUEST)?.len();
    }
    state.last_upload_len.store(len, Relaxed);
    Ok(())
}

async fn download(State(state): State<Arc<OriginState>>) -> impl IntoResponse {
    let len = state.last_upload_len.load(Relaxed);
    let frame = move |offset: usize| {
        let start = rand::random_range(0..BUFFER_COUNT) * BUFFER_LEN;
        Ok::<_, Infallible>(state.random_bytes.slice(start..start + BUFFER_LEN.min(len - offset)))
    };
    (
        [(header::CONTENT_LENGTH, len.to_string())],
        Body::from_stream(stream::iter((0..len).step_by(BUFFER_LEN).map(frame))),
    )
}

struct TlsListener(TcpListener, TlsAcceptor);

impl serve::Listener for TlsListener {
    type Io = TlsStream<BufReader<TcpStream>>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, peer) = serve::Listener::accept(&mut self.0).await;
            match async { self.1.accept(into_buffered(stream)?).await }.await {
                Ok(mut stream) => {
                    stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BUFFER_LEN));
                    return (stream, peer);
                }
                Err(error) => eprintln!("floor: the TLS handshake with {peer} failed: {error}"),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
