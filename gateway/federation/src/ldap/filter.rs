//! The filters of LDAP searches: fills in their placeholders, and finds a user's login names in the user's entry.
//! Does no I/O.
//!
//! Source: RFC 4515.

use std::collections::BTreeSet;

use ldap3::ldap_escape;

/// A comparison in the user filter that contains the login name, such as `(mail=%s@example.com)`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LoginNameRule<'a> {
    pub attribute: &'a str,
    prefix: &'a str,
    suffix: &'a str,
}

/// Returns the comparisons in a filter that contain `%s`, the placeholder for the login name.
pub(super) fn parse_name_rules(filter: &str) -> Vec<LoginNameRule<'_>> {
    let rules = filter.split(['(', ')']).filter_map(|comparison| {
        let (left, value) = comparison.split_once('=')?;
        let (prefix, suffix) = value.split_once("%s")?;
        // A matching rule or `~` may follow the attribute.
        Some(LoginNameRule { attribute: left.split([':', '~', '<', '>']).next()?.trim(), prefix, suffix })
    });
    rules.filter(|rule| !rule.attribute.is_empty()).collect()
}

/// Extracts login names from attribute values, by removing the prefix and suffix of each rule that a value matches.
pub(super) fn extract_login_names<'v>(
    rules: &[LoginNameRule<'_>],
    values: impl Iterator<Item = &'v str>,
) -> BTreeSet<&'v str> {
    let extract_name = |value: &'v str, rule: &LoginNameRule<'_>| {
        let (prefix, rest) = value.split_at_checked(rule.prefix.len())?;
        let (name, suffix) = rest.split_at_checked(rest.len().checked_sub(rule.suffix.len())?)?;
        let is_match = prefix.eq_ignore_ascii_case(rule.prefix) && suffix.eq_ignore_ascii_case(rule.suffix);
        (is_match && !name.is_empty()).then_some(name)
    };
    values.flat_map(|value| rules.iter().filter_map(move |rule| extract_name(value, rule))).collect()
}

/// Replaces `%s` with `name` and `%d` with `dn`, both escaped. A `%s` or `%d` inside `name` or `dn` is not replaced.
pub(super) fn fill_placeholders_escaped(filter: &str, name: &str, dn: &str) -> String {
    let parts: Vec<_> = filter.split("%s").map(|part| part.replace("%d", &ldap_escape(dn))).collect();
    parts.join(&ldap_escape(name))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn login_names_are_taken_from_the_attributes_that_the_filter_compares() {
        let rules = parse_name_rules("(&(objectClass=person)(|(uid:caseExactMatch:=%s)(mail=%s@example.org)))");
        assert_eq!(rules.iter().map(|rule| rule.attribute).collect::<Vec<_>>(), ["uid", "mail"]);
        let values = ["Anna@Example.org", "anna@elsewhere.org", "@example.org", "ä", "äääääää"];
        assert_eq!(Vec::from_iter(extract_login_names(&rules[1..], values.into_iter())), ["Anna"]);
        assert_eq!(Vec::from_iter(extract_login_names(&parse_name_rules("uid=%s"), ["anna"].into_iter())), ["anna"]);
    }

    #[test]
    fn placeholders_and_wildcards_in_a_name_are_not_expanded() {
        assert_eq!(fill_placeholders_escaped("(|(a=%s)(b=%d))", "%d*", "cn=%s"), r"(|(a=%d\2a)(b=cn=%s))");
    }
}
