//! Creates and renews the self-signed TLS certificate of `--tls-self-signed`. Clients must be configured to trust it.

use std::fs::Permissions;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_gateway::server::tls::{Certificate, Files, is_host};
use cairn_storage::types::now_ms;
use cairn_storage::{durable, text_file};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustix::system::uname;
use time::OffsetDateTime;

const CERTIFICATE_FILE: &str = "tls-certificate.pem";
const KEY_FILE: &str = "tls-key.pem";
/// A file that every data directory contains, by which one is recognized.
const IDENTITY_FILE: &str = "cairn.json";
/// Mode of the certificate file: world-readable, although its directory may not be.
const PUBLIC: u32 = 0o644;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Validity of a new certificate. It is below the maximum of 825 days that Apple's clients accept.
const VALID_FOR: Duration = Duration::from_secs(2 * 365 * DAY.as_secs());
/// The certificate is renewed when less than this much validity remains.
const RENEWAL_MARGIN: Duration = Duration::from_secs(30 * DAY.as_secs());
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);

/// A self-signed certificate and its private key, served from one of the server's data directories.
#[derive(Clone)]
pub struct SelfSigned {
    pub files: Files,
    /// The data directories that keep a copy, so that the certificate outlives any one disk.
    directories: Vec<PathBuf>,
    /// Host names and IP addresses that the certificate covers.
    hosts: Vec<String>,
    /// The entries of `hosts` that are this machine's host name and addresses. They change often in containers, so a
    /// change to them alone does not trigger a new certificate.
    transient: Vec<String>,
}

