//! Policy patterns with `*`, `?` and variables, compiled once and matched many times.
//!
//! `*` matches any number of characters, and `?` exactly one. The stretches of a pattern between two `*` are searched
//! from left to right. Each is matched at its first occurrence, without backtracking.
//!
//! The worst-case cost of a match:
//!
//! - The two ends of a pattern, and stretches without `?`, take time linear in the pattern plus the text.
//! - An inner stretch that has a `?` or ignores case scans the remaining text once per 64 of its characters, rounded
//!   up. The total is at most pattern × text / 64 steps, plus one pass over the text.
//! - After variable substitution, a pattern is no longer than its source plus the text to match.
//!
//! A request pays this cost for each pattern that it is matched against. [`super::MAX_LEN`] bounds the patterns, and
//! the caller must bound the texts.
//!
//! A compiled pattern is one byte string, no longer than its source: UTF-8 text, with bytes that UTF-8 never uses as
//! marks for wildcards and variables.

use super::context::PolicyRequest;

/// The bytes that stand for `*` (`STAR_BYTE`) and `?` (`QUESTION_BYTE`) in a compiled pattern.
const STAR_BYTE: u8 = 0xff;
const QUESTION_BYTE: u8 = 0xfe;
/// The byte before and after a variable in a compiled pattern.
const VARIABLE_BYTE: u8 = 0xfd;
/// The byte between a variable's condition key and its default value in a compiled pattern.
const DEFAULT_VALUE_BYTE: u8 = 0xfc;

/// One position of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatternAtom {
    Char(char),
    /// The wildcard `?`, which matches exactly one character.
    AnyChar,
    /// The wildcard `*`, which matches any number of characters.
    AnyText,
}

impl PatternAtom {
    fn from_char(char: char) -> Self {
        match char {
            '*' => Self::AnyText,
            '?' => Self::AnyChar,
            other => Self::Char(other),
        }
    }

    fn encode(self, code: &mut Vec<u8>) {
        match self {
            Self::Char(char) => code.extend(char.encode_utf8(&mut [0; 4]).bytes()),
            Self::AnyChar => code.push(QUESTION_BYTE),
            Self::AnyText => code.push(STAR_BYTE),
        }
    }

    /// Decodes a compiled pattern that has no variables.
    fn decode(code: &[u8]) -> impl Iterator<Item = Self> {
        code.utf8_chunks().flat_map(|chunk| {
            let marks =
                chunk.invalid().iter().map(|mark| if *mark == QUESTION_BYTE { Self::AnyChar } else { Self::AnyText });
            chunk.valid().chars().map(Self::Char).chain(marks)
        })
    }
}

/// One position of a pattern that may have variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PatternToken {
    Atom(PatternAtom),
    Variable(PolicyVariable),
}

/// A policy variable: `${key}` or `${key, 'default'}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PolicyVariable {
    /// The variable's condition key, in lower case because such names are case-insensitive.
    key: Box<str>,
    default: Option<Box<str>>,
}

/// The special syntax that is enabled in a pattern.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PatternSyntax {
    /// Whether `*` and `?` are wildcards.
    pub wildcards: bool,
    /// Whether `${key}` is a variable, as it is since policy version 2012-10-17.
    pub variables: bool,
}

/// Splits a pattern into pieces.
///
/// # Errors
/// Fails for an unterminated variable or an invalid variable name.
pub(crate) fn tokenize(text: &str, syntax: PatternSyntax) -> Result<Vec<PatternToken>, String> {
    let mut tokens = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        if syntax.variables
            && let Some(variable_text) = rest.strip_prefix("${")
        {
            let (token, after) = parse_variable(variable_text)?;
            tokens.push(token);
            rest = after;
            continue;
        }
        tokens.push(PatternToken::Atom(if syntax.wildcards {
            PatternAtom::from_char(next)
        } else {
            PatternAtom::Char(next)
        }));
        rest = &rest[next.len_utf8()..];
    }
    Ok(tokens)
}

