//! The TLS provider of the tools and the tests.

/// Call this before you create a client or a server with TLS. A [`ControlPlane`](crate::ControlPlane) has done so.
///
/// The workspace has two providers, so rustls panics unless one is chosen. This is the library's default, while the program uses the other.
#[allow(
    deprecated,
    reason = "rustls 0.23.48 deprecates ring, but it is the library's default"
)]
pub fn choose_tls_provider() {
    // This fails only if a provider is already chosen.
    let _ = rustls::crypto::ring::default_provider().install_default();
}
