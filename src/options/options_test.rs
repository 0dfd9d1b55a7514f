use std::time::Duration;

use cairn_gateway::acl::ObjectOwnership;
use cairn_gateway::policy::IpNetwork;
use cairn_gateway::server::tls::TlsPemFiles;

use super::*;

#[test]
fn flags_override_the_file_and_the_file_overrides_defaults() {
    let file: SettingArgs = toml::from_str("listen = '0.0.0.0:80'\nchunk_size = '1MiB'\ngc_grace = '5m'").unwrap();
    let flags = SettingArgs { listen: Some("127.0.0.1:1".parse().unwrap()), ..SettingArgs::default() };
    let settings = flags.or(file).resolve().unwrap();
    assert_eq!(settings.listen.port(), 1);
    assert_eq!(settings.chunk_size, 1 << 20);
    assert_eq!(settings.gc_grace, Some(Duration::from_secs(300)));
    assert_eq!(settings.region, "us-east-1");
}

#[test]
fn only_a_server_gives_up_the_default_internal_port_and_it_stays_on_loopback() {
    let internal = |file: &str, role| {
        let (settings, _) = toml::from_str::<SettingArgs>(file).unwrap().load(None, role).unwrap();
        settings.rpc_address.to_string()
    };
    for file in [
        "console_address = ':9003'",
        "console = ':9001'",
        "listen = ':9001'",
        "metrics = ':9001'",
        "listen = ':0'\nready_file = 'r'",
    ] {
        assert_eq!(internal(file, ProcessKind::Server), "127.0.0.1:0", "{file}");
        assert_eq!(internal(file, ProcessKind::Storage), "127.0.0.1:9001", "{file}");
        assert_eq!(internal(&format!("{file}\nrpc = 'localhost:7'"), ProcessKind::Server), "127.0.0.1:7", "{file}");
    }
    for file in ["", "listen = ':9000'", "listen = ':0'", "console = ':9090'"] {
        assert_eq!(internal(file, ProcessKind::Server), "127.0.0.1:9001", "{file}");
        assert_eq!(internal(file, ProcessKind::EphemeralServer), "127.0.0.1:0", "{file}");
    }
}

#[test]
fn a_configured_region_is_enforced_and_sigv2_can_be_disabled() {
    let none = SettingArgs::default().resolve().unwrap();
    assert_eq!((none.region.as_str(), none.accepts_any_region, none.sigv2), ("us-east-1", true, true));
    let given: SettingArgs = toml::from_str("region = 'us-east-1'\nsigv2 = 'off'").unwrap();
    let given = given.resolve().unwrap();
    assert_eq!((given.accepts_any_region, given.sigv2), (false, false));
    assert!(toml::from_str::<SettingArgs>("sigv2 = 'perhaps'").is_err());
}

#[test]
fn the_object_ownership_of_new_buckets_is_one_of_three() {
    let resolve_ownership =
        |text: &str| toml::from_str::<SettingArgs>(text).unwrap().resolve().map(|all| all.object_ownership);
    assert_eq!(resolve_ownership("").unwrap(), ObjectOwnership::BucketOwnerEnforced);
    assert_eq!(resolve_ownership("object_ownership = 'ObjectWriter'").unwrap(), ObjectOwnership::ObjectWriter);
    assert!(resolve_ownership("object_ownership = 'Mine'").is_err());
}

#[test]
fn an_unknown_key_is_rejected_by_name() {
    let error = toml::from_str::<SettingArgs>("chunksize = '1MiB'").unwrap_err();
    assert!(error.to_string().contains("chunksize"), "{error}");
}

#[test]
fn trusted_proxies_are_addresses_and_networks_with_commas_or_one_by_one() {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        given: SettingArgs,
    }
    let given = |words: &[&str]| {
        let line = <Line as clap::Parser>::try_parse_from(std::iter::once(&"cairn").chain(words));
        line.unwrap().given
    };
    let file: SettingArgs = toml::from_str("trusted_proxy = ['10.0.0.0/8', '2001:db8::1']").unwrap();
    for given in [
        file,
        given(&["--trusted-proxy", "10.0.0.0/8,2001:db8::1"]),
        given(&["--trusted-proxy", "10.0.0.0/8, 2001:db8::1"]),
        given(&["--trusted-proxy", "10.0.0.0/8", "--trusted-proxy", "2001:db8::1"]),
    ] {
        let trusted = given.resolve().unwrap().trusted_proxies;
        assert_eq!(trusted, ["10.0.0.0/8", "2001:db8::1/128"].map(|text| IpNetwork::parse(text).unwrap()));
    }
    assert!(given(&[]).resolve().unwrap().trusted_proxies.is_empty());
    for invalid in ["", "proxy.example.com", "10.0.0.0/33", "10.0.0.1,", "10.0.0.1:80", "10.0.0.*"] {
        let error = given(&["--trusted-proxy", invalid]).resolve().unwrap_err();
        assert!(error.to_string().contains("trusted_proxy"), "{invalid}: {error}");
    }
}

