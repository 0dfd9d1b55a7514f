//! Client-side encryption in the age format (<https://c2sp.org/age>). An encrypted object is a plain age file.
//!
//! With an identity, an object that is not an age file is rejected, so the store cannot substitute plaintext. It can
//! still swap objects or serve old versions, because content is not bound to its name and age does not authenticate
//! senders. The metadata `cairn-encryption` and `cairn-plain-size` is not encrypted, and the age header reveals the
//! number of recipients and which SSH keys are among them.

use std::cell::Cell;
use std::io::{self, BufRead, Read};
use std::path::Path;
use std::sync::Arc;

use age::secrecy::{ExposeSecret, SecretString};
use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient};
use age_core::format::{FileKey, Stanza};
use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use cairn_storage_base::text_file::{self, TextFile};
use parking_lot::Mutex;

use crate::arguments::DecryptionArgs;
use crate::pipe::{self, ByteChunkStream};

/// The user metadata that marks an object as encrypted; its value is `age`.
pub const ENCRYPTION_METADATA_KEY: &str = "cairn-encryption";
/// The user metadata that holds the plaintext size, if it was known before the upload.
pub const PLAIN_SIZE_METADATA_KEY: &str = "cairn-plain-size";

const AGE_MAGIC: &[u8] = b"age-encryption.org/v1\n";
/// Maximum size in bytes of an age header or a key file: enough for about 1,300 X25519 recipients.
const MAX_AGE_HEADER_LEN: u64 = 128 << 10;
/// Base-2 logarithm of scrypt's cost when encrypting with a passphrase. It is the age tool's value, and uses 256 MiB.
/// Decryption allows up to 1 GiB.
const SCRYPT_WORK_FACTOR: u8 = 18;
const MAX_SCRYPT_WORK_FACTOR: u8 = 20;

#[derive(Default)]
pub struct AgeKeys {
    recipients: Vec<Box<dyn Recipient + Send + Sync>>,
    identities: Vec<Box<dyn Identity + Send + Sync>>,
    /// Held while an age header is created or decrypted, so that only one memory-hungry scrypt runs at a time.
    scrypt_lock: Mutex<()>,
}

impl AgeKeys {
    /// Reads the key files and prompts for passphrases, with confirmation if `is_upload` is set.
    ///
    /// # Errors
    /// A key cannot be read or is of an unknown kind. No message quotes a key.
    pub fn load_or_prompt(recipients: &[String], secrets: &DecryptionArgs, is_upload: bool) -> Result<Arc<Self>> {
        let mut keys = Self::default();
        for (number, argument) in (1..).zip(recipients) {
            keys.add_recipients(argument).with_context(|| format!("recipient {number}"))?;
        }
        for (number, file) in (1..).zip(&secrets.identity) {
            keys.add_identities(file).with_context(|| format!("identity file {number}"))?;
        }
        if secrets.passphrase {
            let phrase = passphrase_from_env_or_prompt("Passphrase: ")?;
            if is_upload {
                ensure!(
                    passphrase_from_env_or_prompt("Repeat passphrase: ")?.expose_secret() == phrase.expose_secret(),
                    "the passphrases differ"
                );
                let mut recipient = age::scrypt::Recipient::new(phrase.clone());
                recipient.set_work_factor(SCRYPT_WORK_FACTOR);
                keys.recipients.push(Box::new(recipient));
            }
            let mut identity = age::scrypt::Identity::new(phrase);
            identity.set_max_work_factor(MAX_SCRYPT_WORK_FACTOR);
            keys.identities.push(Box::new(identity));
        }
        Ok(Arc::new(keys))
    }

    fn add_recipients(&mut self, argument: &str) -> Result<()> {
        const KINDS: &str = "a public key (age1..., ssh-ed25519 ... or ssh-rsa ...)";
        if let Some(recipient) = parse_recipient(argument) {
            self.recipients.push(recipient);
            return Ok(());
        }
        let text = read_key_file(Path::new(argument))
            .with_context(|| format!("the value is neither {KINDS} nor a file of them"))?;
        let previous_count = self.recipients.len();
        for (number, line) in text_file::content_lines(text.expose_secret()) {
            self.recipients.push(parse_recipient(line).with_context(|| format!("line {number} is not {KINDS}"))?);
        }
        ensure!(self.recipients.len() > previous_count, "the file has no key");
        Ok(())
    }

