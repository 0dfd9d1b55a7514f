//! The one reader for text files: settings, keys, certificates, tokens and policies.
//!
//! A file gives the same text however an editor saved it: with a byte order mark (BOM), in UTF-16, with CRLF or CR line
//! endings, or with blanks at the end of its lines. Anything else is an error that names the cause. No error quotes the
//! content, and buffers are zeroed when dropped, because many of these files hold secrets.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

/// The size limit, in bytes, for files that have no stricter one.
pub const MAX_TEXT_FILE_LEN: u64 = 16 << 20;

/// The byte order mark, as it appears in decoded text.
pub const BOM: char = '\u{feff}';

/// Why a file or a command's output is not usable text.
#[derive(Debug, thiserror::Error)]
pub enum TextProblem {
    #[error("{0}")]
    Io(io::Error),
    #[error("it is larger than {0} bytes")]
    TooLarge(u64),
    #[error("users other than its owner have access to it; `chmod 600` it, or 640 if root owns it")]
    NotPrivate,
    #[error("line {0} is not UTF-8; save the file as UTF-8 text")]
    NotUtf8(usize),
    #[error("line {0} has a NUL byte, so the file is binary or mixes encodings; save it as UTF-8 text")]
    Nul(usize),
    #[error("it starts as UTF-16 but is cut off or mixes encodings; save it as UTF-8 text")]
    BrokenUtf16,
    #[error("it is UTF-32; save it as UTF-8 text")]
    Utf32,
    #[error("it is binary (DER or PKCS #12?), not PEM; convert it with `openssl`")]
    NotPem,
}

/// A [`TextProblem`] and the file that has it.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {problem}", path.display())]
pub struct TextFileError {
    pub path: PathBuf,
    pub problem: TextProblem,
}

impl TextFileError {
    /// Whether the file does not exist. This is the only error that a caller may treat as an absent file.
    pub fn is_not_found(&self) -> bool {
        matches!(&self.problem, TextProblem::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// A file's content before decoding.
pub struct TextFile {
    path: PathBuf,
    bytes: Zeroizing<Vec<u8>>,
    mode: u32,
    owner: u32,
}

impl TextFile {
    /// Reads a file or a pipe. Blocks the thread.
    ///
    /// # Errors
    /// The file cannot be read, or has more than `max_len` bytes.
    pub fn read_bounded(path: &Path, max_len: u64) -> Result<Self, TextFileError> {
        let to_error = |problem| TextFileError { path: path.to_owned(), problem };
        let read = || {
            let file = File::open(path)?;
            let metadata = file.metadata()?;
            // Reserve up front, because a buffer that grows leaves copies of secrets in freed memory.
            let expected = usize::try_from(metadata.len().min(max_len)).unwrap_or(0);
            let mut bytes = Zeroizing::new(Vec::with_capacity(expected + 1));
            file.take(max_len.saturating_add(1)).read_to_end(&mut bytes)?;
            Ok(Self { path: path.to_owned(), bytes, mode: metadata.mode(), owner: metadata.uid() })
        };
        let file = read().map_err(|error| to_error(TextProblem::Io(error)))?;
        if file.bytes.len() as u64 > max_len { Err(to_error(TextProblem::TooLarge(max_len))) } else { Ok(file) }
    }

    /// Requires that only the owner has access to the file. If that is root, the file's group may also read it, which
    /// is how Kubernetes hands a Secret to an unprivileged process.
    ///
    /// # Errors
    /// [`TextProblem::NotPrivate`].
    pub fn require_private(self) -> Result<Self, TextFileError> {
        let forbidden = if self.owner == 0 { 0o037 } else { 0o077 };
        if self.mode & forbidden == 0 { Ok(self) } else { Err(self.error_for(TextProblem::NotPrivate)) }
    }

    /// The file's type and permission bits, for callers with a rule other than [`Self::require_private`].
    pub fn mode(&self) -> u32 {
        self.mode
    }

    /// The undecoded bytes, from which release 0.1.0 derived keys.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the decoded text.
    ///
    /// # Errors
    /// As [`decode`].
    pub fn decode_text(&self) -> Result<Zeroizing<String>, TextFileError> {
        decode(&self.bytes).map_err(|problem| self.error_for(problem))
    }

    /// Returns the text for a PEM parser, which needs lines without indentation. Comments may be in any 8-bit encoding.
    ///
    /// # Errors
    /// As [`decode`], or [`TextProblem::NotPem`].
    pub fn decode_pem(&self) -> Result<Zeroizing<String>, TextFileError> {
        let text = match decode(&self.bytes) {
            Err(TextProblem::NotUtf8(_) | TextProblem::Nul(_)) => {
                let lossy = Zeroizing::new(String::from_utf8_lossy(&self.bytes).into_owned());
                if !lossy.contains("-----BEGIN ") {
                    return Err(self.error_for(TextProblem::NotPem));
                }
                // A block that was appended in UTF-16 would otherwise be skipped like a comment.
                if lossy.contains("-\0B\0E\0G\0I\0N\0") {
                    return self.decode_text();
                }
                normalize(&lossy)
            }
            decoded => decoded.map_err(|problem| self.error_for(problem))?,
        };
        Ok(Zeroizing::new(text.split_inclusive('\n').map(|line| line.trim_start_matches([' ', '\t'])).collect()))
    }

    fn error_for(&self, problem: TextProblem) -> TextFileError {
        TextFileError { path: self.path.clone(), problem }
    }
}

/// Reads and decodes a file of up to [`MAX_TEXT_FILE_LEN`] bytes. Blocks the thread.
///
/// # Errors
/// As [`TextFile::read_bounded`] and [`decode`].
pub fn read(path: &Path) -> Result<Zeroizing<String>, TextFileError> {
    TextFile::read_bounded(path, MAX_TEXT_FILE_LEN)?.decode_text()
}

/// Reads and decodes a PEM file of up to [`MAX_TEXT_FILE_LEN`] bytes. Blocks the thread.
///
/// # Errors
/// As [`TextFile::read_bounded`] and [`TextFile::decode_pem`].
pub fn read_pem(path: &Path) -> Result<Zeroizing<String>, TextFileError> {
    TextFile::read_bounded(path, MAX_TEXT_FILE_LEN)?.decode_pem()
}

/// Decodes UTF-8 or UTF-16 into text with `\n` line endings, no BOM and no trailing blanks. Line numbers are preserved.
///
/// # Errors
/// The bytes are binary or in another encoding.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, TextProblem> {
    let line_at = |offset: usize, bytes: &[u8]| bytes.iter().take(offset).filter(|byte| **byte == b'\n').count() + 1;
    let from_utf16;
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextProblem::Utf32),
        // Without a BOM, UTF-16 is recognized by two leading Latin characters.
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => {
            from_utf16 = decode_utf16(bytes, u16::from_le_bytes)?;
            from_utf16.as_str()
        }
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => {
            from_utf16 = decode_utf16(bytes, u16::from_be_bytes)?;
            from_utf16.as_str()
        }
        _ => std::str::from_utf8(bytes).map_err(|error| TextProblem::NotUtf8(line_at(error.valid_up_to(), bytes)))?,
    };
    match text.find('\0') {
        Some(offset) => Err(TextProblem::Nul(line_at(offset, text.as_bytes()))),
        None => Ok(normalize(text)),
    }
}