#[test]
fn certificates_and_keys_go_in_pairs_and_not_with_a_self_signed_one() {
    let resolved = |text: &str| toml::from_str::<SettingArgs>(text).unwrap().resolve();
    let files =
        |name: &str| TlsPemFiles { certificate: format!("{name}.crt").into(), key: format!("{name}.key").into() };
    assert_eq!(resolved("").unwrap().tls, TlsCertificates::None);
    assert_eq!(resolved("tls_self_signed = false").unwrap().tls, TlsCertificates::None);
    assert_eq!(resolved("tls_self_signed = true").unwrap().tls, TlsCertificates::SelfSigned);
    let both = "tls_certificate = ['a.crt', 'b.crt']\ntls_key = ['a.key', 'b.key']\n";
    assert_eq!(resolved(both).unwrap().tls, TlsCertificates::Files(vec![files("a"), files("b")]));
    for invalid in [
        "tls_certificate = ['a.crt']",
        "tls_key = ['a.key']",
        "tls_certificate = ['a.crt', 'b.crt']\ntls_key = ['a.key']",
        &format!("{both}tls_self_signed = true"),
    ] {
        let error = resolved(invalid).unwrap_err().to_string();
        assert!(error.contains("tls_certificate"), "{invalid}: {error}");
    }
}

#[test]
fn limits_come_from_the_file_too_and_have_ranges() {
    let resolved =
        |text: &str| SettingArgs::default().or(toml::from_str(text).unwrap()).resolve().map(|all| all.limits);
    let given =
        resolved("max_parts = 7\nmax_header_size = '8KiB'\nmax_xml_size = '8MiB'\nbody_timeout = '5m'").unwrap();
    assert_eq!((given.bounds.parts, given.server.head_bytes, given.server.read_window.as_secs()), (7, 8 << 10, 300));
    for (name, invalid) in [
        ("max_parts", "10001"),
        ("max_headers", "0"),
        ("max_header_size", "'1GiB'"),
        ("max_url_length", "'65KiB'"),
        ("max_xml_size", "'9MiB'"),
        ("max_xml_depth", "17"),
        ("header_timeout", "'0s'"),
        ("idle_timeout", "'2h'"),
        ("body_timeout", "'100years'"),
    ] {
        assert!(resolved(&format!("{name} = {invalid}")).unwrap_err().to_string().contains(name), "{name}");
    }
}

#[test]
fn the_idle_timeout_outlasts_a_proxy_and_follows_an_explicit_header_timeout() {
    for (text, expected) in
        [("", (60, 180)), ("header_timeout = '1m'", (60, 60)), ("header_timeout = '5s'\nidle_timeout = '9s'", (5, 9))]
    {
        let limits = SettingArgs::default().or(toml::from_str(text).unwrap()).resolve().unwrap().limits;
        assert_eq!((limits.server.head_timeout.as_secs(), limits.idle_timeout.as_secs()), expected, "{text}");
    }
}

#[test]
fn a_chunk_size_out_of_bounds_is_refused() {
    let given = SettingArgs { chunk_size: Some(ByteSize::mib(9)), ..SettingArgs::default() };
    assert!(given.resolve().unwrap_err().to_string().contains("chunk_size"));
}

#[test]
fn an_oidc_issuer_requires_client_ids() {
    let resolved = |text: &str| toml::from_str::<SettingArgs>(text).unwrap().resolve().map(|all| all.oidc);
    assert_eq!(resolved("").unwrap(), None);
    let given = resolved("oidc_issuer = 'https://id.example.com/a/'\noidc_client_id = ['s3', 'cli']").unwrap().unwrap();
    assert_eq!(
        (given.issuer_without_scheme(), given.claim.as_str(), given.client_ids.len()),
        ("id.example.com/a", "policy", 2)
    );
    for invalid in [
        "oidc_issuer = 'https://id.example.com'",
        "oidc_client_id = ['s3']",
        "oidc_claim = 'policy'",
        "oidc_issuer = 'id.example.com'\noidc_client_id = ['s3']",
        "oidc_issuer = 'https://id.example.com?a'\noidc_client_id = ['s3']",
        "oidc_issuer = 'https://id.example.com'\noidc_client_id = ['']",
        "oidc_issuer = 'https://id.example.com'\noidc_client_id = ['s3']\noidc_claim = ''",
    ] {
        assert!(resolved(invalid).unwrap_err().to_string().contains("oidc_"), "{invalid}");
    }
}

#[test]
fn a_domain_is_the_same_with_a_dot_at_its_end() {
    let given: SettingArgs = toml::from_str("domain = ['s3.example.com.', 'localhost']").unwrap();
    assert_eq!(given.resolve().unwrap().domains, ["s3.example.com", "localhost"]);
}

#[test]
fn the_packaged_file_names_only_existing_settings() {
    let file = include_str!("../../scripts/package/deb/cairn.toml").lines().filter_map(|line| line.strip_prefix("# "));
    let is_setting = |line: &&str| line.split_once(" = ").is_some_and(|(name, _)| !name.contains(' '));
    let settings: Vec<_> = file.filter(is_setting).collect();
    let given: SettingArgs = toml::from_str(&settings.join("\n")).unwrap();
    assert!(settings.len() > 5 && given.resolve().is_ok());
}
