//! Performs the TLS handshake of simulated clients, for requests to the tenants of an operator's own documents.

use std::io;
use std::sync::Arc;

use graticule_node_runtime::world::{Stream, World};
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::acme::validation::AnyCertificate;
use super::https::{config_builder, handshake};
use crate::imported::Call;

/// Performs the handshake if the call has TLS. The server's certificate is a stand-in, and is not verified.
pub(crate) async fn secure(world: &World, stream: Stream, call: &Call) -> io::Result<Stream> {
    let Some(name) = call.server_name() else { return Ok(stream) };
    let builder =
        config_builder(world)?.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate));
    let config = match call.identity.clone() {
        Some((certificate, key)) => builder
            .with_client_auth_cert(vec![certificate.into()], PrivatePkcs8KeyDer::from(key).into())
            .map_err(io::Error::other)?,
        None => builder.with_no_client_auth(),
    };
    Ok(Box::new(handshake(stream, Arc::new(config), name).await?))
}
