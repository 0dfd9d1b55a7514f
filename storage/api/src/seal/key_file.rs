//! Parses the text that holds master keys: one key per line or PEM block, with comments.
//!
//! Release 0.1.0 took every non-empty line for a key, with its BOM. Those misread keys are returned too, because
//! stored data may be sealed under them.
//!
//! A comment is a line that starts with `#`, or whose first word is `;` or `//`. Separator lines are ignored, as are
//! PEM blocks of certificates, public keys and parameters. The joined base64 lines of any other block are one key.
//!
//! A generated password can start with `#`, so `#` followed by 15 or more characters without whitespace is a key if the
//! text has no other. Otherwise it only decrypts. Above the first key it blocks rotation, because it may have been
//! meant as the new key.

use cairn_storage_base::text_file::{self, BOM};
use zeroize::Zeroizing;

use super::MIN_MASTER_KEY_LEN;

/// Why a text holds no master keys. No variant quotes the text, which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("{0}")]
    Encoding(#[from] text_file::TextProblem),
    #[error("line {0}: a master key must have at least {MIN_MASTER_KEY_LEN} characters")]
    TooShort(usize),
    #[error("line {0} starts a PEM block that has no END line")]
    UnterminatedPem(usize),
    #[error("there is no master key: comments, certificates and public keys do not count")]
    NoKey,
    #[error("{0}")]
    Seal(#[from] super::SealError),
}

/// Text that release 0.1.0 would have used as a key, although it is not one of the intended keys.
pub(super) struct MisreadKey {
    pub text: Zeroizing<String>,
    /// Names the text in messages, without quoting it.
    pub description: String,
    /// Whether others may know or guess the text, as with a comment.
    pub is_guessable: bool,
}

pub(super) struct ParsedKeyFile {
    /// The intended keys, in order. Empty only if `level_1_key_index` is set.
    pub keys: Vec<Zeroizing<String>>,
    pub misread: Vec<MisreadKey>,
    /// The index in `misread` of the key that release 0.1.0 encrypts with, or `None` if that release uses `keys[0]` or
    /// rejects the text.
    pub level_1_key_index: Option<usize>,
    /// Lines before the first key that count as comments but look like keys.
    pub ambiguous_lines: Vec<usize>,
}

/// Parses master keys. Accepts every text that release 0.1.0 accepted, even one without an intended key, because data
/// encrypted by that release must stay readable.
pub(super) fn parse_key_file(content: &[u8]) -> Result<ParsedKeyFile, KeyFileError> {
    let raw = str::from_utf8(content).unwrap_or_default();
    let legacy_first_line = numbered_nonempty_lines(raw)
        .next()
        .filter(|_| numbered_nonempty_lines(raw).all(|(_, line)| line.len() >= MIN_MASTER_KEY_LEN));
    let text = match text_file::decode(content) {
        // Random bytes may include a NUL.
        Err(_) if legacy_first_line.is_some() => Zeroizing::new(raw.to_owned()),
        decoded => decoded?,
    };
    let numbered_keys = match parse_intended_keys(&text) {
        Err(_) if legacy_first_line.is_some() => Vec::new(),
        keys => keys?,
    };
    let is_key = |line: &str| numbered_keys.iter().any(|(_, key)| key.as_str() == line);

    let mut misread: Vec<MisreadKey> = Vec::new();
    // An editor may have added or removed the BOM, or moved the line that had it, since data was sealed.
    for (number, line) in numbered_nonempty_lines(raw).chain(numbered_nonempty_lines(&text)) {
        let bare = line.trim_start_matches(BOM).trim();
        let holds_key = numbered_keys.iter().any(|(_, key)| line.contains(key.as_str()));
        let is_guessable = text_file::is_comment(bare) && !is_key(bare) || !holds_key;
        let kind = match bare {
            _ if !is_guessable => "a key with a byte order mark or another invisible character",
            _ if text_file::is_comment(bare) => "a comment",
            _ => "not a key by itself",
        };
        for variant in [line.to_owned(), format!("{BOM}{bare}")].map(Zeroizing::new) {
            if variant.len() >= MIN_MASTER_KEY_LEN
                && !is_key(&variant)
                && misread.iter().all(|known| known.text != variant)
            {
                let description = format!("line {number} of the master keys ({kind})");
                misread.push(MisreadKey { text: variant, description, is_guessable });
            }
        }
    }

    let first = numbered_keys.first().map(|(number, key)| (*number, key.as_str()));
    let level_1_key_index = legacy_first_line.and_then(|(_, old)| misread.iter().position(|known| *known.text == old));
    let ambiguous =
        |(number, line): &(usize, &str)| first.is_some_and(|(first, _)| *number < first) && is_commentlike_key(line);
    let ambiguous_lines = numbered_nonempty_lines(&text).filter(ambiguous).map(|(number, _)| number).collect();
    Ok(ParsedKeyFile {
        keys: numbered_keys.into_iter().map(|(_, key)| key).collect(),
        misread,
        level_1_key_index,
        ambiguous_lines,
    })
}

fn numbered_nonempty_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty())
}

