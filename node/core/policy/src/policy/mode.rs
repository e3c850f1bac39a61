//! Whether nodes read a tenant's traffic, or only pass it on.

/// The layer at which nodes serve a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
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

    /// Returns its name in documents.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Tls => "tls",
            Self::Tcp => "tcp",
        }
    }
}