    fn add_identities(&mut self, file: &Path) -> Result<()> {
        use age::ssh::Identity as Ssh;
        let text = read_key_file(file)?;
        let text = text.expose_secret();
        if !text_file::content_lines(text).next().is_some_and(|(_, line)| line.starts_with("-----BEGIN")) {
            let identities = age::IdentityFile::from_buffer(text.as_bytes())?.into_identities()?;
            ensure!(!identities.is_empty(), "the file has no key; create one with `age-keygen`");
            self.identities.extend(identities);
            return Ok(());
        }
        // The SSH parser accepts neither comments nor empty lines.
        let mut pem = text_file::extract_secret(text);
        pem.push('\n');
        let key = match Ssh::from_buffer(pem.as_bytes(), None)? {
            Ssh::Unencrypted(key) => key,
            Ssh::Encrypted(key) => {
                let phrase = passphrase_from_env_or_prompt(&format!("Passphrase of {}: ", file.display()))?;
                key.decrypt(phrase).ok().context("wrong passphrase for this key")?
            }
            Ssh::Unsupported(_) => {
                bail!("unsupported SSH key: age accepts only Ed25519 and RSA keys in OpenSSH format")
            }
        };
        self.identities.push(Box::new(Ssh::from(key)));
        Ok(())
    }

    pub fn can_encrypt(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub fn can_decrypt(&self) -> bool {
        !self.identities.is_empty()
    }

    pub fn encrypt(self: Arc<Self>, plaintext: ByteChunkStream) -> ByteChunkStream {
        pipe::transform_blocking(plaintext, move |reader, writer| {
            let scrypt_guard = self.scrypt_lock.lock();
            // Do not write a header that is too long to read back. Each recipient's entry takes at most 1 KiB.
            ensure!(self.recipients.len() <= 100, "cannot encrypt to more than 100 recipients");
            let encryptor = Encryptor::with_recipients(self.recipients.iter().map(|key| &**key as &dyn Recipient))?;
            drop(scrypt_guard);
            let mut writer = encryptor.wrap_output(writer)?;
            io::copy(reader, &mut writer)?;
            writer.finish()?;
            Ok(())
        })
    }

    /// Decrypts a stream, yielding only authenticated data. Truncation is reported as an error at the end.
    pub fn decrypt(self: Arc<Self>, ciphertext: ByteChunkStream) -> ByteChunkStream {
        pipe::transform_blocking(ciphertext, move |reader, writer| {
            let (header, _) = read_header(reader)?;
            let decryptor =
                Decryptor::new_buffered(header.as_slice().chain(&mut *reader)).map_err(explain_decrypt_error)?;
            let key_capture = FileKeyCapture { keys: &self, file_key: Cell::default() };
            let mut plaintext =
                decryptor.decrypt(std::iter::once(&key_capture as &dyn Identity)).map_err(explain_decrypt_error)?;
            io::copy(&mut plaintext, writer).context("the object was modified or truncated after it was encrypted")?;
            drop(plaintext);
            ensure!(reader.fill_buf()?.is_empty(), "data was appended to the object after it was encrypted");
            Ok(())
        })
    }

    /// Takes the first bytes of an age file, and returns them with `self`'s recipients added to the header. The payload
    /// stays valid, because the file key does not change.
    ///
    /// # Errors
    /// No identity decrypts the header, or the header is not authentic or would be too long.
    pub fn add_recipients_to_header(&self, first_bytes: &[u8]) -> Result<Vec<u8>> {
        let mut payload = first_bytes;
        let (mut header, mac_offset) = read_header(&mut payload)?;
        let decryptor = Decryptor::new_buffered(first_bytes).map_err(explain_decrypt_error)?;
        ensure!(!decryptor.is_scrypt(), "age cannot add a recipient to an object that is encrypted with a passphrase");
        let post_quantum = decryptor.has_recipient_stanza_tag("mlkem768x25519") == Some(true);
        ensure!(!post_quantum, "age cannot add a classic recipient to an object with a post-quantum recipient");
        let key_capture = FileKeyCapture { keys: self, file_key: Cell::default() };
        decryptor.decrypt(std::iter::once(&key_capture as &dyn Identity)).map_err(explain_decrypt_error)?;
        let file_key = key_capture.file_key.take().context("none of the identities can decrypt the object")?;
        header.truncate(mac_offset);
        for recipient in &self.recipients {
            for Stanza { tag, args, body } in &recipient.wrap_file_key(&file_key)?.0 {
                let written = age_core::format::write::age_stanza(tag, args, body)(header.into());
                header = written.ok().context("failed to write the age header")?.write;
            }
        }
        header.extend(b"---");
        let mac_key = age_core::primitives::hkdf(&[], b"header", file_key.expose_secret());
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &mac_key), &header);
        header.extend(format!(" {}\n", BASE64_STANDARD_NO_PAD.encode(mac)).bytes());
        ensure!(header.len() as u64 <= MAX_AGE_HEADER_LEN, "the object would have too many recipients");
        header.extend_from_slice(payload);
        Ok(header)
    }
}