fn decode_utf16(bytes: &[u8], convert_unit: fn([u8; 2]) -> u16) -> Result<Zeroizing<String>, TextProblem> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(TextProblem::BrokenUtf16) };
    // UTF-8 that was appended to UTF-16 decodes as a run of CJK characters; its final line feed gives it away.
    if pairs.last().is_some_and(|pair| matches!(pair, [b'\r' | b' '..=b'~', b'\n'])) {
        return Err(TextProblem::BrokenUtf16);
    }
    let mut text = Zeroizing::new(String::with_capacity(pairs.len() * 3));
    for character in char::decode_utf16(pairs.iter().copied().map(convert_unit)) {
        text.push(character.map_err(|_| TextProblem::BrokenUtf16)?);
    }
    Ok(text)
}

/// Whether a character is whitespace or zero-width. Zero-width characters come from concatenated files (a BOM each) and
/// from text that was copied out of a web page.
fn is_blank(character: char) -> bool {
    character.is_whitespace() || matches!(character, BOM | '\u{200b}' | '\u{2060}')
}

/// Converts line endings to `\n` and removes trailing blanks. Keeps indentation, which matters in some formats, but
/// converts it to ASCII.
fn normalize(text: &str) -> Zeroizing<String> {
    let mut clean = Zeroizing::new(String::with_capacity(text.len()));
    for (index, line) in text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r')).enumerate() {
        if index > 0 {
            clean.push('\n');
        }
        let line = line.trim_end_matches(is_blank);
        let indentation = line.chars().take_while(|character| is_blank(*character));
        clean.extend(
            indentation.filter(|blank| blank.is_whitespace()).map(|blank| if blank == '\t' { blank } else { ' ' }),
        );
        clean.push_str(line.trim_start_matches(is_blank));
    }
    clean
}

