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

use super::context::Asked;

/// The bytes that stand for `*` (`MANY`) and `?` (`ONE`) in a compiled pattern.
const MANY: u8 = 0xff;
const ONE: u8 = 0xfe;
/// The byte before and after a variable in a compiled pattern.
const VARIABLE: u8 = 0xfd;
/// The byte between a variable's condition key and its default value in a compiled pattern.
const DEFAULT: u8 = 0xfc;

/// One position of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Atom {
    Char(char),
    /// The wildcard `?`, which matches exactly one character.
    One,
    /// The wildcard `*`, which matches any number of characters.
    Many,
}

impl Atom {
    fn of(char: char) -> Self {
        match char {
            '*' => Self::Many,
            '?' => Self::One,
            other => Self::Char(other),
        }
    }

    fn encode(self, code: &mut Vec<u8>) {
        match self {
            Self::Char(char) => code.extend(char.encode_utf8(&mut [0; 4]).bytes()),
            Self::One => code.push(ONE),
            Self::Many => code.push(MANY),
        }
    }

    /// Decodes a compiled pattern that has no variables.
    fn decode(code: &[u8]) -> impl Iterator<Item = Self> {
        code.utf8_chunks().flat_map(|chunk| {
            let marks = chunk.invalid().iter().map(|mark| if *mark == ONE { Self::One } else { Self::Many });
            chunk.valid().chars().map(Self::Char).chain(marks)
        })
    }
}

/// One position of a pattern that may have variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    Atom(Atom),
    Variable(Variable),
}

/// A policy variable: `${key}` or `${key, 'default'}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Variable {
    /// The variable's condition key, in lower case because such names are case-insensitive.
    key: Box<str>,
    default: Option<Box<str>>,
}

/// The special syntax that is enabled in a pattern.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Syntax {
    /// Whether `*` and `?` are wildcards.
    pub wildcards: bool,
    /// Whether `${key}` is a variable, as it is since policy version 2012-10-17.
    pub variables: bool,
}

/// Splits a pattern into pieces.
///
/// # Errors
/// Fails for an unterminated variable or an invalid variable name.
pub(crate) fn pieces(text: &str, syntax: Syntax) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        if syntax.variables
            && let Some(opened) = rest.strip_prefix("${")
        {
            let (piece, after) = variable(opened)?;
            pieces.push(piece);
            rest = after;
            continue;
        }
        pieces.push(Piece::Atom(if syntax.wildcards { Atom::of(next) } else { Atom::Char(next) }));
        rest = &rest[next.len_utf8()..];
    }
    Ok(pieces)
}

/// Parses the text after `${`. Returns the piece and the text after the closing `}`.
fn variable(opened: &str) -> Result<(Piece, &str), String> {
    let unterminated = || "a variable starts with ${ and does not end with }".to_owned();
    let end = opened.find('}').ok_or_else(unterminated)?;
    let (name, default, after) = match opened[..end].split_once('\'') {
        None => (&opened[..end], None, &opened[end + 1..]),
        // A default may contain braces, so it ends at its closing quote.
        Some((name, _)) => {
            let quoted = &opened[name.len() + 1..];
            let end = quoted.find("'}").ok_or_else(unterminated)?;
            let name = name.trim_end().strip_suffix(',').ok_or("a variable needs a comma before its default value")?;
            (name, Some(&quoted[..end]), &quoted[end + 2..])
        }
    };
    let piece = match (name, default) {
        ("*" | "?" | "$", None) => Piece::Atom(Atom::Char(name.chars().next().unwrap_or('$'))),
        ("", _) => return Err("a variable has no name".to_owned()),
        _ if name.chars().any(|char| char.is_control() || "${'*?".contains(char)) => {
            return Err(format!("{name:?} is not a valid variable name"));
        }
        _ => Piece::Variable(Variable { key: name.to_ascii_lowercase().into(), default: default.map(Into::into) }),
    };
    Ok((piece, after))
}

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) enum Pattern {
    Fixed(Glob),
    /// A pattern with variables, which are substituted at evaluation time.
    Template {
        code: Box<[u8]>,
        ignore_case: bool,
    },
}

