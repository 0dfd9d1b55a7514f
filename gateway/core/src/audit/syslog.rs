//! Syslog sink for the audit log. Each line becomes one RFC 5424 message, sent as a datagram or, over TCP, with a
//! length prefix (RFC 6587, 3.4.1).

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::xml::format_rfc_3339;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, lookup_host};
use tokio::time::timeout;

use super::{AuditSink, invalid_input, now_ms};

/// The syslog priority of every message: facility 13 (log audit), severity 6 (informational).
const SYSLOG_PRIORITY: u8 = 13 * 8 + 6;

/// Timeout for connecting, and for sending one message.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
enum SyslogAddress {
    Udp(String),
    Tcp(String),
    Unix(PathBuf),
}

enum SyslogSocket {
    Udp(UdpSocket),
    Tcp(TcpStream),
    Unix(UnixDatagram),
}

pub(super) struct SyslogSink {
    address: SyslogAddress,
    /// The header fields after the timestamp: host name, application, process id, message id and empty structured data.
    header_fields: String,
    socket: Option<SyslogSocket>,
}

impl SyslogSink {
    pub(super) fn new(address: &str, host_name: &str) -> io::Result<Self> {
        let has_port = |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let address = match address.split_once(':') {
            Some(("unix", path)) if path.starts_with('/') => SyslogAddress::Unix(path.into()),
            Some(("udp", rest)) if has_port(rest) => SyslogAddress::Udp(rest.trim_start_matches('/').to_owned()),
            Some(("tcp", rest)) if has_port(rest) => SyslogAddress::Tcp(rest.trim_start_matches('/').to_owned()),
            _ => {
                return Err(invalid_input(
                    "the audit log's syslog address must be udp://HOST:PORT, tcp://HOST:PORT or unix:PATH",
                ));
            }
        };
        let host_name: String = host_name.chars().filter(char::is_ascii_graphic).take(255).collect();
        let host_name = if host_name.is_empty() { "-" } else { &host_name };
        Ok(Self { address, header_fields: format!("{host_name} cairn {} audit -", std::process::id()), socket: None })
    }

    fn format_message(&self, line: &[u8]) -> Vec<u8> {
        let mut message =
            format!("<{SYSLOG_PRIORITY}>1 {} {} ", format_rfc_3339(now_ms()), self.header_fields).into_bytes();
        message.extend_from_slice(line.trim_ascii_end());
        if matches!(self.address, SyslogAddress::Tcp(_)) {
            message.splice(..0, format!("{} ", message.len()).into_bytes());
        }
        message
    }
}

impl SyslogAddress {
    async fn connect(&self) -> io::Result<SyslogSocket> {
        Ok(match self {
            Self::Tcp(address) => SyslogSocket::Tcp(TcpStream::connect(address).await?),
            Self::Udp(address) => {
                let remote = lookup_host(address).await?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
                let local_ip = if remote.is_ipv4() { [0, 0, 0, 0].into() } else { Ipv6Addr::UNSPECIFIED.into() };
                let socket = UdpSocket::bind(SocketAddr::new(local_ip, 0)).await?;
                socket.connect(remote).await?;
                SyslogSocket::Udp(socket)
            }
            Self::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                SyslogSocket::Unix(socket)
            }
        })
    }
}

impl SyslogSocket {
    async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        match self {
            Self::Udp(socket) => socket.send(message).await.map(drop),
            Self::Unix(socket) => socket.send(message).await.map(drop),
            Self::Tcp(stream) => {
                // Check for a closed connection first, because a write to one is lost without an error.
                if matches!(stream.try_read(&mut [0; 64]), Ok(0)) {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                stream.write_all(message).await
            }
        }
    }
}

impl AuditSink for SyslogSink {
    async fn send(&mut self, lines: &mut VecDeque<Bytes>) -> io::Result<()> {
        while let Some(line) = lines.front() {
            let message = self.format_message(line);
            let mut socket = match self.socket.take() {
                Some(socket) => socket,
                None => timeout(IO_TIMEOUT, self.address.connect()).await??,
            };
            timeout(IO_TIMEOUT, socket.send(&message)).await??;
            self.socket = Some(socket);
            lines.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_address_is_udp_tcp_or_unix() {
        let address = |text: &str| SyslogSink::new(text, "host").map(|syslog| syslog.address).ok();
        assert_eq!(address("udp://10.0.0.1:514"), Some(SyslogAddress::Udp("10.0.0.1:514".into())));
        assert_eq!(address("tcp://[::1]:601"), Some(SyslogAddress::Tcp("[::1]:601".into())));
        assert_eq!(address("unix:/dev/log"), Some(SyslogAddress::Unix("/dev/log".into())));
        for invalid_address in ["", "localhost:514", "udp://localhost", "tls://localhost:6514", "unix:log"] {
            assert_eq!(address(invalid_address), None, "{invalid_address}");
        }
    }

    #[test]
    fn messages_follow_rfc_5424_and_have_a_length_prefix_over_tcp() {
        let message =
            |text: &str| String::from_utf8(SyslogSink::new(text, "a host").unwrap().format_message(b"{}\n")).unwrap();
        let udp = message("udp://localhost:514");
        assert!(udp.starts_with("<110>1 2") && udp.contains("Z ahost cairn ") && udp.ends_with(" audit - {}"), "{udp}");
        let tcp = message("tcp://localhost:601");
        let (len, rest) = tcp.split_once(' ').unwrap();
        assert_eq!(len.parse::<usize>().unwrap(), rest.len());
    }
}