/// Whether a trimmed line is a comment. `;` and `//` need a blank after them, since a random key can start that way.
pub fn is_comment(line: &str) -> bool {
    line.starts_with('#') || matches!(line.split_whitespace().next(), Some(";" | "//"))
}

/// The trimmed lines of decoded text that are neither empty nor comments, numbered from 1.
pub fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !is_comment(line))
}

/// Returns the secret in a text that holds a single secret: all [`content_lines`], joined by `\n`. Empty if there are none.
pub fn extract_secret(text: &str) -> Zeroizing<String> {
    Zeroizing::new(content_lines(text).map(|(_, line)| line).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLEAN: &str = "first = 'ü'\n\n  second\n";
    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    fn encode_utf16(text: &str, convert_unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(convert_unit).collect()
    }

    fn text_file_with(bytes: &[u8]) -> TextFile {
        TextFile { path: "file".into(), bytes: Zeroizing::new(bytes.to_vec()), mode: 0o600, owner: 1 }
    }

    #[test]
    fn every_way_of_saving_a_file_gives_the_same_text() {
        let windows = format!("{BOM}{}", CLEAN.replace('\n', "\r\n"));
        for bytes in [
            CLEAN.into(),
            windows.clone().into_bytes(),
            encode_utf16(&windows, u16::to_le_bytes),
            encode_utf16(&windows, u16::to_be_bytes),
            encode_utf16(CLEAN, u16::to_le_bytes),
            encode_utf16(CLEAN, u16::to_be_bytes),
            CLEAN.replace('\n', "\r").replace("second\r", "second\n").into_bytes(),
            CLEAN.replace('\n', "\r\r\n").into_bytes(),
            CLEAN.replace('\n', " \t\u{a0}\u{200b}\n").into_bytes(),
            CLEAN.replace("  ", "\u{feff}\u{a0}\u{a0}").into_bytes(),
        ] {
            assert_eq!(*decode(&bytes).unwrap(), CLEAN, "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_errors_that_name_the_cause_and_quote_nothing() {
        let utf16 = encode_utf16("\u{feff}secret\n", u16::to_le_bytes);
        for (bytes, cause) in [
            (b"secret\ngr\xfcn".to_vec(), "line 2 is not UTF-8"),
            ([&b"secret\n"[..], &utf16[2..]].concat(), "line 2 has a NUL"),
            ([&utf16[..], b"secret\n"].concat(), "UTF-16"),
            ([&utf16[..], b"secrets\n"].concat(), "UTF-16"),
            (b"\xff\xfe\x00\xd8a\0".to_vec(), "UTF-16"),
            (b"\xff\xfe\0\0s\0\0\0".to_vec(), "UTF-32"),
        ] {
            let message = decode(&bytes).unwrap_err().to_string();
            assert!(message.contains(cause) && !message.contains("secret"), "{message}");
        }
    }

    #[test]
    fn pem_may_be_indented_concatenated_or_commented_in_latin_1() {
        let twice = format!("{BOM}{PEM}{BOM}  {}", PEM.replace('\n', "\r\n\t"));
        assert_eq!(*text_file_with(twice.as_bytes()).decode_pem().unwrap(), PEM.repeat(2));
        assert!(text_file_with(&[b"# M\xfcller\n", PEM.as_bytes()].concat()).decode_pem().unwrap().ends_with(PEM));
        assert!(matches!(text_file_with(b"\x30\x82\x01\x0a").decode_pem().unwrap_err().problem, TextProblem::NotPem));
        assert!(text_file_with(&[PEM.as_bytes(), &encode_utf16(PEM, u16::to_le_bytes)].concat()).decode_pem().is_err());
    }

    #[test]
    fn only_a_missing_file_counts_as_absent() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert!(read(&path).unwrap_err().is_not_found());
        std::fs::write(&path, b"\xff").unwrap();
        let errors = [read(&path).err(), read(directory.path()).err(), TextFile::read_bounded(&path, 0).err()];
        assert!(errors.into_iter().all(|error| !error.unwrap().is_not_found()));
    }

    #[test]
    fn comments_are_not_part_of_a_secret() {
        assert_eq!(*extract_secret("# made today\n; by me\n// here\n\n  //base64\n;more\n"), "//base64\n;more");
    }

    proptest! {
        #[test]
        fn decoding_is_idempotent(bytes in proptest::collection::vec(proptest::sample::select(b"\0\n\r \ta\xc2\xa0\xfe\xff".to_vec()), 0..12)) {
            if let Ok(text) = decode(&bytes) {
                prop_assert_eq!(&*decode(text.as_bytes()).unwrap(), &*text);
            }
        }
    }
}