impl Pattern {
    pub(super) fn parse(text: &str, syntax: Syntax, ignore_case: bool) -> Result<Self, String> {
        Ok(Self::of(&pieces(text, syntax)?, ignore_case))
    }

    pub(super) fn of(pieces: &[Piece], ignore_case: bool) -> Self {
        let code: Box<[u8]> = encode(pieces).as_slice().into();
        match code.contains(&VARIABLE) {
            true => Self::Template { code, ignore_case },
            false => Self::Fixed(Glob { code, ignore_case }),
        }
    }

    /// Whether the pattern matches `text`, with its variables taken from the request. A variable without a value
    /// matches nothing. `*` and `?` in a variable's value are literal characters.
    pub(super) fn matches(&self, text: &str, asked: &Asked) -> bool {
        match self {
            Self::Fixed(glob) => glob.matches(text),
            Self::Template { code, ignore_case } => substitute(code, text.len(), |key| asked.variable(key))
                .is_some_and(|code| matches(&code, text, *ignore_case)),
        }
    }

    /// Whether the pattern matches every text that starts with `start`. May be false although it does.
    pub(super) fn matches_all_from(&self, start: &str, asked: &Asked) -> bool {
        let (Self::Fixed(Glob { code, .. }) | Self::Template { code, .. }) = self;
        code.last() == Some(&MANY) && self.matches(start, asked)
    }

    /// Whether the pattern matches some text of at most `longest` bytes that starts with `start`. Case matters.
    pub(super) fn matches_some_from(&self, start: &str, longest: usize, asked: &Asked) -> bool {
        let (Self::Fixed(Glob { code, .. }) | Self::Template { code, .. }) = self;
        let Some(code) = substitute(code, longest, |key| asked.variable(key)) else { return false };
        let mut atoms = Atom::decode(&code);
        for char in start.chars() {
            match atoms.next() {
                Some(Atom::Many) => break,
                Some(Atom::One) => {}
                Some(Atom::Char(wanted)) if wanted == char => {}
                _ => return false,
            }
        }
        true
    }

    /// Whether the pattern has no wildcards and no variables.
    pub(super) fn is_fixed(&self) -> bool {
        matches!(self, Self::Fixed(glob) if glob.is_fixed())
    }

    /// Returns the text before the first wildcard or variable.
    pub(super) fn literal_prefix(&self) -> String {
        let literal = |atom: Atom| if let Atom::Char(char) = atom { Some(char) } else { None };
        self.widest().into_iter().map_while(literal).collect()
    }

    /// The condition keys that the variables refer to.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let code: &[u8] = match self {
            Self::Fixed(_) => &[],
            Self::Template { code, .. } => code,
        };
        parts(code).filter_map(|part| match part {
            Part::Variable { key, .. } => Some(key),
            Part::Fixed(_) => None,
        })
    }

    /// Whether some values of the variables make the pattern match the text.
    pub(super) fn may_match(&self, text: &str) -> bool {
        self.reached(text).pop().unwrap_or(false)
    }

    /// Whether some values of the variables make the pattern match a text with the prefix `start`.
    pub(super) fn may_match_from(&self, start: &str) -> bool {
        self.reached(start).contains(&true)
    }

    /// Returns the pattern with a `*` in place of each variable.
    fn widest(&self) -> Vec<Atom> {
        match self {
            Self::Fixed(glob) => Atom::decode(&glob.code).collect(),
            Self::Template { code, .. } => {
                let widened = parts(code).flat_map(|part| match part {
                    Part::Fixed(code) => Atom::decode(code),
                    Part::Variable { .. } => Atom::decode(&[MANY]),
                });
                widened.collect()
            }
        }
    }

    /// Returns, for each position in the pattern including its end, whether matching all of `text` can stop at that
    /// position. Variables count as `*`.
    fn reached(&self, text: &str) -> Vec<bool> {
        let atoms = self.widest();
        let (Self::Fixed(Glob { ignore_case, .. }) | Self::Template { ignore_case, .. }) = *self;
        let skip = |mut reached: Vec<bool>| {
            for (at, atom) in atoms.iter().enumerate() {
                if *atom == Atom::Many && reached[at] {
                    reached[at + 1] = true;
                }
            }
            reached
        };
        let mut reached = vec![false; atoms.len() + 1];
        reached[0] = true;
        text.chars().fold(skip(reached), |reached, char| {
            let mut next = vec![false; atoms.len() + 1];
            for (at, atom) in atoms.iter().enumerate().filter(|(at, _)| reached[*at]) {
                match atom {
                    Atom::Many => next[at] = true,
                    Atom::One => next[at + 1] = true,
                    Atom::Char(wanted) => next[at + 1] |= fills(Some(*wanted), char, ignore_case),
                }
            }
            skip(next)
        })
    }
}

