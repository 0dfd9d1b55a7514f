//! A minimal Rust tokenizer: enough to find paths, attributes and module declarations. It drops comments and nests
//! brackets, and assumes that the source compiles.

#[derive(Debug, PartialEq, Eq)]
pub enum SourceTokenKind {
    /// An identifier, a keyword or a number.
    Word(String),
    /// The contents of a string literal, with its escapes left as written.
    Text(String),
    /// `::`
    PathSeparator,
    Punctuation(char),
    /// An opening bracket, and the tokens up to its closing bracket.
    Group(char, Vec<SourceToken>),
}

#[derive(Debug, PartialEq, Eq)]
pub struct SourceToken {
    pub kind: SourceTokenKind,
    pub line: usize,
    pub last_line: usize,
}

impl SourceToken {
    pub fn as_word(&self) -> Option<&str> {
        if let SourceTokenKind::Word(word) = &self.kind { Some(word) } else { None }
    }

    pub fn as_string_literal(&self) -> Option<&str> {
        if let SourceTokenKind::Text(text) = &self.kind { Some(text) } else { None }
    }

    /// Returns the contents of a group that opens with `bracket`.
    pub fn as_group(&self, bracket: char) -> Option<&[SourceToken]> {
        match &self.kind {
            SourceTokenKind::Group(opening, tokens) if *opening == bracket => Some(tokens),
            _ => None,
        }
    }

    pub fn is_punctuation(&self, punctuation: char) -> bool {
        self.kind == SourceTokenKind::Punctuation(punctuation)
    }
}

pub fn tokenize(source: &str) -> Vec<SourceToken> {
    RustLexer { rest: source, line: 1 }.read_group()
}

struct RustLexer<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> RustLexer<'a> {
    /// Reads tokens up to a closing bracket or the end of the source.
    fn read_group(&mut self) -> Vec<SourceToken> {
        let mut tokens = Vec::new();
        while let Some(first) = self.rest.chars().next() {
            let line = self.line;
            let kind = if self.rest.starts_with("//") {
                self.take_while(|character| character != '\n');
                continue;
            } else if self.rest.starts_with("/*") {
                self.skip_block_comment();
                continue;
            } else if self.eat("::") {
                SourceTokenKind::PathSeparator
            } else if is_word_character(first) {
                self.read_word_or_raw_string()
            } else {
                self.take(first.len_utf8());
                match first {
                    '(' | '[' | '{' => SourceTokenKind::Group(first, self.read_group()),
                    ')' | ']' | '}' => break,
                    '"' => SourceTokenKind::Text(self.read_quoted("\"").to_owned()),
                    '\'' => {
                        self.skip_character_or_lifetime();
                        continue;
                    }
                    _ if first.is_whitespace() => continue,
                    _ => SourceTokenKind::Punctuation(first),
                }
            };
            tokens.push(SourceToken { kind, line, last_line: self.line });
        }
        tokens
    }

    fn read_word_or_raw_string(&mut self) -> SourceTokenKind {
        let word = self.take_while(is_word_character);
        if matches!(word, "r" | "br" | "cr") && self.rest.trim_start_matches('#').starts_with('"') {
            let end = format!("\"{}", self.take_while(|character| character == '#'));
            self.eat("\"");
            let text = self.take(self.rest.find(&end).expect("a raw string ends"));
            self.eat(&end);
            SourceTokenKind::Text(text.to_owned())
        } else if word == "r" && self.eat("#") {
            SourceTokenKind::Word(self.take_while(is_word_character).to_owned())
        } else {
            SourceTokenKind::Word(word.to_owned())
        }
    }

    /// Consumes a literal up to and including its unescaped `quote`, and returns its contents.
    fn read_quoted(&mut self, quote: &str) -> &'a str {
        let start = self.rest;
        while !self.eat(quote) {
            self.eat("\\");
            self.skip_one();
        }
        &start[..start.len() - self.rest.len() - quote.len()]
    }

    fn skip_character_or_lifetime(&mut self) {
        if self.rest.starts_with('\\') || self.rest.chars().nth(1) == Some('\'') {
            self.read_quoted("'");
        } else {
            self.take_while(is_word_character);
        }
    }

    /// Block comments nest.
    fn skip_block_comment(&mut self) {
        self.eat("/*");
        while !self.eat("*/") {
            if self.rest.starts_with("/*") { self.skip_block_comment() } else { self.skip_one() }
        }
    }

    fn skip_one(&mut self) {
        self.take(self.rest.chars().next().expect("a literal or comment ends").len_utf8());
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let has_prefix = self.rest.starts_with(prefix);
        if has_prefix {
            self.take(prefix.len());
        }
        has_prefix
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        self.take(self.rest.find(|character| !accepts(character)).unwrap_or(self.rest.len()))
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