/// An age identity that tries each of the user's identities and captures the decrypted file key, which the `age` crate
/// does not expose.
struct FileKeyCapture<'a> {
    keys: &'a AgeKeys,
    file_key: Cell<Option<FileKey>>,
}

impl Identity for FileKeyCapture<'_> {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        let _scrypt_guard = self.keys.scrypt_lock.lock();
        let unwrapped_key = self.keys.identities.iter().find_map(|identity| identity.unwrap_stanza(stanza))?;
        Some(unwrapped_key.inspect(|key| self.file_key.set(Some(FileKey::new(Box::new(*key.expose_secret()))))))
    }
}

/// Reads an age header, and returns it with the offset of its last line, the MAC. Limits the header's length, which the
/// `age` crate does not.
fn read_header(reader: &mut dyn BufRead) -> Result<(Vec<u8>, usize)> {
    let mut reader = reader.take(MAX_AGE_HEADER_LEN);
    let mut header = Vec::new();
    reader.read_until(b'\n', &mut header)?;
    ensure!(header == AGE_MAGIC, "the object is not encrypted with age; to read it, omit --identity and --passphrase");
    loop {
        let line_start = header.len();
        ensure!(reader.read_until(b'\n', &mut header)? > 0, "the object's age header is truncated or too long");
        if header[line_start..].starts_with(b"---") {
            return Ok((header, line_start));
        }
    }
}

fn explain_decrypt_error(error: DecryptError) -> Error {
    match error {
        DecryptError::NoMatchingKeys | DecryptError::DecryptionFailed => {
            anyhow!("the object was not encrypted for this identity or passphrase")
        }
        other => anyhow!("the object cannot be decrypted: {other}"),
    }
}

#[expect(deprecated, reason = "not post-quantum, but the keys that people have and that every age tool reads")]
fn parse_recipient(text: &str) -> Option<Box<dyn Recipient + Send + Sync>> {
    match text.parse::<age::x25519::Recipient>() {
        Ok(recipient) => Some(Box::new(recipient)),
        Err(_) => Some(Box::new(text.parse::<age::ssh::Recipient>().ok()?)),
    }
}

fn read_key_file(file: &Path) -> Result<SecretString> {
    // Omit the path from errors, because the user may have passed a secret key instead of its file.
    let text = TextFile::read_bounded(file, MAX_AGE_HEADER_LEN)
        .and_then(|file| file.decode_text())
        .map_err(|error| error.problem)?;
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>().into())
}

fn passphrase_from_env_or_prompt(prompt: &str) -> Result<SecretString> {
    let phrase =
        crate::environment::non_empty_var("CAIRN_PASSPHRASE").map_or_else(|| rpassword::prompt_password(prompt), Ok);
    let phrase = phrase.context("cannot ask for the passphrase; without a terminal, set CAIRN_PASSPHRASE")?;
    ensure!(!phrase.is_empty(), "the passphrase is empty");
    Ok(phrase.into())
}