impl SelfSigned {
    /// Loads or creates the certificate in the first data directory that has a usable one, and copies it to the others.
    /// Directories whose disk is not mounted are skipped.
    ///
    /// # Errors
    /// No data directory is available, or there is no certificate and creating one fails.
    pub fn prepare(directories: &[PathBuf], listen: SocketAddr, domains: &[String]) -> Result<Self> {
        let present = directories.iter().filter(|directory| is_data_directory(directory));
        let candidates = present.map(|directory| Self::new(directory, listen, domains)).collect::<Result<Vec<_>>>()?;
        // A disk that was absent during a renewal has an outdated copy.
        let chosen = candidates.into_iter().min_by_key(|own| {
            (!own.is_good(), Certificate::load(&own.files).is_err(), !own.files.certificate.exists())
        });
        let chosen = chosen.context("no data directory is available to store the certificate")?;
        let own = Self { directories: directories.to_vec(), ..chosen };
        match own.create_if_needed() {
            Err(error) if Certificate::load(&own.files).is_ok() => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to renew the self-signed TLS certificate; still using the current certificate"
                );
            }
            made => made?,
        }
        if Certificate::load(&own.files).is_ok_and(|certificate| certificate.begins() > now_ms() / 1000) {
            tracing::warn!(
                "the self-signed TLS certificate is not valid yet; correct the clock, or delete all its copies"
            );
        }
        own.copy_to_all();
        Ok(own)
    }

    /// Returns the newest saved certificate, if there is one. Writes nothing. Blocks the thread.
    pub fn find_saved(directories: &[PathBuf]) -> Option<Certificate> {
        let saved =
            crate::directories::survey::each(directories, |directory| Certificate::load(&files_in(directory)).ok());
        saved.into_iter().flatten().flatten().max_by_key(Certificate::begins)
    }

    fn copy_to_all(&self) {
        for directory in self.directories.iter().filter(|directory| is_data_directory(directory)) {
            if let Err(error) = self.copy_to(&files_in(directory)) {
                let (path, error) = (directory.display(), format!("{error:#}"));
                tracing::warn!(%path, error, "failed to keep a copy of the self-signed TLS certificate");
            }
        }
    }

    fn copy_to(&self, copy: &Files) -> Result<()> {
        let (certificate, key) = (text_file::read_pem(&self.files.certificate)?, text_file::read_pem(&self.files.key)?);
        if holds(&copy.certificate, &certificate) && holds(&copy.key, &key) {
            return Ok(());
        }
        check_replaceable(copy)?;
        save(copy, &certificate, &key)
    }

    /// Determines the files and hosts of a certificate, without creating it. The hosts are this machine's host name,
    /// the loopback addresses, `domains`, and the `listen` address or, if that is a wildcard, all of the machine's
    /// addresses.
    ///
    /// # Errors
    /// The directory does not exist.
    pub fn new(directory: &Path, listen: SocketAddr, domains: &[String]) -> Result<Self> {
        let directory =
            directory.canonicalize().with_context(|| format!("cannot access directory {}", directory.display()))?;
        let files = files_in(&directory);
        let mut hosts: Vec<_> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
        let mut transient = vec![uname().nodename().to_string_lossy().into_owned()];
        match listen.ip().is_unspecified() {
            true => transient.extend(reachable_addresses(listen.ip(), &addresses()).map(|address| address.to_string())),
            false => hosts.push(listen.ip().to_string()),
        }
        // A host that is also configured explicitly is not transient.
        transient.retain(|host| !hosts.contains(host) && !domains.contains(host));
        hosts.extend(transient.iter().cloned());
        hosts.extend(domains.iter().cloned());
        // Clients reject a wildcard for an entire top-level domain.
        hosts.extend(domains.iter().filter(|domain| domain.contains('.')).map(|domain| format!("*.{domain}")));
        hosts.retain(|host| is_host(&example(host)));
        hosts.sort_unstable();
        hosts.dedup();
        Ok(Self { files, directories: Vec::new(), hosts, transient })
    }

    /// Creates the certificate, unless the existing one covers the hosts and is not about to expire.
    ///
    /// # Errors
    /// The certificate cannot be generated or written, the disk is gone, or the existing files are invalid. Invalid
    /// files are not replaced, because they may be the operator's.
    pub fn create_if_needed(&self) -> Result<()> {
        if self.is_good() {
            return Ok(());
        }
        let directory = self.files.certificate.parent().unwrap_or(Path::new("."));
        ensure!(
            is_data_directory(directory),
            "{} is not a Cairn data directory, or its disk is gone",
            directory.display()
        );
        check_replaceable(&self.files)?;
        let (certificate, key) = self.generate_pem().context("failed to generate a self-signed certificate")?;
        save(&self.files, &certificate, &key)?;
        tracing::info!(certificate = %self.files.certificate.display(), "created a self-signed TLS certificate");
        Ok(())
    }

    /// Renews the certificate before it expires, and never returns. The TLS server reloads the files itself.
    pub async fn renew(self) {
        loop {
            tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
            let own = self.clone();
            let renew = move || own.create_if_needed().map(|()| own.copy_to_all());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(renew).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to renew the self-signed TLS certificate; still using the current certificate"
                );
            }
        }
    }

    fn is_good(&self) -> bool {
        let now = now_ms() / 1000;
        Certificate::load(&self.files).is_ok_and(|certificate| {
            let mut hosts = self.hosts.iter().filter(|host| !self.transient.contains(host));
            // A clock that is behind is no reason to replace the certificate that clients trust.
            let is_valid = certificate.expires() > now + RENEWAL_MARGIN.as_secs();
            is_valid && hosts.all(|host| certificate.is_for(&example(host)))
        })
    }

    /// Generates the certificate and returns it with its key, both in PEM.
    fn generate_pem(&self) -> Result<(String, String)> {
        let now = OffsetDateTime::from_unix_timestamp(i64::try_from(now_ms() / 1000)?)?;
        let mut certificate = CertificateParams::new(self.hosts.clone())?;
        certificate.distinguished_name.push(DnType::CommonName, "Cairn");
        certificate.is_ca = IsCa::ExplicitNoCa;
        certificate.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Clients' clocks may be behind.
        certificate.not_before = now - DAY;
        certificate.not_after = now + VALID_FOR;
        // Reuse the existing key. Only one of the two files then changes, so a crash cannot leave a mismatched pair.
        let key = match text_file::read_pem(&self.files.key) {
            Ok(key) => KeyPair::from_pem(&key)?,
            Err(error) if error.is_not_found() => KeyPair::generate()?,
            Err(error) => return Err(error.into()),
        };
        Ok((certificate.self_signed(&key)?.pem(), key.serialize_pem()))
    }
}

