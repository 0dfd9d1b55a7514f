use std::collections::BTreeSet;

use http::header::COOKIE;

use super::*;

#[test]
fn a_text_has_one_translation_with_the_same_placeholders() {
    let names = |text: &'static str| -> BTreeSet<_> { text.split(['{', '}']).skip(1).step_by(2).collect() };
    for line in TEXTS.lines() {
        let (english, german) = line.split_once('\t').expect(line);
        assert!(!german.is_empty() && german == GERMAN_TEXTS[english], "{line}");
        assert_eq!(names(english), names(german), "{line}");
    }
}

#[test]
fn the_language_cookie_overrides_accept_language() {
    for (cookie, accepted, language) in [
        ("", "", Language::English),
        ("", "de-AT, en", Language::German),
        ("", "fr, en;q=0.5, de; q=0.8", Language::German),
        ("", "de;q=0", Language::English),
        ("a=b; cairn-language=en", "de", Language::English),
        ("city=Zürich; cairn-language=en", "de", Language::English),
        ("cairn-language=xx", "de", Language::German),
    ] {
        let headers = [(COOKIE, cookie.parse().unwrap()), (ACCEPT_LANGUAGE, accepted.parse().unwrap())];
        assert_eq!(Language::from_headers(&HeaderMap::from_iter(headers)), language, "{cookie} {accepted}");
    }
}

#[test]
fn a_value_is_not_searched_for_placeholders() {
    assert_eq!(tf("{a} {b} {c}", &[("a", &"{b}"), ("b", &2)]), "{b} 2 {c}");
}
