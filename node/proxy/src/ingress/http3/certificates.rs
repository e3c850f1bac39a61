//! Selects certificates for one worker's QUIC handshakes, and tells for which server name there was none.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::ingress::handshake;

/// A certificate resolver that remembers the last server name without a certificate, because the library's error lacks it.
///
/// One name is enough, because a worker handles that error before the next `ClientHello`.
#[derive(Debug)]
pub(super) struct Certificates {
    all: Arc<dyn ResolvesServerCert>,
    missing_name: ArcSwapOption<String>,
}

impl Certificates {
    pub(super) fn new(all: Arc<dyn ResolvesServerCert>) -> Self {
        Self { all, missing_name: ArcSwapOption::empty() }
    }

    /// Returns the server name of the handshake that has just failed for lack of a certificate, if it had one.
    pub(super) fn take_missing_name(&self) -> Option<Arc<String>> {
        self.missing_name.swap(None)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().map(handshake::normalized);
        let certificate = self.all.resolve(hello);
        if certificate.is_none() {
            self.missing_name.store(name.map(Arc::new));
        }
        certificate
    }
}
