//! The choice of the library that does the cryptography.

use std::sync::{Arc, OnceLock};

/// The cryptography.
pub(crate) fn provider() -> &'static Arc<rustls::crypto::CryptoProvider> {
    static PROVIDER: OnceLock<Arc<rustls::crypto::CryptoProvider>> = OnceLock::new();
    #[expect(
        deprecated,
        reason = "the other provider, which has post-quantum algorithms, takes minutes to build"
    )]
    PROVIDER.get_or_init(|| {
        let mut provider = rustls::crypto::ring::default_provider();
        // The library prefers P-384, whose handshakes took a fifth of the CPU of overloaded nodes that had to connect again.
        provider.kx_groups.sort_by_key(|group| group.name() != rustls::NamedGroup::X25519);
        Arc::new(provider)
    })
}

/// Makes it the default of the process, for libraries that cannot be given one.
pub fn install_provider() {
    // It fails if that was done before.
    let _ = rustls::crypto::CryptoProvider::clone(provider()).install_default();
}
