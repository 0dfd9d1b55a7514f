use http::{HeaderName, HeaderValue};

use super::*;

/// Two trusted proxy networks, one IPv4 and one IPv6.
fn trusted_proxies() -> Vec<IpNetwork> {
    ["10.0.0.0/24", "fd00::/16"].map(|text| IpNetwork::parse(text).unwrap()).to_vec()
}

fn headers(name: &str, lines: &[&[u8]]) -> HeaderMap {
    let name: HeaderName = name.parse().unwrap();
    lines.iter().map(|line| (name.clone(), HeaderValue::from_bytes(line).unwrap())).collect()
}

fn peer(address: &str) -> RemotePeer {
    RemotePeer { address: address.parse().unwrap(), secure: false }
}

/// Returns the client address for the peer `from` and these `X-Forwarded-For` lines.
fn client_address(from: &str, lines: &[&[u8]]) -> String {
    ClientOrigin::resolve(peer(from), &headers(FORWARDED_FOR, lines), &trusted_proxies()).address.to_string()
}

fn is_reported_secure(lines: &[&[u8]]) -> bool {
    ClientOrigin::resolve(peer("10.0.0.1"), &headers(FORWARDED_PROTO, lines), &trusted_proxies()).secure
}

#[test]
fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
    let table: &[(&str, &[&[u8]], &str)] = &[
        // The headers of an untrusted peer are ignored.
        ("203.0.113.7", &[], "203.0.113.7"),
        ("203.0.113.7", &[b"10.0.0.1"], "203.0.113.7"),
        ("203.0.113.7", &[b"198.51.100.1, 10.0.0.1"], "203.0.113.7"),
        ("10.0.1.1", &[b"198.51.100.1"], "10.0.1.1"),
        // One proxy, and a chain of proxies.
        ("10.0.0.1", &[b"203.0.113.7"], "203.0.113.7"),
        ("10.0.0.2", &[b"203.0.113.7, 10.0.0.1"], "203.0.113.7"),
        ("10.0.0.2", &[b"203.0.113.7,10.0.0.3 ,\t10.0.0.1"], "203.0.113.7"),
        ("10.0.0.2", &[b"203.0.113.7, fd00::1"], "203.0.113.7"),
        // Entries forged by the client come before those that proxies added.
        ("10.0.0.1", &[b"198.51.100.1, 203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", &[b"10.0.0.9, 203.0.113.7"], "203.0.113.7"),
        ("10.0.0.2", &[b"10.0.0.9, 198.51.100.1, 203.0.113.7, 10.0.0.1"], "203.0.113.7"),
        ("10.0.0.1", &[b"garbage, 203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", &[b", 203.0.113.7"], "203.0.113.7"),
        // An untrusted proxy counts as the client, whatever it forwards.
        ("10.0.0.1", &[b"198.51.100.1, 192.0.2.1"], "192.0.2.1"),
        // Several lines form one list.
        ("10.0.0.1", &[b"198.51.100.1", b"203.0.113.7"], "203.0.113.7"),
        ("10.0.0.2", &[b"198.51.100.1, 203.0.113.7", b"10.0.0.1"], "203.0.113.7"),
        ("10.0.0.1", &[b"10.0.0.9", b"198.51.100.1", b"203.0.113.7"], "203.0.113.7"),
        // If every entry is a trusted proxy, the farthest one is the client.
        ("10.0.0.1", &[], "10.0.0.1"),
        ("10.0.0.1", &[b"10.0.0.3, 10.0.0.2"], "10.0.0.3"),
        // All spellings of IPv6 addresses.
        ("fd00::1", &[b"2001:DB8:0::7"], "2001:db8::7"),
        ("fd00::1", &[b"2001:db8::7, 10.0.0.1"], "2001:db8::7"),
        ("2001:db8::1", &[b"203.0.113.7"], "2001:db8::1"),
        ("10.0.0.1", &[b"[2001:db8::7]"], "2001:db8::7"),
        ("10.0.0.1", &[b"[2001:db8::7]:567"], "2001:db8::7"),
        ("10.0.0.1", &[b"203.0.113.7:567"], "203.0.113.7"),
        ("10.0.0.2", &[b"203.0.113.7:567, 10.0.0.1:80"], "203.0.113.7"),
        // IPv4-mapped IPv6 addresses count as IPv4, including the peer's.
        ("::ffff:203.0.113.7", &[b"198.51.100.1"], "203.0.113.7"),
        ("::ffff:10.0.0.1", &[b"203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", &[b"::ffff:203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", &[b"[::ffff:203.0.113.7]:567"], "203.0.113.7"),
        ("10.0.0.2", &[b"203.0.113.7, ::ffff:10.0.0.1"], "203.0.113.7"),
    ];
    for (peer, lines, expected) in table {
        let description: Vec<_> = lines.iter().map(|line| String::from_utf8_lossy(line)).collect();
        assert_eq!(client_address(peer, lines), *expected, "{peer} {description:?}");
    }
}

#[test]
fn an_invalid_entry_stops_the_search_at_the_farthest_proxy() {
    for garbage in [
        &b""[..],
        b" ",
        b",",
        b"unknown",
        b"_hidden",
        b"client.example.com",
        b"203.0.113",
        b"203.0.113.007",
        b"203.0.113.7:",
        b"203.0.113.7:65536",
        b"203.0.113.7:80:80",
        b"203.0.113.7/32",
        b"203.0.113.7 203.0.113.8",
        b"[203.0.113.7]",
        b"[203.0.113.7]:80",
        b"[2001:db8::7",
        b"2001:db8::7]",
        b"[2001:db8::7]80",
        b"[[2001:db8::7]]",
        b"[]",
        b"2001:db8::7%eth0",
        b"\"203.0.113.7\"",
        b"for=203.0.113.7",
        b"203.0.113.7\xa0",
        b"\xff\xfe",
    ] {
        let description = String::from_utf8_lossy(garbage);
        assert_eq!(client_address("10.0.0.1", &[garbage]), "10.0.0.1", "{description}");
        assert_eq!(client_address("10.0.0.1", &[b"198.51.100.1", garbage]), "10.0.0.1", "{description}");
        assert_eq!(client_address("10.0.0.1", &[b"198.51.100.1", garbage, b"10.0.0.2"]), "10.0.0.2", "{description}");
        assert_eq!(client_address("10.0.0.1", &[garbage, b"203.0.113.7, 10.0.0.2"]), "203.0.113.7", "{description}");
    }
}

#[test]
fn only_the_last_entries_of_a_long_list_are_read() {
    let proxies = |count: usize| format!("203.0.113.7{}", ", 10.0.0.2".repeat(count));
    assert_eq!(client_address("10.0.0.1", &[proxies(MAX_FORWARDED_HOPS - 1).as_bytes()]), "203.0.113.7");
    assert_eq!(client_address("10.0.0.1", &[proxies(MAX_FORWARDED_HOPS).as_bytes()]), "10.0.0.2");
    let mut lines = vec![&b"10.0.0.2"[..]; 1_000];
    lines[0] = b"203.0.113.7";
    assert_eq!(client_address("10.0.0.1", &lines), "10.0.0.2");
    let forged = "198.51.100.1,".repeat(5_000) + "203.0.113.7";
    assert_eq!(client_address("10.0.0.1", &[forged.as_bytes()]), "203.0.113.7");
    assert_eq!(client_address("10.0.0.1", &["1".repeat(60_000).as_bytes()]), "10.0.0.1");
}

#[test]
fn a_proxied_request_is_secure_only_if_every_hop_reports_https() {
    for lines in [&[&b"https"[..]][..], &[b"HTTPS"], &[b" Https\t"], &[b"https, https"], &[b"https", b"https"]] {
        assert!(is_reported_secure(lines), "{lines:?}");
    }
    for lines in [
        &[][..],
        &[&b""[..]],
        &[b"http"],
        &[b"https, http"],
        &[b"http, https"],
        &[b"https", b"http"],
        &[b"http", b"https"],
        &[b"https,"],
        &[b"https", b""],
        &[b"https:"],
        &[b"httpss"],
        &[b"https http"],
        &[b"\"https\""],
        &[b"\xff"],
    ] {
        assert!(!is_reported_secure(lines), "{lines:?}");
    }
}

#[test]
fn forwarding_headers_from_untrusted_peers_are_ignored() {
    let mut forwarded = headers(FORWARDED_PROTO, &[b"https"]);
    forwarded.extend(headers(FORWARDED_FOR, &[b"198.51.100.1"]));
    for from in ["127.0.0.1", "10.0.0.1", "203.0.113.7", "::1"] {
        let peer = peer(from);
        let expected = ClientOrigin { address: peer.address, secure: false };
        assert_eq!(ClientOrigin::resolve(peer, &forwarded, &[]), expected);
        let others = [IpNetwork::parse("192.0.2.0/24").unwrap()];
        assert_eq!(ClientOrigin::resolve(peer, &forwarded, &others), expected);
    }
}

#[test]
fn the_forwarded_header_is_never_trusted() {
    let forwarded = headers("forwarded", &[b"for=198.51.100.1;proto=https"]);
    let peer = peer("10.0.0.1");
    assert_eq!(
        ClientOrigin::resolve(peer, &forwarded, &trusted_proxies()),
        ClientOrigin { address: peer.address, secure: false }
    );
}

#[test]
fn a_tls_connection_counts_only_without_a_trusted_proxy() {
    let is_secure = |from: &str, forwarded: &[&[u8]]| {
        let peer = RemotePeer { secure: true, ..peer(from) };
        ClientOrigin::resolve(peer, &headers(FORWARDED_PROTO, forwarded), &trusted_proxies()).secure
    };
    assert!(is_secure("203.0.113.7", &[]));
    assert!(is_secure("203.0.113.7", &[b"http"]), "the header of an untrusted peer is ignored");
    assert!(is_secure("10.0.0.1", &[b"https"]));
    assert!(!is_secure("10.0.0.1", &[b"http"]), "the proxy speaks TLS, and its client does not");
    assert!(!is_secure("10.0.0.1", &[]), "without the header, the client is not known to use TLS");
}