fn files_in(directory: &Path) -> Files {
    Files { certificate: directory.join(CERTIFICATE_FILE), key: directory.join(KEY_FILE) }
}

fn holds(path: &Path, pem: &str) -> bool {
    text_file::read_pem(path).is_ok_and(|text| *text == pem)
}

fn check_replaceable(files: &Files) -> Result<()> {
    if files.certificate.exists() && files.key.exists() {
        Certificate::load(files).context("the existing certificate files are invalid; fix or remove them")?;
    }
    Ok(())
}

/// Writes both files, in an order in which a crash cannot leave a mismatched pair.
fn save(files: &Files, certificate: &str, key: &str) -> Result<()> {
    if !holds(&files.key, key) && files.certificate.exists() {
        std::fs::remove_file(&files.certificate)?;
    }
    for (path, text, mode) in [(&files.key, key, durable::PRIVATE), (&files.certificate, certificate, PUBLIC)] {
        durable::write_atomic(path, text.as_bytes(), mode)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(std::fs::set_permissions(&files.certificate, Permissions::from_mode(PUBLIC))?)
}

/// The addresses of this machine's interfaces.
fn addresses() -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to list this machine's addresses; the certificate will not cover them");
        Vec::new()
    });
    interfaces.iter().map(if_addrs::Interface::ip).collect()
}

/// Returns the addresses at which other hosts reach a wildcard listener. An IPv6 listener also accepts IPv4.
fn reachable_addresses(listen: IpAddr, addresses: &[IpAddr]) -> impl Iterator<Item = &IpAddr> {
    addresses.iter().filter(move |address| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => listen.is_ipv6() && !address.is_loopback() && !address.is_unicast_link_local(),
    })
}

/// Returns whether the path is an existing Cairn data directory.
fn is_data_directory(directory: &Path) -> bool {
    directory.join(IDENTITY_FILE).is_file()
}