/// Parses the text after `${`. Returns the piece and the text after the closing `}`.
fn parse_variable(variable_text: &str) -> Result<(PatternToken, &str), String> {
    let unterminated = || "a variable starts with ${ and does not end with }".to_owned();
    let end = variable_text.find('}').ok_or_else(unterminated)?;
    let (name, default, after) = match variable_text[..end].split_once('\'') {
        None => (&variable_text[..end], None, &variable_text[end + 1..]),
        // A default may contain braces, so it ends at its closing quote.
        Some((name, _)) => {
            let quoted = &variable_text[name.len() + 1..];
            let end = quoted.find("'}").ok_or_else(unterminated)?;
            let name = name.trim_end().strip_suffix(',').ok_or("a variable needs a comma before its default value")?;
            (name, Some(&quoted[..end]), &quoted[end + 2..])
        }
    };
    let token = match (name, default) {
        ("*" | "?" | "$", None) => PatternToken::Atom(PatternAtom::Char(name.chars().next().unwrap_or('$'))),
        ("", _) => return Err("a variable has no name".to_owned()),
        _ if name.chars().any(|char| char.is_control() || "${'*?".contains(char)) => {
            return Err(format!("{name:?} is not a valid variable name"));
        }
        _ => PatternToken::Variable(PolicyVariable {
            key: name.to_ascii_lowercase().into(),
            default: default.map(Into::into),
        }),
    };
    Ok((token, after))
}

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) enum PolicyPattern {
    Fixed(Glob),
    /// A pattern with variables, which are substituted at evaluation time.
    Template {
        code: Box<[u8]>,
        ignore_case: bool,
    },
}

impl PolicyPattern {
    pub(super) fn parse(text: &str, syntax: PatternSyntax, ignore_case: bool) -> Result<Self, String> {
        Ok(Self::from_tokens(&tokenize(text, syntax)?, ignore_case))
    }

    pub(super) fn from_tokens(tokens: &[PatternToken], ignore_case: bool) -> Self {
        let code: Box<[u8]> = encode(tokens).as_slice().into();
        match code.contains(&VARIABLE_BYTE) {
            true => Self::Template { code, ignore_case },
            false => Self::Fixed(Glob { code, ignore_case }),
        }
    }

    /// Whether the pattern matches `text`, with its variables taken from the request. A variable without a value
    /// matches nothing. `*` and `?` in a variable's value are literal characters.
    pub(super) fn matches(&self, text: &str, request: &PolicyRequest) -> bool {
        match self {
            Self::Fixed(glob) => glob.matches(text),
            Self::Template { code, ignore_case } => {
                substitute_variables(code, text.len(), |key| request.resolve_variable(key))
                    .is_some_and(|code| matches(&code, text, *ignore_case))
            }
        }
    }

    /// Whether the pattern matches every text that starts with `prefix`. May be false although it does.
    pub(super) fn matches_all_with_prefix(&self, prefix: &str, request: &PolicyRequest) -> bool {
        let (Self::Fixed(Glob { code, .. }) | Self::Template { code, .. }) = self;
        code.last() == Some(&STAR_BYTE) && self.matches(prefix, request)
    }

    /// Whether the pattern matches some text of at most `max_len` bytes that starts with `prefix`. Case matters.
    pub(super) fn matches_some_with_prefix(&self, prefix: &str, max_len: usize, request: &PolicyRequest) -> bool {
        let (Self::Fixed(Glob { code, .. }) | Self::Template { code, .. }) = self;
        let Some(code) = substitute_variables(code, max_len, |key| request.resolve_variable(key)) else { return false };
        let mut atoms = PatternAtom::decode(&code);
        for char in prefix.chars() {
            match atoms.next() {
                Some(PatternAtom::AnyText) => break,
                Some(PatternAtom::AnyChar) => {}
                Some(PatternAtom::Char(expected)) if expected == char => {}
                _ => return false,
            }
        }
        true
    }

    /// Whether the pattern has no wildcards and no variables.
    pub(super) fn is_literal(&self) -> bool {
        matches!(self, Self::Fixed(glob) if glob.is_literal())
    }

    /// Returns the text before the first wildcard or variable.
    pub(super) fn literal_prefix(&self) -> String {
        let literal = |atom: PatternAtom| if let PatternAtom::Char(char) = atom { Some(char) } else { None };
        self.atoms_with_variables_as_stars().into_iter().map_while(literal).collect()
    }

