//! Listening addresses, in the forms that users type: `127.0.0.1:9000`, `localhost:9000` and `:9000`.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// An address to listen on. `:PORT` means all IPv4 interfaces. A host name is resolved once, preferring IPv4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address(pub SocketAddr);

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self(address));
        }
        let parts = text.rsplit_once(':').filter(|(host, _)| !host.contains([':', '/', '[', ' ']));
        let (host, port) = parts.ok_or("expected HOST:PORT or :PORT, such as 127.0.0.1:9000")?;
        let port: u16 = port.parse().map_err(|_| "the port must be a number from 0 to 65535")?;
        let address = match host {
            "" => (Ipv4Addr::UNSPECIFIED, port).into(),
            // Minimal containers have no hosts file.
            _ if host.eq_ignore_ascii_case("localhost") => (Ipv4Addr::LOCALHOST, port).into(),
            // The resolver would accept shorthands, and read `10.0.1` as 10.0.0.1.
            _ if host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => {
                return Err(format!("{host} is not an IP address"));
            }
            _ => {
                let found =
                    (host, port).to_socket_addrs().map_err(|error| format!("cannot resolve {host}: {error}"))?;
                found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{host} has no IP address"))?
            }
        };
        Ok(Self(address))
    }
}

impl From<Address> for SocketAddr {
    fn from(address: Address) -> Self {
        address.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_means_all_interfaces_and_localhost_means_loopback() {
        for (text, address) in [
            (":9000", "0.0.0.0:9000"),
            ("localhost:9000", "127.0.0.1:9000"),
            ("LOCALHOST:0", "127.0.0.1:0"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("[::]:80", "[::]:80"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().0.to_string(), address);
        }
    }

    #[test]
    fn malformed_addresses_are_refused() {
        for text in ["", "9000", ":", ":65536", ":http", "localhost", "::1:9000", "http://localhost:9000", "10.0.1:80"]
        {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
