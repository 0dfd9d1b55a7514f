//! Creates and renews the self-signed TLS certificate of `--tls-self-signed`. Clients must be configured to trust it.

use std::fs::Permissions;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_gateway::server::tls::{TlsCertificate, TlsPemFiles, is_valid_host};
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
const PUBLIC_MODE: u32 = 0o644;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Validity of a new certificate. It is below the maximum of 825 days that Apple's clients accept.
const VALIDITY_PERIOD: Duration = Duration::from_secs(2 * 365 * DAY.as_secs());
/// The certificate is renewed when less than this much validity remains.
const RENEWAL_MARGIN: Duration = Duration::from_secs(30 * DAY.as_secs());
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);

/// A self-signed certificate and its private key, served from one of the server's data directories.
#[derive(Clone)]
pub struct SelfSignedCertificate {
    pub files: TlsPemFiles,
    /// The data directories that keep a copy, so that the certificate outlives any one disk.
    directories: Vec<PathBuf>,
    /// Host names and IP addresses that the certificate covers.
    hosts: Vec<String>,
    /// The entries of `hosts` that are this machine's host name and addresses. They change often in containers, so a
    /// change to them alone does not trigger a new certificate.
    transient_hosts: Vec<String>,
}

impl SelfSignedCertificate {
    /// Loads or creates the certificate in the first data directory that has a usable one, and copies it to the others.
    /// Directories whose disk is not mounted are skipped.
    ///
    /// # Errors
    /// No data directory is available, or there is no certificate and creating one fails.
    pub fn load_or_create_and_copy_to_dirs(
        directories: &[PathBuf],
        listen: SocketAddr,
        domains: &[String],
    ) -> Result<Self> {
        let mounted = directories.iter().filter(|directory| is_data_directory(directory));
        let candidates = mounted.map(|directory| Self::new(directory, listen, domains)).collect::<Result<Vec<_>>>()?;
        // A disk that was absent during a renewal has an outdated copy.
        let best = candidates.into_iter().min_by_key(|self_signed| {
            (
                !self_signed.is_saved_cert_still_usable(),
                TlsCertificate::load(&self_signed.files).is_err(),
                !self_signed.files.certificate.exists(),
            )
        });
        let best = best.context("no data directory is available to store the certificate")?;
        let self_signed = Self { directories: directories.to_vec(), ..best };
        match self_signed.create_or_renew_if_needed() {
            Err(error) if TlsCertificate::load(&self_signed.files).is_ok() => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to renew the self-signed TLS certificate; still using the current certificate"
                );
            }
            result => result?,
        }
        if TlsCertificate::load(&self_signed.files).is_ok_and(|certificate| certificate.valid_from() > now_ms() / 1000)
        {
            tracing::warn!(
                "the self-signed TLS certificate is not valid yet; correct the clock, or delete all its copies"
            );
        }
        self_signed.copy_to_all_directories();
        Ok(self_signed)
    }

    /// Returns the newest saved certificate, if there is one. Writes nothing. Blocks the thread.
    pub fn find_saved(directories: &[PathBuf]) -> Option<TlsCertificate> {
        let saved = crate::directories::survey::map_with_timeout(directories, |directory| {
            TlsCertificate::load(&certificate_files_in(directory)).ok()
        });
        saved.into_iter().flatten().flatten().max_by_key(TlsCertificate::valid_from)
    }

    fn copy_to_all_directories(&self) {
        for directory in self.directories.iter().filter(|directory| is_data_directory(directory)) {
            if let Err(error) = self.copy_to(&certificate_files_in(directory)) {
                let path = directory.display();
                let error = format!("{error:#}");
                tracing::warn!(%path, error, "failed to keep a copy of the self-signed TLS certificate");
            }
        }
    }

    fn copy_to(&self, copy: &TlsPemFiles) -> Result<()> {
        let certificate = text_file::read_pem(&self.files.certificate)?;
        let key = text_file::read_pem(&self.files.key)?;
        if file_equals_pem(&copy.certificate, &certificate) && file_equals_pem(&copy.key, &key) {
            return Ok(());
        }
        reject_invalid_existing_pair(copy)?;
        save_pair(copy, &certificate, &key)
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
        let files = certificate_files_in(&directory);
        let mut hosts: Vec<_> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
        let mut transient_hosts = vec![uname().nodename().to_string_lossy().into_owned()];
        match listen.ip().is_unspecified() {
            true => transient_hosts
                .extend(reachable_addresses(listen.ip(), &interface_addresses()).map(|address| address.to_string())),
            false => hosts.push(listen.ip().to_string()),
        }
        // A host that is also configured explicitly is not transient.
        transient_hosts.retain(|host| !hosts.contains(host) && !domains.contains(host));
        hosts.extend(transient_hosts.iter().cloned());
        hosts.extend(domains.iter().cloned());
        // Clients reject a wildcard for an entire top-level domain.
        hosts.extend(domains.iter().filter(|domain| domain.contains('.')).map(|domain| format!("*.{domain}")));
        hosts.retain(|host| is_valid_host(&example_host_for(host)));
        hosts.sort_unstable();
        hosts.dedup();
        Ok(Self { files, directories: Vec::new(), hosts, transient_hosts })
    }

    /// Creates the certificate, unless the existing one covers the hosts and is not about to expire.
    ///
    /// # Errors
    /// The certificate cannot be generated or written, the disk is gone, or the existing files are invalid. Invalid
    /// files are not replaced, because they may be the operator's.
    pub fn create_or_renew_if_needed(&self) -> Result<()> {
        if self.is_saved_cert_still_usable() {
            return Ok(());
        }
        let directory = self.files.certificate.parent().unwrap_or(Path::new("."));
        ensure!(
            is_data_directory(directory),
            "{} is not a Cairn data directory, or its disk is gone",
            directory.display()
        );
        reject_invalid_existing_pair(&self.files)?;
        let (certificate, key) = self.generate_pem().context("failed to generate a self-signed certificate")?;
        save_pair(&self.files, &certificate, &key)?;
        tracing::info!(certificate = %self.files.certificate.display(), "created a self-signed TLS certificate");
        Ok(())
    }

    /// Renews the certificate before it expires, and never returns. The TLS server reloads the files itself.
    pub async fn renew_periodically(self) {
        loop {
            tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
            let self_signed = self.clone();
            let renew = move || self_signed.create_or_renew_if_needed().map(|()| self_signed.copy_to_all_directories());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(renew).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to renew the self-signed TLS certificate; still using the current certificate"
                );
            }
        }
    }

    fn is_saved_cert_still_usable(&self) -> bool {
        let now = now_ms() / 1000;
        TlsCertificate::load(&self.files).is_ok_and(|certificate| {
            let mut hosts = self.hosts.iter().filter(|host| !self.transient_hosts.contains(host));
            // A clock that is behind is no reason to replace the certificate that clients trust.
            let is_valid = certificate.expires_at() > now + RENEWAL_MARGIN.as_secs();
            is_valid && hosts.all(|host| certificate.covers_host(&example_host_for(host)))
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
        certificate.not_after = now + VALIDITY_PERIOD;
        // Reuse the existing key. Only one of the two files then changes, so a crash cannot leave a mismatched pair.
        let key = match text_file::read_pem(&self.files.key) {
            Ok(key) => KeyPair::from_pem(&key)?,
            Err(error) if error.is_not_found() => KeyPair::generate()?,
            Err(error) => return Err(error.into()),
        };
        Ok((certificate.self_signed(&key)?.pem(), key.serialize_pem()))
    }
}

fn certificate_files_in(directory: &Path) -> TlsPemFiles {
    TlsPemFiles { certificate: directory.join(CERTIFICATE_FILE), key: directory.join(KEY_FILE) }
}

fn file_equals_pem(path: &Path, pem: &str) -> bool {
    text_file::read_pem(path).is_ok_and(|text| *text == pem)
}

fn reject_invalid_existing_pair(files: &TlsPemFiles) -> Result<()> {
    if files.certificate.exists() && files.key.exists() {
        TlsCertificate::load(files).context("the existing certificate files are invalid; fix or remove them")?;
    }
    Ok(())
}

/// Writes both files, in an order in which a crash cannot leave a mismatched pair.
fn save_pair(files: &TlsPemFiles, certificate: &str, key: &str) -> Result<()> {
    if !file_equals_pem(&files.key, key) && files.certificate.exists() {
        std::fs::remove_file(&files.certificate)?;
    }
    for (path, text, mode) in [(&files.key, key, durable::PRIVATE_MODE), (&files.certificate, certificate, PUBLIC_MODE)]
    {
        durable::write_atomic(path, text.as_bytes(), mode)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(std::fs::set_permissions(&files.certificate, Permissions::from_mode(PUBLIC_MODE))?)
}

/// The addresses of this machine's interfaces.
fn interface_addresses() -> Vec<IpAddr> {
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
fn example_host_for(host: &str) -> String {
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

    fn listen_address() -> SocketAddr {
        "192.0.2.7:9000".parse().unwrap()
    }

    #[test]
    fn the_certificate_is_created_once_and_covers_all_hosts() {
        let dir = data_directory();
        let domains = ["localhost", "s3.example.com", "no host"].map(str::to_owned);
        let self_signed = SelfSignedCertificate::new(dir.path(), listen_address(), &domains).unwrap();
        self_signed.create_or_renew_if_needed().unwrap();
        let mode = |file: &Path| fs::metadata(file).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&self_signed.files.key), mode(&self_signed.files.certificate)), (0o600, 0o644));
        let certificate = TlsCertificate::load(&self_signed.files).unwrap();
        let host = uname().nodename().to_string_lossy().into_owned();
        for covered_host in ["localhost", "127.0.0.1", "::1", "192.0.2.7", "s3.example.com", "b.s3.example.com", &host]
        {
            assert!(certificate.covers_host(covered_host), "{covered_host}");
        }
        assert!(!certificate.covers_host("example.com") && !certificate.covers_host("192.0.2.8"));
        let text = fs::read(&self_signed.files.certificate).unwrap();
        self_signed.create_or_renew_if_needed().unwrap();
        assert_eq!(fs::read(&self_signed.files.certificate).unwrap(), text, "a valid certificate is not replaced");
    }

    #[test]
    fn a_new_address_or_a_missing_file_renews_the_certificate() {
        let dir = data_directory();
        let self_signed = SelfSignedCertificate::new(dir.path(), listen_address(), &[]).unwrap();
        self_signed.create_or_renew_if_needed().unwrap();
        let other = SelfSignedCertificate::new(dir.path(), "192.0.2.8:9000".parse().unwrap(), &[]).unwrap();
        assert!(!other.is_saved_cert_still_usable());
        let key = fs::read(&other.files.key).unwrap();
        other.create_or_renew_if_needed().unwrap();
        assert!(
            other.is_saved_cert_still_usable() && fs::read(&other.files.key).unwrap() == key,
            "the existing key is reused"
        );
        fs::remove_file(&other.files.certificate).unwrap();
        other.create_or_renew_if_needed().unwrap();
        assert!(
            other.is_saved_cert_still_usable(),
            "recovers from a crash between writing the key and the certificate"
        );
        fs::remove_file(&other.files.key).unwrap();
        assert!(!other.is_saved_cert_still_usable());
        other.create_or_renew_if_needed().unwrap();
        assert!(other.is_saved_cert_still_usable());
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
        let mut self_signed = SelfSignedCertificate::new(dir.path(), all, &[]).unwrap();
        self_signed.hosts.push("10.0.0.7".to_owned());
        self_signed.create_or_renew_if_needed().unwrap();
        let certificate = TlsCertificate::load(&self_signed.files).unwrap();
        assert!(certificate.covers_host("10.0.0.7") && !certificate.covers_host("0.0.0.0"));
        for address in reachable_addresses(all.ip(), &super::interface_addresses()) {
            assert!(certificate.covers_host(&address.to_string()), "{address}");
        }
        self_signed.hosts.push("10.0.0.8".to_owned());
        assert!(!self_signed.is_saved_cert_still_usable());
        self_signed.transient_hosts.push("10.0.0.8".to_owned());
        assert!(
            self_signed.is_saved_cert_still_usable(),
            "a changed machine address does not require a new certificate"
        );
    }

    #[test]
    fn a_disk_that_missed_a_renewal_gets_the_current_certificate() {
        let disks = [data_directory(), data_directory()];
        let paths = disks.each_ref().map(|disk| disk.path().to_owned());
        let certificates = || paths.each_ref().map(|path| fs::read(path.join(CERTIFICATE_FILE)).unwrap());
        let domains = ["s3.example.com".to_owned()];
        SelfSignedCertificate::load_or_create_and_copy_to_dirs(&paths, listen_address(), &[]).unwrap();
        SelfSignedCertificate::load_or_create_and_copy_to_dirs(&paths[1..], listen_address(), &domains).unwrap();
        let [old, current] = certificates();
        assert_ne!(old, current);
        SelfSignedCertificate::load_or_create_and_copy_to_dirs(&paths, listen_address(), &domains).unwrap();
        assert_eq!(certificates(), [current.clone(), current]);
    }

    #[test]
    fn missing_disks_and_invalid_files_are_left_untouched() {
        let unmounted_disk = tempfile::tempdir().unwrap();
        let mounted_disk = data_directory();
        let directories = [unmounted_disk.path().to_owned(), mounted_disk.path().to_owned()];
        let self_signed =
            SelfSignedCertificate::load_or_create_and_copy_to_dirs(&directories, listen_address(), &[]).unwrap();
        assert_eq!(fs::read_dir(&unmounted_disk).unwrap().count(), 0);
        // The existing certificate is found regardless of the order of directories.
        let other = data_directory();
        let again = [other.path().to_owned(), mounted_disk.path().to_owned()];
        assert_eq!(
            SelfSignedCertificate::load_or_create_and_copy_to_dirs(&again, listen_address(), &[]).unwrap().files,
            self_signed.files
        );
        // The disk disappears while the server runs.
        fs::remove_file(mounted_disk.path().join(IDENTITY_FILE)).unwrap();
        fs::remove_file(&self_signed.files.certificate).unwrap();
        assert!(self_signed.create_or_renew_if_needed().is_err() && !self_signed.files.certificate.exists());
        assert!(SelfSignedCertificate::load_or_create_and_copy_to_dirs(&directories, listen_address(), &[]).is_err());
        let broken =
            SelfSignedCertificate::load_or_create_and_copy_to_dirs(&[other.path().to_owned()], listen_address(), &[])
                .unwrap();
        fs::write(&broken.files.key, "not a key").unwrap();
        assert!(broken.create_or_renew_if_needed().is_err());
        assert_eq!(fs::read(&broken.files.key).unwrap(), b"not a key");
    }
}
