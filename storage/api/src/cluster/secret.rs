//! The cluster secret and the root credentials: given by the operator, or generated at the first start and kept in
//! every data directory, so that the loss of the first disk does not lose them. They are never logged.

use std::path::{Path, PathBuf};

use cairn_storage_base::durable;
use cairn_storage_base::text_file::{self, TextFile};
use rand::Rng;
use zeroize::Zeroizing;

use super::StartError;

/// The file that holds the cluster secret, as one line of text.
pub const SECRET_FILE: &str = "cluster-secret";
/// The file with a fingerprint of the secret used at the last start, so that the secret is recognized even after an
/// editor has changed the secret file's encoding or added comments.
const FINGERPRINT_FILE: &str = "cluster-secret.id";
/// The file that holds the root credentials, as lines of `NAME=VALUE`.
pub const ROOT_CREDENTIALS_FILE: &str = "root-credentials";
/// The shortest cluster secret that is accepted, in bytes.
pub const MIN_SECRET_LEN: usize = 16;
/// The maximum size of a file of secrets, in bytes.
const MAX_FILE_LEN: u64 = 4096;
const ROOT_FILE_HEADER: &str = "# The root credentials of this Cairn cluster. Format 1.";
const ACCESS_KEY_VARIABLE: &str = "CAIRN_ROOT_ACCESS_KEY";
const SECRET_KEY_VARIABLE: &str = "CAIRN_ROOT_SECRET_KEY";

/// The shared secret with which the nodes and gateways of a cluster authenticate each other.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret(Zeroizing<String>);

impl ClusterSecret {
    /// Creates a secret from `text`, without surrounding whitespace.
    ///
    /// # Errors
    /// [`StartError::SecretTooShort`].
    pub fn new(text: &str) -> Result<Self, StartError> {
        let text = text.trim();
        if text.len() < MIN_SECRET_LEN {
            return Err(StartError::SecretTooShort);
        }
        Ok(Self(Zeroizing::new(text.to_owned())))
    }

    /// Generates a secret of 256 random bits.
    pub fn random() -> Self {
        Self(Zeroizing::new(hex::encode(rand::rng().random::<[u8; 32]>())))
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns this secret without its byte order mark (BOM), carriage returns and comment lines. `None` if it has none
    /// of them, or if the rest is too short.
    ///
    /// Nodes still authenticate with the uncorrected secret, because release 0.1.0 included those characters, and a
    /// node cannot change its secret alone.
    pub fn without_editor_artifacts(&self) -> Option<Self> {
        Self::from_file_bytes(self.as_bytes()).ok().filter(|corrected| corrected != self)
    }

    fn from_file_bytes(bytes: &[u8]) -> Result<Self, String> {
        let text = text_file::decode(bytes).map_err(|problem| problem.to_string())?;
        Self::new(&text_file::extract_secret(&text)).map_err(|error| error.to_string())
    }

    /// Returns a 32-bit hash of the secret as a line of hex, enough to tell two readings of a file apart.
    fn fingerprint(&self) -> String {
        let hash = blake3::derive_key("cairn 2026-12-26 cluster secret, fingerprint", self.as_bytes());
        format!("{}\n", hex::encode(&hash[..4]))
    }
}

impl std::fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The access key and secret key of the root user.
#[derive(Clone, PartialEq, Eq)]
pub struct RootCredentials {
    pub access_key: String,
    pub secret_key: Zeroizing<String>,
}

impl RootCredentials {
    pub fn new(access_key: &str, secret_key: &str) -> Self {
        Self { access_key: access_key.to_owned(), secret_key: Zeroizing::new(secret_key.to_owned()) }
    }