/// Returns the master keys in `text`, each with the number of its first line.
fn parse_intended_keys(text: &str) -> Result<Vec<(usize, Zeroizing<String>)>, KeyFileError> {
    let mut keys = Vec::new();
    let mut entries = text_file::content_lines(text).filter(|(_, line)| !is_separator_line(line));
    while let Some((number, line)) = entries.next() {
        let Some(label) = pem_label(line, "BEGIN ") else {
            if pem_label(line, "END ").is_none() {
                keys.push((number, Zeroizing::new(line.to_owned())));
            }
            continue;
        };
        let mut body = Zeroizing::new(String::with_capacity(text.len()));
        loop {
            match entries.next().ok_or(KeyFileError::UnterminatedPem(number))?.1 {
                line if pem_label(line, "END ").is_some() => break,
                // A header, such as `Proc-Type: 4,ENCRYPTED`.
                line if line.contains(':') => {}
                line => body.push_str(line),
            }
        }
        if !["PARAMETERS", "CERTIFICATE", "PUBLIC", "CRL"].iter().any(|public| label.contains(public)) {
            keys.push((number, body));
        }
    }
    if keys.is_empty() {
        let passwords = numbered_nonempty_lines(text).filter(|(_, line)| is_commentlike_key(line));
        keys.extend(passwords.map(|(number, line)| (number, Zeroizing::new(line.to_owned()))));
    }
    match keys.iter().find(|(_, key)| key.len() < MIN_MASTER_KEY_LEN) {
        Some((number, _)) => Err(KeyFileError::TooShort(*number)),
        None if keys.is_empty() => Err(KeyFileError::NoKey),
        None => Ok(keys),
    }
}

/// Returns the label of a PEM line such as `-----BEGIN LABEL-----`. A whole block on one line has no label, and counts
/// as an ordinary key.
fn pem_label<'a>(line: &'a str, word: &str) -> Option<&'a str> {
    let label = line.strip_prefix("----")?.strip_suffix("----")?.trim_matches(['-', ' ']).strip_prefix(word)?;
    (!label.contains("----")).then_some(label)
}

/// Whether `line` is a separator such as `--------` or `========`.
fn is_separator_line(line: &str) -> bool {
    ['-', '=', '*', '#', '_', '~'].iter().any(|mark| line.chars().all(|character| character == *mark))
}

