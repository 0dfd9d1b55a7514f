//! Well-formedness checks that the XML parser does not perform itself. No I/O.
//!
//! Source: Extensible Markup Language (XML) 1.0, fifth edition. Production numbers in this file refer to its grammar.

/// Maximum attributes per element. S3's own documents need two.
const MAX_ATTRIBUTES: usize = 64;

/// Whether a character is XML white space (production 3), which excludes all other Unicode white space.
pub(super) fn is_xml_whitespace(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n')
}

/// Returns `text` without leading and trailing XML white space.
pub fn trim_xml_whitespace(text: &str) -> &str {
    text.trim_matches(is_xml_whitespace)
}

/// Whether `text` is a valid XML name (production 5).
pub(super) fn is_valid_name(text: &str) -> bool {
    text.starts_with(is_name_start_char)
        && text.chars().all(|character| is_name_start_char(character) || is_non_initial_name_char(character))
}

fn is_name_start_char(character: char) -> bool {
    matches!(character,
        ':' | '_' | 'A'..='Z' | 'a'..='z' | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{2ff}'
        | '\u{370}'..='\u{37d}' | '\u{37f}'..='\u{1fff}' | '\u{200c}'..='\u{200d}' | '\u{2070}'..='\u{218f}'
        | '\u{2c00}'..='\u{2fef}' | '\u{3001}'..='\u{d7ff}' | '\u{f900}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}'
        | '\u{10000}'..='\u{effff}')
}

fn is_non_initial_name_char(character: char) -> bool {
    matches!(character, '-' | '.' | '0'..='9' | '\u{b7}' | '\u{300}'..='\u{36f}' | '\u{203f}'..='\u{2040}')
}

/// Whether the text between entity or character references is valid character data (production 14).
pub(super) fn is_valid_text(text: &str) -> bool {
    !text.contains("]]>")
}

/// Checks the text between `<!--` and `-->` (production 15).
pub(super) fn is_valid_comment(text: &str) -> bool {
    !text.contains("--") && !text.ends_with('-')
}

/// Checks the text between `<?` and `?>` of a processing instruction (production 16). Its target must not be `xml`, in
/// upper or lower case.
pub(super) fn is_valid_instruction(content: &str) -> bool {
    let target = content.split(is_xml_whitespace).next().unwrap_or_default();
    is_valid_name(target) && !target.eq_ignore_ascii_case("xml")
}

/// Checks the text between `<?` and `?>` of the XML declaration (production 23).
pub(super) fn is_valid_declaration(content: &str) -> bool {
    let Some(attributes) = content.strip_prefix("xml").and_then(parse_attributes) else { return false };
    let is_version = |text: &str| {
        let minor = text.strip_prefix("1.").unwrap_or_default();
        !minor.is_empty() && minor.bytes().all(|byte| byte.is_ascii_digit())
    };
    match attributes[..] {
        [("version", version)] | [("version", version), ("encoding", _)] => is_version(version),
        [("version", version), ("standalone", standalone)]
        | [("version", version), ("encoding", _), ("standalone", standalone)] => {
            is_version(version) && matches!(standalone, "yes" | "no")
        }
        _ => false,
    }
}

/// Parses the raw attributes that follow the name in a start tag (productions 40 and 41). Returns `None` if they are
/// malformed, duplicated or too many.
pub(super) fn parse_attributes(content: &str) -> Option<Vec<(&str, &str)>> {
    let mut attributes: Vec<(&str, &str)> = Vec::new();
    let mut rest = content;
    loop {
        let next = rest.trim_start_matches(is_xml_whitespace);
        if next.is_empty() {
            return Some(attributes);
        }
        let (name, value) = next.split_once('=')?;
        let name = name.trim_end_matches(is_xml_whitespace);
        let value = value.trim_start_matches(is_xml_whitespace);
        let quote = value.chars().next().filter(|quote| matches!(quote, '"' | '\''))?;
        let (value, after) = value.get(1..)?.split_once(quote)?;
        let is_new = attributes.iter().all(|(known, _)| *known != name);
        let is_full = attributes.len() == MAX_ATTRIBUTES;
        if next.len() == rest.len() || !is_valid_name(name) || !is_valid_attribute_value(value) || !is_new || is_full {
            return None;
        }
        attributes.push((name, value));
        rest = after;
    }
}

/// Checks an attribute value (production 10): it has no `<`, and each `&` starts a valid reference.
fn is_valid_attribute_value(value: &str) -> bool {
    let mut pieces = value.split('&');
    pieces.next();
    !value.contains('<')
        && pieces.all(|piece| piece.split_once(';').is_some_and(|(name, _)| resolve_reference(name).is_some()))
}