    /// The condition keys that the variables refer to.
    pub(super) fn variable_keys(&self) -> impl Iterator<Item = &str> {
        let code: &[u8] = match self {
            Self::Fixed(_) => &[],
            Self::Template { code, .. } => code,
        };
        split_compiled(code).filter_map(|part| match part {
            CompiledPart::Variable { key, .. } => Some(key),
            CompiledPart::Fixed(_) => None,
        })
    }

    /// Whether some values of the variables make the pattern match the text.
    pub(super) fn may_match(&self, text: &str) -> bool {
        self.reachable_positions(text).pop().unwrap_or(false)
    }

    /// Whether some values of the variables make the pattern match a text with the prefix `prefix`.
    pub(super) fn may_match_with_prefix(&self, prefix: &str) -> bool {
        self.reachable_positions(prefix).contains(&true)
    }

    /// Returns the pattern with a `*` in place of each variable.
    fn atoms_with_variables_as_stars(&self) -> Vec<PatternAtom> {
        match self {
            Self::Fixed(glob) => PatternAtom::decode(&glob.code).collect(),
            Self::Template { code, .. } => {
                let widened = split_compiled(code).flat_map(|part| match part {
                    CompiledPart::Fixed(code) => PatternAtom::decode(code),
                    CompiledPart::Variable { .. } => PatternAtom::decode(&[STAR_BYTE]),
                });
                widened.collect()
            }
        }
    }

    /// Returns, for each position in the pattern including its end, whether matching all of `text` can stop at that
    /// position. Variables count as `*`.
    fn reachable_positions(&self, text: &str) -> Vec<bool> {
        let atoms = self.atoms_with_variables_as_stars();
        let (Self::Fixed(Glob { ignore_case, .. }) | Self::Template { ignore_case, .. }) = *self;
        let skip_stars = |mut reached: Vec<bool>| {
            for (index, atom) in atoms.iter().enumerate() {
                if *atom == PatternAtom::AnyText && reached[index] {
                    reached[index + 1] = true;
                }
            }
            reached
        };
        let mut reached = vec![false; atoms.len() + 1];
        reached[0] = true;
        text.chars().fold(skip_stars(reached), |reached, char| {
            let mut next = vec![false; atoms.len() + 1];
            for (index, atom) in atoms.iter().enumerate().filter(|(index, _)| reached[*index]) {
                match atom {
                    PatternAtom::AnyText => next[index] = true,
                    PatternAtom::AnyChar => next[index + 1] = true,
                    PatternAtom::Char(expected) => next[index + 1] |= char_matches(Some(*expected), char, ignore_case),
                }
            }
            skip_stars(next)
        })
    }
}

fn encode(tokens: &[PatternToken]) -> Vec<u8> {
    let mut code = Vec::with_capacity(tokens.len());
    for token in tokens {
        match token {
            PatternToken::Atom(atom) => atom.encode(&mut code),
            PatternToken::Variable(PolicyVariable { key, default }) => {
                code.push(VARIABLE_BYTE);
                code.extend(key.bytes());
                if let Some(default) = default {
                    code.push(DEFAULT_VALUE_BYTE);
                    code.extend(default.bytes());
                }
                code.push(VARIABLE_BYTE);
            }
        }
    }
    code
}

/// A variable of a compiled pattern, or the compiled bytes between two variables.
enum CompiledPart<'a> {
    Fixed(&'a [u8]),
    Variable { key: &'a str, default: Option<&'a str> },
}

fn split_compiled(code: &[u8]) -> impl Iterator<Item = CompiledPart<'_>> {
    code.split(|byte| *byte == VARIABLE_BYTE).enumerate().map(|(index, part)| {
        if index & 1 == 0 {
            return CompiledPart::Fixed(part);
        }
        let mut texts =
            part.split(|byte| *byte == DEFAULT_VALUE_BYTE).map(|text| str::from_utf8(text).unwrap_or_default());
        CompiledPart::Variable { key: texts.next().unwrap_or_default(), default: texts.next() }
    })
}