/// Whether `line` looks like a comment but could be a master key: a generated password can start with `#`.
fn is_commentlike_key(line: &str) -> bool {
    line.starts_with('#')
        && line.len() >= MIN_MASTER_KEY_LEN
        && !line.contains(char::is_whitespace)
        && !is_separator_line(line)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use cairn_storage_base::types::ClusterLevel;

    use super::super::{Keyring, SealError};
    use crate::cluster::ClusterSecret;

    const KEY: &str = "0123456789abcdef0123456789abcdef";
    const COMMENT: &str = "# master key of production";
    const BEGIN: &str = "-----BEGIN PRIVATE KEY-----";

    fn seal_under(key: &str) -> Vec<u8> {
        Keyring::new([key]).unwrap().seal("", b"x").unwrap()
    }

    fn keyring_at_level(level: ClusterLevel, text: &str) -> Keyring {
        let keyring = Keyring::parse(text.as_bytes()).unwrap();
        keyring.set_level_source_once(move || level);
        keyring
    }

    fn pem_text() -> String {
        format!("{BEGIN}\n{}\n{}\n-----END PRIVATE KEY-----\n", &KEY[..16], &KEY[16..])
    }

    #[test]
    fn sealing_switches_to_the_intended_key_when_the_level_rises_and_both_keys_unseal() {
        let parameters = "-----BEGIN EC PARAMETERS-----";
        for (text, old) in [
            (format!("{COMMENT}\r\n{KEY}\r\n"), COMMENT.to_owned()),
            (format!("\u{feff}{COMMENT}\n{KEY}"), format!("\u{feff}{COMMENT}")),
            (format!("\u{feff}{KEY}\n"), format!("\u{feff}{KEY}")),
            (format!("{KEY}\u{200b}\n"), format!("{KEY}\u{200b}")),
            (format!("{COMMENT}\r{KEY}\r"), format!("{COMMENT}\r{KEY}")),
            (format!("================\n{KEY}"), "================".to_owned()),
            (pem_text(), BEGIN.to_owned()),
            (
                format!("{parameters}\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{}", pem_text()),
                parameters.to_owned(),
            ),
        ] {
            let keyring = Keyring::parse(text.as_bytes()).unwrap();
            let level = Arc::new(AtomicU32::new(1));
            let clone = keyring.clone();
            let current = level.clone();
            keyring.set_level_source_once(move || ClusterLevel(current.load(Ordering::Relaxed)));
            for (number, key) in [(1, old.as_str()), (2, KEY)] {
                level.store(number, Ordering::Relaxed);
                assert_eq!(clone.seal("", b"x").unwrap(), seal_under(key), "{text:?} at level {number}");
                assert_eq!(clone.misread_key_warning().is_some(), number == 1);
                assert!([old.as_str(), KEY].iter().all(|key| clone.unseal("", &seal_under(key)).is_ok()));
            }
        }
    }

    #[test]
    fn a_text_that_the_old_release_refused_or_read_correctly_seals_under_its_key_at_once() {
        let hash = "#8fK2$generated-password";
        let one_line = pem_text().replace('\n', " ");
        for (text, key) in [
            (format!("# short\n{KEY}\n"), KEY),
            (format!("{KEY}\n{COMMENT}\n"), KEY),
            (format!("{hash}\n"), hash),
            (one_line.clone(), one_line.as_str()),
        ] {
            for level in [ClusterLevel::V1, ClusterLevel::V2] {
                assert_eq!(keyring_at_level(level, &text).seal("", b"x").unwrap(), seal_under(key), "{text:?}");
            }
        }
        let utf16: Vec<u8> = format!("\u{feff}{COMMENT}\r\n{KEY}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let keyring = Keyring::parse(&utf16).unwrap();
        assert_eq!(keyring.seal("", b"x").unwrap(), seal_under(KEY));
        assert!(keyring.unseal("", &seal_under(COMMENT)).is_ok());
    }

    #[test]
    fn data_unseals_after_an_editor_has_removed_the_bom() {
        assert!(keyring_at_level(ClusterLevel::V2, KEY).unseal("", &seal_under(&format!("\u{feff}{KEY}"))).is_ok());
    }

    #[test]
    fn a_text_without_a_key_opens_its_data_but_seals_nothing_at_level_2() {
        let secret = ClusterSecret::random();
        for text in [COMMENT, BEGIN] {
            assert_eq!(keyring_at_level(ClusterLevel::V1, text).seal("", b"x").unwrap(), seal_under(text));
            let keyring = keyring_at_level(ClusterLevel::V2, text).with_cluster_keys(&secret).unwrap();
            assert_eq!(keyring.seal("", b"x").unwrap_err(), SealError::NoIntendedKey);
            assert!(keyring.unseal("", &seal_under(text)).is_ok());
        }
        for (text, cause) in [("# short", "no master key"), ("# a\nshort", "line 2"), (&format!("#\n{BEGIN}"), "END")] {
            assert!(Keyring::parse(text.as_bytes()).unwrap_err().to_string().contains(cause), "{text}");
        }
    }

    #[test]
    fn a_guessable_line_opens_stored_secrets_but_no_token_once_it_has_stopped_sealing() {
        let guessed = Keyring::new([BEGIN]).unwrap();
        let token = guessed.seal_to_base64("", b"x").unwrap();
        let sealed_secret = guessed.seal_secret_key("AK", "s").unwrap();
        assert!(keyring_at_level(ClusterLevel::V1, &pem_text()).unseal_token("", &token).is_ok());
        assert_eq!(
            keyring_at_level(ClusterLevel::V2, &pem_text()).unseal_token("", &token).unwrap_err(),
            SealError::OtherKey
        );
        assert_eq!(
            *keyring_at_level(ClusterLevel::V2, &pem_text()).unseal_secret_key("AK", &sealed_secret).unwrap(),
            "s"
        );
    }

    #[test]
    fn the_default_key_follows_the_bare_cluster_secret_from_level_2() {
        let cluster_keyring = |text: &str, level| {
            let keyring = Keyring::default().with_cluster_keys(&ClusterSecret::new(text).unwrap()).unwrap();
            keyring.set_level_source_once(move || level);
            keyring
        };
        let stray = format!("{COMMENT}\n{KEY}");
        let bare = cluster_keyring(KEY, ClusterLevel::V1).seal("", b"x").unwrap();
        let derived = blake3::derive_key("cairn 2026-12-17 master key of a cluster", stray.as_bytes());
        let old = Keyring::from_raw_keys([&derived[..]]).unwrap().seal("", b"x").unwrap();
        assert_eq!(cluster_keyring(&stray, ClusterLevel::V1).seal("", b"x").unwrap(), old);
        assert_eq!(cluster_keyring(&stray, ClusterLevel::V2).seal("", b"x").unwrap(), bare);
        assert!(cluster_keyring(&stray, ClusterLevel::V2).unseal("", &old).is_ok());
    }
}
