//! Ranges of IP addresses: `203.0.113.0/24`, `2001:db8::/32`, or one address.

use std::net::{IpAddr, Ipv4Addr};

/// A range of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    /// The prefix length, in bits.
    prefix_len: u8,
}

impl IpNetwork {
    /// Parses an address or a CIDR range. Bits after the prefix are ignored. IPv4-mapped IPv6 addresses count as IPv4.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let parsed: IpAddr = address.parse().ok()?;
        let max_prefix_len = address_bit_len(parsed);
        let prefix = match prefix {
            None => max_prefix_len,
            Some(prefix) if prefix.bytes().all(|byte| byte.is_ascii_digit()) => prefix.parse().ok()?,
            Some(_) => return None,
        };
        let address = parsed.to_canonical();
        let prefix = prefix.checked_sub(max_prefix_len - address_bit_len(address))?;
        (prefix <= address_bit_len(address)).then_some(Self { address, prefix_len: prefix })
    }

    /// Whether the range contains `address`, which may be IPv4-mapped.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_ipv4() == self.address.is_ipv4() && self.masked_bits(address) == self.masked_bits(self.address)
    }

    /// Returns the bits of `address` that this network's prefix covers.
    fn masked_bits(&self, address: IpAddr) -> u128 {
        let host_bits = u32::from(address_bit_len(self.address) - self.prefix_len);
        address_bits(address) & u128::MAX.checked_shl(host_bits).unwrap_or(0)
    }

    /// Whether the whole range is private (RFC 1918).
    fn is_private(&self) -> bool {
        const PRIVATE: [IpNetwork; 3] = [
            IpNetwork { address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), prefix_len: 8 },
            IpNetwork { address: IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), prefix_len: 12 },
            IpNetwork { address: IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), prefix_len: 16 },
        ];
        PRIVATE.iter().any(|private| private.contains_network(self))
    }

    fn contains_network(&self, other: &Self) -> bool {
        self.prefix_len <= other.prefix_len && self.contains(other.address)
    }

    /// The number of addresses in the range.
    fn address_count(&self) -> u128 {
        1_u128.checked_shl(u32::from(address_bit_len(self.address) - self.prefix_len)).unwrap_or(u128::MAX)
    }
}

/// Whether these ranges count as public. For S3, a range is public if it is broader than /8 (IPv4) or /32 (IPv6). Cairn
/// adds the ranges up, so that splitting one does not evade the check: they are broad if together they have as many
/// addresses as a /7 or a /31. Private ranges are excluded, and no address is counted twice.
pub(crate) fn are_ranges_public<'n>(networks: impl IntoIterator<Item = &'n IpNetwork>) -> bool {
    let mut networks: Vec<IpNetwork> = networks.into_iter().filter(|network| !network.is_private()).copied().collect();
    // Two networks are either nested or disjoint, and a nested one sorts right after the one that contains it.
    networks.sort_unstable_by_key(|network| {
        (network.address.is_ipv4(), network.masked_bits(network.address), network.prefix_len)
    });
    networks.dedup_by(|next, before| before.contains_network(next));
    let total_size = |is_v4: bool| {
        let same_family = networks.iter().filter(|network| network.address.is_ipv4() == is_v4);
        same_family.fold(0, |total_size: u128, network| total_size.saturating_add(network.address_count()))
    };
    total_size(true) >= 1 << (32 - 7) || total_size(false) >= 1 << (128 - 31)
}

fn address_bit_len(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn address_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_network_contains_its_addresses() {
        let table = [
            ("203.0.113.0/24", "203.0.113.255", true),
            ("203.0.113.0/24", "203.0.114.0", false),
            ("203.0.113.77/24", "203.0.113.1", true),
            ("203.0.113.7", "203.0.113.7", true),
            ("203.0.113.7", "203.0.113.6", false),
            ("0.0.0.0/0", "255.255.255.255", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "ffff::1", true),
            ("::/0", "1.2.3.4", false),
            ("2001:DB8:1234:5678::/64", "2001:db8:1234:5678:abcd::1", true),
            ("2001:DB8:1234:5678::/64", "2001:db8:1234:5679::1", false),
            ("203.0.113.0/24", "::ffff:203.0.113.9", true),
            ("::ffff:203.0.113.0/120", "203.0.113.9", true),
            ("::ffff:203.0.113.0/120", "203.0.112.9", false),
        ];
        for (network, address, inside) in table {
            let network = IpNetwork::parse(network).unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), inside, "{network:?} {address}");
        }
    }

    #[test]
    fn invalid_networks_are_rejected() {
        for text in [
            "",
            "1.2.3",
            "1.2.3.4/33",
            "1.2.3.4/",
            "1.2.3.4/+8",
            "1.2.3.4/-1",
            "::1/129",
            "::/",
            "a",
            "1.2.3.*",
            "1.2.3.4/8/8",
            "::ffff:1.2.3.4/64",
        ] {
            assert_eq!(IpNetwork::parse(text), None, "{text}");
        }
    }

    fn are_public(texts: &[&str]) -> bool {
        are_ranges_public(&texts.iter().map(|text| IpNetwork::parse(text).unwrap()).collect::<Vec<_>>())
    }

    #[test]
    fn ranges_are_public_by_their_combined_size() {
        let table: &[(&[&str], bool)] = &[
            (&[], false),
            (&["17.0.0.0/8"], false),
            (&["16.0.0.0/7"], true),
            (&["0.0.0.0/0"], true),
            (&["0.0.0.0/1", "128.0.0.0/1"], true),
            (&["17.0.0.0/8", "203.0.113.0/24"], false),
            (&["16.0.0.0/8", "18.0.0.0/8"], true),
            (&["16.0.0.0/9", "18.0.0.0/9", "20.0.0.0/9"], false),
            (&["16.0.0.0/9", "18.0.0.0/9", "20.0.0.0/9", "22.1.2.3/9"], true),
            (&["17.0.0.0/8", "17.1.0.0/16", "17.0.0.0/8", "17.0.0.0/9", "17.128.0.0/9"], false),
            (&["17.128.0.0/9", "17.0.0.0/9", "17.255.0.1/8"], false),
            (&["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "17.0.0.0/8"], false),
            (&["10.0.0.0/8", "172.16.0.0/8", "17.0.0.0/8"], true),
            (&["10.0.0.0/7"], true),
            (&["::ffff:0:0/96"], true),
            (&["2001:db8::/32"], false),
            (&["2001:db8::/31"], true),
            (&["2001:db8::/32", "2001:dba::/32"], true),
            (&["2001:db8::/32", "2001:db8::/33", "17.0.0.0/8"], false),
            (&["::/0"], true),
            (&["::/1", "8000::/1"], true),
        ];
        for (networks, expected) in table {
            assert_eq!(are_public(networks), *expected, "{networks:?}");
        }
        let all: Vec<String> = (0..=255).map(|first| format!("{first}.0.0.0/8")).collect();
        assert!(are_public(&all.iter().map(String::as_str).collect::<Vec<_>>()));
    }
}