fn encode(pieces: &[Piece]) -> Vec<u8> {
    let mut code = Vec::with_capacity(pieces.len());
    for piece in pieces {
        match piece {
            Piece::Atom(atom) => atom.encode(&mut code),
            Piece::Variable(Variable { key, default }) => {
                code.push(VARIABLE);
                code.extend(key.bytes());
                if let Some(default) = default {
                    code.push(DEFAULT);
                    code.extend(default.bytes());
                }
                code.push(VARIABLE);
            }
        }
    }
    code
}

/// A variable of a compiled pattern, or the compiled bytes between two variables.
enum Part<'a> {
    Fixed(&'a [u8]),
    Variable { key: &'a str, default: Option<&'a str> },
}

fn parts(code: &[u8]) -> impl Iterator<Item = Part<'_>> {
    code.split(|byte| *byte == VARIABLE).enumerate().map(|(index, part)| {
        if index & 1 == 0 {
            return Part::Fixed(part);
        }
        let mut texts = part.split(|byte| *byte == DEFAULT).map(|text| str::from_utf8(text).unwrap_or_default());
        Part::Variable { key: texts.next().unwrap_or_default(), default: texts.next() }
    })
}

/// Substitutes the variables, which `value` resolves like [`Asked::variable`]. Returns `None` if a value is missing, or
/// if the pattern needs more than `longest` bytes, the length of the text to match. This bounds the memory used by a
/// policy that repeats a variable.
fn substitute(code: &[u8], longest: usize, value: impl Fn(&str) -> Option<Option<String>>) -> Option<Vec<u8>> {
    let mut fixed = Vec::new();
    let mut left = longest;
    for part in parts(code) {
        match part {
            Part::Fixed(code) => {
                left = left.checked_sub(code.iter().filter(|byte| **byte != MANY).count())?;
                fixed.extend_from_slice(code);
            }
            Part::Variable { key, default } => {
                let value = value(key).unwrap_or_else(|| default.map(str::to_owned))?;
                left = left.checked_sub(value.len())?;
                fixed.extend(value.bytes());
            }
        }
    }
    Some(fixed)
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
        text.chars().for_each(|char| Atom::of(char).encode(&mut code));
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
    fn is_fixed(&self) -> bool {
        !self.code.iter().any(|byte| [MANY, ONE].contains(byte))
    }
}

/// Whether a compiled pattern matches `text`. The stretches between its `*` are matched in order: the first at the
/// start of the text, and the last at its end.
fn matches(code: &[u8], text: &str, ignore_case: bool) -> bool {
    let mut stretches = code.split(|byte| *byte == MANY);
    let Some(mut left) = stretches.next().and_then(|first| strip(first, text, ignore_case)) else { return false };
    let Some(last) = stretches.next_back() else { return left.is_empty() };
    for stretch in stretches.filter(|stretch| !stretch.is_empty()) {
        let Some(after) = skip_past(stretch, left, ignore_case) else { return false };
        left = after;
    }
    ends(last, left, ignore_case)
}

/// Returns the rest of `text` if it starts with `stretch`, a part of a pattern without `*`.
fn strip<'t>(stretch: &[u8], text: &'t str, ignore_case: bool) -> Option<&'t str> {
    let mut chars = text.chars();
    for (index, literal) in stretch.split(|byte| *byte == ONE).enumerate() {
        if index > 0 {
            chars.next()?;
        }
        let (head, rest) = chars.as_str().split_at_checked(literal.len())?;
        chars = is_same(literal, head, ignore_case).then_some(rest)?.chars();
    }
    Some(chars.as_str())
}

