//! The clouds whose credentials expire, and the services that renew them.

use graticule_node_http::url::IssuerUrl;

use super::BackendAuthorities;

/// The cloud that hosts a provider's models. `into_str` returns its name in documents.
#[derive(Debug, Clone, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Cloud {
    Vertex,
    /// Signatures name the region and the service.
    Bedrock {
        region: Box<str>,
        service: &'static str,
    },
    Azure,
}

/// What a provider's credentials are exchanged with. Only the fleet's document decides it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudAccess {
    pub cloud: Cloud,
    /// Replaces the cloud's public token service.
    pub token_url: Option<IssuerUrl>,
    /// Who vouches for the token service, as for the provider.
    pub authorities: BackendAuthorities,
}