/// Substitutes the variables, which `value` resolves like [`PolicyRequest::resolve_variable`]. Returns `None` if a value is missing, or
/// if the pattern needs more than `max_len` bytes, the length of the text to match. This bounds the memory used by a
/// policy that repeats a variable.
fn substitute_variables(
    code: &[u8],
    max_len: usize,
    value: impl Fn(&str) -> Option<Option<String>>,
) -> Option<Vec<u8>> {
    let mut substituted = Vec::new();
    let mut remaining = max_len;
    for part in split_compiled(code) {
        match part {
            CompiledPart::Fixed(code) => {
                remaining = remaining.checked_sub(code.iter().filter(|byte| **byte != STAR_BYTE).count())?;
                substituted.extend_from_slice(code);
            }
            CompiledPart::Variable { key, default } => {
                let value = value(key).unwrap_or_else(|| default.map(str::to_owned))?;
                remaining = remaining.checked_sub(value.len())?;
                substituted.extend(value.bytes());
            }
        }
    }
    Some(substituted)
}

/// A compiled pattern without variables.
#[derive(Debug, Clone)]
pub(crate) struct Glob {
    code: Box<[u8]>,
    ignore_case: bool,
}

impl Glob {
    /// Compiles a pattern that has no variables.
    pub(super) fn parse(text: &str, ignore_case: bool) -> Self {
        let mut code = Vec::with_capacity(text.len());
        text.chars().for_each(|char| PatternAtom::from_char(char).encode(&mut code));
        Self { code: code.into(), ignore_case }
    }

    /// Whether the pattern matches `text`. Case-insensitive matching applies only to ASCII letters.
    pub(super) fn matches(&self, text: &str) -> bool {
        matches(&self.code, text, self.ignore_case)
    }

    /// Returns the service that an action pattern names, or `None` for `*`.
    pub(super) fn service(&self) -> Option<&str> {
        Some(self.code.utf8_chunks().next()?.valid().split_once(':')?.0)
    }

    /// Whether the pattern has neither `*` nor `?`.
    fn is_literal(&self) -> bool {
        !self.code.iter().any(|byte| [STAR_BYTE, QUESTION_BYTE].contains(byte))
    }
}

/// Whether a compiled pattern matches `text`. The stretches between its `*` are matched in order: the first at the
/// start of the text, and the last at its end.
fn matches(code: &[u8], text: &str, ignore_case: bool) -> bool {
    let mut stretches = code.split(|byte| *byte == STAR_BYTE);
    let Some(mut remaining) = stretches.next().and_then(|first| strip_stretch_prefix(first, text, ignore_case)) else {
        return false;
    };
    let Some(last) = stretches.next_back() else { return remaining.is_empty() };
    for stretch in stretches.filter(|stretch| !stretch.is_empty()) {
        let Some(after) = skip_past_stretch(stretch, remaining, ignore_case) else { return false };
        remaining = after;
    }
    ends_with_stretch(last, remaining, ignore_case)
}

/// Returns the rest of `text` if it starts with `stretch`, a part of a pattern without `*`.
fn strip_stretch_prefix<'t>(stretch: &[u8], text: &'t str, ignore_case: bool) -> Option<&'t str> {
    let mut chars = text.chars();
    for (index, literal) in stretch.split(|byte| *byte == QUESTION_BYTE).enumerate() {
        if index > 0 {
            chars.next()?;
        }
        let (head, rest) = chars.as_str().split_at_checked(literal.len())?;
        chars = equals_literal(literal, head, ignore_case).then_some(rest)?.chars();
    }
    Some(chars.as_str())
}

/// Returns the rest of `text` after the first occurrence of `stretch`, a part of a pattern without `*`.
fn skip_past_stretch<'t>(stretch: &[u8], text: &'t str, ignore_case: bool) -> Option<&'t str> {
    match str::from_utf8(stretch) {
        _ if stretch.len() > text.len() => None,
        // The standard library's search (Two-Way) takes linear time.
        Ok(part) if !ignore_case => text.find(part).map(|index| &text[index + part.len()..]),
        _ => {
            let slot = |atom| if let PatternAtom::Char(char) = atom { Some(char) } else { None };
            let slots: Vec<_> = PatternAtom::decode(stretch).map(slot).collect();
            let last = find_first_match_end(&slots, ignore_case, text.chars())?;
            let mut chars = text.chars();
            chars.nth(last)?;
            Some(chars.as_str())
        }
    }
}