/// Returns the rest of `text` after the first occurrence of `stretch`, a part of a pattern without `*`.
fn skip_past<'t>(stretch: &[u8], text: &'t str, ignore_case: bool) -> Option<&'t str> {
    match str::from_utf8(stretch) {
        _ if stretch.len() > text.len() => None,
        // The standard library's search (Two-Way) takes linear time.
        Ok(part) if !ignore_case => text.find(part).map(|at| &text[at + part.len()..]),
        _ => {
            let hole = |atom| if let Atom::Char(char) = atom { Some(char) } else { None };
            let holes: Vec<_> = Atom::decode(stretch).map(hole).collect();
            let last = first_end(&holes, ignore_case, text.chars())?;
            let mut chars = text.chars();
            chars.nth(last)?;
            Some(chars.as_str())
        }
    }
}

/// Whether `text` ends with `stretch`, a part of a pattern without `*`.
fn ends(stretch: &[u8], text: &str, ignore_case: bool) -> bool {
    let mut chars = text.chars();
    stretch.rsplit(|byte| *byte == ONE).enumerate().all(|(index, literal)| {
        if index > 0 && chars.next_back().is_none() {
            return false;
        }
        let left = chars.as_str();
        let split = left.len().checked_sub(literal.len()).and_then(|at| left.split_at_checked(at));
        let Some((rest, tail)) = split else { return false };
        chars = rest.chars();
        is_same(literal, tail, ignore_case)
    })
}

fn is_same(literal: &[u8], text: &str, ignore_case: bool) -> bool {
    if ignore_case { literal.eq_ignore_ascii_case(text.as_bytes()) } else { literal == text.as_bytes() }
}

fn fills(hole: Option<char>, char: char, ignore_case: bool) -> bool {
    hole.is_none_or(|wanted| wanted == char || (ignore_case && wanted.eq_ignore_ascii_case(&char)))
}

/// Finds the first occurrence of `holes` in the text, and returns the index of its last character. `holes` is a part of
/// a pattern without `*`, in which `None` stands for `?`.
///
/// Uses Shift-And (Baeza-Yates and Gonnet, 1992), with one pass per block that fits in a machine word.
fn first_end(holes: &[Option<char>], ignore_case: bool, text: impl Iterator<Item = char> + Clone) -> Option<usize> {
    let mut blocks = holes.chunks(Block::LONGEST);
    let last = Block::of(blocks.next_back()?, ignore_case);
    let mut starts: Option<Vec<bool>> = None;
    for block in blocks {
        starts = Some(Block::of(block, ignore_case).ends(starts.as_deref(), text.clone()).collect());
    }
    last.ends(starts.as_deref(), text).position(|end| end)
}

/// Up to 64 consecutive characters of a pattern, prepared for the Shift-And search.
struct Block {
    len: usize,
    /// For each of a code point's three bytes and each byte value, a mask of the positions that it matches.
    masks: [[u64; 256]; 3],
}

impl Block {
    const LONGEST: usize = u64::BITS as usize;

    fn of(holes: &[Option<char>], ignore_case: bool) -> Self {
        let at_each = || holes.iter().enumerate().map(|(at, hole)| (1 << at, *hole));
        let wildcard_mask = at_each().filter(|(_, hole)| hole.is_none()).fold(0, |bits, (bit, _)| bits | bit);
        let mut masks = [[wildcard_mask; 256]; 3];
        for (bit, char) in at_each().filter_map(|(bit, hole)| Some((bit, hole?))) {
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
        Self { len: holes.len(), masks }
    }

    /// Yields, for each character of the text, whether an occurrence of the block ends there. An occurrence may start
    /// only after a character for which `starts` is `true`, or anywhere if `starts` is `None`.
    fn ends(&self, starts: Option<&[bool]>, text: impl Iterator<Item = char>) -> impl Iterator<Item = bool> {
        // A bit for each position of the block that has been reached.
        let mut reached = 0_u64;
        text.enumerate().map(move |(at, char)| {
            let start = starts.is_none_or(|starts| at > 0 && starts.get(at - 1) == Some(&true));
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
