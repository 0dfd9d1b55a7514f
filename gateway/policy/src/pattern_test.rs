use std::cell::Cell;

use proptest::prelude::*;

use super::*;
use crate::testing::{context_with, test_principal};

const FULL_SYNTAX: PatternSyntax = PatternSyntax { wildcards: true, variables: true };

fn matches(pattern: &str, text: &str) -> bool {
    matches_with_values(pattern, text, &[])
}

fn matches_with_values(pattern: &str, text: &str, values: &[(&'static str, &'static str)]) -> bool {
    let principal = test_principal("anna");
    let context = context_with(values);
    let request = PolicyRequest { principal: &principal, action: "", resource: "", context: &context };
    PolicyPattern::parse(pattern, FULL_SYNTAX, false).unwrap().matches(text, &request)
}

/// Naive reference implementation of pattern matching.
fn model_matches(pattern: &[char], text: &[char]) -> bool {
    match (pattern, text) {
        ([], []) => true,
        (['*', rest @ ..], _) => model_matches(rest, text) || (!text.is_empty() && model_matches(pattern, &text[1..])),
        (['?', rest @ ..], [_, left @ ..]) => model_matches(rest, left),
        ([wanted, rest @ ..], [char, left @ ..]) => wanted == char && model_matches(rest, left),
        _ => false,
    }
}

fn chars(text: &str) -> Vec<char> {
    text.chars().collect()
}