/// Resolves a character reference (production 66) or one of XML's five predefined entities. Any character except U+0000
/// is allowed, which lets DeleteObjects name keys that XML cannot represent directly (User Guide, "Naming Amazon S3
/// objects", XML related object key constraints).
pub(super) fn resolve_reference(reference: &str) -> Option<char> {
    let number = |digits: &str, radix| {
        let is_number = !digits.is_empty() && digits.chars().all(|digit| digit.is_digit(radix));
        let number = is_number.then(|| u32::from_str_radix(digits, radix).ok())??;
        char::from_u32(number).filter(|character| *character != '\0')
    };
    match (reference, reference.strip_prefix('#')) {
        (_, Some(decimal)) => match decimal.strip_prefix('x') {
            Some(hexadecimal) => number(hexadecimal, 16),
            None => number(decimal, 10),
        },
        ("amp", _) => Some('&'),
        ("lt", _) => Some('<'),
        ("gt", _) => Some('>'),
        ("quot", _) => Some('"'),
        ("apos", _) => Some('\''),
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn blanks_are_those_of_xml() {
        assert_eq!(trim_xml_whitespace(" \t\r\n a \n"), "a");
        for other in ['\u{a0}', '\u{85}', '\u{2028}', '\u{3000}', '\u{feff}', '\u{b}', '\u{c}'] {
            let text = format!("{other}a{other}");
            assert_eq!(trim_xml_whitespace(&text), text);
        }
    }

    #[test]
    fn some_name_characters_cannot_start_a_name() {
        for name in ["a", "_a-b.c1", "s3:Key", ":", "ü", "名"] {
            assert!(is_valid_name(name), "{name}");
        }
        for name in ["", "1", "-a", ".a", "a b", "a/", "a=", "a\u{a0}", "\u{300}", "a<", "a\"", "×"] {
            assert!(!is_valid_name(name), "{name}");
        }
    }

    #[test]
    fn attributes_have_a_name_and_a_quoted_value_and_are_there_once() {
        assert_eq!(parse_attributes(""), Some(vec![]));
        assert_eq!(parse_attributes(" \n"), Some(vec![]));
        let attributes = parse_attributes(" a=\"1>'\"\n\tb = '&lt;&#65;\"' ");
        assert_eq!(attributes, Some(vec![("a", "1>'"), ("b", "&lt;&#65;\"")]));
        for content in [
            "a='1'",
            " a",
            " a=",
            " a=1",
            " ='1'",
            " a='1",
            " a=\"1'",
            " a='1'b='2'",
            " a='1' a='2'",
            " a='<'",
            " a='&'",
            " a='&b;'",
            " a='&lt'",
            " a='&#0;'",
            " 1='a'",
            " a='1' /",
            "\u{a0}a='1'",
            " a\u{a0}='1'",
        ] {
            assert_eq!(parse_attributes(content), None, "{content}");
        }
        let many = |count| (0..count).map(|number| format!(" a{number}=''")).collect::<String>();
        assert_eq!(parse_attributes(&many(64)).unwrap().len(), 64);
        assert_eq!(parse_attributes(&many(65)), None);
    }

    #[test]
    fn a_reference_is_numeric_or_a_predefined_entity() {
        for (reference, character) in
            [("#65", 'A'), ("#x41", 'A'), ("#x00041", 'A'), ("#xfF", 'ÿ'), ("#1", '\u{1}'), ("amp", '&'), ("quot", '"')]
        {
            assert_eq!(resolve_reference(reference), Some(character), "{reference}");
        }
        for reference in
            ["", "#", "#x", "#X41", "#+65", "#x+41", "#0", "#xd800", "#x110000", "#99999999999", "AMP", "b"]
        {
            assert_eq!(resolve_reference(reference), None, "{reference}");
        }
    }

    #[test]
    fn a_declaration_has_version_encoding_and_standalone_in_order() {
        for content in [
            "xml version='1.0'",
            "xml version=\"1.1\" encoding='x' ",
            "xml version='1.0' standalone='yes'",
            "xml version='1.0' encoding='UTF-8' standalone=\"no\"",
        ] {
            assert!(is_valid_declaration(content), "{content}");
        }
        for content in [
            "xml",
            "xml ",
            "xml encoding='UTF-8'",
            "xml version='2.0'",
            "xml version='1.'",
            "xml version='1.0",
            "xml version='1.0' standalone='maybe'",
            "xml encoding='UTF-8' version='1.0'",
            "xml version='1.0' a='b'",
            "xml version='1.0' version='1.0'",
            "XML version='1.0'",
            "xmlversion='1.0'",
        ] {
            assert!(!is_valid_declaration(content), "{content}");
        }
    }
}