    /// Generates keys of the lengths that S3 clients expect: 20 and 40 characters.
    pub fn random() -> Self {
        const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
        let mut rng = rand::rng();
        let letters: String = (0..16).map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())])).collect();
        Self::new(&format!("CARN{letters}"), &hex::encode(rng.random::<[u8; 20]>()))
    }

    fn to_text(&self) -> Zeroizing<String> {
        let access_key = &self.access_key;
        let secret_key = &*self.secret_key;
        Zeroizing::new(format!(
            "{ROOT_FILE_HEADER}\n{ACCESS_KEY_VARIABLE}={access_key}\n{SECRET_KEY_VARIABLE}={secret_key}\n"
        ))
    }

    /// Parses a credentials file. Returns `None` if the file has no entries.
    fn from_file(file: &TextFile) -> Result<Option<Self>, String> {
        let text = file.decode_text().map_err(|error| error.problem.to_string())?;
        if text_file::content_lines(&text).next().is_none() {
            return Ok(None);
        }
        let value = |variable: &str| {
            let mut pairs = text_file::content_lines(&text).filter_map(|(_, line)| line.split_once('='));
            let (_, value) = pairs.find(|(name, _)| name.trim_start_matches("export ").trim() == variable)?;
            Some(value.trim()).filter(|value| !value.is_empty())
        };
        let required = |name: &str| value(name).ok_or_else(|| format!("it has no line {name}=VALUE"));
        Ok(Some(Self::new(required(ACCESS_KEY_VARIABLE)?, required(SECRET_KEY_VARIABLE)?)))
    }
}

impl std::fmt::Debug for RootCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RootCredentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// Returns the cluster secret: the given one, else the saved one, else a new one, which is then saved.
///
/// # Errors
/// [`StartError::Directory`] where no directory could store the secret, or every saved copy of it is unusable.
pub fn resolve_and_save_cluster_secret(
    directories: &[PathBuf],
    configured: Option<ClusterSecret>,
) -> Result<ClusterSecret, StartError> {
    if let Some(configured) = configured {
        return Ok(configured);
    }
    let SavedValue { value: saved, writable_dirs } = read_secret_and_writable_dirs(directories)?;
    let secret = saved.unwrap_or_else(ClusterSecret::random);
    save_in_all_directories(&writable_dirs, SECRET_FILE, &Zeroizing::new(format!("{}\n", &*secret.0)))?;
    // Failures are logged, and the node can run without this file.
    let _ = save_in_all_directories(&writable_dirs, FINGERPRINT_FILE, &secret.fingerprint());
    Ok(secret)
}

/// Returns the cluster secret saved in the directories, if any has a usable one. Unusable files are logged.
pub fn load_cluster_secret(directories: &[PathBuf]) -> Option<ClusterSecret> {
    read_secret_and_writable_dirs(directories)
        .inspect_err(|error| tracing::error!(%error, "failed to read the cluster secret"))
        .ok()?
        .value
}

/// Returns the saved cluster secret, and the directories whose file may be overwritten. A BOM or comment in the file is
/// dropped only if the node is known to have run without it. Otherwise the cluster may be using it as part of the
/// secret, so it stays.
fn read_secret_and_writable_dirs(directories: &[PathBuf]) -> Result<SavedValue<ClusterSecret>, StartError> {
    let verbatim = |file: &TextFile| ClusterSecret::new(str::from_utf8(file.bytes()).ok()?).ok();
    let was_in_use = |secret: &ClusterSecret| {
        directories.iter().any(|directory| {
            let open = |name| TextFile::read_bounded(&directory.join(name), MAX_FILE_LEN).ok();
            open(FINGERPRINT_FILE).is_some_and(|file| file.bytes() == secret.fingerprint().as_bytes())
                || open(SECRET_FILE).is_some_and(|file| verbatim(&file).as_ref() == Some(secret))
        })
    };
    read_first_usable(directories, SECRET_FILE, |file| {
        match (ClusterSecret::from_file_bytes(file.bytes()), verbatim(file)) {
            (Ok(cleaned), _) if was_in_use(&cleaned) => Ok(Some(cleaned)),
            // A file of zeros is what a crash leaves on some file systems.
            (_, Some(verbatim)) if !verbatim.0.starts_with('\0') => Ok(Some(verbatim)),
            (cleaned, _) => cleaned.map(Some),
        }
    })
}

