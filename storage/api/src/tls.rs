//! The TLS settings that internal connections and the gateway's listeners share.

use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs, ring};

/// The maximum TLS record size, including the 5-byte header: 64 bytes less than TLS allows. rustls copies each
/// plaintext behind that header. If plaintexts were whole pages, each copy would shift its bytes by five within a page.
/// Some AMD processors do that several times more slowly (`rep movsb`), which was a quarter of the cost of a download.
pub const MAX_TLS_RECORD_LEN: usize = (16 << 10) - 64 + 5;

/// Returns the crypto provider for connections that carry objects: AWS-LC, with ring's ciphers if those are faster.
/// AWS-LC uses vector AES instructions only with AVX-512; with just AVX2, ring is nearly twice as fast.
pub fn crypto_provider() -> CryptoProvider {
    let prefers_ring = cfg_select! {
        target_arch = "x86_64" => is_x86_feature_detected!("vaes") && !is_x86_feature_detected!("avx512f"),
        _ => false,
    };
    let suites = if prefers_ring { ring::DEFAULT_CIPHER_SUITES } else { aws_lc_rs::DEFAULT_CIPHER_SUITES };
    CryptoProvider { cipher_suites: suites.to_vec(), ..aws_lc_rs::default_provider() }
}