/// Whether `text` ends with `stretch`, a part of a pattern without `*`.
fn ends_with_stretch(stretch: &[u8], text: &str, ignore_case: bool) -> bool {
    let mut chars = text.chars();
    stretch.rsplit(|byte| *byte == QUESTION_BYTE).enumerate().all(|(index, literal)| {
        if index > 0 && chars.next_back().is_none() {
            return false;
        }
        let remaining = chars.as_str();
        let split = remaining.len().checked_sub(literal.len()).and_then(|index| remaining.split_at_checked(index));
        let Some((rest, tail)) = split else { return false };
        chars = rest.chars();
        equals_literal(literal, tail, ignore_case)
    })
}

fn equals_literal(literal: &[u8], text: &str, ignore_case: bool) -> bool {
    if ignore_case { literal.eq_ignore_ascii_case(text.as_bytes()) } else { literal == text.as_bytes() }
}

fn char_matches(slot: Option<char>, char: char, ignore_case: bool) -> bool {
    slot.is_none_or(|expected| expected == char || (ignore_case && expected.eq_ignore_ascii_case(&char)))
}

/// Finds the first occurrence of `slots` in the text, and returns the index of its last character. `slots` is a part of
/// a pattern without `*`, in which `None` stands for `?`.
///
/// Uses Shift-And (Baeza-Yates and Gonnet, 1992), with one pass per block that fits in a machine word.
fn find_first_match_end(
    slots: &[Option<char>],
    ignore_case: bool,
    text: impl Iterator<Item = char> + Clone,
) -> Option<usize> {
    let mut blocks = slots.chunks(ShiftAndBlock::MAX_LEN);
    let last = ShiftAndBlock::compile(blocks.next_back()?, ignore_case);
    let mut starts: Option<Vec<bool>> = None;
    for block in blocks {
        starts = Some(ShiftAndBlock::compile(block, ignore_case).match_ends(starts.as_deref(), text.clone()).collect());
    }
    last.match_ends(starts.as_deref(), text).position(|end| end)
}

/// Up to 64 consecutive characters of a pattern, prepared for the Shift-And search.
struct ShiftAndBlock {
    len: usize,
    /// For each of a code point's three bytes and each byte value, a mask of the positions that it matches.
    masks: [[u64; 256]; 3],
}

impl ShiftAndBlock {
    const MAX_LEN: usize = u64::BITS as usize;

    fn compile(slots: &[Option<char>], ignore_case: bool) -> Self {
        let position_bits = || slots.iter().enumerate().map(|(index, slot)| (1 << index, *slot));
        let wildcard_mask = position_bits().filter(|(_, slot)| slot.is_none()).fold(0, |bits, (bit, _)| bits | bit);
        let mut masks = [[wildcard_mask; 256]; 3];
        for (bit, char) in position_bits().filter_map(|(bit, slot)| Some((bit, slot?))) {
            // The two cases of an ASCII letter differ in only one byte.
            let other_case = match char {
                char if !ignore_case => char,
                char if char.is_ascii_lowercase() => char.to_ascii_uppercase(),
                char => char.to_ascii_lowercase(),
            };
            for char in [char, other_case] {
                for (masks, byte) in masks.iter_mut().zip(u32::from(char).to_le_bytes()) {
                    masks[usize::from(byte)] |= bit;
                }
            }
        }
        Self { len: slots.len(), masks }
    }

    /// Yields, for each character of the text, whether an occurrence of the block ends there. An occurrence may start
    /// only after a character for which `starts` is `true`, or anywhere if `starts` is `None`.
    fn match_ends(&self, starts: Option<&[bool]>, text: impl Iterator<Item = char>) -> impl Iterator<Item = bool> {
        // A bit for each position of the block that has been reached.
        let mut reached = 0_u64;
        text.enumerate().map(move |(index, char)| {
            let start = starts.is_none_or(|starts| index > 0 && starts.get(index - 1) == Some(&true));
            reached = (reached << 1) | u64::from(start);
            for (masks, byte) in self.masks.iter().zip(u32::from(char).to_le_bytes()) {
                reached &= masks[usize::from(byte)];
            }
            reached >> (self.len - 1) & 1 == 1
        })
    }
}

#[cfg(test)]
#[path = "pattern_test.rs"]
mod tests;
