//! Checks the properties from `fuzz` on generated request heads.

use http::HeaderValue;
use proptest::prelude::*;

use super::fuzz::{self, ACCESS_KEY, NOW_MS};

/// Generates text for a request line, with valid, invalid or no escapes.
fn raw_uri_text(without: &'static [char]) -> impl Strategy<Value = String> {
    let character = prop_oneof![
        4 => proptest::char::range('!', '~'),
        1 => Just('%'), 1 => Just('+'), 1 => Just('/'), 1 => Just('.'), 1 => Just('é'),
    ];
    let piece = prop_oneof![
        4 => character.prop_map(String::from),
        3 => (b' '..=b'~').prop_map(|byte| format!("%{byte:02X}")),
        1 => any::<u8>().prop_map(|byte| format!("%{byte:02x}")),
    ];
    // No HTTP parser accepts these.
    let excluded = ['?', '#', '<', '>', '`', '\\', '^', '"'];
    prop::collection::vec(piece, 0..20)
        .prop_map(move |pieces| pieces.concat().replace(excluded, "").replace(without, ""))
}

/// Generates a head in the format of the fuzz targets.
fn any_head() -> impl Strategy<Value = Vec<u8>> {
    let method = prop::sample::select(vec!["GET", "PUT", "POST", "DELETE", "HEAD"]);
    let query = prop::collection::vec(raw_uri_text(&['&']), 0..6).prop_map(|pieces| pieces.join("&"));
    let name =
        prop::sample::select(vec!["x-amz-meta-a", "x-amz-meta-b", "range", "content-type", "x-amz-acl", "expect"]);
    let headers = prop::collection::vec((name, "[ -~\t]{0,12}"), 0..8)
        .prop_map(|pairs| pairs.into_iter().map(|(name, value)| format!("\n{name}: {value}")).collect::<String>());
    (method, raw_uri_text(&[]), query, headers).prop_map(|(method, path, query, headers)| {
        format!("{method} /{path}?{query}\nhost: localhost:9000{headers}").into_bytes()
    })
}

proptest! {
    #[test]
    fn the_properties_of_signatures_hold(head in any_head(), script in prop::collection::vec(any::<u8>(), 0..30)) {
        let input = [&head[..], b"\0", &script].concat();
        prop_assert!(fuzz::canonical_request(&input), "the head must parse");
        for target in [fuzz::sigv4_header, fuzz::sigv4_query, fuzz::sigv2_header, fuzz::sigv2_query] {
            target(&input);
        }
    }

    #[test]
    fn any_changed_character_of_the_authorization_is_refused(
        head in any_head(),
        offset: prop::sample::Index,
        to in proptest::char::range('!', '~'),
    ) {
        let Some(mut head) = fuzz::strip_authentication(&head) else { return Ok(()) };
        fuzz::sign_head(&mut head, "UNSIGNED-PAYLOAD");
        let signed = head.headers["authorization"].to_str().unwrap().to_owned();
        let mut value = signed.clone().into_bytes();
        let offset = offset.index(value.len());
        prop_assume!(value[offset] != to as u8);
        // A comma and a space are equivalent.
        prop_assume!(!matches!(value[offset], b' ' | b','));
        value[offset] = to as u8;
        let text = String::from_utf8(value).unwrap();
        // The caller looks up the access key, and the listed header names are case-insensitive.
        prop_assume!(text.contains(&format!("Credential={ACCESS_KEY}/")) && !text.eq_ignore_ascii_case(&signed));
        head.headers.insert("authorization", HeaderValue::from_str(&text).unwrap());
        prop_assert!(fuzz::verify_head(&head, "", NOW_MS).is_err(), "{}", text);
    }
}