/// Returns the root credentials: the given ones, else the saved ones, else new ones if `may_generate`. The flag tells whether
/// they were just generated.
///
/// # Errors
/// [`StartError::Directory`] where no directory could store the credentials, or every saved copy of them is unusable.
pub fn resolve_and_save_root_credentials(
    directories: &[PathBuf],
    configured: Option<RootCredentials>,
    may_generate: bool,
) -> Result<(Option<RootCredentials>, bool), StartError> {
    if let Some(configured) = configured {
        return Ok((Some(configured), false));
    }
    let SavedValue { value: saved, writable_dirs } =
        read_first_usable(directories, ROOT_CREDENTIALS_FILE, RootCredentials::from_file)?;
    let is_generated = saved.is_none() && may_generate;
    let credentials = saved.or_else(|| is_generated.then(RootCredentials::random));
    if let Some(credentials) = &credentials {
        save_in_all_directories(&writable_dirs, ROOT_CREDENTIALS_FILE, &credentials.to_text())?;
    }
    Ok((credentials, is_generated))
}

/// Returns the root credentials saved in a directory, if they are readable and valid. Changes nothing.
pub fn load_root_credentials(directory: &Path) -> Option<RootCredentials> {
    RootCredentials::from_file(&TextFile::read_bounded(&directory.join(ROOT_CREDENTIALS_FILE), MAX_FILE_LEN).ok()?)
        .ok()?
}

/// Saves the root credentials in every directory, in place of any that are there.
///
/// # Errors
/// [`StartError::Directory`] where no directory could store them.
pub fn save_root_credentials(directories: &[PathBuf], credentials: &RootCredentials) -> Result<(), StartError> {
    save_in_all_directories(directories, ROOT_CREDENTIALS_FILE, &credentials.to_text())
}

/// A value of which each data directory holds a copy.
struct SavedValue<T> {
    /// The first usable copy.
    value: Option<T>,
    /// The directories whose file may be overwritten. An unusable file is never overwritten.
    writable_dirs: Vec<PathBuf>,
}

/// Parses the file `name` in each directory.
fn read_first_usable<T>(
    directories: &[PathBuf],
    name: &str,
    parse: impl Fn(&TextFile) -> Result<Option<T>, String>,
) -> Result<SavedValue<T>, StartError> {
    let mut first = None;
    let mut writable_dirs = Vec::new();
    let mut unusable = Vec::new();
    for directory in directories {
        let path = directory.join(name);
        let parsed = match TextFile::read_bounded(&path, MAX_FILE_LEN) {
            Ok(file) => parse(&file),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.problem.to_string()),
        };
        match parsed {
            Ok(value) => {
                first = first.or(value);
                writable_dirs.push(directory.clone());
            }
            Err(problem) => unusable.push((path, problem)),
        }
    }
    for (path, problem) in unusable {
        if first.is_none() {
            let message = format!("{problem}; correct or restore the file, or set its value in the environment");
            return Err(StartError::Directory { path, message });
        }
        tracing::warn!(
            path = %path.display(),
            %problem,
            "this file is unusable, so another directory's copy is used; delete it to have it rewritten at the next start"
        );
    }
    Ok(SavedValue { value: first, writable_dirs })
}

/// Writes `text` to every directory whose file differs. Succeeds if at least one directory then holds it.
fn save_in_all_directories(directories: &[PathBuf], name: &str, text: &str) -> Result<(), StartError> {
    let mut is_saved = false;
    let mut failure = None;
    for directory in directories {
        let path = directory.join(name);
        if TextFile::read_bounded(&path, MAX_FILE_LEN).is_ok_and(|existing| existing.bytes() == text.as_bytes()) {
            is_saved = true;
            continue;
        }
        match durable::write_atomic(&path, text.as_bytes(), 0o600) {
            Ok(()) => is_saved = true,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to save a secret in a data directory");
                failure = Some(StartError::from_io(path, &error));
            }
        }
    }
    match failure {
        Some(failure) if !is_saved => Err(failure),
        _ => Ok(()),
    }
}
