//! The origins of portals and of the APIs that they call.

/// The scheme and port by which a browser reaches the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub is_secure: bool,
    pub port: Option<u16>,
}

impl Origin {
    pub fn with_host(self, host: &str) -> String {
        let (scheme, usual_port) = if self.is_secure { ("https", 443) } else { ("http", 80) };
        match self.port.filter(|port| *port != usual_port) {
            Some(port) => format!("{scheme}://{host}:{port}"),
            None => format!("{scheme}://{host}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_omits_only_the_usual_port_of_its_scheme() {
        for (is_secure, port, expected) in [
            (true, None, "https://a.localhost"),
            (true, Some(443), "https://a.localhost"),
            (true, Some(80), "https://a.localhost:80"),
            (false, Some(80), "http://a.localhost"),
            (false, Some(8_080), "http://a.localhost:8080"),
        ] {
            assert_eq!(Origin { is_secure, port }.with_host("a.localhost"), expected);
        }
    }
}
