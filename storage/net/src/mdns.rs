//! Node discovery on the LAN over mDNS (RFC 6762 and 6763): nodes announce their addresses, and `--join mdns` listens.
//! Announcements are not trusted: the cluster secret authenticates every request.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use cairn_storage_base::supervisor::tasks;
use mdns_sd::{Error, ServiceDaemon, ServiceEvent, ServiceInfo};
use parking_lot::Mutex;

/// The `--join` value that stands for the nodes on the LAN.
pub const NAME: &str = "mdns";
const SERVICE: &str = "_cairn._tcp.local.";
/// The mDNS property that holds the node's address, `host:port`.
const ADDRESS: &str = "address";
/// Maximum number of announced nodes that are remembered.
const MAX_NODES: usize = 1000;

/// Whether the `--join` addresses include [`NAME`], which requests discovery on the LAN.
pub fn is_among(addresses: &[String]) -> bool {
    addresses.iter().any(|address| address == NAME)
}

/// Announces a node over mDNS until this value is dropped.
pub struct Announcement(ServiceDaemon);

impl Announcement {
    /// Announces a node that is reached at `address` (`host:port`).
    ///
    /// # Errors
    /// There is no network to announce it on.
    pub fn new(address: &str) -> Result<Self, Error> {
        let daemon = ServiceDaemon::new()?;
        let name = format!("cairn-{:016x}", rand::random::<u64>());
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let port = port.parse().unwrap_or(0);
        let properties = [(ADDRESS, address)];
        let info = match host.parse::<std::net::IpAddr>() {
            Ok(ip) => ServiceInfo::new(SERVICE, &name, &format!("{name}.local."), ip, port, &properties[..])?,
            Err(_) => ServiceInfo::new(SERVICE, &name, &format!("{name}.local."), "", port, &properties[..])?
                .enable_addr_auto(),
        };
        daemon.register(info)?;
        Ok(Self(daemon))
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // Sends an mDNS goodbye without waiting for it.
        let _ = self.0.shutdown();
    }
}

/// Returns the node addresses currently announced on the LAN. The first call starts listening, so it returns none.
pub fn announced() -> Vec<String> {
    static DISCOVERED: OnceLock<Mutex<BTreeMap<String, String>>> = OnceLock::new();
    let mut begins = false;
    let heard = DISCOVERED.get_or_init(|| {
        begins = true;
        Mutex::default()
    });
    if begins && let Err(error) = listen(heard) {
        tracing::warn!(%error, "failed to start mDNS discovery");
    }
    heard.lock().values().cloned().collect()
}

fn listen(heard: &'static Mutex<BTreeMap<String, String>>) -> Result<(), Error> {
    let daemon = ServiceDaemon::new()?;
    let events = daemon.browse(SERVICE)?;
    tasks::MDNS.spawn((daemon, events), move |(daemon, events)| async move {
        // The daemon ends when it is dropped.
        let _daemon = daemon;
        while let Ok(event) = events.recv_async().await {
            let mut heard = heard.lock();
            match event {
                ServiceEvent::ServiceResolved(service) => {
                    let address = service.get_property_val_str(ADDRESS).filter(|address| is_plain(address));
                    if let Some(address) = address.filter(|_| heard.len() < MAX_NODES) {
                        heard.insert(service.fullname.clone(), address.to_owned());
                    }
                }
                ServiceEvent::ServiceRemoved(_, name) => {
                    heard.remove(&name);
                }
                _ => {}
            }
        }
    });
    Ok(())
}

/// Whether an untrusted announced address has the form `host:port`.
fn is_plain(address: &str) -> bool {
    let named = address.rsplit_once(':').filter(|(host, _)| !host.is_empty() && host.len() <= 253);
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b':' | b'[' | b']');
    named.is_some_and(|(host, port)| host.bytes().all(plain) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_addresses_are_accepted() {
        for good in ["10.0.0.1:9001", "host-1.lan:1", "[fe80::1]:9001"] {
            assert!(is_plain(good), "{good}");
        }
        for bad in ["", ":9001", "host", "host:0", "host:70000", "a/b:1", "user@host:1", "a b:1"] {
            assert!(!is_plain(bad), "{bad}");
        }
    }
}