/// Returns all strings of these letters up to this length.
fn all_texts(letters: &[char], longest: usize) -> Vec<String> {
    let mut all = vec![String::new()];
    let mut last = all.clone();
    for _ in 0..longest {
        last = last.iter().flat_map(|text| letters.iter().map(move |letter| format!("{text}{letter}"))).collect();
        all.extend(last.iter().cloned());
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn a_pattern_matches_what_the_plain_model_matches(pattern in "[abBé*?]{0,8}", text in "[abBé]{0,10}") {
        prop_assert_eq!(matches(&pattern, &text), model_matches(&chars(&pattern), &chars(&text)));
    }

    #[test]
    fn case_insensitive_matching_agrees_with_the_model(pattern in "[abBéÉ*?]{0,8}", text in "[aAbBéÉ]{0,10}") {
        let principal = test_principal("anna");
        let context = context_with(&[]);
        let request = PolicyRequest { principal: &principal, action: "", resource: "", context: &context };
        let actual = PolicyPattern::parse(&pattern, FULL_SYNTAX, true).unwrap().matches(&text, &request);
        let pattern = pattern.to_ascii_lowercase();
        let text = text.to_ascii_lowercase();
        prop_assert_eq!(actual, model_matches(&chars(&pattern), &chars(&text)));
    }

    #[test]
    fn may_match_agrees_with_the_model(pattern in "[ab*?]{0,4}", start in "[ab]{0,4}") {
        let parsed = PolicyPattern::parse(&pattern, FULL_SYNTAX, false).unwrap();
        prop_assert_eq!(parsed.may_match(&start), model_matches(&chars(&pattern), &chars(&start)));
        let some = all_texts(&['a', 'b'], 4).iter().any(|end| model_matches(&chars(&pattern), &chars(&format!("{start}{end}"))));
        prop_assert_eq!(parsed.may_match_with_prefix(&start), some);
    }

    #[test]
    fn parsing_arbitrary_text_never_panics(text in "\\PC{0,40}", dollars in "[${}'*?, a]{0,20}") {
        for text in [text, dollars] {
            let _ = PolicyPattern::parse(&text, FULL_SYNTAX, false);
        }
    }
}

fn stretch_slots(stretch: &str) -> Vec<Option<char>> {
    stretch.chars().map(|char| (char != '?').then_some(char)).collect()
}

/// Reference implementation of `find_first_match_end` that tries every position.
fn naive_first_end(slots: &[Option<char>], ignore_case: bool, text: &[char]) -> Option<usize> {
    let is_here =
        |window: &[char]| window.iter().zip(slots).all(|(char, slot)| super::char_matches(*slot, *char, ignore_case));
    text.windows(slots.len()).position(is_here).map(|start| start + slots.len() - 1)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn stretch_search_agrees_with_naive_search(
        stretch in "[abBé?]{1,6}",
        text in "[abABéÉ]{0,24}",
        ignore_case in any::<bool>(),
    ) {
        let slots = stretch_slots(&stretch);
        let text = chars(&text);
        let actual = find_first_match_end(&slots, ignore_case, text.iter().copied());
        prop_assert_eq!(actual, naive_first_end(&slots, ignore_case, &text));
    }

    /// Uses a stretch longer than one block, in a text that contains it exactly or almost.
    #[test]
    fn long_stretch_search_agrees_with_naive_search(
        (unit, times) in ("[ab?]{1,3}", 20_usize..90),
        (end, filling) in ("[ab?]{0,2}", "[ab]"),
        (before, behind) in ("[ab]{0,70}", "[ab]{0,3}"),
        wrong in prop::option::of((0_usize..300, "[abc]")),
    ) {
        let stretch = unit.repeat(times) + &end;
        let mut text = chars(&format!("{before}{}{behind}", stretch.replace('?', &filling)));
        if let Some((at, char)) = wrong {
            let at = at % text.len();
            text[at] = chars(&char)[0];
        }
        let slots = stretch_slots(&stretch);
        prop_assert_eq!(find_first_match_end(&slots, false, text.iter().copied()), naive_first_end(&slots, false, &text));
    }

    #[test]
    fn characters_that_share_bytes_are_told_apart(stretch in "[aAŁ𐅁あ?]{1,3}", text in "[aAŁ𐅁あア]{0,8}") {
        let pattern = format!("*{stretch}*");
        prop_assert_eq!(matches(&pattern, &text), model_matches(&chars(&pattern), &chars(&text)));
    }
}

#[test]
fn a_hostile_stretch_reads_the_text_once_for_each_64_of_its_characters() {
    let text = "a".repeat(8 << 10);
    for stretch in ["a".repeat(1_999) + "?b", "?".repeat(2_000) + "b", "a?".repeat(1_000) + "b", "?b".to_owned()] {
        let chars_read = Cell::new(0);
        let counting_chars = text.chars().inspect(|_| chars_read.set(chars_read.get() + 1));
        let slots = stretch_slots(&stretch);
        assert_eq!(find_first_match_end(&slots, false, counting_chars), None);
        assert_eq!(chars_read.get(), text.len() * slots.len().div_ceil(64), "{}", &stretch[..2]);
    }
}

#[test]
fn a_short_stretch_stops_reading_at_its_first_match() {
    let chars_read = Cell::new(0);
    let text = "a".repeat(8 << 10);
    let counting_chars = text.chars().inspect(|_| chars_read.set(chars_read.get() + 1));
    assert_eq!(find_first_match_end(&stretch_slots("a?a"), false, counting_chars), Some(2));
    assert_eq!(chars_read.get(), 3);
}

#[test]
fn hostile_patterns_match_correctly() {
    let text = "a".repeat(8 << 10);
    let many = 4 << 10;
    for (pattern, expected) in [
        ("a*".repeat(many) + "b", false),
        ("a*".repeat(2 * many), true),
        ("a*".repeat(2 * many) + "a", false),
        ("*a?".repeat(many) + "b", false),
        ("*a?".repeat(many), true),
        ("*".repeat(many) + "?b", false),
        ("?*".repeat(2 * many), true),
        ("?*".repeat(2 * many) + "?", false),
        (format!("*{}b*", "a".repeat(many)), false),
        (format!("*{}?b*", "a".repeat(many)), false),
        (format!("*{}?a*", "a".repeat(many)), true),
    ] {
        assert_eq!(matches(&pattern, &text), expected, "{}", &pattern[..4]);
    }
}

#[test]
fn a_repeated_variable_expands_no_further_than_the_text() {
    let lookups = Cell::new(0);
    let value = "a".repeat(8 << 10);
    let expand = |pattern: &str, longest: usize| {
        lookups.set(0);
        let value = |_: &str| {
            lookups.set(lookups.get() + 1);
            Some(Some(value.clone()))
        };
        substitute_variables(&encode(&tokenize(pattern, FULL_SYNTAX).unwrap()), longest, value)
            .map(|code| PatternAtom::decode(&code).count())
    };
    let long = "${a}".repeat(5_000);
    let length = 16 << 10;
    assert_eq!((expand(&long, length), lookups.get()), (None, 3), "the third value exceeds the text's length");
    assert_eq!((expand("${a}*${a}", length), lookups.get()), (Some(length + 1), 2));
    assert_eq!((expand("${a}b${a}", length), lookups.get()), (None, 2));
    assert_eq!((expand("?${a}é", length - 4), lookups.get()), (Some(2 + (8 << 10)), 1));
    assert_eq!((expand(&("é".repeat(length / 2) + "?${a}"), length), lookups.get()), (None, 0));
    let text = |length: usize| "a".repeat(length);
    let value: &'static str = value.clone().leak();
    assert!(matches_with_values("${a}${a}", &text(length), &[("a", value)]));
    assert!(!matches_with_values("${a}${a}", &text(length + 1), &[("a", value)]));
    assert!(!matches_with_values("${a}${a}", &text(length - 1), &[("a", value)]));
}

#[test]
fn variables_are_replaced_by_their_values() {
    type Values = [(&'static str, &'static str)];
    let table: [(&str, &str, &Values, bool); 21] = [
        ("home/${aws:username}/*", "home/anna/a", &[], true),
        ("home/${AWS:UserName}/*", "home/anna/a", &[], true),
        ("home/${aws:username}/*", "home/ben/a", &[], false),
        ("${a}-${b}", "1-2", &[("a", "1"), ("b", "2")], true),
        ("${a}", "*", &[("a", "*")], true),
        ("${a}", "b", &[("a", "*")], false),
        ("${a}", "", &[("a", "")], false),
        ("${a}", "1", &[("a", "1"), ("a", "2")], false),
        ("*${a}", "1", &[], false),
        ("${a, 'none'}", "none", &[], true),
        ("${a, 'none'}", "1", &[("a", "1")], true),
        ("${a, 'none'}", "none", &[("a", "1"), ("a", "2")], false),
        ("${a, ''}b", "b", &[], true),
        ("${a, '}'}b", "}b", &[], true),
        ("${a, '*'}", "b", &[], false),
        ("a${*}", "a*", &[], true),
        ("a${*}", "ab", &[], false),
        ("a${?}", "ab", &[], false),
        ("my${$}file", "my$file", &[], true),
        ("my$file", "my$file", &[], true),
        ("${aws:PrincipalTag/cost center}", "1", &[("aws:PrincipalTag/cost center", "1")], true),
    ];
    for (pattern, text, values, expected) in table {
        assert_eq!(matches_with_values(pattern, text, values), expected, "{pattern} {text} {values:?}");
    }
}

#[test]
fn malformed_variables_are_rejected() {
    for text in ["${", "${a", "a${a, 'b}", "${}", "${, 'a'}", "${a 'b'}", "${a'b'}", "${a${b}}", "${a, 'b}c", "${a*}"] {
        assert!(PolicyPattern::parse(text, FULL_SYNTAX, false).is_err(), "{text}");
    }
    let plain = PatternSyntax { wildcards: true, variables: false };
    for text in ["${", "${aws:username}"] {
        assert!(matches!(PolicyPattern::parse(text, plain, false), Ok(PolicyPattern::Fixed(_))), "{text}");
    }
}
