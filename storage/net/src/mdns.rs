//! Node discovery on the LAN over mDNS (RFC 6762 and 6763): nodes announce their addresses, and `--join mdns` listens.
//! Announcements are not trusted: the cluster secret authenticates every request.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use cairn_storage_base::supervisor::tasks;
use mdns_sd::{Error, ServiceDaemon, ServiceEvent, ServiceInfo};
use parking_lot::Mutex;

/// The `--join` value that stands for the nodes on the LAN.
pub const MDNS_JOIN_KEYWORD: &str = "mdns";
const SERVICE_TYPE: &str = "_cairn._tcp.local.";
/// The mDNS property that holds the node's address, `host:port`.
const ADDRESS_PROPERTY: &str = "address";
/// Maximum number of announced nodes that are remembered.
const MAX_DISCOVERED_NODES: usize = 1000;

/// Whether the `--join` addresses include [`MDNS_JOIN_KEYWORD`], which requests discovery on the LAN.
pub fn is_requested(addresses: &[String]) -> bool {
    addresses.iter().any(|address| address == MDNS_JOIN_KEYWORD)
}

/// Announces a node over mDNS until this value is dropped.
pub struct MdnsAnnouncement(ServiceDaemon);

impl MdnsAnnouncement {
    /// Announces a node that is reached at `address` (`host:port`).
    ///
    /// # Errors
    /// There is no network to announce it on.
    pub fn new(address: &str) -> Result<Self, Error> {
        let daemon = ServiceDaemon::new()?;
        let name = format!("cairn-{:016x}", rand::random::<u64>());
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let port = port.parse().unwrap_or(0);
        let properties = [(ADDRESS_PROPERTY, address)];
        let info = match host.parse::<std::net::IpAddr>() {
            Ok(ip) => ServiceInfo::new(SERVICE_TYPE, &name, &format!("{name}.local."), ip, port, &properties[..])?,
            Err(_) => ServiceInfo::new(SERVICE_TYPE, &name, &format!("{name}.local."), "", port, &properties[..])?
                .enable_addr_auto(),
        };
        daemon.register(info)?;
        Ok(Self(daemon))
    }
}

impl Drop for MdnsAnnouncement {
    fn drop(&mut self) {
        // Sends an mDNS goodbye without waiting for it.
        let _ = self.0.shutdown();
    }
}

/// Returns the node addresses currently announced on the LAN. The first call starts listening, so it returns none.
pub fn start_and_list_discovered() -> Vec<String> {
    static DISCOVERED: OnceLock<Mutex<BTreeMap<String, String>>> = OnceLock::new();
    let mut is_first_call = false;
    let discovered = DISCOVERED.get_or_init(|| {
        is_first_call = true;
        Mutex::default()
    });
    if is_first_call && let Err(error) = start_discovery(discovered) {
        tracing::warn!(%error, "failed to start mDNS discovery");
    }
    discovered.lock().values().cloned().collect()
}

fn start_discovery(discovered: &'static Mutex<BTreeMap<String, String>>) -> Result<(), Error> {
    let daemon = ServiceDaemon::new()?;
    let events = daemon.browse(SERVICE_TYPE)?;
    tasks::MDNS.spawn((daemon, events), move |(daemon, events)| async move {
        // The daemon ends when it is dropped.
        let _daemon = daemon;
        while let Ok(event) = events.recv_async().await {
            let mut discovered = discovered.lock();
            match event {
                ServiceEvent::ServiceResolved(service) => {
                    let address =
                        service.get_property_val_str(ADDRESS_PROPERTY).filter(|address| is_host_and_port(address));
                    if let Some(address) = address.filter(|_| discovered.len() < MAX_DISCOVERED_NODES) {
                        discovered.insert(service.fullname.clone(), address.to_owned());
                    }
                }
                ServiceEvent::ServiceRemoved(_, name) => {
                    discovered.remove(&name);
                }
                _ => {}
            }
        }
    });
    Ok(())
}

/// Whether an untrusted announced address has the form `host:port`.
fn is_host_and_port(address: &str) -> bool {
    let host_and_port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty() && host.len() <= 253);
    let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b':' | b'[' | b']');
    host_and_port
        .is_some_and(|(host, port)| host.bytes().all(is_host_byte) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_addresses_are_accepted() {
        for good in ["10.0.0.1:9001", "host-1.lan:1", "[fe80::1]:9001"] {
            assert!(is_host_and_port(good), "{good}");
        }
        for bad in ["", ":9001", "host", "host:0", "host:70000", "a/b:1", "user@host:1", "a b:1"] {
            assert!(!is_host_and_port(bad), "{bad}");
        }
    }
}
