//! Infers the address at which other nodes reach one that listens on all interfaces.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use cairn_storage_net::remote::resolve_addresses;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Addresses reserved for documentation, which only a default route covers.
const DEFAULT_ROUTE_PROBES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// Returns the local address of the route to a seed in `join_addresses`, or else of the default route, or else of an interface.
/// Only a node without seeds on other machines advertises a loopback address. Any other waits for its network.
pub async fn wait_for_address_to_advertise(join_addresses: &[String], listen: SocketAddr) -> String {
    // An IPv6 listener also accepts IPv4.
    let is_served = |address: &IpAddr| listen.is_ipv6() || address.is_ipv4();
    let is_usable = |address: &IpAddr| {
        is_served(address) && !address.is_loopback() && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
    };
    let mut has_warned = false;
    loop {
        let names = resolve_addresses(join_addresses).await;
        let mut seeds: Vec<IpAddr> =
            names.iter().filter_map(|name| Some(name.parse::<SocketAddr>().ok()?.ip())).collect();
        seeds.sort_by_key(IpAddr::is_ipv6);
        let is_local = seeds.len() == names.len() && seeds.iter().all(IpAddr::is_loopback);
        // While a known seed has no route, the only interface may be a bridge for containers.
        let may_guess = seeds.is_empty();
        let sources: Vec<_> = seeds.into_iter().filter_map(source_address_for).filter(is_served).collect();
        let chosen = sources.first().copied().filter(|_| is_local).or_else(|| {
            let routed = sources.into_iter().chain(DEFAULT_ROUTE_PROBES.into_iter().filter_map(source_address_for));
            routed.chain(interface_addresses().filter(|_| may_guess)).find(is_usable)
        });
        if let Some(address) = chosen.or(is_local.then_some(Ipv4Addr::LOCALHOST.into())) {
            return SocketAddr::new(address, listen.port()).to_string();
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%listen, "waiting for an address that other nodes can reach; on an IPv6 network use --rpc [::]:PORT");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the local address of the route to `target`. Connecting a UDP socket sends nothing.
fn source_address_for(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn interface_addresses() -> impl Iterator<Item = IpAddr> {
    if_addrs::get_if_addrs().into_iter().flatten().map(|interface| interface.ip())
}