/// Returns a concrete host that matches a certificate name, which may be a wildcard.
fn example(host: &str) -> String {
    host.replace('*', "bucket")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn data_directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(IDENTITY_FILE), "{}").unwrap();
        dir
    }

    fn listen() -> SocketAddr {
        "192.0.2.7:9000".parse().unwrap()
    }

    #[test]
    fn the_certificate_is_created_once_and_covers_all_hosts() {
        let dir = data_directory();
        let domains = ["localhost", "s3.example.com", "no host"].map(str::to_owned);
        let own = SelfSigned::new(dir.path(), listen(), &domains).unwrap();
        own.create_if_needed().unwrap();
        let mode = |file: &Path| fs::metadata(file).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&own.files.key), mode(&own.files.certificate)), (0o600, 0o644));
        let certificate = Certificate::load(&own.files).unwrap();
        let host = uname().nodename().to_string_lossy().into_owned();
        for good in ["localhost", "127.0.0.1", "::1", "192.0.2.7", "s3.example.com", "b.s3.example.com", &host] {
            assert!(certificate.is_for(good), "{good}");
        }
        assert!(!certificate.is_for("example.com") && !certificate.is_for("192.0.2.8"));
        let text = fs::read(&own.files.certificate).unwrap();
        own.create_if_needed().unwrap();
        assert_eq!(fs::read(&own.files.certificate).unwrap(), text, "a valid certificate is not replaced");
    }

    #[test]
    fn a_new_address_or_a_missing_file_renews_the_certificate() {
        let dir = data_directory();
        let own = SelfSigned::new(dir.path(), listen(), &[]).unwrap();
        own.create_if_needed().unwrap();
        let other = SelfSigned::new(dir.path(), "192.0.2.8:9000".parse().unwrap(), &[]).unwrap();
        assert!(!other.is_good());
        let key = fs::read(&other.files.key).unwrap();
        other.create_if_needed().unwrap();
        assert!(other.is_good() && fs::read(&other.files.key).unwrap() == key, "the existing key is reused");
        fs::remove_file(&other.files.certificate).unwrap();
        other.create_if_needed().unwrap();
        assert!(other.is_good(), "recovers from a crash between writing the key and the certificate");
        fs::remove_file(&other.files.key).unwrap();
        assert!(!other.is_good());
        other.create_if_needed().unwrap();
        assert!(other.is_good());
    }

    #[test]
    fn a_wildcard_listener_gets_a_certificate_for_the_current_addresses() {
        let addresses = ["127.0.0.1", "10.0.0.7", "169.254.3.4", "::1", "fe80::1", "2001:db8::7"];
        let addresses = addresses.map(|address| address.parse::<IpAddr>().unwrap());
        let reached = |listen: &str| {
            let reached = reachable_addresses(listen.parse().unwrap(), &addresses);
            reached.map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!((reached("0.0.0.0"), reached("::")), ("10.0.0.7".to_owned(), "10.0.0.7 2001:db8::7".to_owned()));

        let dir = data_directory();
        let all = "0.0.0.0:9000".parse().unwrap();
        let mut own = SelfSigned::new(dir.path(), all, &[]).unwrap();
        own.hosts.push("10.0.0.7".to_owned());
        own.create_if_needed().unwrap();
        let certificate = Certificate::load(&own.files).unwrap();
        assert!(certificate.is_for("10.0.0.7") && !certificate.is_for("0.0.0.0"));
        for address in reachable_addresses(all.ip(), &super::addresses()) {
            assert!(certificate.is_for(&address.to_string()), "{address}");
        }
        own.hosts.push("10.0.0.8".to_owned());
        assert!(!own.is_good());
        own.transient.push("10.0.0.8".to_owned());
        assert!(own.is_good(), "a changed machine address does not require a new certificate");
    }

    #[test]
    fn a_disk_that_missed_a_renewal_gets_the_current_certificate() {
        let disks = [data_directory(), data_directory()];
        let paths = disks.each_ref().map(|disk| disk.path().to_owned());
        let certificates = || paths.each_ref().map(|path| fs::read(path.join(CERTIFICATE_FILE)).unwrap());
        let domains = ["s3.example.com".to_owned()];
        SelfSigned::prepare(&paths, listen(), &[]).unwrap();
        SelfSigned::prepare(&paths[1..], listen(), &domains).unwrap();
        let [old, current] = certificates();
        assert_ne!(old, current);
        SelfSigned::prepare(&paths, listen(), &domains).unwrap();
        assert_eq!(certificates(), [current.clone(), current]);
    }

    #[test]
    fn missing_disks_and_invalid_files_are_left_untouched() {
        let (bare, there) = (tempfile::tempdir().unwrap(), data_directory());
        let directories = [bare.path().to_owned(), there.path().to_owned()];
        let own = SelfSigned::prepare(&directories, listen(), &[]).unwrap();
        assert_eq!(fs::read_dir(&bare).unwrap().count(), 0);
        // The existing certificate is found regardless of the order of directories.
        let other = data_directory();
        let again = [other.path().to_owned(), there.path().to_owned()];
        assert_eq!(SelfSigned::prepare(&again, listen(), &[]).unwrap().files, own.files);
        // The disk disappears while the server runs.
        fs::remove_file(there.path().join(IDENTITY_FILE)).unwrap();
        fs::remove_file(&own.files.certificate).unwrap();
        assert!(own.create_if_needed().is_err() && !own.files.certificate.exists());
        assert!(SelfSigned::prepare(&directories, listen(), &[]).is_err());
        let broken = SelfSigned::prepare(&[other.path().to_owned()], listen(), &[]).unwrap();
        fs::write(&broken.files.key, "not a key").unwrap();
        assert!(broken.create_if_needed().is_err());
        assert_eq!(fs::read(&broken.files.key).unwrap(), b"not a key");
    }
}
