//! The backends of this node's region: connections, health checks and trusted certificates.

pub mod checks;
mod client_certificates;
mod connections;
mod custody;
mod provider_keys;
mod provider_proxy;
mod secrets;
#[cfg(test)]
pub(crate) mod testing;
mod token_services;
mod trail;
mod transport;
mod trust;
mod unusable_file;
mod unverified;

pub use client_certificates::ClientCertificateStore;
pub(crate) use connections::BackendConnection;
pub use connections::{
    BackendAttempt, Connections, OutgoingRequest, PoolContext, PooledBody, SpareConnections, TargetPool,
};
pub use provider_keys::ProviderKeyFiles;
pub use provider_proxy::ProviderProxy;
pub use secrets::Secrets;
pub use token_services::TokenServices;
pub(crate) use trail::AttemptTrail;
pub use trail::LastAttempt;
pub use trust::{Trust, authority_files};
pub use unusable_file::UnusableFile;
