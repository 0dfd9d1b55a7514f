//! The container that a command runs in, if it was started from the image of `docker/Dockerfile`.

use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Result;
use reqwest::Url;

/// The running server of this container, if it uses root keys that it has saved.
pub static CONTAINER_SERVER: OnceLock<ContainerServer> = OnceLock::new();

/// Reads an access key and a secret key.
pub type RootKeyReader = Box<dyn Fn() -> Result<(String, String)> + Send + Sync>;

/// The address and the root keys of the server in this container.
pub struct ContainerServer {
    pub url: String,
    /// Its self-signed certificate.
    pub certificate: Option<PathBuf>,
    pub keys: RootKeyReader,
}

impl ContainerServer {
    /// Another name for the host does not count, because it may also lead to another listener.
    pub(crate) fn is_at(&self, url: &Url) -> bool {
        Url::parse(&self.url).is_ok_and(|server_url| server_url == *url)
    }
}

/// Returns whether this process runs in the image, which sets `CAIRN_IMAGE=1`.
pub fn runs_in_image() -> bool {
    std::env::var_os("CAIRN_IMAGE").is_some_and(|value| value == "1")
}
