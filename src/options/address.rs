//! Listening addresses, in the forms that users type: `127.0.0.1:9000`, `localhost:9000` and `:9000`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use socket2::{Domain, Socket, Type};

/// An address to listen on. `:PORT` means all interfaces, of both families if the host has them. A host name is
/// resolved once, preferring IPv4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenAddress(pub SocketAddr);

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self(address));
        }
        let parts = text.rsplit_once(':').filter(|(host, _)| !host.contains([':', '/', '[', ' ']));
        let (host, port) = parts.ok_or("expected HOST:PORT or :PORT, such as 127.0.0.1:9000")?;
        let port: u16 = port.parse().map_err(|_| "the port must be a number from 0 to 65535")?;
        let address = match host {
            "" if is_dual_stack() => (Ipv6Addr::UNSPECIFIED, port).into(),
            "" => (Ipv4Addr::UNSPECIFIED, port).into(),
            // Minimal containers have no hosts file.
            _ if host.eq_ignore_ascii_case("localhost") => (Ipv4Addr::LOCALHOST, port).into(),
            // The resolver would accept shorthands, and read `10.0.1` as 10.0.0.1.
            _ if host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => {
                return Err(format!("{host} is not an IP address"));
            }
            _ => {
                let candidates =
                    (host, port).to_socket_addrs().map_err(|error| format!("cannot resolve {host}: {error}"))?;
                candidates.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{host} has no IP address"))?
            }
        };
        Ok(Self(address))
    }
}

impl From<ListenAddress> for SocketAddr {
    fn from(address: ListenAddress) -> Self {
        address.0
    }
}

/// The address of the internal port. Here `:PORT` means IPv4 only, because the family decides which address the node
/// advertises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RpcListenAddress(pub SocketAddr);

impl FromStr for RpcListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ListenAddress(address) = text.parse()?;
        Ok(Self(if text.starts_with(':') { (Ipv4Addr::UNSPECIFIED, address.port()).into() } else { address }))
    }
}

/// Returns whether a listener on `[::]` accepts both families. The kernel may lack IPv6, or have `bindv6only` set.
fn is_dual_stack() -> bool {
    matches!(Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| socket.only_v6()), Ok(false))
}

/// Returns the address at which this machine reaches `listener`. It prefers IPv4, because many containers lack `::1`.
pub fn local_address(listener: SocketAddr) -> SocketAddr {
    if !listener.ip().is_unspecified() {
        listener
    } else if listener.is_ipv4() || is_dual_stack() {
        (Ipv4Addr::LOCALHOST, listener.port()).into()
    } else {
        (Ipv6Addr::LOCALHOST, listener.port()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_means_all_interfaces_and_localhost_means_loopback() {
        for (text, address) in [
            (":9000", if is_dual_stack() { "[::]:9000" } else { "0.0.0.0:9000" }),
            ("0.0.0.0:9000", "0.0.0.0:9000"),
            ("localhost:9000", "127.0.0.1:9000"),
            ("LOCALHOST:0", "127.0.0.1:0"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("[::]:80", "[::]:80"),
        ] {
            assert_eq!(text.parse::<ListenAddress>().unwrap().0.to_string(), address);
        }
    }

    #[test]
    fn the_internal_port_uses_ipv6_only_on_request() {
        for (text, address) in [(":9001", "0.0.0.0:9001"), ("[::]:9001", "[::]:9001")] {
            assert_eq!(text.parse::<RpcListenAddress>().unwrap().0.to_string(), address);
        }
    }

    #[test]
    fn malformed_addresses_are_refused() {
        for text in ["", "9000", ":", ":65536", ":http", "localhost", "::1:9000", "http://localhost:9000", "10.0.1:80"]
        {
            assert!(text.parse::<ListenAddress>().is_err(), "{text}");
        }
    }
}
