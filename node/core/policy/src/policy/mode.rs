//! Whether nodes read a tenant's traffic, or only pass it on.

/// The layer at which nodes serve a tenant.
/// `into_str` returns its name in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Mode {
    /// Nodes terminate TLS, and route each request.
    #[default]
    Http,
    /// Backends terminate TLS. Nodes route each connection by its server name.
    Tls,
    /// Nodes route each connection by its port.
    Tcp,
}

impl Mode {
    pub const ALL: [Self; 3] = [Self::Http, Self::Tls, Self::Tcp];
}
