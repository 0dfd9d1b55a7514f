//! Determines a request's origin: the client's address, and whether the client used TLS. Does no I/O.
//!
//! Any client can send `X-Forwarded-For` and `X-Forwarded-Proto`, so they are trusted only from proxies that the
//! operator has configured. RFC 7239's `Forwarded` is never trusted: a proxy that sets the other two headers passes on
//! whatever the client put in it.
//!
//! The one exception is the `Location` of a completed multipart upload, which repeats what the client sent.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use cairn_gateway_policy::IpNetwork;
use http::{HeaderMap, HeaderName};

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";
/// The header in which the server records the connection's TLS version. On a TLS connection the server overwrites
/// whatever the client sent under this name, and on other connections the header is ignored.
pub const TLS_VERSION_HEADER: HeaderName = HeaderName::from_static("x-cairn-tls-version");

/// Maximum number of `X-Forwarded-For` entries examined, from the end. No real proxy chain is longer.
const MAX_FORWARDED_HOPS: usize = 32;

/// The remote end of a request's connection. Stored in the request's extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemotePeer {
    pub address: IpAddr,
    /// Whether the connection is TLS.
    pub secure: bool,
}

impl RemotePeer {
    /// Returns the client's TLS version, `1.2` or `1.3`. Returns `None` without TLS, and behind a trusted proxy, where
    /// the version is unknown.
    pub fn client_tls_version(self, headers: &HeaderMap, trusted_proxies: &[IpNetwork]) -> Option<&'static str> {
        let is_proxy = trusted_proxies.iter().any(|network| network.contains(self.address.to_canonical()));
        let version = headers.get(TLS_VERSION_HEADER).filter(|_| self.secure && !is_proxy)?;
        ["1.2", "1.3"].into_iter().find(|known| version == known)
    }
}

/// The client that a request came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOrigin {
    /// The client's address. An IPv4-mapped IPv6 address is converted to IPv4.
    pub address: IpAddr,
    /// Whether the client used TLS, either directly or as reported by a trusted proxy.
    pub secure: bool,
}

impl ClientOrigin {
    /// Determines the client from the connection's `peer` and the forwarding headers. Each proxy appends its peer to
    /// `X-Forwarded-For`, so the client is the last address that is not a trusted proxy. Earlier entries may be forged.
    /// If the list runs out first, or has an invalid entry, the farthest proxy counts as the client. The address is
    /// therefore always one that was observed, never one that the client supplied.
    ///
    /// Behind a trusted proxy, `secure` requires every value of `X-Forwarded-Proto` to be `https`. If proxies append to
    /// the header, any plaintext hop shows, and a client can only make its request appear less secure than it is.
    pub fn resolve(peer: RemotePeer, headers: &HeaderMap, trusted_proxies: &[IpNetwork]) -> Self {
        let is_trusted = |address: IpAddr| trusted_proxies.iter().any(|network| network.contains(address));
        let mut address = peer.address.to_canonical();
        if !is_trusted(address) {
            return Self { address, secure: peer.secure };
        }
        let mut hops =
            header_entries(headers, FORWARDED_FOR).rev().take(MAX_FORWARDED_HOPS).map_while(parse_forwarded_address);
        while is_trusted(address) {
            let Some(previous_hop) = hops.next() else { break };
            address = previous_hop;
        }
        let is_tls = |scheme: &[u8]| scheme.eq_ignore_ascii_case(b"https");
        let mut schemes = header_entries(headers, FORWARDED_PROTO);
        let secure = schemes.next().is_some_and(is_tls) && schemes.all(is_tls);
        Self { address, secure }
    }
}

/// Returns the address that per-client limits apply to. For IPv6 this is the /64 prefix, because one client controls at
/// least a whole /64.
pub fn client_limit_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Returns the comma-separated entries of a header, in order, across all of its lines.
fn header_entries<'h>(headers: &'h HeaderMap, name: &str) -> impl DoubleEndedIterator<Item = &'h [u8]> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Parses an `X-Forwarded-For` entry: `203.0.113.7`, `203.0.113.7:567`, `2001:db8::1`, `[2001:db8::1]` or
/// `[2001:db8::1]:567`.
fn parse_forwarded_address(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?;
    let bracketed = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    let address = match bracketed {
        Some(text) => text.parse::<Ipv6Addr>().ok().map(IpAddr::from),
        None => text.parse().ok().or_else(|| text.parse().ok().map(|with_port: SocketAddr| with_port.ip())),
    };
    address.as_ref().map(IpAddr::to_canonical)
}

#[cfg(test)]
#[path = "origin_test.rs"]
mod tests;
